//! Finds the packs that were coded narrowly while nodes were away or full. Compaction re-encodes them
//! once all nodes can take shards again.

use super::compact::FreeSpace;
use crate::catalogue::{CatalogueError, PackUse, PolicySource, RepoUse, View};
use farshore_core::erasure::Scheme;
use farshore_core::id::{PackNo, RepoId};
use farshore_core::limits::{PACK_BYTES_MAX, PAGE_ROWS_MAX};
use farshore_core::policy::{Policy, can_place, compile};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::units::Bytes;
use std::collections::BTreeMap;

/// A node with less is full, however small the packs are.
const FREE_BYTES_MIN: u64 = 1 << 20;

/// The live packs that take more space than they would now. The nodes may still lack the space for copies.
pub(super) async fn narrow_packs(
    view: &View,
    of: &RepoUse,
    free: &FreeSpace,
) -> Result<Vec<PackUse>, CatalogueError> {
    let mut found = Vec::new();
    let mut next = Some(PackNo(0));
    let Some(policy) = view.repo(of.repo)?.map(|repo| repo.policy) else { return Ok(found) };
    let Some(possible) = possible_scheme(view, &policy, free, 0)? else { return Ok(found) };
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
    let needed = bytes_needed(packs);
    let mut lacking = BTreeMap::<_, Vec<u64>>::new();
    for node in view.nodes()?.into_iter().filter(NodeRecord::takes_shards) {
        let bytes = free.get(&node.id).map(|free| needed.saturating_sub(*free));
        lacking.entry(node.region).or_default().extend(bytes);
    }
    // The nodes of one store share added space evenly.
    let amounts = lacking.iter().filter_map(|(region, bytes)| {
        let most = bytes.iter().max().filter(|most| **most > 0)?;
        Some(format!("{} in {region}", Bytes(most * bytes.len() as u64)))
    });
    Ok(format!(
        "spreading older data over all stores needs more free space: {}",
        Vec::from_iter(amounts).join(", ")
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
    Ok(possible_scheme(view, &repo.policy, free, bytes_needed(packs))?.is_some())
}

/// The scheme for new packs, unless a node that it needs is away or has less than `needed` bytes free, or a
/// drain is under way.
fn possible_scheme(
    view: &View,
    policy: &Policy,
    free: &FreeSpace,
    needed: u64,
) -> Result<Option<Scheme>, CatalogueError> {
    let mut nodes = view.nodes()?;
    let is_draining = nodes.iter().any(|node| node.state == NodeState::Draining);
    let scheme = compile(policy, &nodes).ok();
    nodes.retain(|node| node.takes_shards() && free.get(&node.id).is_some_and(|free| *free >= needed));
    Ok(scheme.filter(|scheme| !is_draining && can_place(*scheme, &nodes)))
}

/// Each node needs space for the largest copy. It takes only a shard of that, but it may share its disk, and
/// its report of free space is a heartbeat old.
fn bytes_needed(packs: &[PackUse]) -> u64 {
    packs.iter().map(|pack| pack.len).sum::<u64>().clamp(FREE_BYTES_MIN, PACK_BYTES_MAX as u64)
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
            compile(policy, &nodes).ok()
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
