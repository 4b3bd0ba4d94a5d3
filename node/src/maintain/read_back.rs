//! Has holders read their shards back. A receipt shows only that a store has accepted a write, so nothing
//! replaces an older copy before it has passed here. Nodes of every release serve the call.
//!
//! A holder reports a bad shard itself, and tests its store if it has only just written that shard.

use crate::catalogue::CatalogueError;
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use farshore_core::catalogue::StripeRecord;
use farshore_core::id::{NodeId, RepoId};
use farshore_core::limits::MOVED_SHARD_VERIFY_MS;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::peer::{ShardError, ShardRef};
use futures_util::future::join_all;
use std::time::Duration;

/// Fails if a placed shard of the stripe is corrupt or missing, or if fewer than `needed` can be read.
pub(super) async fn read_back(
    ctx: &NodeContext,
    repo: RepoId,
    stripe: &StripeRecord,
    needed: usize,
) -> Result<(), WorkFailed> {
    if mutant(Mutant::DropUnverified) {
        return Ok(());
    }
    let results = verify_stripe(ctx, repo, stripe).await?;
    let errors = Vec::from_iter(results.iter().filter_map(|(_, result)| result.as_ref().err()));
    let damage = errors.iter().find(|why| matches!(why, ShardError::Corrupt(..) | ShardError::Missing(..)));
    let is_short = results.len() - errors.len() < needed;
    match damage.or(if is_short { errors.first() } else { None }) {
        Some(why) => {
            Err(WorkFailed(format!("the old copy stays, as its replacement does not read back: {why}")))
        }
        None => Ok(()),
    }
}

/// Like [`read_back`], if every placed shard must be read.
pub(super) async fn read_back_all(
    ctx: &NodeContext,
    repo: RepoId,
    stripe: &StripeRecord,
) -> Result<(), WorkFailed> {
    read_back(ctx, repo, stripe, stripe.shards.len()).await
}

/// The index of each placed shard, and whether its holder has found it good.
pub(super) async fn verify_stripe(
    ctx: &NodeContext,
    repo: RepoId,
    stripe: &StripeRecord,
) -> Result<Vec<(u8, Result<(), ShardError>)>, CatalogueError> {
    let answering = ctx.view()?.node_ids(|node| node.state.answers())?;
    let placed =
        (0u8..).zip(&stripe.shards).filter_map(|(index, shard)| shard.node.zip(stripe.shard(repo, index)));
    let checks =
        Vec::from_iter(placed.map(|(node, shard)| verify(ctx, node, shard, answering.contains(&node))));
    Ok(join_all(checks).await)
}

async fn verify(
    ctx: &NodeContext,
    node: NodeId,
    shard: ShardRef,
    answers: bool,
) -> (u8, Result<(), ShardError>) {
    let unreachable = |why: &str| Err(ShardError::Unreachable(node, why.into()));
    if !answers {
        return (shard.id.index, unreachable("it is down"));
    }
    // Only this node's own disk has nothing that notices a lack of progress.
    let is_own_disk = node == ctx.own.id && !ctx.store.is_in_bucket();
    let limit = if is_own_disk { Duration::from_millis(MOVED_SHARD_VERIFY_MS) } else { Duration::MAX };
    let result = tokio::time::timeout(limit, ctx.shards.verify(node, shard)).await;
    let result = result.unwrap_or_else(|_| unreachable("its disk does not answer"));
    if let Err(error) = &result {
        tracing::warn!(shard = %shard.id, %node, %error, "shard verification failed");
    }
    (shard.id.index, result)
}
