//! Drains and region migrations under load: hot, cold, cancelled and resumed. No data is lost, no
//! shard is left behind, and the verification records confirm it.

use crate::harness::{self, Dev, WAIT, alerts, farshore, json_line, noise, temp_dir};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

/// A growing tree, with the id and a copy of each of its snapshots.
struct Work {
    source: PathBuf,
    copies: PathBuf,
    kept: Vec<(String, PathBuf)>,
}

impl Work {
    fn new(dir: &Path) -> Self {
        let source = dir.join("source");
        let copies = dir.join("copies");
        fs::create_dir_all(&source).unwrap();
        fs::create_dir_all(&copies).unwrap();
        Work { source, copies, kept: Vec::new() }
    }
    /// Adds a file to the tree and starts a backup.
    fn begin(&mut self, dev: &Dev, bytes: usize) -> Child {
        fs::write(self.source.join(format!("file-{}", self.kept.len())), noise(self.kept.len(), bytes))
            .unwrap();
        let args = ["backup", self.source.to_str().unwrap(), "--json"];
        farshore().envs(dev.env()).args(args).stdout(Stdio::piped()).spawn().unwrap()
    }
    fn end(&mut self, child: Child) {
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success());
        let said = json_line(&String::from_utf8_lossy(&output.stdout), "summary");
        let copy = self.copies.join(self.kept.len().to_string());
        let copied = std::process::Command::new("cp").arg("-a").args([&self.source, &copy]).status();
        assert!(copied.unwrap().success());
        self.kept.push((said["snapshot_id"].as_str().unwrap().into(), copy));
    }
    fn backup(&mut self, dev: &Dev, bytes: usize) {
        let child = self.begin(dev, bytes);
        self.end(child);
    }
    fn restores(&self, dev: &Dev) {
        for (id, copy) in &self.kept {
            dev.restores(id, &self.source, copy);
        }
    }
}

fn cluster(dev: &Dev, args: &[&str], message: &str) -> Value {
    json_line(&dev.ok(&[&["--json", "cluster"], args].concat()), message)
}
fn wait_for(dev: &Dev, what: impl Fn(&Value) -> bool) -> Value {
    dev.until("the expected status", what)
}
fn state_of(status: &Value, name: &str) -> String {
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().find(|node| node["name"] == *name).unwrap()["state"].as_str().unwrap().into()
}
fn all_in(status: &Value, region: &str, state: &str) -> bool {
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().filter(|node| node["region"] == *region).all(|node| node["state"] == *state)
}
fn codes(status: &Value) -> BTreeSet<String> {
    status["codes"].as_array().unwrap().iter().map(|c| c["code"].as_str().unwrap().into()).collect()
}

/// The number of shards on a node.
fn shard_files(dev: &Dev, name: &str) -> u64 {
    let nodes = dev.status()["nodes"].as_array().unwrap().clone();
    nodes.iter().find(|node| node["name"] == *name).unwrap()["shards"].as_u64().unwrap()
}

