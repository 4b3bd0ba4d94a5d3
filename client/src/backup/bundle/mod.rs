//! The bundle stage, between read and tree: select → reuse → join. It stores small files together in
//! ordinary data chunks, so that they share a row in the catalogue.
//!
//! Data chunks go straight to deduplication. The pieces that wait for a bundle's id therefore hold
//! no memory budget, except for the open bundle itself.
//!
//! - **Bundles follow the scan across directories** and end by the keyed hash of a file, after 32 files
//!   on average. Equal runs of files give equal bundles, on another host or after an interruption. A
//!   bundle also ends at 512 KiB, and once 2,048 items wait for its id.
//! - **A file is not stored twice** if it equals its parent's entry, or one of the last 57,344 distinct
//!   small files of the run. Small hard links rely on this, and are read once for each name.
//! - **Renamed and moved files are found by content** in an index of the parent's small files. It holds
//!   the 393,216 to 524,288 most recently modified ones, in at most 32 MiB and 32 bytes for each bundle.
//!   It costs a second walk of the parent's tree, so it is built only once an old file appears under a
//!   new name, new files exceed one in 1,024, or a bundle looks sparse.
//! - **A bundle is rewritten once less than half of it is in use.** Nodes cannot see that waste. The
//!   backup counts a bundle's bytes over the next 4,096 entries of the scan. If those are too few, and
//!   the whole parent used less than half too, it reads the remaining files again. Waste thus counts one
//!   backup after it arose. `prune --erase` removes all of it.
//! - **Configuration version 3 marks a repository with bundles,** so an older program refuses it when it
//!   opens it. Tree nodes keep version 1. Bundles cannot be turned off again, because that would hide the
//!   mark while snapshots still have them.
//!
//! The threshold of 16 KiB leaves a third of the catalogue rows, in a model of `/usr` and of a cargo
//! registry. A higher one saves few more rows, and similar hosts share much less.
//!
//! Contents inside the directory entry were rejected. Every walk would download them, a new ctime would
//! store them again, and a put-only client would keep them in its cache.

mod join;
mod parent_files;
mod recent;
mod sparse;

pub(crate) use parent_files::ParentFiles;
pub(crate) use sparse::SparseBundles;

use super::lookups::Batching;
use super::read::{BudgetedChunk, Piece};
use super::scan::Reread;
use super::tracker::{ChunkTracker, lookup};
use crate::api::CatalogueApi;
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::format::{ContentChunk, Node, RepoConfig, Slice};
use farshore_core::id::{ChunkId, SessionId};
use farshore_core::limits::{CHUNK_BYTES_MAX, LOOKUP_CHUNKS_MAX};
use futures_util::FutureExt as _;
use join::Join;
use std::collections::BTreeSet;
use tokio::sync::mpsc::{self, Receiver, Sender};

const BATCHING: Batching = Batching { items_max: 512, in_flight: 8 };
/// Capacity of the channels inside the stage.
const ITEMS_WAITING: usize = 256;

const _: () = assert!(BATCHING.items_max <= LOOKUP_CHUNKS_MAX);
// A new bundle must not look sparse because its files are too far apart.
const _: () = assert!(join::HELD_MAX + super::scan::GROUP_STEPS < sparse::WINDOW_STEPS);
// The open bundle and a file's first chunk keep their budget while the read stage waits for its own.
const _: () = assert!(
    join::BUNDLE_BYTES_FULL + RepoConfig::BUNDLE_BYTES_MAX as usize + CHUNK_BYTES_MAX / 2 <= CHUNK_BYTES_MAX
);

/// A piece, or a whole small file whose contents are a `T`. Items are in tree order.
#[expect(clippy::large_enum_variant, reason = "bounded channels hold them")]
pub enum Item<T> {
    Piece(Piece),
    Small { path: Vec<u8>, file: Box<Reread>, inconsistent: bool, contents: T },
}

impl<T> Item<T> {
    fn map<U>(self, change: impl FnOnce(T) -> U) -> Item<U> {
        match self {
            Item::Piece(piece) => Item::Piece(piece),
            Item::Small { path, file, inconsistent, contents } => {
                Item::Small { path, file, inconsistent, contents: change(contents) }
            }
        }
    }
}

impl<T> From<Piece> for Item<T> {
    fn from(piece: Piece) -> Self {
        Item::Piece(piece)
    }
}

/// The contents of a small file that was read.
enum SmallFile {
    Read(BudgetedChunk),
    /// They equal those in the parent snapshot, which still exist.
    Stored(Slice),
}

