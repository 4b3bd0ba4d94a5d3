//! A cluster in which one provider has most of the regions must survive the loss of that provider.

use crate::harness::cluster::Cluster;
use crate::harness::temp_dir;
use farshore_core::host::task::splitmix;
use farshore_core::level::FEATURE_LEVEL;
use serde_json::Value;
use std::fs;
use std::path::Path;

const NODES: [&str; 7] =
    ["a1=aws/eu", "a2=aws/us", "a3=aws/ap", "g1=gcp/eu", "g2=gcp/eu", "z1=azure/eu", "z2=azure/eu"];
const AWS: [&str; 3] = ["a1", "a2", "a3"];
const FILE_BYTES: u64 = 1 << 20;

/// The exit code of a backup that is saved but degraded.
const DEGRADED: i32 = 14;

/// Adds a file that does not compress, and backs the directory up.
fn back_up(cluster: &Cluster, source: &Path, seed: u64, exit_code: i32) {
    fs::create_dir_all(source).unwrap();
    let bytes: Vec<u8> = (0..FILE_BYTES / 8).flat_map(|i| splitmix(seed, i).to_le_bytes()).collect();
    fs::write(source.join(seed.to_string()), bytes).unwrap();
    let output = cluster.command().arg("backup").arg(source).output().unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{}", String::from_utf8_lossy(&output.stderr));
}

fn used(status: &Value) -> f64 {
    status["nodes"].as_array().unwrap().iter().map(|node| node["used"].as_f64().unwrap()).sum()
}

#[test]
#[ignore = "slow"]
fn with_defaults_alone_a_whole_cloud_can_be_lost() {
    let work = temp_dir();
    let source = work.path().join("source");
    let mut cluster = Cluster::create(&work.path().join("cluster"), &NODES);
    cluster.start_all(FEATURE_LEVEL);
    let said = cluster.ok(&["init"]);
    assert!(said.contains("Chose the policy \"1 provider\"") && said.contains("1.50×"), "{said}");
    (0..4).for_each(|seed| back_up(&cluster, &source, seed, 0));
    // A slow machine has time for more catalogue exports. Mirrors or a 4+3 scheme would exceed the range.
    cluster.wait_for("1.5 times the data is stored", |status| {
        (1.5..1.75).contains(&(used(status) / (4 * FILE_BYTES) as f64))
    });
    let said = cluster.ok(&["cluster", "status"]);
    assert!(said.starts_with("OK"), "{said}");
    assert!(
        said.contains("data survives any 1 provider: yes\n  quorum survives any 1 provider: yes"),
        "{said}"
    );

    cluster.kill(&AWS);
    cluster.restores(&source);
    back_up(&cluster, &source, 9, DEGRADED);
    cluster.restores(&source);
}
