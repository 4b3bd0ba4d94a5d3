//! The procedures of docs/operations.md, typed in its own words against clusters that were wrecked for them.

use crate::harness::Dev;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// Blocks for a shell in a section: where each is to be typed, and its lines.
fn blocks(section: &str) -> Vec<(&'static str, Vec<&'static str>)> {
    let text = include_str!("../docs/operations.md");
    let level = &section[..section.find(' ').unwrap() + 1];
    let part = text.split(&format!("\n{section}\n")).nth(1).unwrap();
    let part = part.split(&format!("\n{level}")).next().unwrap();
    let block = |rest: &'static str| {
        let mut lines = rest.split("```").next().unwrap().lines().map(str::trim);
        (lines.next().unwrap(), lines.filter(|line| !line.is_empty()).collect())
    };
    part.split("```sh ").skip(1).map(block).collect()
}

/// A cluster, what it was trusted with, and those who are left.
struct Wreck {
    work: tempfile::TempDir,
    dev: Dev,
    left: Vec<String>,
    /// What stays when it is typed.
    staying: Vec<Child>,
}

impl Wreck {
    /// Three backups of a tree that changes.
    fn new(nodes_per_region: &str) -> Self {
        let work = tempfile::tempdir().unwrap();
        let args = ["--nodes-per-region", nodes_per_region, "--grace", "5m"];
        let dev = Dev::start_with(&work.path().join("dev"), &args);
        dev.init();
        let source = work.path().join("source");
        fs::create_dir(&source).unwrap();
        for round in 0..3 {
            fs::write(source.join(format!("file-{round}")), format!("{round}").repeat(100_000)).unwrap();
            dev.ok(&["backup", source.to_str().unwrap()]);
        }
        let left = dev.nodes().iter().map(|node| node["name"].as_str().unwrap().to_owned()).collect();
        Wreck { work, dev, left, staying: Vec::new() }
    }

    fn node(&self, name: &str) -> PathBuf {
        self.work.path().join("dev/nodes").join(name)
    }

    /// Follows a procedure from its first line to its last.
    fn follow(&mut self, section: &str) {
        let blocks = blocks(section);
        assert!(!blocks.is_empty(), "{section} has nothing to type");
        for (place, lines) in blocks {
            let nodes = match place {
                "anywhere" => vec![String::new()],
                "every node that is left" | "each node, one after the other" => self.left.clone(),
                "the chosen node" => self.left[..1].to_vec(),
                "every other node that is left" => self.left[1..].to_vec(),
                _ => panic!("nobody knows where {place:?} is"),
            };
            for node in nodes {
                lines.iter().for_each(|line| self.type_line(&node, line));
            }
        }
    }

    fn type_line(&mut self, node: &str, line: &str) {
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
            .replace("/tmp/", &format!("{here}/")) // first, since all that follows may lie there
            .replace("/etc/farshore", self.node(node).to_str().unwrap())
            .replace("/usr/local/bin", &format!("{here}/bin"))
            .replace("CLUSTER_ID", cluster);
        let program = Path::new(env!("CARGO_BIN_EXE_farshore")).parent().unwrap().display();
        let mut shell = Command::new("bash");
        shell.args(["-c", &typed]).current_dir(self.work.path()).envs(self.dev.env());
        shell.env("PATH", format!("{program}:{}", std::env::var("PATH").unwrap()));
        if line.contains("# stays") {
            let log = self.node(node).join("recover.log");
            shell.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
            self.staying.push(shell.spawn().unwrap());
            self.dev.listens(node);
            return assert!(fs::read_to_string(&log).unwrap().contains("shards audited"), "it is silent");
        }
        let foretold =
            line.split("ends with ").nth(1).and_then(|rest| rest.split(',').next()?.parse::<i32>().ok());
        // What was started a moment ago may not listen yet, as it would before the next line is typed by hand.
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let output = shell.output().unwrap();
            let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
            match output.status.code() {
                Some(0) => return,
                Some(code) if foretold == Some(code) => return,
                Some(13) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(200)),
                code => panic!("{line} on {node:?} ended with {code:?}: {said}"),
            }
        }
    }

    /// Everything that was backed up comes back.
    fn is_whole(&self) {
        let source = self.work.path().join("source");
        self.dev.restores("latest", &source, &source);
        assert_eq!(self.dev.ok(&["snapshots", "--json"]).matches("\"short_id\"").count(), 3);
    }
}

impl Drop for Wreck {
    fn drop(&mut self) {
        for child in &mut self.staying {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

#[test]
fn one_voter_goes_on_alone_as_it_is_written() {
    let mut wreck = Wreck::new("2");
    let status = wreck.dev.status();
    let voters = status["nodes"].as_array().unwrap().iter().filter(|node| node["voter"] == true);
    let voters: Vec<&str> = voters.map(|node| node["name"].as_str().unwrap()).collect();
    wreck.dev.kill_nodes(&voters[1..]);
    for gone in &voters[1..] {
        fs::remove_dir_all(wreck.node(gone).join("data")).unwrap();
    }
    wreck.left.retain(|name| !voters[1..].contains(&name.as_str()));
    wreck.left.sort_by_key(|name| name != voters[0]);
    // One that is left has lost its data directory and has its shards, as a node on a bucket does with its disk.
    let emptied = wreck.left.last().unwrap().clone();
    wreck.dev.kill_nodes(&[&emptied]);
    let data = wreck.node(&emptied).join("data");
    for gone in ["raft", "catalogue", "index"] {
        fs::remove_dir_all(data.join(gone)).unwrap();
    }
    fs::remove_file(data.join("identity")).unwrap();
    wreck.follow("### One voter goes on alone");
    for node in wreck.left.clone() {
        wreck.type_line(&node, "farshore node ready --config /etc/farshore/node.toml");
    }
    wreck.is_whole();
}

/// The rebuilt catalogue refused whoever had lost `identity` too, as every node on a bucket does with its disk.
#[test]
fn the_catalogue_is_rebuilt_as_it_is_written() {
    let mut wreck = Wreck::new("2");
    wreck.dev.ok(&["cluster", "export"]);
    wreck.dev.kill_all();
    for name in &wreck.left {
        for gone in ["raft", "catalogue", "index"] {
            fs::remove_dir_all(wreck.node(name).join("data").join(gone)).unwrap();
        }
    }
    // One has moved a damaged replica away, and knows its founding still.
    let (_, emptied) = wreck.left.split_last().unwrap();
    for name in emptied {
        fs::remove_file(wreck.node(name).join("data/identity")).unwrap();
    }
    wreck.follow("### The catalogue is rebuilt");
    for node in wreck.left.clone() {
        wreck.type_line(&node, "farshore node ready --config /etc/farshore/node.toml");
    }
    wreck.is_whole();
}

#[test]
fn nodes_are_upgraded_as_it_is_written() {
    let mut wreck = Wreck::new("1");
    let bin = wreck.work.path().join("bin");
    fs::create_dir(&bin).unwrap();
    fs::hard_link(env!("CARGO_BIN_EXE_farshore"), wreck.work.path().join("farshore"))
        .or_else(|_| fs::copy(env!("CARGO_BIN_EXE_farshore"), wreck.work.path().join("farshore")).map(drop))
        .unwrap();
    wreck.follow("## Upgrade");
    assert!(bin.join("farshore").exists());
    wreck.is_whole();
}
