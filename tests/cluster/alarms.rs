//! Provokes health codes on a real cluster. Each must show in the metrics, have an alert in
//! deploy/monitoring, and clear when the alert's advice is followed.

use crate::harness::{Dev, alerts, bad_machine, wait_for};
use rustix::process::Signal;
use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Starts a healthy cluster with a few small backups.
fn healthy_cluster(work: &Path) -> Dev {
    let dev = Dev::start(&work.join("dev"));
    dev.init();
    (0..3).for_each(|_| back_up_new_data(&dev, &work.join("tree")));
    alerts::end(&dev);
    dev
}

/// Backs up new data, so that every node receives a shard.
fn back_up_new_data(dev: &Dev, tree: &Path) {
    fs::create_dir_all(tree).unwrap();
    let mut noise = fs::File::open("/dev/urandom").unwrap().take(300_000);
    std::io::copy(&mut noise, &mut fs::File::create(tree.join("file")).unwrap()).unwrap();
    // Exit code 14: a node may still be starting, and repair writes its shards later.
    let backup = dev.run(&["backup", tree.to_str().unwrap()]);
    assert!(matches!(backup.status.code(), Some(0 | 14)), "{}", String::from_utf8_lossy(&backup.stderr));
}

#[test]
fn outages_raise_their_alerts_and_recovery_clears_them() {
    let work = tempfile::tempdir().unwrap();
    let mut dev = healthy_cluster(work.path());

    dev.ok(&["cluster", "scrub", "--pause"]);
    alerts::fire(&dev, &["SCRUB_PAUSED"]);
    let said = alerts::known()["SCRUB_PAUSED"].clone();
    dev.ok(&said.split(' ').skip(1).collect::<Vec<_>>());
    alerts::end(&dev);

    // Lose one region. Nothing is rebuilt during the grace period, and no margin is left.
    let leader = dev.leader().unwrap();
    let regions = ["a", "b", "c"].map(|letter| [format!("{letter}1"), format!("{letter}2")]);
    let other = regions.iter().find(|region| !region.contains(&leader)).unwrap();
    let other = [other[0].as_str(), other[1].as_str()];
    dev.kill_nodes(&other);
    alerts::fire(&dev, &["NODE_DOWN", "REGION_FATAL", "NO_SPARE"]);
    // Lose one more node, a non-voter, so that the quorum holds.
    let third = regions.iter().find(|region| !region.contains(&leader) && region[0] != other[0]).unwrap();
    let status = dev.status();
    let nodes = status["nodes"].as_array().unwrap();
    let no_voter = |name: &&String| nodes.iter().any(|n| n["name"] == name.as_str() && n["voter"] == false);
    let one_more = third.iter().find(no_voter).unwrap();
    dev.kill_nodes(&[one_more]);
    alerts::fire(&dev, &["DATA_UNREADABLE"]);
    dev.start_node(one_more);
    other.iter().for_each(|name| dev.start_node(name));
    alerts::end(&dev);

    // Lose two regions. The remaining nodes report that there is no quorum.
    let left = regions.iter().find(|region| region.contains(&leader)).unwrap();
    let gone: Vec<&str> =
        regions.iter().flatten().map(String::as_str).filter(|name| !left.iter().any(|l| l == name)).collect();
    dev.kill_nodes(&gone);
    alerts::fire(&dev, &["NO_QUORUM"]);
    dev.ok(&["--stale", "snapshots"]);
    gone.iter().for_each(|name| dev.start_node(name));
    alerts::end(&dev);

    // After the grace period, full redundancy cannot be restored until the region returns.
    dev.time("grace = \"2s\"");
    dev.restart();
    alerts::end(&dev);
    dev.kill_nodes(&other);
    alerts::fire(&dev, &["NODE_LOST", "UNDER_TARGET"]);
    other.iter().for_each(|name| dev.start_node(name));
    alerts::end(&dev);
    dev.stop();
}

