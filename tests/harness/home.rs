//! A user with an empty home and the environment of cron, whose cluster starts on demand.

use super::runner::{Runner, runs_commands};
use super::{admit, bad_machine, cheapen_key, farshore, reserve_ports, send_signal, temp_dir, wait_for};
use rustix::process::Signal;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub const STORES: [&str; 3] = ["a/x=./a", "b/x=./b", "c/x=./c"];
pub const JOBS: &str = ".config/farshore/agent.toml";
pub const PASSPHRASE: &str = "a long passphrase";

pub struct Home {
    runner: Runner,
    dir: tempfile::TempDir,
}

runs_commands!(Home);

fn enter(home: &Path, mut command: Command) -> Command {
    command.env_clear().env("PATH", format!("{}/bin:/usr/bin:/bin", home.display()));
    command.env("HOME", home).current_dir(home);
    command
}

impl Home {
    /// A home with a directory `source`, on a machine without systemd.
    pub fn empty() -> Self {
        admit();
        let dir = temp_dir();
        let path = dir.path().to_owned();
        let runner = Runner::new(move || {
            let mut command = enter(&path, farshore());
            command.env("FARSHORE_PASSWORD", PASSPHRASE);
            command
        });
        let mut home = Home { runner, dir };
        home.runner.on_demand = Some(home.cluster());
        home.write("source/file", "first");
        home.install("systemctl", "exit 1");
        home
    }

    /// Runs `setup`, and has the cluster stop as soon as it is idle.
    pub fn set_up(args: &[&str]) -> Self {
        let home = Home::empty();
        home.ok(&[&["setup"], args].concat());
        cheapen_key(&home.cluster().join("profile.toml"), "main", PASSPHRASE);
        home.stop_lingering();
        home
    }

    pub fn run_setup(&self, args: &[&str]) -> String {
        let printed = self.ok(&[&["setup"], args].concat());
        self.stop_lingering();
        printed
    }

    pub fn stop_lingering(&self) {
        self.stop_cluster(Signal::TERM);
        let path = self.cluster().join("on-demand.toml");
        let settings =
            fs::read_to_string(&path).unwrap().replace("linger_seconds = 15", "linger_seconds = 0");
        fs::write(path, settings).unwrap();
    }

    /// Starts the cluster, and has it run on between commands.
    pub fn keep_running(&self) {
        self.wait_until_stopped();
        let path = self.cluster().join("on-demand.toml");
        let settings =
            fs::read_to_string(&path).unwrap().replace("linger_seconds = 0", "linger_seconds = 600");
        fs::write(path, settings).unwrap();
        self.ok(&["status"]);
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name).components().collect()
    }

    pub fn cluster(&self) -> PathBuf {
        self.path(".local/share/farshore/cluster")
    }

    pub fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    /// Puts a shell script first on the path.
    pub fn install(&self, name: &str, script: &str) {
        let name = format!("bin/{name}");
        self.write(&name, format!("#!/bin/sh\n{script}\n"));
        fs::set_permissions(self.path(&name), fs::Permissions::from_mode(0o755)).unwrap();
    }

    /// Gives a command this user's environment, without the passphrase.
    pub fn enter(&self, command: Command) -> Command {
        enter(self.dir.path(), command)
    }

    /// A command in the environment of cron, on a clock that is this many hours ahead.
    pub fn later(&self, hours: u64, args: &[&str]) -> Command {
        let library = self.path("bin/bad_machine.so");
        if !library.exists() {
            bad_machine(&self.path("bin"));
        }
        let mut command = self.enter(farshore());
        command
            .env("PATH", "/usr/bin:/bin")
            .env("LD_PRELOAD", library)
            .env("BAD_CLOCK_S", (hours * 3_600).to_string());
        command.args(args);
        command
    }

    /// A call of the timer.
    pub fn timer(&self, hours: u64) -> Command {
        self.later(hours, &["agent", "run", "--once", "--quiet", "--config", JOBS])
    }

    /// The result of each of a job's runs, oldest first.
    pub fn results(&self, job: &str) -> Vec<String> {
        let runs = self.json(&["schedule", "history", job]);
        runs.as_array().unwrap().iter().map(|run| run["result"].as_str().unwrap().into()).collect()
    }

    #[track_caller]
    pub fn back_up(&self) {
        self.ok(&["backup", "source"]);
    }

    /// The processes that were started with this home.
    fn processes(&self) -> Vec<u32> {
        let variable = format!("HOME={}", self.dir.path().display());
        let is_ours = |pid: &u32| {
            let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
            environment.split(|byte| *byte == 0).any(|set| set == variable.as_bytes())
        };
        let entries = fs::read_dir("/proc").unwrap().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).filter(is_ours).collect()
    }

    pub fn wait_until_stopped(&self) {
        wait_for("no process remains", || self.processes().is_empty());
        reserve_ports(&self.cluster());
    }

    pub fn stop_cluster(&self, signal: Signal) {
        self.processes().into_iter().for_each(|pid| _ = send_signal(pid, signal));
        self.wait_until_stopped();
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        self.processes().into_iter().for_each(|pid| _ = send_signal(pid, Signal::KILL));
    }
}
