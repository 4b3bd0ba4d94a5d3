//! What the commands say and refuse while a disk is unplugged. Stories of days are in `sim/src/story/`.

use crate::harness::home::{Home, STORES};
use crate::harness::runner::{failed, passed};
use crate::harness::{noise, wait_for};
use rustix::process::Signal;
use std::fs;

fn unplug(home: &Home, store: &str) {
    home.stop_cluster(Signal::TERM);
    fs::rename(home.path(store), home.path(&format!("{store}.away"))).unwrap();
}

fn plug_in(home: &Home, store: &str) {
    home.stop_cluster(Signal::TERM);
    fs::rename(home.path(&format!("{store}.away")), home.path(store)).unwrap();
}

fn snapshots(home: &Home) -> Vec<String> {
    home.json(&["snapshots"])
        .as_array()
        .unwrap()
        .iter()
        .map(|row| row["id"].as_str().unwrap().into())
        .collect()
}

#[test]
#[ignore = "slow"]
fn no_command_replaces_a_snapshot_with_a_weaker_one() {
    let home = Home::set_up(&STORES[..2]);
    home.write("source/id.key", "secret");
    home.back_up();
    let strong = snapshots(&home).remove(0);
    unplug(&home, "b");
    let rewrite = ["rewrite", "--exclude", "id.key", "--forget"];
    // The second run finds the weak trees of the first, and stores nothing itself.
    (0..2).for_each(|_| failed(home.run(&rewrite), 1, "would not survive the loss of"));

    fs::remove_file(home.path("source/id.key")).unwrap();
    failed(home.run(&["backup", "source"]), 14, "");
    assert!(home.ok(&["forget", "--keep-last", "1"]).contains("last to survive the loss of a"));
    failed(home.run(&["forget", &strong, "--purge"]), 1, "nothing was removed");
    home.ok(&["forget", &strong]);
    assert!(home.text(&["prune", "--erase"]).contains("in the trash, until its successor survives"));
    home.ok(&["undelete", &strong]);

    plug_in(&home, "b");
    home.ok(&["maintain"]);
    passed(home.run(&rewrite));
}

#[test]
#[ignore = "slow"]
fn a_new_disk_at_the_old_path_replaces_the_old_one() {
    let home = Home::set_up(&STORES);
    home.back_up();
    unplug(&home, "c");
    let replace = ["setup", "--remove", "c/x", "c/x=./c"];
    let said = home.text(&replace);
    assert!(
        said.contains("c/x is removed") && said.contains("own disk holds") && !said.contains("can delete"),
        "{said}"
    );
    assert!(!home.ok(&replace).contains("is removed"));
    home.ok(&["maintain"]);
    home.ok(&["check", "--read-data", "--store=./a", "--store=./b", "--store=./c"]);
    home.ok(&["restore", "latest", "--target", "back", "--store=./b", "--store=./c"]);
}

/// The second backup is only in `a`, and only `b` is plugged in.
fn with_disks_swapped() -> Home {
    let home = Home::set_up(&STORES[..2]);
    home.back_up();
    unplug(&home, "b");
    home.write("source/file", "second");
    failed(home.run(&["backup", "source"]), 14, "one whole copy, in a/x");
    unplug(&home, "a");
    plug_in(&home, "b");
    home
}

#[test]
#[ignore = "slow"]
fn a_removal_that_needs_the_absent_store_ends_and_continues_with_it() {
    let home = with_disks_swapped();
    assert!(home.ok(&["status"]).starts_with("Some of your data cannot be read"));
    failed(
        home.run(&["restore", "latest", "--target", "none"]),
        1,
        "parts of it are unreachable in a/x; try",
    );
    failed(home.run(&["setup", "--remove", "a/x", "c/x=./c"]), 13, "cannot be read");
    plug_in(&home, "a");
    assert!(home.ok(&["setup"]).contains("a/x is removed. You can delete"));
    home.ok(&["restore", "latest", "--target", "back"]);
}

#[test]
#[ignore = "slow"]
fn a_recovery_is_repeated_once_the_real_store_is_mounted() {
    let home = with_disks_swapped();
    fs::remove_dir_all(home.cluster()).unwrap();
    let recover = ["setup", "--recover", STORES[0], STORES[1], "--accept-less"];
    failed(home.run(&recover[..4]), 13, "mounted");
    home.ok(&recover);
    home.stop_cluster(Signal::TERM);
    fs::remove_dir_all(home.path("a")).unwrap();
    plug_in(&home, "a");
    home.ok(&recover[..4]);
    assert_eq!(snapshots(&home).len(), 2);
}

