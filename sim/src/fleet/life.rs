//! The fleet's event loop, which interleaves random failures with queued events.
//!
//! Failures are Poisson processes, so the time of the next one can be resampled after every event.
//! Importance sampling (`tilt.rs`) may force failures that affect the tagged group. All others
//! occur at their natural rates.

pub use super::state::{Event, Fleet};

use super::groups::{GroupIx, NONE, NodeIx};
use super::spec::{Mend, Shared};
use super::tilt::{Kind, Rates, Tilt};
use farshore_core::host::task::splitmix;
use farshore_core::reliability::region::YEAR_HOURS;
use farshore_core::topology::NodeState;

impl Fleet {
    /// Simulates until the time `until`. With `at_loss`, stops early if the tagged group is lost.
    pub fn run(&mut self, until: f64, at_loss: bool) {
        loop {
            let special = self.special();
            let special_at = match self.tilt.take() {
                Some(mut tilt) => {
                    tilt.look(self, &special, until);
                    let at = tilt.fires_at();
                    self.tilt = Some(tilt);
                    at
                }
                None => self.now + self.dice.wait(special.iter().sum()),
            };
            let window_end = self.tilt.as_ref().map_or(f64::INFINITY, Tilt::window_end);
            let background_rates = self.background_rates();
            let other_at = self.now + self.dice.wait(background_rates.iter().sum());
            let queue_at = self.queue.next_at();
            let next = special_at.min(window_end).min(other_at).min(queue_at);
            if next >= until {
                self.advance_to(until);
                self.tilt.iter_mut().for_each(|tilt| tilt.close(until));
                return;
            }
            self.advance_to(next);
            if next == queue_at {
                if let Some((_, event)) = self.queue.pop() {
                    self.handle(event);
                }
            } else if next == special_at {
                self.apply_special(&special);
            } else if next == other_at {
                self.apply_background(&background_rates);
            }
            if self.queue.next_at() > self.now {
                self.plan_all();
                self.dispatch();
            }
            if at_loss && self.tilt.as_ref().is_some_and(|tilt| self.stats.ever_lost.contains(&tilt.group)) {
                return;
            }
        }
    }

    fn advance_to(&mut self, next: f64) {
        self.stats.pass(next - self.now, self.crew.waiting());
        self.now = next;
    }

    /// The rates of the events that affect the tagged group, by [`Kind`]. Without a tagged group,
    /// the rates of region-wide failures.
    pub fn special(&self) -> Rates {
        let f = self.failures();
        let alive = self.back_at.iter().filter(|back| back.is_none()).count() as f64;
        let providers = self.live_providers().len() as f64;
        let tagged =
            self.tilt.as_ref().map_or(0, |tilt| usize::from(self.groups.intact[tilt.group as usize]));
        let shard_loss = f.node_loss + f.disk_loss;
        let (repair, back) = self.recovery_rates();
        let bursts = if self.tilt.is_some() { self.bursts_that_hit().iter().sum() } else { alive * f.burst };
        [tagged as f64 * shard_loss, alive * f.region_loss, bursts, providers * f.provider_loss, repair, back]
    }

    /// The annual rate of bursts that destroy a node of the tagged group, by region.
    fn bursts_that_hit(&self) -> Vec<f64> {
        let f = self.failures();
        let mut nodes = vec![0; self.back_at.len()];
        if f.burst * f.burst_kill > 0.0 {
            self.tagged().into_iter().for_each(|(_, node)| nodes[self.groups.nodes.region(node)] += 1);
        }
        nodes
            .into_iter()
            .map(|count| f.burst * -(f64::from(count) * (-f.burst_kill).ln_1p()).exp_m1())
            .collect()
    }

    /// The annual rate of bursts that miss the tagged group, by region.
    fn bursts_that_miss(&self) -> Vec<f64> {
        let all = self.failures().burst;
        let spare = |(back, hit): (&Option<f64>, f64)| if back.is_none() { all - hit } else { 0.0 };
        self.back_at.iter().zip(self.bursts_that_hit()).map(spare).collect()
    }

