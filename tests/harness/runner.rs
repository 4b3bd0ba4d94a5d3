//! Runs the commands of every fixture, and checks how they end. A fixture only says what their environment is.

use super::{farshore, poll, reserve_ports, temp_dir, tree_differences};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;

#[derive(Clone)]
pub struct Runner {
    command: Arc<dyn Fn() -> Command + Send + Sync>,
    /// The directory of a cluster that stops between commands, and must keep its ports.
    pub(super) on_demand: Option<PathBuf>,
}

/// Gives a fixture the methods of its field `runner`.
macro_rules! runs_commands {
    ($fixture:ty) => {
        impl std::ops::Deref for $fixture {
            type Target = Runner;

            fn deref(&self) -> &Runner {
                &self.runner
            }
        }
    };
}
pub(super) use runs_commands;

impl Runner {
    pub(super) fn new(command: impl Fn() -> Command + Send + Sync + 'static) -> Self {
        Runner { command: Arc::new(command), on_demand: None }
    }

    pub fn command(&self) -> Command {
        (self.command)()
    }

    pub fn run(&self, args: &[&str]) -> Output {
        let output = self.command().args(args).output().unwrap();
        self.on_demand.iter().for_each(|dir| reserve_ports(dir));
        output
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub fn ok(&self, args: &[&str]) -> String {
        passed(self.run(args))
    }

    /// Runs a command that must exit with `code` and print `says` to standard error.
    #[track_caller]
    pub fn fails(&self, args: &[&str], code: i32, says: &str) {
        failed(self.run(args), code, says);
    }

    /// What a command prints, on one line and whatever its exit code.
    pub fn text(&self, args: &[&str]) -> String {
        let Ran { out, err, .. } = self.run(args).into();
        Vec::from_iter((out + &err).split_whitespace()).join(" ")
    }

    pub fn json(&self, args: &[&str]) -> Value {
        let output = self.run(&[&["--json"], args].concat());
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
    }

    /// Waits for a status of the cluster that meets the condition.
    pub fn until(&self, what: &str, condition: impl Fn(&Value) -> bool) -> Value {
        poll(|| {
            let output = self.run(&["cluster", "status", "--json"]);
            serde_json::from_slice(&output.stdout)
                .ok()
                .filter(&condition)
                .ok_or(format!("{what}: {output:?}"))
        })
    }

    /// Restores a snapshot of `source` and compares it with `wanted`, which is `source` or an earlier copy of it.
    pub fn restores(&self, snapshot: &str, source: &Path, wanted: &Path) {
        restore_and_compare(&mut self.command(), snapshot, source, wanted);
    }
}

/// The exit code and output of a command.
#[derive(Debug)]
pub struct Ran {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl From<Output> for Ran {
    fn from(output: Output) -> Ran {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ran { code: output.status.code().unwrap_or(-1), out: text(&output.stdout), err: text(&output.stderr) }
    }
}

impl Ran {
    pub fn of(command: &mut Command) -> Ran {
        command.output().unwrap().into()
    }

    /// Expects this exit code and this text on standard error. Returns standard output.
    #[track_caller]
    pub fn ends(self, code: i32, says: &str) -> String {
        assert!(self.code == code && self.err.contains(says), "wanted {code} and {says:?}: {self:?}");
        self.out
    }
}

/// The program with a repository name and a passphrase, and no profile.
pub fn bare(work: &Path) -> Command {
    let mut command = farshore();
    command.env_clear().env("HOME", work).env("PATH", "/usr/bin:/bin").env("FARSHORE_NO_CACHE", "1");
    command.envs([("FARSHORE_REPOSITORY", "main"), ("FARSHORE_PASSWORD", "test")]).current_dir(work);
    command
}

#[track_caller]
pub fn passed(output: Output) -> String {
    Ran::from(output).ends(0, "")
}

#[track_caller]
pub fn failed(output: Output, code: i32, says: &str) {
    Ran::from(output).ends(code, says);
}

/// Expects the latest snapshot to restore as `source` is.
pub fn assert_restores(command: &mut Command, source: &Path) {
    restore_and_compare(command, "latest", source, source);
}

fn restore_and_compare(command: &mut Command, snapshot: &str, source: &Path, wanted: &Path) {
    let target = temp_dir();
    Ran::of(command.args(["restore", snapshot, "--target"]).arg(target.path())).ends(0, "");
    let back = target.path().join(source.strip_prefix("/").unwrap());
    assert_eq!(tree_differences(wanted, &back), "", "snapshot {snapshot}");
}
