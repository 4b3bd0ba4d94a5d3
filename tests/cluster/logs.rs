//! What nodes log.

use crate::harness::{Dev, temp_dir, wait_for};

#[test]
#[ignore = "slow"]
fn a_peer_that_is_down_does_not_flood_the_log() {
    let work = temp_dir();
    let mut dev = Dev::start_with(&work.path().join("dev"), &["--nodes-per-region", "1"]);
    let names: Vec<String> = dev.nodes().iter().map(|node| node["name"].as_str().unwrap().into()).collect();
    dev.kill_nodes(&[&names[2]]);
    let log =
        |name: &String| std::fs::read_to_string(dev.dir().join("nodes").join(name).join("log")).unwrap();
    let logs = || names.iter().map(log).collect::<String>();
    wait_for("the outage is logged", || logs().contains("to: Down"));
    assert!(!logs().contains("openraft::replication"), "{}", logs());
}
