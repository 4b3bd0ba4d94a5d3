//! Runs a plan in a child process with a timeout, and turns a crash of that process into a failed
//! report.

#![expect(clippy::disallowed_methods, reason = "temporary files of real processes")]

use super::args::RunOptions;
use super::report::Report;
use anyhow::{Context, Result};
use farshore_sim::plan::Profile;
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

/// Lines kept from the end of a child's standard error.
const STDERR_LINES: usize = 40;
/// Largest report, in bytes.
const REPORT_BYTES: u64 = 64 << 20;

/// The plan that a child process runs.
#[derive(Clone, PartialEq, Debug)]
pub enum Job {
    /// The plan generated from a seed.
    Seed(u64, Profile),
    /// A plan file and its seed.
    Plan(u64, PathBuf),
}

impl Job {
    /// The seed, for the report.
    pub fn seed(&self) -> u64 {
        match self {
            Job::Seed(seed, _) | Job::Plan(seed, _) => *seed,
        }
    }
    fn profile(&self) -> Option<Profile> {
        match self {
            Job::Seed(_, profile) => Some(*profile),
            Job::Plan(..) => None,
        }
    }
    /// The plan file, if any.
    pub fn plan(&self) -> Option<&Path> {
        match self {
            Job::Seed(..) => None,
            Job::Plan(_, path) => Some(path),
        }
    }
    fn command(&self, options: &RunOptions, trace: Option<&Path>) -> Result<Command> {
        let mut command = Command::new(std::env::current_exe().context("find this program")?);
        command.args(["run", "--json", "--as-child"]);
        match self {
            Job::Seed(seed, profile) => {
                command.args(["--seed", &seed.to_string(), "--profile", profile.as_str()]);
            }
            Job::Plan(_, path) => drop(command.arg("--plan").arg(path)),
        }
        if let Some(at) = options.inject_nondeterminism {
            command.args(["--inject-nondeterminism", &at.to_string()]);
        }
        if let Some(mutant) = options.mutant {
            command.args(["--mutant", mutant.name()]);
        }
        if let Some(trace) = trace {
            command.arg("--trace").arg(trace);
        }
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(command)
    }
}

/// Runs a job in a child process. The run fails if the process dies, prints no report or times out.
pub fn run(job: &Job, options: &RunOptions, trace: Option<&Path>) -> Report {
    let mut report = match job.command(options, trace).and_then(|command| watch(command, options.limit)) {
        Ok(ended) => read(job, options, ended),
        Err(e) => Report::broken(job.seed(), job.profile(), format!("process: {e:#}"), Vec::new()),
    };
    report.replay_by(job.plan());
    report
}

/// A child's exit status and output.
struct Ended {
    status: ExitStatus,
    timed_out: bool,
    output: String,
    stderr: Vec<String>,
}

fn read(job: &Job, options: &RunOptions, ended: Ended) -> Report {
    let parsed = ended.output.lines().last().and_then(|line| serde_json::from_str::<Report>(line).ok());
    match parsed {
        Some(report) if !ended.timed_out && ended.status.success() == report.ok => report,
        _ => {
            let why = if ended.timed_out {
                format!("process: no result after {} s", options.limit)
            } else {
                format!("process: ended without a result: {}", ended.status)
            };
            Report::broken(job.seed(), job.profile(), why, ended.stderr)
        }
    }
}

/// Runs a command and collects its output, with a timeout of `limit` seconds.
fn watch(mut command: Command, limit: u64) -> Result<Ended> {
    let mut child = command.spawn().context("start a process")?;
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let (end, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        let guard = scope.spawn(move || wait_or_kill(child, &ended, Duration::from_secs(limit)));
        let errors = scope.spawn(move || stderr.map_or_else(Vec::new, tail));
        let mut output = String::new();
        if let Some(stdout) = stdout {
            // A read error truncates the report, which then counts as missing.
            let _ = stdout.take(REPORT_BYTES).read_to_string(&mut output);
        }
        let stderr = errors.join().unwrap_or_default();
        let _ = end.send(());
        let (status, timed_out) =
            guard.join().map_err(|_| anyhow::anyhow!("the timeout thread panicked"))??;
        Ok(Ended { status, timed_out, output, stderr })
    })
}

/// Waits until the child has closed both outputs, or kills it on timeout.
fn wait_or_kill(mut child: Child, ended: &mpsc::Receiver<()>, limit: Duration) -> Result<(ExitStatus, bool)> {
    let timed_out = ended.recv_timeout(limit).is_err();
    if timed_out {
        child.kill().context("end a process")?;
    }
    Ok((child.wait().context("wait for a process")?, timed_out))
}

fn tail(stderr: impl Read) -> Vec<String> {
    let mut last = VecDeque::new();
    for line in BufReader::new(stderr).split(b'\n').map_while(Result::ok) {
        if last.len() == STDERR_LINES {
            last.pop_front();
        }
        last.push_back(String::from_utf8_lossy(&line).into_owned());
    }
    last.into()
}

/// A temporary file that is deleted on drop.
pub struct Scratch(PathBuf);

impl Scratch {
    /// Creates an empty file.
    pub fn new(name: &str) -> Result<Self> {
        let path = std::env::temp_dir().join(format!("farshore-sim-{}-{name}", std::process::id()));
        let _ = std::fs::remove_file(&path);
        std::fs::File::create_new(&path).with_context(|| format!("make {}", path.display()))?;
        Ok(Scratch(path))
    }
    /// The file's path.
    pub fn path(&self) -> &Path {
        &self.0
    }
}
impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    #[test]
    fn a_process_that_hangs_is_ended_and_one_that_dies_is_named() {
        let ended = watch(shell("exec sleep 60"), 1).unwrap();
        assert!(ended.timed_out && !ended.status.success());
        let ended = watch(shell("seq 1 100 >&2; kill -9 $$"), 60).unwrap();
        assert!(!ended.timed_out);
        assert_eq!(ended.status.to_string(), "signal: 9 (SIGKILL)");
        assert_eq!((ended.stderr.len(), ended.stderr[39].as_str()), (STDERR_LINES, "100"));
    }
}
