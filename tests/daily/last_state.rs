//! What `restore --all` gives and says in the cases that the model in `tests/life/` does not draw.

use crate::client::console::Console;
use crate::client::notifications::Receiver;
use crate::harness::home::{Home, STORES};
use crate::harness::runner::{failed, passed};
use crate::harness::{bad_machine, noise, succeed, temp_dir, tree_differences};
use farshore_client::retention::Keep;
use farshore_client::testing::skip;
use farshore_sdk::{Backup, CreateOptions, Embedded, MachineRestore};
use rustix::process::Signal;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Output};

fn restore_all(home: &Home, flags: &[&str]) -> Output {
    let _ = fs::remove_dir_all(home.path("back"));
    home.run(&[&["restore", "--all", "--target=back"], flags].concat())
}

fn back(home: &Home, name: &str) -> PathBuf {
    home.path(&format!("back{}", home.path(name).display()))
}

fn ids(home: &Home) -> Vec<String> {
    home.json(&["snapshots"])
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["id"].as_str().unwrap().into())
        .collect()
}

#[test]
#[ignore = "slow"]
fn a_collapse_is_told_at_once_and_is_not_restored_in_silence() {
    let home = Home::set_up(&STORES);
    let hook = Receiver::start();
    home.write("source/photo", noise("photo", 2 << 20));
    home.ok(&["schedule", "source", "--keep-last=1", &format!("--notify={}/json", hook.url)]);
    home.ok(&["schedule", "run"]);
    // Other paths and excludes do not hide it.
    fs::remove_file(home.path("source/photo")).unwrap();
    ["source/file", "other/file"].iter().for_each(|name| home.write(name, "x"));
    home.ok(&["schedule", "--name=source", "source", "other", "--exclude=*.tmp"]);
    home.ok(&["schedule", "run"]);
    assert_eq!(hook.changes("SOURCE_COLLAPSED").len(), 1);
    let collapsed = ids(&home).pop().unwrap();
    home.ok(&["schedule", "run"]);

    failed(restore_all(&home, &[]), 3, &format!("--before {}", &collapsed[..8]));
    assert!(back(&home, "other/file").exists() && back(&home, "source/photo").exists());
    passed(restore_all(&home, &["--before", &collapsed]));
    home.ok(&["tag", "--remove=farshore:collapsed", &collapsed]);
    passed(restore_all(&home, &[]));
    assert!(!home.json(&["status"]).to_string().contains("SOURCE_COLLAPSED"));
}

