//! Reading extended attributes. One that cannot be read or kept is reported, never dropped
//! silently.

use super::{HAS_PROC, OpenDir};
use crate::files::Xattr;
use crate::files::source::join;
use crate::files::xattr::{self, CAPABILITY};
use rustix::fs::{Mode, OFlags};
use rustix::io::{Errno, Result};
use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maximum bytes of extended attributes per path. An entry must fit into a tree chunk.
const XATTR_BYTES_MAX: usize = 1 << 20;

/// Attribute errors by path, held until the scan takes them. The scan reports only those of paths
/// that it saves.
#[derive(Default)]
pub(super) struct AttributeErrors(Mutex<BTreeMap<Vec<u8>, String>>);

impl AttributeErrors {
    pub(super) fn set(&self, path: &[u8], why: Option<String>) {
        match why {
            Some(why) => self.lock().insert(path.to_vec(), why),
            None => self.lock().remove(path),
        };
    }

    pub(super) fn take(&self, path: &[u8]) -> Option<io::Error> {
        self.lock().remove(path).map(io::Error::other)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Reads an entry's extended attributes, sorted. Also returns the reason if some are missing.
pub(super) fn xattrs(dir: &OpenDir, entry: &[u8], ino: u64) -> (Vec<Xattr>, Option<String>) {
    let list = match list(dir, entry) {
        Ok(list) => list,
        Err(Errno::NOENT) => return (Vec::new(), None),
        Err(error) => {
            return (Vec::new(), Some(format!("its extended attributes cannot be listed: {error}")));
        }
    };
    let mut found = Vec::new();
    let mut lost = Vec::new();
    let mut space = XATTR_BYTES_MAX;
    for name in xattr::names(&list) {
        match value(dir, entry, ino, name) {
            Ok(value) if name.len() + value.len() > space => {
                lost.push((name, "more than 1 MiB in all".into()))
            }
            Ok(value) => {
                space -= name.len() + value.len();
                found.push((name.to_vec(), value));
            }
            // The attribute or the file was removed meanwhile.
            Err(Errno::NODATA | Errno::NOENT) => {}
            Err(error) => lost.push((name, error.to_string())),
        }
    }
    found.sort_unstable();
    (found, describe_loss(&lost))
}

fn describe_loss(lost: &[(&[u8], String)]) -> Option<String> {
    let ((name, why), others) = lost.split_first()?;
    let more = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
    Some(format!("saved without extended attribute {}{more}: {why}", String::from_utf8_lossy(name)))
}

/// Most files have no attributes, so the plain path is tried first: it is quicker. Values are read
/// through the open directory, so they never come from another one.
fn list(dir: &OpenDir, entry: &[u8]) -> Result<Vec<u8>> {
    let list = |path: Vec<u8>| xattr::list(|buffer| rustix::fs::llistxattr(&path, buffer));
    list(join(&dir.path, entry)).or_else(|_| list(join(&dir.proc_path, entry)))
}

fn value(dir: &OpenDir, entry: &[u8], ino: u64, name: &[u8]) -> Result<Vec<u8>> {
    match name {
        CAPABILITY if *HAS_PROC => capability(dir, entry, ino),
        _ => xattr::read(|buffer| rustix::fs::lgetxattr(join(&dir.proc_path, entry), name, buffer)),
    }
}

/// Reads file capabilities from the exact inode that was stat'ed. They grant privileges, and the
/// name may refer to another file by now.
fn capability(dir: &OpenDir, entry: &[u8], ino: u64) -> Result<Vec<u8>> {
    let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = rustix::fs::openat(&dir.fd, entry, flags, Mode::empty())?;
    if rustix::fs::fstat(&file)?.st_ino != ino {
        return Err(Errno::STALE);
    }
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    xattr::read(|buffer| rustix::fs::getxattr(&path, CAPABILITY, buffer))
}
