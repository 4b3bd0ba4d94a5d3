//! Clock jumps.

use crate::harness::runner::{failed, passed};
use crate::harness::up::Up;
use crate::harness::{bad_machine, json_line, temp_dir, wait_for};
use farshore_core::units::rfc3339;
use std::fs;
use std::path::Path;
use std::time::UNIX_EPOCH;

const DAY_MS: u64 = 86_400_000;
const LOCKED: i32 = 16;

fn back_up(up: &Up, work: &Path, text: &str) -> String {
    fs::write(work.join("file"), text).unwrap();
    let summary = json_line(&passed(up.run(&["backup", "file", "--json"])), "summary");
    summary["snapshot_id"].as_str().unwrap()[..8].into()
}

fn date_in(days: u64) -> String {
    rfc3339(UNIX_EPOCH.elapsed().unwrap().as_millis() as u64 + days * DAY_MS)[..10].into()
}

fn unconfirmed_days(up: &Up) -> u64 {
    let clock = json_line(&passed(up.run(&["cluster", "clock", "--json"])), "clock");
    (clock["unconfirmed_seconds"].as_u64().unwrap() * 1_000 + DAY_MS / 2) / DAY_MS
}

#[test]
#[ignore = "slow"]
fn a_shared_clock_that_jumps_expires_nothing_until_it_is_confirmed() {
    let work = temp_dir();
    let work = work.path();
    let library = bad_machine(work);
    let jumped = work.join("jumped");
    let clock =
        [("LD_PRELOAD", &*library), ("BAD_CLOCK_S", "5184000"), ("BAD_CLOCK_IF", jumped.to_str().unwrap())];
    let up = Up::start_where(work, "up", &["a/x=A", "b/x=B", "--set", "timing.collect_every=1s"], &clock);
    up.init();
    let [trashed, locked, recent] = ["1", "22", "333"].map(|text| back_up(&up, work, text));
    passed(up.run(&["forget", &trashed]));
    passed(up.run(&["lock", &locked, "--for", "30d", "--mode", "compliance"]));
    passed(up.run(&["forget", "--keep-within", "10d", "--set-policy"]));
    let assert_nothing_expired = |up: &Up| {
        passed(up.run(&["forget", "--keep-within", "10d"]));
        passed(up.run(&["prune"]));
        failed(up.run(&["forget", &locked]), LOCKED, "locked");
        assert!(passed(up.run(&["lock"])).contains(&locked));
        let trash = passed(up.run(&["undelete"]));
        assert!(trash.contains(&trashed) && !trash.contains(&recent), "{trash}");
        assert_eq!(unconfirmed_days(up), 60);
    };

    // The clock jumps while the cluster runs. The client shares it, so its snapshot is not suspect.
    fs::write(&jumped, "").unwrap();
    wait_for("time jumps", || {
        String::from_utf8_lossy(&up.run(&["cluster", "status", "--json"]).stdout).contains(&date_in(60))
    });
    passed(up.command().envs(clock).args(["backup", "file"]).output().unwrap());
    assert_nothing_expired(&up);
    failed(up.run(&["cluster", "clock", "--confirm", &date_in(0)]), 1, "another date");

    fs::remove_file(&jumped).unwrap();
    wait_for("time is corrected", || unconfirmed_days(&up) == 0);
    back_up(&up, work, "4444");
    up.stop();

    // It jumps between two starts, and is still wrong at a recovery.
    fs::write(&jumped, "").unwrap();
    let up = Up::start_where(work, "up", &[], &clock);
    assert_nothing_expired(&up);
    drop(up);
    let up = Up::start_where(work, "new", &["--recover", "a/x=A", "b/x=B"], &clock);
    assert_nothing_expired(&up);

    passed(up.run(&["cluster", "clock", "--confirm", &date_in(60)]));
    passed(up.run(&["forget", &locked]));
    passed(up.run(&["prune"]));
    assert!(!passed(up.run(&["undelete"])).contains(&trashed));
    passed(up.run(&["cluster", "audit", "--verify"]));
}
