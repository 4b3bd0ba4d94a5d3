//! Reads chunks by id: locate → plan → gather → decrypt. Restore, listing, check and backup (for
//! the parent's trees) all use it. Only the deep check reads shards any other way.

pub mod avoid;
pub mod cost;
pub mod estimate;
pub mod plan;
pub mod rate_limit;
pub mod trees;
pub mod watch;

#[doc(hidden)]
pub use crate::aliases::pipeline::fetch::*;
pub use avoid::Avoid;
pub use cost::Costs;
pub use plan::{FetchPlan, PackFetch};
pub use rate_limit::RateLimiter;
pub use trees::TreeReader;
pub use watch::{ReadStats, Watch};

use crate::api::{CatalogueApi, Located};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::format::{Opener, Pool};
use crate::keyring::KeyRing;
use bytes::Bytes;
use farshore_core::catalogue::{PackKind, PackRecord};
use farshore_core::gather::{GatherError, PackRange, gather_ranges};
use farshore_core::health::{NodeHealth, ReadPenalty};
use farshore_core::host::task::Owned;
use farshore_core::host::{Compute, Host, compute};
use farshore_core::id::{ChunkId, NodeId, PackNo};
use farshore_core::limits::{FETCHES_IN_FLIGHT, FETCHING_BYTES_MAX, LOCATE_BATCH_FIRST, LOOKUP_CHUNKS_MAX};
use farshore_core::peer::ShardIo;
use futures_util::StreamExt;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;

/// A requested chunk, or the error that prevented reading it. Several chunks may share one error.
pub type Fetched = (ChunkId, Result<Bytes, Arc<Error>>);

/// A locate call faster than this did not wait for the disk, so the next batch can be larger.
const FAST_LOCATE: Duration = Duration::from_secs(1);

/// Reads the chunks of one repository. Shared behind an `Arc`.
pub struct ChunkReader {
    host: Host,
    api: Arc<dyn CatalogueApi>,
    shards: Arc<dyn ShardIo>,
    keys: RepoKeys,
    /// Fetches newer keys after a key rotation.
    ring: Option<Arc<KeyRing>>,
    health: Arc<NodeHealth>,
    costs: Arc<Costs>,
    limiter: Option<Arc<RateLimiter>>,
    openers: Arc<Pool<Opener>>,
}

impl ChunkReader {
    /// Creates a reader for the repository of `keys`. `health` remembers unresponsive nodes, so
    /// that a dead region costs one timeout instead of one per read.
    pub fn new(
        host: Host,
        api: Arc<dyn CatalogueApi>,
        shards: Arc<dyn ShardIo>,
        keys: RepoKeys,
        health: Arc<NodeHealth>,
    ) -> Self {
        let (costs, openers) = (Arc::default(), Arc::default());
        ChunkReader { host, api, shards, keys, ring: None, health, costs, limiter: None, openers }
    }

    /// Makes the reader fetch newer keys when it finds a chunk that is sealed with them.
    #[must_use]
    pub fn with_key_ring(self, ring: Arc<KeyRing>) -> Self {
        ChunkReader { ring: Some(ring), ..self }
    }

    /// Fetches the keys that `error` reports as missing. Returns whether a retry may now succeed.
    pub(crate) async fn learn_for(&self, error: &Error) -> bool {
        match &self.ring {
            Some(ring) => ring.learn_for(error).await,
            None => false,
        }
    }

    /// Makes the reader prefer the cheapest nodes.
    #[must_use]
    pub fn with_costs(self, costs: Arc<Costs>) -> Self {
        ChunkReader { costs, ..self }
    }

    /// Sets the download rate limiter.
    #[must_use]
    pub fn with_rate_limiter(self, limiter: Option<Arc<RateLimiter>>) -> Self {
        ChunkReader { limiter, ..self }
    }

    /// The repository's keys.
    pub fn keys(&self) -> &RepoKeys {
        &self.keys
    }

    /// The thread pool for CPU-bound work.
    pub fn processors(&self) -> &dyn Compute {
        self.host.compute.as_ref()
    }

