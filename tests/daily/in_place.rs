//! A restore over existing files destroys nothing that no snapshot has, and exposes nothing.

use crate::client::console::Console;
use crate::harness::home::{Home, STORES};
use crate::harness::runner::failed;
use crate::harness::{json_line, wait_for};
use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::time::SystemTime;

/// Restores `source` of the latest snapshot into a directory. Returns the new paths of what was set aside.
#[track_caller]
fn restore(home: &Home, target: &str, flags: &[&str]) -> Vec<String> {
    let spec = format!("latest:{}", home.path("source").display());
    let printed = home.ok(&[&["restore", "--json", &spec, "--target", target], flags].concat());
    let summary = json_line(&printed, "summary");
    summary["set_aside"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["kept_as"].as_str().unwrap().into())
        .collect()
}

fn read(home: &Home, name: &str) -> String {
    fs::read_to_string(home.path(name)).unwrap()
}

fn mode(home: &Home, name: &str) -> u32 {
    home.path(name).metadata().unwrap().mode() & 0o7777
}

fn set_mode(home: &Home, name: &str, mode: u32) {
    fs::set_permissions(home.path(name), Permissions::from_mode(mode)).unwrap();
}

fn set_mtime(home: &Home, name: &str, time: SystemTime) {
    File::open(home.path(name)).unwrap().set_modified(time).unwrap();
}

fn running_home() -> Home {
    let home = Home::set_up(&STORES);
    home.keep_running();
    home
}

#[test]
fn whatever_differs_is_set_aside_once() {
    let home = running_home();
    for name in ["edited", "first", "reset", "same", "touched", "type", "unpacked"] {
        home.write(&format!("source/{name}"), "saved");
    }
    fs::hard_link(home.path("source/first"), home.path("source/second")).unwrap();
    symlink("same", home.path("source/link")).unwrap();
    home.write("other/edited", "older than the backup");
    home.back_up();
    assert_eq!(restore(&home, "source", &[]), [""; 0]);
    assert_eq!(restore(&home, "other", &[]), [".farshore-newer/edited"]);

    let saved_at = home.path("source/reset").metadata().unwrap().modified().unwrap();
    for name in ["link", "second", "type"] {
        fs::remove_file(home.path("source").join(name)).unwrap();
    }
    let changed = ["edited", "link", "reset", "second", "unpacked"];
    changed.iter().for_each(|name| home.write(&format!("source/{name}"), "newer"));
    symlink("elsewhere", home.path("source/type")).unwrap();
    set_mtime(&home, "source/reset", saved_at);
    set_mtime(&home, "source/unpacked", SystemTime::UNIX_EPOCH);
    home.write("source/touched", "saved");
    let planned = restore(&home, "source", &["--dry-run"]);
    assert!(
        planned.len() == changed.len() + 1 && !home.path("source/.farshore-newer").exists(),
        "{planned:?}"
    );
    assert_eq!(restore(&home, "source", &[]), planned);
    for name in changed {
        assert_eq!(read(&home, &format!("source/{name}")), "saved");
        assert_eq!(read(&home, &format!("source/.farshore-newer/{name}")), "newer");
    }
    assert!(home.path("source/.farshore-newer/type").is_symlink());
    assert_eq!(mode(&home, "source/.farshore-newer"), 0o700);
    assert_eq!(restore(&home, "source", &["--delete"]), [""; 0]);

    // The snapshot now has the first name in that directory, although the target does not.
    home.back_up();
    fs::remove_dir_all(home.path("source/.farshore-newer")).unwrap();
    home.write("source/edited", "newest");
    let inode = home.path("source/edited").metadata().unwrap().ino();
    assert_eq!(restore(&home, "source", &["--in-place"]), [".farshore-newer/2-edited"]);
    assert_eq!(read(&home, "source/.farshore-newer/2-edited"), "newest");
    assert_eq!(home.path("source/edited").metadata().unwrap().ino(), inode);
}

