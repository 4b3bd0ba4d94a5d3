//! Collects the facts that only each node itself knows. To add one, add a field to `NodeFacts` in
//! `observer.proto` and in the client's `api`, and set it here.

use super::locks::Coverage;
use super::outages::Outages;
use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::membership::call_back::CallBacks;
use crate::maintain::scrub::status::observations;
use crate::plan::export::{chain_keeps, is_chain_durable};
use crate::rpc::internal;
use crate::store::object_locks::LockStatus;
use farshore_core::id::NodeId;
use farshore_core::limits::{DISK_RESERVE_BYTES, STORE_LISTING_MS};
use farshore_core::topology::NodeState;
use farshore_proto::status::ApiError;
use farshore_proto::version;
use farshore_proto::wire::{
    ClientVersion, ClusterFacts, ExpiringClient, NodeFacts, NodeSpace, UncallableNode, UnwritableNodes,
};
use std::collections::BTreeSet;

/// The facts of every node that answers in time.
pub(super) async fn of_cluster(
    ctx: &NodeContext,
    call_backs: &CallBacks,
    outages: &Outages,
    coverage: &Coverage,
) -> Result<ClusterFacts, ApiError> {
    let mut facts = ClusterFacts { nodes: ctx.facts_of_peers().await.map_err(internal)? };
    facts.nodes.push(of_this_node(ctx, call_backs, outages)?);
    let locked: BTreeSet<NodeId> =
        facts.nodes.iter().filter(|facts| facts.lock_period_ms > 0).map(|facts| NodeId(facts.node)).collect();
    if let Some(own) = facts.nodes.last_mut()
        && !locked.is_empty()
    {
        own.unprotected_stripes = coverage.unprotected(ctx.view().map_err(internal)?, locked).await;
    }
    Ok(facts)
}

/// The nodes whose stores refuse writes, and the space of the others.
pub(super) async fn unwritable(ctx: &NodeContext) -> Result<UnwritableNodes, ApiError> {
    let peers = ctx.facts_of_peers().await.map_err(internal)?;
    let refusing = peers.iter().filter(|facts| facts.refused_writes.is_some()).map(|facts| facts.node);
    Ok(UnwritableNodes {
        nodes: refusing.chain(ctx.store.refused().writes.map(|_| ctx.own.id.0)).collect(),
        spaces: peers.iter().filter_map(|facts| facts.space).chain(space(ctx)).collect(),
    })
}

/// A store that refuses writes reports no free space, whatever it has.
fn space(ctx: &NodeContext) -> Option<NodeSpace> {
    let on_disk = (*ctx.store.free.lock().expect("lock poisoned")).filter(|free| *free > 0)?;
    let mut space = NodeSpace { node: ctx.own.id.0, used: ctx.store.stats().used, ..Default::default() };
    space.free = ctx.own.capacity.saturating_sub(space.used).min(on_disk.saturating_sub(DISK_RESERVE_BYTES));
    Some(space)
}

pub(super) fn of_this_node(
    ctx: &NodeContext,
    call_backs: &CallBacks,
    outages: &Outages,
) -> Result<NodeFacts, ApiError> {
    let view = ctx.view().map_err(internal)?;
    let mut facts = NodeFacts { node: ctx.own.id.0, fork: ctx.store.fork(), ..Default::default() };
    let refused = ctx.store.refused();
    facts.refused_writes = refused.writes;
    facts.refused_reads = refused.reads;
    facts.refused_deletes = refused.deletes;
    facts.is_over_quota = refused.is_full;
    facts.has_resumed_writes = ctx.store.has_resumed_writes(ctx.timing.suspect_after);
    facts.space = space(ctx);
    facts.upload_bytes_s = ctx.store.uploads.median();
    facts.old_version_bytes = ctx.store.old_versions().bytes;
    facts.held_compaction = ctx.leading().and(ctx.store.compactions.held().values().next()).cloned();
    facts.is_remote = ctx.store.is_in_bucket();
    facts.is_recently_recovered = ctx.is_recently_recovered();
    let unexplained = ctx.store.unexplained();
    (facts.unexplained_shards, facts.unexplained_bytes) = (unexplained.shards, unexplained.bytes);
    facts.export_weak = !ctx.timing.export_every.is_zero() && is_export_weak(&view).map_err(internal)?;
    facts.unconfirmed_ms = view.unconfirmed_ms().map_err(internal)?;
    if !ctx.own.is_witness() {
        let seen = observations(ctx).map_err(internal)?;
        let age = |at_ms| ctx.host.clock.now_ms().saturating_sub(at_ms);
        facts.listed_ago_ms = Some(age(seen.listed_ms));
        facts.listing_overdue =
            age(seen.listed_ms.max(ctx.store.findings().opened_ms)) > 2 * STORE_LISTING_MS;
        facts.read_ago_ms = seen.read_ms.map(age);
        facts.missing_shards = seen.missing;
    }
    let locks = ctx.store.object_locks.status.borrow().clone();
    let server_ms = ctx.host.clock.now_ms().saturating_add_signed(locks.skew_ms);
    facts.lock_period_ms = locks.period_ms;
    facts.locked_until_ms = locks.until_ms.filter(|until_ms| *until_ms > server_ms);
    facts.lock_problem = lock_problem(locks, server_ms);
    let expiry = ctx.peers.tls().expiry().map(|dates| (dates.ends_ms, dates.authority_ends_ms));
    (facts.certificate_ends_ms, facts.authority_ends_ms) = expiry.unzip();
    for (name, ends_ms) in ctx.peers.tls().expiring_clients() {
        let client = ExpiringClient { name, ends_ms };
        facts.expiring_clients.push(client);
    }
    facts.outages = outages.list(ctx).map_err(internal)?;
    facts.version = version::of_program().map(String::from);
    for (name, (version, seen)) in ctx.consensus.client_versions() {
        let client = ClientVersion { name, version, ago_ms: seen.elapsed().as_millis() as u64 };
        facts.client_versions.push(client);
    }
    for (name, why) in call_backs.failures() {
        let node = UncallableNode { name: name.into(), why };
        facts.uncallable.push(node);
    }
    Ok(facts)
}

/// A failed pass matters once the locks no longer cover the period. One that hangs has no error.
fn lock_problem(LockStatus { period_ms, until_ms, error, .. }: LockStatus, now_ms: u64) -> Option<String> {
    let is_late = until_ms.is_some_and(|until_ms| until_ms < now_ms + period_ms / 2);
    let problem = error.or_else(|| is_late.then(|| "the extension is overdue".into()));
    if period_ms > 0 && until_ms < Some(now_ms + period_ms) { problem } else { None }
}

/// An absent export and an unreachable node have their own health codes.
fn is_export_weak(view: &View) -> Result<bool, CatalogueError> {
    let exports = view.exports()?;
    let nodes = view.nodes()?;
    let is_outage = nodes.iter().any(|node| matches!(node.state, NodeState::Suspect | NodeState::Down));
    let is_strong =
        is_chain_durable(&exports, &nodes) && chain_keeps(&view.distinct_policies()?, &exports, &nodes);
    Ok(view.counts().packs > 0 && !exports.is_empty() && !is_outage && !is_strong)
}
