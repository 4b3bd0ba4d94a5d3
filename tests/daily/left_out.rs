//! What the commands say and do when files are left out, or are about to be replaced.

use crate::harness::home::{Home, STORES};
use crate::harness::runner::{failed, passed};
use farshore_client::testing::skip;
use std::fs;
use std::process::Command;

fn snapshots(home: &Home) -> usize {
    home.json(&["snapshots"]).as_array().unwrap().len()
}

#[test]
#[ignore = "slow"]
fn a_change_of_the_job_says_what_it_adds_and_a_change_of_its_exclude_file_is_reported() {
    let home = Home::set_up(&STORES);
    ["source/private/diary", "source/old/letter", "source/tax/form"]
        .iter()
        .for_each(|name| home.write(name, "x"));
    home.write("excludes", "*.tmp");
    home.ok(&["schedule", "source", "--no-timer", "--exclude=private", "--exclude-file=excludes"]);
    home.ok(&["schedule", "run"]);
    let said = home.ok(&["schedule", "--name=source", "--no-timer", "--exclude=old"]);
    assert!(said.contains("no longer excluded: private"), "{said}");
    assert!(home.ok(&["schedule", "run"]).contains("1 file left"));
    home.ok(&["restore", "--all", "--target=back"]);
    home.write("excludes", "tax");
    assert!(home.text(&["schedule", "run"]).contains("source/tax is no longer saved (an exclude file"));
    assert_eq!(home.results("source"), ["good", "good", "incomplete"]);
}

#[test]
#[ignore = "slow"]
fn the_files_of_a_swapped_disk_are_kept_and_a_missing_disk_is_a_question() {
    let home = Home::set_up(&STORES);
    let run_with = |disk: &str, script: &str| {
        let mut command = home.enter(Command::new("unshare"));
        let script = format!("mount --bind {disk} source/photos && {script}");
        command.args(["--map-current-user", "--keep-caps", "--mount", "sh", "-c", &script]);
        command.arg(env!("CARGO_BIN_EXE_farshore")).output()
    };
    ["disk/wedding", "disk/cat", "other/cat", "other/dog", "source/photos/hidden"]
        .iter()
        .for_each(|name| home.write(name, name));
    if !run_with("disk", "true").is_ok_and(|output| output.status.success()) {
        return skip("no user namespaces");
    }
    home.ok(&["schedule", "source", "--no-timer", "--keep-last=1"]);
    for disk in ["disk", "other", "other"] {
        passed(run_with(disk, "\"$0\" schedule run").unwrap());
        home.wait_until_stopped();
    }
    assert!(home.ok(&["find", "--deleted"]).contains("photos/wedding"));
    assert!(home.text(&["schedule", "run"]).contains("photos is no longer saved (nothing is mounted there)"));
    assert_eq!(home.results("source"), ["good", "good", "good", "incomplete"]);
}

#[test]
#[ignore = "slow"]
fn a_new_job_with_the_name_of_a_removed_one_expires_only_its_own_snapshots() {
    let home = Home::set_up(&STORES);
    ["old/data/file", "new/data/file"].iter().for_each(|name| home.write(name, "x"));
    for (path, keep) in [("old/data", "--keep-last=9"), ("new/data", "--keep-last=1")] {
        home.ok(&["schedule", path, "--no-timer", keep]);
        (0..3).for_each(|_| _ = home.ok(&["schedule", "run", "data"]));
        home.ok(&["schedule", "remove", "data"]);
    }
    assert_eq!(snapshots(&home), 3 + 1);
}

#[test]
#[ignore = "slow"]
fn a_recovery_notices_surviving_files_and_a_restore_keeps_the_newer_ones() {
    let home = Home::set_up(&STORES);
    ["source/thesis", "source/touched"].iter().for_each(|name| home.write(name, "chapter 1"));
    home.ok(&["schedule", "source", "--no-timer"]);
    home.ok(&["schedule", "run"]);
    home.write("source/thesis", "chapter 2");
    home.write("source/touched", "chapter 1");
    fs::remove_file(home.path(".config/farshore/agent.toml")).unwrap();
    fs::remove_dir_all(home.path(".local/state")).unwrap();
    let said = home.text(&["schedule", "recover", "--no-timer", "--yes"]);
    assert!(said.contains("its files have survived") && !said.contains("Next:"), "{said}");

    let read = |name: &str| fs::read_to_string(home.path(name)).ok();
    assert!(home.text(&["restore", "--all", "--target=/"]).contains("newer than their backup (1)"));
    home.write("source/thesis", "chapter 3");
    home.ok(&["restore", "--all", "--target=/", "--in-place"]);
    let kept = ["thesis", ".farshore-newer/thesis", ".farshore-newer/2-thesis"]
        .map(|name| read(&format!("source/{name}")).unwrap());
    assert_eq!(kept, ["chapter 1", "chapter 2", "chapter 3"]);
    home.write("source/thesis", "chapter 4");
    home.ok(&["restore", "--all", "--target=/", "--overwrite=always"]);
    assert_eq!(fs::read_dir(home.path("source/.farshore-newer")).unwrap().count(), 2);
}