    /// The rates of shard repair and region recovery for the tagged group. Memoryless repair is a
    /// Poisson process too, so it is sampled together with the group's failures.
    fn recovery_rates(&self) -> (f64, f64) {
        let (Some(tilt), Mend::Memoryless { repair }) = (&self.tilt, self.spec.mend) else {
            return (0.0, 0.0);
        };
        let dead = self.back_at.iter().filter(|back| back.is_some()).count() as f64;
        (self.degraded_regions(tilt.group).len() as f64 * repair, dead / self.failures().region_rebuild)
    }

    /// The live regions in which a group is missing shards.
    fn degraded_regions(&self, group: GroupIx) -> Vec<usize> {
        if usize::from(self.groups.intact[group as usize]) == self.spec.scheme.n() {
            return Vec::new();
        }
        let live = (0..self.back_at.len()).filter(|region| self.back_at[*region].is_none());
        live.filter(|region| self.missing_at(group, *region).is_some()).collect()
    }

    /// Whether this group's memoryless repair is sampled with its failures instead of being queued.
    /// `None` asks about the recovery of regions.
    fn is_repair_sampled(&self, group: Option<GroupIx>) -> bool {
        let tagged = self.tilt.as_ref().map(|tilt| tilt.group);
        tagged.is_some() && (group.is_none() || group == tagged) && self.shared().is_none()
    }

    fn live_providers(&self) -> Vec<usize> {
        let alive = self.providers.iter().zip(&self.back_at).filter(|(_, back)| back.is_none());
        let mut alive: Vec<usize> = alive.map(|(provider, _)| *provider).collect();
        alive.sort_unstable();
        alive.dedup();
        alive
    }

    /// The rates of all other failures: node loss, disk loss, node outage, region outage, and
    /// bursts that miss the tagged group.
    fn background_rates(&self) -> [f64; 5] {
        let f = self.failures();
        let alive = self.groups.nodes.alive_count() as f64;
        let tagged =
            self.tilt.as_ref().map_or(0, |tilt| usize::from(self.groups.intact[tilt.group as usize]));
        let tagged = tagged as f64;
        [
            (alive - tagged).max(0.0) * f.node_loss,
            (alive * f64::from(f.disks) - tagged).max(0.0) * f.disk_loss,
            alive * f.outage,
            self.back_at.len() as f64 * f.region_outage,
            if self.tilt.is_some() { self.bursts_that_miss().iter().sum() } else { 0.0 },
        ]
    }

    fn apply_special(&mut self, special: &Rates) {
        let kind = match self.tilt.take() {
            Some(mut tilt) => {
                let still_recoverable = !self.stats.ever_lost.contains(&tilt.group);
                let kind = tilt.fire(&mut self.dice, special, still_recoverable);
                self.tilt = Some(tilt);
                kind
            }
            None => self.dice.pick(special),
        };
        match Kind::ALL[kind] {
            Kind::Shard => {
                let tagged = self.tagged();
                let (index, node) = tagged[self.dice.below(tagged.len())];
                let f = self.failures();
                if self.dice.chance(f.node_loss / (f.node_loss + f.disk_loss)) {
                    self.stats.node_losses += 1;
                    self.lose_node(node);
                } else if let Some(tilt) = &self.tilt {
                    let disk = self.disk_of(tilt.group, index);
                    self.lose_disk(node, disk);
                }
            }
            Kind::Region => {
                let region = self.random_live_region();
                self.lose_region(region);
            }
            Kind::Burst if self.tilt.is_none() => {
                let region = self.random_live_region();
                self.burst(region, false);
            }
            Kind::Burst => {
                let region = self.dice.pick(&self.bursts_that_hit());
                self.burst(region, true);
            }
            Kind::Provider => {
                let live = self.live_providers();
                let provider = live[self.dice.below(live.len())];
                self.stats.provider_losses += 1;
                let regions = (0..self.providers.len()).filter(|region| self.providers[*region] == provider);
                let regions: Vec<usize> = regions.filter(|region| self.back_at[*region].is_none()).collect();
                regions.into_iter().for_each(|region| self.lose_region(region));
            }
            Kind::Mend => {
                let group = self.tilt.as_ref().map_or(0, |tilt| tilt.group);
                let degraded_regions = self.degraded_regions(group);
                let region = degraded_regions[self.dice.below(degraded_regions.len())];
                self.repair_one(group, region);
            }
            Kind::RegionBack => {
                let dead: Vec<usize> =
                    (0..self.back_at.len()).filter(|region| self.back_at[*region].is_some()).collect();
                let region = dead[self.dice.below(dead.len())];
                self.region_back(region);
            }
        }
    }

