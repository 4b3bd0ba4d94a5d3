//! The [`Target`] trait: the file tree that a restore writes. `real_target` implements it for local
//! directories, and the simulator in memory. Names from a snapshot are untrusted until they are
//! validated as a [`RelPath`].

use super::meta::{FileKind, FileTime, Meta};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::limits::ENTRY_NAME_BYTES_MAX;
use std::fmt;
use std::io;
use std::sync::Arc;

/// A file name that is unsafe to pass to a file system.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{:?} is not a usable file name: {why}", String::from_utf8_lossy(.name))]
pub struct BadEntryName {
    /// The name as stored in the snapshot.
    pub name: Vec<u8>,
    /// Why it was rejected.
    pub why: &'static str,
}

/// A path below the target's root. Every component is validated, so it cannot escape the root.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct RelPath(Vec<u8>);

impl RelPath {
    /// The root itself.
    pub fn root() -> Self {
        RelPath::default()
    }
    /// Appends one component. Rejects names that could escape this directory.
    pub fn join(&self, name: &[u8]) -> Result<RelPath, BadEntryName> {
        if let Some(why) = flaw(name) {
            return Err(BadEntryName { name: name.to_vec(), why });
        }
        let slash: &[u8] = if self.0.is_empty() { b"" } else { b"/" };
        Ok(RelPath([&self.0, slash, name].concat()))
    }
    /// Parses a user-supplied path, absolute or relative. Ignores `.` and doubled slashes.
    pub fn from_path(path: &[u8]) -> Result<RelPath, BadEntryName> {
        let mut parts = path.split(|b| *b == b'/').filter(|part| !part.is_empty() && *part != b".");
        parts.try_fold(RelPath::root(), |dir, part| dir.join(part))
    }
    /// The components, outermost first. The root has none.
    pub fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|b| *b == b'/').filter(|part| !part.is_empty())
    }
    /// Splits into parent directory and name. Returns `None` for the root.
    pub fn split(&self) -> Option<(RelPath, &[u8])> {
        if self.0.is_empty() {
            return None;
        }
        Some(match self.0.iter().rposition(|b| *b == b'/') {
            Some(slash) => (RelPath(self.0[..slash].to_vec()), &self.0[slash + 1..]),
            None => (RelPath::root(), &self.0),
        })
    }
    /// The sibling whose name has this ending too. The suffix must be free of slashes.
    pub(crate) fn with_suffix(&self, suffix: &'static str) -> RelPath {
        RelPath([&self.0, suffix.as_bytes()].concat())
    }
    /// Whether it lies below a directory other than the root.
    pub(crate) fn is_below(&self, dir: &RelPath) -> bool {
        self.0.strip_prefix(&dir.0[..]).is_some_and(|rest| rest.starts_with(b"/"))
    }
    /// The components joined by slashes, without a leading one.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}
impl fmt::Display for RelPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}
impl fmt::Debug for RelPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(&self.0))
    }
}

/// Returns the reason if a name is not valid for a directory entry.
pub(crate) fn flaw(name: &[u8]) -> Option<&'static str> {
    Some(match name {
        b"" => "it is empty",
        b"." | b".." => "it leads out of its directory",
        _ if name.contains(&b'/') => "it contains a slash",
        _ if name.contains(&0) => "it contains a zero byte",
        _ if name.len() > ENTRY_NAME_BYTES_MAX => "it is too long",
        _ => return None,
    })
}

/// The result of restoring an entry: it exists, but some attributes may be missing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MetaOutcome {
    /// The attributes that could not be set, each as a phrase such as `xattr user.x: not
    /// supported`.
    pub lost: Vec<String>,
}

/// A small file that is complete in memory.
#[derive(Clone, Debug)]
pub struct WholeFile {
    /// Path below the target.
    pub path: RelPath,
    /// Length in bytes.
    pub size: u64,
    /// The contents as offsets and bytes. Gaps are zero.
    pub pieces: Vec<(u64, Bytes)>,
    /// The attributes to set.
    pub meta: Meta,
}

