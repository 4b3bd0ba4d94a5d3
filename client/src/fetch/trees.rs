//! Reads tree chunks for walks: from the local cache, from blocks in memory, or from the cluster.
//!
//! A walk learns of a chunk only from its parent, so reading one at a time would cost two round
//! trips per directory. A miss therefore also fetches the chunks that the walk will reach next, from
//! all their packs in parallel.

mod blocks;
mod local_ahead;
mod read_ahead;

use super::plan::FetchPlan;
use super::{ChunkReader, unknown};
use crate::cache::LocalChunks;
use crate::error::Result;
use crate::format::{ChunkSource, Opener, tree};
use async_trait::async_trait;
use blocks::{Blocks, PackRead, Place};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::gather::{PackRange, RecentStripes};
use farshore_core::host::{compute, waiting};
use farshore_core::id::ChunkId;
use farshore_core::limits::FETCHES_IN_FLIGHT_MAX;
use futures_util::{StreamExt, stream};
use local_ahead::LocalAhead;
use read_ahead::{Below, ReadAhead};
use std::sync::{Arc, Mutex, MutexGuard};

/// The tree chunks of a repository. Cheap to clone; clones share their caches.
#[derive(Clone)]
pub(crate) struct TreeReader {
    reader: Arc<ChunkReader>,
    local: Option<Arc<LocalChunks>>,
    blocks: Arc<Mutex<Blocks>>,
    ahead: Arc<ReadAhead>,
    local_ahead: Arc<LocalAhead>,
}

impl TreeReader {
    /// Creates a reader without a local cache.
    pub(crate) fn new(reader: Arc<ChunkReader>) -> Self {
        let (blocks, ahead, local_ahead) = Default::default();
        TreeReader { reader, local: None, blocks, ahead, local_ahead }
    }

    pub(crate) fn with_local_cache(self, local: Option<LocalChunks>) -> Self {
        TreeReader { local: local.map(Arc::new), ..self }
    }

    async fn read_local(&self, id: ChunkId) -> Option<Bytes> {
        self.local.as_ref()?;
        if let Some(plain) = self.local_ahead.get(&id).await {
            return Some(plain);
        }
        let trees = self.clone();
        waiting(self.reader.processors(), move || trees.open_local(&id)).await
    }

    fn open_local(&self, id: &ChunkId) -> Option<Bytes> {
        self.local.as_ref()?.get(id, |sealed| self.open(id, sealed).ok())
    }

    /// Decrypts and verifies a chunk from the cluster, and adds it to the local cache.
    async fn open_and_keep(&self, id: ChunkId, sealed: Bytes) -> Result<Bytes> {
        let trees = self.clone();
        let open = move || {
            let plain = trees.open(&id, &sealed)?;
            trees.local.iter().for_each(|local| local.put(&[(id, &sealed)]));
            Ok(plain)
        };
        waiting(self.reader.processors(), open).await
    }

    fn open(&self, id: &ChunkId, sealed: &[u8]) -> Result<Bytes> {
        let ChunkReader { keys, openers, .. } = &*self.reader;
        openers.lend(Opener::new, |opener| opener.open(keys, PackKind::Tree, id, sealed))
    }

    /// Returns a sealed chunk from memory or from the cluster. If its read fails, reloads the
    /// topology and its location and retries once, as for data chunks: repair may have moved a
    /// shard to a node that joined after this client connected.
    async fn sealed(&self, id: &ChunkId) -> Result<Bytes> {
        if let Some(sealed) = self.blocks().read(id) {
            return Ok(sealed);
        }
        self.fetch_with_successors(*id).await?;
        if let Some(sealed) = self.blocks().read(id) {
            return Ok(sealed);
        }
        self.reader.api.topology().await?;
        let place = self.locate(&[*id]).await?.pop().ok_or_else(|| unknown(id))?;
        let read = self.reader.gather(&place.pack, &[place.range], &RecentStripes::default()).await;
        read.map_err(|(error, _)| error)?.pop().ok_or_else(|| unknown(id))
    }

    async fn fetch_with_successors(&self, id: ChunkId) -> Result<()> {
        let trees = self.clone();
        let successors = move || trees.ahead.successors(id, |id| trees.below(id));
        let order = compute(self.reader.processors(), successors).await;
        let unplaced = self.blocks().unplaced(&order);
        self.locate(&unplaced).await?;
        let reads = self.blocks().plan(&order);
        stream::iter(reads).for_each_concurrent(FETCHES_IN_FLIGHT_MAX, |read| self.fetch(read)).await;
        Ok(())
    }

    /// What is known of a chunk's children without asking the cluster.
    fn below(&self, id: &ChunkId) -> Below {
        if self.local.as_ref().is_some_and(|local| local.contains(id)) {
            return Below::Cached;
        }
        let sealed = self.blocks().peek(id);
        let plain = sealed.and_then(|sealed| self.open(id, &sealed).ok());
        plain.map_or(Below::Unknown, |plain| Below::Children(tree::children(&plain).into()))
    }

    /// Asks the catalogue where chunks are, and records the places of those that it knows.
    async fn locate(&self, ids: &[ChunkId]) -> Result<Vec<Place>> {
        let FetchPlan { packs, fetches, .. } = self.reader.plan(ids).await?;
        let mut found = Vec::new();
        for fetch in &fetches {
            let Some(pack) = packs.get(&fetch.pack).cloned().map(Arc::new) else { continue };
            for chunk in fetch.chunks() {
                let place =
                    Place { pack: pack.clone(), range: PackRange { offset: chunk.offset, len: chunk.len } };
                self.blocks().set_place(chunk.id, place.clone());
                found.push(place);
            }
        }
        Ok(found)
    }

    async fn fetch(&self, read: PackRead) {
        match self.reader.gather(&read.pack, &read.blocks, &RecentStripes::default()).await {
            Ok(bytes) => self.blocks().insert(&read, &bytes),
            Err((error, _)) => {
                tracing::debug!(%error, "cannot read ahead in a tree pack");
                self.blocks().forget(&read.pack);
            }
        }
    }

    fn blocks(&self) -> MutexGuard<'_, Blocks> {
        self.blocks.lock().expect("lock poisoned")
    }
}

#[async_trait]
impl ChunkSource for TreeReader {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        self.ahead.reach(id);
        if let Some(plain) = self.read_local(*id).await {
            return Ok(plain);
        }
        let sealed = self.sealed(id).await?;
        match self.open_and_keep(*id, sealed.clone()).await {
            Err(error) if self.reader.learn_for(&error).await => self.open_and_keep(*id, sealed).await,
            opened => opened,
        }
    }

    fn expect(&self, ids: Vec<ChunkId>) {
        self.ahead.expect(ids);
        if self.local.is_some() {
            let trees = self.clone();
            let open = move |id: &ChunkId| trees.open_local(id);
            self.local_ahead.advance(self.reader.processors(), |count| self.ahead.next(count), open);
        }
    }

    async fn offer(&self, sealed: Vec<(ChunkId, Vec<u8>)>) {
        if let Some(local) = self.local.clone() {
            waiting(self.reader.processors(), move || local.put(&sealed)).await;
        }
    }
}

#[cfg(test)]
mod tests;