#[test]
#[ignore = "slow"]
fn what_exists_only_while_its_job_runs_comes_back() {
    let home = Home::set_up(&STORES);
    home.write("rows", "rows");
    failed(home.run(&["backup", "source", "tpyo"]), 3, "tpyo");
    let before = "--before=mkdir source/tmp && cp rows source/tmp/copy";
    home.ok(&["schedule", "source/tmp/copy", before, "--finally=rm -r source/tmp"]);
    home.ok(&["schedule", "--name=db", "--stdin-from-command", "--", "cat", "rows"]);
    home.ok(&["schedule", "source"]);
    ["copy", "db", "source"].iter().for_each(|job| _ = home.ok(&["schedule", "run", job]));
    home.ok(&["tag", "--set=kept", "--tag=job-copy"]);
    passed(restore_all(&home, &[]));
    assert_eq!(fs::read_to_string(back(&home, "source/tmp/copy")).unwrap(), "rows");
    failed(home.run(&["restore", "--all", "--target=back", "--overwrite=never"]), 3, "without comparing");

    home.write("rows", "");
    assert!(!home.run(&["schedule", "run", "db"]).status.success());
    failed(restore_all(&home, &[]), 3, "older: /stdin");
    assert_eq!(fs::read_to_string(home.path("back/stdin")).unwrap(), "rows");
    failed(restore_all(&home, &["--json"]), 3, r#""remark":{"is_fault":true,"kind":"older","path":"/stdin""#);
    failed(restore_all(&home, &["--include=*.typo"]), 1, "nothing in the snapshot matches");
    passed(restore_all(&home, &["--include=cop*"]));
    assert!(home.text(&["forget", "--keep-last=9", "--dry-run"]).contains("a backup has found that"));
}

#[test]
#[ignore = "slow"]
fn a_mount_that_went_with_its_parent_directory_is_a_gap() {
    let home = Home::set_up(&STORES);
    let mounted = |script: &str| {
        let script = format!("mount --bind disk source/media/usb && {script}");
        let mut command = home.enter(Command::new("unshare"));
        command.args(["--map-current-user", "--keep-caps", "--mount", "sh", "-c", &script]);
        command.arg(env!("CARGO_BIN_EXE_farshore")).output()
    };
    ["disk/photo", "source/media/usb/hidden"].iter().for_each(|name| home.write(name, "x"));
    if !mounted("true").is_ok_and(|output| output.status.success()) {
        return skip("no user namespaces");
    }
    home.ok(&["schedule", "source", "--keep-last=1"]);
    passed(mounted("\"$0\" schedule run").unwrap());
    home.wait_until_stopped();
    fs::remove_dir_all(home.path("source/media")).unwrap();
    home.ok(&["schedule", "run"]);
    assert_eq!(home.results("source"), ["good", "incomplete"]);
    failed(restore_all(&home, &[]), 3, "a mount or a source is missing");
    assert!(back(&home, "source/media/usb/photo").exists());
    // The disk is back, and the last snapshot does not speak for it.
    home.write("source/media/usb/photo", "x");
    failed(home.run(&["restore", "latest", "--target=/", "--delete"]), 3, "missing: ");
    assert!(home.path("source/media/usb/photo").exists());
}

#[test]
#[ignore = "slow"]
fn an_emptied_directory_of_a_list_is_a_gap() {
    for (line, others) in [("disk", 1), ("disk/*", 70)] {
        let home = Home::set_up(&STORES);
        home.write("disk/photo", "x");
        let others = format!("{}\n", home.path("source").display()).repeat(others);
        home.write("list", format!("{others}{}\n", home.path(line).display()));
        home.ok(&["schedule", "--name=listed", "--files-from=list", "--keep-last=1"]);
        home.ok(&["schedule", "run"]);
        fs::remove_file(home.path("disk/photo")).unwrap();
        failed(home.run(&["schedule", "run"]), 1, "had data and is empty now");
        failed(restore_all(&home, &[]), 3, &format!("older: {}", home.path("disk").display()));
        assert!(back(&home, "disk/photo").exists(), "{line}");
    }
}

#[test]
#[ignore = "slow"]
fn a_manual_backup_does_not_take_the_place_of_a_job() {
    let home = Home::set_up(&STORES);
    home.write("source/photo.jpg", "x");
    home.ok(&["schedule", "source"]);
    home.ok(&["schedule", "run"]);
    home.ok(&["backup", "source", "--exclude=*.jpg"]);
    home.ok(&["forget", "--keep-last=1"]);
    passed(restore_all(&home, &[]));
    assert!(back(&home, "source/photo.jpg").exists());
    home.ok(&["forget", &ids(&home)[0]]);
    assert!(home.text(&["status"]).contains("has no good snapshot left"));
}

#[test]
#[ignore = "slow"]
fn a_job_that_only_another_installation_has_run_is_missing() {
    let home = Home::set_up(&STORES);
    home.write("other/file", "x");
    for job in ["source", "other"] {
        home.ok(&["schedule", job]);
        home.ok(&["schedule", "run", job]);
    }
    fs::rename(home.path(".local/state"), home.path("old")).unwrap();
    succeed(home.enter(Command::new("cp")).args(["-a", "old", ".local/state"]));
    home.ok(&["schedule", "run", "source"]);
    let advice = home.text(&["restore", "--all", "--target=back"]);
    let newer = advice.split("the newer with --host ").nth(1).unwrap().split(',').next().unwrap();
    failed(restore_all(&home, &["--host", newer]), 3, "job other has no snapshot");
}

#[test]
#[ignore = "slow"]
fn an_old_image_is_suspect_until_the_user_answers() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--keep-last=1"]);
    for [from, to] in [[".local/state", "image"], ["image/.", ".local/state"]] {
        home.ok(&["schedule", "run"]);
        succeed(home.enter(Command::new("cp")).args(["-a", from, to]));
    }
    home.ok(&["schedule", "run"]);
    assert!(home.text(&["status"]).contains("--same-as"));
    failed(restore_all(&home, &[]), 3, "old image");
    home.ok(&["schedule", "identity", "--same-as", &farshore_client::local::host_name()]);
    home.ok(&["schedule", "run"]);
    assert!(!home.text(&["status"]).contains("--same-as"));
    passed(restore_all(&home, &[]));
}

#[test]
#[ignore = "slow"]
fn a_gap_is_shown_and_filled_and_foreign_entries_are_counted() {
    if rustix::process::geteuid().is_root() {
        return skip("root can read everything");
    }
    let home = Home::set_up(&STORES);
    let set_mode =
        |mode| fs::set_permissions(home.path("source/private"), Permissions::from_mode(mode)).unwrap();
    home.write("source/private/diary", "x");
    home.back_up();
    home.write("source/file", "second");
    set_mode(0);
    failed(home.run(&["backup", "source"]), 3, "private");
    set_mode(0o755);
    assert!(home.text(&["ls", "latest"]).contains("private could not be read"));
    let page = Console::of_command(&mut home.command())
        .get(&format!("files?path={}", home.path("source/private").display()));
    assert!(page.contains("could not be read") && !page.contains("is empty"), "{page}");

    failed(restore_all(&home, &[]), 3, "private: from snapshot");
    assert_eq!(tree_differences(&home.path("source"), &back(&home, "source")), "");
    fs::set_permissions(back(&home, "source/private"), Permissions::from_mode(0o755)).unwrap();
}

