//! A cluster of the released binary is upgraded node by node while the released client keeps working.

use crate::harness::compare::assert_same;
use crate::harness::{Dev, WAIT, attributes, farshore, json_line, temp_dir, wait_for};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Backs up a changed tree, restores it and compares.
fn round_trip(client: impl Fn() -> Command, env: &BTreeMap<String, String>, work: &Path) {
    let source = work.join("source");
    let back = tempfile::tempdir_in(work).unwrap();
    let target = back.path().join("tree");
    fs::write(source.join("changing"), attributes::random_bytes(500_000)).unwrap();
    let source_text = source.to_str().unwrap();
    let spec = format!("latest:{}", source.display());
    for args in [&["backup", source_text][..], &["restore", &spec, "--target", target.to_str().unwrap()]] {
        let output = client().envs(env).args(args).output().unwrap();
        // 14: saved, and repair owes the shard of the node that is down.
        assert!(matches!(output.status.code(), Some(0 | 14)), "{args:?}: {output:?}");
    }
    assert_same(&source, &target, &[]);
}

/// The steps of "Upgrade" in `docs/install.md`.
fn upgrade(dev: &mut Dev, name: &str) {
    dev.signal(name, Signal::TERM);
    let log = dev.dir().join("dev.log");
    wait_for("the old node ends", || {
        fs::read_to_string(&log).unwrap().contains(&format!("node {name} ended"))
    });
    dev.start_node(name);
    let config = dev.dir().join("nodes").join(name).join("node.toml");
    let ready =
        || farshore().args(["node", "ready", "--config"]).arg(&config).output().unwrap().status.success();
    wait_for("the new node is ready", ready);
    dev.ok(&["cluster", "status", "--wait", WAIT]);
}

#[test]
#[ignore = "needs the released binary in FARSHORE_RELEASED: .ci/long upgrade"]
fn ci_long_the_released_client_works_throughout() {
    let released = fs::canonicalize(std::env::var_os("FARSHORE_RELEASED").unwrap()).unwrap();
    let work = temp_dir();
    attributes::make(&work.path().join("first"));
    let first = work.path().join("first/wide");
    fs::create_dir(work.path().join("source")).unwrap();
    let mut dev = Dev::start_program(&released, &work.path().join("dev"), &["--grace", "5m"], &[]);
    dev.ok(&["init"]);
    let saved = json_line(&dev.ok(&["backup", "--json", first.to_str().unwrap()]), "summary");

    let env = dev.env();
    let rounds = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        let operator = scope.spawn(|| {
            for node in dev.nodes() {
                upgrade(&mut dev, node["name"].as_str().unwrap());
                let seen = rounds.load(Ordering::Relaxed);
                wait_for("a whole round in this mix of releases", || {
                    rounds.load(Ordering::Relaxed) > seen + 1
                });
            }
        });
        while !operator.is_finished() {
            round_trip(|| Command::new(&released), &env, work.path());
            rounds.fetch_add(1, Ordering::Relaxed);
        }
    });
    eprintln!("{rounds:?} backups and restores during the upgrade");

    wait_for("the newest feature level", || {
        dev.status()["feature_level"] == farshore_core::level::FEATURE_LEVEL
    });
    round_trip(farshore, &env, work.path());
    round_trip(|| Command::new(&released), &env, work.path());
    let spec = format!("{}:{}", saved["snapshot_id"].as_str().unwrap(), first.display());
    let back = work.path().join("back");
    let restored = farshore().envs(&env).args(["restore", &spec, "--target"]).arg(&back).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    assert_same(&first, &back, &[]);
    dev.ok(&["check", "--read-data"]);
}