#[test]
fn quiet_hides_neither_a_gap_nor_what_was_set_aside() {
    let home = running_home();
    home.write("source/file", "saved");
    failed(home.run(&["backup", "source", "absent"]), 3, "absent");
    failed(home.run(&["dump", "--quiet", "latest", "/", "--target", "all.tar"]), 3, "a gap in snapshot");
    failed(home.run(&["restore", "--quiet", "latest", "--target", "all"]), 3, "a gap in snapshot");
    home.write("source/file", "newer");
    let spec = format!("latest:{}", home.path("source").display());
    failed(home.run(&["restore", "--quiet", &spec, "--target", "source"]), 0, ".farshore-newer");
}

#[test]
fn a_dump_does_not_replace_the_file_that_was_saved() {
    let home = running_home();
    home.write("source/file", "saved");
    home.ok(&["backup", "source"]);
    home.write("source/file", "newer");
    let spec = format!("latest:{}", home.path("source").display());
    failed(home.run(&["dump", &spec, "file", "--target", "source/file"]), 1, "may have changed");
    assert_eq!(read(&home, "source/file"), "newer");
}

#[test]
fn delete_destroys_only_what_an_earlier_snapshot_has() {
    let home = running_home();
    let left_out = ["by.pattern", "ignored", "large", "marked/file", "old/by.pattern"];
    home.write("source/.gitignore", "ignored");
    for name in ["changes", "dropped/file", "file", "dir/file"] {
        home.write(&format!("source/{name}"), "first");
    }
    home.back_up();
    restore(&home, "mirror", &[]);
    fs::remove_dir_all(home.path("source/dropped")).unwrap();
    home.write("source/changes", "second");
    left_out.iter().for_each(|name| home.write(&format!("source/{name}"), "mine"));
    home.write("source/large", [0; 2_000]);
    home.write("source/marked/.skip", "");
    let rules =
        ["--exclude=*.pattern", "--git-ignore", "--exclude-larger-than=1K", "--exclude-if-present=.skip"];
    home.ok(&[&["backup", "source"], &rules[..]].concat());
    assert_eq!(restore(&home, "mirror", &["--delete"]), [""; 0]);
    assert!(read(&home, "mirror/changes") == "second" && !home.path("mirror/dropped").exists());

    fs::remove_file(home.path("source/file")).unwrap();
    fs::remove_dir_all(home.path("source/dir")).unwrap();
    let new = ["dir", "file/inner", "new/deep/work"];
    new.iter().for_each(|name| home.write(&format!("source/{name}"), "new"));
    home.write("source/.farshore-begun-0.tmp", "half");
    let planned = restore(&home, "source", &["--delete", "--dry-run"]);
    assert_eq!(planned, ["dir", "file", "new"].map(|name| format!(".farshore-newer/{name}")));
    assert_eq!(restore(&home, "source", &["--delete"]), planned);
    assert!(!home.path("source/new").exists() && !home.path("source/.farshore-begun-0.tmp").exists());
    home.write("source/junk", "junk");
    assert_eq!(restore(&home, "source", &["--delete", "--overwrite=always"]), [""; 0]);
    assert!(!home.path("source/junk").exists() && read(&home, "source/dir/file") == "first");
    new.iter().for_each(|name| assert_eq!(read(&home, &format!("source/.farshore-newer/{name}")), "new"));
    left_out.iter().for_each(|name| assert!(home.path("source").join(name).exists(), "{name}"));
}

#[test]
fn later_journals_leave_with_their_database() {
    let home = running_home();
    home.write("source/app.db", "SQLite format 3\0");
    ["source/travel", "source/live.db", "source/live.db-wal"]
        .iter()
        .for_each(|name| home.write(name, "saved"));
    home.back_up();
    home.write("source/travel-journal", "day one");
    home.write("source/app.db-journal", "later");
    assert_eq!(restore(&home, "source", &["--overwrite=never"]), [""; 0]);
    assert_eq!(restore(&home, "source", &[]), [".farshore-newer/app.db-journal"]);
    assert_eq!(restore(&home, "source", &["--include=/live.db"]), [""; 0]);

    let family = ["app.db", "app.db-shm", "app.db-wal"];
    family.iter().for_each(|name| home.write(&format!("source/{name}"), "later"));
    let aside = family.map(|name| format!(".farshore-newer/2-{name}"));
    assert_eq!(restore(&home, "source", &["--include=/app.db"]), aside);
    assert!(!home.path("source/app.db-wal").exists());

    home.write("source/live.db-wal", "later");
    let one_file = format!("latest:{}", home.path("source/live.db").display());
    assert!(
        home.text(&["restore", &one_file, "--target=source"]).contains("as: .farshore-newer/live.db-wal")
    );
    assert!(!home.path("source/live.db-wal").exists() && home.path("source/travel-journal").exists());
}

