//! Private files, locks, durable names, and what else `std::fs` does not do portably.

pub use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};

use crate::os::DiskSpace;
use rustix::fs::{Access, OFlags};
use rustix::io::Errno;
use std::fs::{self, DirBuilder, DirEntry, File, FileType, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, DirEntryExt, FileTypeExt, PermissionsExt, fchown};
use std::path::Path;
use std::time::SystemTime;

/// Creates a directory and any missing parents, for this user alone.
pub fn create_private_dir(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// Creates a file for this user alone. Unless it `must_be_new`, it replaces the contents of an existing one.
pub fn create_private(path: &Path, must_be_new: bool) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).create_new(must_be_new).mode(0o600).open(path)
}

/// Sets the permission bits, where the system has them.
pub fn set_mode(file: &File, mode: u32) -> io::Result<()> {
    file.set_permissions(Permissions::from_mode(mode))
}

/// Gives a file the owner and the mode of one that it is to replace.
pub fn copy_access(old: &Metadata, new: &File) -> io::Result<()> {
    fchown(new, Some(old.uid()), Some(old.gid()))?;
    new.set_permissions(old.permissions())
}

/// Fails if this user cannot read a path.
pub fn check_readable(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(path, Access::READ_OK)?)
}

/// Fails if this user cannot create files in a directory.
pub fn check_writable(dir: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(dir, Access::WRITE_OK | Access::EXEC_OK)?)
}

/// Options that follow no symbolic link and wait on no pipe.
pub fn unfollowed() -> OpenOptions {
    let mut options = File::options();
    options.mode(0o600).custom_flags((OFlags::NOFOLLOW | OFlags::NONBLOCK).bits() as i32);
    options
}

/// Opens a file, [`unfollowed`], to read it and to set its times.
pub fn open_to_touch(path: &Path) -> io::Result<File> {
    unfollowed().read(true).open(path)
}

/// Opens a directory, to read or set its times.
pub fn open_dir(dir: &Path) -> io::Result<File> {
    File::open(dir)
}

/// Opens the file whose lock stands for a directory.
pub fn open_dir_lock(dir: &Path) -> io::Result<File> {
    File::open(dir)
}

/// Waits for an exclusive lock that lets others read the file. That must be open for reading.
pub fn lock_advisory(file: &File) -> io::Result<()> {
    file.lock()
}

/// Renames a file over another. That is durable after [`sync_dir`].
pub fn replace(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)
}

/// Makes the names in a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Whether a sync has failed only because the file is a pipe or a terminal.
pub fn cannot_sync(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidInput
}

/// Whether an error is that of a damaged medium.
pub fn is_media_error(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::IO)
}

/// Reads once into the spare capacity of a buffer. Returns the number of bytes.
pub(crate) fn read_more_at(file: &File, buffer: &mut Vec<u8>, offset: u64) -> io::Result<usize> {
    Ok(rustix::io::pread(file, rustix::buffer::spare_capacity(buffer), offset)?)
}

/// The size of the file system that holds a directory.
pub fn disk_space(dir: &Path) -> io::Result<DiskSpace> {
    let stat = rustix::fs::statvfs(dir)?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Ok(DiskSpace { total: bytes(stat.f_blocks), free: bytes(stat.f_bavail) })
}

/// The device and the inode that a path leads to.
pub fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    path.metadata().map(|found| (found.dev(), found.ino()))
}

/// Sorts the entries of a directory as the disk has them.
pub fn disk_order(entry: &DirEntry) -> u64 {
    entry.ino()
}

/// Whether it is a disk or a partition.
pub fn is_block_device(kind: FileType) -> bool {
    kind.is_block_device()
}

/// A standard stream as a file of its own.
pub fn duplicate(stream: impl AsFd) -> io::Result<File> {
    Ok(stream.as_fd().try_clone_to_owned()?.into())
}

/// Opens a file for the output of child processes.
pub fn open_for_output(path: &Path) -> io::Result<File> {
    File::options().append(true).open(path)
}

/// A time at which a file's contents were on this disk, and which no restore sets back.
pub fn arrival_time(path: &Path) -> io::Result<SystemTime> {
    path.metadata()?.created()
}

/// With [`file_id`], it tells a directory from a later one that has got the same inode.
pub fn birth_time(dir: &Path) -> Option<SystemTime> {
    arrival_time(dir).ok()
}
