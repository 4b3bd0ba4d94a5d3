//! A bounded LRU cache of plaintext chunks. Concurrent readers of one chunk share a single fetch.
//! Tree chunks are cached too, so listing a directory opens each node once instead of once per
//! name.

use crate::error::{Error, Result};
use crate::fetch::{ChunkReader, Patches, unknown};
use crate::format::content::ContentIter;
use crate::format::{ChunkSource, Content, Placed};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::task;
use farshore_core::id::ChunkId;
use farshore_core::limits::{CHUNK_BYTES_MAX, VIEW_CACHE_BYTES};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::watch;

/// Maximum number of chunks to read ahead.
const AHEAD_MAX: usize = 64;

type Fetched = std::result::Result<Bytes, Arc<Error>>;
/// The result of a fetch in progress; `None` until it completes.
type Pending = watch::Receiver<Option<Fetched>>;

/// Reads chunks through a bounded cache.
pub(crate) struct ChunkCache {
    reader: Arc<ChunkReader>,
    trees: Arc<dyn ChunkSource>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Cached chunks, each with the value of `uses` at its last access.
    cached: BTreeMap<ChunkId, (Bytes, u64)>,
    by_use: BTreeMap<u64, ChunkId>,
    uses: u64,
    bytes: usize,
    pending: BTreeMap<ChunkId, Pending>,
}

impl ChunkCache {
    /// Creates an empty cache that reads trees through `trees` and file data through `reader`.
    pub(crate) fn new(reader: Arc<ChunkReader>, trees: Arc<dyn ChunkSource>) -> Self {
        ChunkCache { reader, trees, state: Arc::default() }
    }

    /// Reads `range` of a file of length `size`, and reads ahead up to offset `to`.
    pub(crate) async fn read(
        self: &Arc<Self>,
        content: &Content,
        size: u64,
        range: Range<u64>,
        to: u64,
    ) -> Result<Vec<Bytes>> {
        let wrong = || Error::corrupt("file", "its chunks do not add up to its length");
        let mut iter = ContentIter::at(self.clone(), content, range.start).await?;
        let mut wanted = Vec::<Placed>::new();
        let mut ahead = Vec::new();
        let mut patches = Patches::default();
        while iter.offset() < to {
            let placed = iter.next().await?.ok_or_else(wrong)?;
            let end = placed.offset + u64::from(placed.len);
            if placed.len == 0 || placed.len as usize > CHUNK_BYTES_MAX || end > size {
                return Err(wrong());
            }
            patches.note(&iter);
            if placed.offset < range.end {
                wanted.push(placed);
            } else if ahead.len() < AHEAD_MAX {
                ahead.push(placed.stored().id);
            } else {
                break;
            }
        }
        let pending = self.request(&wanted, &ahead, patches);
        let mut pieces = Vec::new();
        for (placed, pending) in wanted.iter().zip(pending) {
            let bytes =
                wait_for(pending, &placed.stored().id).await.map_err(|e| Error::at(&"contents", e))?;
            let bytes = placed.extract(&bytes)?;
            let from = range.start.saturating_sub(placed.offset) as usize;
            let to = (range.end - placed.offset).min(u64::from(placed.len)) as usize;
            pieces.push(bytes.slice(from.min(to)..to));
        }
        Ok(pieces)
    }

    /// Returns a receiver for each wanted chunk and fetches the missing ones in one batch.
    /// Read-ahead starts only when half of `ahead` is missing, to keep batches large.
    fn request(&self, wanted: &[Placed], ahead: &[ChunkId], patches: Patches) -> Vec<Pending> {
        let mut fetch = Fetch { state: self.state.clone(), order: Vec::new(), senders: BTreeMap::new() };
        let mut state = self.state();
        let all = wanted.iter().map(|placed| state.subscribe(&placed.stored().id, &mut fetch)).collect();
        let lacking: Vec<&ChunkId> = ahead.iter().filter(|id| !state.has(id)).collect();
        if lacking.len() * 2 >= ahead.len() {
            lacking.into_iter().for_each(|id| drop(state.subscribe(id, &mut fetch)));
        }
        drop(state);
        if !fetch.order.is_empty() {
            task::spawn(fetch.run(self.reader.clone(), patches));
        }
        all
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }

