//! Runs the commands of the recovery runbooks and the upgrade guide as written, against clusters
//! that were damaged for the purpose.

use crate::harness::{Dev, deadline, temp_dir};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Returns the code blocks of a page that are tagged `sh PLACE`: where to run each, and its lines.
fn blocks(page: &'static str) -> Vec<(&'static str, Vec<&'static str>)> {
    let block = |rest: &'static str| {
        let mut lines = rest.split("```").next().unwrap().lines().map(str::trim);
        (lines.next().unwrap(), lines.filter(|line| !line.is_empty()).collect())
    };
    page.split("```sh ").skip(1).map(block).collect()
}

/// A local cluster with three snapshots, on which a procedure is run.
struct Scenario {
    work: tempfile::TempDir,
    dev: Dev,
    /// Names of the nodes that are not permanently lost.
    survivors: Vec<String>,
    /// Commands that keep running while the procedure continues.
    background: Vec<Child>,
}

impl Scenario {
    /// Starts the cluster and makes three backups of a growing tree.
    fn new(nodes_per_region: &str) -> Self {
        let work = temp_dir();
        let args = ["--nodes-per-region", nodes_per_region, "--grace", "5m"];
        let dev = Dev::start_with(&work.path().join("dev"), &args);
        dev.init();
        let source = work.path().join("source");
        fs::create_dir(&source).unwrap();
        for round in 0..3 {
            fs::write(source.join(format!("file-{round}")), format!("{round}").repeat(100_000)).unwrap();
            dev.ok(&["backup", source.to_str().unwrap()]);
        }
        let survivors = dev.nodes().iter().map(|node| node["name"].as_str().unwrap().to_owned()).collect();
        Scenario { work, dev, survivors, background: Vec::new() }
    }

    fn node(&self, name: &str) -> PathBuf {
        self.work.path().join("dev/nodes").join(name)
    }

    /// Runs the tagged blocks of a page in order.
    fn follow(&mut self, page: &'static str) {
        let blocks = blocks(page);
        assert!(!blocks.is_empty(), "the page has no tagged code block");
        for (place, lines) in blocks {
            let nodes = match place {
                "anywhere" => vec![String::new()],
                "every surviving node" | "each node in turn" => self.survivors.clone(),
                "the chosen node" => self.survivors[..1].to_vec(),
                "every other surviving node" => self.survivors[1..].to_vec(),
                _ => panic!("unknown place {place:?}"),
            };
            for node in nodes {
                lines.iter().for_each(|line| self.run_line(&node, line));
            }
        }
    }

    /// Runs one line for a node. In its comment, `keeps running` starts it in the background, and
    /// `exits with N` allows that exit code.
    fn run_line(&mut self, node: &str, line: &str) {
        match line {
            "systemctl stop farshore-node" => return self.dev.kill_nodes(&[node]),
            "systemctl start farshore-node" => return self.dev.start_node(node),
            _ => {}
        }
        let profile = fs::read_to_string(self.work.path().join("dev/profile.toml")).unwrap();
        let cluster = profile.lines().find_map(|line| line.strip_prefix("cluster = ")).unwrap();
        let here = self.work.path().to_str().unwrap();
        let typed = line
            .replace("sudo -u farshore ", "")
            .replace("/tmp/", &format!("{here}/")) // first, because the paths below may be in /tmp
            .replace("/etc/farshore", self.node(node).to_str().unwrap())
            .replace("/usr/local/bin", &format!("{here}/bin"))
            .replace("-r NAME ", "")
            .replace("CLUSTER_ID", cluster);
        let program = Path::new(env!("CARGO_BIN_EXE_farshore")).parent().unwrap().display();
        let mut shell = Command::new("bash");
        shell.args(["-c", &typed]).current_dir(self.work.path()).envs(self.dev.env());
        shell.env("PATH", format!("{program}:{}", std::env::var("PATH").unwrap()));
        if line.contains("# keeps running") {
            let log = self.node(node).join("recover.log");
            shell.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
            self.background.push(shell.spawn().unwrap());
            self.dev.listens(node);
            return assert!(fs::read_to_string(&log).unwrap().contains("shards audited"), "no startup log");
        }
        let expected =
            line.split("exits with ").nth(1).and_then(|rest| rest.split(',').next()?.parse::<i32>().ok());
        // Retries exit code 13, because a node that has just started may not be listening yet.
        let deadline = deadline();
        loop {
            let output = shell.output().unwrap();
            let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
            match output.status.code() {
                Some(0) => return,
                Some(code) if expected == Some(code) => return,
                Some(13) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(200)),
                code => panic!("{line} on {node:?} exited with {code:?}: {said}"),
            }
        }
    }

    /// Checks that the source restores and that all three snapshots are listed.
    fn assert_intact(&self) {
        let source = self.work.path().join("source");
        self.dev.restores("latest", &source, &source);
        assert_eq!(self.dev.ok(&["snapshots", "--json"]).matches("\"short_id\"").count(), 3);
    }
}

