//! Has each shard read back as it is stored. A rewrite needs that, because its packs replace good ones.

use super::Context;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::id::NodeId;
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::{ShardHeader, ShardRange};
use std::sync::Arc;
use tokio::time::Instant;

impl Context {
    /// Makes an upload fail if its shard does not read back.
    pub(crate) fn reading_back(self) -> Self {
        Context { shards: Arc::new(ReadingBack(self.shards)), ..self }
    }
}

struct ReadingBack(Arc<dyn ShardIo>);

#[async_trait]
impl ShardIo for ReadingBack {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        let ShardHeader { repo, id, hash, payload_len, .. } = shard.header;
        let receipt = self.0.put(node, shard).await?;
        self.0.verify(node, ShardRef { repo, id, hash, payload_len }).await.map(|()| receipt)
    }

    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        self.0.get(node, shard, ranges).await
    }

    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        self.0.verify(node, shard).await
    }

    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.0.last_heard(node)
    }
}
