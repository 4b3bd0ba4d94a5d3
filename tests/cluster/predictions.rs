//! Tests `what-if`, `explain` and `repair` on a real cluster, and checks that the predictions hold.

use crate::harness::{Dev, WAIT, alerts, farshore, json_line, noise, temp_dir};
use serde_json::{Value, json};
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

fn ask(dev: &Dev, args: &[&str], message: &str) -> Value {
    json_line(&dev.ok(&[&["--json", "cluster"], args].concat()), message)
}

/// Waits until this many nodes are down.
fn wait_for_down(dev: &Dev, count: usize) -> Value {
    dev.until(&format!("{count} nodes are down"), |seen| {
        seen["nodes"].as_array().unwrap().iter().filter(|n| n["state"] == "down").count() == count
    })
}

/// The stripes of which the first node has a shard.
fn stripes(dev: &Dev) -> Vec<String> {
    fn walk(dir: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() { walk(&path, found) } else { found.push(path) }
        }
    }
    let mut found = Vec::new();
    let node = &dev.nodes()[0];
    walk(&PathBuf::from(node["data_dir"].as_str().unwrap()).join("shards"), &mut found);
    let shards = found.iter().filter(|path| path.extension().is_some_and(|e| e == "shard"));
    shards.map(|path| path.file_stem().unwrap().to_str().unwrap().split('-').next().unwrap().into()).collect()
}

