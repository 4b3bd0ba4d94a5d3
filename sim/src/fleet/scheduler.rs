//! The repair scheduler, modelled on the product's. Missing shards are planned onto the nodes that
//! placement selects. Tasks start in order of urgency once the target node is idle and the link
//! into its region has bandwidth. Sources are not limited: there are k of them for each target.

use super::crew::Task;
use super::groups::{GroupIx, NONE, NodeIx};
use super::spec::YEAR_SECONDS;
use super::state::{Event, Fleet};
use farshore_core::id::PackNo;
use farshore_core::placement::Level;
use farshore_node::plan::Priority;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

impl Fleet {
    /// The holder of each shard that the catalogue counts as available, else `NONE`.
    fn good(&self, group: GroupIx) -> Vec<NodeIx> {
        let counts = |node: &NodeIx| *node != NONE && self.groups.nodes.all[*node as usize].state.counts();
        self.groups.holders(group).iter().map(|node| if counts(node) { *node } else { NONE }).collect()
    }

    fn priority(&self, group: GroupIx) -> Priority {
        let good = self.good(group).into_iter().filter(|node| *node != NONE);
        Priority::of(self.spec.scheme.k(), good.map(|node| self.groups.nodes.region(node)))
    }

    /// Plans a task for each missing or misplaced shard of a group, and cancels obsolete tasks.
    pub fn plan(&mut self, group: GroupIx) {
        let good = self.good(group);
        if good.iter().filter(|node| **node != NONE).count() < self.spec.scheme.k() {
            return;
        }
        let mut assigned = good.clone();
        for (index, holder) in assigned.iter_mut().enumerate() {
            let planned = self.crew.tasks.get(&(group, index as u8)).map(|task| task.to);
            if let Some(to) = planned.filter(|to| self.groups.nodes.all[*to as usize].state.takes_shards()) {
                *holder = to;
            }
        }
        // Cancel the tasks of shards that came back. Otherwise placement would treat their targets
        // as holders.
        let unneeded = |i: usize| good[i] != NONE && self.is_idle(group, i as u8) && assigned[i] != good[i];
        let returned: Vec<usize> = (0..good.len()).filter(|i| unneeded(*i)).collect();
        for index in returned {
            self.cancel((group, index as u8));
            assigned[index] = good[index];
        }
        if assigned == good && !good.contains(&NONE) && !self.crew.below_target.contains(&group) {
            return;
        }
        let (wanted, level) = self.groups.wanted(group, &assigned);
        match level {
            Level::Full => self.crew.below_target.remove(&group),
            _ => self.crew.below_target.insert(group),
        };
        let priority = self.priority(group);
        for (index, to) in (0u8..).zip(wanted) {
            let key = (group, index);
            if self.crew.tasks.get(&key).is_some_and(|task| task.run.is_some()) {
                continue;
            }
            let planned_at = self.crew.tasks.get(&key).map_or(self.now, |task| task.planned_at);
            if self.crew.tasks.get(&key).is_some_and(|task| task.to != to) {
                self.cancel(key);
            }
            if to == NONE || to == good[usize::from(index)] {
                continue;
            }
            self.crew.tasks.insert(key, Task { to, planned_at, run: None });
            let urgency = (priority, PackNo(group.into()), index);
            self.crew.waiting[self.groups.nodes.region(to)].push(Reverse(urgency));
        }
    }

    /// Cancels a task that has not started. It may have been next in its target's queue.
    fn cancel(&mut self, key: (GroupIx, u8)) {
        if let Some(task) = self.crew.tasks.remove(&key)
            && !self.crew.busy.contains(&task.to)
        {
            self.admit_next(task.to, self.groups.nodes.region(task.to));
        }
    }

    fn is_idle(&self, group: GroupIx, index: u8) -> bool {
        self.crew.tasks.get(&(group, index)).is_some_and(|task| task.run.is_none())
    }

    /// Starts as many tasks as the limits allow, most urgent first across all regions.
    pub fn dispatch(&mut self) {
        let Some(shared) = self.shared() else { return };
        let mut blocked = vec![false; self.crew.waiting.len()];
        while shared.in_flight == 0 || self.crew.running < shared.in_flight {
            let open = (0..blocked.len()).filter(|region| !blocked[*region]);
            let first = open.filter_map(|region| Some((self.crew.waiting[region].peek()?.0, region))).min();
            let Some((urgency, region)) = first else { return };
            self.crew.waiting[region].pop();
            let key = (urgency.1.0 as GroupIx, urgency.2);
            let Some(task) = self.crew.tasks.get(&key).copied().filter(|task| task.run.is_none()) else {
                continue;
            };
            if !self.groups.nodes.all[task.to as usize].state.takes_shards() {
                self.cancel(key);
                self.plan(key.0);
                continue;
            }
            let now = (self.priority(key.0), urgency.1, urgency.2);
            let target_region = self.groups.nodes.region(task.to);
            if now > urgency || target_region != region {
                self.crew.waiting[target_region].push(Reverse(now));
                continue;
            }
            if self.crew.busy.contains(&task.to) {
                self.crew.at_node.entry(task.to).or_default().push(Reverse(urgency));
                continue;
            }
            let cross =
                self.sources(key.0, key.1.into(), task.to).into_iter().filter(|from| *from != region).count();
            let need = cross as f64 * shared.node_bytes_s;
            if self.crew.link_used[region] > 0.0 && self.crew.link_used[region] + need > shared.link_bytes_s {
                self.crew.waiting[region].push(Reverse(urgency));
                blocked[region] = true;
                continue;
            }
            let rate = shared.node_bytes_s * (shared.link_bytes_s / need.max(1e-9)).min(1.0);
            self.begin(key, task, self.shard_bytes / rate / YEAR_SECONDS, need);
        }
    }

