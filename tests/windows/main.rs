//! The conformance suite, and what only Windows has. `check.py` leaves out the `native_` tests under Wine.
#![expect(clippy::disallowed_methods, reason = "tests use the real machine")]

#[path = "../conformance.rs"]
mod conformance;

use conformance::{AWKWARD, Tree, assert_not_followed, meta, path};
use farshore_client::files::{FileKind, Source, Target, WriteMode};
use farshore_core::os;
use std::fs::{self, File, FileTimes};
use std::os::windows::fs::{FileTimesExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

const READ_ONLY_HIDDEN_SYSTEM: u32 = 7;
const OFFLINE: u32 = 0x1000;

/// `cmd` takes no verbatim directory.
fn cmd(tree: &Tree, line: &str) -> String {
    let output = os::shell(line).current_dir(os::local_path(&tree.stored(""))).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into()
}

#[test]
fn drives_and_shares_have_stored_paths() {
    for (typed, stored, local) in [
        (r"c:\a/b", "/C/a/b", r"C:\a\b"),
        (r"\\?\D:\a.", "/D/a.", r"D:\a."),
        ("E:", "/E", r"E:\"),
        (r"\\NAS\Photos\A", "/UNC/nas/photos/A", r"\\nas\photos\A"),
        (r"\\?\UNC\nas\photos", "/UNC/nas/photos", r"\\nas\photos"),
        (r"a\b", "a/b", r"a\b"),
        (r"/home/a\b", r"/home/a\b", r"/home/a\b"),
    ] {
        assert_eq!(os::stored_path(Path::new(typed)), stored.as_bytes());
        assert_eq!(os::local_path(stored.as_bytes()).as_os_str(), local);
    }
    assert_eq!(os::win32::verbatim(r"C:\a/b.\..\c:d".as_ref()).unwrap().as_os_str(), r"\\?\C:\a\c:d");
}

#[test]
fn every_unit_of_a_name_survives_as_bytes() {
    use std::os::windows::ffi::OsStringExt;
    for unit in 0..=u16::MAX {
        let name = std::ffi::OsString::from_wide(&[0xd800, unit, 0x61, unit]);
        assert_eq!(os::from_bytes(name.as_encoded_bytes()).as_os_str(), name);
    }
    assert_eq!(std::ffi::OsString::from_wide(&[0xd800]).as_encoded_bytes(), b"\xed\xa0\x80");
    assert_eq!(os::from_bytes(b"\xed\xa0").as_os_str(), "\u{fffd}\u{fffd}");
}

#[tokio::test]
async fn a_substitute_is_listed_once_and_replaces_no_entry_of_its_name() {
    let mut first = Tree::new().await;
    for name in AWKWARD {
        first.write(name, name, meta(0o600)).await;
    }
    let notices = first.target.take_notices();
    first.reopen(WriteMode::default()).await;
    let mut substitutes = first.names().await;
    substitutes.retain(|name| !AWKWARD.contains(&&name[..]));
    assert_eq!(notices.len(), substitutes.len());
    let mut all = Vec::from_iter(substitutes.iter().map(Vec::as_slice).chain(AWKWARD));
    for _ in 0..2 {
        let tree = Tree::new().await;
        for name in &all {
            tree.write(name, name, meta(0o600)).await;
        }
        assert_eq!(tree.dir.read_dir().unwrap().count(), all.len());
        all.reverse();
    }
}

#[tokio::test]
async fn a_locked_file_is_listed_but_not_read() {
    let tree = Tree::new().await;
    fs::write(tree.dir.join("mail"), "x").unwrap();
    let _lock = File::options().write(true).share_mode(0).open(tree.dir.join("mail")).unwrap();
    assert_eq!(tree.stat("mail").await.kind, FileKind::File { size: 1 });
    let error = tree.source.open(&tree.stored("mail"), 9).await.err().unwrap();
    assert_eq!(error.to_string(), "another program has locked it");
}

#[test]
#[ignore = "it locks the files in its input for check.py, until that ends"]
fn hold_locks() {
    let mut lines = std::io::stdin().lines().map(Result::unwrap);
    let lock = |path| File::options().read(true).share_mode(0).open(path).unwrap();
    let _locks = Vec::from_iter(lines.by_ref().take_while(|line| !line.is_empty()).map(lock));
    println!("all are locked");
    assert_eq!(lines.next(), None);
}

/// Saves the attributes of `old`, and restores them as `new`.
async fn copy_meta(tree: &Tree) -> fs::Metadata {
    tree.write("new", b"", tree.stat("old").await.meta).await;
    tree.dir.join("new").metadata().unwrap()
}

#[tokio::test]
async fn attributes_come_back() {
    let tree = Tree::new().await;
    let old = File::create(tree.dir.join("old")).unwrap();
    let mut info = os::win32::basic_info(&old).unwrap();
    info.FileAttributes = READ_ONLY_HIDDEN_SYSTEM;
    os::win32::set_basic_info(&old, info).unwrap();
    assert_eq!(copy_meta(&tree).await.file_attributes() & READ_ONLY_HIDDEN_SYSTEM, READ_ONLY_HIDDEN_SYSTEM);
    tree.target.remove(&path("new")).await.unwrap();
}

#[tokio::test]
async fn native_time_of_creation_comes_back() {
    let tree = Tree::new().await;
    let created = UNIX_EPOCH + Duration::from_secs(86_400);
    File::create(tree.dir.join("old")).unwrap().set_times(FileTimes::new().set_created(created)).unwrap();
    assert_eq!(copy_meta(&tree).await.created().unwrap(), created);
}

#[tokio::test]
async fn native_junctions_are_not_followed() {
    let tree = Tree::new().await;
    cmd(&tree, "mkdir dir && mklink /j link dir");
    assert_eq!(tree.stat("link").await.kind, FileKind::Symlink { target: tree.stored("dir") });
    assert_not_followed(&tree).await;
}

#[tokio::test]
async fn native_placeholders_are_not_read() {
    let tree = Tree::new().await;
    File::options().write(true).create_new(true).attributes(OFFLINE).open(tree.dir.join("file")).unwrap();
    assert!(tree.source.open(&tree.stored("file"), 9).await.err().unwrap().to_string().contains("cloud"));
}

#[tokio::test]
async fn native_private_files_name_one_user() {
    let tree = Tree::new().await;
    os::create_private(&tree.dir.join("key"), true).unwrap();
    os::create_private_dir(&tree.dir.join("dir")).unwrap();
    fs::write(tree.dir.join("dir/log"), "").unwrap();
    for name in ["key", r"dir\log"] {
        let list = cmd(&tree, &format!("icacls {name}"));
        assert!(list.matches(":(").count() == 1 && list.contains(&os::user_name()), "{list}");
    }
}
