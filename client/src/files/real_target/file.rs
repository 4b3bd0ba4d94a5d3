//! Writing one regular file: under a temporary name that is renamed at the end, or in place.

use super::Root;
use crate::files::syscalls::{hole_at, is_on_network};
use crate::files::target::{MetaOutcome, ReadAt, RelPath, TargetFile, WholeFile};
use crate::files::xattr::{self, unwanted};
use crate::files::{Meta, is_zero};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Compute, DiskFull, compute, waiting};
use farshore_core::id::{hash_parts, hex};
use rustix::buffer::spare_capacity;
use rustix::fs::{self, AtFlags, FallocateFlags, FileType, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::io;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Granularity for detecting zeros and differences: the usual file system block size.
const BLOCK_BYTES: usize = 4_096;
/// Bytes to copy at a time.
const COPY_BYTES: usize = 1 << 20;
/// Magic numbers of the file systems on which preallocation reliably reserves space: ext4 and XFS.
const PREALLOCATING: [u32; 2] = [0xef53, 0x5846_5342];
/// Smaller files are not preallocated, because they run out of space soon enough.
const PREALLOCATE_BYTES_MIN: u64 = 1 << 30;

/// A file being written. One under a temporary name is removed unless it is finished.
pub(super) struct OpenFile {
    root: Arc<Root>,
    dir: Arc<OwnedFd>,
    path: RelPath,
    name: Vec<u8>,
    /// The temporary name. `None` if the file is written in place or was already renamed.
    temp: Option<String>,
    fd: OwnedFd,
    /// It has earlier contents, of which only the blocks that differ are overwritten.
    begun: bool,
    /// Runs of zeros are left as holes.
    is_sparse: bool,
}

/// What holds for every file that is created in one directory.
#[derive(Clone, Copy)]
pub(super) struct NewFile {
    pub owner: (u32, u32),
    /// It may have extended attributes to remove, such as an ACL.
    pub inherits_xattrs: bool,
    is_on_network: bool,
}

impl NewFile {
    fn of(fd: &OwnedFd) -> Option<Self> {
        let stat = fs::fstat(fd).ok()?;
        let list = xattr::list(|buffer| fs::flistxattr(fd, buffer)).ok()?;
        let inherits_xattrs = unwanted(&list, &Meta::default()).next().is_some();
        Some(NewFile { owner: (stat.st_uid, stat.st_gid), inherits_xattrs, is_on_network: is_on_network(fd) })
    }
}

/// Writes small files. System calls take most of the time, so consecutive files of a directory share
/// what they can.
pub(super) fn write_all(root: &Arc<Root>, files: &[WholeFile]) -> Vec<io::Result<MetaOutcome>> {
    let mut last: Option<(Arc<OwnedFd>, Option<NewFile>)> = None;
    let write = |file: &WholeFile| {
        let open = OpenFile::create(root.clone(), &file.path, file.size)?;
        // Zeros may be left as a hole. Any other last byte gives the file its length.
        let ends_file = |(offset, bytes): &(u64, Bytes)| {
            offset + bytes.len() as u64 == file.size
                && bytes.last().is_some_and(|last| *last != 0 || !open.is_sparse)
        };
        if !file.pieces.iter().any(ends_file) {
            open.extend(file.size)?;
        }
        file.pieces.iter().try_for_each(|(offset, bytes)| open.write_at(*offset, bytes))?;
        if open.begun {
            return open.finish(&file.meta);
        }
        last.take_if(|(dir, _)| !Arc::ptr_eq(dir, &open.dir));
        let (_, new) = last.get_or_insert_with(|| (open.dir.clone(), NewFile::of(&open.fd)));
        open.finish_new(&file.meta, *new)
    };
    files.iter().map(write).collect()
}

/// The fixed temporary name of an unfinished file, by which the next restore finds it. It is a
/// hash, because the file's own name plus a suffix could be too long.
pub(super) fn begun_name(name: &[u8]) -> String {
    format!(".farshore-begun-{}.tmp", hex(&hash_parts(&[name])[..12]))
}

/// Tries to lock a file against a concurrent restore into the same directory. Always succeeds on
/// file systems without locks.
fn lock(fd: &OwnedFd) -> bool {
    fs::flock(fd, FlockOperation::NonBlockingLockExclusive) != Err(rustix::io::Errno::WOULDBLOCK)
}

/// Preallocates a large file, so that a lack of space shows now and not after hours of writing.
fn preallocate(fd: &OwnedFd, size: u64) -> io::Result<()> {
    let can_preallocate = || fs::fstatfs(fd).is_ok_and(|on| PREALLOCATING.contains(&(on.f_type as u32)));
    if size < PREALLOCATE_BYTES_MIN || !can_preallocate() {
        return Ok(());
    }
    match fs::fallocate(fd, FallocateFlags::empty(), 0, size).map_err(io::Error::from) {
        Err(error) if DiskFull::is(&error) => Err(error),
        // Some file systems, such as ext3, do not support preallocation.
        _ => Ok(()),
    }
}

impl OpenFile {
    /// Creates a file of `size` bytes.
    pub(super) fn begin(root: Arc<Root>, path: &RelPath, size: u64) -> io::Result<Self> {
        let file = Self::create(root, path, size)?;
        file.extend(size)?;
        Ok(file)
    }

    /// Gives a new file its length.
    fn extend(&self, size: u64) -> io::Result<()> {
        if size > 0 && !self.begun {
            fs::ftruncate(&self.fd, size)?;
        }
        Ok(())
    }

    /// Like [`Self::begin`], but a new file is still empty.
    fn create(root: Arc<Root>, path: &RelPath, size: u64) -> io::Result<Self> {
        root.claim(path)?;
        if let Some(file) = Self::in_place_if_asked(&root, path, size) {
            return Ok(file);
        }
        match Self::temporary(root.clone(), path, size) {
            // The directory is not writable, but the file itself may be.
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::ACCESS | Errno::PERM | Errno::ROFS)
                ) =>
            {
                Self::in_place_instead(&root, path, size, OFlags::empty(), error)
            }
            begun => begun,
        }
    }

    /// Opens the file in place if that was requested and is possible. Other files, such as a
    /// running program, are replaced as usual.
    fn in_place_if_asked(root: &Arc<Root>, path: &RelPath, size: u64) -> Option<Self> {
        root.options.in_place.then(|| Self::in_place(root, path, size, OFlags::empty()).ok())?
    }

    /// The fallback for a file that cannot be replaced, for the reason `why`.
    fn in_place_instead(
        root: &Arc<Root>,
        path: &RelPath,
        size: u64,
        create: OFlags,
        why: io::Error,
    ) -> io::Result<Self> {
        let Ok(file) = Self::in_place(root, path, size, create) else { return Err(why) };
        let notice = format!("{path}: written in place, because it cannot be replaced: {why}");
        root.notices.lock().expect("lock poisoned").push(notice);
        Ok(file)
    }

    /// Opens the existing file for writing. Refuses a file with other hard links, which would
    /// change too.
    fn in_place(root: &Arc<Root>, path: &RelPath, size: u64, create: OFlags) -> io::Result<Self> {
        let (dir, name) = root.place(path)?;
        let flags = create | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let access = if create.is_empty() { OFlags::PATH } else { OFlags::RDONLY | OFlags::NONBLOCK };
        let handle = fs::openat(&*dir, &name[..], flags | access, Mode::from_raw_mode(0o600))?;
        let stat = fs::fstat(&handle)?;
        if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile || stat.st_nlink > 1 {
            return Err(io::Error::other("it is not a regular file with a single hard link"));
        }
        let fd = reopen_for_writing(&handle, Mode::from_raw_mode(stat.st_mode))?;
        if stat.st_size as u64 != size {
            fs::ftruncate(&fd, size)?;
        }
        Ok(OpenFile {
            root: root.clone(),
            dir,
            path: path.clone(),
            name,
            temp: None,
            fd,
            begun: true,
            is_sparse: false,
        })
    }

    fn temporary(root: Arc<Root>, path: &RelPath, size: u64) -> io::Result<Self> {
        let (dir, name) = root.place(path)?;
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let make = |temp: &str| fs::openat(&*dir, temp, flags, Mode::from_raw_mode(0o600));
        let mut temp = begun_name(&name);
        let mut made = make(&temp);
        if made.is_err() {
            let look = |access: OFlags| {
                let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
                fs::openat(&*dir, temp.as_str(), flags, Mode::empty())
            };
            // NFS can lock only files that are open for writing.
            let left = look(OFlags::RDWR).or_else(|_| look(OFlags::RDONLY));
            // Hold the lock while replacing the leftover, so that a concurrent restore does not
            // resume it.
            if left.as_ref().map_or(true, lock) {
                let _ = fs::unlinkat(&*dir, temp.as_str(), AtFlags::empty());
                made = make(&temp);
            }
        }
        let fd = match made {
            Ok(fd) if lock(&fd) => fd,
            _ => {
                temp = root.temp_name();
                make(&temp)?
            }
        };
        let is_sparse = root.how.sparse
            || root.options.shared.lacks_space(size, || crate::files::syscalls::free_bytes(&fd));
        if !is_sparse && let Err(error) = preallocate(&fd, size) {
            // Remove it even with `keep_begun`: it has no data, and it holds all the free space.
            let _ = fs::unlinkat(&*dir, temp.as_str(), AtFlags::empty());
            return Err(error);
        }
        Ok(OpenFile { root, dir, path: path.clone(), name, temp: Some(temp), fd, begun: false, is_sparse })
    }

    /// Reopens the unfinished file of an earlier restore and resizes it to `size`. It must be ours
    /// and have one link, because other users may be able to write to the directory.
    pub(super) fn begun(root: Arc<Root>, path: &RelPath, size: u64) -> io::Result<Option<Self>> {
        root.claim(path)?;
        let (dir, name) = root.place(path)?;
        let temp = begun_name(&name);
        if let Some(file) = Self::in_place_if_asked(&root, path, size) {
            // An earlier attempt that ran out of space may have left it.
            let _ = fs::unlinkat(&*dir, temp.as_str(), AtFlags::empty());
            return Ok(Some(file));
        }
        let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let fd = match fs::openat(&*dir, temp.as_str(), flags, Mode::empty()) {
            Err(rustix::io::Errno::NOENT) => return Ok(None),
            other => other?,
        };
        let stat = fs::fstat(&fd)?;
        // NFS root squashing and exFAT assign another owner to the files that we create.
        let is_remapped =
            || root.probe(&dir, |made, _| fs::fstat(made)).is_some_and(|made| made.st_uid == stat.st_uid);
        let ours = FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile
            && stat.st_nlink == 1
            && (stat.st_uid == rustix::process::geteuid().as_raw() || is_remapped());
        // The previous lock holder may have renamed the file meanwhile.
        let named = || fs::statat(&*dir, temp.as_str(), AtFlags::SYMLINK_NOFOLLOW).map(|now| now.st_ino);
        if !ours || !lock(&fd) || named() != Ok(stat.st_ino) {
            return Ok(None);
        }
        fs::fchmod(&fd, Mode::from_raw_mode(0o600))?;
        fs::ftruncate(&fd, size)?;
        Ok(Some(OpenFile {
            root,
            dir,
            path: path.clone(),
            name,
            temp: Some(temp),
            fd,
            begun: true,
            is_sparse: false,
        }))
    }

    pub(super) fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.begun {
            let old = read_all_at(&self.fd, offset, bytes.len())?;
            self.write_blocks(offset, bytes, |block| old.get(block.clone()) == Some(&bytes[block]))
        } else if self.is_sparse {
            self.write_blocks(offset, bytes, |block| is_zero(&bytes[block]))
        } else {
            write_all_at(&self.fd, offset, bytes)
        }
    }

    /// Writes the blocks for which `is_there` is false, merging adjacent ones into one call.
    fn write_blocks(
        &self,
        offset: u64,
        bytes: &[u8],
        is_there: impl Fn(Range<usize>) -> bool,
    ) -> io::Result<()> {
        let mut start = 0;
        let mut at = 0;
        while at < bytes.len() {
            let in_block = ((offset + at as u64) % BLOCK_BYTES as u64) as usize;
            let end = (at + BLOCK_BYTES - in_block).min(bytes.len());
            if is_there(at..end) {
                write_all_at(&self.fd, offset + start as u64, &bytes[start..at])?;
                start = end;
            }
            at = end;
        }
        write_all_at(&self.fd, offset + start as u64, &bytes[start..])
    }

    /// Writes pieces. A hole arrives as many pieces that share one buffer of zeros, which is
    /// scanned once.
    fn write_pieces(&self, pieces: &[(u64, Bytes)]) -> io::Result<()> {
        let keeps_holes = self.is_sparse || self.begun;
        for same in pieces.chunk_by(|(_, a), (_, b)| std::ptr::eq(&a[..], &b[..])) {
            let are_zeros = keeps_holes && is_zero(&same[0].1);
            for (offset, bytes) in same {
                if !(are_zeros && (!self.begun || self.is_hole(*offset, bytes.len()))) {
                    self.write_at(*offset, bytes)?;
                }
            }
        }
        Ok(())
    }

    /// Copies the first `size` bytes of another file into this one.
    pub(super) fn copy_from(&self, from: &OwnedFd, size: u64) -> io::Result<()> {
        let mut at = 0;
        while at < size {
            let bytes = read_all_at(from, at, COPY_BYTES)?;
            if bytes.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.write_at(at, &bytes)?;
            at += bytes.len() as u64;
        }
        Ok(())
    }

    pub(super) fn finish(self, meta: &Meta) -> io::Result<MetaOutcome> {
        self.finish_new(meta, None)
    }

    fn finish_new(mut self, meta: &Meta, new: Option<NewFile>) -> io::Result<MetaOutcome> {
        let has_holes = |stat: fs::Stat| {
            fs::seek(&self.fd, fs::SeekFrom::Hole(0)).is_ok_and(|at| at < stat.st_size as u64)
        };
        if self.is_sparse && !self.root.how.sparse && fs::fstat(&self.fd).is_ok_and(has_holes) {
            self.root.options.shared.has_forced_holes.store(true, Ordering::Relaxed);
        }
        let kept = self.root.new_file_meta(&self.fd, meta, new);
        // A network file system may report a lack of space only at `fsync`.
        if new.map_or_else(|| is_on_network(&self.fd), |new| new.is_on_network) {
            fs::fsync(&self.fd)?;
        }
        let Some(temp) = &self.temp else { return Ok(kept) };
        match fs::renameat(&*self.dir, temp.as_str(), &*self.dir, OsStr::from_bytes(&self.name)) {
            // A bind mount, another user's file in a sticky directory, or a file system without
            // renames.
            Err(
                why @ (Errno::BUSY
                | Errno::XDEV
                | Errno::PERM
                | Errno::ACCESS
                | Errno::NOSYS
                | Errno::OPNOTSUPP),
            ) => self.finish_in_place(meta, why.into()),
            renamed => {
                renamed?;
                self.temp = None;
                Ok(kept)
            }
        }
    }

    fn finish_in_place(mut self, meta: &Meta, why: io::Error) -> io::Result<MetaOutcome> {
        let size = fs::fstat(&self.fd)?.st_size as u64;
        let owners = [rustix::process::geteuid().as_raw(), self.root.numbers(meta).0];
        let is_sticky = Mode::from_raw_mode(fs::fstat(&*self.dir)?.st_mode).contains(Mode::SVTX);
        let create = match fs::statat(&*self.dir, &self.name[..], AtFlags::SYMLINK_NOFOLLOW) {
            // Another user could have planted the file to read the restored contents.
            Ok(existing) if is_sticky && !owners.contains(&existing.st_uid) => return Err(why),
            Ok(_) => OFlags::empty(),
            Err(_) => OFlags::CREATE | OFlags::EXCL,
        };
        let file = Self::in_place_instead(&self.root, &self.path, size, create, why)?;
        file.copy_from(&self.fd, size)?;
        self.remove_temp();
        file.finish(meta)
    }

    fn remove_temp(&mut self) {
        if let Some(temp) = self.temp.take() {
            let _ = fs::unlinkat(&*self.dir, temp.as_str(), AtFlags::empty());
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        // Keep only a file with the fixed temporary name; the next restore would not find any
        // other.
        if self.temp.as_ref().is_some_and(|temp| !self.root.how.keep_begun || *temp != begun_name(&self.name))
        {
            self.remove_temp();
        }
    }
}

