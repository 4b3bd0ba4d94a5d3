//! Hard links: caches the chunk list of a file so that its other links need not be read. The cache
//! is bounded, and a file that does not fit is read again.

use crate::files::{Fingerprint, Meta, Source, Stat};
use crate::format::ContentChunk;
use std::collections::BTreeMap;

/// Maximum chunks in the cache, which take a few MiB.
pub(crate) const CHUNKS_MAX: usize = 65_536;
/// Maximum files in the cache. Empty files have no chunks, so they need their own bound.
const FILES_MAX: usize = 65_536;

/// Files with several hard links, by device and inode.
#[derive(Default)]
pub struct HardLinks {
    files: BTreeMap<(u64, u64), CachedFile>,
    chunks: usize,
    /// For each device seen, whether its inode numbers identify files.
    unique_inodes: BTreeMap<u64, bool>,
    /// Files up to this size are not cached, because they are not stored as their own chunks.
    bundle_bytes: u32,
}

enum CachedFile {
    /// The first link is queued for reading.
    Queued,
    Read {
        seen: Fingerprint,
        chunks: Vec<ContentChunk>,
        /// Links not yet seen. Some may be outside the backed-up paths.
        names_left: u64,
    },
}

fn key(meta: &Meta) -> Option<(u64, u64)> {
    (meta.nlink > 1).then_some((meta.dev, meta.ino))
}

impl HardLinks {
    /// Creates a cache that leaves small files to the bundle stage, which stores equal ones once.
    pub(super) fn above(bundle_bytes: u32) -> Self {
        HardLinks { bundle_bytes, ..Self::default() }
    }

    /// Whether a file is small enough for a bundle.
    pub(super) fn is_bundled(&self, stat: &Stat) -> bool {
        stat.fingerprint().is_some_and(|seen| (1..=u64::from(self.bundle_bytes)).contains(&seen.size))
    }

    /// Whether a file has several hard links and its inode number reliably identifies it.
    pub(super) async fn is_hard_link(&mut self, source: &dyn Source, path: &[u8], meta: &Meta) -> bool {
        if meta.nlink > 1 && !self.unique_inodes.contains_key(&meta.dev) {
            self.unique_inodes.insert(meta.dev, source.has_unique_inodes(path).await);
        }
        meta.nlink > 1 && self.unique_inodes.get(&meta.dev) == Some(&true)
    }

    /// Whether another link to this file came earlier. If not, registers this one as the first.
    pub fn expect(&mut self, meta: &Meta) -> bool {
        let Some(key) = key(meta) else { return false };
        if self.files.contains_key(&key) {
            return true;
        }
        if self.files.len() < FILES_MAX {
            self.files.insert(key, CachedFile::Queued);
        }
        false
    }

    /// Records the result of reading a link: the file's fingerprint after the last byte, and its
    /// chunks. `None` means that the result cannot be reused.
    pub(crate) fn note(&mut self, meta: &Meta, read: Option<(Fingerprint, Vec<ContentChunk>)>) {
        let Some(key) = key(meta) else { return };
        self.forget(key);
        let Some((seen, chunks)) = read else { return };
        if matches!(chunks[..], [only] if only.len <= self.bundle_bytes) {
            return;
        }
        if self.files.len() < FILES_MAX && self.chunks + chunks.len() <= CHUNKS_MAX {
            self.chunks += chunks.len();
            self.files.insert(key, CachedFile::Read { seen, chunks, names_left: meta.nlink - 1 });
        }
    }

    /// The cached chunks of this file, if it has not changed since they were read.
    pub(crate) fn chunks_of(&mut self, stat: &Stat) -> Option<Vec<ContentChunk>> {
        let key = key(&stat.meta)?;
        let Some(CachedFile::Read { seen, chunks, names_left }) = self.files.get_mut(&key) else {
            return None;
        };
        if stat.fingerprint() != Some(*seen) {
            return None;
        }
        *names_left = names_left.saturating_sub(1);
        if *names_left > 0 {
            return Some(chunks.clone());
        }
        let chunks = std::mem::take(chunks);
        self.chunks -= chunks.len();
        self.files.remove(&key);
        Some(chunks)
    }

    fn forget(&mut self, key: (u64, u64)) {
        if let Some(CachedFile::Read { chunks, .. }) = self.files.remove(&key) {
            self.chunks -= chunks.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::FileKind;
    use farshore_core::id::ChunkId;

    fn stat(ino: u64, nlink: u64, size: u64) -> Stat {
        Stat { kind: FileKind::File { size }, meta: Meta { ino, nlink, ..Meta::default() } }
    }
    fn chunks(count: usize) -> Vec<ContentChunk> {
        vec![ContentChunk { id: ChunkId([1; 32]), len: 1 }; count]
    }
    fn read(links: &mut HardLinks, stat: &Stat, count: usize) {
        links.note(&stat.meta, Some((stat.fingerprint().unwrap(), chunks(count))));
    }

    #[test]
    fn an_entry_is_evicted_after_its_last_link() {
        let mut links = HardLinks::default();
        let file = stat(1, 3, 10);
        assert!(!links.expect(&file.meta) && links.expect(&file.meta));
        assert_eq!(links.chunks_of(&file), None, "it is not read yet");
        read(&mut links, &file, 2);
        assert_eq!(links.chunks_of(&file), Some(chunks(2)));
        assert_eq!(links.chunks_of(&stat(1, 3, 11)), None, "it has changed");
        assert_eq!(links.chunks_of(&file), Some(chunks(2)));
        assert!(links.files.is_empty() && links.chunks == 0);
        assert!(!links.expect(&stat(2, 1, 1).meta) && !links.expect(&stat(2, 1, 1).meta), "a single link");
    }

    #[test]
    fn what_failed_or_is_too_long_is_not_remembered() {
        let mut links = HardLinks::default();
        for (ino, count) in [(1, None), (2, Some(CHUNKS_MAX - 1)), (3, Some(2))] {
            let file = stat(ino, 2, 5);
            assert!(!links.expect(&file.meta));
            links.note(&file.meta, count.map(|count| (file.fingerprint().unwrap(), chunks(count))));
        }
        assert_eq!(links.chunks_of(&stat(1, 2, 5)), None);
        assert_eq!(links.chunks_of(&stat(3, 2, 5)), None);
        assert_eq!(links.chunks_of(&stat(2, 2, 5)).map(|c| c.len()), Some(CHUNKS_MAX - 1));
        assert!(!links.expect(&stat(3, 2, 5).meta), "the next link counts as the first again");
    }
}
