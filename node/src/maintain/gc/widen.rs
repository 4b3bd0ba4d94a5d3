//! Finds the packs that were coded narrowly while nodes were away or full. Compaction re-encodes them
//! once all nodes can take shards again.

use super::compact::FreeSpace;
use crate::catalogue::{CatalogueError, PackUse, PolicySource, RepoUse, View};
use farshore_core::erasure::Scheme;
use farshore_core::id::{PackNo, RepoId};
use farshore_core::limits::{PACK_BYTES_MAX, PAGE_ROWS_MAX};
use farshore_core::policy::{Policy, can_place, compile_at};
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeSet;

/// A node with less is full, however small the packs are.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// The live packs that take more space than they would now.
pub(super) async fn narrow_packs(
    view: &View,
    of: &RepoUse,
    free: &FreeSpace,
) -> Result<Vec<PackUse>, CatalogueError> {
    let mut found = Vec::new();
    let mut next = Some(PackNo(0));
    let Some(policy) = view.repo(of.repo)?.map(|repo| repo.policy) else { return Ok(found) };
    let Some(possible) = possible_scheme(view, &policy, free, &[])? else { return Ok(found) };
    let Some(usual) = usual_scheme(view, of.repo, &policy, view.nodes()?)? else { return Ok(found) };
    while let Some(from) = next {
        let page = view.packs(of.repo, from, PAGE_ROWS_MAX)?;
        for pack in page.rows.iter().filter(|pack| of.first_own.is_none_or(|first| pack.no < first)) {
            if [possible, usual].into_iter().all(|wide| is_narrower(&policy, pack.stripe.scheme, wide)) {
                found.push(view.pack_use(of, pack)?);
            }
        }
        next = page.next;
        tokio::task::yield_now().await;
    }
    found.retain(|pack| pack.live > 0 && pack.condemned.is_none());
    Ok(found)
}

/// Why the copies of these packs would not get the full scheme, when only space is lacking.
pub(super) fn describe_shortage(
    view: &View,
    free: &FreeSpace,
    packs: &[PackUse],
) -> Result<String, CatalogueError> {
    let nodes = view.nodes()?;
    let is_short = |node: &&NodeRecord| node.takes_shards() && !has_space(node, free, packs);
    let regions = BTreeSet::from_iter(nodes.iter().filter(is_short).map(|node| node.region.as_str()));
    Ok(format!(
        "too little space is free in {} to spread older data over all stores",
        Vec::from_iter(regions).join(", ")
    ))
}

/// Whether the copies of these packs would get the policy's full scheme.
pub(super) fn is_whole(
    view: &View,
    repo: RepoId,
    free: &FreeSpace,
    packs: &[PackUse],
) -> Result<bool, CatalogueError> {
    let Some(repo) = view.repo(repo)? else { return Ok(false) };
    Ok(possible_scheme(view, &repo.policy, free, packs)?.is_some())
}

/// The scheme for the copies of `packs`, unless a node that it needs is away or lacks space for the largest
/// copy, or a drain is under way.
fn possible_scheme(
    view: &View,
    policy: &Policy,
    free: &FreeSpace,
    packs: &[PackUse],
) -> Result<Option<Scheme>, CatalogueError> {
    let mut nodes = view.nodes()?;
    let is_draining = nodes.iter().any(|node| node.state == NodeState::Draining);
    let scheme = compile_at(view.level(), policy, &nodes).ok();
    nodes.retain(|node| node.takes_shards() && has_space(node, free, packs));
    Ok(scheme.filter(|scheme| !is_draining && can_place(*scheme, &nodes)))
}

/// A node takes only a shard, but it may share its disk, and its report of free space is a heartbeat old.
fn has_space(node: &NodeRecord, free: &FreeSpace, packs: &[PackUse]) -> bool {
    let needed = packs.iter().map(|pack| pack.len).sum::<u64>().clamp(FREE_BYTES_MIN, PACK_BYTES_MAX as u64);
    free.get(&node.id).is_some_and(|free| *free >= needed)
}

/// The scheme that the repository's packs are meant to have. Without this bound, a new region would have
/// all data re-encoded although nobody asked for that.
pub(crate) fn usual_scheme(
    view: &View,
    repo: RepoId,
    policy: &Policy,
    mut nodes: Vec<NodeRecord>,
) -> Result<Option<Scheme>, CatalogueError> {
    Ok(match (view.policy_source(repo)?, view.recoding(repo)?) {
        (Some(PolicySource::Default { regions, .. }), _) if policy.names_domains() => {
            nodes.retain(|node| regions.contains(&node.region));
            compile_at(view.level(), policy, &nodes).ok()
        }
        (_, Some(recoding)) => Some(recoding.scheme),
        _ => view.packs(repo, PackNo(0), 1)?.rows.pop().map(|oldest| oldest.stripe.scheme),
    })
}

/// Whether a scheme has more overhead than `wide` and spans fewer failure domains, or has a third more
/// because absent nodes have cost it data shards.
pub(crate) fn is_narrower(policy: &Policy, scheme: Scheme, wide: Scheme) -> bool {
    let domains = |scheme: Scheme| {
        let each =
            if policy.names_domains() { scheme.provider_spread().unwrap_or(scheme.spread()) } else { 1 };
        scheme.n().div_ceil(each.into())
    };
    let own = scheme.n() * wide.k();
    let usual = wide.n() * scheme.k();
    let has_lost_data_shards = scheme.m() == wide.m() && 3 * own >= 4 * usual;
    has_lost_data_shards || (own > usual && domains(scheme) < domains(wide))
}
