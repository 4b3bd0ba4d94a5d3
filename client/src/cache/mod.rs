//! The local cache of tree chunks, which saves downloading a snapshot's directories again. It also has
//! the block hashes of large files that change, which save storing their unchanged parts again.
//!
//! Chunks are stored sealed and are verified against their ids when they are read. A missing, stale
//! or corrupt cache therefore costs only time, and processes share one without locking.
#![expect(clippy::disallowed_methods, reason = "this module wraps the cache directory")]

pub mod blocks;
mod chunks;
mod evict;

pub(crate) use blocks::{IndexName, IndexStore};
pub(crate) use chunks::LocalChunks;

use crate::progress::Progress;
use farshore_core::host::WallClock;
use farshore_core::id::RepoId;
use farshore_core::limits::LOCAL_CACHE_BYTES_DEFAULT;
use farshore_core::os::MetadataExt;
use std::collections::BTreeMap;
use std::fs::{self, DirEntry, Metadata};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The subdirectory for keys that can read the repository.
const CHUNKS_DIR: &str = "tree-chunks";
/// The subdirectory for put-only keys, which cannot open the repository's chunks.
pub(crate) const PUT_ONLY_DIR: &str = "put-only";

/// A cache directory, which may serve several repositories. Its methods block on the file system.
#[derive(Clone, Debug)]
pub struct Cache {
    dir: PathBuf,
    max_bytes: u64,
}

impl Cache {
    /// A cache in `dir`, an absolute path. The directory is created when it is first needed.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Cache { dir: dir.into(), max_bytes: LOCAL_CACHE_BYTES_DEFAULT }
    }

    /// Sets the disk space that one repository's chunks may take. The least recently used ones are
    /// evicted first. Its block hashes may take as much again.
    #[must_use]
    pub fn with_max_bytes(self, max_bytes: u64) -> Self {
        Cache { max_bytes, ..self }
    }

    /// The cache directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The subdirectories that the cache writes to. It touches nothing else.
    pub fn own_dirs(&self) -> [PathBuf; 2] {
        [CHUNKS_DIR, PUT_ONLY_DIR].map(|name| self.dir.join(name))
    }

    /// The cached repositories, each with the time of its last use in Unix milliseconds.
    pub fn repositories(&self) -> io::Result<BTreeMap<RepoId, u64>> {
        let mut found = BTreeMap::<RepoId, u64>::new();
        for dir in self.own_dirs() {
            for (entry, stat) in entries(&dir)? {
                let repo = entry.file_name().to_str().and_then(|name| name.parse().ok());
                if let Some(repo) = repo
                    && stat.is_dir()
                {
                    let used_ms = found.entry(repo).or_default();
                    *used_ms = modified_ms(&stat).max(*used_ms);
                }
            }
        }
        Ok(found)
    }

    /// The disk space that a repository's cache takes, in bytes.
    pub fn size_of(&self, repo: RepoId) -> io::Result<u64> {
        let mut bytes = 0;
        let mut dirs = Vec::from(self.dirs_of(repo));
        while let Some(dir) = dirs.pop() {
            for (entry, stat) in entries(&dir)? {
                bytes += stat.blocks() * 512;
                dirs.extend(stat.is_dir().then(|| entry.path()));
            }
        }
        Ok(bytes)
    }

    /// Removes a repository's cache.
    pub fn remove(&self, repo: RepoId) -> io::Result<()> {
        self.dirs_of(repo).iter().try_for_each(|dir| if_found(fs::remove_dir_all(dir)).map(drop))
    }

    pub(crate) fn chunks(
        &self,
        repo: RepoId,
        clock: Arc<dyn WallClock>,
        notices: Arc<dyn Progress>,
    ) -> LocalChunks {
        let [dir, _] = self.dirs_of(repo);
        LocalChunks::new(dir, self.max_bytes, clock, notices)
    }

    /// They lie too deep for the eviction of chunks.
    pub(crate) fn indexes(&self, repo: RepoId, clock: Arc<dyn WallClock>) -> Arc<dyn IndexStore> {
        let [dir, _] = self.dirs_of(repo);
        Arc::new(blocks::LocalIndexes { dir: dir.join("blocks"), max_bytes: self.max_bytes, clock })
    }

    fn dirs_of(&self, repo: RepoId) -> [PathBuf; 2] {
        self.own_dirs().map(|dir| dir.join(repo.to_string()))
    }
}

/// The entries of a directory. Another process may remove it or them meanwhile.
fn entries(dir: &Path) -> io::Result<Vec<(DirEntry, Metadata)>> {
    let mut found = Vec::new();
    for entry in if_found(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        found.extend(if_found(entry.metadata())?.map(|stat| (entry, stat)));
    }
    Ok(found)
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn modified_ms(stat: &Metadata) -> u64 {
    u64::try_from(stat.mtime()).unwrap_or(0).saturating_mul(1_000)
}

#[cfg(test)]
mod tests;
