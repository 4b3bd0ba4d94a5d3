//! Tests of `RealTarget` on the local file system.

use super::file::begun_name;
use super::*;
use bytes::Bytes;
use std::os::unix::fs::PermissionsExt;

/// A user with write access to an existing directory can replace a new special file with a link.
#[tokio::test]
async fn attributes_of_special_files_do_not_follow_a_link() {
    let dir = tempfile::tempdir().unwrap();
    let victim = dir.path().join("victim");
    std::fs::write(&victim, b"").unwrap();
    std::fs::set_permissions(&victim, std::fs::Permissions::from_mode(0o600)).unwrap();
    std::os::unix::fs::symlink("victim", dir.path().join("pipe")).unwrap();
    let target = RealTarget::open(&crate::testing::host(), dir.path(), WriteMode::default()).await.unwrap();
    let meta = Meta { mode: 0o666, ..Meta::default() };
    let kept = target.root.link_meta(target.root.fd.as_fd(), "pipe", &meta, true);
    assert_eq!(std::fs::metadata(&victim).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!kept.lost.is_empty());
}

/// Removing a tree with read-only directories must not require root.
#[tokio::test]
async fn a_read_only_tree_is_removed_by_its_owner() {
    let dir = tempfile::tempdir().unwrap();
    let inner = dir.path().join("tree/inner");
    std::fs::create_dir_all(&inner).unwrap();
    std::fs::write(inner.join("file"), b"").unwrap();
    for path in [inner, dir.path().join("tree")] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o500)).unwrap();
    }
    let target = target(dir.path(), WriteMode::default()).await;
    target.remove(&RelPath::root().join(b"tree").unwrap()).await.unwrap();
    assert!(names_in(dir.path()).is_empty());
}

/// A restore may leave a read-only directory. Restoring into it again must not require root.
#[tokio::test]
async fn a_directory_that_is_closed_to_its_owner_is_restored_into_again() {
    let dir = tempfile::tempdir().unwrap();
    let inner = dir.path().join("closed");
    std::fs::create_dir(&inner).unwrap();
    std::fs::set_permissions(&inner, std::fs::Permissions::from_mode(0o500)).unwrap();
    let target = target(dir.path(), WriteMode::default()).await;
    let path = RelPath::root().join(b"closed").unwrap();
    target.make_dir(&path).await.unwrap();
    assert_eq!(std::fs::metadata(&inner).unwrap().permissions().mode() & 0o777, 0o700);
    let file = target.begin_file(&path.join(b"file").unwrap(), 0).await.unwrap();
    file.finish(&Meta::default()).await.unwrap();
    assert_eq!(names_in(&inner), [b"file"]);
}

/// A user with write access to a directory can hard-link a file there in order to gain access to
/// it.
#[tokio::test]
async fn what_has_names_elsewhere_keeps_its_attributes() {
    let dir = tempfile::tempdir().unwrap();
    let secret = dir.path().join("secret");
    let file = dir.path().join("file");
    std::fs::write(&secret, b"").unwrap();
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)).unwrap();
    std::fs::hard_link(&secret, &file).unwrap();
    let target = target(dir.path(), WriteMode::default()).await;
    let path = RelPath::root().join(b"file").unwrap();
    for nlink in [1, 2] {
        let meta = Meta { mode: 0o644, nlink, ..Meta::default() };
        assert!(target.set_file_meta(&path, &meta).await.is_err());
    }
    assert_eq!(std::fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o600);
}

/// A hard link across file systems must not leave the path missing.
#[tokio::test]
async fn a_hard_link_across_file_systems_becomes_a_copy() {
    let here = tempfile::tempdir().unwrap();
    let device = |dir: &tempfile::TempDir| fs::stat(dir.path()).unwrap().st_dev;
    let there = tempfile::tempdir_in("/dev/shm").ok().filter(|there| device(there) != device(&here));
    let Some(there) = there else { return crate::testing::skip("/dev/shm is no other file system") };
    std::fs::write(here.path().join("first"), b"its bytes").unwrap();
    let at = |path: &Path| RelPath::from_path(path.as_os_str().as_bytes()).unwrap();
    let first = here.path().join("first");
    let second = there.path().join("second");
    let target = target(Path::new("/"), WriteMode::default()).await;
    let meta = Meta { mode: 0o600, ..Meta::default() };
    let kept = target.hard_link(&at(&first), &at(&second), &meta).await.unwrap();
    assert!(kept.lost.iter().any(|lost| lost.contains("it is a copy")), "{:?}", kept.lost);
    assert_eq!(std::fs::read(second).unwrap(), b"its bytes");
}

async fn target(dir: &Path, how: WriteMode) -> RealTarget {
    RealTarget::open(&crate::testing::host(), dir, how).await.unwrap()
}

fn names_in(dir: &Path) -> Vec<Vec<u8>> {
    names(std::fs::File::open(dir).unwrap()).unwrap()
}

/// The default mode is 0, which only root can read.
fn readable() -> Meta {
    Meta { mode: 0o600, ..Meta::default() }
}

/// A sparse restore must write zeros over the stale bytes of an unfinished file from another
/// snapshot.
#[tokio::test]
async fn nothing_stays_of_what_another_snapshot_had_there() {
    let dir = tempfile::tempdir().unwrap();
    let target =
        target(dir.path(), WriteMode { sparse: true, keep_begun: true, ..WriteMode::default() }).await;
    let path = RelPath::root().join(b"file").unwrap();
    let mut first = target.begin_file(&path, 100_000).await.unwrap();
    first.write(vec![(0, vec![7; 100_000].into())]).await.unwrap();
    drop(first);
    let mut next = target.begun_file(&path, 50_000).await.unwrap().unwrap();
    assert!(next.read_back().is_some());
    next.write(vec![(0, vec![0; 50_000].into())]).await.unwrap();
    next.finish(&readable()).await.unwrap();
    assert!(std::fs::read(dir.path().join("file")).unwrap() == vec![0; 50_000]);
    assert_eq!(names_in(dir.path()), [b"file"]);
}

