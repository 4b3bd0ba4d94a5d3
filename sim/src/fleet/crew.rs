//! The state of the repair scheduler: planned and running tasks, and the bandwidth they use.

use super::groups::{GroupIx, NodeIx};
use farshore_node::plan::Urgency;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

pub use super::spec::YEAR_SECONDS;

/// The repair scheduler's planned and running tasks.
#[derive(Clone, Debug, Default)]
pub struct Crew {
    pub(super) tasks: BTreeMap<(GroupIx, u8), Task>,
    /// Tasks waiting for link bandwidth, by target region. Entries may be stale; `tasks` is
    /// authoritative.
    pub(super) waiting: Vec<BinaryHeap<Reverse<Urgency>>>,
    /// Tasks waiting for a busy target node.
    pub(super) at_node: BTreeMap<NodeIx, BinaryHeap<Reverse<Urgency>>>,
    pub(super) busy: BTreeSet<NodeIx>,
    /// Bytes per second used by running tasks, by target region.
    pub(super) link_used: Vec<f64>,
    pub(super) running: usize,
    pub(super) stamp: u64,
    /// Groups whose placement falls short of the policy.
    pub below_target: BTreeSet<GroupIx>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Task {
    pub(super) to: NodeIx,
    pub(super) planned_at: f64,
    /// Once the task runs: its stamp, its end time and its link usage in bytes per second.
    pub(super) run: Option<(u64, f64, f64)>,
}

impl Crew {
    /// Creates an idle scheduler.
    pub fn new(regions: usize) -> Self {
        let waiting = vec![BinaryHeap::new(); regions];
        Crew { waiting, link_used: vec![0.0; regions], ..Crew::default() }
    }

    /// The number of planned tasks that have not started.
    pub fn waiting(&self) -> usize {
        self.tasks.len() - self.running
    }

    /// The earliest end time among a group's running tasks, or infinity.
    pub fn next_done(&self, group: GroupIx) -> f64 {
        let tasks = self.tasks.range((group, 0)..=(group, u8::MAX));
        tasks.filter_map(|(_, task)| task.run).map(|run| run.1).fold(f64::INFINITY, f64::min)
    }
}
