//! A running `farshore up`.

use super::runner::{Runner, bare, runs_commands};
use super::{WAIT, admit, block_on, deadline, reserve_ports, send_signal};
use farshore_client::Client;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::{Duration, Instant};

pub struct Up {
    runner: Runner,
    pub dir: PathBuf,
    process: Child,
    said_by_setup: String,
}

pub fn verb_for(args: &[&str]) -> &'static str {
    if args.contains(&"--recover") || args.contains(&"--remove") { "setup" } else { "up" }
}

runs_commands!(Up);

impl Up {
    /// Runs `up --dir NAME ARGS` in `work`, and waits until the cluster is ready. Arguments that only `setup`
    /// takes go to that first, and its output starts the log.
    pub fn start(work: &Path, name: &str, args: &[&str]) -> Self {
        Up::start_where(work, name, args, &[])
    }

    /// Like [`Up::start`], with environment variables that the nodes inherit.
    pub fn start_where(work: &Path, name: &str, args: &[&str], vars: &[(&str, &str)]) -> Self {
        let command = |verb, args: &[&str]| {
            let mut command = bare(work);
            command.envs(vars.iter().copied()).args([verb, "--dir", name]).args(args);
            command
        };
        if verb_for(args) == "up" {
            return Up::of_command(work, name, command("up", args));
        }
        admit();
        let output = command("setup", args).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let mut up = Up::of_command(work, name, command("up", &[]));
        up.said_by_setup = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into();
        up
    }

    /// Like [`Up::start`], for any command that runs `up --dir NAME`.
    pub fn of_command(work: &Path, name: &str, mut command: Command) -> Self {
        admit();
        let dir = work.join(name);
        let _ = fs::remove_file(dir.join("cluster.json"));
        let log = fs::File::create(dir.with_extension("log")).unwrap();
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let work = work.to_owned();
        let profile = dir.join("profile.toml");
        let runner = Runner::new(move || {
            let mut command = bare(&work);
            command.env("FARSHORE_PROFILE", &profile);
            command
        });
        let process = command.process_group(0).spawn().unwrap();
        let mut up = Up { runner, dir, process, said_by_setup: String::new() };
        let deadline = deadline();
        while !up.dir.join("cluster.json").exists() {
            assert!(up.process.try_wait().unwrap().is_none() && Instant::now() < deadline, "{}", up.log());
            std::thread::sleep(Duration::from_millis(100));
        }
        up
    }

    /// What `up` has printed.
    pub fn log(&self) -> String {
        self.said_by_setup.clone() + &fs::read_to_string(self.dir.with_extension("log")).unwrap()
    }

    /// Creates the repository with the cheapest passphrase hash.
    pub fn init(&self) {
        let create = async {
            let client = Client::from_profile(self.dir.join("profile.toml")).await?;
            let policy = "1 provider".parse().unwrap();
            let config = RepoConfig::default();
            client.create_repository_as("main", policy, "test", KdfParams::CHEAPEST, config).await
        };
        block_on(create).unwrap();
    }

    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// The nodes in `cluster.json`.
    pub fn nodes(&self) -> Vec<Value> {
        let cluster: Value =
            serde_json::from_slice(&fs::read(self.dir.join("cluster.json")).unwrap()).unwrap();
        cluster["nodes"].as_array().unwrap().clone()
    }

    /// Waits until the status has no finding.
    pub fn wait_until_healthy(&self) {
        self.ok(&["cluster", "status", "--wait", WAIT]);
    }

    /// Stops `up` as a service manager would.
    pub fn stop(mut self) {
        send_signal(self.process.id(), Signal::TERM).unwrap();
        assert!(self.process.wait().unwrap().success(), "{}", self.log());
    }
}

/// Kills `up` and its nodes at once, like a power loss.
impl Drop for Up {
    fn drop(&mut self) {
        if let Ok(None) = self.process.try_wait() {
            let _ = kill_process_group(Pid::from_child(&self.process), Signal::KILL);
            let _ = self.process.wait();
        }
        reserve_ports(&self.dir);
    }
}
