//! Joins small files into bundles. An entry names its bundle, so everything from a bundle's first
//! file on is held back until the bundle is closed.

use super::recent::Recent;
use super::{Item, ParentFiles, SmallFile};
use crate::backup::read::{BudgetedChunk, Piece};
use crate::crypto::RepoKeys;
use crate::format::{Content, ContentChunk, Entry, InBundle, NewChunk, Node, Slice};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use std::collections::BTreeMap;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::{Receiver, Sender};

/// Mean files per bundle. Changing it would defeat deduplication against existing bundles.
const FILES_MEAN: u64 = 32;
/// A bundle is closed at this size.
pub(crate) const BUNDLE_BYTES_FULL: usize = 512 << 10;
/// A bundle is closed once the items held back weigh this much. A unit takes about a kilobyte.
pub(crate) const HELD_MAX: usize = 2_048;
/// Entries of a chunk list that weigh as much as one item.
const CHUNKS_PER_UNIT: usize = 32;
/// Separates the cut hashes of bundles from those of tree nodes, whose levels are lower.
const CUT_LEVEL: u8 = u8::MAX;

/// The last step of the bundle stage.
pub(crate) struct Join {
    keys: RepoKeys,
    full_bytes: usize,
    open: OpenBundle,
    /// Where small files are stored, by their ids.
    stored: Recent<InBundle>,
    chunks: Sender<BudgetedChunk>,
    out: Sender<Item<Slice>>,
}

#[derive(Default)]
struct OpenBundle {
    parts: Vec<Bytes>,
    len: u32,
    /// The parts' share of the memory budget.
    room: Option<OwnedSemaphorePermit>,
    offsets: BTreeMap<ChunkId, u32>,
    held: Vec<Item<Place>>,
    weight: usize,
}

/// Where the contents of a held file are.
enum Place {
    Stored(Slice),
    /// At this offset of the open bundle.
    Open(ContentChunk, u32),
}

impl Join {
    /// No bundle is larger than `chunk_max`, except by its last file.
    pub(crate) fn new(
        keys: RepoKeys,
        chunk_max: usize,
        chunks: Sender<BudgetedChunk>,
        out: Sender<Item<Slice>>,
    ) -> Self {
        let full_bytes = BUNDLE_BYTES_FULL.min(chunk_max);
        Join { keys, full_bytes, open: OpenBundle::default(), stored: Recent::new(), chunks, out }
    }

    /// Runs until reading ends.
    pub(crate) async fn run(mut self, mut items: Receiver<Item<SmallFile>>, parent: &ParentFiles<'_>) {
        while let Some(item) = items.recv().await {
            // A bundle's files must be close together in later scans too.
            if let Item::Piece(Piece::Done(_, Entry { node: Node::Dir { .. }, .. })) = item {
                self.open.weight += parent.take_reused_dir();
            }
            let is_cut = self.add(item);
            let is_full = self.open.len as usize >= self.full_bytes || self.open.weight >= HELD_MAX;
            if is_cut || is_full || self.open.parts.is_empty() {
                self.close().await;
            }
        }
        self.close().await;
    }

    /// Holds an item back. Returns whether its contents end the bundle.
    fn add(&mut self, item: Item<SmallFile>) -> bool {
        self.open.weight += 1;
        match &item {
            Item::Piece(Piece::Known(chunks)) => self.open.weight += chunks.len() / CHUNKS_PER_UNIT,
            Item::Piece(Piece::Done(
                _,
                Entry { node: Node::File { content: Content::Slice(slice), .. }, .. },
            )) => {
                self.stored.insert(slice.chunk.id, slice.bundle);
            }
            _ => {}
        }
        let mut is_cut = false;
        let item = item.map(|file| match file {
            SmallFile::Stored(slice) => {
                self.stored.insert(slice.chunk.id, slice.bundle);
                Place::Stored(slice)
            }
            SmallFile::Read(held) => self.find(&held).unwrap_or_else(|| {
                is_cut = self.keys.cut_hash(CUT_LEVEL, held.chunk.id.as_bytes()).is_multiple_of(FILES_MEAN);
                self.open.append(held)
            }),
        });
        self.open.held.push(item);
        is_cut
    }

    /// The place of an earlier file with the same contents.
    fn find(&mut self, held: &BudgetedChunk) -> Option<Place> {
        let chunk = super::content_chunk(held);
        match self.open.offsets.get(&chunk.id) {
            Some(offset) => Some(Place::Open(chunk, *offset)),
            None => self.stored.get(&chunk.id).map(|bundle| Place::Stored(Slice { chunk, bundle })),
        }
    }

    /// Sends the bundle on if it has any file, and then the held items.
    async fn close(&mut self) {
        let OpenBundle { parts, len, room, held, .. } = std::mem::take(&mut self.open);
        let mut id = None;
        if let Some(room) = room {
            let plain = Bytes::from(parts.concat());
            drop(parts);
            let id = *id.insert(self.keys.chunk_id(PackKind::Data, &plain));
            let chunk = NewChunk { id, kind: PackKind::Data, plain };
            // A closed channel means that a later stage failed. Its error ends this stage too.
            let _ = self.chunks.send(BudgetedChunk { chunk, room }).await;
        }
        for item in held {
            let item = item.map(|place| match place {
                Place::Stored(slice) => slice,
                Place::Open(chunk, offset) => {
                    let bundle = InBundle { id: id.expect("the bundle has this file"), len, offset };
                    self.stored.insert(chunk.id, bundle);
                    Slice { chunk, bundle }
                }
            });
            let _ = self.out.send(item).await;
        }
    }
}

impl OpenBundle {
    fn append(&mut self, held: BudgetedChunk) -> Place {
        let chunk = super::content_chunk(&held);
        let offset = self.len;
        self.offsets.insert(chunk.id, offset);
        self.len += chunk.len;
        self.parts.push(held.chunk.plain);
        match &mut self.room {
            Some(room) => room.merge(held.room),
            None => self.room = Some(held.room),
        }
        Place::Open(chunk, offset)
    }
}
