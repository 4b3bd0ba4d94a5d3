//! Counts the shard traffic between this node and other regions, for the budgets.

use crate::maintain::context::NodeContext;
use crate::plan::recoding::Links;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::id::NodeId;
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::ShardRange;
use farshore_core::topology::NodeRecord;
use std::sync::Mutex;
use tokio::time::Instant;

/// A transfer counts in full when it starts, because nobody knows how far a failed one has got.
pub(super) struct Metered<'a> {
    ctx: &'a NodeContext,
    nodes: Vec<NodeRecord>,
    links: Mutex<Links>,
}

impl<'a> Metered<'a> {
    pub(crate) fn new(ctx: &'a NodeContext, nodes: Vec<NodeRecord>) -> Self {
        Metered { ctx, nodes, links: Mutex::default() }
    }

    pub(crate) fn links(&self) -> Links {
        self.links.lock().expect("lock poisoned").clone()
    }

    fn count(&self, from: NodeId, to: NodeId, bytes: u64) {
        let region = |id| Some(self.nodes.iter().find(|node| node.id == id)?.region.clone());
        if let Some(link) = region(from).zip(region(to)).filter(|(from, to)| from != to) {
            *self.links.lock().expect("lock poisoned").entry(link).or_default() += bytes;
        }
    }
}

#[async_trait]
impl ShardIo for Metered<'_> {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        self.count(self.ctx.own.id, node, shard.header.payload_len);
        self.ctx.shards.put(node, shard).await
    }

    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        self.count(node, self.ctx.own.id, ranges.iter().map(|range| range.len).sum());
        self.ctx.shards.get(node, shard, ranges).await
    }

    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        self.ctx.shards.verify(node, shard).await
    }

    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.ctx.shards.last_heard(node)
    }
}
