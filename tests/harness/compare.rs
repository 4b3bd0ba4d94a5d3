//! Compares two trees in contents and in every attribute, without any code of the product.

use rustix::fs::{lgetxattr, llistxattr};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// What a comparison ignores.
#[derive(Clone, Copy)]
pub enum Except<'a> {
    /// An entry and all below it, by its path from the root.
    Path(&'a str),
    /// Modification times of directories.
    DirTimes,
}

/// Whether external programs (rsync, unzip) also check results. `.ci/long` installs them and sets
/// the variable.
pub fn second_opinions() -> bool {
    std::env::var_os("FARSHORE_TEST_SECOND_OPINIONS").is_some()
}

/// Calls `visit` for the root and everything below it, with the path from the root and a path that
/// system calls accept. The latter goes through `/proc/self/fd`, so depth has no limit.
pub fn walk(root: &Path, visit: &mut dyn FnMut(&Path, &Path)) {
    walk_except(Path::new(""), root, &[], visit);
}

fn walk_except(name: &Path, path: &Path, except: &[Except<'_>], visit: &mut dyn FnMut(&Path, &Path)) {
    if except.iter().any(|except| matches!(except, Except::Path(left_out) if name == Path::new(left_out))) {
        return;
    }
    if fs::symlink_metadata(path).unwrap().is_dir() {
        let dir = fs::File::open(path).unwrap();
        for entry in fs::read_dir(format!("/proc/self/fd/{}", dir.as_raw_fd())).unwrap() {
            let entry = entry.unwrap();
            walk_except(&name.join(entry.file_name()), &entry.path(), except, visit);
        }
    }
    visit(name, path);
}

/// One line for each entry, and one for each group of hard links.
pub fn describe(root: &Path, except: &[Except<'_>]) -> BTreeSet<String> {
    let dir_times = !except.iter().any(|except| matches!(except, Except::DirTimes));
    let mut lines = BTreeSet::new();
    let mut inodes = BTreeMap::<u64, BTreeSet<PathBuf>>::new();
    walk_except(Path::new(""), root, except, &mut |name, path| {
        let meta = fs::symlink_metadata(path).unwrap();
        let mtime = (dir_times || !meta.is_dir()).then(|| (meta.mtime(), meta.mtime_nsec()));
        let mode = meta.mode();
        let uid = meta.uid();
        let gid = meta.gid();
        let contents = contents(path, &meta);
        let xattrs = xattrs(path);
        lines.insert(format!(
            "{name:?} mode {mode:o} owner {uid}:{gid} mtime {mtime:?} {contents} {xattrs:?}"
        ));
        if !meta.is_dir() && meta.nlink() > 1 {
            inodes.entry(meta.ino()).or_default().insert(name.into());
        }
    });
    let groups = inodes.values().filter(|names| names.len() > 1);
    lines.extend(groups.map(|names| format!("hard links {names:?}")));
    lines
}

fn contents(path: &Path, meta: &fs::Metadata) -> String {
    if meta.is_file() {
        let mut hasher = blake3::Hasher::new();
        hasher.update_reader(fs::File::open(path).unwrap()).unwrap();
        format!("size {} blake3 {}", meta.len(), hasher.finalize())
    } else if meta.is_symlink() {
        format!("size {} target {:?}", meta.len(), fs::read_link(path).unwrap())
    } else {
        format!("device {}", meta.rdev())
    }
}

/// ACLs and capabilities are among them. SELinux labels are not: the policy sets them by location.
fn xattrs(path: &Path) -> BTreeMap<String, String> {
    let mut names = vec![0u8; 1 << 16];
    let mut value = vec![0u8; 1 << 16];
    let len = llistxattr(path, &mut names[..]).unwrap();
    let names =
        names[..len].split(|byte| *byte == 0).filter(|name| !matches!(*name, b"" | b"security.selinux"));
    let read = |name: &[u8]| {
        let len = lgetxattr(path, name, &mut value[..]).unwrap();
        (name.escape_ascii().to_string(), value[..len].escape_ascii().to_string())
    };
    names.map(read).collect()
}

/// Panics with the differences unless both sets of lines are equal.
#[track_caller]
pub fn assert_same_lines(wanted: &BTreeSet<String>, found: &BTreeSet<String>) {
    let only = |a: &BTreeSet<String>, b| a.difference(b).take(20).cloned().collect::<Vec<_>>();
    assert!(wanted == found, "wanted {:#?}\nfound {:#?}", only(wanted, found), only(found, wanted));
}

/// Panics with the differences unless both trees are equal.
#[track_caller]
pub fn assert_same(wanted: &Path, found: &Path, except: &[Except<'_>]) {
    assert_same_lines(&describe(wanted, except), &describe(found, except));
    if second_opinions() {
        assert_eq!(rsync_differences(wanted, found, except), "");
    }
}

fn rsync_differences(wanted: &Path, found: &Path, except: &[Except<'_>]) -> String {
    let mut rsync = Command::new("rsync");
    rsync.args(["-aHAXn", "--checksum", "--itemize-changes", "--delete", "--numeric-ids"]);
    rsync.args(except.iter().map(|except| match except {
        Except::Path(path) => format!("--exclude=/{path}"),
        Except::DirTimes => "--omit-dir-times".into(),
    }));
    super::succeed(rsync.arg(wanted.join("")).arg(found.join("")))
}

/// Blocks that each file of a directory takes on disk.
pub fn allocated_blocks(dir: &Path) -> BTreeSet<String> {
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    entries.map(|entry| format!("{:?} {}", entry.file_name(), entry.metadata().unwrap().blocks())).collect()
}

#[test]
fn every_kind_of_difference_is_seen() {
    use std::os::unix::fs::{FileExt, PermissionsExt};
    let work = tempfile::tempdir().unwrap();
    super::attributes::make(work.path());
    let at = |name: &str| work.path().join("wide").join(name);
    let open = |name: &str| fs::File::options().write(true).open(at(name)).unwrap();
    let mtime = fs::metadata(at("names")).unwrap().modified().unwrap();
    let changes: [&dyn Fn(); 6] = [
        &|| open("names/none").set_modified(mtime + std::time::Duration::from_nanos(1)).unwrap(),
        &|| fs::set_permissions(at("modes/file-4711"), fs::Permissions::from_mode(0o711)).unwrap(),
        &|| rustix::fs::lremovexattr(at("attributes/file"), "user.empty").unwrap(),
        &|| rustix::fs::lremovexattr(at("lists/default"), "system.posix_acl_default").unwrap(),
        &|| {
            open("holes/end").write_all_at(b"S", 0).unwrap();
            open("holes/end").set_modified(mtime).unwrap();
        },
        &|| {
            fs::remove_file(at("zz-file")).unwrap();
            fs::copy(at("links/file"), at("zz-file")).unwrap();
            open("zz-file").set_modified(mtime).unwrap();
        },
    ];
    let mut before = describe(work.path(), &[Except::DirTimes]);
    assert!(before.iter().any(|line| line.len() > 6_000 && line.contains("user.deep")));
    for (number, change) in changes.iter().enumerate() {
        change();
        let after = describe(work.path(), &[Except::DirTimes]);
        assert!(before != after, "change {number} was not seen");
        before = after;
    }
}