#[test]
#[ignore = "slow"]
fn a_region_moves_while_it_is_in_use_and_cold_writes_wait() {
    let dir = temp_dir();
    let mut work = Work::new(dir.path());
    let args = ["--regions", "4", "--nodes-per-region", "2", "--grace", "6s"];
    let mut dev = Dev::start_with(&dir.path().join("dev"), &args);
    let nodes = dev.nodes();
    let regions: Vec<String> =
        nodes.iter().step_by(2).map(|n| n["region"].as_str().unwrap().into()).collect();
    let [from, other, _, to] = &regions[..] else { panic!("{regions:?}") };
    // The fourth region is lost before anything is stored, so that it comes back empty.
    dev.kill_region(to);
    wait_for(&dev, |status| all_in(status, to, "lost"));
    dev.init();
    for _ in 0..3 {
        work.backup(&dev, 2_000_000);
    }
    let dry = dev.run(&["cluster", "migrate", "--from", from, "--to", other, "--dry-run"]);
    let said = String::from_utf8_lossy(&dry.stderr);
    assert_eq!(said.matches("is lost: shards that need it").count(), 2, "{said}");
    for node in nodes.iter().filter(|node| node["region"] == **to) {
        dev.start_node(node["name"].as_str().unwrap());
    }
    wait_for(&dev, |status| all_in(status, to, "up"));
    dev.ok(&["cluster", "status", "--wait", WAIT]);

    // A dry run shows traffic and cost. Invalid requests are refused before anything changes.
    let both = ["migrate", "--from", from.as_str(), "--to", to.as_str()];
    let link = format!("{from},{to},price=0.02");
    cluster(&dev, &["budget", "--node-rate", "1", "--link", &link], "budget");
    let plan = cluster(&dev, &[&both[..], &["--dry-run"]].concat(), "migration");
    let bytes = plan["moved_bytes"].as_u64().unwrap();
    assert!(plan["state"] == "planned" && bytes > 0 && plan["refused"] == json!([]), "{plan}");
    assert_eq!(plan["links"], json!([{"from": from, "to": to, "bytes": bytes}]));
    assert!(plan["price_micros"].as_u64().unwrap() > 0, "{plan}");
    dev.fails(&["cluster", "migrate", "--from", from, "--to", other], 1, "not all of it fits into");
    dev.fails(&["cluster", "migrate", "--from", from, "--to", "nowhere/at-all"], 1, "no node");
    let nothing = format!("farshore: region {from} is not moving");
    dev.fails(&["cluster", "migrate", "--from", from, "--cancel"], 1, &nothing);
    dev.fails(&["cluster", "migrate", "--from", "nowhere/at-all", "--wait", WAIT], 1, "there is no region");

    // A throttled cold migration refuses backups, allows restores and can be cancelled.
    cluster(&dev, &[&both[..], &["--cold"]].concat(), "migration");
    let seen = wait_for(&dev, |status| status["repair"]["held"] != "" && status["repair"]["rebuilt"] != 0);
    assert!(codes(&seen).contains("WRITES_FROZEN"), "{seen}");
    alerts::fire(&dev, &["WRITES_FROZEN"]);
    dev.fails(&["backup", work.source.to_str().unwrap()], 16, "nothing is written while region");
    work.restores(&dev);
    cluster(&dev, &["migrate", "--from", from, "--cancel"], "migration");
    let seen = wait_for(&dev, |status| all_in(status, from, "up"));
    assert!(!codes(&seen).contains("WRITES_FROZEN") && seen["migrations"] == json!([]), "{seen}");

    // A hot migration runs beside a backup. An earlier backup spans all four regions and is
    // re-encoded for the remaining three.
    dev.ok(&["backup", work.source.to_str().unwrap()]);
    cluster(&dev, &["budget", "--node-rate", "none"], "budget");
    cluster(&dev, &both, "migration");
    let beside = work.begin(&dev, 3_000_000);
    work.end(beside);
    // Re-encoding can take several rounds of garbage collection, which are a minute apart.
    let done = std::thread::scope(|scope| {
        let waiting =
            scope.spawn(|| cluster(&dev, &["migrate", "--from", from, "--wait", WAIT], "migration"));
        harness::wait_for("the migration ends", || {
            dev.ok(&["prune"]);
            waiting.is_finished()
        });
        waiting.join().unwrap()
    });
    assert_eq!(done["state"], "done");
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    assert!(all_in(&dev.status(), from, "retired"));
    // Retired nodes exit successfully at every start.
    dev.restart();
    work.restores(&dev);
    // An agent's drill may still name the retired region.
    dev.ok(&["drill", "--full", "--lose", &format!("region={from}")]);

    // Each drained node has a verification record, and all its stripes are complete.
    let profile = dev.env().into_iter().find(|(name, _)| *name == "FARSHORE_PROFILE").unwrap().1;
    let records =
        async { farshore_client::Client::from_profile(profile).await?.operator()?.verifications().await };
    let records = harness::block_on(records).unwrap();
    let ended = Vec::from_iter(records.iter().filter(|record| record.ended_ms > 0));
    let drained = BTreeSet::from_iter(ended.iter().map(|record| record.node));
    assert!(drained.len() == 2 && ended.iter().all(|record| record.short == 0), "{records:?}");
    // Shrink the cluster: packs coded for six nodes are re-encoded for three.
    let leave = nodes.iter().step_by(2).filter(|node| node["region"] != **from);
    let leave: Vec<&str> = leave.map(|node| node["name"].as_str().unwrap()).collect();
    dev.fails(&["cluster", "drain", leave[0]], 1, "drain NODE --recode");
    dev.ok(&[&["cluster", "drain", "--recode"], &leave[..]].concat());
    wait_for(&dev, |status| {
        dev.ok(&["prune"]);
        leave.iter().all(|name| state_of(status, name) == "retired")
    });
    // The policy still holds after the migration.
    dev.kill_region(other);
    work.restores(&dev);
    dev.stop();
}