#[test]
fn faults_of_one_machine_raise_their_alerts() {
    let work = tempfile::tempdir().unwrap();
    let mut dev = healthy_cluster(work.path());
    let library = bad_machine(work.path());
    let leader = dev.leader().unwrap();
    let nodes = dev.nodes();
    let mut others = nodes.iter().map(|node| node["name"].as_str().unwrap()).filter(|name| *name != leader);
    let (name, other) = (others.next().unwrap(), others.next().unwrap());

    // A node loses its shards, and the budget throttles their repair.
    let shards = |name: &str| work.path().join("dev/nodes").join(name).join("data/shards");
    let lose = |name: &str, then: fn(&str)| {
        let large =
            Command::new("find").arg(shards(name)).args(["-type", "f", "-size", "+4k"]).output().unwrap();
        let large = String::from_utf8(large.stdout).unwrap();
        assert!(large.lines().count() > 1, "{large}");
        large.lines().for_each(|file| fs::remove_file(file).unwrap());
        large.lines().for_each(then);
        dev.ok(&["cluster", "scrub"]);
        large
    };
    dev.ok(&["cluster", "budget", "--node-rate", "1"]);
    lose(name, |_| {});
    alerts::fire(&dev, &["UNDER_TARGET", "BUDGET_HELD"]);
    dev.ok(&["cluster", "budget", "--node-rate", "none"]);
    alerts::end(&dev);

    // The store takes writes, but not those of the rebuilt shards.
    let blocked = lose(name, |file| fs::create_dir(file).unwrap());
    alerts::fire(&dev, &["REPAIR_FAILING"]);
    blocked.lines().for_each(|dir| fs::remove_dir(dir).unwrap());
    alerts::end(&dev);

    // A wrong clock, and a failing disk, which shows only under writes.
    let bad = [(other, "BAD_CLOCK_S=300", "CLOCK_SKEW"), (name, "BAD_SYNC_MS=700", "NODE_SLOW")];
    for (name, setting, code) in bad {
        dev.kill_nodes(&[name]);
        dev.start_node_where(name, &[("LD_PRELOAD", &library), setting.split_once('=').unwrap()]);
        dev.listens(name);
        // The node receives nothing while it starts or creates a table, which takes many syncs.
        let deadline = Instant::now() + Duration::from_secs(300);
        while !alerts::firing(&dev).contains(code) && Instant::now() < deadline {
            // A disk is judged by eight writes within a minute, which one slow client may not reach.
            let (dev, trees) = (&dev, ["tree", "two", "three", "four"].map(|name| work.path().join(name)));
            std::thread::scope(|all| {
                trees.iter().for_each(|tree| _ = all.spawn(move || back_up_new_data(dev, tree)))
            });
        }
        alerts::fire(&dev, &[code]);
        dev.kill_nodes(&[name]);
        dev.start_node(name);
        alerts::end(&dev);
    }

    // No node can store shards, so the catalogue cannot be exported.
    dev.time("export_every = \"200ms\"");
    // From here on no node may be declared lost, which would raise another alert than NODE_DOWN.
    dev.time("grace = \"15m\"");
    dev.restart();
    nodes.iter().for_each(|node| block(&shards(node["name"].as_str().unwrap())));
    dev.ok(&["tag", "--add", "changed", "latest"]);
    alerts::fire(&dev, &["STORE_DOWN", "EXPORT_LATE"]);
    nodes.iter().for_each(|node| unblock(&shards(node["name"].as_str().unwrap())));
    alerts::end(&dev);

    // A node flaps. The leader keeps the count, so use a non-voter, which cannot cause an election.
    let status = dev.status();
    let name = status["nodes"].as_array().unwrap().iter().find(|node| node["voter"] == false).unwrap();
    let name = name["name"].as_str().unwrap();
    for _ in 0..3 {
        dev.signal(name, Signal::STOP);
        alerts::fire(&dev, &["NODE_DOWN"]);
        dev.signal(name, Signal::CONT);
        wait_for("it is back", || !alerts::firing(&dev).contains("NODE_DOWN"));
    }
    alerts::fire(&dev, &["NODE_FLAPPING"]);
    dev.stop();
}

/// Makes every shard write fail on a node.
fn block(shards: &Path) {
    fs::rename(shards.join("tmp"), shards.join("away")).unwrap();
    fs::write(shards.join("tmp"), "a file where a directory should be").unwrap();
}

fn unblock(shards: &Path) {
    fs::remove_file(shards.join("tmp")).unwrap();
    fs::rename(shards.join("away"), shards.join("tmp")).unwrap();
}
