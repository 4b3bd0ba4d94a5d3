//! Verifies the shards of exports that are kept for longer than a day. Each holder re-reads its own
//! shards, so no data crosses between nodes. Nothing is repaired: a weak chain gets a new base.

use crate::maintain::context::NodeContext;
use crate::plan::export::{is_verification_due, newest_chain};
use farshore_core::catalogue::{EXPORT_REPO, ExportPart, ExportRecord};
use farshore_core::host::task::Owned;
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::MOVED_SHARD_VERIFY_MS;
use farshore_core::peer::{ShardError, ShardIo, ShardRef};
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::oneshot;

/// Consecutive calls without a verdict after which a holder is left to the failure detector.
const FAILURES_MAX: u32 = 3;

/// Runs the verifications of one leader in the background.
#[derive(Default)]
pub(super) struct ExportVerifier {
    /// When the last verification began.
    began_ms: Option<u64>,
    running: Option<(oneshot::Receiver<BTreeSet<ShardId>>, Owned)>,
    lost: BTreeSet<ShardId>,
}

impl ExportVerifier {
    /// Starts a verification if one is due. Returns the shards that the last one found lost.
    pub fn poll(&mut self, ctx: &NodeContext, exports: &[ExportRecord]) -> &BTreeSet<ShardId> {
        if let Some(lost) = self.running.as_mut().and_then(|(result, _)| result.try_recv().ok()) {
            (self.lost, self.running) = (lost, None);
        }
        let now_ms = ctx.host.clock.now_ms();
        if is_verification_due(exports, self.began_ms, now_ms) {
            let (send, result) = oneshot::channel();
            let (io, held) = (ctx.shards.clone(), by_holder(newest_chain(exports)));
            let task = Owned::spawn(async move {
                let checks = held.into_iter().map(|(node, shards)| find_lost(io.as_ref(), node, shards));
                // The receiver is gone if this node has lost leadership.
                let _ = send.send(join_all(checks).await.into_iter().flatten().collect());
            });
            (self.began_ms, self.running) = (Some(now_ms), Some((result, task)));
        }
        &self.lost
    }
}

fn by_holder(exports: &[ExportRecord]) -> BTreeMap<NodeId, Vec<ShardRef>> {
    let mut held = BTreeMap::<NodeId, Vec<ShardRef>>::new();
    for (node, shard) in exports.iter().flat_map(|export| &export.parts).flat_map(shards_of) {
        held.entry(node).or_default().push(shard);
    }
    held
}

fn shards_of(part: &ExportPart) -> impl Iterator<Item = (NodeId, ShardRef)> {
    let (stripe, payload_len) = (part.stripe(), part.scheme.shard_len(part.len));
    part.shards.iter().zip(0..).filter_map(move |(shard, index)| {
        let id = ShardId { stripe, index };
        Some((shard.node?, ShardRef { repo: EXPORT_REPO, id, hash: shard.hash, payload_len }))
    })
}

/// The shards that `node` reports as missing or corrupt. It reads one at a time.
async fn find_lost(io: &dyn ShardIo, node: NodeId, shards: Vec<ShardRef>) -> Vec<ShardId> {
    let (mut lost, mut failures) = (Vec::new(), 0);
    for shard in shards {
        let timeout = Duration::from_millis(MOVED_SHARD_VERIFY_MS);
        match tokio::time::timeout(timeout, io.verify(node, shard)).await {
            Ok(Ok(())) => failures = 0,
            Ok(Err(ShardError::Missing(..) | ShardError::Corrupt(..))) => {
                lost.push(shard.id);
                failures = 0;
            }
            Ok(Err(_)) | Err(_) => failures += 1,
        }
        if failures >= FAILURES_MAX {
            tracing::warn!(%node, "shards of catalogue exports cannot be verified on this node");
            break;
        }
    }
    if !lost.is_empty() {
        tracing::warn!(%node, shards = lost.len(), "shards of catalogue exports are missing or corrupt");
    }
    lost
}
