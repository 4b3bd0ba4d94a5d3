//! Reads tree chunks one at a time for walks, through a read-ahead cache. A walk usually needs a
//! chunk's neighbours in the pack next, so a whole block is read and cached in sealed form.

use super::{ChunkReader, unknown};
use crate::error::{Error, Result};
use crate::format::{ChunkSource, Opener};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::{ChunkSpan, PackKind, PackRecord};
use farshore_core::gather::PackRange;
use farshore_core::host::compute;
use farshore_core::id::{ChunkId, PackId, PackNo};
use farshore_core::limits::{TREE_BLOCK_BYTES, TREE_CACHE_BYTES};
use farshore_core::pack::{read_table, tail_len};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

/// Maximum cached chunk tables. A walk touches few packs at a time.
const TABLES_MAX: usize = 8;

/// The tree chunks of a repository, through a bounded cache. Cheap to share.
pub struct TreeReader {
    reader: Arc<ChunkReader>,
    cache: Mutex<Cache>,
}

#[derive(Default)]
struct Cache {
    /// Sealed chunks, as slices of the blocks they came from.
    sealed: BTreeMap<ChunkId, Bytes>,
    /// The chunk ids and size of each cached block, oldest first.
    blocks: VecDeque<(Vec<ChunkId>, u64)>,
    bytes: u64,
    /// Keyed by pack number, so that the oldest is evicted first, and by id, because numbers are
    /// reused after a recovery.
    tables: BTreeMap<(PackNo, PackId), Arc<Vec<ChunkSpan>>>,
}

impl TreeReader {
    /// Creates a reader with an empty cache.
    pub fn new(reader: Arc<ChunkReader>) -> Self {
        TreeReader { reader, cache: Mutex::default() }
    }

    /// Returns a sealed chunk from the cache, or loads the block around it. On failure, reloads the
    /// topology and the location and retries once, as for data chunks: repair may have moved a
    /// shard to a node that joined after this client connected.
    async fn sealed(&self, id: &ChunkId) -> Result<Bytes> {
        if let Some(sealed) = self.cache().sealed.get(id) {
            return Ok(sealed.clone());
        }
        match self.find_and_load(id).await {
            Err(error @ Error::Unreadable { .. }) => {
                tracing::debug!(%error, "retrying with fresh chunk locations");
                self.reader.api.topology().await?;
                self.find_and_load(id).await
            }
            loaded => loaded,
        }
    }

    async fn find_and_load(&self, id: &ChunkId) -> Result<Bytes> {
        let plan = self.reader.plan(&[*id]).await?;
        let chunk = plan.fetches.first().and_then(|fetch| Some((fetch.pack, *fetch.chunks().next()?)));
        let (no, chunk) = chunk.ok_or_else(|| unknown(id))?;
        let pack = plan.packs.get(&no).ok_or_else(|| unknown(id))?;
        let place = PackRange { offset: chunk.offset, len: chunk.len };
        self.load(id, pack, place).await
    }

    async fn load(&self, id: &ChunkId, pack: &PackRecord, place: PackRange) -> Result<Bytes> {
        let block = block_around(place, pack.len);
        let table = self.cache().tables.get(&(pack.no, pack.id)).cloned();
        let tail = tail_len(pack.chunks).min(pack.len);
        let mut ranges = vec![block];
        if table.is_none() {
            ranges.push(PackRange { offset: pack.len - tail, len: tail });
        }
        let parts = self.reader.gather(pack, &ranges).await;
        let mut parts = parts.map_err(|(error, _)| error)?.into_iter();
        let bytes = parts.next().unwrap_or_default();
        let table = match (table, parts.next()) {
            (Some(table), _) => table,
            // An unreadable chunk table only disables read-ahead.
            (None, tail) => Arc::new(
                tail.and_then(|tail| read_table(&tail, pack.len).ok()).map(|t| t.chunks).unwrap_or_default(),
            ),
        };
        let wanted = cut(&bytes, block, place).ok_or_else(|| unknown(id))?;
        self.cache().keep((pack.no, pack.id), table, block, &bytes, (*id, wanted.clone()));
        Ok(wanted)
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().expect("lock poisoned")
    }
}

