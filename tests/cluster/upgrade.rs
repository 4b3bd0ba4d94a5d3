//! A rolling upgrade with real processes. Nodes are capped at an old feature level and released one
//! by one under load. The cluster's level rises with the last node, and a capped node cannot start
//! afterwards.

use crate::harness::{deadline, farshore, free_port, send_signal, temp_dir, tree_differences};
use rustix::process::Signal;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Output, Stdio};
use std::time::{Duration, Instant};

const NAMES: [&str; 3] = ["a", "b", "c"];
/// The highest feature level of this build.
const NEWEST: u32 = farshore_core::level::FEATURE_LEVEL;

/// Three nodes in three regions, each a process of its own.
struct Cluster {
    dir: PathBuf,
    nodes: [Option<Child>; 3],
}

impl Cluster {
    fn init(dir: PathBuf) -> Self {
        let ports = NAMES.map(|_| free_port());
        let addrs = ports.each_ref().map(|port| port.local_addr().unwrap());
        drop(ports);
        let dir_text = dir.to_str().unwrap().to_owned();
        let mut init = farshore();
        init.args(["cluster", "init", "--dir", &dir_text]);
        for (name, addr) in NAMES.iter().zip(addrs) {
            init.args(["--node", &format!("{name}=test/{name}={addr}")]);
        }
        assert!(init.output().unwrap().status.success());
        let cluster = Cluster { dir, nodes: [None, None, None] };
        for name in NAMES {
            let path = cluster.config(name);
            let data = cluster.dir.join(format!("data-{name}"));
            // Replace the default paths, which assume one machine for each node.
            let text = fs::read_to_string(&path).unwrap();
            let text = text.replace("/var/lib/farshore", data.to_str().unwrap());
            let text = text.replace("/etc/farshore", path.parent().unwrap().to_str().unwrap());
            fs::write(path, text).unwrap();
        }
        cluster
    }
    fn config(&self, name: &str) -> PathBuf {
        self.dir.join("nodes").join(name).join("node.toml")
    }
    fn hold(&self, name: &str, hold: bool) {
        const LINE: &str = "feature_level_max = 1\n";
        let path = self.config(name);
        let text = fs::read_to_string(&path).unwrap().replace(LINE, "");
        fs::write(path, if hold { format!("{LINE}{text}") } else { text }).unwrap();
    }
    fn spawn(&mut self, at: usize) {
        let log = self.dir.join(format!("{}.log", NAMES[at]));
        let log = fs::File::options().create(true).append(true).open(log).unwrap();
        let mut run = farshore();
        run.args(["node", "run", "--config"]).arg(self.config(NAMES[at])).stderr(log).stdout(Stdio::null());
        self.nodes[at] = Some(run.spawn().unwrap());
    }
    fn stop(&mut self, at: usize) {
        let mut child = self.nodes[at].take().unwrap();
        send_signal(child.id(), Signal::TERM).unwrap();
        assert!(child.wait().unwrap().success());
    }
    fn run(&self, args: &[&str]) -> Output {
        let password = self.dir.join("password");
        let mut command = farshore();
        command.env("FARSHORE_PROFILE", self.dir.join("profile.toml")).env("FARSHORE_REPOSITORY", "docs");
        command.env("FARSHORE_PASSWORD_FILE", password).args(args).output().unwrap()
    }
    fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        let out = String::from_utf8_lossy(&output.stdout);
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?} ended with {}: {out}{err}", output.status);
        out.into_owned()
    }
    fn status(&self) -> Value {
        let output = self.run(&["cluster", "status", "--json"]);
        serde_json::from_slice(&output.stdout).unwrap_or(Value::Null)
    }
    fn wait_for(&self, what: &str, is: impl Fn(&Value) -> bool) {
        let deadline = deadline();
        loop {
            let status = self.status();
            if is(&status) {
                return;
            }
            assert!(Instant::now() < deadline, "{what}: {status}");
            std::thread::sleep(Duration::from_millis(300));
        }
    }
    fn wait_up(&self) {
        self.wait_for("three nodes up", |status| {
            let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
            nodes.len() == 3
                && nodes.iter().all(|n| n["state"] == "up" && n["heard"] == true)
                && status["stale"] == false
        });
    }
    /// Backs up, and restores what was backed up.
    fn work(&self, source: &Path, round: usize) {
        fs::write(source.join(format!("file{round}")), vec![round as u8; 300_000 + round]).unwrap();
        self.ok(&["backup", source.to_str().unwrap()]);
        self.restores(source, round);
    }
    /// Asserts that the latest snapshot restores as `source`.
    fn restores(&self, source: &Path, round: usize) {
        let target = self.dir.join(format!("back{round}"));
        let root = format!("latest:{}", source.to_str().unwrap());
        self.ok(&["restore", &root, "--target", target.to_str().unwrap()]);
        assert_eq!(tree_differences(source, &target), "");
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.nodes.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[test]
#[ignore = "slow"]
fn the_feature_level_rises_with_the_last_upgraded_node() {
    let work = temp_dir();
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    let mut cluster = Cluster::init(work.path().join("cluster"));
    fs::write(cluster.dir.join("password"), "secret\n").unwrap();
    for (at, name) in NAMES.iter().enumerate() {
        cluster.hold(name, true);
        cluster.spawn(at);
    }
    cluster.wait_up();
    cluster.ok(&["init"]);
    let key = |cluster: &Cluster| {
        let keys: Value = serde_json::from_str(&cluster.ok(&["key", "list", "--json"])).unwrap();
        keys[0].clone()
    };
    assert!(key(&cluster)["vouched"].is_null(), "clients as old as the nodes open it as well");
    cluster.work(&source, 0);
    assert_eq!(cluster.status()["feature_level"], 1);
    assert!(cluster.ok(&["cluster", "audit"]).contains("the cluster is at 1"));

    for (at, name) in NAMES.iter().enumerate() {
        let status = cluster.status();
        assert_eq!(status["feature_level"], 1, "{status}");
        cluster.stop(at);
        // With three nodes, a backup needs all of them, but a restore needs only two.
        cluster.restores(&source, 10 + at);
        cluster.hold(name, false);
        cluster.spawn(at);
        cluster.wait_up();
        let able = |n: &Value| n["name"] == *name && n["feature_level"] == NEWEST;
        cluster.wait_for("its level", |status| status["nodes"].as_array().unwrap().iter().any(able));
        if at == 0 {
            let said = cluster.ok(&["cluster", "status"]);
            assert!(
                ["b, c", "c, b"].iter().any(|who| said.contains(&format!("level {NEWEST} waits for {who}"))),
                "{said}"
            );
        }
        cluster.work(&source, 20 + at);
    }
    cluster.wait_for("the rise", |status| status["feature_level"] == NEWEST);

    cluster.ok(&["key", "rotate"]);
    assert_eq!(key(&cluster)["vouched"], true);

    // The audit log is now active, and the level change is its first record.
    cluster.ok(&["forget", "latest"]);
    let lines = cluster.ok(&["cluster", "audit", "--json"]);
    let records: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((&records[0]["act"], &records[0]["seq"]), (&"raise-level".into(), &1.into()));
    assert!(records.iter().any(|record| record["act"] == "forget"), "{lines}");
    cluster.ok(&["cluster", "audit", "--verify"]);

    // A node capped below the cluster's level refuses to start, and says why.
    cluster.stop(2);
    cluster.hold("c", true);
    let mut run = farshore();
    let output = run.args(["node", "run", "--config"]).arg(cluster.config("c")).output().unwrap();
    let err = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{err}");
    assert!(
        err.contains(&format!("the cluster is at feature level {NEWEST} and this node can do 1")),
        "{err}"
    );
    cluster.hold("c", false);
    cluster.spawn(2);
    cluster.wait_up();
    cluster.work(&source, 30);
}
