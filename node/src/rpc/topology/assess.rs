//! Predicts the effect of topology changes on all packs, and collects the reasons to refuse them.

use crate::catalogue::{CatalogueError, GarbageFilter, View};
use crate::maintain::context::NodeContext;
use crate::plan::Routes;
use crate::plan::preview::{Coded, Outlook, Preview, PreviewScan, Redundancy, nodes_after, outlook};
use crate::raft::voters::can_spare;
use crate::rpc::internal;
use crate::rpc::link_bytes;
use crate::rpc::topology::refusals::{
    change_refusals, migration_refusals, name_of, or_wait, policy_refusals,
};
use farshore_core::host::compute;
use farshore_core::id::{NodeId, PackNo};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::{Policy, PolicyError};
use farshore_core::topology::{Change, NodeRecord, NodeState, Region};
use farshore_proto::status::ApiError;
use farshore_proto::wire::{NodeBytes, PackStrength, PlanTopologyReply, PolicyCode, PolicyOutlook};
use std::collections::BTreeMap;

/// The predicted effect of topology changes, and the reasons to refuse them.
pub(super) struct Assessment {
    nodes: Vec<NodeRecord>,
    pub preview: Preview,
    policies: BTreeMap<Policy, (u64, Outlook)>,
    pub refused: Vec<String>,
    price_micros: u64,
}

/// Evaluates changes against all packs. With `recode`, packs too wide for the remaining nodes may
/// be re-encoded. A migration always allows that.
pub(super) async fn assess(
    ctx: &NodeContext,
    view: &View,
    changes: &[Change],
    added: &[NodeRecord],
    moved: Option<&(Region, Region)>,
    recode: bool,
) -> Result<Assessment, ApiError> {
    let nodes = view.nodes().map_err(internal)?;
    let after = nodes_after(&nodes, changes, added);
    let routes = Routes::of(&view.migrations().map_err(internal)?).with(moved);
    let promised = view.policies_on(&after).map_err(internal)?;
    let mut policies = BTreeMap::<Policy, (u64, Vec<String>)>::new();
    for (repo, policy) in &promised {
        let known = policies.entry(*policy).or_default();
        known.0 += 1;
        // Two names are enough for the message.
        if known.1.len() < 2 {
            known.1.extend(view.repo(*repo).map_err(internal)?.map(|repo| repo.name.to_string()));
        }
    }
    let scan = PreviewScan::begin(&nodes, &after, routes).with_policies(promised);
    let recode = recode || moved.is_some();
    let mut scan = if recode { scan.recoding() } else { scan };
    let mut garbage = GarbageFilter::default();
    let mut from = Some(PackNo(0));
    while let Some(start) = from {
        let page = view.all_packs(start, PAGE_ROWS_MAX).map_err(internal)?;
        for pack in &page.rows {
            if !(scan.gives_up(pack) && garbage.is_garbage(view, pack).map_err(internal)?) {
                scan.feed(pack);
            }
        }
        from = page.next;
        tokio::task::yield_now().await;
    }
    let mut preview = scan.end();
    preview.given_up += last_copies(view, &nodes, changes, &mut garbage).map_err(internal)?;
    let mut outlooks = BTreeMap::new();
    let mut names = BTreeMap::new();
    for (policy, (count, some)) in policies {
        let before = nodes.clone();
        let after = after.clone();
        let seen = compute(ctx.host.compute.as_ref(), move || outlook(&policy, &before, &after)).await;
        outlooks.insert(policy, (count, seen));
        names.insert(policy, some);
    }
    let mut refused = change_refusals(&nodes, changes, &preview, recode);
    // Weakening caused by earlier drains does not block other kinds of change.
    let empties = moved.is_some() || changes.iter().any(|change| matches!(change, Change::Drain(_)));
    if empties {
        for (repo, packs) in preview.weakened.iter() {
            let repo = view.repo(*repo).map_err(internal)?;
            let (name, policy) =
                repo.map(|repo| (repo.name.to_string(), repo.policy.to_string())).unwrap_or_default();
            refused.push(format!(
            "{packs} packs of repository {name} would not survive the loss of {policy} any more: too many shards would be with \
         one provider; add nodes of another provider first, then re-encode: farshore policy --survive"
        ));
        }
    }
    refused.extend(policy_refusals(&outlooks, &names));
    refused.extend(moved.into_iter().flat_map(|moved| migration_refusals(&nodes, &preview, moved)));
    let voters = ctx.consensus.status().voters;
    for change in changes.iter().filter(|change| !matches!(change, Change::Keep(_))) {
        // A node that leaves in the same change cannot take the vote.
        if !can_spare(&after, &voters, change.node()) {
            let name = name_of(&nodes, *change);
            refused.push(format!(
                "node {name} votes and no other can take its place; add a node first{}",
                or_wait(&nodes, changes)
            ));
        }
    }
    // A retired node stops at once, and its vote moves only afterwards.
    let is_gone = |id: &&NodeId| {
        changes.contains(&Change::Remove(**id))
            || nodes.iter().any(|node| node.id == **id && node.state == NodeState::Retired)
    };
    if refused.is_empty()
        && ctx.consensus.voter_sets().iter().any(|set| set.iter().filter(is_gone).count() * 2 >= set.len())
    {
        refused.push(
            "too few voters would be left; remove one at a time, and wait until its vote has moved".into(),
        );
    }
    let upkeep = view.upkeep().map_err(internal)?;
    let price = |(link, bytes): (&(Region, Region), &u64)| upkeep.price_micros(&link.0, &link.1, *bytes);
    let price_micros = preview.links.iter().map(price).sum();
    Ok(Assessment { nodes, preview, policies: outlooks, refused, price_micros })
}

