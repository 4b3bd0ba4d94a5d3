//! Decides how many rebuilds and compactions run at once. Pure.

use super::Rebuild;
use farshore_core::id::NodeId;
use farshore_core::limits::{
    BUILDS_IN_FLIGHT_MAX, MOVE_QUICK_MS, MOVES_EXTRA_MAX, NODES_PER_COMPACTION, NODES_PER_REBUILD,
    REBUILDS_IN_FLIGHT_MAX,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// Concurrent rebuilds in a cluster with this many storage nodes.
pub(crate) fn rebuilds_at_once(nodes: usize) -> usize {
    (nodes / NODES_PER_REBUILD).max(REBUILDS_IN_FLIGHT_MAX)
}

/// Concurrent compactions if this many nodes can run them. Repair needs the bandwidth more.
pub(crate) fn compactions_at_once(nodes: usize, is_repairing: bool) -> usize {
    if is_repairing { 1 } else { (nodes / NODES_PER_COMPACTION).max(1) }
}

/// The number of running rebuilds in which each node is the target or a possible source.
pub(crate) struct RebuildLoad(BTreeMap<NodeId, usize>);

impl RebuildLoad {
    pub(crate) fn of<'a>(running: impl IntoIterator<Item = &'a Rebuild>) -> Self {
        let mut load = RebuildLoad(BTreeMap::new());
        running.into_iter().for_each(|task| load.add(task));
        load
    }

    pub(crate) fn add(&mut self, task: &Rebuild) {
        let mut nodes: Vec<NodeId> = nodes_of(task).collect();
        nodes.sort_unstable();
        nodes.dedup();
        nodes.into_iter().for_each(|node| *self.0.entry(node).or_default() += 1);
    }

    /// Whether every node of the task can take part in another rebuild, and its sources in `extra` more.
    pub(crate) fn admits(&self, task: &Rebuild, extra: usize) -> bool {
        let limit = |node| BUILDS_IN_FLIGHT_MAX + if node == task.to { 0 } else { extra };
        nodes_of(task).all(|node| self.0.get(&node).is_none_or(|count| *count < limit(node)))
    }
}

fn nodes_of(task: &Rebuild) -> impl Iterator<Item = NodeId> {
    let is_move = is_move(task);
    let sources = task.from_holders.iter().filter(move |(index, _)| !is_move || *index == task.index);
    std::iter::once(task.to).chain(sources.map(|(_, node)| *node))
}

/// Whether the shard still has a holder, as in a drain, so that it need only be copied.
fn is_move(task: &Rebuild) -> bool {
    task.from_holders.iter().any(|(index, _)| *index == task.index)
}

/// How many moves may run beyond the limits for rebuilds. A move mostly waits for round trips and
/// syncs, unless the link is full. So the window grows while moves are quick, and halves when not.
#[derive(Default)]
pub(crate) struct MoveWindow(usize);

impl MoveWindow {
    pub(crate) fn size(&self) -> usize {
        self.0
    }

    /// What the window adds to the limits of this task.
    pub(crate) fn extra_for(&self, task: &Rebuild) -> usize {
        if is_move(task) { self.0 } else { 0 }
    }

    /// Records how long a task took, or `None` if it failed.
    pub(crate) fn record(&mut self, task: &Rebuild, took: Option<Duration>) {
        let is_quick = is_move(task) && took.is_some_and(|took| took <= Duration::from_millis(MOVE_QUICK_MS));
        self.0 = if is_quick { MOVES_EXTRA_MAX.min(self.0 + 1) } else { self.0 / 2 };
    }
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
        assert_eq!(sizes.map(rebuilds_at_once), [4, 4, 4, 8, 25, 256]);
        assert_eq!(sizes.map(|nodes| compactions_at_once(nodes, false)), [1, 4, 5, 10, 33, 341]);
        assert_eq!(compactions_at_once(100, true), 1);
    }

    #[test]
    fn a_node_takes_part_in_a_bounded_number_of_rebuilds() {
        let running = task(1, [2, 2]);
        let mut load = RebuildLoad::of([&running; BUILDS_IN_FLIGHT_MAX - 1]);
        assert!(load.admits(&running, 0), "two shards on one node count once");
        load.add(&running);
        assert!(!load.admits(&task(1, [3, 4]), 0) && !load.admits(&task(3, [4, 2]), 0));
        assert!(load.admits(&task(3, [4, 5]), 0));
    }

    #[test]
    fn a_drain_widens_while_its_moves_are_quick() {
        let moved = |to| Rebuild { index: 0, ..task(to, [1, 2]) };
        let started = |window: &MoveWindow| {
            let mut load = RebuildLoad::of([]);
            let tasks = (0..100).map(|number| moved(2 + number % 5));
            tasks
                .filter(|task| load.admits(task, window.extra_for(task)).then(|| load.add(task)).is_some())
                .count()
        };
        let mut window = MoveWindow::default();
        assert_eq!(started(&window), 8);
        (0..50).for_each(|_| window.record(&moved(3), Some(Duration::from_secs(1))));
        assert_eq!((started(&window), window.extra_for(&task(3, [1, 2]))), (36, 0));
        window.record(&moved(3), Some(Duration::from_secs(60)));
        window.record(&moved(3), None);
        assert_eq!(started(&window), 15);
    }
}
