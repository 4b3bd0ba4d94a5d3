//! The [`Source`] trait: the file tree that a backup reads. The real implementation reads the file
//! system, and the simulator generates one from a seed. Paths are absolute and raw bytes. An error
//! concerns only its path and does not end the backup, except for a stream.

use super::meta::{Fingerprint, Stat};
use async_trait::async_trait;
use bytes::Bytes;
use std::io;

/// One directory entry.
#[derive(Debug)]
pub struct Listed {
    /// Last component of its path.
    pub name: Vec<u8>,
    /// Its metadata, or an error if the entry vanished or is inaccessible.
    pub stat: io::Result<Stat>,
}

/// A directory being listed, in ascending order of names (as bytes), each name once.
#[async_trait]
pub trait Listing: Send {
    /// Returns the next page of at most [`farshore_core::limits::PAGE_ROWS_MAX`] entries. Empty at
    /// the end.
    async fn next(&mut self) -> io::Result<Vec<Listed>>;
}

/// A regular file being read from start to end.
#[async_trait]
pub trait SourceFile: Send {
    /// Reads about `want` bytes. Returns fewer only at the end of the file.
    async fn read(&mut self, want: usize) -> io::Result<Bytes>;
    /// Skips the hole at the current position, up to `max` bytes, and returns its length; 0 if
    /// there is none or the source cannot tell.
    async fn skip_hole(&mut self, _max: u64) -> io::Result<u64> {
        Ok(0)
    }
    /// The open file's current fingerprint.
    async fn fingerprint(&mut self) -> io::Result<Fingerprint>;
}

/// A newly opened regular file with its first bytes, so that a small file takes one call.
pub struct Opened {
    /// The first bytes: at least `want`, unless the file is shorter.
    pub head: Bytes,
    /// The file's fingerprint after `head` was read.
    pub seen: Fingerprint,
    /// The rest, if the file did not end within `head`.
    pub rest: Option<Box<dyn SourceFile>>,
}

/// A file tree to back up. Calls may run concurrently and are cancel-safe. They follow symbolic
/// links only in the ancestors of requested paths.
#[async_trait]
pub trait Source: Send + Sync {
    /// Whether the source is a stream: it can be read only once, and its length is unknown until
    /// the end. A read error then fails the backup.
    fn is_stream(&self) -> bool {
        false
    }
    /// Whether the source is a snapshot being copied. All of it is read, regardless of the paths
    /// that the copy records.
    fn is_snapshot(&self) -> bool {
        false
    }
    /// Whether the files are objects. An object is read in one version, and its inode number
    /// changes with its contents. Its extended attributes are known only once it is opened.
    fn holds_objects(&self) -> bool {
        false
    }
    /// Adds to the [`Stat`] of an object what opening it has revealed.
    fn complete_stat(&self, _path: &[u8], _stat: &mut Stat) {}
    /// Whether a file that was listed is known to mix old and new contents.
    fn is_inconsistent(&self, _path: &[u8]) -> bool {
        false
    }
    /// Why the last [`Stat`] of a path lacks extended attributes, if it does. Reported once.
    fn take_attribute_error(&self, _path: &[u8]) -> Option<io::Error> {
        None
    }
    /// Whether equal inode numbers on this path's file system prove that two names are one file.
    async fn has_unique_inodes(&self, _path: &[u8]) -> bool {
        true
    }
    /// Whether something is mounted at a path whose device differs from its directory's.
    async fn is_mount_point(&self, _path: &[u8]) -> bool {
        true
    }
    /// The mount points at or below a path, relative to it. A later backup asks about one that has gone.
    async fn mounts_below(&self, _path: &[u8]) -> Vec<Vec<u8>> {
        Vec::new()
    }
    /// Whether an entry, `depth` levels below the path that is backed up, belongs to a Farshore store
    /// or cluster and is left out. A wrapper must pass this call on.
    async fn is_own(&self, _path: &[u8], _depth: usize) -> bool {
        false
    }
    /// Like [`Self::open`], but follows a symbolic link. Used for marker and ignore files.
    async fn open_following(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.open(path, want).await
    }
    /// Returns the metadata of a path.
    async fn stat(&self, path: &[u8]) -> io::Result<Stat>;
    /// Lists a directory.
    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>>;
    /// Lists directories before they are needed, and in any order. One that has no result is listed
    /// with [`Self::list`] in its turn.
    async fn list_ahead(&self, _paths: &[Vec<u8>]) -> Vec<Option<Box<dyn Listing>>> {
        Vec::new()
    }
    /// Opens a regular file and reads its first `want` bytes; anything but a regular file is an
    /// error.
    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened>;
    /// Opens several files like [`Self::open`], with one result per path in order. It batches small
    /// files, which are not worth a compute job each.
    async fn open_all(&self, paths: &[Vec<u8>], want: usize) -> Vec<io::Result<Opened>> {
        let mut opened = Vec::with_capacity(paths.len());
        for path in paths {
            opened.push(self.open(path, want).await);
        }
        opened
    }
}

/// Joins a directory and a name.
pub fn join(dir: &[u8], name: &[u8]) -> Vec<u8> {
    let mut path = Vec::with_capacity(dir.len() + 1 + name.len());
    path.extend_from_slice(dir);
    if !dir.ends_with(b"/") {
        path.push(b'/');
    }
    path.extend_from_slice(name);
    path
}