#[test]
#[ignore = "slow"]
fn maintain_finishes_right_after_two_disks_are_swapped_back() {
    let home = Home::set_up(&STORES);
    home.write("source/old", noise("first", 2_000_000));
    home.back_up();
    home.keep_running();
    let swap = || {
        for (from, to) in [("a", "held"), ("b", "a"), ("held", "b")] {
            fs::rename(home.path(from), home.path(to)).unwrap();
        }
    };
    swap();
    home.write("source/file", noise("second", 2_000_000));
    // A cluster that had stopped would refuse to start, with another exit code.
    failed(home.run(&["backup", "source"]), 1, "is saved, but cannot be restored now");
    swap();
    home.ok(&["maintain"]);
    home.ok(&["check", "--read-data"]);
}

#[test]
#[ignore = "slow"]
fn a_running_cluster_is_not_told_to_replace_stores_that_were_taken_over() {
    check_advice_after_takeover(&["a", "b", "c"]);
    check_advice_after_takeover(&["a", "b"]);
}

fn check_advice_after_takeover(taken: &[&str]) {
    let old = Home::set_up(&STORES);
    old.back_up();
    old.keep_running();
    let stores = Vec::from_iter(taken.iter().map(|store| old.path(store).display().to_string()));
    let new = Home::empty();
    new.ok(&Vec::from_iter(
        ["setup", "--recover", "--yes"].into_iter().chain(stores.iter().map(String::as_str)),
    ));
    wait_for("the advice fits a takeover", || old.text(&["status"]).contains("do not replace the stores"));
    for command in [&["status"][..], &["cluster", "status"], &["cluster", "status", "--json"]] {
        let said = old.text(command);
        assert!(said.contains("do not replace the stores") && !said.contains("--remove"), "{said}");
    }
}

/// Three stores, of which the last has missed a backup of 18 MB and is back.
fn with_returned_store(options: &str) -> Home {
    let stores = STORES.map(|store| format!("{store}{options}"));
    let home = Home::set_up(&stores.each_ref().map(String::as_str));
    home.back_up();
    unplug(&home, "c");
    home.write("source/large", noise("large", 18_000_000));
    home.run(&["backup", "source"]);
    home.wait_until_stopped();
    plug_in(&home, "c");
    home
}

#[test]
#[ignore = "slow"]
fn maintain_counts_what_its_cluster_writes_against_what_it_deletes() {
    // Two whole copies become one and a half.
    let freed = with_returned_store("").json(&["maintain"])["bytes_freed"].as_u64().unwrap();
    assert!((8_500_000..9_500_000).contains(&freed), "{freed}");
}

#[test]
#[ignore = "slow"]
fn maintain_says_so_if_a_returned_store_cannot_be_filled_for_lack_of_space() {
    // The smaller stores are full.
    for options in ["?capacity=50M", "?capacity=18M"] {
        let said = with_returned_store(options).text(&["maintain"]);
        let is_named = |label| said.contains(&format!(" MiB in {label}"));
        assert!(is_named("a/x") && is_named("b/x") && !said.contains("No more"), "{said}");
    }
}

#[test]
#[ignore = "slow"]
fn the_next_call_of_the_timer_fills_a_returned_store() {
    let home = Home::set_up(&STORES[..2]);
    home.ok(&["schedule", "source", "--at=0 0 29 2 *", "--no-timer"]);
    let tick = || home.ok(&["agent", "run", "--config", ".config/farshore/agent.toml", "--once"]);
    tick();
    unplug(&home, "b");
    home.write("source/file", "second");
    failed(home.run(&["backup", "source"]), 14, "");
    home.wait_until_stopped();
    plug_in(&home, "b");
    tick();
    home.ok(&["restore", "latest", "--target", "back", "--store=./b"]);
}

