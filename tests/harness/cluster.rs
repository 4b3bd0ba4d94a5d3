//! A cluster of any shape, set up with `farshore cluster init` as an operator would.

use super::runner::{Runner, assert_restores, runs_commands};
use super::{admit, farshore, free_port, succeed};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

pub struct Cluster {
    runner: Runner,
    dir: PathBuf,
    names: Vec<String>,
    running: BTreeMap<String, Child>,
}

runs_commands!(Cluster);

/// The program with this cluster's profile, and with none of this machine's cloud settings.
fn runner(dir: PathBuf) -> Runner {
    Runner::new(move || {
        let mut command = farshore();
        command.env_clear().env("HOME", &dir).env("PATH", "/usr/bin:/bin");
        command.env("FARSHORE_PROFILE", dir.join("profile.toml"));
        command.envs([("FARSHORE_REPOSITORY", "main"), ("FARSHORE_PASSWORD", "test")]);
        command
    })
}

impl Cluster {
    /// Writes the configuration of nodes given as `NAME=REGION`. None runs yet.
    pub fn create(dir: &Path, nodes: &[&str]) -> Self {
        Self::create_with(dir, nodes, &[])
    }

    /// Like [`Cluster::create`], with further flags of `cluster init`.
    pub fn create_with(dir: &Path, nodes: &[&str], flags: &[&str]) -> Self {
        admit();
        let ports: Vec<_> = nodes.iter().map(|_| free_port()).collect();
        let mut init = farshore();
        init.args(["cluster", "init", "--dir"]).arg(dir).args(flags);
        for (node, port) in nodes.iter().zip(&ports) {
            init.arg("--node").arg(format!("{node}={}", port.local_addr().unwrap()));
        }
        succeed(&mut init);
        let names = nodes.iter().map(|node| node.split_once('=').unwrap().0.to_owned()).collect();
        let cluster =
            Cluster { runner: runner(dir.into()), dir: dir.into(), names, running: BTreeMap::new() };
        for name in &cluster.names {
            let home = dir.join("nodes").join(name).display().to_string();
            cluster.edit(name, |text| {
                let lines = text.lines().filter(|line| !line.starts_with("http = "));
                let text: String = lines.map(|line| format!("{line}\n")).collect();
                let text = text.replace("[::]", "127.0.0.1").replace("/etc/farshore", &home);
                text.replace(&format!("/var/lib/farshore/{name}"), &format!("{home}/data"))
            });
        }
        cluster
    }

    pub fn config(&self, name: &str) -> PathBuf {
        self.dir.join("nodes").join(name).join("node.toml")
    }

    pub fn edit(&self, name: &str, change: impl Fn(String) -> String) {
        let path = self.config(name);
        fs::write(&path, change(fs::read_to_string(&path).unwrap())).unwrap();
    }

    /// The command that runs a node.
    pub fn node(&self, name: &str) -> Command {
        let mut node = self.command();
        node.args(["node", "run", "--config"]).arg(self.config(name));
        node
    }

    pub fn start(&mut self, name: &str, vars: &[(&str, &str)]) {
        let mut node = self.node(name);
        node.envs(vars.iter().copied());
        self.start_command(name, node);
    }

    /// Runs a command as this node's process.
    pub fn start_command(&mut self, name: &str, mut command: Command) {
        let log = fs::File::create(self.dir.join(format!("{name}.log"))).unwrap();
        let child = command.stderr(log).spawn().unwrap();
        self.running.insert(name.into(), child);
    }

    /// Starts the nodes that do not run, and waits until all are up and at this feature level.
    pub fn start_all(&mut self, level: u32) {
        for name in self.names.clone() {
            if !self.running.contains_key(&name) {
                self.start(&name, &[]);
            }
        }
        self.wait_for("all nodes are up", |status| {
            let up = status["nodes"]
                .as_array()
                .unwrap()
                .iter()
                .filter(|n| n["state"] == "up" && n["heard"] == true);
            up.count() == self.names.len() && status["feature_level"] == level
        });
    }

    pub fn kill(&mut self, names: &[&str]) {
        for name in names {
            let mut child = self.running.remove(*name).unwrap();
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Waits for a leader-confirmed status that satisfies the condition.
    pub fn wait_for(&self, what: &str, is_so: impl Fn(&Value) -> bool) {
        self.until(what, |status| status["stale"] == false && is_so(status));
    }

    /// Expects the latest snapshot to restore as `source` is.
    pub fn restores(&self, source: &Path) {
        assert_restores(&mut self.command(), source);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.running.values_mut() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
