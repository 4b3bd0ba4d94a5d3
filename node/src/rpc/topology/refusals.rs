//! The reasons to refuse a topology change, as messages for the operator. These functions are pure.

use crate::plan::preview::{Outlook, Preview};
use farshore_core::policy::Policy;
use farshore_core::topology::{Change, NodeRecord, NodeState, Region};
use farshore_core::units::Bytes;
use std::collections::BTreeMap;

/// Reasons to refuse individual changes, and shards that cannot be moved.
pub(super) fn change_refusals(
    nodes: &[NodeRecord],
    changes: &[Change],
    preview: &Preview,
    recode: bool,
) -> Vec<String> {
    let mut refused = Vec::new();
    for change in changes {
        let name = name_of(nodes, *change);
        let state = nodes.iter().find(|node| node.id == change.node()).map(|node| node.state);
        let holds = preview.stored.get(&change.node()).is_some_and(|(before, _)| *before > 0);
        match (change, state) {
            (_, None) => refused.push(format!("there is no node {name}")),
            (Change::Drain(_), Some(NodeState::Lost)) => {
                refused.push(format!(
                    "node {name} is lost: its shards are rebuilt elsewhere already; remove it"
                ));
            }
            (Change::Drain(_), Some(NodeState::Retired)) => refused.push(format!("node {name} is retired")),
            (Change::Keep(_), Some(state)) if !matches!(state, NodeState::Draining | NodeState::Lost) => {
                refused.push(format!("node {name} is {}: it is not being drained", state.as_str()));
            }
            (Change::Remove(_), Some(NodeState::Suspect | NodeState::Down)) if holds => {
                refused.push(format!(
                    "node {name} is unreachable and holds shards: bring it back and drain it, or wait until it is lost, when they \
                     are rebuilt elsewhere"
                ));
            }
            (Change::Remove(_), Some(state)) if state.counts() && holds => {
                refused.push(format!("node {name} is {} and holds shards; drain it instead", state.as_str()));
            }
            _ => {}
        }
    }
    let empties = changes.iter().any(|change| matches!(change, Change::Drain(_)));
    let smaller =
        "if the cluster is to be smaller, `farshore cluster drain NODE --recode` re-encodes them; otherwise ";
    let smaller = if recode { "" } else { smaller };
    if empties {
        for (scheme, shards) in preview.stuck.iter() {
            refused.push(format!(
            "{shards} shards of packs coded {scheme} would find no other node within the spread limit; {smaller}add a node \
             first, best in the same region{}",
            or_wait(nodes, changes)
        ));
        }
    }
    refused.extend(empties.then(|| capacity_refusals(nodes, changes, preview)).into_iter().flatten());
    refused
}

/// Reasons to refuse a migration, in addition to those for each drain.
pub(super) fn migration_refusals(
    nodes: &[NodeRecord],
    preview: &Preview,
    (from, to): &(Region, Region),
) -> Vec<String> {
    let mut refused = Vec::new();
    if !nodes.iter().any(|node| node.region == *from && node.state.counts()) {
        refused.push(format!("region {from} has no node that could be emptied"));
    }
    if !nodes.iter().any(|node| node.region == *to && node.takes_shards()) || from == to {
        refused.push(format!(
            "region {to} has no node that could take what is in {from}; add nodes there first"
        ));
    }
    let bytes = |arrives: bool| {
        let leaves = preview.links.iter().filter(|((begin, _), _)| begin == from);
        leaves.filter(|((_, end), _)| (end == to) == arrives).map(|(_, bytes)| bytes).sum::<u64>()
    };
    // A stripe that already has shards in the target region may not fit there, and the rest goes
    // elsewhere, as in a drain. If that is over two thirds of the data, the target is wrong or too
    // small.
    let elsewhere = bytes(false);
    if elsewhere > 2 * bytes(true) && refused.is_empty() {
        refused.push(format!(
            "not all of it fits into {to} without weakening packs: {} would go elsewhere; add nodes there, or drain the nodes \
             of {from} (farshore cluster plan --drain)",
            Bytes(elsewhere)
        ));
    }
    refused
}

/// Names the policies that can be met now but not after the changes.
pub(super) fn policy_refusals(
    policies: &BTreeMap<Policy, (u64, Outlook)>,
    names: &BTreeMap<Policy, Vec<String>>,
) -> Vec<String> {
    let mut refused = Vec::new();
    for (policy, (count, seen)) in policies {
        if let (Ok(_), Err(why)) = (&seen.before, &seen.after) {
            let names = names.get(policy).map_or_else(String::new, |names| names.join(", "));
            let more = if *count > 2 { format!(" and {} more", count - 2) } else { String::new() };
            refused.push(format!("repository {names}{more}: {why}"));
        }
    }
    refused
}

/// Names the regions that lack the capacity for the shards they would receive. Capacity is summed
/// per region, because repair skips a full node and uses its neighbours.
fn capacity_refusals(nodes: &[NodeRecord], changes: &[Change], preview: &Preview) -> Vec<String> {
    let stays =
        |node: &&NodeRecord| node.takes_shards() && changes.iter().all(|change| change.node() != node.id);
    let mut regions = BTreeMap::<&Region, (u64, u64)>::new();
    for node in nodes.iter().filter(stays) {
        let (before, after) = preview.stored.get(&node.id).copied().unwrap_or_default();
        let (lacking, free) = regions.entry(&node.region).or_default();
        *lacking += after.saturating_sub(before.max(node.capacity));
        *free += node.capacity.saturating_sub(after);
    }
    let full = regions.into_iter().filter(|(_, (lacking, free))| lacking > free);
    full.map(|(region, (lacking, free))| {
        let more = Bytes(lacking - free);
        format!("the nodes that stay in {region} lack the space for {more}; add nodes there first")
    })
    .collect()
}

