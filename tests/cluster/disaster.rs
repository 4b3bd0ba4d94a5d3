//! Disaster recovery with real processes: losing every catalogue replica, and losing a majority of
//! the voters.

use crate::harness::{
    Dev, WAIT, deadline, farshore, json_line, noise, succeed, temp_dir, tree_differences, wait_for,
};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

const NODES: [&str; 6] = ["a1", "a2", "b1", "b2", "c1", "c2"];

/// Backs the source up after changing it, and keeps a copy of what was acknowledged.
fn backup(dev: &Dev, work: &Path, round: u64) -> (String, PathBuf) {
    let source = work.join("source");
    fs::create_dir_all(source.join("sub")).unwrap();
    for file in 0..4 {
        fs::write(source.join(format!("{file}")), noise(round * 10 + file, 300_000)).unwrap();
    }
    fs::write(source.join("sub").join(format!("only-{round}")), noise(round, 100_000)).unwrap();
    let summary = json_line(&dev.ok(&["backup", source.to_str().unwrap(), "--json"]), "summary");
    let copy = work.join(format!("copy-{round}"));
    assert!(Command::new("cp").arg("-a").args([&source, &copy]).status().unwrap().success());
    (summary["snapshot_id"].as_str().unwrap().to_owned(), copy)
}

fn restores(dev: &Dev, work: &Path, id: &str, copy: &Path, flags: &[&str]) {
    let target = temp_dir();
    let args = [&["restore", id, "--target", target.path().to_str().unwrap()], flags].concat();
    dev.ok(&args);
    let back = target.path().join(work.join("source").strip_prefix("/").unwrap());
    assert_eq!(tree_differences(copy, &back), "", "snapshot {id}");
}

fn ids(listing: &str) -> Vec<String> {
    let listed: Value = serde_json::from_str(listing).unwrap();
    let mut ids: Vec<String> =
        listed.as_array().unwrap().iter().map(|s| s["id"].as_str().unwrap().into()).collect();
    ids.sort();
    ids
}

fn node_dir(work: &Path, name: &str) -> PathBuf {
    work.join("dev/nodes").join(name)
}

fn of_node(work: &Path, name: &str, args: &[&str]) -> Command {
    let mut command = farshore();
    command.args(args).arg("--config").arg(node_dir(work, name).join("node.toml"));
    command
}