#[test]
fn nothing_becomes_less_private() {
    let home = running_home();
    let saved =
        [("source", 0o755), ("source/dir", 0o755), ("source/dir/same", 0o644), ("source/edited", 0o644)];
    ["source/dir/same", "source/edited"].iter().for_each(|name| home.write(name, "saved"));
    saved.iter().for_each(|(name, mode)| set_mode(&home, name, *mode));
    home.back_up();
    home.write("source/edited", "secret");
    let spec = format!("latest:{}", home.path("source").display());
    saved.iter().for_each(|(name, mode)| set_mode(&home, name, mode & 0o700));
    assert!(
        home.text(&["restore", &spec, "--target=source", "--dry-run"])
            .contains("more private than in the snapshot (3)")
    );
    for flags in [&["--overwrite=never"][..], &[]] {
        restore(&home, "source", flags);
        saved.iter().for_each(|(name, saved)| assert_eq!(mode(&home, name), saved & 0o700, "{name}"));
    }
    assert_eq!(mode(&home, "source/.farshore-newer/edited"), 0o600);
    restore(&home, "source", &["--overwrite=always"]);
    saved[1..].iter().for_each(|(name, saved)| assert_eq!(mode(&home, name), *saved, "{name}"));

    fs::create_dir(home.path("private")).unwrap();
    set_mode(&home, "private", 0o700);
    restore(&home, "private", &[]);
    assert_eq!([mode(&home, "private"), mode(&home, "private/dir")], [0o700, 0o755]);

    home.ok(&["backup", "--stdin-from-command", "--stdin-filename=roles.sql", "--", "echo", "secret"]);
    home.ok(&["restore", "latest", "--target=dump"]);
    assert_eq!(mode(&home, "dump/roles.sql"), 0o600);
}

#[test]
fn a_selection_is_neither_widened_nor_missed_in_silence() {
    let home = running_home();
    home.write("source/empty", "");
    symlink("file", home.path("source/link")).unwrap();
    home.back_up();
    for which in ["latest", "--all"] {
        home.fails(
            &["restore", which, "--target=some", "--include=absent"],
            1,
            "nothing in the snapshot matches",
        );
        home.fails(
            &["restore", which, "--target=some", "--include=file", "--include=absent"],
            1,
            "was selected",
        );
        home.fails(
            &["restore", which, "--target=some", "--include=file", "--include=*.jpg"],
            0,
            "pattern *.jpg",
        );
    }

    let console = Console::of_command(&mut home.command());
    let source = home.path("source").display().to_string();
    for selection in [format!("path={source}/absent&picked=1"), format!("path={source}&only=file/absent")] {
        let form = format!("{selection}&target={source}");
        assert!(console.get(&format!("restore?{form}")).contains("has no"), "{form}");
        assert!(console.post("restore", &form).starts_with("HTTP/1.1 404"), "{form}");
    }
    let form = format!("path={source}&target={source}");
    assert!(console.get(&format!("restore?{form}")).contains("No file would be overwritten"));
    home.write("source/file", "saved after the preview");
    assert!(console.post("restore", &form).contains("outdated=1"));
    let preview = console.get(&format!("restore?{form}"));
    assert!(
        preview.contains("1 existing file would") && preview.contains(".farshore-newer/file"),
        "{preview}"
    );
    let digest = preview.split("replaced=").nth(1).unwrap().split('&').next().unwrap();
    assert!(console.post("restore", &format!("{form}&replaced={digest}")).contains("task?id=1"));
    wait_for("the restore is complete", || console.get("task?id=1").contains("is complete"));
    assert!(console.get("task?id=1").contains(".farshore-newer/file"));
    assert_eq!(read(&home, "source/.farshore-newer/file"), "saved after the preview");
}