#[test]
#[ignore = "slow"]
fn predictions_match_a_real_outage() {
    let work = temp_dir();
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    fs::write(source.join("noise"), noise(0, 1_000_000)).unwrap();
    let mut dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let backup = |dev: &Dev| {
        let done = json_line(&dev.ok(&["backup", source.to_str().unwrap(), "--json"]), "summary");
        done["snapshot_id"].as_str().unwrap().to_owned()
    };
    let first = backup(&dev);
    fs::write(source.join("more"), vec![7; 70_000]).unwrap();
    let second = backup(&dev);

    // Without one of three regions, everything is readable with no margin, and backups continue.
    let south = ask(&dev, &["what-if", "--region", "cloud-b/south"], "what_if");
    let packs = south["packs"]["total"].as_u64().unwrap();
    assert!(packs >= 2, "{south}");
    assert_eq!((&south["packs"]["unreadable"], &south["packs"]["no_spare"]), (&json!(0), &json!(packs)));
    assert_eq!(south["packs"]["spare"].as_array().unwrap().len(), 1, "{south}");
    assert_eq!(south["repositories"][0]["packs"]["no_spare"], packs);
    assert_eq!((&south["snapshots"]["total"], &south["snapshots"]["incomplete"]), (&json!(2), &json!(0)));
    assert_eq!((&south["votes"]["quorum"], &south["votes"]["left"]), (&json!(true), &json!(2)));
    assert_eq!(south["writes"][0]["away"], json!({"possible": true, "full_strength": true, "why_not": ""}));
    assert_eq!((&south["rebuild"]["shards"], &south["rebuild"]["room"]), (&json!(2 * packs), &json!(true)));
    assert_eq!((&south["rebuild"]["time"]["rate"], &south["stale"]), (&json!("assumed"), &json!(false)));
    let same = ask(&dev, &["what-if", "--provider", "cloud-b", "--node", "b1"], "what_if");
    assert_eq!((&same["packs"], &same["nodes"]), (&south["packs"], &south["nodes"]));

    // Without two regions, nothing is readable, and the snapshots are listed newest first.
    let two = ["what-if", "--region", "cloud-b/south", "--region", "cloud-a/north"];
    let lost = ask(&dev, &two, "what_if");
    assert_eq!(
        (&lost["packs"]["unreadable"], &lost["packs"]["lost_for_good"]),
        (&json!(packs), &json!(packs))
    );
    let named: Vec<&Value> =
        lost["snapshots"]["named"].as_array().unwrap().iter().map(|s| &s["id"]).collect();
    assert_eq!(named, [&json!(second), &json!(first)]);
    assert_eq!(
        (&lost["votes"]["quorum"], &lost["writes"][0]["away"]["possible"]),
        (&json!(false), &json!(false))
    );
    let said = dev.ok(&[&["cluster"], two.as_slice()].concat());
    for words in ["UNREADABLE", &second[..8], "NO QUORUM", "PERMANENTLY LOST"] {
        assert!(said.contains(words), "{words} is not in {said}");
    }
    dev.fails(&["cluster", "what-if", "--region", "cloud-x/y"], 1, "cloud-a/north, cloud-b/south");
    dev.fails(&["cluster", "what-if", "--node", "z9"], 1, "a1, a2, b1, b2");
    dev.fails(&["cluster", "what-if", "--provider", "cloud-z"], 1, "cloud-a, cloud-b");
    dev.fails(&["cluster", "what-if"], 1, "no outage given");

    // `explain` on a healthy cluster.
    for code in farshore_sdk::health::Code::of_cluster().map(|code| code.name()) {
        let why = ask(&dev, &["explain", code], "explain_code");
        assert!(
            why["meaning"].as_str().unwrap().len() > 40 && !why["numbers"].as_object().unwrap().is_empty()
                || matches!(code, "NODE_DOWN" | "NODE_LOST"),
            "{why}"
        );
        assert_eq!(why["raised"], false, "{why}");
        assert!(dev.ok(&["cluster", "explain", code]).contains(why["next_command"].as_str().unwrap()));
    }
    let node = ask(&dev, &["explain", "b1"], "explain_node");
    assert_eq!(
        (&node["state"], &node["shards"], &node["repair"]["now_shards"]),
        (&json!("up"), &json!(packs), &json!(0))
    );
    assert_eq!((&node["repair"]["if_lost_shards"], &node["stale"]), (&json!(packs), &json!(false)));
    let stripe =
        stripes(&dev).into_iter().find(|id| dev.run(&["cluster", "explain", id]).status.success()).unwrap();
    let why = ask(&dev, &["explain", &stripe[..12], "--verify"], "explain_stripe");
    assert_eq!((&why["stripe"], &why["at_target"], &why["spare"]), (&json!(stripe), &json!(true), &json!(2)));
    let shards = why["shards"].as_array().unwrap();
    assert!(
        shards.len() == 6 && shards.iter().all(|s| s["state"] == "good" && s["verified"] == "good"),
        "{why}"
    );
    let pack = why["pack"].as_str().unwrap();
    assert_eq!(ask(&dev, &["explain", pack], "explain_stripe")["stripe"], stripe, "by its pack as well");
    dev.fails(&["cluster", "explain", "nonsense"], 1, "NODE_DOWN");
    dev.fails(&["cluster", "explain", "ffffffffffff"], 1, "no stripe and no pack");
    let repair = ask(&dev, &["repair"], "repair");
    assert_eq!((&repair["queued"], &repair["under_target"]), (&json!(0), &json!(0)));
    let scrub = ask(&dev, &["scrub", "--status"], "scrub_status");
    assert_eq!((&scrub["verified"], &scrub["silent"]), (&scrub["shards"], &json!(0)), "{scrub}");
    assert!(scrub["shards"].as_u64().unwrap() >= 6 * packs, "{scrub}");
    watching_appends(&dev);

    // The command of an alert ends it.
    dev.ok(&["cluster", "scrub", "--pause"]);
    alerts::fire(&dev, &["SCRUB_PAUSED"]);
    dev.ok(&Vec::from_iter(alerts::known()["SCRUB_PAUSED"].split(' ').skip(1)));
    alerts::end(&dev);

    // The region fails, and the prediction holds.
    dev.kill_region("cloud-b/south");
    let seen = wait_for_down(&dev, 2);
    assert_eq!(seen["safety"]["unreadable"], south["packs"]["unreadable"], "{seen}");
    assert_eq!(seen["safety"]["endangered"], south["packs"]["no_spare"], "{seen}");
    let down = ask(&dev, &["explain", "NODE_DOWN"], "explain_code");
    assert_eq!((&down["raised"], down["found"].as_array().unwrap().len()), (&json!(true), 2), "{down}");
    assert_eq!(down["numbers"]["nodes[b1].state"], "down", "{down}");
    let node = ask(&dev, &["explain", "b1"], "explain_node");
    assert_eq!((&node["state"], &node["repair"]["now_shards"]), (&json!("down"), &json!(0)), "{node}");
    assert!(node["grace_left_ms"].as_u64().unwrap() > 0 && node["since"].is_string(), "{node}");
    assert!(node["repair"]["text"].as_str().unwrap().starts_with("waits"), "{node}");
    let why = ask(&dev, &["explain", &stripe], "explain_stripe");
    let silent = why["shards"].as_array().unwrap().iter().filter(|s| s["state"] == "silent").count();
    assert_eq!((silent, &why["spare"], &why["at_target"]), (2, &json!(0), &json!(true)), "{why}");
    assert!(why["repair"].as_str().unwrap().contains("expected back"), "{why}");
    let scrub = ask(&dev, &["scrub", "--status"], "scrub_status");
    assert_eq!(scrub["silent"], 2, "{scrub}");

    // One more node makes the data unreadable. It is a non-voter, so the quorum holds.
    let nodes = seen["nodes"].as_array().unwrap();
    let led = nodes.iter().find(|n| n["leader"] == true).unwrap()["region"].as_str().unwrap();
    let is_idle = |n: &&Value| n["voter"] == false && n["state"] == "up" && n["region"] != led;
    let idle = nodes.iter().find(is_idle).unwrap();
    let left = idle["region"].as_str().unwrap();
    let idle = idle["name"].as_str().unwrap();
    let worse = ask(&dev, &["what-if", "--node", idle], "what_if");
    assert_eq!((&worse["packs"]["unreadable"], &worse["packs"]["lost_for_good"]), (&json!(packs), &json!(0)));
    assert_eq!(
        (&worse["snapshots"]["incomplete"], &worse["snapshots"]["incomplete_for_good"]),
        (&json!(2), &json!(0))
    );
    dev.kill_nodes(&[idle]);
    let seen = wait_for_down(&dev, 3);
    assert_eq!(seen["safety"]["unreadable"], worse["packs"]["unreadable"], "{seen}");
    let text = dev.ok(&["cluster", "explain", "DATA_UNREADABLE"]);
    assert!(text.contains("disks hold") && text.contains("safety.unreadable"), "{text}");

    // Without a quorum the remaining nodes still answer, and mark the answer as stale.
    dev.kill_region(led);
    let alone = ask(&dev, &["what-if", "--region", left], "what_if");
    assert_eq!((&alone["stale"], &alone["packs"]["unreadable"]), (&json!(true), &json!(packs)), "{alone}");
    assert_eq!(ask(&dev, &["explain", &stripe], "explain_stripe")["stale"], true);
    assert_eq!(ask(&dev, &["explain", "b1"], "explain_node")["stale"], true);
    // The answering node must not list itself as unreachable.
    let said = ask(&dev, &["explain", "NO_QUORUM"], "explain_code");
    let (who, missing) = said["found"][0]["text"].as_str().unwrap().split_once(" cannot reach: ").unwrap();
    assert!(!missing.contains(who.rsplit(' ').next().unwrap()), "{said}");

    // All nodes return, and nothing is lost.
    dev.kill_all();
    dev.restart();
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    assert_eq!(wait_for_down(&dev, 0)["safety"]["unreadable"], 0);
    dev.ok(&["check"]);
    dev.stop();
}

/// In a pipe, `--watch` appends each refresh instead of redrawing.
fn watching_appends(dev: &Dev) {
    for args in [["status", "--watch", "1"], ["nodes", "--watch", "1"], ["repair", "--watch", "1"]] {
        let mut child =
            farshore().envs(dev.env()).arg("cluster").args(args).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let looks = lines.filter(|line| line.ends_with(" UTC")).take(2).count();
        let _ = child.kill();
        let _ = child.wait();
        assert_eq!(looks, 2, "{args:?}");
    }
}
