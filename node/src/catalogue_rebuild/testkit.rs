//! An in-memory shard listing for this module's tests.

use super::listing::{Listed, Listing};
use async_trait::async_trait;
use farshore_core::id::{NodeId, ShardHash, ShardId};
use farshore_core::shard::{PackInfo, ShardHeader};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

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
