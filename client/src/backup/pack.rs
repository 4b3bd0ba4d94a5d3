//! Fills packs, two for data and one for trees, and forwards each full one when an upload slot is
//! free.
//!
//! Each data chunk goes to one of the two data packs at random. Nodes see the sealed chunk lengths
//! of a pack in order. The lengths of a file's consecutive chunks could identify a known file, or
//! leak the cut points of the secret gear table.

use super::parity::BUFFER_WAIT;
use super::seal::SealedChunk;
use crate::error::Result;
use crate::format::Pool;
use farshore_core::catalogue::PackKind;
use farshore_core::host::{Entropy, random};
use farshore_core::limits::COMMIT_CHUNKS;
use farshore_core::os;
use farshore_core::pack::PackBuilder;
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A pack starts in a buffer of this fraction of its size while no full one is free.
const START_FRACTION: usize = 8;
/// More than the zeros that make a pack's data shards equally long.
const PADDING_BYTES: usize = 4 << 10;

/// A full pack with its upload slot.
pub(crate) struct FullPack {
    /// The pack's contents.
    pub pack: PackBuilder,
    /// Bounds the packs in flight. It is released when the shards are durable.
    pub slot: OwnedSemaphorePermit,
}

/// A pack that is being filled. It takes at most [`COMMIT_CHUNKS`], so that its commit is short.
struct OpenPack {
    pack: PackBuilder,
    chunks: usize,
    /// It has only a small buffer so far, because all others are in use.
    is_starting: bool,
}

impl OpenPack {
    fn new(kind: PackKind, target: usize) -> Self {
        OpenPack { pack: PackBuilder::new(kind, target), chunks: 0, is_starting: false }
    }

    fn fits(&self, sealed: usize) -> bool {
        self.chunks < COMMIT_CHUNKS && self.pack.fits(sealed)
    }

    fn fits_all(&self, other: &OpenPack) -> bool {
        self.chunks + other.chunks <= COMMIT_CHUNKS && self.pack.fits_all(&other.pack)
    }
}

/// The packing stage.
pub(crate) struct Fill<'a> {
    /// Size at which a pack is closed, in bytes.
    pub target: usize,
    /// Decides which of the open packs a chunk goes to.
    pub entropy: &'a dyn Entropy,
    /// One permit per pack in flight.
    pub slots: Arc<Semaphore>,
    /// Pool of buffers from uploaded packs.
    pub memory: Arc<Pool<Vec<u8>>>,
    /// Receives the full packs.
    pub out: Sender<FullPack>,
}