#[async_trait]
impl ChunkSource for TreeReader {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        let sealed = self.sealed(id).await?;
        match self.open(id, sealed.clone()).await {
            Err(error) if self.reader.learn_for(&error).await => self.open(id, sealed).await,
            opened => opened,
        }
    }
}

impl TreeReader {
    async fn open(&self, id: &ChunkId, sealed: Bytes) -> Result<Bytes> {
        let (keys, openers, id) = (self.reader.keys.clone(), self.reader.openers.clone(), *id);
        let open =
            move || openers.lend(Opener::new, |opener| opener.open(&keys, PackKind::Tree, &id, &sealed));
        compute(self.reader.host.compute.as_ref(), open).await
    }
}

impl Cache {
    fn keep(
        &mut self,
        pack: (PackNo, PackId),
        table: Arc<Vec<ChunkSpan>>,
        block: PackRange,
        bytes: &Bytes,
        wanted: (ChunkId, Bytes),
    ) {
        let place = |span: &ChunkSpan| PackRange { offset: span.offset.into(), len: span.len.into() };
        let neighbours = table.iter().filter_map(|span| Some((span.id, cut(bytes, block, place(span))?)));
        let mut brought = Vec::new();
        for (id, sealed) in neighbours.chain([wanted]) {
            if self.sealed.insert(id, sealed).is_none() {
                brought.push(id);
            }
        }
        self.bytes += bytes.len() as u64;
        self.blocks.push_back((brought, bytes.len() as u64));
        while self.bytes > TREE_CACHE_BYTES && self.blocks.len() > 1 {
            let Some((ids, len)) = self.blocks.pop_front() else { break };
            self.bytes -= len;
            ids.iter().for_each(|id| {
                self.sealed.remove(id);
            });
        }
        if self.tables.len() >= TABLES_MAX && !self.tables.contains_key(&pack) {
            self.tables.pop_first();
        }
        self.tables.insert(pack, table);
    }
}

/// The aligned block that contains the start of a chunk, extended to the chunk's end.
fn block_around(place: PackRange, pack_len: u64) -> PackRange {
    let offset = place.offset - place.offset % TREE_BLOCK_BYTES;
    let end = (offset + TREE_BLOCK_BYTES).max(place.offset + place.len).min(pack_len);
    PackRange { offset, len: end - offset }
}

/// The bytes of a chunk, if the block holds all of them.
fn cut(bytes: &Bytes, block: PackRange, place: PackRange) -> Option<Bytes> {
    let from = place.offset.checked_sub(block.offset)?;
    let to = from.checked_add(place.len)?;
    (to <= bytes.len() as u64).then(|| bytes.slice(from as usize..to as usize))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Planter;

    /// A long-lived reader, such as a mount, must refresh the topology for tree chunks too.
    #[tokio::test]
    async fn trees_are_read_from_nodes_that_joined_after_we_did() {
        let mut p = Planter::new(1 << 20).await;
        let id = p.chunk(PackKind::Tree, b"a node").await;
        p.flush_all().await;
        let trees = p.repository().await.trees();
        let all = p.cluster.node_ids();
        p.cluster.state().strangers.extend(all);
        assert_eq!(trees.chunk(&id).await.unwrap(), "a node");
    }

    /// After a recovery, a pack number may belong to another pack. The cached chunk table must not
    /// be applied to it.
    #[tokio::test]
    async fn a_reused_pack_number_does_not_corrupt_the_cache() {
        let mut p = Planter::new(1 << 20).await;
        let first = p.chunk(PackKind::Tree, b"first").await;
        p.flush_all().await;
        let second = p.chunk(PackKind::Tree, b"the second").await;
        p.flush_all().await;
        let trees = p.repository().await.trees();
        assert_eq!(trees.chunk(&first).await.unwrap(), "first");
        {
            let mut state = p.cluster.state();
            let other = |no: PackNo| PackNo(3 - no.0);
            let packs = std::mem::take(&mut state.packs).into_values();
            state.packs = packs.map(|p| (other(p.no), PackRecord { no: other(p.no), ..p })).collect();
            state.chunks.values_mut().for_each(|chunk| chunk.pack = other(chunk.pack));
        }
        assert_eq!(trees.chunk(&second).await.unwrap(), "the second");
        assert_eq!(trees.chunk(&first).await.unwrap(), "first");
    }
}