    fn begin(&mut self, key: (GroupIx, u8), task: Task, years: f64, need: f64) {
        self.crew.stamp += 1;
        let stamp = self.crew.stamp;
        let end = self.now + years;
        self.crew.tasks.insert(key, Task { run: Some((stamp, end, need)), ..task });
        self.crew.busy.insert(task.to);
        self.crew.link_used[self.groups.nodes.region(task.to)] += need;
        self.crew.running += 1;
        self.queue.push(end, Event::Done(key.0, key.1, stamp));
    }

    /// Ends a rebuild. It succeeds only if the target still accepts shards and k shards are
    /// readable.
    pub fn finish(&mut self, group: GroupIx, index: u8, stamp: u64) {
        let key = (group, index);
        let Some(task) = self.crew.tasks.get(&key).copied() else { return };
        let Some((own, _, need)) = task.run else { return };
        if own != stamp {
            return;
        }
        self.release(key, task, need);
        let readable = usize::from(self.groups.intact[group as usize]) >= self.spec.scheme.k();
        let target = &self.groups.nodes.all[task.to as usize];
        if !(target.data && target.state.takes_shards() && readable) {
            self.plan(group);
            return;
        }
        self.count_bytes(group, index.into(), task.to);
        let at = usize::from(index);
        let was_intact = self.groups.is_intact(group, index.into());
        self.groups.put(group, at, task.to);
        if !was_intact {
            self.gain_shard(group);
        }
        self.stats.mended(self.now - task.planned_at);
    }

    fn release(&mut self, key: (GroupIx, u8), task: Task, need: f64) {
        let region = self.groups.nodes.region(task.to);
        self.crew.tasks.remove(&key);
        self.crew.busy.remove(&task.to);
        self.crew.running -= 1;
        let used = self.crew.link_used[region] - need;
        // Floating-point sums depend on their order, so round the residue to zero.
        self.crew.link_used[region] = if used < 1.0 { 0.0 } else { used };
        self.admit_next(task.to, region);
    }

    /// Requeues the most urgent task waiting for `target`. If the target no longer accepts shards,
    /// requeues all of them, since they need another target.
    fn admit_next(&mut self, target: NodeIx, region: usize) {
        let open = self.groups.nodes.all[target as usize].state.takes_shards();
        while let Some(first) = self.crew.at_node.get_mut(&target).and_then(BinaryHeap::pop) {
            let key = (first.0.1.0 as GroupIx, first.0.2);
            let waits = |task: &Task| task.run.is_none() && task.to == target;
            if self.crew.tasks.get(&key).is_some_and(waits) {
                self.crew.waiting[region].push(first);
                if open {
                    return;
                }
            }
        }
        self.crew.at_node.remove(&target);
    }

    /// The source region of each shard read to build this one. That is the shard itself if it is
    /// readable, else k other shards, preferring the target's region.
    fn sources(&self, group: GroupIx, index: usize, to: NodeIx) -> Vec<usize> {
        let answers = |i: usize, node: NodeIx| {
            self.groups.is_intact(group, i) && self.groups.nodes.all[node as usize].state.answers()
                || self.shared().is_none() && self.groups.is_intact(group, i)
        };
        let holders = self.groups.holders(group);
        if answers(index, holders[index]) {
            return vec![self.groups.nodes.region(holders[index])];
        }
        let live = (0..holders.len()).filter(|i| answers(*i, holders[*i]));
        let mut regions: Vec<usize> = live.map(|i| self.groups.nodes.region(holders[i])).collect();
        let own = self.groups.nodes.region(to);
        regions.sort_by_key(|region| *region != own);
        regions.truncate(self.spec.scheme.k());
        regions
    }

    /// Records the traffic of building one shard.
    pub fn count_bytes(&mut self, group: GroupIx, index: usize, to: NodeIx) {
        let own = self.groups.nodes.region(to);
        let sources = self.sources(group, index, to);
        let moved = sources.len() == 1 && self.spec.scheme.k() > 1;
        self.stats.count(sources, own, self.shard_bytes, moved);
    }

    /// Replaces the stripes of a lost group with new ones, so that the simulation can continue.
    pub fn renew(&mut self, group: GroupIx) {
        for index in 0..self.spec.scheme.n() as u8 {
            let key = (group, index);
            match self.crew.tasks.get(&key).copied() {
                Some(task) if task.run.is_some() => {
                    let need = task.run.map_or(0.0, |run| run.2);
                    self.release(key, task, need);
                }
                _ => self.cancel(key),
            }
        }
        let n = self.spec.scheme.n();
        let keeps = |i: usize| self.groups.is_intact(group, i);
        let held: Vec<NodeIx> =
            (0..n).map(|i| if keeps(i) { self.groups.holders(group)[i] } else { NONE }).collect();
        let (wanted, _) = self.groups.wanted(group, &held);
        for (index, to) in wanted.into_iter().enumerate() {
            if held[index] == NONE && to != NONE {
                self.groups.put(group, index, to);
                self.gain_shard(group);
            }
        }
        self.groups.lost[group as usize] =
            usize::from(self.groups.intact[group as usize]) < self.spec.scheme.k();
        self.crew.below_target.insert(group);
    }
}
