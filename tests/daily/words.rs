//! The messages of the commands that the model in `tests/life/` does not draw.

use crate::harness::home::{Home, STORES};
use crate::harness::terms::find_internal_term;
use farshore_client::testing::skip;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

#[test]
#[ignore = "slow"]
fn one_machine_needs_no_internal_terms() {
    let home = Home::set_up(&STORES);
    home.back_up();
    for line in [
        "config",
        "policy",
        "doctor",
        "drill",
        "drill --lose=store=a/x",
        "drill --lose=store=typo",
        "drill --lose=store=a/x --lose=store=b/x",
        "--stale snapshots",
        "init --repo=other",
        "forget latest",
        "prune --erase --dry-run",
    ] {
        let text = home.text(&Vec::from_iter(line.split(' ')));
        assert!(!text.is_empty() && !text.contains("--help"), "{line}: {text}");
        assert_eq!(find_internal_term(&text), None, "{line}: {text}");
    }
    assert!(home.ok(&["init", "--repo=third", "--survive=1 store"]).contains("created"));
    assert!(home.ok(&["policy", "--repo=third"]).contains("survive 1 store"));
    home.fails(&["policy", "--survive=3 stores"], 1, "these stores cannot survive the loss of 3 stores");
}

#[test]
#[ignore = "slow"]
fn a_failure_is_explained_once() {
    let home = Home::set_up(&STORES);
    home.back_up();
    let text = home.text(&["restore", "--all", "--target=/dev/null/x"]);
    assert_eq!(text.trim(), "farshore: /dev/null/x names a device, which takes only an image");
    home.install("dump", "echo no such database >&2; exit 1");
    home.ok(&["schedule", "--name=dump", "--no-timer", "--stdin-from-command", "--", "dump"]);
    let text = home.text(&["schedule", "run", "dump"]);
    assert!(text.starts_with("farshore: job dump failed") && text.contains("no such database"), "{text}");
    assert!(!home.text(&["doctor"]).contains("JOB_FAILED"));
    assert!(home.text(&["doctor", "-v"]).contains("JOB_FAILED"));
    home.ok(&["schedule", "source", "--no-timer", "--finally=false"]);
    home.fails(&["schedule", "run", "source"], 1, "the files are saved, but the finally hook failed");
    home.ok(&["schedule", "--name=source", "--no-timer", "--before=false"]);
    home.fails(&["schedule", "run", "source"], 1, "the before hook failed; the finally hook failed");
    home.wait_until_stopped();
    ["a", "b"].iter().for_each(|store| fs::remove_dir_all(home.path(store)).unwrap());
    home.fails(&["backup", "source"], 1, "a/x, b/x: the directory is missing");
}

#[test]
#[ignore = "slow"]
fn files_that_were_not_compared_are_not_called_unchanged() {
    let home = Home::set_up(&STORES);
    home.back_up();
    let restore = |mode| home.ok(&["restore", "latest", "--target=back", "--overwrite", mode]);
    restore("always");
    assert!(restore("always").contains("unchanged: 1 entry"));
    for mode in ["never", "if-newer"] {
        let text = restore(mode);
        assert!(!text.contains("unchanged") && text.contains("may differ"), "{text}");
    }
}

#[test]
#[ignore = "slow"]
fn a_run_states_each_fault_once_and_with_its_cause() {
    if rustix::process::geteuid().is_root() {
        return skip("root can read everything");
    }
    let home = Home::set_up(&STORES);
    let run_without = |stores: &[&str]| {
        home.wait_until_stopped();
        stores.iter().for_each(|store| fs::remove_dir_all(home.path(store)).unwrap());
        home.write("source/new", stores.concat());
        home.text(&["schedule", "run"])
    };
    home.ok(&["schedule", "source", "--no-timer"]);
    fs::set_permissions(home.path("source/file"), Permissions::from_mode(0o000)).unwrap();
    let text = run_without(&["a", "b"]);
    let history = home.json(&["schedule", "history", "source"]).to_string();
    for fault in ["source/file", "less redundancy"] {
        assert!(text.matches(fault).count() == 1 && history.contains(fault), "{text} {history}");
    }
    let text = run_without(&["c"]);
    assert!(text.contains("a/x, b/x, c/x: the directory is missing"), "{text}");
}

#[test]
#[ignore = "slow"]
fn a_directory_that_cannot_be_made_is_one_error_also_in_a_dry_run() {
    if rustix::process::geteuid().is_root() {
        return skip("root can write everywhere");
    }
    let home = Home::set_up(&STORES);
    home.write("source/dir/file", "x");
    home.back_up();
    let close = |dir| fs::set_permissions(home.path(dir), Permissions::from_mode(0o555)).unwrap();
    fs::create_dir(home.path("closed")).unwrap();
    close("closed");
    for line in ["latest", "latest --dry-run", "--all", "--all --dry-run"] {
        let text =
            home.text(&Vec::from_iter(["restore", "--target=closed"].into_iter().chain(line.split(' '))));
        assert!(text.contains("nothing could be restored") && text.contains(" to closed"), "{text}");
        assert_eq!(text.matches("os error").count(), 1, "{text}");
    }
    // A restore opens the user's own directories whose attributes it sets.
    let spec = format!("latest:{}", home.path("source").display());
    fs::create_dir_all(home.path("back/dir")).unwrap();
    close("back/dir");
    for target in ["--target=back", "--target=closed"] {
        home.ok(&["restore", &spec, target, "--dry-run"]);
        home.ok(&["restore", &spec, target]);
    }
}