#[test]
#[ignore = "slow"]
fn a_file_whose_data_is_lost_comes_from_an_older_snapshot() {
    let home = Home::set_up(&STORES[..2]);
    let shards = || {
        home.stop_cluster(Signal::TERM);
        succeed(home.enter(Command::new("find")).args(["a", "b", "-type", "f", "-size", "+400k"]))
    };
    home.back_up();
    home.write("source/file", noise("file", 2 << 20));
    home.back_up();
    let of_file = shards();
    home.write("source/new", "new");
    home.back_up();
    shards();
    of_file.lines().for_each(|shard| fs::remove_file(home.path(shard)).unwrap());
    failed(restore_all(&home, &["--store=./a", "--store=./b"]), 1, "file: from snapshot");
    assert_eq!(
        ["source/file", "source/new"].map(|name| fs::read_to_string(back(&home, name)).unwrap()),
        ["first", "new"]
    );
}

#[test]
#[ignore = "slow"]
fn a_backup_is_no_longer_the_last_good_one_once_its_shards_are_found_missing() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source"]);
    home.ok(&["schedule", "run"]);
    let first = home.json(&["status"]);
    home.write("source/file", noise("file", 4 << 20));
    home.ok(&["schedule", "run"]);
    succeed(home.enter(Command::new("find")).args(["a", "b", "-type", "f", "-size", "+400k", "-delete"]));
    let dry_run = restore_all(&home, &["--dry-run"]);
    assert!(!home.run(&["check"]).status.success());
    let status = home.json(&["status"]);
    assert_eq!(status["last_backup"], first["last_backup"]);
    assert_eq!(status["machines"][0]["bytes"], first["machines"][0]["bytes"]);
    assert!(!dry_run.status.success(), "{dry_run:?}");
}

#[test]
#[ignore = "slow"]
fn a_copied_machine_keeps_the_snapshots_of_both_until_the_user_answers() {
    let home = Home::set_up(&STORES);
    home.ok(&["schedule", "source", "--keep-last=1"]);
    home.ok(&["schedule", "run"]);
    succeed(home.enter(Command::new("sh")).args(["-c", "mv .local/state old && cp -a old .local/state"]));
    assert!(home.text(&["schedule", "run"]).contains("--same-as"));
    assert_eq!(ids(&home).len(), 2);
    failed(restore_all(&home, &[]), 3, "another installation");

    home.ok(&["schedule", "identity", "--same-as", &farshore_client::local::host_name()]);
    home.ok(&["schedule", "rename", "source", "work"]);
    home.ok(&["schedule", "run", "work"]);
    assert_eq!((ids(&home).len(), home.results("work").len()), (1, 3));
    passed(restore_all(&home, &[]));

    home.ok(&["forget", "latest"]);
    assert!(home.text(&["status"]).contains("has no good snapshot left"));
    assert!(home.json(&["status"])["last_backup"].is_null());
    home.back_up();
    failed(restore_all(&home, &[]), 3, "job work were forgotten");
}

#[test]
#[ignore = "slow"]
fn a_restore_detaches_no_thread() {
    let home = Home::set_up(&STORES);
    home.back_up();
    home.wait_until_stopped();
    let mut command = home.command();
    command.env("LD_PRELOAD", bad_machine(&home.path("bin"))).env("BAD_DETACH", "1");
    passed(
        command.args(["--store=./a", "--store=./b", "restore", "--all", "--target=back"]).output().unwrap(),
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn a_program_restores_a_machine_and_applies_retention_in_one_call_each() {
    let work = temp_dir();
    let [state, a, b, source, target] =
        ["state", "a", "b", "source", "back"].map(|name| work.path().join(name));
    crate::harness::admit();
    let cluster = Embedded::at(state).store("a/x", a).store("b/x", b).start().await.unwrap();
    let repository = cluster.client().create("main", "a passphrase", CreateOptions::default()).await.unwrap();
    fs::create_dir_all(source.join("inner")).unwrap();
    ["kept", "inner/kept", "inner/deleted"]
        .iter()
        .for_each(|name| fs::write(source.join(name), name).unwrap());
    Backup::new(&repository, [&source]).run().await.unwrap();
    fs::remove_file(source.join("inner/deleted")).unwrap();
    for _ in 0..2 {
        Backup::new(&repository, [source.join("inner")]).run().await.unwrap();
    }

    let all = Default::default();
    let mistyped = Keep { tags: vec![vec!["nihgtly".into()]], ..Keep::default() };
    assert!(repository.apply_retention(&mistyped, &all).await.is_err());
    let last = Keep { policy: "last=1".parse().unwrap(), ..Keep::default() };
    assert_eq!(repository.apply_retention(&last, &all).await.unwrap().removed().len(), 1);
    assert_eq!(repository.snapshots(&all).await.unwrap().len(), 2);

    tokio::spawn(MachineRestore::new(&repository, &target).run()).await.unwrap().unwrap();
    assert_eq!(tree_differences(&source, &target.join(source.strip_prefix("/").unwrap())), "");
    Backup::new(&repository, [&source]).tag("farshore:failed").run().await.unwrap();
    assert!(MachineRestore::new(&repository, &target).run().await.is_err());
    cluster.stop().await;
}
