//! The parent snapshot's small files by content, so that renamed and moved ones are not stored again.
//!
//! The index costs a second walk of the parent's tree, so it is built only once a backup needs it.

use super::recent::Recent;
use crate::backup::Context;
use crate::files::FileTime;
use crate::format::{Content, ContentChunk, Entry, InBundle, Node, Slice, SnapshotInfo};
use crate::walk::{Step, Walk};
use farshore_core::id::ChunkId;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use tokio::sync::OnceCell;

/// Most files in the index, at 64 bytes each. Those that were modified longest ago are left out.
const FILES_MAX: usize = 1 << 19;
/// Newly written files are rarely duplicates. They justify the walk once there is one for this many
/// files of the parent.
const FILES_PER_NEW_FILE: u64 = 1_024;

/// The lazily built index.
pub(crate) struct ParentFiles<'a> {
    ctx: &'a Context,
    parent: Option<&'a SnapshotInfo>,
    new_files: AtomicU64,
    index: OnceCell<Index>,
    reused: Mutex<Reused>,
}

/// What the bundle stage does not see of the directories that are reused whole.
struct Reused {
    files: Recent<InBundle>,
    /// The steps that each of those on their way to it stands for.
    dirs: VecDeque<usize>,
}

/// The bundles of which the parent uses at least half, and their files. Both are sorted by id.
#[derive(Default)]
struct Index {
    bundles: Vec<ChunkId>,
    files: Vec<File>,
}

#[derive(Clone, Copy)]
struct File {
    key: Key,
    bundle: InBundle,
    modified_s: u32,
}

/// Half of a file's keyed hash, and its length. Nobody without the key can make two collide.
type Key = ([u8; 16], u32);

fn key(chunk: ContentChunk) -> Key {
    (std::array::from_fn(|at| chunk.id.0[at]), chunk.len)
}

impl<'a> ParentFiles<'a> {
    pub(crate) fn new(ctx: &'a Context, parent: Option<&'a SnapshotInfo>) -> Self {
        let reused = Mutex::new(Reused { files: Recent::new(), dirs: VecDeque::new() });
        ParentFiles { ctx, parent, new_files: AtomicU64::new(0), index: OnceCell::new(), reused }
    }

    /// Remembers the small files of a reused directory, so that a copy of one is not stored again.
    pub(crate) fn note_reused<'e>(&self, entries: impl Iterator<Item = &'e Entry>) {
        let mut reused = self.reused();
        for entry in entries {
            if let Node::File { content: Content::Slice(slice), .. } = &entry.node {
                reused.files.insert(slice.chunk.id, slice.bundle);
            }
        }
    }

    /// Announces a reused directory that stands for so many steps.
    pub(crate) fn note_reused_dir(&self, steps: usize) {
        self.reused().dirs.push_back(steps);
    }

    /// The steps of the next reused directory.
    pub(super) fn take_reused_dir(&self) -> usize {
        self.reused().dirs.pop_front().unwrap_or(0)
    }

    fn reused(&self) -> MutexGuard<'_, Reused> {
        self.reused.lock().expect("lock poisoned")
    }

    /// Where the parent stores these contents under any name.
    pub(super) async fn find(&self, chunk: ContentChunk, modified: FileTime) -> Option<Slice> {
        let parent = self.parent?;
        if let Some(bundle) = self.reused().files.get(&chunk.id) {
            return Some(Slice { chunk, bundle });
        }
        // A rename keeps the modification time.
        let is_worth_it = modified.as_ms() <= parent.scan_end_ms as i64
            || self.new_files.fetch_add(1, Ordering::Relaxed)
                >= parent.stats.total_files / FILES_PER_NEW_FILE;
        let files = &if is_worth_it { self.index().await } else { self.index.get()? }.files;
        let at = files.binary_search_by_key(&key(chunk), |file| file.key).ok()?;
        Some(Slice { chunk, bundle: files[at].bundle })
    }

    /// Whether the parent is known to use at least half of a bundle.
    pub(super) async fn is_dense(&self, bundle: ChunkId) -> bool {
        self.index().await.bundles.binary_search(&bundle).is_ok()
    }

    async fn index(&self) -> &Index {
        self.index.get_or_init(|| async { Index::of(self.small_files().await) }).await
    }

    /// An unreadable directory only costs deduplication, and the scan reports it.
    async fn small_files(&self) -> Vec<File> {
        let Some(parent) = self.parent else { return Vec::new() };
        let mut walk = Walk::new(self.ctx.chunks.clone(), parent.root);
        let mut files = Vec::new();
        while let Some(step) = walk.next().await {
            if let Step::Entry(_, entry) = step
                && let Node::File { content, .. } = &entry.node
                && let Some(slice) = Slice::of(content).filter(Slice::is_sound)
                && slice.chunk.len <= self.ctx.config.bundle_bytes
            {
                let modified_s = entry.meta.mtime.secs.clamp(0, u32::MAX.into()) as u32;
                push_bounded(
                    &mut files,
                    File { key: key(slice.chunk), bundle: slice.bundle, modified_s },
                    FILES_MAX,
                );
            }
        }
        files
    }
}

/// Drops the oldest quarter of a full list.
fn push_bounded(files: &mut Vec<File>, file: File, max: usize) {
    if files.len() == max {
        files.select_nth_unstable_by_key(max * 3 / 4, |file| Reverse((file.modified_s, file.bundle.id)));
        files.truncate(max * 3 / 4);
    }
    files.push(file);
}

impl Index {
    fn of(mut files: Vec<File>) -> Self {
        // Identical files share a slice, which counts once.
        files.sort_unstable_by_key(|file| (file.bundle.id, file.bundle.offset));
        files.dedup_by_key(|file| file.bundle);
        let is_dense = |same: &&[File]| {
            2 * same.iter().map(|file| u64::from(file.key.1)).sum::<u64>() >= u64::from(same[0].bundle.len)
        };
        let dense = files.chunk_by(|a, b| a.bundle.id == b.bundle.id).filter(is_dense);
        let bundles: Vec<ChunkId> = dense.map(|same| same[0].bundle.id).collect();
        files.retain(|file| bundles.binary_search(&file.bundle.id).is_ok());
        files.sort_unstable_by_key(|file| file.key);
        Index { bundles, files }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_index_keeps_the_newest_files() {
        let mut files = Vec::new();
        let bundle = InBundle { id: ChunkId([0; 32]), len: 1, offset: 0 };
        for n in 0..1_000 {
            push_bounded(&mut files, File { key: Key::default(), bundle, modified_s: n * 7 % 1_000 }, 100);
            assert!(files.len() <= 100);
        }
        assert_eq!(files.iter().filter(|file| file.modified_s >= 925).count(), 75);
        assert_eq!(size_of::<File>(), 64);
    }
}
