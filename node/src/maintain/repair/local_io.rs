//! Shard I/O that uses the local store for this node and the network for all others.

use crate::maintain::scrub::suspects::Reports;
use crate::store::{ShardStore, StoreError};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::FRAME_BYTES;
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::ShardRange;
use farshore_proto::shard_client::Ranges;
use std::sync::Arc;

/// A [`ShardIo`] that bypasses the network for this node's own shards.
pub(crate) struct LocalShardIo {
    own: NodeId,
    store: Arc<ShardStore>,
    reports: Arc<Reports>,
    remote: Arc<dyn ShardIo>,
}

impl LocalShardIo {
    /// Serves the shards of `own` from `store` and all others through `remote`.
    pub(crate) fn new(
        own: NodeId,
        store: Arc<ShardStore>,
        reports: Arc<Reports>,
        remote: Arc<dyn ShardIo>,
    ) -> Self {
        LocalShardIo { own, store, reports, remote }
    }

    /// Converts a store error, and marks a missing or corrupt shard as a suspect.
    fn report_error(&self, id: ShardId, error: StoreError) -> ShardError {
        if matches!(error, StoreError::Missing(_) | StoreError::Corrupt(..)) {
            self.reports.suspect(id);
        }
        error.on_node(self.own)
    }

    async fn put_local(&self, shard: ShardPut) -> Result<Receipt, StoreError> {
        let id = shard.header.id;
        let mut put = self.store.begin_put(shard.header, shard.session).await?;
        for from in (0..shard.payload.len()).step_by(FRAME_BYTES) {
            let to = shard.payload.len().min(from + FRAME_BYTES);
            put.write(shard.payload.slice(from..to)).await?;
        }
        Ok(Receipt { node: self.own, shard: id, hash: put.finish().await? })
    }

    async fn read(&self, shard: ShardRef, ranges: &[ShardRange]) -> Result<Option<Vec<Bytes>>, StoreError> {
        let (sums, pieces) = self.store.get_blocks(shard.id, shard.hash, ranges).await?;
        let Some(mut wanted) = Ranges::new(sums, ranges) else { return Ok(None) };
        for (first, bytes) in pieces {
            wanted.take(first, bytes).map_err(|why| StoreError::Corrupt(shard.id, why))?;
        }
        Ok(wanted.finish())
    }
}

#[async_trait]
impl ShardIo for LocalShardIo {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        if node != self.own {
            return self.remote.put(node, shard).await;
        }
        self.put_local(shard).await.map_err(|error| error.on_node(node))
    }

    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        if node != self.own {
            return self.remote.get(node, shard, ranges).await;
        }
        let read = self.read(shard, ranges).await.map_err(|error| self.report_error(shard.id, error))?;
        read.ok_or_else(|| ShardError::Refused(node, "a range leaves the shard".into()))
    }

    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        if node != self.own {
            return self.remote.verify(node, shard).await;
        }
        let verified = self.store.verify(shard.id, shard.hash).await;
        verified.map_err(|error| self.report_error(shard.id, error))
    }
}
