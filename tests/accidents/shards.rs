//! Shard files that vanish.

use crate::harness::runner::{assert_restores, bare, failed, passed};
use crate::harness::s3::S3;
use crate::harness::up::Up;
use crate::harness::{temp_dir, wait_for};
use std::fs;
use std::path::{Path, PathBuf};

/// Shards of the data pack are larger than this, and those of trees and exports are smaller.
const DATA_SHARD_BYTES: usize = 100_000;

/// Starts a cluster on the directories `B` and `C` and further arguments, and backs up one file.
fn back_up(work: &Path, args: &[&str]) -> (Up, PathBuf) {
    let source = work.join("source");
    let mut noise = vec![0; 1 << 20];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    fs::create_dir(&source).unwrap();
    fs::write(source.join("noise"), noise).unwrap();
    let up =
        Up::start(work, "up", &[&["b/x=B", "c/x=C", "--set", "timing.maintain_every=300ms"], args].concat());
    up.init();
    passed(up.run(&["backup", "source"]));
    (up, source)
}

/// The shard files below `dir` of at least this length, with their contents.
fn shards(dir: &Path, len: usize) -> Vec<(PathBuf, Vec<u8>)> {
    let mut found = Vec::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(shards(&path, len));
        } else if path.extension().is_some_and(|extension| extension == "shard") {
            found.extend(fs::read(&path).ok().filter(|bytes| bytes.len() >= len).map(|bytes| (path, bytes)));
        }
    }
    found
}

fn from_stores(work: &Path, [a, b]: [&str; 2]) -> std::process::Command {
    let mut command = bare(work);
    command.args(["--store", a, "--store", b]);
    command
}

#[test]
#[ignore = "slow"]
fn files_that_were_reported_missing_are_read_and_taken_back_when_they_return() {
    let dir = temp_dir();
    let work = dir.path();
    let (up, source) = back_up(work, &["a/x=A"]);
    let [lost, absent] = ["A", "B"].map(|store| shards(&work.join(store), DATA_SHARD_BYTES));
    lost.iter().chain(&absent).for_each(|(path, _)| fs::remove_file(path).unwrap());
    wait_for("all four are reported", || {
        String::from_utf8_lossy(&up.run(&["check", "--read-data", "-v"]).stdout).matches("on no node").count()
            == 4
    });
    up.stop();
    let up = Up::start(work, "up", &[]);
    absent.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    assert_restores(&mut up.command(), &source);
    up.wait_until_healthy();
    assert_restores(&mut from_stores(work, ["A", "B"]), &source);
}

#[test]
#[ignore = "slow"]
fn a_check_finds_deleted_objects_and_truncated_files_and_they_are_rebuilt() {
    let dir = temp_dir();
    let server = S3::start();
    let work = dir.path();
    fs::write(work.join("keys"), "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=secret\n").unwrap();
    let bucket = format!("a/x=s3://shards/x?endpoint={}&credentials=keys", server.url);
    let (up, source) = back_up(work, &[&bucket]);
    let is_found_and_rebuilt = || {
        failed(up.run(&["check"]), 15, "all still readable");
        wait_for("they are rebuilt", || {
            String::from_utf8_lossy(&up.run(&["check", "-v"]).stdout).contains(" 0 degraded")
        });
    };
    server.contents().objects.retain(|_, versions| {
        versions.iter().filter_map(|(_, bytes)| bytes.as_ref()).all(|bytes| bytes.len() < DATA_SHARD_BYTES)
    });
    is_found_and_rebuilt();
    for (path, bytes) in shards(&work.join("B"), DATA_SHARD_BYTES) {
        fs::write(path, &bytes[..1000]).unwrap();
    }
    is_found_and_rebuilt();
    up.wait_until_healthy();
    assert_restores(&mut from_stores(work, [&bucket, "B"]), &source);
}

#[test]
#[ignore = "slow"]
fn an_emptied_store_gets_its_shards_and_exports_back_without_a_command() {
    let dir = temp_dir();
    let work = dir.path();
    let (up, source) = back_up(work, &["a/x=A", "--set", "timing.scrub_period=4s"]);
    // Only the listing can find the loss.
    passed(up.run(&["cluster", "scrub", "--pause"]));
    // The sweeper may have deleted one meanwhile.
    shards(&work.join("A"), 0).iter().for_each(|(path, _)| drop(fs::remove_file(path)));
    let succeeds =
        |stores, args: &[&str]| from_stores(work, stores).args(args).output().unwrap().status.success();
    wait_for("the store has an export", || {
        bare(work).args(["--store", "A", "snapshots"]).output().unwrap().status.success()
    });
    wait_for("the store has its shards", || succeeds(["A", "B"], &["check", "--read-data"]));
    assert_restores(&mut from_stores(work, ["A", "B"]), &source);
}

/// A move leaves such a copy behind, and so does a store that is rolled back.
#[test]
#[ignore = "slow"]
fn an_old_copy_is_not_deleted_on_the_word_of_a_corrupt_replacement() {
    let dir = temp_dir();
    let work = dir.path();
    let (up, source) = back_up(work, &["a/x=A", "--set", "timing.collect_every=500ms"]);
    up.stop();
    let [a, b] = ["A", "B"].map(|store| shards(&work.join(store), DATA_SHARD_BYTES));
    let (replacement, good) = &a[0];
    let old = a[1].0.with_file_name(replacement.file_name().unwrap());
    fs::write(&old, good).unwrap();
    for (path, mut bytes) in b.into_iter().chain([a[0].clone()]) {
        bytes[1000] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    let corrupt = fs::read(replacement).ok();
    let up = Up::start(work, "up", &[]);
    wait_for("one of the copies goes", || !old.exists() || fs::read(replacement).ok() != corrupt);
    assert_restores(&mut up.command(), &source);
}
