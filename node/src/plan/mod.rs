//! Planners: pure functions from the leader's view to a list of tasks. A planner executes nothing.
//! The executor records each result with a command, which the catalogue may still refuse.

pub mod what_if;

pub mod explain;

pub mod preview;

pub(crate) mod recoding;

pub mod scan;

pub mod repair;

pub mod rebalance;

pub(crate) mod concurrency;

pub mod export;

pub mod garbage;

pub use garbage::{GarbagePlan, Totals, plan_garbage};
pub(crate) use repair::{PlanView, plan_repair};
pub(crate) use scan::{RepairScan, condemned_of, leaves, packs_of, policies_of, view_of_pack};

use farshore_core::catalogue::Migration;
use farshore_core::id::{NodeId, PackNo, RepoId, StripeId};
use farshore_core::placement::Level;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use std::collections::{BTreeMap, VecDeque};

/// A unit of repair work.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Task {
    /// Make shard `index` of a pack durable on a node that should hold it, then record it.
    Rebuild(Rebuild),
}

/// Rebuilds or moves one shard. Each task stands alone: it does not depend on any other task
/// succeeding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Rebuild {
    /// The pack that the shard belongs to.
    pub pack: PackNo,
    /// The pack's repository.
    pub repo: RepoId,
    /// The stripe generation that the task was planned for. If it has changed, plan again.
    pub generation: u64,
    /// The shard's index in the stripe.
    pub index: u8,
    /// Indices and holders of the good shards: at least k, unless `reclaims` is set. If `index` is
    /// among them, the shard can simply be copied.
    pub from_holders: Vec<(u8, NodeId)>,
    /// The target node.
    pub to: NodeId,
    /// The stripe's id, for display.
    pub stripe: StripeId,
    /// Bytes of the shard.
    pub bytes: u64,
    /// The target has a condemned copy that is not swept yet. If that copy is intact, it is reused
    /// and nothing is transferred.
    pub reclaims: bool,
    /// How urgent the task is.
    pub priority: Priority,
}

impl Rebuild {
    /// Whether it restores a lost shard of a pack that one more failure would destroy.
    pub(crate) fn is_urgent(&self) -> bool {
        self.priority.spare <= 0 && self.from_holders.iter().all(|(index, _)| *index != self.index)
    }

    /// Like [`Rebuild::urgency`], but a pack's reclaims sort first because they transfer nothing.
    pub(crate) fn order(&self) -> (Priority, PackNo, bool, u8) {
        (self.priority, self.pack, !self.reclaims, self.index)
    }
}

/// Reorders tasks, given by urgency, for fairness. Every second slot goes to the most urgent task,
/// and the others go round-robin to the repositories. Otherwise a tenant that adds degraded packs
/// faster than they are repaired would starve the rest.
pub(crate) fn take_turns(tasks: &mut VecDeque<Rebuild>) {
    let mut counts = BTreeMap::<RepoId, usize>::new();
    let mut turns = Vec::with_capacity(tasks.len());
    for (at, task) in tasks.iter().enumerate() {
        let count = counts.entry(task.repo).or_default();
        turns.push((*count, at));
        *count += 1;
    }
    turns.sort_unstable();
    let mut places: Vec<usize> = (0..tasks.len()).map(|at| 2 * at).collect();
    for (turn, (_, at)) in turns.into_iter().enumerate() {
        places[at] = places[at].min(2 * turn + 1);
    }
    let mut placed: Vec<(usize, Rebuild)> = places.into_iter().zip(tasks.drain(..)).collect();
    placed.sort_unstable_by_key(|(place, _)| *place);
    tasks.extend(placed.into_iter().map(|(_, task)| task));
}

/// The destination region of each region that is being migrated.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Routes(BTreeMap<Region, Region>);

impl Routes {
    /// The routes of these migrations.
    pub(crate) fn of<'a>(migrations: impl IntoIterator<Item = &'a Migration>) -> Self {
        Routes(migrations.into_iter().map(|m| (m.from.clone(), m.to.clone())).collect())
    }

    /// Adds a hypothetical route.
    #[must_use]
    pub(crate) fn with(mut self, more: Option<&(Region, Region)>) -> Self {
        self.0.extend(more.cloned());
        self
    }

    /// Returns the placement that follows the routes, unless ignoring them costs less. A route is
    /// only a preference: it never reduces durability or displaces a shard that could stay.
    ///
    /// `place` receives whether to follow the routes. `cost` returns the placement level, whether a
    /// shard has no node, and the number of avoidable moves.
    fn prefer<T>(&self, cost: impl Fn(&T) -> (Level, bool, usize), place: impl Fn(bool) -> T) -> T {
        if self.0.is_empty() {
            return place(false);
        }
        let routed = place(true);
        let free = place(false);
        if cost(&routed) <= cost(&free) { routed } else { free }
    }

    /// Whether moving a shard from the leaving node `from` to `to` would ignore the route of its
    /// region.
    fn leads_elsewhere(
        &self,
        nodes: &BTreeMap<NodeId, NodeRecord>,
        from: Option<NodeId>,
        to: NodeId,
    ) -> bool {
        let leaves = |node: &&NodeRecord| matches!(node.state, NodeState::Draining | NodeState::Retired);
        let from = from.and_then(|id| nodes.get(&id)).filter(leaves);
        let route = from.and_then(|from| self.0.get(&from.region));
        route.is_some_and(|region| nodes.get(&to).is_none_or(|to| to.region != *region))
    }
}

/// Sort key of the repair queue. Smaller is earlier.
pub type Urgency = (Priority, PackNo, u8);

/// How urgent a task is. Smaller is more urgent.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Priority {
    /// Good shards beyond k that would be left after the worst further loss of one region; negative
    /// if too few.
    pub spare_after_region: i16,
    /// Good shards beyond k now.
    pub spare: i16,
}

impl Priority {
    /// The priority of a stripe that needs `k` shards. `good` yields the region of each good shard.
    pub fn of<R: Ord>(k: usize, good: impl IntoIterator<Item = R>) -> Self {
        let mut by_region = BTreeMap::<R, i16>::new();
        good.into_iter().for_each(|region| *by_region.entry(region).or_default() += 1);
        let spare = by_region.values().sum::<i16>() - k as i16;
        Priority { spare_after_region: spare - by_region.values().max().copied().unwrap_or(0), spare }
    }
}
