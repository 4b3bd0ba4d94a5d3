//! Chooses the scheme of a pack while some nodes are full or away. Pure.

use super::shards_left;
use crate::catalogue::ShardRecord;
use crate::erasure::Scheme;
use crate::id::{NodeId, ShardHash, StripeId};
use crate::mutant::{Mutant, mutant};
use crate::placement::{Assignment, Level, assign, candidates};
use crate::policy::{Policy, compile};
use crate::topology::NodeRecord;
use std::collections::BTreeSet;

/// A scheme that keeps the policy without the `unusable` nodes, if `than` cannot be placed on the others
/// within its limits.
pub fn narrower_scheme(
    policy: &Policy,
    nodes: &[NodeRecord],
    unusable: &BTreeSet<NodeId>,
    than: Scheme,
) -> Option<Scheme> {
    if unusable.is_empty() || mutant(Mutant::CodeForAbsent) {
        return None;
    }
    let usable = without(nodes, unusable);
    if place(policy, &usable, than).level <= Level::Shared {
        return None;
    }
    let width = |scheme: &Scheme| (scheme.k(), scheme.n());
    compile(policy, &usable).ok().filter(|code| width(code) < width(&than))
}

/// The scheme to use for `wanted` while these nodes are `absent`. It keeps the policy if the others can.
/// If they cannot, and `wanted` would also miss the write floor, it is plain replication.
pub fn scheme_without(
    policy: &Policy,
    nodes: &[NodeRecord],
    absent: &BTreeSet<NodeId>,
    wanted: Scheme,
) -> Scheme {
    let meets_floor = |scheme: Scheme| {
        let holders = place(policy, &without(nodes, absent), scheme).nodes.into_iter();
        let shards = Vec::from_iter(holders.map(|node| ShardRecord { node, hash: ShardHash([0; 32]) }));
        shards_left(&shards, policy.floor_nodes) >= scheme.k()
    };
    narrower_scheme(policy, nodes, absent, wanted)
        .or_else(|| replicas(policy, wanted).filter(|copies| !meets_floor(wanted) && meets_floor(*copies)))
        .unwrap_or(wanted)
}

/// The fewest whole copies that keep the policy once repair has spread them.
fn replicas(policy: &Policy, like: Scheme) -> Option<Scheme> {
    let losses = policy.providers.saturating_add(policy.regions).saturating_add(policy.nodes);
    let scheme = Scheme::new(1, losses.max(policy.floor_nodes), 1).ok()?;
    like.provider_spread().map_or(Some(scheme), |_| scheme.with_provider_spread(1).ok())
}

fn without(nodes: &[NodeRecord], left_out: &BTreeSet<NodeId>) -> Vec<NodeRecord> {
    nodes.iter().filter(|node| !left_out.contains(&node.id)).cloned().collect()
}

/// The stripe id decides which shards a node gets, but not how many.
fn place(policy: &Policy, nodes: &[NodeRecord], scheme: Scheme) -> Assignment {
    assign(StripeId([0; 16]), scheme, policy.per_node(scheme), &candidates(nodes), &[], &|_, _| false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::compile;
    use crate::topology::NodeState;

    #[test]
    fn the_scheme_fits_the_nodes_that_are_present() {
        for (providers, each, floor_nodes, absent, expected) in [
            (3, 2, 1, 1, "4+2"),
            (3, 2, 1, 2, "2+2"),
            (3, 2, 1, 4, "1+1"),
            (3, 1, 1, 1, "1+1"),
            (4, 2, 1, 2, "4+2"),
            (2, 2, 1, 2, "2+2"),
            // No scheme meets these floors.
            (3, 2, 2, 4, "4+2"),
            (3, 1, 1, 2, "2+1"),
        ] {
            let node = |id: u64| NodeRecord {
                id: NodeId(id),
                name: "n".parse().unwrap(),
                region: format!("p{}/x", id / each).parse().unwrap(),
                zone: None,
                addr: String::new(),
                capacity: 1 << 30,
                state: NodeState::Up,
            };
            let nodes = Vec::from_iter((0..providers * each).map(node));
            for policy in [Policy::ONE_PROVIDER, Policy::default()].map(|goal| Policy { floor_nodes, ..goal })
            {
                let wanted = compile(&policy, &nodes).unwrap();
                let scheme = scheme_without(&policy, &nodes, &(0..absent).map(NodeId).collect(), wanted);
                assert_eq!(scheme.to_string(), expected, "{providers} x {each} without {absent}");
                assert!(policy.admits(scheme));
            }
        }
    }
}
