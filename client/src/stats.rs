//! Size statistics of snapshots, with restic's counting modes.

use crate::client::Repository;
use crate::crypto::checksum;
use crate::error::Result;
use crate::fetch::{TreeReader, unknown};
use crate::format::nodes::encode;
use crate::format::{ChunkSource, Content, ContentIter, Entry, Node};
use crate::list::Snapshot;
use crate::walk::{Step, Walk};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::{ChunkId, PackNo};
use farshore_core::limits::LOOKUP_CHUNKS_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

/// The counting mode.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// The size of restoring each snapshot. Hard links count once per snapshot.
    RestoreSize,
    /// Files with identical contents count once.
    FilesByContents,
    /// Each distinct chunk counts once per distinct file content.
    BlobsPerFile,
}

/// Snapshot statistics.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Snapshots.
    pub snapshots: u64,
    /// Bytes.
    pub bytes: u64,
    /// Tree entries in `RestoreSize` mode, otherwise distinct files.
    pub files: u64,
    /// Chunks.
    pub blobs: u64,
}

/// The storage used by a repository or by some of its snapshots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stored {
    /// Packs.
    pub packs: u64,
    /// Chunks in them.
    pub blobs: u64,
    /// Bytes of packs, or of the chunks: compressed and encrypted.
    pub bytes: u64,
    /// Bytes of the corresponding shards on nodes.
    pub shard_bytes: u64,
}

impl Repository {
    /// Computes statistics for these snapshots. Memory grows by a few bytes per distinct file
    /// content or hard-linked file.
    pub async fn stats(&self, snapshots: &[Snapshot], mode: Mode) -> Result<Stats> {
        let mut count = Count { repository: self, mode, stats: Stats::default(), seen: BTreeSet::new() };
        for snapshot in snapshots {
            count.snapshot(snapshot).await?;
        }
        Ok(count.stats)
    }

    /// Counts everything that the repository stores, whether or not a snapshot needs it.
    pub async fn stored(&self) -> Result<Stored> {
        let mut stored = Stored::default();
        let mut from = Some(PackNo(0));
        while let Some(next) = from {
            let page = self.catalogue().list_packs(self.id(), next).await?;
            from = page.next;
            for pack in &page.packs {
                stored.packs += 1;
                stored.blobs += u64::from(pack.chunks);
                stored.bytes += pack.len;
                stored.shard_bytes += held(pack);
            }
        }
        Ok(stored)
    }

    /// Counts the stored size of the distinct chunks that these snapshots need. Memory grows by
    /// about fifty bytes per chunk.
    pub async fn stored_for(&self, snapshots: &[Snapshot]) -> Result<Stored> {
        let trees = Arc::new(RecordingSource { trees: self.trees(), seen: Mutex::default() });
        for snapshot in snapshots {
            if trees.has_seen(&snapshot.info.root) {
                continue;
            }
            let mut walk = Walk::new(trees.clone(), snapshot.info.root);
            while let Some(step) = walk.next().await {
                match step {
                    Step::Entry(_, Entry { node: Node::Dir { root }, .. }) if trees.has_seen(&root) => {
                        walk.skip()
                    }
                    Step::Entry(_, Entry { node: Node::File { content, .. }, .. }) => {
                        let mut chunks = ContentIter::new(trees.clone(), &content);
                        while chunks.next().await?.is_some() {
                            chunks.stored().iter().for_each(|stored| trees.record(stored.id));
                        }
                    }
                    Step::Entry(..) | Step::Leave => {}
                    Step::Broken(_, error) => return Err(error),
                }
            }
        }
        let seen: Vec<ChunkId> = std::mem::take(&mut *trees.seen()).into_iter().collect();
        let mut stored = Stored { blobs: seen.len() as u64, ..Stored::default() };
        // Packs, and how much of each is needed.
        let mut packs = BTreeMap::<PackNo, (u64, PackRecord)>::new();
        for ids in seen.chunks(LOOKUP_CHUNKS_MAX) {
            let found = self.catalogue().locate(self.id(), ids).await?;
            for (id, place) in ids.iter().zip(&found.places) {
                let place = place.as_ref().ok_or_else(|| unknown(id))?;
                stored.bytes += u64::from(place.len);
                let pack = found.packs.get(&place.pack).ok_or_else(|| unknown(id))?;
                packs.entry(place.pack).or_insert_with(|| (0, pack.clone())).0 += u64::from(place.len);
            }
        }
        stored.packs = packs.len() as u64;
        let share = |(len, pack): &(u64, PackRecord)| {
            let shards = u128::from(held(pack)) * u128::from(*len) / u128::from(pack.len.max(1));
            u64::try_from(shards).unwrap_or(u64::MAX)
        };
        stored.shard_bytes = packs.values().map(share).sum();
        Ok(stored)
    }
}

