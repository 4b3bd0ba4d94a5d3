//! Old copies of a cluster, and recoveries that missed a store.

use crate::cluster::up::{bucket, from_stores};
use crate::harness::runner::{assert_restores, bare, failed, passed};
use crate::harness::s3::S3;
use crate::harness::up::{Up, verb_for};
use crate::harness::{json_line, temp_dir, wait_for};
use axum::http::StatusCode;
use std::path::Path;
use std::process::{Command, Output};

const THREE: [&str; 5] = ["a/x=a", "b/x=b", "c/x=c", "--set", "timing.collect_every=1s"];

fn sh(work: &Path, script: &str) -> String {
    passed(Command::new("sh").args(["-ec", script]).current_dir(work).output().unwrap())
}

/// Backs up a new directory, and returns the snapshot's short id.
fn save(up: &Up, work: &Path, name: &str) -> String {
    save_with_code(up, work, name, 0)
}

fn save_with_code(up: &Up, work: &Path, name: &str, code: i32) -> String {
    sh(work, &format!("mkdir {name}; head -c 600k /dev/urandom >{name}/file"));
    let output = up.run(&["backup", name, "--json"]);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    json_line(&String::from_utf8_lossy(&output.stdout), "summary")["snapshot_id"].as_str().unwrap()[..8]
        .into()
}

