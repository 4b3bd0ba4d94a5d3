//! Opening and reading one regular file or block device.

use super::{Requested, open};
use crate::files::syscalls::{hole_at, retry, start_writeback, without_atime};
use crate::files::{FileTime, Fingerprint, Opened, SourceFile};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Compute, compute};
use rustix::buffer::spare_capacity;
use rustix::fd::{AsFd, OwnedFd};
use rustix::fs::{FileType, OFlags, SeekFrom};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};
use std::io;
use std::sync::Arc;

/// A shorter hole is read like data, in one call with what follows it.
const HOLE_BYTES_MIN: u64 = 1 << 20;
/// A file that changed longer ago has no dirty page. Linux writes pages back after half a minute, or
/// after some minutes in laptop mode.
const DIRTY_SECS_MAX: i64 = 3_600;

pub(super) fn open_file(
    path: &[u8],
    want: usize,
    compute: Arc<dyn Compute>,
    requested: &Requested,
) -> io::Result<Opened> {
    let is_image = requested.is_image(path);
    let fd = open_quietly(&requested.view().to_read(requested.resolve(path)?)?)?;
    let stat = retry(|| rustix::fs::fstat(&fd))?;
    let size = match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => stat.st_size as u64,
        FileType::BlockDevice if is_image => device_size(&fd)?,
        _ => return Err(io::Error::other("it is no longer a regular file")),
    };
    if !is_image && stat.st_ctime > clock_gettime(ClockId::Realtime).tv_sec - DIRTY_SECS_MAX {
        start_writeback(&fd);
    }
    // Read one byte more than the file's size, to detect the end without another buffer.
    let capacity = want.min(usize::try_from(size).unwrap_or(usize::MAX).saturating_add(1));
    let (head, ended) = fill(&fd, capacity)?;
    let (head, ended) = if ended || head.len() >= want {
        (head, ended)
    } else {
        // The file has grown since `fstat`.
        let (more, ended) = fill(&fd, want - head.len())?;
        ([head, more].concat(), ended)
    };
    let device_mtime = requested.device_mtime;
    let seen = fingerprint(&fd, device_mtime)?;
    let is_sparse = (stat.st_blocks as u64).saturating_mul(512) < stat.st_size as u64;
    let rest = (!ended).then(|| {
        Box::new(RealFile { fd: Arc::new(fd), device_mtime, is_sparse, compute }) as Box<dyn SourceFile>
    });
    Ok(Opened { head: head.into(), seen, rest })
}

/// Opens a file for reading without blocking or updating its access time. Without `NONBLOCK`,
/// opening a pipe that has replaced the file would wait for a writer forever. With it, a file under
/// a lease fails with `WouldBlock`, which the caller retries.
pub(super) fn open_quietly(path: &[u8]) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY;
    let opened = retry(|| match without_atime(flags, |flags| open(path, flags)) {
        Err(Errno::AGAIN) => Ok(None),
        opened => opened.map(Some),
    });
    Ok(opened?.ok_or(Errno::AGAIN)?)
}

/// Reads up to `want` bytes. Also returns whether the end of the file was reached.
fn fill(fd: impl AsFd, want: usize) -> io::Result<(Vec<u8>, bool)> {
    let mut buffer = Vec::with_capacity(want);
    while buffer.len() < want {
        match retry(|| rustix::io::read(&fd, spare_capacity(&mut buffer))) {
            Ok(0) => return Ok((buffer, true)),
            Ok(_) | Err(Errno::INTR) => {}
            // Not `WouldBlock`, which signals a lease and is retried: a file such as /proc/kmsg may
            // never have more data.
            Err(Errno::AGAIN) => return Err(io::Error::other("reading it would block")),
            Err(error) => return Err(error.into()),
        }
    }
    Ok((buffer, false))
}

/// The fingerprint of an open file. A block device gets `device_mtime` as its mtime; see
/// [`Requested`].
pub(super) fn fingerprint(fd: impl AsFd, device_mtime: FileTime) -> io::Result<Fingerprint> {
    let stat = retry(|| rustix::fs::fstat(&fd))?;
    let (size, mtime) = match FileType::from_raw_mode(stat.st_mode) {
        FileType::BlockDevice => (device_size(&fd)?, device_mtime),
        _ => (stat.st_size as u64, FileTime { secs: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 }),
    };
    Ok(Fingerprint {
        size,
        mtime,
        ctime: FileTime { secs: stat.st_ctime, nanos: stat.st_ctime_nsec as u32 },
        ino: stat.st_ino,
    })
}

/// Finds a device's size by seeking to its end, then restores the file position.
fn device_size(fd: impl AsFd) -> io::Result<u64> {
    let at = rustix::fs::tell(&fd)?;
    let size = rustix::fs::seek(&fd, SeekFrom::End(0))?;
    rustix::fs::seek(&fd, SeekFrom::Start(at))?;
    Ok(size)
}

fn skip_hole(fd: &OwnedFd, max: u64) -> io::Result<u64> {
    // A FUSE file may not be seekable at all.
    let Ok(offset) = rustix::fs::tell(fd) else { return Ok(0) };
    let len = Some(hole_at(fd, offset).min(max)).filter(|len| *len >= HOLE_BYTES_MIN).unwrap_or(0);
    rustix::fs::seek(fd, SeekFrom::Start(offset + len))?;
    Ok(len)
}

struct RealFile {
    fd: Arc<OwnedFd>,
    device_mtime: FileTime,
    /// The file occupies fewer blocks than its length needs.
    is_sparse: bool,
    compute: Arc<dyn Compute>,
}

#[async_trait]
impl SourceFile for RealFile {
    async fn read(&mut self, want: usize) -> io::Result<Bytes> {
        let fd = self.fd.clone();
        compute(&*self.compute, move || fill(&fd, want).map(|(bytes, _)| bytes.into())).await
    }
    async fn skip_hole(&mut self, max: u64) -> io::Result<u64> {
        if !self.is_sparse || max < HOLE_BYTES_MIN {
            return Ok(0);
        }
        let fd = self.fd.clone();
        compute(&*self.compute, move || skip_hole(&fd, max)).await
    }
    async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        let fd = self.fd.clone();
        let device_mtime = self.device_mtime;
        compute(&*self.compute, move || fingerprint(&fd, device_mtime)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::host::real::Processors;
    use std::os::fd::AsRawFd;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    #[expect(unsafe_code, reason = "only a mapping shows this")]
    fn a_write_through_a_mapping_after_a_read_changes_the_fingerprint() {
        // The temporary directory is often in memory, where no page is ever written back.
        let file = tempfile::NamedTempFile::new_in("/var/tmp").unwrap();
        file.as_file().set_len(1).unwrap();
        // SAFETY: a new mapping, which nothing else uses.
        let page = unsafe {
            libc::mmap(std::ptr::null_mut(), 1, libc::PROT_WRITE, libc::MAP_SHARED, file.as_raw_fd(), 0)
        };
        assert_ne!(page, libc::MAP_FAILED);
        // SAFETY: the byte is mapped until the process ends.
        let write = |byte: u8| unsafe { page.cast::<u8>().write_volatile(byte) };
        write(1);
        file.as_file().set_modified(std::time::UNIX_EPOCH).unwrap();
        let path = file.path().as_os_str().as_bytes();
        let read = open_file(path, 9, Arc::new(Processors::new()), &Requested::default()).unwrap();
        write(2);
        assert_ne!(fingerprint(&file, FileTime::default()).unwrap().mtime, read.seen.mtime);
    }
}