    fn random_live_region(&mut self) -> usize {
        let live: Vec<usize> =
            (0..self.back_at.len()).filter(|region| self.back_at[*region].is_none()).collect();
        live[self.dice.below(live.len())]
    }

    fn apply_background(&mut self, background_rates: &[f64; 5]) {
        match self.dice.pick(background_rates) {
            0 => {
                let tagged = self.tagged();
                let node = loop {
                    let node = self.random_node();
                    if tagged.iter().all(|(_, other)| *other != node) {
                        break node;
                    }
                };
                self.stats.node_losses += 1;
                self.lose_node(node);
            }
            1 => {
                let tagged = self.tagged();
                let (node, disk) = loop {
                    let node = self.random_node();
                    let disk = self.dice.below(self.failures().disks as usize) as u32;
                    let group = self.tilt.as_ref().map_or(0, |tilt| tilt.group);
                    if tagged.iter().all(|(i, other)| *other != node || self.disk_of(group, *i) != disk) {
                        break (node, disk);
                    }
                };
                self.lose_disk(node, disk);
            }
            2 => {
                let node = self.random_node();
                let back = self.now + self.dice.wait(YEAR_HOURS / self.failures().outage_hours);
                self.stats.outages += 1;
                self.start_outage(node, back);
            }
            3 => {
                let region = self.dice.below(self.back_at.len());
                let back = self.now + self.dice.wait(YEAR_HOURS / self.failures().region_outage_hours);
                self.stats.region_outages += 1;
                for node in self.groups.nodes.alive[region].clone() {
                    self.start_outage(node, back);
                }
                self.queue.push(back, Event::Sweep);
            }
            _ => {
                let region = self.dice.pick(&self.bursts_that_miss());
                self.burst(region, false);
            }
        }
    }

    fn random_node(&mut self) -> NodeIx {
        let mut at = self.dice.below(self.groups.nodes.alive_count());
        for region in &self.groups.nodes.alive {
            match region.get(at) {
                Some(node) => return *node,
                None => at -= region.len(),
            }
        }
        unreachable!("the index is below the number of live nodes")
    }

    fn disk_of(&self, group: GroupIx, index: u8) -> u32 {
        (splitmix(group.into(), index.into()) % u64::from(self.failures().disks)) as u32
    }

    /// Destroys a node permanently.
    fn lose_node(&mut self, node: NodeIx) {
        let shards = self.groups.shards_on(node);
        let region = self.groups.nodes.region(node);
        self.groups.nodes.die(node);
        let Some(shared) = self.shared() else {
            self.groups.nodes.all[node as usize].state = NodeState::Retired;
            shards.iter().for_each(|(group, index)| self.groups.put(*group, usize::from(*index), NONE));
            self.groups.arrive(region);
            for (group, _) in shards {
                self.lose_shard(group);
                self.start_repair(group, region);
            }
            return;
        };
        self.mark_down(node, shared);
        if self.back_at[region].is_none() {
            self.queue.push(self.now + shared.replace_hours / YEAR_HOURS, Event::Replace(region));
        }
        shards.into_iter().for_each(|(group, _)| self.lose_shard(group));
    }

    fn lose_disk(&mut self, node: NodeIx, disk: u32) {
        self.stats.disk_losses += 1;
        let mut shards = self.groups.shards_on(node);
        shards.retain(|(group, index)| self.disk_of(*group, *index) == disk);
        let region = self.groups.nodes.region(node);
        for (group, index) in &shards {
            self.groups.put(*group, usize::from(*index), NONE);
            self.lose_shard(*group);
        }
        match self.shared() {
            None => shards.iter().for_each(|(group, _)| self.start_repair(*group, region)),
            Some(shared) => {
                let groups = shards.into_iter().map(|(group, _)| group).collect();
                self.queue.push(self.now + shared.detect_hours / YEAR_HOURS, Event::Notice(groups));
            }
        }
    }

