//! A source that shows the tree at one path under another.

use crate::error::{Error, Result};
use crate::files::real_source::absolute;
use crate::files::source::join;
use crate::files::{FileKind, Listed, Listing, Meta, Opened, Source, Stat};
use async_trait::async_trait;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

/// The path that a backup reads, and the one that it records.
#[derive(Clone)]
pub(super) struct Rename {
    read: Vec<u8>,
    pub recorded: Vec<u8>,
}

impl Rename {
    /// Checks `recorded` against the paths to back up.
    pub fn new(paths: &[Vec<u8>], recorded: &Path) -> Result<Self> {
        let [read] = paths else {
            return Err(Error::Invalid(
                "--as needs exactly one path to back up; run a backup for each".into(),
            ));
        };
        if !recorded.has_root() {
            return Err(Error::Invalid(format!("--as must be an absolute path: {}", recorded.display())));
        }
        let failed = |error| Error::local(recorded.display().to_string(), error);
        Ok(Rename { read: read.clone(), recorded: absolute(recorded.as_os_str()).map_err(failed)? })
    }

    /// Wraps a source that has the path to read.
    pub(crate) fn apply(&self, inner: Arc<dyn Source>) -> Arc<dyn Source> {
        Arc::new(Renamed { inner, rename: self.clone(), dev: OnceLock::new() })
    }

    /// The path to read for a recorded one. Fails outside the renamed tree.
    fn to_read(&self, path: &[u8]) -> io::Result<Vec<u8>> {
        match below(&self.recorded, path).ok_or(io::ErrorKind::NotFound)? {
            b"" => Ok(self.read.clone()),
            rest => Ok(join(&self.read, rest)),
        }
    }
}

/// The rest of a path that is `dir` or lies below it.
fn below<'a>(dir: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
    let rest = path.strip_prefix(dir)?;
    if rest.is_empty() || dir == b"/" { Some(rest) } else { rest.strip_prefix(b"/") }
}

struct Renamed {
    inner: Arc<dyn Source>,
    rename: Rename,
    /// The device of the path to read.
    dev: OnceLock<u64>,
}

impl Renamed {
    /// A directory above the recorded path. It has no times, so that it is the same in every run.
    /// It has the permissions of the real one, if any, which a restore in place would overwrite.
    async fn ancestor(&self, path: &[u8]) -> Stat {
        let meta = match self.inner.stat(path).await {
            Ok(Stat { kind: FileKind::Dir, meta: Meta { mode, uid, gid, user, group, xattrs, .. } }) => {
                Meta { mode, uid, gid, user, group, xattrs, ..Meta::default() }
            }
            _ => Meta::placeholder(),
        };
        Stat { kind: FileKind::Dir, meta }
    }

    /// The recorded path itself. Its errors name the path that was read.
    async fn top(&self) -> io::Result<Stat> {
        let Rename { read, recorded } = &self.rename;
        let stat = self.inner.stat(read).await.and_then(|stat| match stat.kind {
            FileKind::Dir => Ok(stat),
            _ if recorded == b"/" => Err(io::Error::other("only a directory can be recorded as /")),
            _ => Ok(stat),
        });
        let named = |e: io::Error| {
            io::Error::new(e.kind(), format!("read from {}: {e}", String::from_utf8_lossy(read)))
        };
        stat.inspect(|stat| _ = self.dev.set(stat.meta.dev)).map_err(named)
    }
}

/// Records the top file system as device 0. Each LVM, Btrfs or ZFS snapshot may get a new number,
/// which would change every directory of the backup.
fn with_stable_device(mut stat: Stat, top: Option<u64>) -> Stat {
    if Some(stat.meta.dev) == top {
        stat.meta.dev = 0;
    }
    stat
}

#[async_trait]
impl Source for Renamed {
    fn is_stream(&self) -> bool {
        self.inner.is_stream()
    }

    fn is_snapshot(&self) -> bool {
        self.inner.is_snapshot()
    }

    fn holds_objects(&self) -> bool {
        self.inner.holds_objects()
    }

    fn complete_stat(&self, path: &[u8], stat: &mut Stat) {
        if let Ok(path) = self.rename.to_read(path) {
            self.inner.complete_stat(&path, stat);
        }
    }

    fn is_inconsistent(&self, path: &[u8]) -> bool {
        self.rename.to_read(path).is_ok_and(|path| self.inner.is_inconsistent(&path))
    }

    fn take_attribute_error(&self, path: &[u8]) -> Option<io::Error> {
        self.inner.take_attribute_error(&self.rename.to_read(path).ok()?)
    }

    async fn has_unique_inodes(&self, path: &[u8]) -> bool {
        let Ok(path) = self.rename.to_read(path) else { return false };
        self.inner.has_unique_inodes(&path).await
    }

    async fn is_mount_point(&self, path: &[u8]) -> bool {
        let Ok(path) = self.rename.to_read(path) else { return false };
        self.inner.is_mount_point(&path).await
    }

    async fn mounts_below(&self, path: &[u8]) -> Vec<Vec<u8>> {
        let Ok(path) = self.rename.to_read(path) else { return Vec::new() };
        self.inner.mounts_below(&path).await
    }

    async fn is_own(&self, path: &[u8], depth: usize) -> bool {
        let Ok(path) = self.rename.to_read(path) else { return false };
        self.inner.is_own(&path, depth).await
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        let stat = match below(path, &self.rename.recorded) {
            Some(b"") => self.top().await?,
            Some(_) => return Ok(self.ancestor(path).await),
            None => self.inner.stat(&self.rename.to_read(path)?).await?,
        };
        Ok(with_stable_device(stat, self.dev.get().copied()))
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        let inner = self.inner.list(&self.rename.to_read(path)?).await?;
        Ok(Box::new(RenamedListing { inner, dev: self.dev.get().copied() }))
    }

    async fn list_ahead(&self, paths: &[Vec<u8>]) -> Vec<Option<Box<dyn Listing>>> {
        let Ok(paths) = paths.iter().map(|path| self.rename.to_read(path)).collect::<io::Result<Vec<_>>>()
        else {
            return Vec::new();
        };
        let renamed =
            |inner| Box::new(RenamedListing { inner, dev: self.dev.get().copied() }) as Box<dyn Listing>;
        self.inner.list_ahead(&paths).await.into_iter().map(|listing| listing.map(renamed)).collect()
    }

    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.inner.open(&self.rename.to_read(path)?, want).await
    }

    async fn open_following(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.inner.open_following(&self.rename.to_read(path)?, want).await
    }

    async fn open_all(&self, paths: &[Vec<u8>], want: usize) -> Vec<io::Result<Opened>> {
        let mapped: Vec<_> = paths.iter().map(|path| self.rename.to_read(path)).collect();
        let inside: Vec<_> = mapped.iter().flatten().cloned().collect();
        let mut opened = self.inner.open_all(&inside, want).await.into_iter();
        let mut next = || opened.next().unwrap_or_else(|| Err(io::Error::other("it was not opened")));
        mapped.into_iter().map(|path| path.and_then(|_| next())).collect()
    }
}

struct RenamedListing {
    inner: Box<dyn Listing>,
    dev: Option<u64>,
}

#[async_trait]
impl Listing for RenamedListing {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        let page = self.inner.next().await?.into_iter();
        let stable = |stat| with_stable_device(stat, self.dev);
        Ok(page.map(|Listed { name, stat }| Listed { name, stat: stat.map(stable) }).collect())
    }
}