/// The bundle stage.
pub(crate) struct Bundle<'a> {
    pub catalogue: &'a dyn CatalogueApi,
    /// The session that protects chunks found present from garbage collection.
    pub session: SessionId,
    pub tracker: &'a ChunkTracker,
    pub keys: RepoKeys,
    pub config: RepoConfig,
    pub parent: &'a ParentFiles<'a>,
    /// Receives the bundles, and the chunks of larger files.
    pub chunks: Sender<BudgetedChunk>,
}

impl Bundle<'_> {
    /// Runs until reading ends.
    pub(crate) async fn run(self, pieces: Receiver<Piece>, out: Sender<Item<Slice>>) -> Result<()> {
        let (selected_in, selected) = mpsc::channel(ITEMS_WAITING);
        let (checked_in, checked) = mpsc::channel(ITEMS_WAITING);
        let join = Join::new(self.keys.clone(), self.config.chunks.max as usize, self.chunks.clone(), out);
        let reuse = async {
            let checked_in = checked_in;
            BATCHING.run(selected, |_| false, |batch| self.reuse(batch), &checked_in).await
        };
        tokio::try_join!(
            self.select(pieces, selected_in).map(Ok),
            reuse,
            join.run(checked, self.parent).map(Ok)
        )
        .map(drop)
    }

    /// Turns each file that is one small chunk into one item.
    async fn select(&self, mut pieces: Receiver<Piece>, out: Sender<Item<SmallFile>>) {
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let send = async |item| drop(out.send(item).await);
        let mut is_first = false;
        let mut only = None;
        while let Some(piece) = pieces.recv().await {
            let follows_begin = std::mem::replace(&mut is_first, matches!(piece, Piece::Begin));
            match (only.take(), piece) {
                (_, piece @ (Piece::Begin | Piece::Gone)) => send(piece.into()).await,
                (_, Piece::Chunk(held)) if follows_begin && self.is_small(&held) => only = Some(held),
                (Some(held), Piece::End { path, file, inconsistent }) => {
                    send(Item::Small { path, file, inconsistent, contents: SmallFile::Read(held) }).await;
                }
                (first, piece) => {
                    for piece in first.map(Piece::Chunk).into_iter().chain([piece]) {
                        send(self.divert(piece).await.into()).await;
                    }
                }
            }
        }
    }

    fn is_small(&self, held: &BudgetedChunk) -> bool {
        held.chunk.plain.len() <= self.config.bundle_bytes as usize
    }

    /// Sends a chunk to deduplication, and leaves a reference in its place.
    async fn divert(&self, piece: Piece) -> Piece {
        let Piece::Chunk(held) = piece else { return piece };
        let known = Piece::Known(vec![content_chunk(&held)]);
        let _ = self.chunks.send(held).await;
        known
    }

    /// Lets the files that equal one of the parent's keep its slice, if that still exists.
    async fn reuse(&self, mut batch: Vec<Item<SmallFile>>) -> Result<Vec<Item<SmallFile>>> {
        let mut slices = Vec::with_capacity(batch.len());
        for item in &batch {
            slices.push(self.find_in_parent(item).await);
        }
        let missing = self.missing(slices.iter().flatten().map(|slice| slice.bundle.id).collect()).await?;
        for (item, slice) in batch.iter_mut().zip(slices) {
            let present = slice.filter(|slice| !missing.contains(&slice.bundle.id));
            if let (Item::Small { contents, .. }, Some(slice)) = (item, present) {
                *contents = SmallFile::Stored(slice);
            }
        }
        Ok(batch)
    }

    async fn find_in_parent(&self, item: &Item<SmallFile>) -> Option<Slice> {
        let Item::Small { file, contents: SmallFile::Read(held), .. } = item else { return None };
        match parent_slice(file, held) {
            None => self.parent.find(content_chunk(held), file.stat.meta.mtime).await,
            same_name => same_name,
        }
    }

    async fn missing(&self, ids: BTreeSet<ChunkId>) -> Result<BTreeSet<ChunkId>> {
        let ids: Vec<ChunkId> = ids.into_iter().filter(|id| !self.tracker.is_covered(id)).collect();
        if ids.is_empty() {
            return Ok(BTreeSet::new());
        }
        let found = lookup(self.catalogue, self.session, self.keys.repo(), self.tracker, &ids).await?;
        Ok(ids.into_iter().zip(found).filter(|(_, found)| found.is_none()).map(|(id, _)| id).collect())
    }
}

/// Where the parent snapshot stores a small file, if it has the same contents there.
fn parent_slice(file: &Reread, held: &BudgetedChunk) -> Option<Slice> {
    let Node::File { content, .. } = &file.was.as_ref()?.node else { return None };
    Slice::of(content).filter(|slice| slice.chunk == content_chunk(held) && slice.is_sound())
}

fn content_chunk(held: &BudgetedChunk) -> ContentChunk {
    ContentChunk { id: held.chunk.id, len: held.chunk.plain.len() as u32 }
}
