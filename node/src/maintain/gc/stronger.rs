//! Keeps old snapshots and shards while what replaces them survives fewer losses. A store that is full
//! cannot catch up before it has freed space, so it is not waited for.

use crate::catalogue::{CatalogueError, LiveSet, View};
use crate::maintain::context::NodeContext;
use crate::plan::export::{is_chain_durable, newest_chain};
use crate::worker::WorkFailed;
use farshore_core::catalogue::ShardRecord;
use farshore_core::host::waiting;
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::{CATALOGUE_CALL_MS, DISK_RESERVE_BYTES, SHARD_BYTES_MAX};
use farshore_core::topology::{NodeRecord, NodeState, Region};
use farshore_proto::wire::{NodeFacts, NodeStatus, StatusReply};
use futures_util::future::join_all;
use std::collections::BTreeMap;

/// Those of the `leaving` snapshots that must stay, each with a provider or region whose loss it survives
/// and its successors do not.
pub(crate) async fn snapshots_to_keep(
    ctx: &NodeContext,
    repo: RepoId,
    leaving: &[SnapshotId],
) -> Result<BTreeMap<SnapshotId, String>, CatalogueError> {
    let view = ctx.view()?;
    if leaving.is_empty() || view.counts().under_target == 0 {
        return Ok(BTreeMap::new());
    }
    let leaving = leaving.iter().copied().collect();
    let mut stronger =
        waiting(ctx.host.compute.as_ref(), move || view.stronger_than_successors(repo, &leaving)).await?;
    if !stronger.is_empty() && only_space_is_lacking(ctx).await {
        stronger.clear();
    }
    Ok(stronger)
}

/// Whether every store is there, and one is full.
pub(crate) async fn only_space_is_lacking(ctx: &NodeContext) -> bool {
    let nodes = storage_nodes(&ctx.leader_status(CATALOGUE_CALL_MS).await.unwrap_or_default());
    let full = Vec::from_iter(nodes.iter().filter(|node| node.is_full()).map(|node| node.record.id));
    // A store that refuses writes for an unknown cause also reports no free space. Deleting may not help it.
    let lacks_space = |facts: Option<NodeFacts>| {
        facts.is_some_and(|facts| {
            facts.is_over_quota || (facts.refused_writes.is_none() && !facts.has_resumed_writes)
        })
    };
    !full.is_empty()
        && nodes.iter().all(|node| node.works() || node.record.state == NodeState::Draining)
        && join_all(full.into_iter().map(|node| ctx.facts_of(node))).await.into_iter().all(lacks_space)
}

/// The chunks of each repository that can be read now. It is empty while all can.
pub(crate) async fn readable_chunks(ctx: &NodeContext) -> Result<BTreeMap<RepoId, LiveSet>, CatalogueError> {
    let status = ctx.leader_status(CATALOGUE_CALL_MS).await.unwrap_or_default();
    if status.unreadable == 0 {
        return Ok(BTreeMap::new());
    }
    let view = ctx.view()?;
    let present =
        storage_nodes(&status).iter().filter(|node| node.works()).map(|node| node.record.id).collect();
    let scan = move || {
        view.policies()?.into_keys().map(|repo| Ok((repo, view.readable_chunks(repo, &present)?))).collect()
    };
    waiting(ctx.host.compute.as_ref(), scan).await
}