    /// Applies a burst. `hits` selects whether it destroys at least one node of the tagged group,
    /// or none.
    fn burst(&mut self, region: usize, hits: bool) {
        self.stats.bursts += 1;
        let tagged = self.tagged();
        let tagged: Vec<NodeIx> = tagged.into_iter().map(|(_, node)| node).collect();
        let own = self.failures().burst_kill;
        let nodes = self.groups.nodes.alive[region].clone();
        let tagged_count = nodes.iter().filter(|node| tagged.contains(node)).count();
        let mut hit = match self.tilt.take() {
            tilt if !hits => {
                self.tilt = tilt;
                Vec::new()
            }
            Some(mut tilt) => {
                let hit = tilt.burst(&mut self.dice, own, tagged_count);
                self.tilt = Some(tilt);
                hit
            }
            None => Vec::new(),
        }
        .into_iter();
        let mut victims = Vec::new();
        for node in nodes {
            let dies = if tagged.contains(&node) { hit.next() == Some(true) } else { self.dice.chance(own) };
            if dies {
                victims.push(node);
            }
        }
        self.stats.burst_kills += victims.len() as u64;
        victims.into_iter().for_each(|node| self.lose_node(node));
    }

    fn lose_region(&mut self, region: usize) {
        self.stats.region_losses += 1;
        self.touch();
        if self.is_repair_sampled(None) {
            self.back_at[region] = Some(f64::INFINITY);
        } else {
            let back = self.now + self.dice.wait(1.0 / self.failures().region_rebuild);
            self.back_at[region] = Some(back);
            self.queue.push(back, Event::RegionBack(region));
        }
        if self.shared().is_some() {
            self.groups.nodes.alive[region].clone().into_iter().for_each(|node| self.lose_node(node));
            return;
        }
        let regions = self.back_at.len();
        self.repair_ends_at.iter_mut().skip(region).step_by(regions).for_each(|at| *at = f64::INFINITY);
        // The shards stay assigned to these nodes, and return with them.
        for node in self.groups.nodes.alive[region].clone() {
            let shards = self.groups.shards_on(node);
            self.groups.nodes.die(node);
            shards.into_iter().for_each(|(group, _)| self.lose_shard(group));
        }
    }

    fn start_outage(&mut self, node: NodeIx, back: f64) {
        let Some(shared) = self.shared() else { return };
        if self.groups.nodes.all[node as usize].state == NodeState::Up {
            self.mark_down(node, shared);
            let stamp = self.groups.nodes.all[node as usize].stamp;
            self.queue.push(back, Event::Return(node, stamp));
        }
    }

    fn mark_down(&mut self, node: NodeIx, shared: Shared) {
        let it = &mut self.groups.nodes.all[node as usize];
        it.stamp += 1;
        if it.state.counts() {
            it.state = NodeState::Down;
            self.queue.push(self.now + shared.patience(), Event::Declare(node, it.stamp));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Mended(group, region) => self.finish_repair(group, region),
            Event::RegionBack(region) => self.region_back(region),
            Event::Return(node, stamp) => {
                let it = &mut self.groups.nodes.all[node as usize];
                if it.stamp == stamp && it.data {
                    let was_lost = !it.state.counts();
                    (it.state, it.stamp) = (NodeState::Up, stamp + 1);
                    if was_lost {
                        self.plan_holders_of(node);
                    }
                }
            }
            Event::Declare(node, stamp) => {
                let it = &mut self.groups.nodes.all[node as usize];
                if it.stamp == stamp {
                    it.state = NodeState::Lost;
                    self.stats.declared += 1;
                    self.plan_holders_of(node);
                }
            }
            Event::Replace(region) => {
                // Replan at once if only a few groups wait for a node. After a region loss all of
                // them do, and they are replanned when the region returns.
                const SWEEP_AT_ONCE_MAX: usize = 1_000;
                if self.back_at[region].is_none() {
                    self.groups.arrive(region);
                    if self.crew.below_target.len() <= SWEEP_AT_ONCE_MAX {
                        self.sweep();
                    }
                }
            }
            Event::Notice(groups) => self.to_plan.extend(groups),
            Event::Done(group, index, stamp) => self.finish(group, index, stamp),
            Event::Renew(group) => self.renew(group),
            Event::Sweep => self.sweep(),
        }
    }

