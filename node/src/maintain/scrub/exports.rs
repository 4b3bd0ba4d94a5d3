//! Re-reads this node's shards of the newest exports, and has the catalogue exported again when one is
//! lost. Repair does not rebuild such shards, and a new base works even if every store has lost its share.

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::plan::export::newest_chain;
use crate::store::{Entry, StoreError};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::id::{ShardHash, ShardId};
use farshore_core::limits::{
    EXPORT_BASE_AGE_MS, EXPORT_BASE_BACKOFF_MS, EXPORT_CALL_MS, EXPORT_REMOTE_VERIFY_MS,
};
use farshore_proto::channel::admin;
use farshore_proto::wire::ExportCatalogueRequest;
use std::sync::Arc;
use std::time::Duration;

/// This node's shards of the newest base and its increments that were found missing or corrupt.
pub(super) fn lost_export_shards(
    ctx: &NodeContext,
    view: &View,
) -> Result<Vec<(ShardId, ShardHash)>, WorkFailed> {
    lost_or(ctx, view, |_| false)
}

/// Like [`lost_export_shards`], with the shards whose entry `is_due`.
fn lost_or(
    ctx: &NodeContext,
    view: &View,
    is_due: impl Fn(&Entry) -> bool,
) -> Result<Vec<(ShardId, ShardHash)>, WorkFailed> {
    let mut lost = Vec::new();
    for part in newest_chain(&view.exports()?).iter().flat_map(|export| &export.parts) {
        for (shard, index) in part.shards.iter().zip(0..).filter(|(shard, _)| shard.node == Some(ctx.own.id))
        {
            let id = ShardId { stripe: part.stripe(), index };
            if ctx
                .store
                .entry(id)?
                .is_none_or(|entry| entry.bad || entry.hash != shard.hash || is_due(&entry))
            {
                lost.push((id, shard.hash));
            }
        }
    }
    Ok(lost)
}

/// The worker that verifies the shards of exports.
pub(crate) struct ExportWatcher {
    ctx: Arc<NodeContext>,
}

impl ExportWatcher {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        ExportWatcher { ctx }
    }

    /// The next shard to read. The index remembers each read, so a restart repeats none.
    fn next_shard(&self, view: &View) -> Result<Option<(ShardId, ShardHash)>, WorkFailed> {
        let NodeContext { store, host, .. } = &*self.ctx;
        let period_ms = if store.is_in_bucket() { EXPORT_REMOTE_VERIFY_MS } else { EXPORT_BASE_AGE_MS };
        let is_old = |ms: u64| host.clock.now_ms().abs_diff(ms) >= period_ms;
        let rereads = store.is_attached()
            && newest_chain(&view.exports()?).first().is_some_and(|base| is_old(base.made_ms));
        Ok(lost_or(&self.ctx, view, |entry| rereads && is_old(entry.last_verified_ms))?.first().copied())
    }

    async fn request_base(&self) -> Result<(), WorkFailed> {
        let leader = self.ctx.consensus.leader().and_then(|leader| self.ctx.peers.channel(leader));
        let mut leader = admin(leader.ok_or_else(|| WorkFailed("no leader is known".into()))?);
        let call = leader.export_catalogue(ExportCatalogueRequest {});
        tokio::time::timeout(Duration::from_millis(EXPORT_CALL_MS), call).await??;
        Ok(())
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "watch exports";

#[async_trait]
impl Worker for ExportWatcher {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if self.next_shard(&self.ctx.view()?)?.is_none() {
            return Ok(Pace::Idle);
        }
        let Some((shard, hash)) = self.next_shard(&self.ctx.confirmed_view().await?)? else {
            return Ok(Pace::Idle);
        };
        match self.ctx.store.verify(shard, hash).await {
            Err(StoreError::Missing(_) | StoreError::Corrupt(..)) => self.ctx.store.check_disk().await?,
            verified => return Ok(verified.map(|()| Pace::Busy)?),
        }
        tracing::warn!("a shard of a catalogue export is missing or corrupt; requesting a new export");
        self.request_base().await?;
        Ok(Pace::Idle)
    }

    fn pause_max(&self) -> Duration {
        Duration::from_millis(EXPORT_BASE_BACKOFF_MS)
    }

    fn may_sleep(&self) -> bool {
        true
    }

    async fn wait(&mut self) {
        tokio::time::sleep(self.ctx.timing.maintain_every * 2).await;
    }
}
