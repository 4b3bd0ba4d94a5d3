//! An in-memory shard listing and an in-memory store of exports, for tests.

use super::FoundStripes;
use super::inventory::FoundStripe;
use super::listing::{Listed, Listing, info_of};
use async_trait::async_trait;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::erasure::Scheme;
use farshore_core::id::{ClusterId, NodeId, PackId, ShardHash, ShardId};
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::{PackInfo, ShardHeader, ShardRange};
use farshore_core::stripe::{Coding, shards_of};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The shards of each node, with fault injection.
#[derive(Default)]
pub struct Map {
    pub shards: BTreeMap<NodeId, BTreeMap<ShardId, ShardHeader>>,
    /// Number of calls that fail before one succeeds.
    pub transient_failures: Mutex<usize>,
    pub dead: BTreeSet<NodeId>,
    pub headers_read: AtomicUsize,
}

impl Map {
    /// Puts a shard on a node.
    pub fn hold(&mut self, node: u64, info: &PackInfo, index: u8, hash: ShardHash) {
        let header = info.header(index, hash);
        self.shards.entry(NodeId(node)).or_default().insert(header.id, header);
    }
    pub fn nodes(&self) -> Vec<NodeId> {
        self.shards.keys().copied().collect()
    }
    fn answers(&self, node: NodeId) -> Result<(), String> {
        let mut transient_failures = self.transient_failures.lock().unwrap();
        let fails = *transient_failures > 0;
        *transient_failures = transient_failures.saturating_sub(1);
        if fails || self.dead.contains(&node) { Err("dead".into()) } else { Ok(()) }
    }
}

#[async_trait]
impl Listing for Map {
    async fn page(
        &self,
        node: NodeId,
        after: Option<ShardId>,
        limit: usize,
    ) -> Result<(Vec<Listed>, Option<ShardId>), String> {
        self.answers(node)?;
        let held = self.shards[&node].values().filter(|header| after.is_none_or(|after| header.id > after));
        let listed = |h: &ShardHeader| Listed { id: h.id, repo: h.repo, pack: h.pack, hash: h.hash };
        // Return short pages, so that stripes span two pages.
        let rows: Vec<Listed> = held.take(limit.min(3)).map(listed).collect();
        let next = rows.last().map(|row| row.id);
        Ok((rows, next))
    }
    async fn headers(&self, node: NodeId, shards: &[ShardId]) -> Result<Vec<ShardHeader>, String> {
        self.answers(node)?;
        self.headers_read.fetch_add(shards.len(), Ordering::Relaxed);
        Ok(shards.iter().filter_map(|shard| self.shards[&node].get(shard).cloned()).collect())
    }
}

pub const CLUSTER: ClusterId = ClusterId([7; 16]);
pub const ROUND_TRIP: Duration = Duration::from_millis(60);

/// Parts of exports behind a long link.
#[derive(Default)]
pub struct DistantStore {
    payloads: BTreeMap<ShardId, bytes::Bytes>,
    pub stripes: FoundStripes,
    pub bytes_read: AtomicUsize,
}

impl DistantStore {
    pub fn add(&mut self, part: bytes::Bytes) {
        let scheme = Scheme::new(1, 1, 1).unwrap();
        let coding = Coding { cluster: CLUSTER, repo: EXPORT_REPO, session: None, scheme };
        let shard = shards_of(coding, PackId::of(&part), part).unwrap().remove(0);
        let shards = [(0, vec![(shard.header.hash, NodeId(1))])].into();
        self.stripes.insert(shard.header.id.stripe, FoundStripe { info: info_of(&shard.header), shards });
        self.payloads.insert(shard.header.id, shard.payload);
    }
}

#[async_trait]
impl ShardIo for DistantStore {
    async fn put(&self, _: NodeId, _: ShardPut) -> Result<Receipt, ShardError> {
        unreachable!()
    }
    async fn get(
        &self,
        _: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<bytes::Bytes>, ShardError> {
        tokio::time::sleep(ROUND_TRIP).await;
        self.bytes_read.fetch_add(ranges.iter().map(|range| range.len as usize).sum(), Ordering::Relaxed);
        let payload = &self.payloads[&shard.id];
        Ok(ranges
            .iter()
            .map(|range| payload.slice(range.offset as usize..(range.offset + range.len) as usize))
            .collect())
    }
    async fn verify(&self, _: NodeId, _: ShardRef) -> Result<(), ShardError> {
        unreachable!()
    }
}