/// Why this node must keep the shards of dropped packs and old exports, if it must. They may be the last
/// backup that can be read.
pub(super) async fn reason_to_keep_garbage(ctx: &NodeContext) -> Result<Option<&'static str>, WorkFailed> {
    let status = ctx.leader_status(CATALOGUE_CALL_MS).await.unwrap_or_default();
    let nodes = storage_nodes(&status);
    let is_scanned = status.promises_known || nodes.iter().all(Observed::works);
    let is_known = !status.stale && is_scanned && !nodes.iter().any(|node| node.is_undecided(ctx));
    let Some(own) = nodes.iter().find(|node| is_known && node.record.id == ctx.own.id) else {
        return Ok(Some("the leader has not observed every store yet"));
    };
    if ctx.consensus.catalogue().applied() < status.applied {
        ctx.consensus.read_index().await?;
    }
    let is_behind = !own.works() || is_behind(ctx, &ctx.view()?)?;
    let must_free_space = own.is_full() || own.record.state == NodeState::Draining;
    if status.unreadable > 0 && is_behind && own.is_full() && restores_every_group(ctx, &nodes).await? {
        return Ok(None);
    }
    Ok(match (status.unreadable > 0, is_behind) {
        (true, _) if is_behind || !must_free_space => Some("a pack is unreadable"),
        (false, true) if !must_free_space => Some("this store has not caught up"),
        _ => None,
    })
}

/// If so, no garbage is the last readable backup. That is the way out for disks that never meet.
async fn restores_every_group(ctx: &NodeContext, nodes: &[Observed]) -> Result<bool, CatalogueError> {
    let view = ctx.view()?;
    let present = nodes.iter().filter(|node| node.works()).map(|node| node.record.id).collect();
    waiting(ctx.host.compute.as_ref(), move || view.restores_every_group(&present)).await
}

/// Whether this node's region lacks its share of a pack or an export, which is too weak without it.
fn is_behind(ctx: &NodeContext, view: &View) -> Result<bool, CatalogueError> {
    let nodes = view.nodes()?;
    let policies = view.policies()?;
    let exports = view.exports()?;
    let regions = BTreeMap::from_iter(
        nodes.iter().filter(|node| node.state.counts()).map(|node| (node.id, &node.region)),
    );
    let holders = |shards: &[ShardRecord]| -> Vec<&Region> {
        shards.iter().filter_map(|shard| regions.get(&shard.node?).copied()).collect()
    };
    let own = &ctx.own.region;
    let mut parts = newest_chain(&exports).iter().flat_map(|export| &export.parts);
    if !ctx.timing.export_every.is_zero()
        && parts.any(|part| !holders(&part.shards).contains(&own))
        && !is_chain_durable(&exports, &nodes)
    {
        return Ok(true);
    }
    let slots =
        nodes.iter().filter(|node| node.region == *own && node.state.answers() && !node.is_witness()).count();
    view.any_degraded(|pack| {
        let holders = holders(&pack.stripe.shards);
        let scheme = pack.stripe.scheme;
        let lacks_share =
            holders.iter().filter(|region| **region == own).count() < slots.min(scheme.spread().into());
        let goal = policies.get(&pack.repo).copied().unwrap_or_default().whole_domains();
        Ok(lacks_share && !goal.is_kept(holders, scheme.k()))
    })
}

/// A node as the leader observes it.
struct Observed {
    record: NodeRecord,
    status: NodeStatus,
}

fn storage_nodes(status: &StatusReply) -> Vec<Observed> {
    let observed = |status: &NodeStatus| {
        Some(Observed { record: status.node.clone()?.try_into().ok()?, status: status.clone() })
    };
    let stores = |node: &Observed| !node.record.is_witness() && node.record.state != NodeState::Retired;
    status.nodes.iter().filter_map(observed).filter(stores).collect()
}

impl Observed {
    fn works(&self) -> bool {
        self.record.state.answers() && self.status.heard && self.status.store_error.is_empty()
    }

    /// After a start, a node counts as up until the leader has missed it for a while.
    fn is_undecided(&self, ctx: &NodeContext) -> bool {
        let is_overdue = u128::from(self.status.silent_ms) > ctx.timing.down_after.as_millis();
        self.record.state.answers() && !self.status.heard && self.status.store_error.is_empty() && !is_overdue
    }

    fn is_full(&self) -> bool {
        let on_disk = self.status.free.saturating_sub(DISK_RESERVE_BYTES);
        self.works()
            && self.record.capacity.saturating_sub(self.status.used).min(on_disk) < SHARD_BYTES_MAX as u64
    }
}