pub(super) fn name_of(nodes: &[NodeRecord], change: Change) -> String {
    let node = nodes.iter().find(|node| node.id == change.node());
    node.map_or_else(|| change.node().to_string(), |node| node.name.to_string())
}

/// The advice to wait for unreachable nodes, if any remain. They get no shards and no vote until
/// they return.
pub(super) fn or_wait(nodes: &[NodeRecord], changes: &[Change]) -> String {
    let unreachable = |node: &&NodeRecord| matches!(node.state, NodeState::Suspect | NodeState::Down);
    let stays = |node: &&NodeRecord| changes.iter().all(|change| change.node() != node.id);
    let names: Vec<_> =
        nodes.iter().filter(unreachable).filter(stays).map(|node| node.name.as_str()).collect();
    if names.is_empty() {
        String::new()
    } else {
        format!(", or wait for {}, currently unreachable", names.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::preview::{nodes_after, outlook};
    use farshore_core::id::NodeId;

    fn node(id: u64, region: &str, state: NodeState) -> NodeRecord {
        NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: region.parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1,
            state,
        }
    }

    #[test]
    fn a_policy_is_broken_only_by_what_breaks_it() {
        let nodes: Vec<_> =
            (0..6).map(|id| node(id + 1, ["p/a", "p/b", "p/c"][id as usize % 3], NodeState::Up)).collect();
        let two = Policy { regions: 2, ..Policy::default() };
        let three = Policy { regions: 3, ..Policy::default() };
        let gone = [Change::Drain(NodeId(1)), Change::Drain(NodeId(4))];
        let after = nodes_after(&nodes, &gone, &[]);
        let outlooks = [two, three].map(|policy| (policy, (5, outlook(&policy, &nodes, &after))));
        let names = BTreeMap::from([(two, vec!["a".to_string(), "b".to_string()])]);
        let refused = policy_refusals(&outlooks.into(), &names);
        let [one] = refused.as_slice() else { panic!("{refused:?}") };
        assert!(one.contains("repository a, b and 3 more") && one.contains("nearest possible goal"), "{one}");
    }

    #[test]
    fn invalid_changes_are_refused() {
        let states = [NodeState::Up, NodeState::Lost, NodeState::Retired];
        let nodes: Vec<_> = (1..).zip(states).map(|(id, state)| node(id, "p/a", state)).collect();
        let mut preview = Preview::default();
        preview.stored.insert(NodeId(1), (5, 0));
        let ids = [1, 2, 3, 9].map(NodeId);
        let count = |change: fn(NodeId) -> Change| {
            ids.map(|id| change_refusals(&nodes, &[change(id)], &preview, false).len())
        };
        assert_eq!(count(Change::Drain), [0, 1, 1, 1]);
        assert_eq!(count(Change::Keep), [1, 0, 1, 1]);
        assert_eq!(count(Change::Remove), [1, 0, 0, 1]);
    }

    /// A drain, like a migration, must check the capacity of the remaining nodes.
    #[test]
    fn a_drain_into_full_nodes_is_refused() {
        let nodes: Vec<_> = (1..4).map(|id| node(id, "p/a", NodeState::Up)).collect();
        // Each node has a capacity of one byte, and the second would get two. The third is either
        // over capacity already or empty.
        let refused = |third| {
            let stored = [(NodeId(1), (1, 0)), (NodeId(2), (1, 2)), (NodeId(3), third)].into();
            let preview = Preview { stored, ..Preview::default() };
            change_refusals(&nodes, &[Change::Drain(NodeId(1))], &preview, false)
        };
        assert_eq!(refused((5, 5)).len(), 1);
        assert!(refused((5, 5))[0].starts_with("the nodes that stay in p/a lack the space for 1 B"));
        assert_eq!(refused((0, 0)), Vec::<String>::new());
    }

    /// A shard that was already rebuilt in the target region must not block the migration.
    #[test]
    fn a_region_moves_although_some_shards_go_elsewhere() {
        let regions = ["p/a", "p/b", "p/c"];
        let nodes: Vec<_> = (1..).zip(regions).map(|(id, at)| node(id, at, NodeState::Up)).collect();
        let [a, b, c] = regions.map(|region| region.parse::<Region>().unwrap());
        let refused = |(arrives, elsewhere)| {
            let links = [((a.clone(), b.clone()), arrives), ((a.clone(), c.clone()), elsewhere)].into();
            migration_refusals(&nodes, &Preview { links, ..Preview::default() }, &(a.clone(), b.clone()))
                .len()
        };
        assert_eq!([(9, 0), (9, 1), (9, 10), (1, 9), (0, 9)].map(refused), [0, 0, 0, 1, 1]);
    }

    /// The message must mention a briefly unreachable node, not only advise adding another.
    #[test]
    fn a_refusal_names_unreachable_nodes() {
        let states = [NodeState::Up, NodeState::Suspect, NodeState::Down, NodeState::Lost];
        let nodes: Vec<_> = (1..).zip(states).map(|(id, state)| node(id, "p/a", state)).collect();
        let mut preview = Preview::default();
        preview.stuck.insert("2+1".into(), 1);
        let why = |drained: u64| {
            change_refusals(&nodes, &[Change::Drain(NodeId(drained))], &preview, false).remove(0)
        };
        assert!(
            why(1).ends_with("best in the same region, or wait for n2, n3, currently unreachable"),
            "{}",
            why(1)
        );
        assert!(why(2).ends_with("or wait for n3, currently unreachable"), "{}", why(2));
    }
}
