//! Good, incomplete and failed runs: in their records, the snapshots, retention and the notifications.

use crate::client::notifications::Receiver;
use crate::harness::home::{Home, STORES};
use crate::harness::noise;
use crate::harness::runner::failed;
use crate::harness::wait_for;
use farshore_client::testing::skip;
use std::fs::{self, File, Permissions};
use std::io::Write;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

fn set_mode(home: &Home, dir: &str, mode: u32) {
    fs::set_permissions(home.path(dir), Permissions::from_mode(mode)).unwrap();
}

fn snapshots(home: &Home) -> Vec<String> {
    let all = home.json(&["snapshots"]);
    all.as_array().unwrap().iter().map(|snapshot| snapshot["result"].as_str().unwrap().into()).collect()
}

#[test]
#[ignore = "slow"]
fn unreadable_paths_are_told_once_displace_nothing_and_can_be_accepted() {
    if rustix::process::geteuid().is_root() {
        return skip("root can read everything");
    }
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    ["source/a[1]/file", "source/b/file"].iter().for_each(|name| home.write(name, "x"));
    home.ok(&[
        "schedule",
        "source",
        "--no-timer",
        "--keep-last=1",
        "--notify",
        &format!("{}/json", hook.url),
    ]);
    let run = || home.text(&["schedule", "run"]);
    run();
    set_mode(&home, "source/a[1]", 0);
    assert!(run().contains("incomplete") && run().contains("a[1] could not be read"));
    assert_eq!(
        (snapshots(&home), hook.changes("JOB_INCOMPLETE").len()),
        (vec!["good".into(), "incomplete".into()], 1)
    );
    let verdict = home.json(&["status"])["verdict"].as_str().unwrap().to_owned();
    assert!(
        verdict.contains("no good, recent backup") && home.text(&["doctor"]).contains(&verdict),
        "{verdict}"
    );

    home.ok(&["schedule", "accept"]);
    set_mode(&home, "source/b", 0);
    assert!(run().contains("b could not be read"));
    failed(home.run(&["restore", "latest", "--target", "back"]), 3, "source/b: a gap in snapshot");
    set_mode(&home, "source/b", 0o755);
    run();
    failed(home.run(&["restore", "latest", "--target", "accepted"]), 0, "missing (accepted)");
    set_mode(&home, "source/a[1]", 0o755);
    assert_eq!(home.results("source"), ["good", "incomplete", "incomplete", "incomplete", "good"]);
    // The first one fills the accepted gap.
    assert_eq!((snapshots(&home), hook.changes("JOB_INCOMPLETE").len()), (vec!["good".into(); 2], 4));
}

#[test]
#[ignore = "slow"]
fn a_message_that_is_under_way_when_a_run_ends_is_not_repeated() {
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    home.ok(&[
        "schedule",
        "source",
        "--no-timer",
        "--before=false",
        "--notify",
        &format!("{}/slow", hook.url),
    ]);
    home.run(&["schedule", "run"]);
    // The test message and the first attempt were refused. The next begins during a run, and outlasts it.
    home.ok(&[
        "schedule",
        "--name=source",
        "--no-timer",
        "--before=until test -e sent; do sleep 0.1; done; false",
    ]);
    let refused = hook.bodies("/slow").len();
    let answer = hook.hold_next();
    std::thread::scope(|scope| {
        scope.spawn(|| home.run(&["schedule", "run"]));
        wait_for("the message is under way", || hook.bodies("/slow").len() > refused);
        home.write("sent", "");
        wait_for("the run has ended", || home.results("source") == ["failed"; 2]);
        drop(answer);
    });
    assert_eq!(hook.bodies("/slow").len(), refused + 1, "{:?}", hook.bodies("/slow"));
}

#[test]
#[ignore = "slow"]
fn failed_runs_displace_nothing_and_the_files_of_a_dropped_path_stay() {
    let home = Home::set_up(&STORES);
    home.write("disk/file", "x");
    home.ok(&["schedule", "source", "disk", "--name=j", "--keep-last=2"]);
    let run_twice = || (0..2).for_each(|_| _ = home.run(&["schedule", "run"]));
    run_twice();
    home.ok(&["schedule", "--name=j", "--after=false; true"]);
    failed(home.run(&["schedule", "run"]), 1, "the after hook failed");
    home.ok(&["schedule", "--name=j", "--after="]);
    fs::remove_file(home.path("disk/file")).unwrap();
    run_twice();
    // The run whose hook failed is the last to have seen the disk.
    assert_eq!(snapshots(&home), ["good", "good", "failed", "failed", "failed"]);

    assert!(home.ok(&["schedule", "source", "--name=j"]).contains("disk is no longer backed up"));
    run_twice();
    assert_eq!(snapshots(&home), ["failed", "good", "good"]);
    assert!(home.ok(&["find", "--deleted", "file"]).contains("disk/file"));
}

