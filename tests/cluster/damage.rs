//! Corrupts a voter's replica on disk. The node must give up its vote and resync, and never serve
//! wrong data. `node rejoin` does the same by hand.

use crate::harness::{Dev, deadline, farshore, json_line, temp_dir, tree_differences};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found
}

/// Flips one bit in the middle of each non-empty file.
fn corrupt(files: &[PathBuf]) {
    for path in files {
        let mut bytes = fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        if let Some(byte) = bytes.get_mut(middle) {
            *byte ^= 0x10;
            fs::write(path, bytes).unwrap();
        }
    }
}

/// Removes all peers from a node's configuration.
fn forget_peers(config: &Path) {
    let text = fs::read_to_string(config).unwrap();
    let (before, peers) = text.split_once("[[peers]]").unwrap();
    let (_, timing) = peers.split_once("[timing]").unwrap();
    fs::write(config, format!("{before}[timing]{timing}")).unwrap();
}

fn voters(status: &Value) -> Vec<String> {
    let nodes = status["nodes"].as_array().unwrap().iter().filter(|node| node["voter"] == true);
    nodes.map(|node| node["name"].as_str().unwrap().to_owned()).collect()
}

fn all_well(status: &Value) -> bool {
    let nodes = status["nodes"].as_array().unwrap();
    nodes.len() == 6
        && nodes.iter().all(|node| node["state"] == "up" && node["heard"] == true)
        && voters(status).len() == 3
}

fn backup(dev: &Dev, source: &Path, round: u8) -> String {
    fs::write(source.join("file"), vec![round; 200_000]).unwrap();
    let output = dev.run(&["backup", source.to_str().unwrap(), "--json"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let summary = json_line(&String::from_utf8_lossy(&output.stdout), "summary");
    summary["snapshot_id"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn a_voter_with_a_corrupt_replica_gives_up_its_vote_and_resyncs() {
    let work = temp_dir();
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    let mut dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let mut ids = vec![backup(&dev, &source, 0)];

    let mut last = String::new();
    for round in 1..=4u8 {
        let now = dev.until("all nodes are up, three of them vote", all_well);
        // Round 2 picks the leader.
        let leads = dev.leader().unwrap();
        let voter = voters(&now).into_iter().find(|name| (*name == leads) == (round == 2)).unwrap();
        let dir = work.path().join("dev/nodes").join(&voter).join("data");
        let config = dir.with_file_name("node.toml");
        dev.kill_nodes(&[&voter]);
        match round {
            // Corrupt every file of the store, then only its journals, then the Raft high-water
            // mark.
            1 => corrupt(&files(&dir.join("catalogue"))),
            2 => {
                let journals = files(&dir.join("catalogue")).into_iter();
                let journals: Vec<_> =
                    journals.filter(|p| p.extension().is_some_and(|e| e == "jnl")).collect();
                corrupt(&journals);
            }
            // Without configured peers, the node must find them in the discarded replica.
            3 => {
                fs::write(dir.join("raft/mark"), [7; 4096]).unwrap();
                forget_peers(&config);
            }
            // An unreadable sector can only be fixed by hand.
            _ => {
                let cluster = now["cluster"].as_str().unwrap();
                let rejoin = ["node", "rejoin", "--i-give-up-this-replica", cluster, "--config"];
                let rejoined = farshore().args(rejoin).arg(&config).output().unwrap();
                assert!(rejoined.status.success(), "{}", String::from_utf8_lossy(&rejoined.stderr));
            }
        }
        let _ = fs::remove_dir_all(dir.join("catalogue.damaged"));
        dev.start_node(&voter);
        let deadline = deadline();
        while round < 4 && (!dir.join("catalogue.damaged").exists() || dir.join("raft/damaged").exists()) {
            assert!(Instant::now() < deadline, "round {round}: {voter} does not give its replica up");
            // The node may detect the damage only at run time and exit. Restart it, as a supervisor
            // would.
            dev.revive(&voter);
            std::thread::sleep(Duration::from_millis(200));
        }
        dev.listens(&voter);
        dev.until(&format!("round {round}: {voter} is back"), all_well);
        ids.push(backup(&dev, &source, round));
        last = voter;
    }

    // The resynced replica is complete: it lists every snapshot on its own.
    let target = work.path().join("back");
    let others: Vec<String> = dev.nodes().iter().map(|n| n["name"].as_str().unwrap().to_owned()).collect();
    let others: Vec<&str> = others.iter().map(String::as_str).filter(|name| *name != last).collect();
    dev.until("the last of them has caught up", all_well);
    dev.ok(&["restore", &ids[4], "--target", target.to_str().unwrap()]);
    assert_eq!(tree_differences(&source, &target.join(source.strip_prefix("/").unwrap())), "");
    dev.kill_nodes(&others);
    let listing: Value = serde_json::from_str(&dev.ok(&["--stale", "snapshots", "--json"])).unwrap();
    let mut known: Vec<&str> =
        listing.as_array().unwrap().iter().map(|s| s["id"].as_str().unwrap()).collect();
    known.sort_unstable();
    ids.sort_unstable();
    assert_eq!(known, ids);

    // `recover-quorum` refuses a damaged replica.
    dev.kill_nodes(&[&last]);
    let dir = work.path().join("dev/nodes").join(&last);
    fs::write(dir.join("data/raft/damaged"), "").unwrap();
    let config = dir.join("node.toml");
    let refused = farshore().args(["node", "recover-quorum", "--config"]).arg(config).output().unwrap();
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && said.contains("is damaged"), "{said}");
}
