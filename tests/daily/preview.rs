//! What `schedule` says of a job before it runs.

use crate::harness::home::{Home, JOBS, STORES};
use crate::harness::runner::failed;
use serde_json::json;

#[test]
#[ignore = "slow"]
fn a_preview_has_the_figures_of_the_backup_and_saves_nothing() {
    let home = Home::set_up(&STORES);
    for (name, len) in
        [("photos/2026/a", 700), ("photos/b", 200), ("old/c", 90), ("old/d", 10), ("e.iso", 50), ("f", 5_000)]
    {
        home.write(&format!("source/{name}"), vec![7; len]);
    }
    let job = ["schedule", "source", "-e", "old", "-e", "*.iso", "--exclude-larger-than", "1K"];
    let preview = home.json(&[&job[..], &["--dry-run"]].concat());
    let part = |name: &str, bytes: u64, rule: Option<&str>| json!({"path": home.path(&format!("source/{name}")), "bytes": bytes, "rule": rule});
    let source = json!({"path": home.path("source"), "bytes": 905, "rule": null});
    assert_eq!(
        preview["folders"],
        json!([source, part("photos", 900, None), part("photos/2026", 700, None)])
    );
    let excluded = [
        ("f", 5_000, "--exclude-larger-than"),
        ("old", 100, "the pattern old"),
        ("e.iso", 50, "the pattern *.iso"),
    ];
    assert_eq!(preview["excluded"], json!(excluded.map(|(name, bytes, rule)| part(name, bytes, Some(rule)))));
    assert!(!home.path(JOBS).exists());

    home.ok(&job);
    assert_eq!(home.json(&["schedule", "--dry-run"]), preview);
    let run = home.json(&["schedule", "run"]);
    assert_eq!([&run["files"], &run["bytes"]], [&preview["files"], &preview["bytes"]]);

    let file = format!("latest:{}", home.path("source/photos/b").display());
    failed(home.run(&["restore", &file, "--target", "copy.txt"]), 0, "inside the directory copy.txt");
}

#[test]
#[ignore = "slow"]
fn a_line_for_another_program_is_named_when_the_job_is_saved() {
    let home = Home::set_up(&STORES);
    home.write("list", "*.tmp\n*.iso # large\n");
    failed(
        home.run(&["schedule", "source", "--exclude-file", "list"]),
        0,
        "*.iso # large is taken literally",
    );
    home.write("source/build/a", "a");
    // The second pattern also matches the source itself, which is never excluded.
    let preview = home.run(&["schedule", "source", "-e", "./build", "-e", "source", "--dry-run"]);
    assert!(String::from_utf8_lossy(&preview.stdout).contains("(the pattern build)"));
    failed(preview, 0, "./build matches at any depth");
}
