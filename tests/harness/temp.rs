//! Temporary directories. A cluster syncs thousands of times, which no test of processes can observe, so
//! they are in memory where that has the space and the features, unless `TMPDIR` is set.

use rustix::fs::{StatVfsMountFlags, XattrFlags, fsetxattr, statvfs};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::{env, fs};
use tempfile::TempDir;

const MEMORY: &str = "/dev/shm";
const FREE_BYTES_MIN: u64 = 4 << 30;

/// Holds the directories, so that they do not change the times of its parent.
static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
    let user = rustix::process::geteuid().as_raw();
    let base =
        if env::var_os("TMPDIR").is_none() && memory_suits() { MEMORY.into() } else { env::temp_dir() };
    let root = base.join(format!("farshore-{user}"));
    fs::create_dir_all(&root).unwrap();
    assert_eq!(root.symlink_metadata().unwrap().uid(), user, "the owner of {root:?}");
    // Root runs some commands as another user.
    fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
    root
});

fn memory_suits() -> bool {
    let (Ok(found), Ok(file)) = (statvfs(MEMORY), tempfile::tempfile_in(MEMORY)) else { return false };
    found.f_bavail * found.f_frsize >= FREE_BYTES_MIN
        && !found.f_flag.contains(StatVfsMountFlags::NOEXEC)
        && fsetxattr(file, "user.test", b"", XattrFlags::empty()).is_ok()
}

pub fn temp_dir() -> TempDir {
    tempfile::tempdir_in(&*ROOT).unwrap()
}

/// Like [`temp_dir`], with ancestors that other tests rarely change. A snapshot records their times.
pub fn quiet_dir() -> TempDir {
    tempfile::tempdir_in(ROOT.parent().unwrap()).unwrap()
}