impl Fill<'_> {
    /// Runs until sealing ends, then forwards the partly filled packs.
    pub(crate) async fn run(self, mut sealed: Receiver<Vec<SealedChunk>>) -> Result<()> {
        let [mut one, mut other] = [(); 2].map(|()| OpenPack {
            pack: PackBuilder::with_buffer(PackKind::Data, self.target, self.new_buffer()),
            chunks: 0,
            is_starting: false,
        });
        let mut tree = OpenPack::new(PackKind::Tree, self.target);
        while let Some(job) = sealed.recv().await {
            let mut coins = 0u64;
            for (at, SealedChunk { id, kind, sealed }) in job.into_iter().enumerate() {
                if at % 64 == 0 {
                    coins = u64::from_le_bytes(random(self.entropy));
                }
                let heads = coins >> (at % 64) & 1 == 1;
                let open = match kind {
                    PackKind::Data if heads => &mut one,
                    PackKind::Data => &mut other,
                    PackKind::Tree => &mut tree,
                };
                if !open.fits(sealed.len()) {
                    let full = std::mem::replace(open, OpenPack::new(kind, self.target));
                    self.forward(full.pack).await;
                    // The next pack needs a buffer, so it starts once a slot is free again.
                    drop(self.slots.acquire().await);
                    // A tree pack is mostly closed early, and would leave a used buffer idle.
                    let memory = if kind == PackKind::Data { self.memory.take() } else { Some(Vec::new()) };
                    open.is_starting = memory.is_none();
                    let memory = memory.unwrap_or_else(|| Vec::with_capacity(self.target / START_FRACTION));
                    open.pack = PackBuilder::with_buffer(kind, self.target, memory);
                }
                self.reserve(open, sealed.len()).await;
                open.pack.add(id, &sealed);
                open.chunks += 1;
            }
        }
        // Merge the data packs if they fit into one, so that a small backup writes a single one.
        if one.fits_all(&other) {
            self.reserve(&mut one, other.pack.len()).await;
            one.pack.add_all(&other.pack);
            other = OpenPack::new(PackKind::Data, self.target);
        }
        for pack in [one.pack, other.pack, tree.pack].into_iter().filter(|pack| !pack.is_empty()) {
            self.forward(pack).await;
        }
        Ok(())
    }

    /// Moves a pack that outgrows its small buffer into that of an uploaded pack. It gets a new one
    /// only if uploads are slow.
    async fn reserve(&self, open: &mut OpenPack, more: usize) {
        if !open.is_starting || open.pack.len() + more <= self.target / START_FRACTION {
            return;
        }
        let mut memory = self.memory.take();
        if memory.is_none() {
            let uploaded = self.slots.acquire_many(super::PACKS_IN_FLIGHT as u32);
            drop(tokio::time::timeout(BUFFER_WAIT, uploaded).await);
            memory = self.memory.take();
        }
        let memory = memory.unwrap_or_else(|| self.new_buffer());
        let mut moved = PackBuilder::with_buffer(open.pack.kind(), self.target, memory);
        moved.add_all(&open.pack);
        (open.pack, open.is_starting) = (moved, false);
    }

    fn new_buffer(&self) -> Vec<u8> {
        os::with_huge_pages(Vec::with_capacity(self.target + PADDING_BYTES))
    }

    /// Waits for an upload slot. This backpressure bounds the backup's memory.
    async fn forward(&self, pack: PackBuilder) {
        let slot = self.slots.clone().acquire_owned().await.expect("this semaphore is never closed");
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = self.out.send(FullPack { pack, slot }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::id::ChunkId;
    use tokio::sync::mpsc;

    /// Packs `count` chunks of 100 bytes and returns the chunk numbers in each pack.
    async fn packs(kind: PackKind, target: usize, count: u32) -> Vec<Vec<u32>> {
        let (into, sealed) = mpsc::channel(1);
        let (out, mut full) = mpsc::channel(1_000);
        let slots = Arc::new(Semaphore::new(1_000));
        let fill = Fill { target, entropy: &OsEntropy, slots, memory: Arc::default(), out };
        let chunk = |n: u32| {
            let mut id = [0; 32];
            id[..4].copy_from_slice(&n.to_le_bytes());
            SealedChunk { id: ChunkId(id), kind, sealed: vec![0; 100] }
        };
        into.send((0..count).map(chunk).collect()).await.expect("the receiver is open");
        drop(into);
        fill.run(sealed).await.unwrap();
        let mut packs = Vec::new();
        while let Some(FullPack { pack, .. }) = full.recv().await {
            let number = |id: &ChunkId| u32::from_le_bytes(*id.as_bytes().first_chunk().unwrap());
            packs.push(pack.close().chunks.iter().map(|span| number(&span.id)).collect());
        }
        packs
    }

    #[tokio::test]
    async fn chunks_of_data_in_a_row_do_not_lie_in_a_row() {
        let packs = packs(PackKind::Data, 14_040, 1_000).await;
        assert!(packs.len() > 5, "{}", packs.len());
        let mut all = packs.concat();
        let pairs = packs.iter().flat_map(|pack| pack.windows(2));
        let in_a_row = pairs.filter(|pair| pair[0] + 1 == pair[1]).count();
        // About half are consecutive. All would be if the packs were filled one after the other.
        assert!((300..700).contains(&in_a_row), "{in_a_row}");
        all.sort_unstable();
        assert!(all.into_iter().eq(0..1_000));
    }

    /// Memory is bounded by the slots: with one, no pack is filled while another is in flight.
    #[tokio::test(start_paused = true)]
    async fn the_next_pack_starts_only_when_a_slot_is_free() {
        let (into, sealed) = mpsc::channel(1);
        let (out, mut full) = mpsc::channel(10);
        let memory = Arc::new(Pool::default());
        memory.give(Vec::new());
        let slots = Arc::new(Semaphore::new(1));
        let fill = Fill { target: 200, entropy: &OsEntropy, slots, memory: memory.clone(), out };
        let chunk = |n| SealedChunk { id: ChunkId([n; 32]), kind: PackKind::Data, sealed: vec![0; 100] };
        into.send(vec![chunk(1), chunk(2), chunk(3)]).await.expect("the receiver is open");
        assert!(tokio::time::timeout(std::time::Duration::from_secs(1), fill.run(sealed)).await.is_err());
        assert!(full.try_recv().is_ok() && memory.take().is_some());
    }

    #[tokio::test]
    async fn a_small_run_makes_one_pack_and_trees_stay_together() {
        let one = packs(PackKind::Data, 1 << 20, 1_000).await;
        assert_eq!(one.iter().map(Vec::len).collect::<Vec<_>>(), [1_000]);
        let trees = packs(PackKind::Tree, 14_040, 1_000).await.concat();
        assert!(trees.into_iter().eq(0..1_000));
    }

    #[tokio::test]
    async fn a_pack_of_small_chunks_is_closed_at_the_size_of_a_commit() {
        let lengths = async |kind, count: usize| -> Vec<usize> {
            packs(kind, 32 << 20, count as u32).await.iter().map(Vec::len).collect()
        };
        assert_eq!(lengths(PackKind::Tree, 2 * COMMIT_CHUNKS + 1).await, [COMMIT_CHUNKS, COMMIT_CHUNKS, 1]);
        assert_eq!(lengths(PackKind::Data, COMMIT_CHUNKS).await, [COMMIT_CHUNKS]);
        assert_eq!(lengths(PackKind::Data, COMMIT_CHUNKS + 1).await.len(), 2, "too many to merge");
    }
}
