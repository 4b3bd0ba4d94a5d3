//! Backups and restores with stores that are gone or damaged.

use crate::harness::attributes::random_bytes;
use crate::harness::runner::{assert_restores, bare, failed, passed};
use crate::harness::up::Up;
use crate::harness::{succeed, temp_dir, wait_for};
use serde_json::Value;
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

const STORES: [&str; 3] = ["A", "B", "C"];
const FILES: usize = 60;

/// Three stores with a backup of `src`, whose data fills one 4+2 pack.
fn backed_up(work: &Path) -> Up {
    fs::create_dir(work.join("src")).unwrap();
    (0..FILES).for_each(|n| fs::write(work.join(format!("src/{n}")), random_bytes(60 << 10)).unwrap());
    let stores = STORES.map(|name| format!("{}/x={}", name.to_lowercase(), work.join(name).display()));
    let up = Up::start(work, "up", &stores.each_ref().map(String::as_str));
    up.init();
    passed(up.run(&["backup", "src"]));
    up
}

/// The files of the data pack's shards below a directory.
fn data_shards(dir: &Path) -> Vec<PathBuf> {
    let found = succeed(Command::new("find").arg(dir).args(["-name", "*.shard", "-size", "+500k"]));
    assert!(!found.is_empty());
    found.lines().map(PathBuf::from).collect()
}

fn damage(shard: &Path, block: u64) {
    let file = fs::File::options().write(true).open(shard).unwrap();
    file.write_all_at(b"damaged!", (block << 16) + 30_000).unwrap();
}

#[test]
#[ignore = "slow"]
fn the_first_status_is_not_ok_after_a_start_without_a_store() {
    let work = temp_dir();
    let up = backed_up(work.path());
    let work = work.path();
    up.wait_until_healthy();
    up.stop();
    fs::rename(work.join("C"), work.join("unmounted")).unwrap();
    let status = passed(Up::start(work, "up", &[]).run(&["cluster", "status"]));
    assert!(status.contains("STORE_DOWN: store c/x"), "{status}");
}

#[test]
#[ignore = "slow"]
fn an_unchanged_backup_notices_stores_that_have_just_vanished() {
    let work = temp_dir();
    let up = backed_up(work.path());
    let work = work.path();
    // Nothing on this path changes, and its trees are cached, so the backups move no shard.
    let backup = |flags: &[&str]| {
        up.command()
            .env_remove("FARSHORE_NO_CACHE")
            .args(["backup", "/etc/passwd"])
            .args(flags)
            .output()
            .unwrap()
    };
    passed(backup(&[]));
    fs::rename(work.join("A"), work.join("A.away")).unwrap();
    failed(backup(&[]), 14, "data is unreachable on a/x");
    failed(backup(&["--skip-if-unchanged"]), 14, "less redundancy");
    fs::rename(work.join("B"), work.join("B.away")).unwrap();
    failed(backup(&["--skip-if-unchanged"]), 1, "cannot be restored now");
}

#[test]
#[ignore = "slow"]
fn a_backup_fails_while_reused_shards_are_gone_and_a_later_one_replaces_them() {
    let work = temp_dir();
    let up = backed_up(work.path());
    let work = work.path();
    for store in ["A", "B"] {
        data_shards(&work.join(store)).iter().for_each(|shard| fs::remove_file(shard).unwrap());
    }
    failed(up.run(&["backup", "src"]), 1, "data is missing on");
    wait_for("the loss is known", || passed(up.run(&["cluster", "status"])).contains("DATA_UNREADABLE"));
    passed(up.run(&["backup", "src"]));
    assert_restores(&mut up.command(), &work.join("src"));
}

#[test]
#[ignore = "slow"]
fn damage_stays_within_its_block() {
    let work = temp_dir();
    let up = backed_up(work.path());
    let work = work.path();
    up.stop();
    let source = work.join("src");
    let shards = data_shards(work);
    let offline = || {
        let mut command = bare(work);
        command.args(STORES.map(|store| format!("--store={store}")));
        command
    };
    (0..).zip(&shards).for_each(|(block, shard)| damage(shard, block));
    assert_restores(&mut offline(), &source);

    // Each of the four data shards loses one block, which touches at most three files.
    data_shards(work).iter().for_each(|shard| damage(shard, 8));
    assert!(!offline().args(["restore", "latest", "--target", "back"]).output().unwrap().status.success());
    let back = work.join("back").join(source.strip_prefix("/").unwrap());
    let is_whole = |name: &String| fs::read(back.join(name)).ok() == fs::read(source.join(name)).ok();
    let whole = (0..FILES).map(|n| n.to_string()).filter(is_whole).count();
    assert!((FILES - 12..FILES).contains(&whole), "{whole} files are restored");
}

#[test]
#[ignore = "slow"]
fn shards_that_are_all_bad_in_different_blocks_are_restored_and_repaired() {
    let work = temp_dir();
    let up = backed_up(work.path());
    let work = work.path();
    let shards = data_shards(work);
    (0..).zip(&shards).for_each(|(block, shard)| damage(shard, block));
    assert_restores(&mut up.command(), &work.join("src"));
    wait_for("every shard is repaired", || up.run(&["check", "--read-data"]).status.success());
    up.wait_until_healthy();
}

#[test]
#[ignore = "slow"]
fn the_status_is_ok_only_once_the_data_survives_the_loss_of_an_added_provider() {
    let work = temp_dir();
    let up = Up::start(work.path(), "up", &["a/x=A", "--set", "timing.collect_every=2s"]);
    passed(up.run(&["init"]));
    passed(up.run(&["backup", "/etc/passwd"]));
    up.stop();
    let up = Up::start(work.path(), "up", &["b/x=B", "c/x=C"]);
    wait_for("the status is OK, and every store has been listed", || {
        let status: Value = serde_json::from_str(&passed(up.run(&["cluster", "status", "--json"]))).unwrap();
        let is_ok = status["health"] == "ok";
        assert!(!is_ok || status["safety"]["survives_provider"] == true, "{status}");
        is_ok && status["nodes"].as_array().unwrap().iter().all(|node| node["listed_ago_ms"].is_u64())
    });
}