/// Returns the bytes of a pack's placed shards.
fn held(pack: &PackRecord) -> u64 {
    let held = pack.stripe.shards.iter().filter(|shard| shard.node.is_some()).count();
    pack.stripe.shard_len * held as u64
}

/// A chunk source that records the id of every chunk read.
struct RecordingSource {
    trees: Arc<TreeReader>,
    seen: Mutex<BTreeSet<ChunkId>>,
}

impl RecordingSource {
    fn seen(&self) -> MutexGuard<'_, BTreeSet<ChunkId>> {
        self.seen.lock().expect("lock poisoned")
    }
    fn has_seen(&self, id: &ChunkId) -> bool {
        self.seen().contains(id)
    }
    fn record(&self, id: ChunkId) {
        self.seen().insert(id);
    }
}

#[async_trait]
impl ChunkSource for RecordingSource {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        self.record(*id);
        self.trees.chunk(id).await
    }
    fn expect(&self, ids: Vec<ChunkId>) {
        self.trees.expect(ids);
    }
}

struct Count<'a> {
    repository: &'a Repository,
    mode: Mode,
    stats: Stats,
    /// Hashes of the contents seen, or of this snapshot's inodes.
    seen: BTreeSet<[u8; 16]>,
}

impl Count<'_> {
    async fn snapshot(&mut self, snapshot: &Snapshot) -> Result<()> {
        self.stats.snapshots += 1;
        if self.mode == Mode::RestoreSize {
            self.seen.clear();
        }
        let mut walk = Walk::new(self.repository.trees(), snapshot.info.root);
        while let Some(step) = walk.next().await {
            match step {
                Step::Entry(_, entry) => self.entry(&entry).await?,
                Step::Leave => {}
                Step::Broken(_, error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn entry(&mut self, entry: &Entry) -> Result<()> {
        if self.mode == Mode::RestoreSize {
            self.stats.files += 1;
        }
        let Node::File { size, content } = &entry.node else { return Ok(()) };
        let meta = &entry.meta;
        match self.mode {
            Mode::RestoreSize => {
                let inode = || checksum(&[&meta.dev.to_le_bytes(), &meta.ino.to_le_bytes()]);
                if meta.nlink < 2 || self.seen.insert(inode()) {
                    self.stats.bytes = self.stats.bytes.saturating_add(*size);
                }
            }
            Mode::FilesByContents => {
                if self.seen.insert(checksum(&[&encode(&content.unbundled())])) {
                    self.stats.files += 1;
                    self.stats.bytes = self.stats.bytes.saturating_add(*size);
                }
            }
            Mode::BlobsPerFile => {
                if self.seen.insert(checksum(&[&encode(&content.unbundled())])) {
                    self.stats.files += 1;
                    self.blobs(content).await?;
                }
            }
        }
        Ok(())
    }

    async fn blobs(&mut self, content: &Content) -> Result<()> {
        let mut chunks = ContentIter::new(self.repository.trees(), content);
        let mut once = BTreeSet::<ChunkId>::new();
        while let Some(placed) = chunks.next().await? {
            if once.insert(placed.id) {
                self.stats.blobs += 1;
                self.stats.bytes += u64::from(placed.len);
            }
        }
        Ok(())
    }
}