/// An entry that already exists in the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ExistingEntry {
    /// The length in bytes, if it is a regular file.
    pub file: Option<u64>,
    /// Whether it is a directory.
    pub is_dir: bool,
    /// Whether it is a symbolic link.
    pub is_symlink: bool,
    /// The permission bits that somebody has chosen for it; `0o777` if nobody has.
    pub mode: u32,
    /// The same for all hard links of a file.
    pub inode: u64,
    /// Whether it is a file with several hard links, which share their attributes.
    pub shared: bool,
    /// The modification time.
    pub mtime: FileTime,
    /// Whether it was written since the last boot, so that no power loss can have dropped its data.
    pub this_boot: bool,
}

/// Random access to a regular file. The calls block, so use them only on `Compute`.
pub trait ReadAt: Send + Sync {
    /// Reads `len` bytes at an offset. Returns fewer only at the end of the file.
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>>;
    /// Whether a range is known to be a hole, so that it need not be read.
    fn is_hole(&self, _offset: u64, _len: usize) -> bool {
        false
    }
}

/// A file tree to restore into. No method follows a symbolic link below the root. Existing entries
/// are replaced whole, except that a directory is never replaced.
#[async_trait]
pub trait Target: Send + Sync {
    /// Creates a directory that only its owner can access until `set_dir_meta`. It may already
    /// exist, and its parent must.
    async fn make_dir(&self, path: &RelPath) -> io::Result<()>;
    /// Creates a file of `size` zero bytes. It gets its final name in `finish`.
    async fn begin_file(&self, path: &RelPath, size: u64) -> io::Result<Box<dyn TargetFile>>;
    /// Reopens the unfinished file of an earlier restore with `size` bytes, if the target kept one.
    /// Parts of it may be reusable.
    async fn begun_file(&self, path: &RelPath, size: u64) -> io::Result<Option<Box<dyn TargetFile>>>;
    /// Stats these paths, with one result each. `None` means that the path does not exist.
    async fn look(&self, paths: &[RelPath]) -> Vec<io::Result<Option<ExistingEntry>>>;
    /// Opens an existing regular file for reading.
    async fn open_file(&self, path: &RelPath) -> io::Result<Arc<dyn ReadAt>>;
    /// Sets the attributes of an existing regular file. Fails unless `may_set_meta` allows it.
    async fn set_file_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome>;
    /// Whether an existing regular file can get these attributes without affecting an unrelated
    /// hard link.
    async fn may_set_meta(&self, _: &RelPath, _: &Meta) -> io::Result<bool> {
        Ok(true)
    }
    /// Lists a directory in ascending byte order.
    async fn names(&self, dir: &RelPath) -> io::Result<Vec<Vec<u8>>>;
    /// Whether the target is empty, ignoring the `lost+found` of a new file system.
    async fn is_empty(&self) -> io::Result<bool> {
        Ok(self.names(&RelPath::root()).await?.iter().all(|name| name == b"lost+found"))
    }
    /// Whether a directory is on a different file system from the root.
    async fn is_elsewhere(&self, dir: &RelPath) -> io::Result<bool>;
    /// Whether an existing entry belongs to a Farshore store or cluster, so that a restore must leave it
    /// as it is. For the root, whether it lies in such an entry. A wrapper must pass this call on.
    async fn is_protected(&self, _path: &RelPath) -> io::Result<bool> {
        Ok(false)
    }
    /// Removes an entry recursively. Follows no link and does not enter other file systems.
    async fn remove(&self, path: &RelPath) -> io::Result<()>;
    /// Keeps an entry under the free path `to`, whose directory is made private if it is missing. Unless the
    /// entry `leaves`, its own path keeps the contents too.
    async fn set_aside(&self, _path: &RelPath, _to: &RelPath, _leaves: bool) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// What an existing symbolic link points to.
    async fn read_link(&self, _path: &RelPath) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Creates a symbolic link.
    async fn symlink(&self, path: &RelPath, to: &[u8], meta: &Meta) -> io::Result<MetaOutcome>;
    /// Creates a hard link to the finished file `first`. If that is impossible, creates a copy with
    /// these attributes.
    async fn hard_link(&self, first: &RelPath, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome>;
    /// Creates a pipe, socket or device.
    async fn special(&self, path: &RelPath, kind: &FileKind, meta: &Meta) -> io::Result<MetaOutcome>;
    /// Sets a directory's attributes. Call it after the directory's contents are written.
    async fn set_dir_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome>;
    /// Creates directories, of which each precedes those below it; one result per path, in order.
    async fn make_dirs(&self, paths: Vec<RelPath>) -> Vec<io::Result<()>> {
        let mut results = Vec::with_capacity(paths.len());
        for path in &paths {
            results.push(self.make_dir(path).await);
        }
        results
    }
    /// Sets the attributes of directories, of which each follows those below it; one result per
    /// directory, in order.
    async fn set_dirs_meta(&self, dirs: Vec<(RelPath, Meta)>) -> Vec<io::Result<MetaOutcome>> {
        let mut results = Vec::with_capacity(dirs.len());
        for (path, meta) in &dirs {
            results.push(self.set_dir_meta(path, meta).await);
        }
        results
    }
    /// Creates symbolic links; one result per link, in order.
    async fn symlinks(&self, links: Vec<(RelPath, (Vec<u8>, Meta))>) -> Vec<io::Result<MetaOutcome>> {
        let mut results = Vec::with_capacity(links.len());
        for (path, (to, meta)) in &links {
            results.push(self.symlink(path, to, meta).await);
        }
        results
    }
    /// For a dry run: fails each path that could not be written, and leaves the notices that a write would.
    /// The root stands for setting the target's own attributes.
    async fn check_writes(&self, paths: Vec<RelPath>) -> Vec<io::Result<()>> {
        paths.iter().map(|_| Ok(())).collect()
    }
    /// For a dry run: fails if this system can have no link to this path, or without one no special file.
    fn check_other(&self, _link_to: Option<&[u8]>) -> io::Result<()> {
        Ok(())
    }
    /// Fails if an entry must be kept although the snapshot lacks its name.
    async fn check_extra(&self, _path: &RelPath) -> io::Result<()> {
        Ok(())
    }
    /// Takes the notices for the operator that have accumulated since the last call.
    fn take_notices(&self) -> Vec<String> {
        Vec::new()
    }
    /// Writes many small files, each whole or not at all; one result per file, in order.
    async fn write_files(&self, files: Vec<WholeFile>) -> Vec<io::Result<MetaOutcome>> {
        let mut results = Vec::with_capacity(files.len());
        for file in files {
            results.push(write_whole(self, file).await);
        }
        results
    }
}

async fn write_whole<T: Target + ?Sized>(target: &T, file: WholeFile) -> io::Result<MetaOutcome> {
    let mut open = target.begin_file(&file.path, file.size).await?;
    open.write(file.pieces).await?;
    open.finish(&file.meta).await
}

/// A file being written under a temporary name. Dropping it unfinished removes it.
#[async_trait]
pub trait TargetFile: Send + Sync {
    /// Writes bytes at their offsets, in any order.
    async fn write(&mut self, pieces: Vec<(u64, Bytes)>) -> io::Result<()>;
    /// Reads the existing contents of a resumed or in-place file. `None` if the file is new.
    fn read_back(&self) -> Option<Arc<dyn ReadAt>>;
    /// Reads the file's current contents, if the target supports that.
    fn written(&self) -> Option<Arc<dyn ReadAt>> {
        self.read_back()
    }
    /// Whether this is the existing file being written in place, rather than a new one.
    fn is_in_place(&self) -> bool {
        false
    }
    /// Sets the attributes, then renames the file into place.
    async fn finish(self: Box<Self>, meta: &Meta) -> io::Result<MetaOutcome>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_lead_elsewhere_are_refused() {
        let root = RelPath::root();
        let long = vec![b'x'; ENTRY_NAME_BYTES_MAX + 1];
        for bad in [&b""[..], b".", b"..", b"/", b"a/b", b"../x", b"/etc", b"a\0b", &long] {
            assert!(root.join(bad).is_err(), "{bad:?}");
        }
        for good in [&b"..."[..], b".a", b"\xff\xfe", b"a b\n"] {
            assert!(root.join(good).is_ok(), "{good:?}");
        }
    }

    #[test]
    fn parts_and_split() {
        let path = RelPath::root().join(b"a").unwrap().join(b"b").unwrap().join(b"c").unwrap();
        assert_eq!(path.as_bytes(), b"a/b/c");
        assert_eq!(path.parts().count(), 3);
        let (dir, name) = path.split().unwrap();
        assert_eq!((dir.as_bytes(), name), (&b"a/b"[..], &b"c"[..]));
        assert!(RelPath::root().split().is_none());
        assert_eq!(RelPath::root().parts().count(), 0);
    }
}