/// Opens the inode behind a handle for writing. A read-only file of ours is made writable for that.
fn reopen_for_writing(handle: &OwnedFd, mode: Mode) -> rustix::io::Result<OwnedFd> {
    let path = format!("/proc/self/fd/{}", handle.as_raw_fd());
    let open = || fs::open(&path, OFlags::RDWR | OFlags::CLOEXEC, Mode::empty());
    match open() {
        Err(Errno::ACCESS) => {
            fs::chmod(&path, mode | Mode::RUSR | Mode::WUSR)?;
            let opened = open();
            fs::chmod(&path, mode).and(opened)
        }
        opened => opened,
    }
}

fn write_all_at(fd: &OwnedFd, mut offset: u64, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match rustix::io::pwrite(fd, bytes, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => {
                bytes = &bytes[written..];
                offset += written as u64;
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// An existing file of the target, open for reading.
pub(super) struct OpenForReading(pub OwnedFd);

impl ReadAt for OpenForReading {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        read_all_at(&self.0, offset, len)
    }
    fn is_hole(&self, offset: u64, len: usize) -> bool {
        hole_at(&self.0, offset) >= len as u64
    }
}

impl ReadAt for OpenFile {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        read_all_at(&self.fd, offset, len)
    }
    fn is_hole(&self, offset: u64, len: usize) -> bool {
        hole_at(&self.fd, offset) >= len as u64
    }
}

fn read_all_at(fd: &OwnedFd, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(len);
    while bytes.len() < len {
        let at = offset + bytes.len() as u64;
        match rustix::io::pread(fd, spare_capacity(&mut bytes), at) {
            Ok(0) => break,
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    bytes.truncate(len);
    Ok(bytes)
}

/// A large file, written piece by piece.
pub(super) struct RealFile {
    pub file: Arc<OpenFile>,
    pub compute: Arc<dyn Compute>,
}

#[async_trait]
impl TargetFile for RealFile {
    async fn write(&mut self, pieces: Vec<(u64, Bytes)>) -> io::Result<()> {
        let file = self.file.clone();
        // Writes follow each other, so they must not also queue behind decryption.
        waiting(self.compute.as_ref(), move || file.write_pieces(&pieces)).await
    }
    fn is_in_place(&self) -> bool {
        self.file.temp.is_none()
    }
    fn read_back(&self) -> Option<Arc<dyn ReadAt>> {
        if self.file.begun { self.written() } else { None }
    }
    fn written(&self) -> Option<Arc<dyn ReadAt>> {
        Some(self.file.clone())
    }
    async fn finish(self: Box<Self>, meta: &Meta) -> io::Result<MetaOutcome> {
        let meta = meta.clone();
        let RealFile { file, compute: on } = *self;
        compute(on.as_ref(), move || match Arc::into_inner(file) {
            Some(file) => file.finish(&meta),
            // A cancelled write may still be running, so the file is incomplete.
            None => Err(io::ErrorKind::Interrupted.into()),
        })
        .await
    }
}
