//! Decides how many rebuilds and compactions run at once. Pure.

use super::Rebuild;
use farshore_core::id::NodeId;
use farshore_core::level::LEVEL_MIGRATE;
use farshore_core::limits::{
    BUILDS_IN_FLIGHT_MAX, COMPACTIONS_IN_FLIGHT_MAX, NODES_PER_COMPACTION, NODES_PER_REBUILD,
    REBUILDS_IN_FLIGHT_MAX,
};
use std::collections::BTreeMap;

/// Concurrent rebuilds in a cluster with this many storage nodes, at this feature level.
pub(crate) fn rebuilds_at_once(nodes: usize, level: u32) -> usize {
    let rebuilds = (nodes / NODES_PER_REBUILD).max(REBUILDS_IN_FLIGHT_MAX);
    // At a lower level, a node may be too old to rebuild. The leader then holds the shards in memory.
    if level < LEVEL_MIGRATE { rebuilds.min(BUILDS_IN_FLIGHT_MAX) } else { rebuilds }
}

/// Concurrent compactions in a cluster with this many storage nodes.
pub(crate) fn compactions_at_once(nodes: usize) -> usize {
    (nodes / NODES_PER_COMPACTION).clamp(1, COMPACTIONS_IN_FLIGHT_MAX)
}

/// The number of running rebuilds in which each node is the target or a possible source.
pub(crate) struct RebuildLoad(BTreeMap<NodeId, usize>);

impl RebuildLoad {
    pub fn of<'a>(running: impl IntoIterator<Item = &'a Rebuild>) -> Self {
        let mut load = RebuildLoad(BTreeMap::new());
        running.into_iter().for_each(|task| load.add(task));
        load
    }

    pub fn add(&mut self, task: &Rebuild) {
        let mut nodes: Vec<NodeId> = nodes_of(task).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes.into_iter().for_each(|node| *self.0.entry(node).or_default() += 1);
    }

    /// Whether every node of the task can take part in another rebuild.
    pub fn admits(&self, task: &Rebuild) -> bool {
        nodes_of(task).all(|node| self.0.get(&node).is_none_or(|count| *count < BUILDS_IN_FLIGHT_MAX))
    }
}

fn nodes_of(task: &Rebuild) -> impl Iterator<Item = NodeId> {
    std::iter::once(task.to).chain(task.from_holders.iter().map(|(_, node)| *node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Priority;
    use farshore_core::id::{PackNo, RepoId, StripeId};

    fn task(to: u64, from: [u64; 2]) -> Rebuild {
        Rebuild {
            pack: PackNo(0),
            repo: RepoId([1; 16]),
            generation: 0,
            index: 2,
            from_holders: (0..).zip(from.map(NodeId)).collect(),
            to: NodeId(to),
            stripe: StripeId([1; 16]),
            bytes: 1,
            reclaims: false,
            priority: Priority { spare_after_region: 0, spare: 0 },
        }
    }

    #[test]
    fn concurrency_grows_with_the_cluster() {
        let sizes = [1, 12, 16, 32, 100, 1_024];
        assert_eq!(sizes.map(|nodes| rebuilds_at_once(nodes, LEVEL_MIGRATE)), [4, 4, 4, 8, 25, 256]);
        assert_eq!(rebuilds_at_once(100, LEVEL_MIGRATE - 1), 8);
        assert_eq!(sizes.map(compactions_at_once), [1, 1, 2, 4, 4, 4]);
    }

    #[test]
    fn a_node_takes_part_in_a_bounded_number_of_rebuilds() {
        let running = task(1, [2, 2]);
        let mut load = RebuildLoad::of([&running; BUILDS_IN_FLIGHT_MAX - 1]);
        assert!(load.admits(&running), "two shards on one node count once");
        load.add(&running);
        assert!(!load.admits(&task(1, [3, 4])) && !load.admits(&task(3, [4, 2])));
        assert!(load.admits(&task(3, [4, 5])));
    }
}
