//! System calls that reading a source and writing a target have in common.

use farshore_core::limits::SOURCE_RETRY_MS;
use rustix::fd::{AsFd, AsRawFd, OwnedFd};
use rustix::fs::{Advice, AtFlags, CWD, Dir, Mode, OFlags, SeekFrom, StatxFlags, statx};
use rustix::io::{Errno, Result};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

/// Magic numbers of network file systems: NFS, three of SMB, 9p and Ceph.
const NETWORK: [u32; 6] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42, 0x0102_1997, 0x00c3_6400];
/// Magic numbers of other file systems that may synthesize inode numbers: FUSE, aufs and VirtualBox
/// shares.
const VIRTUAL: [u32; 3] = [0x6573_5546, 0x6175_6673, 0x786f_4256];
const OVERLAY: u32 = 0x794c_7630;

/// Whether an open file is on a network file system.
pub(crate) fn is_on_network(fd: impl AsFd) -> bool {
    rustix::fs::fstatfs(fd).is_ok_and(|on| NETWORK.contains(&(on.f_type as u32)))
}

/// Whether the kernel itself keeps the names and inodes of this file system.
pub(crate) fn is_native(fd: impl AsFd) -> bool {
    rustix::fs::fstatfs(fd)
        .is_ok_and(|on| !NETWORK.iter().chain(&VIRTUAL).any(|magic| *magic == on.f_type as u32))
}

/// Starts to write a file's dirty pages back, without waiting for them. A write through `mmap`
/// updates a file's times only if its page is clean, so it would otherwise go unnoticed.
///
/// Waiting would also consume a write error that the file's owner has yet to see.
#[expect(unsafe_code, reason = "rustix lacks sync_file_range")]
pub(crate) fn start_writeback(fd: &OwnedFd) {
    if rustix::fs::fstatfs(fd).is_ok_and(|on| on.f_type as u32 == OVERLAY) {
        // Of the two calls, an overlay passes on only this one, which also empties the cache.
        let _ = rustix::fs::fadvise(fd, 0, None, Advice::DontNeed);
    } else {
        // SAFETY: the descriptor is open, and the call takes no pointer.
        unsafe { libc::sync_file_range(fd.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
    }
}

/// Retries a call a few times while it fails with a transient error.
#[expect(clippy::disallowed_methods, reason = "it runs on a thread for blocking calls")]
pub(crate) fn retry<T>(mut call: impl FnMut() -> Result<T>) -> Result<T> {
    for pause_ms in SOURCE_RETRY_MS {
        match call() {
            Err(Errno::INTR | Errno::AGAIN | Errno::BUSY | Errno::STALE | Errno::NOMEM | Errno::TIMEDOUT) => {
                std::thread::sleep(Duration::from_millis(pause_ms));
            }
            done => return done,
        }
    }
    call()
}

/// Opens with `O_NOATIME`, or without it where that is refused: it needs ownership.
pub(crate) fn without_atime(flags: OFlags, open: impl Fn(OFlags) -> Result<OwnedFd>) -> Result<OwnedFd> {
    match open(flags | OFlags::NOATIME) {
        Err(Errno::PERM) => open(flags),
        opened => opened,
    }
}

/// Opens a directory for reading, given any handle to it.
pub(crate) fn reopen_dir(dir: impl AsFd) -> Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    without_atime(flags, |flags| rustix::fs::openat(&dir, ".", flags, Mode::empty()))
}

/// Lists a directory in sorted order, without updating its access time.
pub fn names(dir: impl AsFd) -> Result<Vec<Vec<u8>>> {
    Ok(names_up_to(dir, usize::MAX)?.unwrap_or_default())
}

/// Like [`names`], but `None` if there are more than `max`.
pub(crate) fn names_up_to(dir: impl AsFd, max: usize) -> Result<Option<Vec<Vec<u8>>>> {
    let mut names = Vec::new();
    for entry in Dir::new(reopen_dir(dir)?)? {
        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if name != b"." && name != b".." {
            names.push(name.to_vec());
        }
        if names.len() > max {
            return Ok(None);
        }
    }
    names.sort_unstable();
    names.dedup();
    Ok(Some(names))
}

/// Whether a directory lists a name as a regular file. That does not touch what is mounted there.
pub(crate) fn is_listed_as_file(dir: impl AsFd, name: &[u8]) -> bool {
    let mut entries = reopen_dir(dir).and_then(Dir::new).into_iter().flatten().map_while(Result::ok);
    entries.any(|entry| entry.file_name().to_bytes() == name && entry.file_type().is_file())
}

/// The length of the hole at an offset; 0 if there is data, or the file system cannot tell.
/// Moves the file position.
pub(crate) fn hole_at(fd: impl AsFd, offset: u64) -> u64 {
    let end = match rustix::fs::seek(&fd, SeekFrom::Data(offset)) {
        // No data follows.
        Err(Errno::NXIO) => rustix::fs::fstat(&fd).map(|stat| stat.st_size as u64),
        found => found,
    };
    end.map_or(0, |end| end.saturating_sub(offset))
}

/// Lists a directory in sorted order, following symbolic links. Its access time is not updated.
pub fn list_names(dir: &Path) -> io::Result<Vec<Vec<u8>>> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(retry(|| names(rustix::fs::open(dir, flags, Mode::empty())?))?)
}

/// A spelling of a directory below which every name is taken as it is listed.
pub fn exact_dir(dir: std::path::PathBuf) -> std::path::PathBuf {
    dir
}

/// Opens a file for reading, without blocking or updating its access time.
pub(crate) fn open_marker(path: &Path) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(without_atime(flags, |flags| rustix::fs::open(path, flags, Mode::empty()))?.into())
}

/// Whether the path has led to nothing that this user may see.
pub(crate) fn is_invisible(error: &io::Error) -> bool {
    let invisible = [Errno::NOENT, Errno::NOTDIR, Errno::LOOP, Errno::ACCESS, Errno::NAMETOOLONG];
    Errno::from_io_error(error).is_some_and(|errno| invisible.contains(&errno))
}

/// `None` if the file system does not say.
pub(crate) fn free_bytes(fd: impl AsFd) -> Option<u64> {
    let on = rustix::fs::fstatvfs(fd).ok().filter(|on| on.f_blocks > 0)?;
    Some(on.f_bavail.saturating_mul(on.f_frsize))
}

/// The id of the mount that contains a path. `None` on kernels before 5.8.
pub(crate) fn mount_id(path: &Path) -> Option<u64> {
    let stat = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::MNT_ID).ok()?;
    StatxFlags::from_bits_retain(stat.stx_mask).contains(StatxFlags::MNT_ID).then_some(stat.stx_mnt_id)
}

pub(crate) fn as_path(bytes: &[u8]) -> &Path {
    OsStr::from_bytes(bytes).as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_errors_are_retried() {
        let mut answers = [Err(Errno::STALE), Err(Errno::INTR), Ok(7)].into_iter();
        assert_eq!(retry(|| answers.next().unwrap()), Ok(7));
        let mut answers = [Err(Errno::ACCESS), Ok(7)].into_iter();
        assert_eq!(retry(|| answers.next().unwrap()), Err(Errno::ACCESS));
        assert_eq!(retry(|| Err::<(), _>(Errno::AGAIN)), Err(Errno::AGAIN));
    }
}
