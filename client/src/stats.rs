//! How much snapshots hold, counted in restic's ways.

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

/// What is counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Mode {
    /// What a restore of each would write; a file with several names once in each snapshot.
    RestoreSize,
    /// Files with the same contents once.
    FilesByContents,
    /// Chunks, each once for every file of its own contents.
    BlobsPerFile,
}

/// What was counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Snapshots.
    pub snapshots: u64,
    /// Bytes.
    pub bytes: u64,
    /// Entries of trees, or files where contents are counted.
    pub files: u64,
    /// Chunks.
    pub blobs: u64,
}

/// What a repository stores, of all or of what some snapshots need.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stored {
    /// Packs.
    pub packs: u64,
    /// Chunks in them.
    pub blobs: u64,
    /// Bytes of packs, or of the chunks: compressed and encrypted.
    pub bytes: u64,
    /// Bytes of shards that nodes hold of that.
    pub shard_bytes: u64,
}

impl Repository {
    /// Counts what these snapshots hold. Memory grows by a few bytes for each distinct content of a file, or each file with
    /// several names.
    pub async fn stats(&self, snapshots: &[Snapshot], mode: Mode) -> Result<Stats> {
        let mut count = Count { repository: self, mode, stats: Stats::default(), seen: BTreeSet::new() };
        for snapshot in snapshots {
            count.snapshot(snapshot).await?;
        }
        Ok(count.stats)
    }

    /// Counts what is stored, whatever snapshot needs it.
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

    /// Counts the chunks that these snapshots need, each once, as they are stored. Memory grows by some fifty bytes a chunk.
    pub async fn stored_for(&self, snapshots: &[Snapshot]) -> Result<Stored> {
        let trees = Arc::new(Noting { trees: self.trees(), met: Mutex::default() });
        for snapshot in snapshots {
            if trees.has_met(&snapshot.info.root) {
                continue;
            }
            let mut walk = Walk::new(trees.clone(), snapshot.info.root);
            while let Some(step) = walk.next().await {
                match step {
                    Step::Entry(_, Entry { node: Node::Dir { root }, .. }) if trees.has_met(&root) => {
                        walk.skip()
                    }
                    Step::Entry(_, Entry { node: Node::File { content, .. }, .. }) => {
                        let mut chunks = ContentIter::new(trees.clone(), &content);
                        while let Some(placed) = chunks.next().await? {
                            trees.meet(placed.id);
                        }
                    }
                    Step::Entry(..) | Step::Leave(_) => {}
                    Step::Broken(_, error) => return Err(error),
                }
            }
        }
        let met: Vec<ChunkId> = std::mem::take(&mut *trees.met()).into_iter().collect();
        let mut stored = Stored { blobs: met.len() as u64, ..Stored::default() };
        // Packs, and how much of each is needed.
        let mut packs = BTreeMap::<PackNo, (u64, PackRecord)>::new();
        for ids in met.chunks(LOOKUP_CHUNKS_MAX) {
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

/// Bytes of a pack's shards that some node holds.
fn held(pack: &PackRecord) -> u64 {
    let held = pack.stripe.shards.iter().filter(|shard| shard.node.is_some()).count();
    pack.stripe.shard_len * held as u64
}

/// Reads trees and notes which chunks they are made of.
struct Noting {
    trees: Arc<TreeReader>,
    met: Mutex<BTreeSet<ChunkId>>,
}

impl Noting {
    fn met(&self) -> MutexGuard<'_, BTreeSet<ChunkId>> {
        self.met.lock().expect("no holder of this lock panics")
    }
    fn has_met(&self, id: &ChunkId) -> bool {
        self.met().contains(id)
    }
    fn meet(&self, id: ChunkId) {
        self.met().insert(id);
    }
}

#[async_trait]
impl ChunkSource for Noting {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        self.meet(*id);
        self.trees.chunk(id).await
    }
}

struct Count<'a> {
    repository: &'a Repository,
    mode: Mode,
    stats: Stats,
    /// Contents, or inodes of this snapshot.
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
                Step::Leave(_) => {}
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
                if self.seen.insert(checksum(&[&encode(content)])) {
                    self.stats.files += 1;
                    self.stats.bytes = self.stats.bytes.saturating_add(*size);
                }
            }
            Mode::BlobsPerFile => {
                if self.seen.insert(checksum(&[&encode(content)])) {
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
