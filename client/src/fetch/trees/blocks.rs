//! The places of tree chunks, the blocks of tree packs in memory, and the choice of blocks to fetch.
//! It does no I/O.
//!
//! Nodes serve whole blocks of a shard, and a block holds several chunks. Keeping blocks instead of
//! chunks means that a walk downloads none twice.

use bytes::{Bytes, BytesMut};
use farshore_core::catalogue::PackRecord;
use farshore_core::gather::PackRange;
use farshore_core::id::{ChunkId, StripeId};
use farshore_core::limits::{LOOKUP_CHUNKS_MAX, SHARD_BLOCK_BYTES, TREE_CACHE_BYTES};
use farshore_core::pack::{read_table, tail_len};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const BLOCK: u64 = SHARD_BLOCK_BYTES as u64;
/// Read-ahead stays within the next blocks that fill half of the cache, so it evicts none of them.
const WINDOW_BLOCKS: usize = (TREE_CACHE_BYTES / BLOCK / 2) as usize;
/// Blocks that may be fetched ahead before any has proved useful.
const CREDIT_FIRST: usize = 16;
/// Credit for each block that a walk uses. It bounds the waste of a walk that skips directories.
const CREDIT_PER_USE: usize = 4;
/// Chunks worth locating for each block of credit.
const CHUNKS_PER_BLOCK: usize = 64;
/// Most places held. Beyond it they are located again.
const PLACES_MAX: usize = 131_072;
/// Most packs whose earlier reads are remembered.
const PACKS_MAX: usize = 65_536;

/// A stripe, and the offset of a block in its pack.
type BlockId = (StripeId, u64);

/// A range of a pack.
#[derive(Clone)]
pub(crate) struct Place {
    pub pack: Arc<PackRecord>,
    pub range: PackRange,
}

impl Place {
    /// The pack's chunk table.
    fn table(pack: &Arc<PackRecord>) -> Place {
        let len = tail_len(pack.chunks).min(pack.len);
        Place { pack: pack.clone(), range: PackRange { offset: pack.len - len, len } }
    }

    /// The blocks that cover the range. They are aligned within each shard.
    fn blocks(&self) -> impl Iterator<Item = (BlockId, PackRange)> + use<> {
        let stripe = self.pack.stripe.id;
        let pack_len = self.pack.len;
        let shard_len = self.pack.stripe.shard_len.max(1);
        let mut at = self.range.offset;
        let end = pack_len.min(self.range.offset + self.range.len);
        std::iter::from_fn(move || {
            (at < end).then(|| {
                let offset = at - at % shard_len % BLOCK;
                at = pack_len.min(offset + BLOCK.min(shard_len - offset % shard_len));
                ((stripe, offset), PackRange { offset, len: at - offset })
            })
        })
    }
}

/// Blocks to fetch from one pack.
pub(crate) struct PackRead {
    pub pack: Arc<PackRecord>,
    pub blocks: Vec<PackRange>,
    /// They include the chunk table.
    table: bool,
}

struct Block {
    bytes: Bytes,
    /// The value of [`Blocks::plans`] when it was last needed.
    needed: u64,
    /// A walk has read from it.
    used: bool,
}

/// The state of tree reads from the cluster.
pub(crate) struct Blocks {
    places: BTreeMap<ChunkId, Place>,
    blocks: BTreeMap<BlockId, Block>,
    bytes: u64,
    pub(super) plans: u64,
    /// Blocks that may still be fetched ahead.
    credit: usize,
    /// Packs whose chunk table was requested.
    tables: BTreeSet<StripeId>,
    /// Packs that could not be read. They are not read ahead, because each failure takes time.
    failed: BTreeSet<StripeId>,
}

impl Default for Blocks {
    fn default() -> Self {
        let (places, blocks, tables, failed) = Default::default();
        Blocks { places, blocks, bytes: 0, plans: 0, credit: CREDIT_FIRST, tables, failed }
    }
}

impl Blocks {
    /// A sealed chunk, if it is in memory.
    pub(crate) fn peek(&self, id: &ChunkId) -> Option<Bytes> {
        self.bytes_at(self.places.get(id)?)
    }

    /// Like [`Self::peek`], for a chunk that a walk uses.
    pub(crate) fn read(&mut self, id: &ChunkId) -> Option<Bytes> {
        let sealed = self.peek(id)?;
        for (id, _) in self.places.get(id)?.blocks() {
            let block = self.blocks.get_mut(&id)?;
            block.needed = self.plans;
            if !std::mem::replace(&mut block.used, true) {
                self.credit = WINDOW_BLOCKS.min(self.credit + CREDIT_PER_USE);
            }
        }
        Some(sealed)
    }

    /// The first chunks in `order` that need to be located. Makes room for their places.
    pub(crate) fn unplaced(&mut self, order: &[ChunkId]) -> Vec<ChunkId> {
        if self.places.len() > PLACES_MAX {
            self.places.clear();
        }
        let unplaced = order.iter().filter(|id| !self.places.contains_key(id));
        unplaced.take(LOOKUP_CHUNKS_MAX.min(1 + self.credit * CHUNKS_PER_BLOCK)).copied().collect()
    }

