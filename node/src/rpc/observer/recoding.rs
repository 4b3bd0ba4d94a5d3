//! Predicts the re-encoding that follows from a change of the topology.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::widen::{is_narrower, usual_scheme};
use crate::maintain::membership::default_policy::Adapter;
use crate::plan::preview::nodes_after;
use crate::plan::recoding::{Recoder, cheapest, price};
use crate::rpc::internal;
use farshore_core::catalogue::{PackRecord, Upkeep};
use farshore_core::erasure::Scheme;
use farshore_core::id::{PackNo, RepoId};
use farshore_core::limits::{PAGE_ROWS_MAX, TOPOLOGY_CHANGES_MAX};
use farshore_core::placement::candidates;
use farshore_core::policy::{Policy, can_place, compile};
use farshore_core::topology::{Change, NodeRecord, Region};
use farshore_proto::convert::list;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{PlanRecodingRequest, RecodingCost, RecodingPlan};
use std::collections::BTreeMap;

pub(super) async fn predict(
    ctx: &NodeContext,
    request: PlanRecodingRequest,
) -> Result<RecodingPlan, ApiError> {
    let changes = list(request.changes, TOPOLOGY_CHANGES_MAX, "changes", Change::try_from)?;
    let added = list(request.added, TOPOLOGY_CHANGES_MAX, "hypothetical nodes", NodeRecord::try_from)?;
    ctx.consensus.read_index().await?;
    scan(ctx, &changes, &added).await.map_err(internal)
}

async fn scan(
    ctx: &NodeContext,
    changes: &[Change],
    added: &[NodeRecord],
) -> Result<RecodingPlan, CatalogueError> {
    let view = ctx.view()?;
    let nodes = nodes_after(&view.nodes()?, changes, added);
    let upkeep = view.upkeep()?;
    let targets = targets(&view, &nodes)?;
    let mut automatic = RecodingCost::default();
    let mut on_request = RecodingCost::default();
    let mut next = Some(PackNo(0));
    while let Some(from) = next {
        let page = view.all_packs(from, PAGE_ROWS_MAX)?;
        for pack in &page.rows {
            let Some(target) = targets.get(&pack.repo) else { continue };
            let old = pack.stripe.scheme;
            let new = target.scheme;
            if old == new || view.is_condemned_pack(pack.repo, pack.no)? {
                continue;
            }
            let mut holders = pack.stripe.shards.iter().filter_map(|shard| shard.node);
            let is_drained = holders.any(|id| changes.contains(&Change::Drain(id)));
            let is_narrow = target.usual.is_some_and(|usual| {
                [usual, new].into_iter().all(|wide| is_narrower(&target.policy, old, wide))
            });
            if target.is_adapted || is_narrow || (is_drained && !can_place(old, &nodes)) {
                add(&mut automatic, &nodes, &upkeep, pack, new);
            } else if old.n() * new.k() > new.n() * old.k() {
                add(&mut on_request, &nodes, &upkeep, pack, new);
            }
        }
        next = page.next;
        tokio::task::yield_now().await;
    }
    Ok(RecodingPlan { automatic: Some(automatic), on_request: Some(on_request) })
}

/// What a repository would have on the changed nodes.
struct Target {
    policy: Policy,
    scheme: Scheme,
    /// Narrower packs are widened.
    usual: Option<Scheme>,
    /// Whether the leader would re-encode all its packs.
    is_adapted: bool,
}

fn targets(view: &View, nodes: &[NodeRecord]) -> Result<BTreeMap<RepoId, Target>, CatalogueError> {
    let mut targets = BTreeMap::new();
    let after = view.policies_on(nodes)?;
    let mut adapter = Adapter::new(view, nodes)?;
    for ((repo, current), policy) in view.policies()?.into_iter().zip(after.into_values()) {
        if let Ok(scheme) = compile(&policy, nodes) {
            let usual = usual_scheme(view, repo, &policy, nodes.to_vec())?;
            let is_adapted = adapter.adaptation(repo, current)?.is_some();
            targets.insert(repo, Target { policy, scheme, usual, is_adapted });
        }
    }
    Ok(targets)
}

fn add(cost: &mut RecodingCost, nodes: &[NodeRecord], upkeep: &Upkeep, pack: &PackRecord, scheme: Scheme) {
    let stored = |scheme: Scheme| scheme.shard_len(pack.len) * scheme.n() as u64;
    cost.packs += 1;
    cost.bytes += pack.len;
    cost.saved_bytes += stored(pack.stripe.scheme).saturating_sub(stored(scheme));
    let candidates = candidates(nodes);
    let links_from =
        |home: &Region| Recoder { home, nodes, upkeep }.links(&[(pack, pack.len)], scheme, &candidates);
    let workers = Vec::from_iter(nodes.iter().filter(|node| node.takes_shards()));
    let (_, links) = cheapest(&workers, upkeep, links_from, |_| ()).unzip();
    let links = links.unwrap_or_default();
    cost.traffic_bytes += links.values().sum::<u64>();
    cost.price_micros = cost.price_micros.saturating_add(price(upkeep, &links));
}
