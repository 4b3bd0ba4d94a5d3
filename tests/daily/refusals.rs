//! A bucket that answers, but takes no writes.

use crate::harness::home::Home;
use crate::harness::noise;
use crate::harness::runner::{assert_restores, failed, passed};
use crate::harness::s3::S3;
use crate::harness::smtp::Mailbox;
use rustix::process::Signal;
use std::fs;

fn bucket(home: &Home, server: &S3) -> String {
    home.write("keys", "AWS_ACCESS_KEY_ID=my-key-id\nAWS_SECRET_ACCESS_KEY=secret\n");
    format!("c/x=s3://shards/x?endpoint={}&credentials=keys", server.url)
}

/// Two directories, and a bucket that refuses writes since the first backup.
fn refusing(more: &[&str]) -> (Home, S3) {
    let home = Home::empty();
    let server = S3::start();
    home.run_setup(&[&["a/x=./a", "b/x=./b", &bucket(&home, &server)], more].concat());
    home.write("source/file", noise("first", 2_000_000));
    home.back_up();
    home.wait_until_stopped();
    server.contents().refuses_writes = true;
    (home, server)
}

fn state(home: &Home) -> String {
    let status: serde_json::Value = serde_json::from_slice(&home.run(&["status", "--json"]).stdout).unwrap();
    let store = status["stores"].as_array().unwrap().iter().find(|store| store["label"] == "c/x");
    store.unwrap()["state"].as_str().unwrap().into()
}

fn stored_bytes(server: &S3) -> usize {
    server.contents().objects.values().flatten().flat_map(|(_, bytes)| bytes).map(|bytes| bytes.len()).sum()
}

#[test]
#[ignore = "slow"]
fn a_refusal_is_reported_until_it_ends_and_the_store_can_be_emptied() {
    let mailbox = Mailbox::start();
    let (home, server) = refusing(&["--notify", &mailbox.target]);
    home.write("source/file", noise("second", 2_000_000));
    failed(home.run(&["backup", "source"]), 0, "Unpaid");
    home.wait_until_stopped();
    mailbox.wait_for("Unpaid");
    assert_eq!(state(&home), "down");
    failed(home.run(&["setup"]), 0, "c/x still refuses writes");
    home.ok(&["forget", "--keep-last", "1", "--purge"]);
    failed(home.run(&["maintain"]), 14, "refuses writes");
    assert!(stored_bytes(&server) < 500_000);
    server.contents().refuses_writes = false;
    home.ok(&["maintain"]);
    assert_eq!(state(&home), "ok");
}

#[test]
#[ignore = "slow"]
fn the_last_snapshot_of_a_refusing_store_goes_only_by_its_id() {
    let home = Home::empty();
    let server = S3::start();
    home.run_setup(&["a/x=./a", &bucket(&home, &server)]);
    home.write("source/file", noise("first", 2_000_000));
    home.back_up();
    let listed: serde_json::Value = serde_json::from_str(&home.ok(&["snapshots", "--json"])).unwrap();
    server.contents().refuses_writes = true;
    home.write("source/file", noise("second", 2_000_000));
    failed(home.run(&["backup", "source"]), 14, "Unpaid");
    assert!(home.ok(&["forget", "--keep-last", "1", "--purge"]).contains("last to survive the loss of a"));
    home.ok(&["forget", listed[0]["id"].as_str().unwrap(), "--purge"]);
    failed(home.run(&["maintain"]), 14, "refuses writes");
    assert!(stored_bytes(&server) < 500_000);
}

#[test]
#[ignore = "slow"]
fn a_recovery_uses_a_store_that_refuses_writes_and_locks_the_old_machine_out_later() {
    let (home, server) = refusing(&[]);
    let owner = || server.contents().objects["x/node1/owner"].last().cloned();
    let old = owner();
    [".local", ".config", "a"].iter().for_each(|lost| fs::remove_dir_all(home.path(lost)).unwrap());
    failed(home.run(&["setup", "--recover", "b/x=./b", &bucket(&home, &server)]), 0, "c/x refuses writes");
    home.stop_lingering();
    assert_restores(&mut home.command(), &home.path("source"));
    assert_eq!(state(&home), "down");
    home.stop_cluster(Signal::TERM);
    server.contents().refuses_writes = false;
    home.run(&["maintain"]);
    assert_eq!(state(&home), "ok");
    assert_ne!(owner(), old);
}

#[test]
#[ignore = "slow"]
fn a_recovery_with_a_wrong_secret_asks_about_the_keys() {
    let (home, server) = refusing(&[]);
    [".local", ".config"].iter().for_each(|lost| fs::remove_dir_all(home.path(lost)).unwrap());
    server.contents().fails_with = Some(axum::http::StatusCode::FORBIDDEN);
    let labelled = bucket(&home, &server);
    let output = home.run(&["setup", "--recover", "./a", labelled.strip_prefix("c/x=").unwrap()]);
    failed(output, 13, "are its address and its keys right");
}

#[test]
#[ignore = "slow"]
fn a_store_can_be_replaced_on_the_day_of_a_recovery() {
    let (home, server) = refusing(&[]);
    [".local", ".config"].iter().for_each(|lost| fs::remove_dir_all(home.path(lost)).unwrap());
    home.run_setup(&["--recover", "a/x=./a", "b/x=./b", &bucket(&home, &server)]);
    let said = home.ok(&["setup", "--remove", "c/x", "d/x=./d"]);
    assert!(said.contains("once `farshore check --read-data` has passed"), "{said}");
    assert_restores(home.command().args(["--store", "./a", "--store", "./d"]), &home.path("source"));
}

#[test]
#[ignore = "slow"]
fn the_probe_names_what_fails_hides_the_key_and_leaves_nothing() {
    let home = Home::empty();
    let server = S3::start();
    let probe = ["doctor", "--probe", &bucket(&home, &server), "source"];
    assert_eq!(home.ok(&probe).matches("write a file of 32 MiB").count(), 2);
    assert_eq!((stored_bytes(&server), home.path("source").read_dir().unwrap().count()), (0, 1));
    server.contents().refuses_writes = true;
    let output = home.run(&probe[..3]);
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains("cannot write a file") && report.contains("Pay for [hidden]"), "{report}");
    failed(output, 1, "failed the probe");
    failed(home.run(&["doctor", "--probe", "c/typo"]), 1, "neither the label");
}

#[test]
#[ignore = "slow"]
fn the_probe_takes_the_proxy_that_setup_has_saved() {
    let home = Home::empty();
    let [server, proxy] = [(); 2].map(|()| S3::start());
    let setup = ["setup", "a/x=./a", &bucket(&home, &server)];
    passed(home.command().args(setup).env("HTTP_PROXY", &proxy.url).output().unwrap());
    home.ok(&["doctor", "--probe"]);
    assert_eq!(server.contents().requests, 0);
}