/// Runs an `up` or a `setup` that must end by itself.
fn refused_up(work: &Path, args: &[&str]) -> Output {
    let mut command = bare(work);
    let piped = std::process::Stdio::piped;
    let mut up =
        command.args([verb_for(args), "--dir"]).args(args).stdout(piped()).stderr(piped()).spawn().unwrap();
    for _ in 0..900 {
        if up.try_wait().unwrap().is_none() {
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }
    let _ = up.kill();
    up.wait_with_output().unwrap()
}

fn status(up: &Up) -> String {
    String::from_utf8_lossy(&up.run(&["cluster", "status"]).stdout).into_owned()
}

#[test]
#[ignore = "slow"]
fn an_old_copy_of_the_directory_stops_and_is_recovered_in_place() {
    let work = temp_dir();
    let work = work.path();
    let up = Up::start(work, "shore", &THREE);
    up.init();
    save(&up, work, "one");
    up.stop();
    sh(work, "cp -a shore old");
    let up = Up::start(work, "shore", &[]);
    let two = save(&up, work, "two");
    passed(up.run(&["lock", &two, "--for", "1d", "--mode", "compliance"]));
    drop(up);

    // One node that is behind catches up.
    sh(work, "rm -r shore/nodes/a-x-2; cp -a old/nodes/a-x-2 shore/nodes");
    let up = Up::start(work, "shore", &["--recover"]);
    up.wait_until_healthy();
    assert!(up.log().contains("no recovery is needed"), "{}", up.log());
    up.stop();

    sh(work, "rm -r shore; cp -a old shore");
    let shards = || sh(work, "find a b c -name '*.shard' | sort");
    let before = shards();
    failed(refused_up(work, &["shore"]), 1, "shore' --recover");
    assert_eq!(shards(), before);

    let up = Up::start(work, "shore", &["--recover"]);
    assert_restores(&mut up.command(), &work.join("two"));
    failed(up.run(&["forget", &two]), 16, "compliance");
    up.wait_until_healthy();
    assert_eq!(passed(up.run(&["cluster", "history"])), "No other history was found in the stores.\n");
    assert!(sh(work, "cat shore/nodes/a-x-1/node.toml").contains("collect_every = \"1s\""));
    up.stop();
    failed(refused_up(work, &["old"]), 1, "has taken over the stores");
}

#[test]
#[ignore = "slow"]
fn full_stores_still_take_the_export_of_a_forget() {
    let work = temp_dir();
    let work = work.path();
    let up = Up::start(work, "shore", &["a/x=a"]);
    passed(up.run(&["init"]));
    sh(work, "head -c 2M /dev/urandom >large");
    passed(up.run(&["backup", "large"]));
    up.stop();
    let up = Up::start(work, "shore", &["a/x=a?capacity=1M"]);
    wait_for("the store is full", || status(&up).contains("NODE_FULL"));
    passed(up.run(&["forget", "latest"]));
}

#[test]
#[ignore = "slow"]
fn a_bucket_is_healthy_only_while_it_takes_writes_and_outranks_an_old_copy() {
    let work = temp_dir();
    let server = S3::start();
    let work = work.path();
    let up =
        Up::start(work, "shore", &[&bucket(work, "a/x", &server), "b/x=b", "--set", "timing.store_poll=1s"]);
    up.init();
    up.stop();
    sh(work, "cp -a shore old");
    let up = Up::start(work, "shore", &[]);
    save(&up, work, "one");
    server.contents().refuses_writes = true;
    wait_for("the store is reported", || status(&up).contains("STORE_REFUSING"));
    server.contents().refuses_writes = false;
    up.wait_until_healthy();
    up.stop();

    let refusal = refused_up(work, &["old"]);
    assert!(!String::from_utf8_lossy(&refusal.stderr).contains("rejoin"), "{refusal:?}");
    failed(refusal, 1, "old' --recover");
    // A store that is away for the moment is not dropped in passing.
    server.contents().fails_with = Some(StatusCode::FORBIDDEN);
    failed(refused_up(work, &["old", "--recover"]), 13, "store a/x cannot be read");
    server.contents().fails_with = None;
    assert_restores(&mut Up::start(work, "old", &["--recover"]).command(), &work.join("one"));
}

#[test]
#[ignore = "slow"]
fn a_recovery_with_a_mistyped_store_hides_no_backup() {
    let work = temp_dir();
    let work = work.path();
    let up = Up::start(work, "lost", &["a/x=a", "b/x=b"]);
    up.init();
    let one = save(&up, work, "one");
    sh(work, "mv b b.away");
    let two = save_with_code(&up, work, "two", 14);
    drop(up);
    sh(work, "mv b.away b");

    failed(refused_up(work, &["shore", "--recover", "a/x=typo", "b/x=b"]), 13, "typo mounted");
    let up = Up::start(work, "shore", &["--recover", "--accept-less", "a/x=typo", "b/x=b"]);
    assert!(
        up.log().contains("typo holds no backups, so the cluster's store a/x was not given"),
        "{}",
        up.log()
    );
    let three = save(&up, work, "three");
    passed(up.run(&["lock", &three, "--mode", "compliance", "--for", "1h"]));
    // The missed backups may share packs with this one.
    failed(up.run(&["forget", &one, "--purge", "--prune"]), 0, "no data is deleted");
    up.stop();

    let stores = || from_stores(work, &["a", "b"]);
    let listing = stores().arg("snapshots").output().unwrap();
    failed(listing.clone(), 0, "several histories");
    assert!([&two, &three].iter().all(|id| passed(listing.clone()).contains(*id)), "{listing:?}");
    passed(stores().args(["restore", &two, "--target", "back"]).output().unwrap());
    sh(work, "cmp two/file $(find back -type f)");

    let refusal = refused_up(work, &["shore", "--recover", "a/x=a"]);
    let said = String::from_utf8_lossy(&refusal.stderr).into_owned();
    failed(refusal, 1, "--history ID");
    let history_of = |snapshot: &str| {
        &said.lines().find(|line| line.contains(snapshot)).unwrap().split_once("history ").unwrap().1[..8]
    };
    assert_restores(stores().args(["--history", history_of(&two)]), &work.join("two"));
    failed(refused_up(work, &["shore", "--recover", "a/x=a", "--history", "typo"]), 1, "no history \"typo\"");

    let up = Up::start(work, "shore", &["--recover", "a/x=a", "--history", history_of(&two)]);
    assert_restores(&mut up.command(), &work.join("two"));
    wait_for("the fork is an error", || status(&up).contains("FORK"));
    let listed = passed(up.run(&["cluster", "history", "--release", "--json"]));
    assert!(listed.contains(&three), "{listed}");
    assert_eq!(json_line(&passed(up.run(&["prune", "--json"])), "summary")["dropped"], 0);
    let other = json_line(&listed, "history");
    let discard = ["cluster", "history", "--discard", other["id"].as_str().unwrap()];
    failed(
        up.run(&[&discard[..], &["--accept-loss"]].concat()),
        16,
        &format!("without a locked copy: {three}"),
    );
    passed(up.run(&["copy", "--from-repo", "main", "--from-store", "a", "--from-store", "b", &three]));
    assert!(passed(up.run(&["lock"])).contains("is locked in compliance mode"));
    passed(up.run(&discard));
    let after = passed(up.run(&["cluster", "history"]));
    assert!(after.starts_with("No other history"), "{after}");
    up.wait_until_healthy();
    assert_restores(&mut up.command(), &work.join("three"));
}

#[test]
#[ignore = "slow"]
fn acknowledged_changes_are_in_the_stores_and_a_clean_stop_exports_the_rest() {
    let work = temp_dir();
    let work = work.path();
    let is_listed =
        |id: &str| passed(from_stores(work, &["a"]).arg("snapshots").output().unwrap()).contains(id);
    let up = Up::start(work, "shore", &["a/x=a", "b/x=b"]);
    up.init();
    let id = save(&up, work, "one");
    passed(up.run(&["forget", &id]));
    assert!(!is_listed(&id));
    passed(up.run(&["undelete", &id]));
    assert!(is_listed(&id));
    up.stop();

    let up = Up::start(work, "shore", &["--set", "timing.wait_for_export=false"]);
    let id = save(&up, work, "two");
    up.stop();
    assert!(is_listed(&id));

    // A copy that followed the links would keep new shards on this machine.
    sh(work, "cp -rL shore followed; rm shore/nodes/a-x-1/data/shards");
    failed(refused_up(work, &["followed"]), 1, "which is not in store a/x");
    Up::start(work, "shore", &[]).wait_until_healthy();
}