#[test]
#[ignore = "slow"]
fn delete_spares_what_the_same_exclude_has_left_out_of_the_backup() {
    let home = Home::set_up(&STORES);
    let source = home.path("source").display().to_string();
    for pattern in
        [&format!("{source}/private"), "source/private", "private", &format!("{source}/*/only-copy")]
    {
        home.write("source/private/only-copy", "x");
        home.ok(&["backup", &source, "--exclude", pattern]);
        home.write("source/extra", "x");
        home.ok(&[
            "restore",
            &format!("latest:{source}"),
            "--target",
            &source,
            "--delete",
            "--exclude",
            pattern,
        ]);
        assert!(
            home.path("source/private/only-copy").exists() && !home.path("source/extra").exists(),
            "{pattern}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_list_reaches_every_depth_and_a_restore_lists_what_it_cannot_account_for() {
    let home = Home::set_up(&STORES);
    ["source/top.odt", "source/a/plan.odt", "source/a/b/tax.odt"]
        .iter()
        .for_each(|name| home.write(name, "x"));
    home.write("list", format!("{}/**/*.odt", home.path("source").display()));
    home.ok(&["backup", "--files-from=list"]);
    assert_eq!(home.json(&["snapshots"])[0]["paths"].as_array().unwrap().len(), 3);

    home.back_up();
    home.ok(&["schedule", "source", "--no-timer", "--exclude=file"]);
    home.ok(&["schedule", "run"]);
    let output = home.run(&["restore", "--all", "--target=back"]);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    failed(output, 3, "left-out: ");
    let (_, advice) = said.lines().find_map(|line| line.split_once("to get that: farshore ")).unwrap();
    home.ok(&Vec::from_iter(advice.split(' ').map(|word| word.trim_matches('\''))));
    assert_eq!(fs::read_to_string(home.path("DIRECTORY/file")).unwrap(), "first");
}

#[test]
#[ignore = "slow"]
fn a_put_only_job_accounts_for_its_files_without_the_cache() {
    let home = Home::set_up(&STORES);
    home.write("source/thesis/text", "text");
    home.ok(&["key", "add", "--put-only", "--new-key-file=put.key"]);
    home.ok(&["schedule", "source", "--no-timer", "--git-ignore", "--key-file=put.key"]);
    home.ok(&["schedule", "run"]);
    home.write("source/.gitignore", "thesis");
    for _ in 0..2 {
        let _ = fs::remove_dir_all(home.path(".cache"));
        assert!(home.text(&["schedule", "run"]).contains("thesis is no longer saved"));
    }
}

#[test]
#[ignore = "slow"]
fn a_put_only_job_that_loses_its_list_keeps_the_snapshot_that_it_cannot_account_for() {
    let list = "jobs/agent/put-only";
    for (lost, is_told, remark) in [
        (&[list][..], true, "thesis"),
        (&[list, "jobs/agent/agent.json", "jobs/agent/runs"], false, "thesis"),
        (&[""], false, "another installation"),
    ] {
        let home = Home::set_up(&STORES);
        home.write("source/thesis/text", "text");
        home.ok(&["key", "add", "--put-only", "--new-key-file=put.key"]);
        home.ok(&["schedule", "source", "--no-timer", "--git-ignore", "--key-file=put.key"]);
        home.ok(&["schedule", "run"]);
        home.write("source/.gitignore", "thesis");
        assert!(home.text(&["schedule", "run"]).contains("no longer saved"));
        for path in lost.iter().map(|name| home.path(".local/state/farshore").join(name)) {
            fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).unwrap();
        }
        assert_eq!(home.text(&["schedule", "run"]).contains("may have left it unnoticed"), is_told);
        assert!(!home.text(&["schedule", "run"]).contains("incomplete"));
        home.ok(&["forget", "--keep-last=1"]);
        assert_eq!(snapshots(&home), 3, "{lost:?}");
        home.fails(&["restore", "--all", "--target=back"], 3, remark);
        let machine = home.json(&["snapshots"])[0]["hostname"].as_str().unwrap().to_owned();
        home.ok(&["schedule", "identity", "--same-as", &machine]);
    }
}

#[test]
#[ignore = "slow"]
fn a_newer_link_is_kept_too_and_delete_spares_what_was_kept() {
    let home = Home::set_up(&STORES);
    home.back_up();
    fs::remove_file(home.path("source/file")).unwrap();
    std::os::unix::fs::symlink("elsewhere", home.path("source/file")).unwrap();
    assert!(home.text(&["restore", "--all", "--target=/", "--dry-run"]).contains("(1) would be replaced"));
    home.ok(&["restore", "--all", "--target=/"]);
    home.ok(&["restore", "latest", "--target=/", "--delete"]);
    assert_eq!(fs::read_link(home.path("source/.farshore-newer/file")).unwrap().as_os_str(), "elsewhere");
    assert_eq!(fs::read_to_string(home.path("source/file")).unwrap(), "first");
}

#[test]
#[ignore = "slow"]
fn the_exclude_of_a_backup_keeps_its_folder_from_the_delete_of_a_restore() {
    let home = Home::set_up(&STORES);
    let [source, private] = ["source", "source/private"].map(|name| home.path(name).display().to_string());
    // In the second round, the pattern could also be meant from the restored folder on.
    for other in ["other".into(), format!("{source}/other")] {
        home.write(&format!("source/{other}"), "saved");
        home.write("source/private/only-copy", "kept");
        home.ok(&["backup", &source, "--exclude", &private]);
        home.write("source/stray", "deleted");
        home.ok(&[
            "restore",
            &format!("latest:{source}"),
            "--target",
            &source,
            "--delete",
            "--exclude",
            &private,
        ]);
        assert!(home.path("source/private/only-copy").exists() && !home.path("source/stray").exists());
    }
    for spelling in [home.path("copy/private").display().to_string(), "copy/private".into()] {
        home.write("copy/private/only-copy", "kept");
        home.ok(&[
            "restore",
            &format!("latest:{source}"),
            "--target=copy",
            "--delete",
            "--exclude",
            &spelling,
        ]);
        assert!(home.path("copy/private/only-copy").exists(), "{spelling}");
    }
}
