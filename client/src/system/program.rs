//! Runs the programs that manage file systems and volumes. The calls block.

use rustix::fs::{MemfdFlags, memfd_create};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::Duration;

/// A snapshot first writes all dirty pages, which can take minutes.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Also looks in the directories that cron leaves out of `PATH`.
pub(super) fn command(program: &str) -> io::Result<Command> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let dirs = std::env::split_paths(&path).chain(["/usr/sbin", "/sbin", "/usr/bin", "/bin"].map(Into::into));
    let found = dirs.map(|dir| dir.join(program)).find(|file| file.is_absolute() && file.is_file());
    let mut command = Command::new(
        found.ok_or_else(|| io::Error::other(format!("the program {program} is not installed")))?,
    );
    command.env("LC_ALL", "C").env("LVM_SUPPRESS_FD_WARNINGS", "1");
    Ok(command)
}

/// Runs programs that outlive a killed backup, because an interrupted `lvcreate` can leave its volume frozen.
/// They hold the lock of this journal until they end.
pub(super) struct Runner {
    pub journal: File,
    timeout: Duration,
    /// A program has timed out. It may still take its snapshot, so no other may report that there is none.
    is_stuck: AtomicBool,
}

#[derive(Debug, thiserror::Error)]
#[error("{program} failed ({status}): {said}")]
struct Failure {
    program: String,
    status: ExitStatus,
    said: String,
}

/// The exit code, if the error is that of a program that has ended.
pub(super) fn exit_code(error: &io::Error) -> Option<i32> {
    error.get_ref()?.downcast_ref::<Failure>()?.status.code()
}

impl Runner {
    pub fn new(journal: File) -> Self {
        Runner { journal, timeout: TIMEOUT, is_stuck: AtomicBool::new(false) }
    }

    /// Runs the words of `line`, followed by `operands`. Returns the standard output.
    pub fn run(&self, line: &str, operands: &[&dyn AsRef<OsStr>]) -> io::Result<Vec<u8>> {
        if self.is_stuck.load(Ordering::Relaxed) {
            return Err(io::Error::other("an earlier program has not ended"));
        }
        let mut words = line.split(' ');
        let program = words.next().unwrap_or_default();
        // Unlike a pipe, a file cannot end its writer with a signal.
        let buffer = || memfd_create(program, MemfdFlags::CLOEXEC).map(File::from);
        let output = buffer()?;
        let errors = buffer()?;
        let mut command = command(program)?;
        command.args(words).args(operands).process_group(0);
        let mut child = command
            .stdin(self.journal.try_clone()?)
            .stdout(output.try_clone()?)
            .stderr(errors.try_clone()?)
            .spawn()?;
        let (sender, ended) = mpsc::channel();
        self.is_stuck.store(true, Ordering::Relaxed);
        std::thread::Builder::new().spawn(move || sender.send(child.wait()))?;
        let status = ended.recv_timeout(self.timeout).map_err(|_| {
            let minutes = self.timeout.as_secs() / 60;
            io::Error::other(format!("{program} still runs after {minutes} minutes; check the disks"))
        })??;
        self.is_stuck.store(false, Ordering::Relaxed);
        if status.success() {
            return contents(&output);
        }
        let said = Vec::from_iter(String::from_utf8_lossy(&contents(&errors)?).split_whitespace()).join(" ");
        Err(io::Error::other(Failure { program: program.into(), status, said }))
    }

    pub fn text(&self, line: &str, operands: &[&dyn AsRef<OsStr>]) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&self.run(line, operands)?).trim().into())
    }
}

pub(super) fn contents(mut file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

#[test]
fn no_program_follows_one_that_hangs() {
    let busy = tempfile::NamedTempFile::new().unwrap();
    busy.as_file().lock().unwrap();
    let mut runner = Runner::new(tempfile::tempfile().unwrap());
    assert_eq!(exit_code(&runner.run("false", &[]).unwrap_err()), Some(1));
    runner.timeout = Duration::ZERO;
    assert!(runner.run("flock", &[&busy.path(), &"true"]).unwrap_err().to_string().contains("still runs"));
    runner.timeout = TIMEOUT;
    assert!(runner.run("true", &[]).is_err());
}