    /// Locates chunks and plans the reads. Duplicate ids are read once.
    pub async fn plan(&self, ids: &[ChunkId]) -> Result<FetchPlan> {
        let mut distinct = ids.to_vec();
        let mut seen = BTreeSet::new();
        distinct.retain(|id| seen.insert(*id));
        let mut located = Located::default();
        let (mut rest, mut most) = (distinct.as_slice(), LOCATE_BATCH_FIRST);
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(most.min(rest.len()));
            let asked = Instant::now();
            let mut page = self.api.locate(self.keys.repo(), batch).await?;
            located.places.append(&mut page.places);
            located.packs.append(&mut page.packs);
            most = if asked.elapsed() < FAST_LOCATE { LOOKUP_CHUNKS_MAX } else { LOCATE_BATCH_FIRST };
            rest = later;
        }
        Ok(FetchPlan::new(&distinct, located))
    }

    /// Adds the bytes that a plan would read from each node to `sum`. Returns the packs that are
    /// currently unreadable.
    pub fn estimate(&self, plan: &FetchPlan, sum: &mut BTreeMap<NodeId, u64>) -> BTreeSet<PackNo> {
        let cost = |node: NodeId| {
            let gone = self.costs.avoids(node) || self.health.read_penalty(node) == ReadPenalty::Unreachable;
            (!gone).then(|| self.costs.of(node))
        };
        estimate::add(plan, cost, sum)
    }

    /// Starts executing a plan, several packs at a time. Chunks arrive in any order, and the plan's
    /// missing chunks are not reported. Dropping the result cancels the reads.
    pub fn start(self: &Arc<Self>, kind: PackKind, plan: FetchPlan) -> Reading {
        let (send, receive) = mpsc::channel(1);
        let reader = self.clone();
        let task = Owned::spawn(async move {
            let FetchPlan { packs, fetches, .. } = plan;
            let budget = Arc::new(Semaphore::new((FETCHING_BYTES_MAX >> 10) as usize));
            let mut reads = futures_util::stream::iter(fetches)
                .map(|fetch| {
                    let pack = packs.get(&fetch.pack).cloned();
                    let (reader, budget) = (reader.clone(), budget.clone());
                    async move {
                        let kib = fetch.bytes().div_ceil(1 << 10).clamp(1, FETCHING_BYTES_MAX >> 10);
                        let _place =
                            budget.acquire_many(kib as u32).await.expect("this semaphore is never closed");
                        reader.fetch(kind, pack, fetch).await
                    }
                })
                .buffer_unordered(FETCHES_IN_FLIGHT);
            while let Some(fetched) = reads.next().await {
                if send.send(fetched).await.is_err() {
                    return;
                }
            }
        });
        Reading { receive, _task: task }
    }

    /// Reads a few chunks and waits for all of them.
    pub async fn read(self: &Arc<Self>, kind: PackKind, ids: &[ChunkId]) -> Result<Vec<Fetched>> {
        let plan = self.plan(ids).await?;
        let mut all: Vec<Fetched> = plan.missing.iter().map(|id| (*id, Err(Arc::new(unknown(id))))).collect();
        let mut reading = self.start(kind, plan);
        while let Some(mut fetched) = reading.next().await {
            all.append(&mut fetched);
        }
        Ok(all)
    }

    /// Reads one batch. On failure, reloads the topology and the chunk locations and retries once:
    /// repair may have moved a shard, possibly to a node that joined after this client connected.
    async fn fetch(&self, kind: PackKind, pack: Option<PackRecord>, fetch: PackFetch) -> Vec<Fetched> {
        let ids: Vec<ChunkId> = fetch.chunks().map(|c| c.id).collect();
        let first = match pack {
            Some(pack) => self.fetch_once(kind, &pack, &fetch, false).await,
            None => Err(Error::Protocol("a chunk lies in a pack that is not described".into())),
        };
        let Err(error) = first else { return first.unwrap_or_default() };
        tracing::debug!(%error, "retrying with fresh chunk locations");
        let fresh = match self.api.topology().await {
            Ok(_) => self.plan(&ids).await,
            Err(error) => Err(error),
        };
        match fresh {
            Ok(plan) => self.fetch_again(kind, plan).await,
            Err(error) => failed(ids, error),
        }
    }

    async fn fetch_again(&self, kind: PackKind, plan: FetchPlan) -> Vec<Fetched> {
        let mut all: Vec<Fetched> = plan.missing.iter().map(|id| (*id, Err(Arc::new(unknown(id))))).collect();
        for fetch in &plan.fetches {
            let Some(pack) = plan.packs.get(&fetch.pack) else { continue };
            all.extend(match self.fetch_once(kind, pack, fetch, true).await {
                Ok(fetched) => fetched,
                Err(error) => failed(fetch.chunks().map(|c| c.id).collect(), error),
            });
        }
        all
    }

    /// Makes one attempt at a batch. The `last` attempt accepts partial data.
    async fn fetch_once(
        &self,
        kind: PackKind,
        pack: &PackRecord,
        fetch: &PackFetch,
        last: bool,
    ) -> Result<Vec<Fetched>> {
        let ranges: Vec<_> =
            fetch.ranges.iter().map(|r| PackRange { offset: r.offset, len: r.len }).collect();
        let (bytes, short) = match self.gather(pack, &ranges).await {
            Ok(bytes) => (bytes, Error::corrupt("pack", "a range came back short")),
            Err((error, there)) if last && !there.is_empty() => (there, error),
            Err((error, _)) => return Err(error),
        };
        let short = Arc::new(short);
        let opened = self.open(kind, fetch, &bytes, &short).await;
        let sealed_later = |error: &&Arc<Error>| matches!(***error, Error::LaterKeys { .. });
        let later = opened.iter().filter_map(|(_, opened)| opened.as_ref().err()).find(sealed_later).cloned();
        match later {
            Some(error) if self.learn_for(&error).await => Ok(self.open(kind, fetch, &bytes, &short).await),
            _ => Ok(opened),
        }
    }

    /// Decrypts the chunks of a batch. Chunks that are not fully present get the error `short`.
    async fn open(
        &self,
        kind: PackKind,
        fetch: &PackFetch,
        bytes: &[Bytes],
        short: &Arc<Error>,
    ) -> Vec<Fetched> {
        let (keys, openers) = (self.keys.clone(), self.openers.clone());
        let (fetch, bytes, short) = (fetch.clone(), bytes.to_vec(), short.clone());
        let open_all =
            move || openers.lend(Opener::new, |opener| open_all(opener, &keys, kind, &fetch, &bytes, &short));
        compute(self.host.compute.as_ref(), open_all).await
    }

    /// Reads byte ranges of a pack and verifies them against the hashes in the catalogue. An error
    /// comes with the readable prefix of each range, if known.
    pub(crate) async fn gather(
        &self,
        pack: &PackRecord,
        ranges: &[PackRange],
    ) -> Result<Vec<Bytes>, (Error, Vec<Bytes>)> {
        if let Some(limiter) = &self.limiter {
            limiter.acquire(ranges.iter().map(|range| range.len).sum()).await;
        }
        let stripe = &pack.stripe;
        // At equal cost, data shards come first because they need no decoding.
        let prefer = |node: NodeId| self.costs.of(node);
        let io = self.shards.as_ref();
        let gathered = gather_ranges(io, stripe, pack.repo, pack.len, ranges, &prefer, &self.health).await;
        gathered.map(|gathered| gathered.bytes).map_err(|e| {
            let error = Error::Unreadable { pack: pack.id, why: e.to_string() };
            let there = if let GatherError::Unreadable { there, .. } = e { there } else { Vec::new() };
            (error, there)
        })
    }
}