/// Starts three regions of three nodes. One node of each region is lost before anything is stored,
/// so it can return empty. `offered` is the capacity of the first region's nodes.
fn with_spares_away(dir: &Path, offered: Option<&str>) -> (Dev, Vec<String>) {
    let args = ["--regions", "3", "--nodes-per-region", "3", "--grace", "6s"];
    let mut dev = Dev::start_with(&dir.join("dev"), &args);
    let names: Vec<String> = dev.nodes().iter().map(|node| node["name"].as_str().unwrap().into()).collect();
    let named = |places: [usize; 3]| places.map(|at| names[at].as_str());
    if let Some(offered) = offered {
        dev.offer(&named([0, 1, 2]), offered);
        dev.restart();
    }
    let spares = named([2, 5, 8]);
    dev.kill_nodes(&spares);
    wait_for(&dev, |status| spares.iter().all(|name| state_of(status, name) == "lost"));
    dev.init();
    (dev, names)
}

#[test]
#[ignore = "slow"]
fn a_drain_is_cancelled_at_half_and_taken_up_again_under_load() {
    let dir = temp_dir();
    let mut work = Work::new(dir.path());
    let (mut dev, names) = with_spares_away(dir.path(), None);
    for _ in 0..4 {
        work.backup(&dev, 1_500_000);
    }
    dev.start_node(&names[2]);
    wait_for(&dev, |status| state_of(status, &names[2]) == "up");
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    let seen = dev.status();
    // Not the leader, whose repair counters would be lost with it.
    let plain = seen["nodes"].as_array().unwrap().iter().filter(|node| node["leader"] == false);
    let victim = plain
        .map(|node| node["name"].as_str().unwrap())
        .find(|n| names[..2].iter().any(|name| name == n))
        .unwrap()
        .to_owned();
    let before = shard_files(&dev, &victim);

    cluster(&dev, &["budget", "--node-rate", "1"], "budget");
    dev.ok(&["cluster", "drain", &victim]);
    let beside = work.begin(&dev, 2_000_000);
    wait_for(&dev, |status| status["repair"]["rebuilt"].as_u64() > Some(0) && status["repair"]["held"] != "");
    work.restores(&dev);
    dev.ok(&["cluster", "drain", &victim, "--cancel"]);
    work.end(beside);
    let half = wait_for(&dev, |status| status["repair"]["queued"] == 0 && status["repair"]["running"] == 0);
    let moved = half["repair"]["rebuilt"].as_u64().unwrap();
    assert!(moved > 0 && moved < before, "{moved} of {before}");

    cluster(&dev, &["budget", "--node-rate", "none"], "budget");
    let beside = work.begin(&dev, 2_000_000);
    let drained = dev.ok(&["cluster", "drain", &victim, "--wait", WAIT]);
    assert!(
        drained.contains("read back") && !drained.contains("back 0") && drained.contains("with 0 bad"),
        "{drained}"
    );
    work.end(beside);
    dev.ok(&["cluster", "status", "--wait", WAIT]);
    work.restores(&dev);

    // A retired node exits successfully, or a service manager would restart it forever.
    let log = dir.path().join("dev/dev.log");
    let ended = format!("node {victim} ended (exit status: 0)");
    harness::wait_for("its process ends", || fs::read_to_string(&log).unwrap().contains(&ended));
    let config = dir.path().join("dev/nodes").join(&victim).join("node.toml");
    let again = farshore().args(["node", "run", "--config"]).arg(config).output().unwrap();
    assert!(again.status.success(), "{}", String::from_utf8_lossy(&again.stderr));

    // The nodes hold what the catalogue says, so a scrub finds nothing.
    let scrub = cluster(&dev, &["scrub", "--wait"], "summary");
    assert_eq!((&scrub["bad"], &scrub["missing"]), (&json!(0), &json!(0)), "{scrub}");
    dev.stop();
}

#[test]
#[ignore = "slow"]
fn a_node_that_is_added_takes_its_share_of_its_region() {
    let dir = temp_dir();
    let mut work = Work::new(dir.path());
    // The capacity is so small that this backup fills a fifth of it.
    let (mut dev, names) = with_spares_away(dir.path(), Some("96M"));
    work.backup(&dev, 80_000_000);
    dev.start_node(&names[2]);
    let used = |status: &Value, name: &str| {
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().find(|node| node["name"] == *name).unwrap()["used"].as_u64().unwrap()
    };
    wait_for(&dev, |status| {
        let used = [0, 1, 2].map(|at| used(status, &names[at]));
        let idle = status["repair"]["queued"] == 0 && status["repair"]["running"] == 0;
        // Shards are 8 MB, plus one of 3 MB per node. Rebalancing stops when another move would
        // only reverse the imbalance.
        idle && used[2] > 3 << 20
    });
    let seen = dev.status();
    assert_eq!(seen["repair"]["links"], json!([]), "rebalancing stays within the region");
    work.restores(&dev);
    dev.stop();
}