/// The timer's clock runs a day ahead each night. A hook fails from the 10th to the 13th night, and a second
/// folder is unreadable from the 20th to the 22nd.
#[test]
#[ignore = "takes two minutes"]
fn ci_long_a_month_of_an_ordinary_home_sends_few_messages() {
    if rustix::process::geteuid().is_root() {
        return skip("root can read everything");
    }
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    let profile = ["places.sqlite", "storage/site-1/data.sqlite", "storage/site-2/data.sqlite"];
    let profile = profile.map(|name| format!("source/.mozilla/firefox/default/{name}"));
    profile
        .iter()
        .map(String::as_str)
        .chain(["source/app.log"])
        .for_each(|name| home.write(name, noise(name, 6 << 20)));
    ["source/locked/file", "source/work/file"].iter().for_each(|name| home.write(name, "x"));
    set_mode(&home, "source/locked", 0);
    let notify = format!("--notify={}/json", hook.url);
    home.ok(&["schedule", "source", "--keep-daily=7", "--before=test ! -e broken", &notify]);
    let mut nights_with_mail = Vec::new();
    for night in 1..=30 {
        match night {
            10 => home.write("broken", ""),
            14 => fs::remove_file(home.path("broken")).unwrap(),
            20 | 23 => set_mode(&home, "source/work", if night == 20 { 0 } else { 0o755 }),
            _ => {}
        }
        let is_over = AtomicBool::new(false);
        let before = hook.bodies("/json").len();
        let mut log = File::options().append(true).open(home.path("source/app.log")).unwrap();
        let database =
            profile.get(night % 5).map(|name| File::options().write(true).open(home.path(name)).unwrap());
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for write in (0u64..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                    writeln!(log, "line {write}").unwrap();
                    database.iter().for_each(|file| file.write_all_at(&write.to_le_bytes(), 100).unwrap());
                    std::thread::sleep(Duration::from_micros(200));
                }
            });
            home.timer(24 * night as u64).output().unwrap();
            is_over.store(true, Ordering::Relaxed);
        });
        nights_with_mail.extend(hook.bodies("/json")[before..].iter().map(|_| night));
    }
    set_mode(&home, "source/locked", 0o755);
    let history = home.text(&["schedule", "history"]);
    assert!(history.contains("site-1/data.sqlite changed") && !history.contains("app.log"), "{history}");
    let (failures, ordinary): (Vec<usize>, Vec<usize>) =
        nights_with_mail.iter().partition(|night| **night >= 10);
    println!("ordinary messages on nights {ordinary:?}; failures on {failures:?}");
    assert!(ordinary.len() <= 3 && failures == [10, 14, 20, 23], "{:#?}", hook.bodies("/json"));
}

#[test]
#[ignore = "slow"]
fn latest_passes_over_a_failed_run_and_reading_that_run_exits_with_3() {
    let home = Home::set_up(&STORES);
    home.write("source/shop.sql", "complete");
    home.ok(&["schedule", "source", "--no-timer", "--after=grep -q complete source/shop.sql"]);
    home.ok(&["schedule", "run"]);
    home.write("source/shop.sql", "cut");
    failed(home.run(&["schedule", "run"]), 1, "the after hook failed");
    let path = home.path("source/shop.sql").display().to_string();
    let dumped = home.run(&["dump", "latest", &path]);
    assert_eq!(dumped.stdout, b"complete");
    failed(dumped, 0, "has not succeeded");
    failed(home.run(&["forget", "latest"]), 1, "give an id");

    let all = home.json(&["snapshots"]);
    let id = all[1]["id"].as_str().unwrap();
    let dumped = home.run(&["dump", id, &path]);
    assert_eq!(dumped.stdout, b"cut");
    failed(dumped, 3, "is of a failed run");
    failed(home.run(&["restore", id, "--target", "back"]), 3, "is of a failed run");

    home.write("other/file", "");
    home.ok(&["backup", "other"]);
    let good = &all[0]["id"].as_str().unwrap()[..8];
    failed(home.run(&["dump", "latest", &path]), 1, &format!("but snapshot {good}"));
}