/// Counts condemned copies on the nodes to be removed whose packs are unreadable without them.
/// Repair would reclaim these copies if the nodes returned.
fn last_copies(
    view: &View,
    nodes: &[NodeRecord],
    changes: &[Change],
    garbage: &mut GarbageFilter,
) -> Result<u64, CatalogueError> {
    let answers = |id| nodes.iter().any(|node| node.id == id && node.state.answers());
    let removed = changes.iter().filter(|change| matches!(change, Change::Remove(_)));
    let mut last = 0;
    let mut after = None;
    for node in removed.map(|change| change.node()) {
        loop {
            let page = view.condemned(node, after, PAGE_ROWS_MAX)?;
            for copy in page.rows {
                if let Some(pack) = view.pack_of_stripe(copy.shard.stripe)? {
                    last += u64::from(pack.stripe.is_lost(answers) && !garbage.is_garbage(view, &pack)?);
                }
            }
            after = page.next;
            if after.is_none() {
                break;
            }
        }
    }
    Ok(last)
}

impl Assessment {
    pub(crate) fn into_wire(self, epoch: u64, changes: Vec<Change>) -> PlanTopologyReply {
        let Assessment { nodes, preview, policies, refused, price_micros } = self;
        let stored = nodes.into_iter().filter_map(|node| {
            let (before, after) = preview.stored.get(&node.id).copied()?;
            Some(NodeBytes { node: Some(node.into()), before, after })
        });
        let links = preview.links.into_iter().map(link_bytes);
        let policies = policies.into_values().map(|(repositories, seen)| PolicyOutlook {
            survive: seen.policy.to_string(),
            repositories,
            before: Some(code(seen.before)),
            after: Some(code(seen.after)),
        });
        PlanTopologyReply {
            epoch,
            changes: changes.into_iter().map(Into::into).collect(),
            packs: preview.packs,
            moves: preview.moves,
            moved_bytes: preview.moved_bytes,
            links: links.collect(),
            nodes: stored.collect(),
            policies: policies.collect(),
            before: Some(strength(preview.before)),
            after: Some(strength(preview.after)),
            refused,
            price_micros,
            given_up: preview.given_up,
        }
    }
}

fn code(coded: Result<Coded, PolicyError>) -> PolicyCode {
    match coded {
        Err(why) => PolicyCode { impossible: why.to_string(), ..PolicyCode::default() },
        Ok(Coded { scheme, nodes_alone, with_regions }) => PolicyCode {
            impossible: String::new(),
            scheme: Some(scheme.into()),
            loss_nodes: nodes_alone,
            loss_regions: with_regions,
        },
    }
}

fn strength(strength: Redundancy) -> PackStrength {
    let Redundancy { at_target, spare, spare_after_region } = strength;
    PackStrength { at_target, spare, spare_after_region }
}
