//! The state of a simulated fleet, shared by the event loop and the repair scheduler.

use super::crew::Crew;
use super::dice::Dice;
use super::groups::{GroupIx, Groups, NodeIx};
use super::queue::Queue;
use super::spec::{Failures, Mend, Shared, Spec};
use super::stats::{Loss, Stats};
use super::tilt::Tilt;
use std::sync::Arc;

/// A scheduled event.
#[derive(Clone, Debug)]
pub enum Event {
    /// The memoryless repair of a group in a region completes, unless it was rescheduled.
    Mended(GroupIx, usize),
    /// A dead region is restored, or replaced by empty nodes.
    RegionBack(usize),
    /// An unreachable node returns, unless its stamp has changed.
    Return(NodeIx, u32),
    /// An unreachable node is declared lost, unless its stamp has changed.
    Declare(NodeIx, u32),
    /// A new node replaces a dead one in this region.
    Replace(usize),
    /// A disk failure is detected; these groups had shards on the disk.
    Notice(Box<[GroupIx]>),
    /// A rebuild completes: group, shard index and task stamp.
    Done(GroupIx, u8, u64),
    /// A lost group is replaced by new stripes.
    Renew(GroupIx),
    /// All groups that are below their placement target are replanned.
    Sweep,
}

/// The state of a simulated fleet.
#[derive(Clone, Debug)]
pub struct Fleet {
    /// The model's parameters.
    pub spec: Arc<Spec>,
    /// The simulated time, in years.
    pub now: f64,
    /// The random number generator.
    pub dice: Dice,
    /// The placement of all shards.
    pub groups: Groups,
    /// Scheduled events.
    pub queue: Queue<Event>,
    /// Statistics collected so far.
    pub stats: Stats,
    /// The repair scheduler's state. Unused with memoryless repair.
    pub crew: Crew,
    /// The importance sampling state, if enabled.
    pub tilt: Option<Tilt>,
    /// The size of one shard index, summed over all stripes of a group.
    pub shard_bytes: f64,
    pub(super) providers: Vec<usize>,
    /// When each dead region returns; `None` for a live region.
    pub(super) back_at: Vec<Option<f64>>,
    /// Memoryless repair: when the current repair ends, by group and region.
    pub(super) repair_ends_at: Vec<f64>,
    /// Memoryless repair: the region of each shard, by group and index.
    pub(super) shard_region: Vec<u16>,
    /// Groups to plan once all events of the current instant are handled.
    pub(super) to_plan: Vec<GroupIx>,
}

impl Fleet {
    /// Creates a fleet in which every group is fully redundant.
    pub fn new(spec: Arc<Spec>, dice: Dice) -> Self {
        let groups = Groups::new(spec.clone());
        let regions = spec.places.len();
        let n = spec.scheme.n();
        let homes = |group| groups.holders(group).iter().map(|node| groups.nodes.all[*node as usize].region);
        let shard_region = (0..groups.count() as GroupIx).flat_map(homes).collect();
        Fleet {
            now: 0.0,
            dice,
            queue: Queue::default(),
            stats: Stats::new(regions),
            crew: Crew::new(regions),
            tilt: None,
            shard_bytes: spec.node_bytes * spec.nodes() as f64 / (groups.count() * n) as f64,
            providers: spec.providers(),
            back_at: vec![None; regions],
            repair_ends_at: vec![f64::INFINITY; groups.count() * regions],
            shard_region,
            to_plan: Vec::new(),
            groups,
            spec,
        }
    }

    /// Clones the fleet with a new random number generator and importance sampling state.
    pub fn restart(&self, dice: Dice, tilt: Option<Tilt>) -> Self {
        Fleet { dice, tilt, ..self.clone() }
    }

    pub(super) fn failures(&self) -> Failures {
        self.spec.failures
    }

    /// The parameters of shared-bandwidth repair; `None` if repair is memoryless.
    pub fn shared(&self) -> Option<Shared> {
        match self.spec.mend {
            Mend::Memoryless { .. } => None,
            Mend::Shared(shared) => Some(shared),
        }
    }

    /// When a dead region returns; `None` if it is live.
    pub fn back_at(&self, region: usize) -> Option<f64> {
        self.back_at[region]
    }

    /// The intact shards of the tagged group, with their holders.
    pub fn tagged(&self) -> Vec<(u8, NodeIx)> {
        let Some(tilt) = &self.tilt else { return Vec::new() };
        let holders = self.groups.holders(tilt.group).iter().copied();
        let intact = |(index, _): &(u8, NodeIx)| self.groups.is_intact(tilt.group, usize::from(*index));
        (0u8..).zip(holders).filter(intact).collect()
    }

    /// Records that a group lost a shard.
    pub(super) fn lose_shard(&mut self, group: GroupIx) {
        let at = group as usize;
        self.groups.intact[at] -= 1;
        self.touch_if(group);
        if usize::from(self.groups.intact[at]) < self.spec.scheme.k() && !self.groups.lost[at] {
            self.groups.lost[at] = true;
            let dead_regions = self.back_at.iter().filter(|back| back.is_some()).count();
            self.stats.lose(Loss { at: self.now, group, dead_regions });
            if self.shared().is_some() {
                self.queue.push(self.now, Event::Renew(group));
            }
        }
    }

    /// Records that a group regained a shard.
    pub fn gain_shard(&mut self, group: GroupIx) {
        let at = group as usize;
        self.groups.intact[at] += 1;
        self.touch_if(group);
        if usize::from(self.groups.intact[at]) == self.spec.scheme.n() {
            self.groups.lost[at] = false;
        }
    }

    fn touch_if(&mut self, group: GroupIx) {
        if self.tilt.as_ref().is_some_and(|tilt| tilt.group == group) {
            self.touch();
        }
    }

    pub(super) fn touch(&mut self) {
        let now = self.now;
        self.tilt.iter_mut().for_each(|tilt| tilt.touch(now));
    }
}