/// A running fetch. Dropping it cancels the reads.
pub struct Reading {
    receive: mpsc::Receiver<Vec<Fetched>>,
    _task: Owned,
}

impl Reading {
    /// Waits for the next batch of chunks. Returns `None` at the end. Cancel-safe.
    pub async fn next(&mut self) -> Option<Vec<Fetched>> {
        self.receive.recv().await
    }
}

fn open_all(
    opener: &mut Opener,
    keys: &RepoKeys,
    kind: PackKind,
    fetch: &PackFetch,
    bytes: &[Bytes],
    short: &Arc<Error>,
) -> Vec<Fetched> {
    let in_range = |(range, bytes): (&plan::FetchRange, &Bytes)| -> Vec<Fetched> {
        let open = |chunk: &plan::PlannedChunk| {
            let from = (chunk.offset - range.offset) as usize;
            let sealed = bytes.get(from..from + chunk.len as usize).ok_or_else(|| short.clone());
            let opened =
                sealed.and_then(|sealed| opener.open(keys, kind, &chunk.id, sealed).map_err(Arc::new));
            (chunk.id, opened)
        };
        range.chunks.iter().map(open).collect()
    };
    fetch.ranges.iter().zip(bytes).flat_map(in_range).collect()
}

fn failed(ids: Vec<ChunkId>, error: Error) -> Vec<Fetched> {
    let error = Arc::new(error);
    ids.into_iter().map(|id| (id, Err(error.clone()))).collect()
}

/// The error for a chunk that the catalogue does not know.
pub fn unknown(id: &ChunkId) -> Error {
    Error::corrupt(format!("chunk {}", id.short()), "the catalogue does not know it")
}
