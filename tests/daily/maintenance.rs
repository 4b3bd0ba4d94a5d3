//! Short runs alone keep the stores in order. What waits for a timer is in `sim/src/story/`.

use crate::harness::home::{Home, PASSPHRASE, STORES};
use crate::harness::runner::assert_restores;
use crate::harness::s3::S3;
use crate::harness::{cheapen_key, deadline, noise};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// No shard of an export or a tree is this large.
const DATA_SHARD_BYTES_MIN: u64 = 100_000;

pub fn data_shards(path: &Path) -> Vec<PathBuf> {
    match path.read_dir() {
        Ok(entries) => entries.flat_map(|entry| data_shards(&entry.unwrap().path())).collect(),
        Err(_) => {
            Vec::from_iter((path.metadata().unwrap().len() > DATA_SHARD_BYTES_MIN).then(|| path.into()))
        }
    }
}

/// Backs up from a cold start until the condition holds.
fn run_until(home: &Home, what: &str, condition: impl Fn() -> bool) {
    let deadline = deadline();
    loop {
        home.back_up();
        home.wait_until_stopped();
        if condition() {
            return;
        }
        assert!(Instant::now() < deadline, "{what}: {}", home.text(&["cluster", "status"]));
    }
}

#[test]
#[ignore = "slow"]
fn a_lost_store_is_rebuilt_on_its_replacement() {
    let home = Home::set_up(&STORES);
    home.write("source/large", noise("large", 1_000_000));
    run_until(&home, "the data is stored", || data_shards(&home.path("c")).len() == 2);
    fs::remove_dir_all(home.path("c")).unwrap();
    home.run_setup(&["--remove", "c/x", "d/x=./d"]);
    run_until(&home, "the shards are rebuilt", || data_shards(&home.path("d")).len() == 2);
    assert!(home.ok(&["maintain"]).contains("No more maintenance is due"));
    home.wait_until_stopped();
    assert_restores(home.command().args(["-r", "main", "--store=./b", "--store=./d"]), &home.path("source"));
}

#[test]
#[ignore = "slow"]
fn object_locks_are_extended() {
    let home = Home::empty();
    let s3 = S3::start();
    home.write("keys", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret");
    let locked = format!("c/x=s3://shards/x?endpoint={}&credentials=keys&lock=12s", s3.url);
    home.run_setup(&[STORES[0], STORES[1], &locked]);
    home.write("source/large", noise("large", 1_000_000));
    let locked_until = || {
        let contents = s3.contents();
        let mut versions = contents.objects.values().flatten();
        let (id, _) = versions.find(|(_, bytes)| {
            bytes.as_ref().is_some_and(|bytes| bytes.len() as u64 > DATA_SHARD_BYTES_MIN)
        })?;
        contents.locks.until.get(id).copied()
    };
    run_until(&home, "the data is locked", || locked_until().is_some());
    let first = locked_until();
    s3.contents().locks.clock.advance(Duration::from_secs(6));
    run_until(&home, "the lock is extended", || locked_until() > first);
}

#[test]
#[ignore = "slow"]
fn the_small_packs_of_many_backups_are_merged_if_a_store_is_remote() {
    let home = Home::empty();
    let s3 = S3::start();
    home.write("keys", "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret");
    home.ok(&[
        "setup",
        STORES[0],
        STORES[1],
        &format!("c/x=s3://shards/x?endpoint={}&credentials=keys", s3.url),
    ]);
    cheapen_key(&home.cluster().join("profile.toml"), "main", PASSPHRASE);
    for night in (0..64).map(|night| format!("source/{night}")) {
        home.write(&night, noise(&night, 20_000));
        home.back_up();
    }
    home.ok(&["maintain"]);
    assert!(home.json(&["prune", "--dry-run"])["packs"].as_u64().unwrap() <= 4);
    home.ok(&["check", "--read-data"]);
    assert_restores(home.command().args(["-r", "main", "--store=./a", "--store=./b"]), &home.path("source"));
}
