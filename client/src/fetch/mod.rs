//! Reads chunks by id: locate → plan → gather → decrypt. Restore, listing, check and backup (for
//! the parent's trees) all use it. Only the deep check reads shards any other way.
//!
//! A hedge decodes a slow shard from others, which only adds load if the line is full. So a read from a
//! remote store is compared with the recent reads from other nodes, after at least 1.5 seconds. It is
//! cancelled and decoded instead if the rest of it would take four times as long as starting again
//! elsewhere, or twice as long early in a whole pack. Its node is then avoided for a minute. A read is
//! also hedged if nothing arrives for ten seconds. No hedge that costs more egress starts within the
//! first ten seconds.
//!
//! Decoding a part of a pack downloads the same range of k shards. While a store is absent or avoided, a
//! single file can thus cost k times its size. A restore reuses those ranges for the files that follow.

mod assemble;
pub mod avoid;
pub mod cost;
pub mod estimate;
mod fallback;
mod locate;
mod open;
pub mod plan;
pub mod rate_limit;
mod schedule;
pub mod trees;
mod unreadable;
pub mod watch;

pub(crate) use assemble::{DataPlan, Patches};
pub(crate) use avoid::Avoid;
pub(crate) use cost::Costs;
pub(crate) use fallback::LayoutSearch;
pub use plan::{FetchPlan, PackFetch};
pub use rate_limit::RateLimiter;
pub use schedule::Reading;
pub(crate) use schedule::Turn;
pub(crate) use trees::TreeReader;
pub(crate) use watch::Watch;

use crate::api::CatalogueApi;
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::format::{Opener, Pool};
use crate::keyring::KeyRing;
use bytes::Bytes;
use farshore_core::catalogue::{PackKind, PackRecord};
use farshore_core::gather::{GatherError, PackRange, RecentStripes};
use farshore_core::health::{NodeHealth, ReadPenalty};
use farshore_core::host::{Compute, Host};
use farshore_core::id::{ChunkId, NodeId, PackNo};
use farshore_core::peer::ShardIo;
use farshore_core::topology::NodeRecord;
use farshore_core::transfer::Tracker;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// A requested chunk, or the error that prevented reading it. Several chunks may share one error.
pub type Fetched = (ChunkId, Result<Bytes, Arc<Error>>);

/// Receives the chunks of a running fetch.
type Sink = mpsc::Sender<Vec<Fetched>>;

