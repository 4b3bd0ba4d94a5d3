//! Decides which chunks a backup may reuse. It uploads again what cannot be read now, unless more nodes are
//! away than the policy names. That looks like a laptop on a journey, which must not upload everything.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use farshore_core::host::waiting;
use farshore_core::id::{ChunkId, NodeId, Ordinal, RepoId};
use farshore_core::limits::STATUS_CONFIRM_MS;
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::NodeState;
use farshore_proto::wire::NodeStatus;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The ordinal of each chunk that need not be uploaded. With `only_readable`, no absent node counts.
pub(super) async fn offered(
    ctx: &NodeContext,
    view: View,
    repo: RepoId,
    ids: Vec<ChunkId>,
    only_readable: bool,
) -> Result<Vec<Option<Ordinal>>, CatalogueError> {
    let compute = ctx.host.compute.as_ref();
    if mutant(Mutant::ReuseUnreadable) {
        return waiting(compute, move || view.offered(repo, &ids)).await;
    }
    let absent = uncounted(&view, repo, only_readable)?;
    let draining = view.node_ids(|node| node.state == NodeState::Draining)?;
    let query = Arc::new(move |more: BTreeSet<NodeId>| view.offered_without(repo, &ids, &(&absent | &more)));
    let without = |more: BTreeSet<NodeId>| {
        let query = query.clone();
        waiting(compute, move || query(more))
    };
    let offered = without(BTreeSet::new()).await?;
    if draining.is_empty() || without(draining.clone()).await? == offered {
        return Ok(offered);
    }
    // Without the leader's word, an upload too many is better than a chunk that cannot be read.
    without(failing(ctx).await.map_or(draining.clone(), |failing| &draining & &failing)).await
}

/// The absent nodes that a backup does not count on.
fn uncounted(view: &View, repo: RepoId, only_readable: bool) -> Result<BTreeSet<NodeId>, CatalogueError> {
    let mut absent = view.nodes()?;
    let given_up = view.intent()?.leaving;
    absent.retain(|node| !node.state.answers() && node.state != NodeState::Retired && !node.is_witness());
    let awaited = absent.iter().filter(|node| !given_up.contains(&node.id)).map(|node| &node.region);
    // It holds if one of them is left after the worst loss that the policy names.
    let exceed_policy = view.repo(repo)?.is_some_and(|repo| repo.policy.is_kept(awaited, 1));
    Ok(absent
        .iter()
        .map(|node| node.id)
        .filter(|id| only_readable || !exceed_policy || given_up.contains(id))
        .collect())
}

/// The nodes that the leader finds not to work. A draining node's record cannot show that.
async fn failing(ctx: &NodeContext) -> Option<BTreeSet<NodeId>> {
    let fails = |status: &NodeStatus| {
        !status.store_error.is_empty() || u128::from(status.silent_ms) >= ctx.timing.down_after.as_millis()
    };
    let nodes = ctx.leader_status(2 * STATUS_CONFIRM_MS).await?.nodes;
    Some(nodes.into_iter().filter(fails).filter_map(|status| Some(NodeId(status.node?.id))).collect())
}
