//! What the commands say and refuse while a disk is unplugged. Stories of days are in `sim/src/story/`.

use crate::harness::home::{Home, STORES};
use crate::harness::up::{failed, passed};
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
fn no_command_replaces_a_snapshot_with_a_weaker_one() {
    let home = Home::set_up(&STORES);
    home.write("source/id.key", "secret");
    home.back_up();
    let strong = snapshots(&home).remove(0);
    unplug(&home, "c");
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

    plug_in(&home, "c");
    home.ok(&["maintain"]);
    passed(home.run(&rewrite));
}
