//! Checks the placement of voters in a healed cluster. It shares no code with the product's voter
//! selection.

use farshore_client::api::ClusterStatus;
use farshore_core::id::NodeId;
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use std::collections::{BTreeMap, BTreeSet};

/// Whether the voters are an odd number, with no majority in one region or provider if at least
/// three exist. There must be one voter per region, unless the providers or the policies require
/// another placement.
pub(super) fn are_well_spread(
    status: &ClusterStatus,
    voters: &BTreeSet<NodeId>,
    policies: &[Policy],
) -> bool {
    let nodes = || status.nodes.iter().map(|n| &n.node);
    let stays = |node: &&NodeRecord| !matches!(node.state, NodeState::Draining | NodeState::Retired);
    let voting = || nodes().filter(|node| voters.contains(&node.id));
    let outvotes = |domain: fn(&Region) -> &str| {
        let working = by_domain(nodes().filter(stays).filter(|node| node.state.counts()), domain);
        working.len() >= 3 && by_domain(voting(), domain).into_values().any(|votes| votes * 2 > voters.len())
    };
    if voters.len() < 3
        || voters.len().is_multiple_of(2)
        || outvotes(Region::provider)
        || outvotes(Region::as_str)
    {
        return false;
    }
    let regions = by_domain(nodes().filter(stays), Region::as_str).len();
    let providers = by_domain(nodes().filter(stays), Region::provider).len();
    let usual = (regions - usize::from(regions.is_multiple_of(2))).clamp(3, 7);
    // A region whose nodes are all lost cannot have a voter.
    let live_regions =
        by_domain(nodes().filter(stays).filter(|node| node.state.counts()), Region::as_str).len();
    let one_per_region =
        voters.len() == usual && by_domain(voting(), Region::as_str).len() == usual.min(live_regions);
    let names_two_losses = policies.iter().any(|p| p.providers + p.regions + p.nodes > 1);
    one_per_region || (3..regions).contains(&providers) || names_two_losses
}

fn by_domain<'a>(
    nodes: impl Iterator<Item = &'a NodeRecord>,
    domain: fn(&Region) -> &str,
) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    nodes.for_each(|node| *counts.entry(domain(&node.region)).or_default() += 1);
    counts
}