#[test]
#[ignore = "slow"]
fn an_expected_absence_raises_no_alarm_until_its_time_is_over() {
    let home = Home::set_up(&[STORES[0], STORES[1], "c/x=./c?away=14d"]);
    home.back_up();
    unplug(&home, "c");
    assert_eq!(home.json(&["cluster", "status"])["health"], "ok");
    assert!(home.ok(&["cluster", "status"]).starts_with("AWAY "));
    let said = home.text(&["backup", "source"]);
    assert!(said.contains("when it is back") && !said.contains("unreachable"), "{said}");
    let said = home.ok(&["status"]);
    assert!(said.starts_with("Your data is readable, and c/x is away as expected."), "{said}");
    assert!(said.contains("last seen") && !said.contains("does not work"), "{said}");
    home.ok(&["maintain"]);
    home.ok(&["schedule", "source"]);
    let run = home.json(&["schedule", "run"]);
    assert!(run["result"] == "good" && run["cause"].is_null(), "{run}");

    unplug(&home, "b");
    assert_eq!(home.json(&["status"])["severity"], "error");
    plug_in(&home, "b");
    let file = home.cluster().join("presence.json");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(r#""seen_ms":1"#, r#""seen_ms":"#)).unwrap();
    assert!(home.text(&["status"]).contains("does not work"));
}

#[test]
#[ignore = "slow"]
fn a_running_cluster_uses_a_returned_disk_at_once() {
    let home = Home::empty();
    home.ok(&[&["setup"], &STORES[..2]].concat());
    unplug(&home, "b");
    home.ok(&["status"]);
    fs::rename(home.path("b.away"), home.path("b")).unwrap();
    home.back_up();
}

#[test]
#[ignore = "slow"]
fn maintain_fills_a_disk_that_returns_to_a_running_cluster() {
    let home = Home::empty();
    // It has less free space than the largest pack would take.
    home.ok(&["setup", "a/x=./a", "b/x=./b", "c/x=./c?away=30d&capacity=60M"]);
    home.back_up();
    fs::rename(home.path("c"), home.path("c.away")).unwrap();
    home.write("source/large", noise("large", 3_000_000));
    home.run(&["backup", "source"]);
    fs::rename(home.path("c.away"), home.path("c")).unwrap();
    home.ok(&["maintain"]);
    let stores = home.json(&["status"])["stores"].clone();
    assert!(stores[2]["used"].as_u64().unwrap() > 1_400_000, "{stores}");
}

#[test]
#[ignore = "slow"]
fn a_backup_after_a_swap_restores_from_either_disk() {
    let home = with_disks_swapped();
    failed(home.run(&["backup", "source"]), 14, "one whole copy, in b/x");
    home.ok(&["restore", "latest", "--target", "back"]);
    home.stop_cluster(Signal::TERM);
    for store in ["--store=./b", "--store=./a.away"] {
        assert_eq!(home.ok(&["dump", "latest", home.path("source/file").to_str().unwrap(), store]), "second");
    }
}

#[test]
#[ignore = "slow"]
fn one_store_of_three_gets_old_data_only_by_force() {
    let home = Home::set_up(&[STORES[0], "b/x=./b?away=30d", "c/x=./c?away=30d"]);
    // Each spans all data shards of the pack.
    ["source/file", "source/other"].iter().for_each(|name| home.write(name, noise("large", 200_000)));
    home.back_up();
    ["b", "c"].iter().for_each(|store| unplug(&home, store));
    failed(home.run(&["backup", "--kind=full", "source"]), 14, "a restore will need one or more of b/x, c/x");
    let restore = ["restore", "latest", "--target", "back"];
    failed(home.run(&restore), 1, "unreachable in b/x and c/x");
    let said = home.text(&restore);
    assert!(said.matches("unreachable in").count() == 1 && said.contains(": same error"), "{said}");
    failed(home.run(&["backup", "--force", "source"]), 14, "");
    home.ok(&restore);
}

#[test]
#[ignore = "slow"]
fn a_dead_store_with_the_only_copy_is_given_up_on_request() {
    let home = with_disks_swapped();
    let replace = ["setup", "--remove", "a/x", "c/x=./c", "--accept-loss"];
    failed(home.run(&replace[..4]), 13, "add --accept-loss");
    failed(home.run(&["backup", "source"]), 14, "");
    home.ok(&["restore", "latest", "--target", "back"]);
    assert!(home.ok(&replace).contains("a/x is removed.\n"));
    home.ok(&["repair", "snapshots", "--forget"]);
    home.ok(&["prune", "--erase", "--empty-trash"]);
    home.ok(&["maintain"]);
    assert!(home.ok(&["status"]).starts_with("Your data survives the loss of any one store"));
}

#[test]
#[ignore = "slow"]
fn setup_says_that_a_disk_beside_two_other_stores_does_not_restore_alone() {
    let disks = ["setup", "a/x=./a?away=9d", "b/x=./b?away=9d"];
    let home = Home::empty();
    assert!(!String::from_utf8_lossy(&home.run(&disks).stderr).contains("alone"));
    failed(home.run(&["setup", "c/x=./c"]), 0, "none of the disks a/x, b/x restores everything alone");
}

#[test]
#[ignore = "slow"]
fn a_new_disk_in_the_place_of_a_store_is_not_taken_silently() {
    let home = Home::set_up(&STORES);
    home.back_up();
    unplug(&home, "c");
    fs::create_dir(home.path("c")).unwrap();
    failed(home.run(&["setup", STORES[2]]), 0, "add --remove c/x");
    home.ok(&["setup", "--remove", "c/x", STORES[2]]);
}
