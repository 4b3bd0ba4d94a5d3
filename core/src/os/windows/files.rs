//! Locks, durable names, and the Unix view of a file. Files have no modes here, and inherit the access list of
//! their directory.

use super::win32::{
    EPOCH_SECS, TICKS_PER_SECOND, basic_info, check, identity, open_attributes, verbatim, wide,
};
use crate::os::DiskSpace;
use std::fs::{self, DirEntry, File, FileType, Metadata, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::windows::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::os::windows::io::{AsHandle, AsRawHandle};
use std::path::Path;
use std::ptr::null_mut;
use std::time::{Duration, SystemTime};
use windows_sys::Win32::Foundation::*;
use windows_sys::Win32::Storage::FileSystem::*;
use windows_sys::Win32::System::IO::OVERLAPPED;

/// The pauses after a rename that has failed because a virus scanner or an indexer has the file open.
const RENAME_PAUSES_MS: [u64; 4] = [10, 40, 150, 600];

/// These calls also move the file's position.
pub trait FileExt {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

impl FileExt for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.seek_read(buffer, offset)
    }

    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        repeat(buffer.len(), ErrorKind::UnexpectedEof, |done| {
            self.seek_read(&mut buffer[done..], offset + done as u64)
        })
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        repeat(bytes.len(), ErrorKind::WriteZero, |done| {
            self.seek_write(&bytes[done..], offset + done as u64)
        })
    }
}

fn repeat(len: usize, stuck: ErrorKind, mut step: impl FnMut(usize) -> io::Result<usize>) -> io::Result<()> {
    let mut done = 0;
    while done < len {
        done += Some(step(done)?).filter(|more| *more > 0).ok_or(stuck)?;
    }
    Ok(())
}

/// Every file counts as this user's own, and as on one device. [`file_id`] tells devices apart.
pub trait MetadataExt {
    fn ino(&self) -> u64 {
        0
    }
    fn dev(&self) -> u64 {
        0
    }
    fn uid(&self) -> u32 {
        0
    }
    fn gid(&self) -> u32 {
        0
    }
    fn mode(&self) -> u32 {
        0o700
    }
    fn ctime(&self) -> i64 {
        self.mtime()
    }
    fn ctime_nsec(&self) -> i64 {
        self.mtime_nsec()
    }
    fn mtime(&self) -> i64;
    fn mtime_nsec(&self) -> i64;
    fn blocks(&self) -> u64;
}

impl MetadataExt for Metadata {
    fn mtime(&self) -> i64 {
        self.last_write_time() as i64 / TICKS_PER_SECOND - EPOCH_SECS
    }
    fn mtime_nsec(&self) -> i64 {
        self.last_write_time() as i64 % TICKS_PER_SECOND * 100
    }
    fn blocks(&self) -> u64 {
        self.len().div_ceil(512)
    }
}

pub trait OpenOptionsExt {
    fn mode(&mut self, _: u32) -> &mut Self {
        self
    }
}

impl OpenOptionsExt for OpenOptions {}

pub fn set_mode(_: &File, _: u32) -> io::Result<()> {
    Ok(())
}

pub fn copy_access(_: &Metadata, _: &File) -> io::Result<()> {
    Ok(())
}

pub fn check_readable(path: &Path) -> io::Result<()> {
    open_attributes(path, FILE_READ_DATA, true).map(drop)
}

/// `/` holds only the drives.
pub fn check_writable(dir: &Path) -> io::Result<()> {
    if dir.as_os_str() == "/" {
        return Err(ErrorKind::PermissionDenied.into());
    }
    open_attributes(dir, FILE_ADD_FILE, true).map(drop)
}

pub fn unfollowed() -> OpenOptions {
    let mut options = File::options();
    options.custom_flags(FILE_FLAG_OPEN_REPARSE_POINT);
    options
}

pub fn open_to_touch(path: &Path) -> io::Result<File> {
    let open = |access| unfollowed().access_mode(access).open(path);
    open(GENERIC_READ | FILE_WRITE_ATTRIBUTES).or_else(|_| open(GENERIC_READ))
}

pub fn open_dir(dir: &Path) -> io::Result<File> {
    open_attributes(dir, FILE_WRITE_ATTRIBUTES, true)
}

