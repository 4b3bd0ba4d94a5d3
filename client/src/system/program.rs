//! Runs the programs that manage file systems and volumes. The calls block.

use rustix::fs::{MemfdFlags, memfd_create};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::process::CommandExt;
use std::process::Command;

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
#[derive(Clone, Copy)]
pub(super) struct Runner<'a>(pub &'a File);

impl Runner<'_> {
    /// Runs the words of `line`, followed by `operands`. Returns the standard output.
    pub fn run(self, line: &str, operands: &[&dyn AsRef<OsStr>]) -> io::Result<Vec<u8>> {
        let mut words = line.split(' ');
        let program = words.next().unwrap_or_default();
        // Unlike a pipe, a file cannot end its writer with a signal.
        let buffer = || memfd_create(program, MemfdFlags::CLOEXEC).map(File::from);
        let output = buffer()?;
        let errors = buffer()?;
        let mut command = command(program)?;
        command.args(words).args(operands).process_group(0);
        let status = command
            .stdin(self.0.try_clone()?)
            .stdout(output.try_clone()?)
            .stderr(errors.try_clone()?)
            .status()?;
        if status.success() {
            return contents(&output);
        }
        let said = Vec::from_iter(String::from_utf8_lossy(&contents(&errors)?).split_whitespace()).join(" ");
        Err(io::Error::other(format!("{program} failed ({status}): {said}")))
    }

    pub fn text(self, line: &str, operands: &[&dyn AsRef<OsStr>]) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&self.run(line, operands)?).trim().into())
    }
}

pub(super) fn contents(mut file: &File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}
