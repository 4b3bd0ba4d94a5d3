//! The messages of the commands that the model in `tests/life/` does not draw.

use crate::harness::home::{Home, STORES};
use crate::harness::terms::find_internal_term;

#[test]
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
fn a_failure_is_explained_once() {
    let home = Home::set_up(&STORES);
    home.back_up();
    let text = home.text(&["restore", "--all", "--target=/dev/null/x"]);
    assert!(text.matches("names a device").count() == 1 && text.contains("missing: "), "{text}");
    home.ok(&["schedule", "--name=dump", "--no-timer", "--stdin-from-command", "--", "false"]);
    let text = home.text(&["schedule", "run", "dump"]);
    assert!(text.starts_with("farshore: job dump failed"), "{text}");
    assert!(!home.text(&["doctor"]).contains("JOB_FAILED"));
    assert!(home.text(&["doctor", "-v"]).contains("JOB_FAILED"));
}