#[tokio::test]
async fn two_restores_of_one_file_do_not_meet_and_what_was_left_is_cleared() {
    let dir = tempfile::tempdir().unwrap();
    let one = target(dir.path(), WriteMode::default()).await;
    let other = target(dir.path(), WriteMode::default()).await;
    let path = RelPath::root().join(b"file").unwrap();
    // The leftover of a killed process.
    std::fs::write(dir.path().join(begun_name(b"file")), b"half").unwrap();
    let mut first = one.begin_file(&path, 3).await.unwrap();
    assert!(other.begun_file(&path, 3).await.unwrap().is_none(), "it is being written");
    let mut second = other.begin_file(&path, 3).await.unwrap();
    first.write(vec![(0, Bytes::from_static(b"one"))]).await.unwrap();
    second.write(vec![(0, Bytes::from_static(b"two"))]).await.unwrap();
    first.finish(&readable()).await.unwrap();
    assert_eq!(std::fs::read(dir.path().join("file")).unwrap(), b"one");
    second.finish(&readable()).await.unwrap();
    assert_eq!(std::fs::read(dir.path().join("file")).unwrap(), b"two");
    assert_eq!(names_in(dir.path()), [b"file"]);
}

/// On a case-insensitive file system, a file must not silently replace one that differs only in
/// case.
#[tokio::test]
async fn nothing_takes_the_place_of_what_differs_in_case_only() {
    let dir = tempfile::tempdir().unwrap();
    let at = |path: &str| RelPath::from_path(path.as_bytes()).unwrap();
    for folds in [false, true] {
        let target = target(dir.path(), WriteMode::default()).await;
        if folds {
            assert!(target.root.claimed.set(Some(Mutex::default())).is_ok(), "simulate case insensitivity");
        }
        for (name, first) in [("File", true), ("file", false), ("File", true)] {
            assert_eq!(target.begin_file(&at(name), 0).await.is_ok(), first || !folds, "{name}");
        }
        for (name, first) in [("Docs", true), ("docs", false)] {
            assert_eq!(target.make_dir(&at(name)).await.is_ok(), first || !folds, "{name}");
            assert_eq!(target.names(&at(name)).await.is_ok(), first || !folds, "{name}");
            // `--delete` removes an entry of the wrong type, so the colliding entry must not be
            // visible.
            assert_eq!(target.look(&[at(name)]).await[0].is_ok(), first || !folds, "{name}");
        }
    }
    assert_eq!(names_in(dir.path()), [b"Docs", b"docs"]);
}

#[tokio::test]
async fn another_users_unfinished_file_is_not_resumed() {
    let dir = tempfile::tempdir().unwrap();
    let planted = dir.path().join(begun_name(b"file"));
    std::fs::write(&planted, b"half").unwrap();
    if std::os::unix::fs::chown(&planted, Some(1), None).is_err() {
        return crate::testing::skip("only root can change file owners");
    }
    let target = target(dir.path(), WriteMode::default()).await;
    assert!(target.begun_file(&RelPath::root().join(b"file").unwrap(), 4).await.unwrap().is_none());
}

#[tokio::test]
async fn owners_are_found_by_their_names_if_there_are_such() {
    if !rustix::process::geteuid().is_root() {
        return crate::testing::skip("only root can change file owners");
    }
    let dir = tempfile::tempdir().unwrap();
    let path = RelPath::root().join(b"file").unwrap();
    let free = 54_321;
    for (name, owners_by_number, owner) in
        [("root", true, free), ("root", false, 0), ("no such user", false, free)]
    {
        let target = target(dir.path(), WriteMode { owners_by_number, ..WriteMode::default() }).await;
        let meta = Meta { uid: free, gid: free, user: name.into(), group: name.into(), ..Meta::default() };
        target.begin_file(&path, 0).await.unwrap().finish(&meta).await.unwrap();
        let found = fs::stat(dir.path().join("file")).unwrap();
        assert_eq!((found.st_uid, found.st_gid), (owner, owner), "{name} {owners_by_number}");
    }
}

/// Resuming a restore over a file with mode 000 must not require root.
#[tokio::test]
async fn a_file_that_its_owner_may_not_read_is_opened_for_its_attributes() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("shadow");
    let path = RelPath::root().join(b"shadow").unwrap();
    std::fs::write(&file, b"").unwrap();
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o000)).unwrap();
    // Call the fallback directly, because root is never refused.
    target(dir.path(), WriteMode::default()).await.root.open_unreadable(&path).unwrap();
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o400);
}

/// A user's restore to `/` passes through `/home`, whose times only root can set.
#[tokio::test]
async fn a_foreign_directory_is_reported_only_if_its_mode_or_owner_differs() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    if std::os::unix::fs::chown(dir.path(), Some(1), Some(1)).is_err() {
        return crate::testing::skip("only root can give a directory away");
    }
    let mut target = target(dir.path(), WriteMode::default()).await;
    Arc::get_mut(&mut target.root).unwrap().privileged = false;
    for (mode, uid, is_harmless) in [(0o755, 1, true), (0o700, 1, false), (0o755, 2, false)] {
        let meta = Meta { mode, uid, gid: 1, ..Meta::default() };
        assert_eq!(target.root.is_foreign_and_as_saved(&target.root.fd, &meta), is_harmless);
    }
}