fn run(mut command: Command) -> Output {
    command.output().unwrap()
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Nodes that run `node recover`.
struct Recovering(Vec<(String, Child)>);

impl Recovering {
    fn start(work: &Path, names: &[&str]) -> Self {
        let start = |name: &&str| {
            let log = fs::File::create(node_dir(work, name).join("recover.log")).unwrap();
            let mut command = of_node(work, name, &["node", "recover"]);
            ((*name).to_owned(), command.stderr(log).stdout(Stdio::null()).spawn().unwrap())
        };
        Recovering(names.iter().map(start).collect())
    }
    /// Asserts that all of them exit successfully on their own.
    fn end(mut self) {
        let deadline = deadline();
        for (name, child) in &mut self.0 {
            loop {
                match child.try_wait().unwrap() {
                    Some(status) => break assert!(status.success(), "{name} ended with {status}"),
                    None => assert!(Instant::now() < deadline, "{name} does not end"),
                }
                std::thread::sleep(Duration::from_millis(50));
            }
        }
        self.0.clear();
    }
}

impl Drop for Recovering {
    fn drop(&mut self) {
        for (_, child) in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn cluster_id(work: &Path) -> String {
    let profile = fs::read_to_string(work.join("dev/profile.toml")).unwrap();
    let line = profile.lines().find(|line| line.starts_with("cluster")).unwrap();
    line.split('"').nth(1).unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn a_catalogue_that_every_node_has_lost_is_rebuilt_from_shards() {
    let work = temp_dir();
    let work = work.path();
    let mut dev = Dev::start(&work.join("dev"));
    dev.init();
    let mut kept = vec![backup(&dev, work, 1), backup(&dev, work, 2)];
    let made = json_line(&dev.ok(&["cluster", "export", "--json"]), "summary");
    assert_eq!((&made["k"], &made["n"]), (&Value::from(2), &Value::from(6)));
    // Later changes go into incremental exports, which happen automatically.
    kept.extend([backup(&dev, work, 3), backup(&dev, work, 4)]);
    let stores = NODES.map(|name| format!("--store={}", node_dir(work, name).join("data").display()));
    let offline = [&stores.each_ref().map(String::as_str)[..], &["snapshots"]].concat();
    wait_for("the increment is exported", || said(&dev.run(&offline)).contains(&kept[3].0[..8]));
    let listed = ids(&dev.ok(&["snapshots", "--json"]));
    assert_eq!(listed.len(), 4);
    // Everything dies right after a commit, which may not be in any export.
    let (last, last_copy) = backup(&dev, work, 5);
    dev.kill_all();

    // Raft log, catalogue and shard index are gone everywhere.
    for name in NODES {
        let data = node_dir(work, name).join("data");
        for gone in ["raft", "catalogue", "index"] {
            fs::remove_dir_all(data.join(gone)).unwrap();
        }
    }

    // A node refuses to start as if it were new, and a rebuild needs nodes in recovery mode.
    let refused = run(of_node(work, "a1", &["node", "run"]));
    assert_eq!(refused.status.code(), Some(1));
    assert!(said(&refused).contains("rebuild-catalogue"), "{}", said(&refused));
    dev.fails(&["cluster", "rebuild-catalogue"], 13, "node recover");

    let recovering = Recovering::start(work, &["a1", "a2", "b1", "b2", "c1"]);
    let cluster = cluster_id(work);
    let found = loop {
        let output = dev.run(&["cluster", "rebuild-catalogue"]);
        if said(&output).matches("replica: none").count() == 5 {
            break output;
        }
        std::thread::sleep(Duration::from_millis(200));
    };
    assert_eq!(found.status.code(), Some(1), "only looked: {}", said(&found));
    assert!(said(&found).contains(&format!("--yes-i-lost-the-catalogue {cluster}")), "{}", said(&found));
    assert!(said(&found).contains(" snapshots, "), "{}", said(&found));
    let wrong = "0".repeat(32);
    dev.fails(&["cluster", "rebuild-catalogue", "--yes-i-lost-the-catalogue", &wrong], 1, "not the id");

    // A rebuild is refused while a node runs normally.
    let data = node_dir(work, "c2").join("data");
    fs::rename(data.join("shards"), data.join("away")).unwrap();
    dev.start_node("c2");
    dev.listens("c2");
    let order = ["cluster", "rebuild-catalogue", "--yes-i-lost-the-catalogue", &cluster];
    dev.fails(&order, 1, "is running");
    dev.kill_nodes(&["c2"]);
    for gone in ["raft", "catalogue", "index", "shards"] {
        fs::remove_dir_all(data.join(gone)).unwrap();
    }
    fs::rename(data.join("away"), data.join("shards")).unwrap();

    // A damaged replica is found before anything is loaded, and the node says what to do.
    let damaged = node_dir(work, "c2").join("data/raft");
    fs::create_dir_all(&damaged).unwrap();
    fs::write(damaged.join("mark"), vec![7; 8192]).unwrap();
    let with_damage = Recovering::start(work, &["c2"]);
    dev.listens("c2");
    dev.fails(&order, 1, "then start `farshore node recover` again");
    drop(with_damage);
    fs::remove_dir_all(&damaged).unwrap();
    let _ = fs::remove_dir_all(node_dir(work, "c2").join("data/catalogue"));

    // A confirmed rebuild continues when the client disconnects.
    let mut hung_up = farshore().envs(dev.env()).args(order).stderr(Stdio::piped()).spawn().unwrap();
    let mut first = String::new();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(hung_up.stderr.take().unwrap()), &mut first)
        .unwrap();
    assert!(first.contains("reading the list of backups from 5 places"), "{first}");
    hung_up.kill().unwrap();
    hung_up.wait().unwrap();
    let deadline = deadline();
    let mut repeated = vec!["cluster", "rebuild-catalogue", "--json", "--yes-i-lost-the-catalogue", &cluster];
    let done = loop {
        let output = dev.run(&repeated);
        if output.status.success() {
            break output;
        }
        assert!(Instant::now() < deadline, "{}", said(&output));
        // Without c2, the parts of an export that was in progress may be unreadable.
        if said(&output).contains("--accept-less") && !repeated.contains(&"--accept-less") {
            assert!(said(&output).contains("parts of exports"), "{}", said(&output));
            repeated.push("--accept-less");
        } else {
            assert!(said(&output).contains("under way"), "{}", said(&output));
        }
        std::thread::sleep(Duration::from_millis(200));
    };
    let result = json_line(&String::from_utf8_lossy(&done.stdout), "summary");
    assert_eq!(result["done"], true, "{result}");
    let in_time = result["snapshots"] == 5;
    assert!(in_time || result["snapshots"] == 4, "{result}");
    // Even if the last snapshot is lost, its two packs survive. Each is either adopted from its
    // own headers or already in an export.
    let count = |what: &str| result[what].as_u64().unwrap();
    assert!(in_time || count("adopted_packs") + count("packs") >= 10, "{result}");
    assert!(result["increments"].as_u64().unwrap() >= 1, "{result}");
    assert_eq!(result["silent"].as_array().unwrap().len(), 1, "c2 was not there: {result}");
    recovering.end();

    // c2 missed the recovery. It has no replica and must not bootstrap a cluster of its own.
    let refused = run(of_node(work, "c2", &["node", "run"]));
    assert!(said(&refused).contains("node rejoin"), "{}", said(&refused));
    for name in &NODES[..5] {
        dev.start_node(name);
    }
    dev.ok(&["snapshots"]);
    let rejoin = ["node", "rejoin", "--i-give-up-this-replica", &cluster];
    let rejoined = run(of_node(work, "c2", &rejoin));
    assert!(rejoined.status.success(), "{}", said(&rejoined));
    dev.start_node("c2");
    NODES.iter().for_each(|name| dev.listens(name));

    let now = ids(&dev.ok(&["snapshots", "--json"]));
    assert!(listed.iter().all(|id| now.contains(id)), "all snapshots are there: {now:?}");
    assert_eq!(now.contains(&last), in_time);
    for (id, copy) in &kept {
        restores(&dev, work, id, copy, &[]);
    }
    if in_time {
        restores(&dev, work, &last, &last_copy, &[]);
    }
    let source = work.join("source");
    let again = dev.run(&["backup", source.to_str().unwrap(), "--json", "--force"]);
    let summary = json_line(&String::from_utf8_lossy(&again.stdout), "summary");
    assert_eq!(summary["data_blobs"], 0, "nothing of it is sent again: {}", said(&again));
    restores(&dev, work, summary["snapshot_id"].as_str().unwrap(), &last_copy, &[]);
    // The cluster returns to normal: full redundancy, three voters and a new backup.
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    let (id, copy) = backup(&dev, work, 6);
    restores(&dev, work, &id, &copy, &[]);
    dev.until("three voters", |status| {
        status["nodes"].as_array().unwrap().iter().filter(|n| n["voter"] == true).count() == 3
    });
    dev.ok(&["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn one_voter_of_three_goes_on_alone_and_not_by_accident() {
    let work = temp_dir();
    let work = work.path();
    let mut dev = Dev::start(&work.join("dev"));
    dev.init();
    let before = backup(&dev, work, 1);
    let cluster = cluster_id(work);
    let order = ["node", "recover-quorum", "--i-have-lost-the-other-voters", &cluster];

    // Refused while the node runs, while other nodes answer, and without the cluster id.
    let refused = run(of_node(work, "a1", &order));
    assert!(said(&refused).contains("in use"), "{}", said(&refused));
    dev.kill_nodes(&["a1"]);
    let refused = run(of_node(work, "a1", &order));
    assert!(said(&refused).contains("answers at"), "{}", said(&refused));
    let looked = run(of_node(work, "a1", &["node", "recover-quorum"]));
    assert_eq!(looked.status.code(), Some(1));
    assert!(
        said(&looked).contains("last log entry") && said(&looked).contains(&cluster),
        "{}",
        said(&looked)
    );
    dev.start_node("a1");
    dev.ok(&["cluster", "status", "--wait", WAIT]);

    // Two of three voters are destroyed. No snapshot is lost, but there is no quorum.
    dev.kill_all();
    for name in ["b1", "c1"] {
        fs::remove_dir_all(node_dir(work, name).join("data")).unwrap();
    }
    for name in ["a1", "a2", "b2", "c2"] {
        dev.start_node(name);
    }
    wait_for("a replica answers", || dev.run(&["snapshots", "--stale"]).status.success());
    // A surviving replica is enough for a restore, with a warning that it may be stale.
    dev.kill_nodes(&["a2"]);
    let listing = dev.run(&["snapshots", "--stale", "--json"]);
    assert!(String::from_utf8_lossy(&listing.stderr).contains("stale:"), "{}", said(&listing));
    assert_eq!(ids(&String::from_utf8_lossy(&listing.stdout)), std::slice::from_ref(&before.0));
    dev.fails(&["backup", work.to_str().unwrap(), "--stale"], 1, "--stale");
    dev.start_node("a2");
    ["a1", "a2", "b2", "c2"].iter().for_each(|name| dev.listens(name));
    restores(&dev, work, &before.0, &before.1, &["--stale"]);

    // Refused while any node answers, voter or not: the others may have a quorum that this replica
    // does not know of.
    dev.kill_nodes(&["a1", "a2", "b2"]);
    let refused = run(of_node(work, "a1", &order));
    assert!(said(&refused).contains("answers at"), "{}", said(&refused));
    dev.kill_nodes(&["c2"]);
    let done = run(of_node(work, "a1", &order));
    assert!(done.status.success(), "{}", said(&done));
    let again = run(of_node(work, "a1", &order));
    assert!(said(&again).contains("only voter"), "{}", said(&again));
    // Simulate a crash before the last step.
    let unfinished = node_dir(work, "a1").join("data/raft/unfinished");
    fs::write(&unfinished, "farshore recovery under way\n").unwrap();
    let refused = run(of_node(work, "a1", &["node", "run"]));
    assert!(said(&refused).contains("interrupted"), "{}", said(&refused));
    let repeated = run(of_node(work, "a1", &order));
    assert!(repeated.status.success() && !unfinished.exists(), "{}", said(&repeated));
    for name in ["a1", "a2", "b2", "c2"] {
        dev.start_node(name);
    }
    dev.ok(&["snapshots"]);
    // The learners' replicas may be ahead of or behind the new era, so they stop and must resync.
    for name in ["a2", "b2", "c2"] {
        dev.ends(name);
        // The configuration may not name the new leader. The node must find it in its replica.
        let config = node_dir(work, name).join("node.toml");
        let text = fs::read_to_string(&config).unwrap();
        let (before, peers) = text.split_once("[[peers]]").unwrap();
        let (_, timing) = peers.split_once("[timing]").unwrap();
        fs::write(&config, format!("{before}[timing]{timing}")).unwrap();
        let rejoined = run(of_node(work, name, &["node", "rejoin", "--i-give-up-this-replica", &cluster]));
        assert!(rejoined.status.success(), "{}", said(&rejoined));
        fs::write(&config, text).unwrap();
        dev.start_node(name);
        dev.listens(name);
    }
    assert_eq!(ids(&dev.ok(&["snapshots", "--json"])), std::slice::from_ref(&before.0));
    restores(&dev, work, &before.0, &before.1, &[]);
    let source = work.join("source");
    fs::write(source.join("new"), noise(77, 200_000)).unwrap();
    let output = dev.run(&["backup", source.to_str().unwrap(), "--json"]);
    assert_eq!(output.status.code(), Some(14), "two nodes are destroyed: {}", said(&output));
    let status = dev.status();
    assert_eq!(status["nodes"].as_array().unwrap().len(), 6, "{status}");
}

#[test]
#[ignore = "slow"]
fn nodes_that_were_all_rolled_back_stop_and_are_recovered_from_their_stores() {
    let work = temp_dir();
    let work = work.path();
    let on_every_node = |script: &str| {
        for name in NODES {
            succeed(Command::new("sh").args(["-ec", script]).current_dir(node_dir(work, name).join("data")));
        }
    };
    let mut dev = Dev::start(&work.join("dev"));
    dev.init();
    dev.kill_all();
    on_every_node("mkdir old; cp -a catalogue raft old");
    NODES.iter().for_each(|name| dev.start_node(name));
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    let (id, copy) = backup(&dev, work, 1);
    dev.ok(&["cluster", "export"]);
    dev.kill_all();

    on_every_node("rm -r catalogue raft; mv old/* .");
    let start = |name| {
        of_node(work, name, &["node", "run"])
            .env("FARSHORE_LOG", "off")
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    let mut outdated = Recovering(NODES.map(|name| (name.to_owned(), start(name))).into());
    for (name, node) in &mut outdated.0 {
        wait_for("the node notices", || node_dir(work, name).join("data/outdated").exists());
        let said = std::io::read_to_string(node.stderr.take().unwrap()).unwrap();
        assert!(!node.wait().unwrap().success() && said.contains("`farshore node recover`"), "{said}");
    }
    let recovering = Recovering::start(work, &NODES);
    NODES.iter().for_each(|name| dev.listens(name));
    dev.ok(&[
        "cluster",
        "rebuild-catalogue",
        "--yes-i-lost-the-catalogue",
        &cluster_id(work),
        "--accept-less",
    ]);
    recovering.end();
    NODES.iter().for_each(|name| dev.start_node(name));
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    restores(&dev, work, &id, &copy, &[]);
}
