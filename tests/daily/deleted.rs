//! What the commands say and do when files leave a job. `tests/life/departures/` draws the causes.

use crate::client::notifications::Receiver;
use crate::harness::home::{Home, STORES};
use crate::harness::noise;
use std::fs;

fn snapshots(home: &Home) -> usize {
    home.json(&["snapshots"]).as_array().unwrap().len()
}

/// A file of the source in a restored tree.
fn restored(home: &Home, target: &str, name: &str) -> Option<String> {
    fs::read_to_string(home.path(&format!("{target}{}/{name}", home.path("source").display()))).ok()
}

#[test]
fn a_deleted_file_outlives_its_snapshot_until_it_is_erased_or_given_up() {
    let home = Home::set_up(&STORES);
    for name in ["thesis", "secret", "db", "db-journal", "old-name"] {
        home.write(&format!("source/{name}"), name);
    }
    home.ok(&["schedule", "source", "--no-timer", "--keep-last=1"]);
    home.ok(&["schedule", "run"]);
    for name in ["thesis", "secret", "db-journal"] {
        fs::remove_file(home.path(&format!("source/{name}"))).unwrap();
    }
    fs::rename(home.path("source/old-name"), home.path("source/new-name")).unwrap();
    assert!(home.ok(&["schedule", "run"]).contains("3 files left"));
    home.write("source/thesis", "a namesake");
    home.ok(&["schedule", "run"]);
    assert_eq!((home.results("source"), snapshots(&home)), (vec!["good".to_owned(); 3], 1));
    assert!(home.ok(&["status"]).contains("source/db-journal"));
    assert!(home.ok(&["restore", "--all", "--target=back"]).contains("3 files that had left"));

    home.fails(&["rewrite", "--exclude=*", "--forget"], 1, "no file would remain");
    home.ok(&["rewrite", "--exclude=secret", "--forget"]);
    home.ok(&["prune", "--erase", "--empty-trash"]);
    assert_eq!(home.json(&["find", "--deleted"])[0]["hits"], 2);
    for (target, which) in [("all", "--all"), ("one", "latest")] {
        home.ok(&["restore", which, "--with-deleted", "--target", target]);
        let read = |name| restored(&home, target, name);
        assert_eq!(["secret", "old-name", "db-journal"].map(read), [None, None, None]);
        assert_eq!(read("thesis").unwrap(), "a namesake");
        let beside = home.path(&format!("{target}{}/.farshore-deleted", home.path("source").display()));
        let beside = fs::read_dir(beside).unwrap().next().unwrap().unwrap().path();
        for name in ["thesis", "db-journal"] {
            assert_eq!(fs::read_to_string(beside.join(name)).unwrap(), name);
        }
    }
    home.ok(&["forget", "--keep-deleted=0", "--purge", "--prune"]);
    assert_eq!((home.ok(&["find", "--deleted"]), snapshots(&home)), (String::new(), 1));
}

#[test]
fn what_an_ignore_file_takes_is_asked_once_and_an_answer_covers_nothing_later() {
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    home.write("source/thesis/text", "text");
    let notify = format!("--notify={}/json", hook.url);
    home.ok(&["schedule", "source", "--no-timer", "--git-ignore", "--keep-last=1", &notify]);
    home.ok(&["schedule", "run"]);
    home.fails(&["schedule", "drop"], 1, "no question waits");
    home.write("source/thesis/.gitignore", "*");
    for _ in 0..2 {
        assert!(home.text(&["schedule", "run"]).contains("thesis/.gitignore now leaves it out"));
    }
    assert_eq!((hook.changes("JOB_INCOMPLETE").len(), snapshots(&home)), (1, 2));
    assert!(home.text(&["status"]).contains("farshore schedule drop "));
    home.fails(&["restore", "--all", "--target=back"], 3, "older: ");
    assert_eq!(restored(&home, "back", "thesis/text").unwrap(), "text");

    assert!(home.ok(&["schedule", "accept"]).contains("thesis/text"));
    assert!(!home.text(&["status"]).contains("incomplete backup"));
    home.ok(&["schedule", "run"]);
    assert_eq!((home.results("source").pop().unwrap(), snapshots(&home)), ("good".into(), 2));
    home.ok(&["restore", "--all", "--target=back"]);

    home.write("source/.gitignore", "file");
    assert!(home.text(&["schedule", "run"]).contains("source/file is no longer saved"));
    assert!(!home.ok(&["schedule", "drop"]).contains("thesis"));
    let found = home.json(&["find", "--deleted"]);
    let expires =
        Vec::from_iter(found.as_array().unwrap().iter().map(|one| !one["deleted"]["expires"].is_null()));
    assert_eq!(expires, [true, false]);
}

#[test]
#[ignore = "slow"]
fn a_question_of_manual_backups_lives_in_the_repository_until_the_files_return() {
    let home = Home::set_up(&STORES);
    home.write("source/photo", noise("photo", 2 << 20));
    home.back_up();
    fs::rename(home.path("source/photo"), home.path("photo")).unwrap();
    for _ in 0..2 {
        assert!(home.text(&["backup", "source"]).contains("has shrunk to less than half"));
    }
    home.ok(&["forget", "--keep-last=1"]);
    assert_eq!(home.json(&["status"])["problems"].to_string().matches("SOURCE_COLLAPSED").count(), 1);
    home.fails(&["restore", "--all", "--target=back"], 3, "suspect: ");
    fs::rename(home.path("photo"), home.path("source/photo")).unwrap();
    home.back_up();
    assert!(!home.json(&["status"]).to_string().contains("SOURCE_COLLAPSED"));
    home.ok(&["restore", "--all", "--target=again"]);

    fs::remove_file(home.path("source/photo")).unwrap();
    let asked = home.json(&["backup", "source", "--quiet"]);
    home.ok(&["schedule", "drop", &asked["questions"][0]["id"].as_str().unwrap()[..8]]);
    assert!(!home.json(&["status"]).to_string().contains("SOURCE_COLLAPSED"));
    home.ok(&["restore", "--all", "--target=last"]);
}