    fn plan_holders_of(&mut self, node: NodeIx) {
        self.to_plan.extend(self.groups.shards_on(node).into_iter().map(|(group, _)| group));
    }

    fn sweep(&mut self) {
        self.to_plan.extend(&self.crew.below_target);
    }

    fn plan_all(&mut self) {
        let mut groups = std::mem::take(&mut self.to_plan);
        groups.sort_unstable();
        groups.dedup();
        groups.into_iter().for_each(|group| self.plan(group));
    }

    fn region_back(&mut self, region: usize) {
        self.back_at[region] = None;
        self.touch();
        if self.shared().is_some() {
            (0..self.spec.places[region].1).for_each(|_| {
                self.groups.arrive(region);
            });
            self.sweep();
            return;
        }
        let nodes = 0..self.groups.nodes.all.len() as NodeIx;
        let here = |node: &NodeIx| {
            self.groups.nodes.region(*node) == region
                && self.groups.nodes.all[*node as usize].state == NodeState::Up
        };
        for node in nodes.filter(here).collect::<Vec<_>>() {
            self.groups.nodes.revive(node);
            self.groups.shards_on(node).into_iter().for_each(|(group, _)| self.gain_shard(group));
        }
        for group in 0..self.groups.count() as GroupIx {
            while self.repair_one(group, region) {}
        }
    }

    fn start_repair(&mut self, group: GroupIx, region: usize) {
        let Mend::Memoryless { repair } = self.spec.mend else { return };
        if self.is_repair_sampled(Some(group)) {
            return;
        }
        let regions = self.back_at.len();
        let at = group as usize * regions + region;
        if self.repair_ends_at[at].is_infinite() && self.back_at[region].is_none() {
            self.repair_ends_at[at] = self.now + self.dice.wait(repair);
            self.queue.push(self.repair_ends_at[at], Event::Mended(group, region));
        }
    }

    fn finish_repair(&mut self, group: GroupIx, region: usize) {
        let at = group as usize * self.back_at.len() + region;
        // The event is stale: the region died in the meantime.
        if self.repair_ends_at[at] != self.now {
            return;
        }
        self.repair_ends_at[at] = f64::INFINITY;
        self.repair_one(group, region);
        if self.missing_at(group, region).is_some() {
            self.start_repair(group, region);
        }
    }

    /// Finds a shard that has no holder and belongs in this region.
    fn missing_at(&self, group: GroupIx, region: usize) -> Option<usize> {
        let first = group as usize * self.spec.scheme.n();
        let holders = self.groups.holders(group);
        (0..holders.len())
            .find(|i| holders[*i] == NONE && usize::from(self.shard_region[first + i]) == region)
    }

    /// Rebuilds one missing shard in this region, on the node that placement selects. Missing
    /// shards are interchangeable, so two of them may swap regions.
    fn repair_one(&mut self, group: GroupIx, region: usize) -> bool {
        let Some(degraded_regions) = self.missing_at(group, region) else { return false };
        let held = self.groups.holders(group).to_vec();
        let (wanted, _) = self.groups.wanted(group, &held);
        let fits = |i: &usize| {
            held[*i] == NONE && wanted[*i] != NONE && self.groups.nodes.region(wanted[*i]) == region
        };
        let Some(index) = (0..held.len()).find(fits) else { return false };
        let first = group as usize * held.len();
        self.shard_region.swap(first + degraded_regions, first + index);
        self.count_bytes(group, index, wanted[index]);
        self.groups.put(group, index, wanted[index]);
        self.gain_shard(group);
        true
    }
}