/// A directory itself cannot be locked.
pub fn open_dir_lock(dir: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(dir.join(".lock"))
}

/// Locks are mandatory, so this one covers a byte far beyond the end.
pub fn lock_advisory(file: &File) -> io::Result<()> {
    let mut at = OVERLAPPED::default();
    at.Anonymous.Anonymous.OffsetHigh = 1 << 30;
    // SAFETY: the handle is synchronous, so the call is done with the structure when it returns.
    check(unsafe { LockFileEx(file.as_raw_handle(), LOCKFILE_EXCLUSIVE_LOCK, 0, 1, 0, &mut at) })
}

pub fn replace(from: &Path, to: &Path) -> io::Result<()> {
    let paths = [verbatim(from)?, verbatim(to)?].map(wide);
    let rename = || {
        let flags = MOVEFILE_REPLACE_EXISTING | MOVEFILE_WRITE_THROUGH;
        // SAFETY: both paths end with a NUL.
        let moved = check(unsafe { MoveFileExW(paths[0].as_ptr(), paths[1].as_ptr(), flags) });
        // This can also replace a file that is open, but does not wait for the disk.
        moved.or_else(|_| fs::rename(from, to))
    };
    for pause_ms in RENAME_PAUSES_MS {
        match rename() {
            Err(error) if is_one_of(&error, [ERROR_SHARING_VIOLATION, ERROR_ACCESS_DENIED]) => {
                std::thread::sleep(Duration::from_millis(pause_ms));
            }
            done => return done,
        }
    }
    rename()
}

/// There is no such call. [`replace`] waits for the disk itself.
pub fn sync_dir(_: &Path) -> io::Result<()> {
    Ok(())
}

fn is_one_of<const N: usize>(error: &io::Error, codes: [WIN32_ERROR; N]) -> bool {
    error.raw_os_error().is_some_and(|code| codes.contains(&(code as u32)))
}

pub fn cannot_sync(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::InvalidInput)
        || is_one_of(error, [ERROR_INVALID_HANDLE, ERROR_INVALID_FUNCTION])
}

pub fn is_media_error(error: &io::Error) -> bool {
    is_one_of(error, [ERROR_CRC, ERROR_IO_DEVICE, ERROR_FILE_CORRUPT])
}

pub(crate) fn read_more_at(file: &File, buffer: &mut Vec<u8>, offset: u64) -> io::Result<usize> {
    let filled = buffer.len();
    buffer.resize(buffer.capacity(), 0);
    let read = file.seek_read(&mut buffer[filled..], offset);
    buffer.truncate(filled + read.as_ref().unwrap_or(&0));
    read
}

pub fn disk_space(dir: &Path) -> io::Result<DiskSpace> {
    // A share needs the final backslash.
    let path = wide(verbatim(dir)?.join(""));
    let mut space = DiskSpace { total: 0, free: 0 };
    // SAFETY: the path ends with a NUL, and the last result is optional.
    check(unsafe { GetDiskFreeSpaceExW(path.as_ptr(), &mut space.free, &mut space.total, null_mut()) })?;
    Ok(space)
}

pub fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    identity(&open_attributes(path, 0, true)?).map(|[volume, index, _]| (volume, index))
}

pub fn disk_order(_: &DirEntry) -> u64 {
    0
}

pub fn is_block_device(_: FileType) -> bool {
    false
}

pub fn duplicate(stream: impl AsHandle) -> io::Result<File> {
    Ok(stream.as_handle().try_clone_to_owned()?.into())
}

/// The programs of MSYS and Git cannot write to a handle that may only append.
pub fn open_for_output(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}

/// A restore sets the time of creation, so this is that of the last change to the attributes.
pub fn arrival_time(path: &Path) -> io::Result<SystemTime> {
    let secs = basic_info(&open_attributes(path, 0, true)?)?.ChangeTime / TICKS_PER_SECOND - EPOCH_SECS;
    Ok(SystemTime::UNIX_EPOCH + Duration::from_secs(secs.max(0) as u64))
}

/// Any program may set that time here, and an index of NTFS has a sequence number instead.
pub fn birth_time(_: &Path) -> Option<SystemTime> {
    None
}