    pub(crate) fn set_place(&mut self, id: ChunkId, place: Place) {
        self.places.insert(id, place);
    }

    /// The reads for the first chunk in `order`, and for as many others as window and credit allow.
    pub(crate) fn plan(&mut self, order: &[ChunkId]) -> Vec<PackRead> {
        let Some(first) = order.first().and_then(|id| self.places.get(id)).cloned() else {
            return Vec::new();
        };
        let mut plan = Plan::default();
        self.plans += 1;
        self.add(&mut plan, &first);
        // The table locates the pack's other chunks, such as the next directory of a path.
        let stripe = first.pack.stripe.id;
        if remember(&mut self.tables, stripe) {
            self.add(&mut plan, &Place::table(&first.pack));
            plan.read_of(&first.pack).table = true;
        }
        for id in &order[1..] {
            if self.credit == 0 || plan.window.len() >= WINDOW_BLOCKS {
                break;
            }
            let place = self.places.get(id).filter(|place| !self.failed.contains(&place.pack.stripe.id));
            if let Some(place) = place.cloned() {
                self.credit = self.credit.saturating_sub(self.add(&mut plan, &place));
            }
        }
        plan.reads.into_values().collect()
    }

    /// Adds a place to a plan. Returns the number of additional blocks to fetch.
    fn add(&mut self, plan: &mut Plan, place: &Place) -> usize {
        let mut fetched = 0;
        for (id, range) in place.blocks() {
            match self.blocks.get_mut(&id) {
                _ if !plan.window.insert(id) => {}
                Some(block) => block.needed = self.plans,
                None => {
                    plan.read_of(&place.pack).blocks.push(range);
                    fetched += 1;
                }
            }
        }
        fetched
    }

    /// Adds the result of a read.
    pub(crate) fn insert(&mut self, read: &PackRead, parts: &[Bytes]) {
        for (range, bytes) in read.blocks.iter().zip(parts) {
            // A copy, because a slice would keep its evicted neighbours in memory.
            let block = Block { bytes: Bytes::copy_from_slice(bytes), needed: self.plans, used: false };
            self.bytes += bytes.len() as u64;
            let replaced = self.blocks.insert((read.pack.stripe.id, range.offset), block);
            self.bytes -= replaced.map_or(0, |block| block.bytes.len() as u64);
        }
        if read.table {
            self.read_table(&read.pack);
        }
        self.evict();
    }

    /// Drops the places in a pack that could not be read. Its chunks may have moved.
    pub(crate) fn forget(&mut self, pack: &PackRecord) {
        self.places.retain(|_, place| place.pack.stripe.id != pack.stripe.id);
        remember(&mut self.failed, pack.stripe.id);
    }

    /// An unreadable table only costs calls to the catalogue.
    fn read_table(&mut self, pack: &Arc<PackRecord>) {
        let table = self.bytes_at(&Place::table(pack)).and_then(|tail| read_table(&tail, pack.len).ok());
        for span in table.into_iter().flat_map(|table| table.chunks) {
            let range = PackRange { offset: span.offset.into(), len: span.len.into() };
            self.places.entry(span.id).or_insert_with(|| Place { pack: pack.clone(), range });
        }
    }

    /// Evicts the blocks that were needed least recently.
    fn evict(&mut self) {
        if self.bytes <= TREE_CACHE_BYTES {
            return;
        }
        let mut oldest: Vec<(u64, BlockId)> =
            self.blocks.iter().map(|(id, block)| (block.needed, *id)).collect();
        oldest.sort_unstable();
        for (_, id) in oldest {
            if self.bytes <= TREE_CACHE_BYTES {
                break;
            }
            self.bytes -= self.blocks.remove(&id).map_or(0, |block| block.bytes.len() as u64);
        }
    }

    fn bytes_at(&self, place: &Place) -> Option<Bytes> {
        let PackRange { offset, len } = place.range;
        let mut bytes = BytesMut::new();
        for (id, block) in place.blocks() {
            let from = offset.max(block.offset);
            let to = (offset + len).min(block.offset + block.len);
            let part = (from - block.offset) as usize..(to - block.offset) as usize;
            bytes.extend_from_slice(self.blocks.get(&id)?.bytes.get(part)?);
        }
        Some(bytes.freeze())
    }
}

#[derive(Default)]
struct Plan {
    /// The blocks of all planned chunks, including those in memory.
    window: BTreeSet<BlockId>,
    reads: BTreeMap<StripeId, PackRead>,
}

impl Plan {
    fn read_of(&mut self, pack: &Arc<PackRecord>) -> &mut PackRead {
        let empty = || PackRead { pack: pack.clone(), blocks: Vec::new(), table: false };
        self.reads.entry(pack.stripe.id).or_insert_with(empty)
    }
}

/// Adds a pack to a bounded set. Returns whether it is new.
fn remember(packs: &mut BTreeSet<StripeId>, stripe: StripeId) -> bool {
    if packs.len() >= PACKS_MAX {
        packs.clear();
    }
    packs.insert(stripe)
}