    /// Returns the cached bytes and the number of chunks in flight.
    #[cfg(test)]
    pub(crate) fn filled(&self) -> (usize, usize) {
        let state = self.state();
        (state.bytes, state.pending.len())
    }
}

#[async_trait]
impl ChunkSource for ChunkCache {
    async fn chunk(&self, id: &ChunkId) -> Result<Bytes> {
        if let Some(bytes) = self.state().used(id) {
            return Ok(bytes);
        }
        let bytes = self.trees.chunk(id).await?;
        self.state().keep(*id, bytes.clone());
        Ok(bytes)
    }
    fn expect(&self, ids: Vec<ChunkId>) {
        self.trees.expect(ids);
    }
}

impl State {
    fn has(&self, id: &ChunkId) -> bool {
        self.cached.contains_key(id) || self.pending.contains_key(id)
    }

    fn used(&mut self, id: &ChunkId) -> Option<Bytes> {
        let (bytes, last) = self.cached.get_mut(id)?;
        self.by_use.remove(last);
        self.uses += 1;
        *last = self.uses;
        self.by_use.insert(self.uses, *id);
        Some(bytes.clone())
    }

    fn keep(&mut self, id: ChunkId, bytes: Bytes) {
        if self.used(&id).is_some() {
            return;
        }
        self.uses += 1;
        self.bytes += bytes.len();
        self.by_use.insert(self.uses, id);
        self.cached.insert(id, (bytes, self.uses));
        while self.bytes > VIEW_CACHE_BYTES
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            let gone = self.cached.remove(&oldest);
            self.bytes -= gone.map_or(0, |(bytes, _)| bytes.len());
        }
    }

    fn subscribe(&mut self, id: &ChunkId, fetch: &mut Fetch) -> Pending {
        if let Some(bytes) = self.used(id) {
            return watch::channel(Some(Ok(bytes))).1;
        }
        if let Some(pending) = self.pending.get(id) {
            return pending.clone();
        }
        let (sender, pending) = watch::channel(None);
        self.pending.insert(*id, pending.clone());
        fetch.order.push(*id);
        fetch.senders.insert(*id, sender);
        pending
    }
}

/// A batch fetch. It continues when no reader waits any more, because the chunks are likely to be
/// requested again soon.
struct Fetch {
    state: Arc<Mutex<State>>,
    order: Vec<ChunkId>,
    senders: BTreeMap<ChunkId, watch::Sender<Option<Fetched>>>,
}

impl Fetch {
    async fn run(mut self, reader: Arc<ChunkReader>, patches: Patches) {
        let why = match reader.plan_data(&self.order, &patches).await {
            Ok(plan) => {
                let mut reading = reader.start_data(plan, None);
                while let Some(fetched) = reading.next().await {
                    fetched.into_iter().for_each(|(id, fetched)| self.publish(id, fetched));
                }
                None
            }
            Err(error) => Some(Arc::new(error)),
        };
        // If planning succeeded, the remaining chunks are unknown to the catalogue.
        for id in std::mem::take(&mut self.order) {
            let why = why.clone().unwrap_or_else(|| Arc::new(unknown(&id)));
            self.publish(id, Err(why));
        }
    }

    /// Publishes a chunk's result. Only the first result counts.
    fn publish(&mut self, id: ChunkId, fetched: Fetched) {
        let Some(sender) = self.senders.remove(&id) else { return };
        let mut state = self.state.lock().expect("lock poisoned");
        state.pending.remove(&id);
        if let Ok(bytes) = &fetched {
            state.keep(id, bytes.clone());
        }
        drop(state);
        sender.send_replace(Some(fetched));
    }
}

impl Drop for Fetch {
    fn drop(&mut self) {
        // On cancellation, waiting readers get an error and later ones start a new fetch.
        if let Ok(mut state) = self.state.lock() {
            self.senders.keys().for_each(|id| {
                state.pending.remove(id);
            });
        }
    }
}

async fn wait_for(mut pending: Pending, id: &ChunkId) -> Fetched {
    let fetched = pending.wait_for(Option::is_some).await.map(|fetched| fetched.clone());
    fetched.ok().flatten().unwrap_or_else(|| Err(Arc::new(unknown(id))))
}