impl Drop for Scenario {
    fn drop(&mut self) {
        for child in &mut self.background {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[test]
fn the_lost_quorum_runbook_runs_as_written() {
    let mut scenario = Scenario::new("2");
    let status = scenario.dev.status();
    let voters = status["nodes"].as_array().unwrap().iter().filter(|node| node["voter"] == true);
    let voters: Vec<&str> = voters.map(|node| node["name"].as_str().unwrap()).collect();
    scenario.dev.kill_nodes(&voters[1..]);
    for gone in &voters[1..] {
        fs::remove_dir_all(scenario.node(gone).join("data")).unwrap();
    }
    scenario.survivors.retain(|name| !voters[1..].contains(&name.as_str()));
    scenario.survivors.sort_by_key(|name| name != voters[0]);
    // One survivor keeps only its shards, like a bucket node that has lost its disk.
    let emptied = scenario.survivors.last().unwrap().clone();
    scenario.dev.kill_nodes(&[&emptied]);
    let data = scenario.node(&emptied).join("data");
    for gone in ["raft", "catalogue", "index"] {
        fs::remove_dir_all(data.join(gone)).unwrap();
    }
    fs::remove_file(data.join("identity")).unwrap();
    scenario.follow(include_str!("../../docs/cluster/lost-quorum.md"));
    for node in scenario.survivors.clone() {
        scenario.run_line(&node, "farshore node ready --config /etc/farshore/node.toml");
    }
    scenario.assert_intact();
}

/// The rebuilt cluster must accept nodes that have also lost `identity`, as every bucket node does
/// when its disk is lost.
#[test]
#[ignore = "slow"]
fn the_rebuild_catalogue_runbook_runs_as_written() {
    let mut scenario = Scenario::new("2");
    scenario.dev.ok(&["cluster", "export"]);
    scenario.dev.kill_all();
    for name in &scenario.survivors {
        for gone in ["raft", "catalogue", "index"] {
            fs::remove_dir_all(scenario.node(name).join("data").join(gone)).unwrap();
        }
    }
    // One node keeps `identity`, as if it had only moved a damaged replica away.
    let (_, emptied) = scenario.survivors.split_last().unwrap();
    for name in emptied {
        fs::remove_file(scenario.node(name).join("data/identity")).unwrap();
    }
    scenario.follow(include_str!("../../docs/cluster/lost-catalogue.md"));
    for node in scenario.survivors.clone() {
        scenario.run_line(&node, "farshore node ready --config /etc/farshore/node.toml");
    }
    scenario.assert_intact();
}

#[test]
#[ignore = "slow"]
fn the_upgrade_guide_runs_as_written() {
    let mut scenario = Scenario::new("1");
    let bin = scenario.work.path().join("bin");
    fs::create_dir(&bin).unwrap();
    fs::hard_link(env!("CARGO_BIN_EXE_farshore"), scenario.work.path().join("farshore"))
        .or_else(|_| {
            fs::copy(env!("CARGO_BIN_EXE_farshore"), scenario.work.path().join("farshore")).map(drop)
        })
        .unwrap();
    scenario.follow(include_str!("../../docs/install.md"));
    assert!(bin.join("farshore").exists());
    scenario.assert_intact();
}