/// Reads the chunks of one repository. Shared behind an `Arc`.
pub struct ChunkReader {
    host: Host,
    pub(crate) api: Arc<dyn CatalogueApi>,
    shards: Arc<dyn ShardIo>,
    keys: RepoKeys,
    /// Fetches newer keys after a key rotation.
    ring: Option<Arc<KeyRing>>,
    health: Arc<NodeHealth>,
    costs: Arc<Costs>,
    limiter: Option<Arc<RateLimiter>>,
    openers: Arc<Pool<Opener>>,
    /// The last locate call did not wait for the disk.
    locates_fast: AtomicBool,
    /// The nodes as of the last failed read, for its message.
    nodes: Mutex<Vec<NodeRecord>>,
    layouts: fallback::Layouts,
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
        let (costs, openers, locates_fast) = Default::default();
        ChunkReader {
            host,
            api,
            shards,
            keys,
            ring: None,
            health,
            costs,
            limiter: None,
            openers,
            locates_fast,
            nodes: Mutex::default(),
            layouts: fallback::Layouts::default(),
        }
    }

    /// Makes the reader fetch newer keys when it finds a chunk that is sealed with them.
    #[must_use]
    pub(crate) fn with_key_ring(self, ring: Arc<KeyRing>) -> Self {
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
    pub(crate) fn with_costs(self, costs: Arc<Costs>) -> Self {
        ChunkReader { costs, ..self }
    }

    /// Sets the download rate limiter.
    #[must_use]
    pub(crate) fn with_rate_limiter(self, limiter: Option<Arc<RateLimiter>>) -> Self {
        ChunkReader { limiter, ..self }
    }

    /// The repository's keys.
    pub(crate) fn keys(&self) -> &RepoKeys {
        &self.keys
    }

    /// The thread pool for CPU-bound work.
    pub(crate) fn processors(&self) -> &dyn Compute {
        self.host.compute.as_ref()
    }

    /// Adds the bytes that a plan would read from each node to `sum`. Returns the packs that are
    /// currently unreadable.
    pub(crate) fn estimate(&self, plan: &FetchPlan, sum: &mut BTreeMap<NodeId, u64>) -> BTreeSet<PackNo> {
        let cost = |node: NodeId| {
            let gone = self.costs.avoids(node) || self.health.read_penalty(node) == ReadPenalty::Unreachable;
            (!gone).then(|| self.costs.of(node))
        };
        estimate::add(plan, cost, sum)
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
    async fn fetch(
        &self,
        kind: PackKind,
        pack: Option<&PackRecord>,
        fetch: PackFetch,
        recent: &RecentStripes,
        out: &Sink,
    ) {
        let first = match pack {
            Some(pack) => self.fetch_once(kind, pack, &fetch, false, recent, out).await,
            None => Err(Error::Protocol("a chunk lies in a pack that is not described".into())),
        };
        let Err(error) = first else { return };
        tracing::debug!(%error, "retrying with fresh chunk locations");
        let ids: Vec<ChunkId> = fetch.chunks().map(|c| c.id).collect();
        let fresh = match self.api.topology().await {
            Ok(topology) => {
                *self.nodes.lock().expect("lock poisoned") = topology.nodes;
                self.plan(&ids).await
            }
            Err(error) => Err(error),
        };
        match fresh {
            Ok(plan) => self.fetch_again(kind, plan, recent, out).await,
            Err(error) => fail(ids, error, out).await,
        }
    }

    async fn fetch_again(&self, kind: PackKind, plan: FetchPlan, recent: &RecentStripes, out: &Sink) {
        for id in &plan.missing {
            fail(vec![*id], unknown(id), out).await;
        }
        for fetch in &plan.fetches {
            let Some(pack) = plan.packs.get(&fetch.pack) else { continue };
            if let Err(error) = self.fetch_once(kind, pack, &fetch.by_chunk(), true, recent, out).await {
                fail(fetch.chunks().map(|c| c.id).collect(), error, out).await;
            }
        }
    }

    /// Makes one attempt at a batch. The `last` attempt accepts partial data.
    async fn fetch_once(
        &self,
        kind: PackKind,
        pack: &PackRecord,
        fetch: &PackFetch,
        last: bool,
        recent: &RecentStripes,
        out: &Sink,
    ) -> Result<()> {
        let ranges: Vec<_> =
            fetch.ranges.iter().map(|r| PackRange { offset: r.offset, len: r.len }).collect();
        let (bytes, short) = match self.gather(pack, &ranges, recent).await {
            Ok(bytes) => (bytes, Error::corrupt("pack", "a range came back short")),
            Err((error, there)) if last && !there.is_empty() => (there, error),
            Err((error, _)) => return Err(error),
        };
        self.deliver(kind, fetch, bytes, short, out).await;
        Ok(())
    }

    /// Reads byte ranges of a pack and verifies them against the hashes in the catalogue. An error
    /// comes with the readable prefix of each range, if known.
    pub(crate) async fn gather(
        &self,
        pack: &PackRecord,
        ranges: &[PackRange],
        recent: &RecentStripes,
    ) -> Result<Vec<Bytes>, (Error, Vec<Bytes>)> {
        let bytes = ranges.iter().map(|range| range.len).sum();
        if let Some(limiter) = &self.limiter {
            limiter.acquire(bytes).await;
        }
        let began = Instant::now();
        // At equal cost, data shards come first because they need no decoding.
        let prefer = |node: NodeId| self.costs.of(node);
        let io = self.shards.as_ref();
        let gathered =
            Tracker::new(true).follow(recent.gather(io, pack, ranges, &prefer, &self.health)).await;
        if gathered.is_ok() {
            self.health.link().record_transfer(bytes, began);
        }
        gathered.map(|gathered| gathered.bytes).map_err(|e| {
            let error = Error::Unreadable {
                pack: pack.id,
                why: unreadable::describe(&e, &self.nodes.lock().expect("lock poisoned")),
            };
            let there = if let GatherError::Unreadable { there, .. } = e { there } else { Vec::new() };
            (error, there)
        })
    }
}

async fn fail(ids: Vec<ChunkId>, error: Error, out: &Sink) {
    let error = Arc::new(error);
    // The receiver is gone only if this task is being cancelled.
    let _ = out.send(ids.into_iter().map(|id| (id, Err(error.clone()))).collect()).await;
}

/// The error for a chunk that the catalogue does not know.
pub(crate) fn unknown(id: &ChunkId) -> Error {
    Error::corrupt(format!("chunk {}", id.short()), "the catalogue does not know it")
}
