//! The cost of reading from each node. Reads within the client's region are free. Other regions
//! cost their configured egress price (`farshore cluster budget`) plus one, so that local nodes
//! come first even if egress is free. A store's own read price is added for every reader.

use farshore_core::catalogue::Upkeep;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, Region};
use std::collections::{BTreeMap, BTreeSet};

/// Read costs by node, in millionths of the currency unit per GiB. By default all nodes cost the
/// same.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Costs {
    of: BTreeMap<NodeId, u64>,
    /// The cost of nodes that joined later.
    others: u64,
    /// Nodes that must not be contacted.
    avoided: BTreeSet<NodeId>,
}

impl Costs {
    /// Computes the costs for a reader in region `home`.
    pub(crate) fn seen_from(home: &Region, nodes: &[NodeRecord], upkeep: &Upkeep) -> Self {
        let cost = |node: &NodeRecord| {
            if node.region == *home {
                0
            } else {
                upkeep.price_micros(&node.region, home, 1 << 30).saturating_add(1)
            }
        };
        let total = |node: &NodeRecord| upkeep.read_price(&node.region).saturating_add(cost(node));
        Self::by_node(nodes.iter().map(|node| (node.id, total(node))).collect())
    }

    fn by_node(of: BTreeMap<NodeId, u64>) -> Self {
        let others = of.values().max().copied().unwrap_or(0);
        Costs { of, others, avoided: BTreeSet::new() }
    }

    /// Returns a copy that avoids these nodes.
    #[must_use]
    pub(crate) fn avoiding(&self, nodes: BTreeSet<NodeId>) -> Self {
        Costs { avoided: nodes, ..self.clone() }
    }

    /// Returns a copy with other prices.
    pub(crate) fn priced(&self, of: BTreeMap<NodeId, u64>) -> Self {
        Self::by_node(of).avoiding(self.avoided.clone())
    }

    /// Whether a node must not be contacted.
    pub(crate) fn avoids(&self, node: NodeId) -> bool {
        self.avoided.contains(&node)
    }

    /// The cost of reading one GiB from a node.
    pub(crate) fn of(&self, node: NodeId) -> u64 {
        self.of.get(&node).copied().unwrap_or(self.others)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::LinkBudget;
    use farshore_core::topology::NodeState;

    #[test]
    fn near_is_free_and_far_costs_what_its_link_does() {
        let region = |name: &str| name.parse::<Region>().unwrap();
        let node = |(id, at): (u64, &str)| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: region(at),
            zone: None,
            addr: "h:1".into(),
            capacity: 1,
            state: NodeState::Up,
        };
        let nodes: Vec<_> = [(1, "x/a"), (2, "x/b"), (3, "y/c")].map(node).into();
        let link = LinkBudget {
            from: region("y/c"),
            to: region("x/a"),
            bytes_s: None,
            bytes_day: None,
            micros_gib: 90_000,
        };
        let upkeep = Upkeep { links: vec![link], ..Upkeep::default() };
        let costs = Costs::seen_from(&region("x/a"), &nodes, &upkeep);
        assert_eq!([1, 2, 3, 4].map(|id| costs.of(NodeId(id))), [0, 1, 90_001, 90_001]);
        assert_eq!(Costs::default().of(NodeId(1)), 0);
    }
}
