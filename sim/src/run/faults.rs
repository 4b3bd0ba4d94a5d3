//! Injects faults and ends them. A fault that would exceed what the policies tolerate is withheld
//! and counted, so the cluster must always recover. The oracle decides this, not the product's own
//! records.

use crate::cluster::Violation;
use crate::event;
use crate::invariant::Moment;
use crate::medium::Ops;
use crate::net::Label;
use crate::oracle::Oracle;
use crate::plan::{Fault, Loss};
use crate::run::Run;
use crate::run::undo::{Hold, Injected, Undo};
use farshore_core::catalogue::Command;
use farshore_core::topology::{Change, NodeState};
use std::collections::{BTreeMap, BTreeSet};

/// How long a machine still counts as faulty after its fault.
const COOLDOWN_US: u64 = 8_000_000;

/// If at most one disk call in this many fails, a node must recognise every good shard within its
/// three attempts. Each attempt makes several calls, and nodes check shards continuously.
const TOLERATED_ERROR_ONE_IN: u64 = 90;

/// Faults that corrupt shards or can make a good shard appear corrupt.
const CORRUPTING: [&str; 11] = [
    "garble",
    "files-away",
    "files-deleted",
    "store-rollback",
    "cluster-rollback",
    "replicas-lost",
    "io-error",
    "lost-sync",
    "rot",
    "truncate",
    "swap",
];

/// Bandwidth range of a slow link. Data in flight when the fault ends arrives within the cooldown.
const SLOW_LINK_BYTES_PER_MS: (u64, u64) = (200, 2_000);

/// The active faults and how each of them ends.
#[derive(Default)]
pub struct Faults {
    next: u64,
    /// By fault number.
    active: BTreeMap<u64, Active>,
    /// Undo actions, by end time and fault number.
    ends: BTreeMap<(u64, u64), Vec<Undo>>,
    /// Reference count of each condition. A condition ends with the last fault that holds it.
    holds: BTreeMap<Hold, u32>,
    /// When each machine's cooldown ends.
    cooldown: BTreeMap<usize, u64>,
    now_us: u64,
    /// Machines that lost data permanently during a backup. There is at most one, because the write
    /// floor covers no more.
    lost_during_backup: BTreeSet<usize>,
    /// Machines whose disks acknowledge syncs without performing them, or garble new shards.
    losing_writes: BTreeSet<usize>,
}

struct Active {
    kind: &'static str,
    /// The fault's label on the timeline.
    shown: String,
    machines: BTreeSet<usize>,
    everywhere: bool,
}

impl Faults {
    /// Whether a machine has an active fault or is in its cooldown.
    pub fn touches(&self, at: usize) -> bool {
        self.active.values().any(|fault| fault.machines.contains(&at))
            || self.cooldown.get(&at).is_some_and(|until| *until > self.now_us)
    }
    /// Whether a machine's port is closed.
    pub(super) fn is_closed(&self, at: usize) -> bool {
        self.holds.contains_key(&Hold::Port(at))
    }
    /// Whether a cluster-wide fault is active.
    pub fn everywhere(&self) -> bool {
        self.active.values().any(|fault| fault.everywhere)
    }
    /// The kinds of the active faults.
    pub fn kinds(&self) -> BTreeSet<&'static str> {
        self.active.values().map(|fault| fault.kind).collect()
    }
    /// Takes a reference to the condition. Returns true for the first one.
    pub(super) fn hold(&mut self, hold: Hold) -> bool {
        let count = self.holds.entry(hold).or_default();
        *count += 1;
        *count == 1
    }
    /// Drops a reference to the condition. Returns true for the last one.
    fn release(&mut self, hold: Hold) -> bool {
        let Some(count) = self.holds.get_mut(&hold) else { return false };
        *count -= 1;
        if *count > 0 {
            return false;
        }
        self.holds.remove(&hold);
        true
    }
}

impl Run<'_> {
    /// Injects a fault, unless it must be withheld.
    pub(crate) fn inject(&mut self, fault: Fault) -> Result<(), Violation> {
        self.prepare_fault()?;
        let begun = self.begin_fault(&fault)?;
        self.record_fault(fault.kind(), fault.to_string(), fault.for_ms(), begun);
        Ok(())
    }

    /// Checks earlier disk activity before a fault changes the disks.
    pub(super) fn prepare_fault(&mut self) -> Result<(), Violation> {
        self.check(Moment::Step)?;
        self.faults.now_us = self.world.now_us();
        if !self.backing_up() {
            self.faults.lost_during_backup = self.faults.losing_writes.clone();
        }
        Ok(())
    }

    /// Counts a fault and schedules its end. `begun` is `None` if it was withheld.
    pub(super) fn record_fault(
        &mut self,
        kind: &'static str,
        shown: String,
        for_ms: u64,
        begun: Option<Injected>,
    ) {
        let now = self.world.now_us();
        let Some(begun) = begun else {
            event!(self.world, 0, "withheld: {shown}");
            return crate::coverage::Tallies::add(&mut self.tallies.withheld, kind);
        };
        event!(self.world, 0, "fault: {shown}");
        crate::coverage::Tallies::add(&mut self.tallies.faults, kind);
        for operation in self.operations_in_progress() {
            self.tallies.met(kind, operation);
        }
        let Injected { machines, everywhere, undo } = begun;
        let number = self.faults.next;
        self.faults.next += 1;
        for at in &machines {
            self.faults.cooldown.insert(*at, now + COOLDOWN_US);
        }
        if undo.is_empty() {
            self.world.mark(0, &shown);
        } else {
            self.world.mark_begin(0, &shown);
            self.faults.active.insert(number, Active { kind, shown, machines, everywhere });
            self.faults.ends.insert((now + for_ms * 1_000, number), undo);
        }
    }

    /// Ends the faults that have expired.
    pub(crate) fn end_expired_faults(&mut self) -> Result<(), Violation> {
        let now = self.world.now_us();
        self.faults.now_us = now;
        while let Some(entry) = self.faults.ends.first_entry().filter(|entry| entry.key().0 <= now) {
            let ((_, number), undo) = entry.remove_entry();
            self.end_fault(number, undo)?;
        }
        Ok(())
    }

    /// Ends all faults.
    pub(crate) fn end_all_faults(&mut self) -> Result<(), Violation> {
        while let Some(((_, number), undo)) = self.faults.ends.pop_first() {
            self.end_fault(number, undo)?;
        }
        self.cluster.hub.heal();
        self.cluster.history.hold_no_more();
        for machine in &self.cluster.machines {
            machine.clock.set_skew_ms(0);
            machine.disk.medium().mend();
        }
        event!(self.world, 0, "all faults have stopped");
        Ok(())
    }

    fn end_fault(&mut self, number: u64, undo: Vec<Undo>) -> Result<(), Violation> {
        self.check(Moment::Step)?;
        let now = self.world.now_us();
        if let Some(Active { kind, shown, machines, .. }) = self.faults.active.remove(&number) {
            event!(self.world, 0, "over: {kind}");
            self.world.mark_end(0, &shown);
            for at in machines {
                self.faults.cooldown.insert(at, now + COOLDOWN_US);
            }
        }
        undo.into_iter().try_for_each(|undo| self.undo(undo))
    }

    /// Returns `None` if the fault is withheld or would have no effect.
    fn begin_fault(&mut self, fault: &Fault) -> Result<Option<Injected>, Violation> {
        let count = self.cluster.machines.len();
        Ok(match *fault {
            Fault::Crash { node, power, .. } => {
                let at = node % count;
                (!self.faults.holds.contains_key(&Hold::Down(at))).then(|| self.down(at, power))
            }
            Fault::Restart { node } => {
                let at = node % count;
                self.cluster.stop_in_order(at).then(|| Injected::at([at]))
            }
            Fault::Region { region, loss: Loss::Burnt, .. } => self.wipe_all(self.inside(region))?,
            Fault::Region { region, loss, .. } => self.lose_all(self.inside(region), loss),
            Fault::Provider { provider, loss: Loss::Burnt, .. } => {
                self.wipe_all(self.with_provider(provider))?
            }
            Fault::Provider { provider, loss, .. } => self.lose_all(self.with_provider(provider), loss),
            Fault::Blackout { .. } => {
                let mut begun = Injected { everywhere: true, ..Injected::at(0..count) };
                for at in 0..count {
                    begun.undo.extend(self.down(at, true).undo);
                }
                Some(begun)
            }
            Fault::Wipe { node, .. } => self.wipe(node % count)?,
            Fault::Pause { node, .. } => {
                let at = node % count;
                let scope = self.cluster.scope(at);
                scope.map(|scope| {
                    if self.faults.hold(Hold::Paused(at)) {
                        scope.pause();
                    }
                    Injected::at([at]).undo([Undo::Release(Hold::Paused(at))])
                })
            }
            Fault::Cut { a, b, both, .. } => {
                let a = a % count;
                let b = b % count;
                let one = self.label(a);
                let other = self.label(b);
                let mut pairs = vec![(one, other)];
                if both {
                    pairs.push((other, one));
                }
                (a != b).then(|| Injected::at([a, b]).undo(self.cut(&pairs)))
            }
            Fault::IsolateLeader { loss, .. } => self.leader().map(|at| {
                let own = self.label(at);
                // Clients still reach it, to test that a deposed leader serves no stale reads.
                let others: Vec<_> =
                    self.cluster.machines.iter().map(|m| m.label).filter(|l| *l != own).collect();
                Injected::at([at]).undo(self.cut(&directions(&[own], &others, loss)))
            }),
            Fault::PortClosed { node, silent, .. } => {
                let at = node.map_or_else(|| self.leader(), |node| Some(node % count));
                at.map(|at| {
                    if self.faults.hold(Hold::Port(at)) {
                        self.cluster.hub.close_port(self.label(at), silent);
                    }
                    Injected::at([at]).undo([Undo::Release(Hold::Port(at))])
                })
            }
            Fault::Jitter { a, b, add_us, .. } => {
                let a = a % count;
                let b = b % count;
                let ends = [(self.label(a), self.label(b)), (self.label(b), self.label(a))];
                let (low, high) = SLOW_LINK_BYTES_PER_MS;
                let bandwidth = self.rng.one_in(2).then(|| self.rng.range(low, high));
                (a != b).then(|| {
                    let undo = ends.map(|(from, to)| {
                        self.faults.hold(Hold::Jitter(from, to));
                        let low = self.plan.knobs.far_us;
                        self.cluster.hub.set_link(from, to, Some((low, low * 2 + add_us)));
                        self.cluster.hub.set_link_speed(from, to, bandwidth);
                        Undo::Release(Hold::Jitter(from, to))
                    });
                    Injected::at([a, b]).undo(undo)
                })
            }
            Fault::Lossy { ppm, .. } => {
                self.cluster.hub.set_loss(ppm);
                Some(Injected { everywhere: true, undo: vec![Undo::Loss], ..Injected::default() })
            }
            Fault::Reset { node } => {
                let own = self.label(node % count);
                let others: Vec<_> = self.labels().into_iter().filter(|label| *label != own).collect();
                let reset: usize = others.iter().map(|other| self.cluster.hub.reset(own, *other)).sum();
                (reset > 0).then(Injected::default)
            }
            Fault::SlowDisk { node, factor, .. } => {
                let at = node % count;
                self.faults.hold(Hold::Slow(at));
                self.cluster.machines[at].disk.set_slow(factor);
                Some(Injected::at([at]).undo([Undo::Release(Hold::Slow(at))]))
            }
            Fault::FullDisk { node, .. } => {
                let at = node % count;
                self.faults.hold(Hold::Full(at));
                self.cluster.machines[at].disk.fill();
                Some(Injected::at([at]).undo([Undo::Release(Hold::Full(at))]))
            }
            Fault::IoError { node, nth } => {
                let at = node % count;
                self.cluster.machines[at].disk.fail_call(nth, Ops::Any);
                Some(Injected::at([at]).undo([Undo::CancelIoError(at)]))
            }
            Fault::IoErrors { node, one_in, .. } => {
                let at = node % count;
                if one_in < TOLERATED_ERROR_ONE_IN {
                    self.oracle.start_failing(at);
                }
                self.faults.hold(Hold::Failing(at));
                self.cluster.machines[at].disk.fail_rate(1_000_000 / one_in.max(1), Ops::Any);
                Some(Injected::at([at]).undo([Undo::Release(Hold::Failing(at))]))
            }
            Fault::LostSync { node, .. } => self.drop_syncs(node % count),
            Fault::Rot { node, bits } => {
                let at = node % count;
                let struck = (0..bits)
                    .filter(|_| self.corrupt(at, |disk, which| disk.rot(which).into_iter().collect()));
                (struck.count() > 0).then(Injected::default)
            }
            Fault::Truncate { node } => {
                let struck =
                    self.corrupt(node % count, |disk, which| disk.truncate(which).into_iter().collect());
                struck.then(Injected::default)
            }
            Fault::Swap { node } => {
                let two = |disk: &crate::disk::SimDisk, which: &dyn Fn(&str) -> bool| {
                    disk.swap(which).map_or(Vec::new(), |(a, b)| vec![a, b])
                };
                self.corrupt(node % count, two).then(Injected::default)
            }
            Fault::ShelfAway { node, cut, .. } => {
                let at = node % count;
                self.faults.hold(Hold::ShelfAway(at));
                self.cluster.machines[at].disk.detach(cut);
                Some(Injected::at([at]).undo([Undo::Release(Hold::ShelfAway(at))]))
            }
            Fault::Clock { node, skew_ms } => {
                let at = node % count;
                // A minority of the clocks may be wrong by any amount.
                let wrong = |other: &usize| self.cluster.machines[*other].clock.skew_ms() != 0;
                let others = (0..count).filter(|other| *other != at);
                let few = others.filter(wrong).count() * 2 + 2 < count + 1;
                // Rarely skew a majority of the voters: that disables the time checks for the rest
                // of the run.
                (few && (!self.cluster.may_mislead(Some(at)) || self.rng.one_in(4))).then(|| {
                    self.cluster.set_clock(at, skew_ms);
                    Injected::default()
                })
            }
            Fault::Days { days, .. } => {
                let mut begun = Injected { everywhere: true, ..Injected::default() };
                for slot in 0..self.slots.len() {
                    begun.undo.extend(self.pause_client(slot));
                }
                self.world.sleep_through(days * 86_400_000);
                Some(begun)
            }
            Fault::Add { region } => self.add_machine(region)?.map(|_| Injected::default()),
            Fault::Drain { node } => self.drain(node % count)?,
            Fault::Migrate { .. } => self.migrate(fault)?,
            Fault::Budget { node_bytes_s, link_bytes_s, .. } => self.budget(node_bytes_s, link_bytes_s),
            Fault::ScrubPaused { .. } => self.pause_scrub(),
            Fault::LyingRelay { node, .. } => {
                let id = self.cluster.machines[node % count].id;
                self.cluster.relays.begin(id);
                Some(Injected::default().undo([Undo::StopCorruptingParity(id)]))
            }
            Fault::ClientDies { client, power, .. } => {
                let slot = client % self.slots.len();
                (!self.slots[slot].away && self.slots[slot].agent.is_some()).then(|| {
                    self.kill_client(slot, power);
                    self.slots[slot].away = true;
                    Injected::default().undo([Undo::RestartClient(slot)])
                })
            }
            Fault::ClientPauses { client, .. } => {
                let undo = self.pause_client(client % self.slots.len());
                undo.map(|undo| Injected { everywhere: true, ..Injected::default().undo([undo]) })
            }
            Fault::ClientHeld { client, from, for_ms } => {
                let agent = self.slots[client % self.slots.len()].agent.as_ref();
                agent.map(|agent| {
                    let duration = std::time::Duration::from_millis(for_ms);
                    self.cluster.history.hold(agent.label(), from, duration);
                    Injected::default()
                })
            }
        })
    }

    pub(super) fn undo(&mut self, undo: Undo) -> Result<(), Violation> {
        match undo {
            Undo::Release(hold) => {
                if !self.faults.release(hold) {
                    return Ok(());
                }
                match hold {
                    Hold::Down(at) => self.cluster.start(at),
                    Hold::Paused(at) => {
                        if let Some(scope) = self.cluster.scope(at) {
                            scope.resume();
                        }
                    }
                    Hold::Cut(from, to) => self.cluster.hub.uncut(from, to),
                    Hold::Port(at) => self.cluster.hub.open_port(self.label(at)),
                    Hold::Slow(at) => self.cluster.machines[at].disk.set_slow(1),
                    Hold::Full(at) => self.cluster.machines[at].disk.unfill(),
                    Hold::Jitter(from, to) => {
                        self.cluster.reset_link(from, to);
                        self.cluster.hub.set_link_speed(from, to, None);
                    }
                    Hold::Narrow(from, to) => self.cluster.hub.set_link_speed(from, to, None),
                    Hold::Failing(at) => {
                        self.oracle.stop_failing(at);
                        self.cluster.machines[at].disk.fail_rate(0, Ops::Any);
                    }
                    Hold::ShelfAway(at) => self.cluster.machines[at].disk.attach(),
                    Hold::Asleep(slot) => {
                        self.slots[slot].away = false;
                        if let Some(agent) = &self.slots[slot].agent {
                            agent.scope().resume();
                        }
                    }
                }
            }
            Undo::CancelIoError(at) => self.cluster.machines[at].disk.medium().fail_no_call(),
            Undo::Loss => self.cluster.hub.set_loss(self.plan.knobs.loss_ppm),
            Undo::CutPower(at) => self.cut_power_after_lost_syncs(at),
            Undo::StopGarbling(at) => self.stop_garbling(at),
            Undo::StopCorruptingParity(id) => self.cluster.relays.end(id),
            Undo::Lift(limit) => self.lift(limit),
            Undo::Reveal(at, names) => self.cluster.machines[at].disk.reveal(&names),
            Undo::Nothing => {}
            Undo::RestartClient(slot) => {
                self.slots[slot].away = false;
                self.start_client(slot)?;
            }
        }
        Ok(())
    }

    /// Checks that a detached shard volume made no node report good shards as corrupt, during the
    /// fault or after it.
    pub(super) fn check_detached_volumes(&self) -> Result<(), Violation> {
        let struck = |kind: &str| self.tallies.faults.contains_key(kind);
        if !struck("shelf-away") || CORRUPTING.into_iter().any(struck) {
            return Ok(());
        }
        for (at, machine) in self.cluster.machines.iter().enumerate() {
            let reported = self.cluster.node(at).map_or(0, |node| node.shared().reports.bad_found());
            if reported > 0 {
                let label = machine.label;
                return Err(format!(
                    "copy-before-condemn: p{label} reported {reported} good shards as corrupt"
                ));
            }
        }
        Ok(())
    }

    fn label(&self, at: usize) -> Label {
        self.cluster.machines[at].label
    }
    /// The labels of all machines, clients and operators.
    fn labels(&self) -> Vec<Label> {
        let clients = self.slots.iter().filter_map(|slot| slot.agent.as_ref()).map(|agent| agent.label());
        self.cluster.machines.iter().map(|m| m.label).chain(clients).chain(self.operators.label()).collect()
    }

    /// Lets a machine report good shards as bad until the returned action.
    pub(super) fn start_failing(&mut self, at: usize) -> Undo {
        self.oracle.start_failing(at);
        self.faults.hold(Hold::Failing(at));
        Undo::Release(Hold::Failing(at))
    }

    /// Crashes a machine.
    pub(super) fn down(&mut self, at: usize, power: bool) -> Injected {
        if self.faults.hold(Hold::Down(at)) {
            // A crash also ends a pause: the process restarts unpaused.
            self.faults.holds.remove(&Hold::Paused(at));
            self.cluster.crash(at, power);
        }
        if power {
            self.oracle.lost_power(at);
        }
        Injected::at([at]).undo([Undo::Release(Hold::Down(at))])
    }

    fn lose_all(&mut self, inside: Vec<usize>, loss: Loss) -> Option<Injected> {
        if matches!(loss, Loss::Power | Loss::Killed) {
            let mut begun = Injected::at(inside.iter().copied());
            for at in inside {
                begun.undo.extend(self.down(at, loss == Loss::Power).undo);
            }
            return Some(begun);
        }
        let own: Vec<Label> = inside.iter().map(|at| self.label(*at)).collect();
        let others: Vec<Label> = self.labels().into_iter().filter(|label| !own.contains(label)).collect();
        Some(Injected::at(inside).undo(self.cut(&directions(&own, &others, loss))))
    }

    fn inside(&self, region: usize) -> Vec<usize> {
        let region = region % self.plan.layout.regions.len();
        (0..self.cluster.machines.len()).filter(|at| self.cluster.machines[*at].region_no == region).collect()
    }

    fn with_provider(&self, provider: usize) -> Vec<usize> {
        let provider_of = |at: &usize| self.plan.layout.provider_of(self.cluster.machines[*at].region_no);
        (0..self.cluster.machines.len()).filter(|at| provider_of(at) == provider).collect()
    }

    /// Wipes the disks of these machines at once. Operators replace them with new nodes.
    fn wipe_all(&mut self, inside: Vec<usize>) -> Result<Option<Injected>, Violation> {
        let away = |at: &usize| {
            self.faults.holds.contains_key(&Hold::Down(*at)) || self.faults.losing_writes.contains(at)
        };
        // A running backup may be accepted degraded, which tolerates the loss of one node but not
        // of a region.
        if self.backing_up() || inside.iter().any(away) || !self.can_lose(&inside) {
            return Ok(None);
        }
        let mut begun = Injected::at(inside.iter().copied());
        for at in inside {
            begun.undo.extend(self.replace_disks(at)?);
        }
        Ok(Some(begun))
    }

    fn replace_disks(&mut self, at: usize) -> Result<Vec<Undo>, Violation> {
        self.faults.lost_during_backup.insert(at);
        let begun = self.down(at, true);
        self.oracle.wiped(at);
        self.cluster.replace(at)?;
        Ok(begun.undo)
    }

    fn cut(&mut self, pairs: &[(Label, Label)]) -> Vec<Undo> {
        for (from, to) in pairs {
            if self.faults.hold(Hold::Cut(*from, *to)) {
                self.cluster.hub.cut(*from, *to);
            }
        }
        pairs.iter().map(|(from, to)| Undo::Release(Hold::Cut(*from, *to))).collect()
    }

    /// The machine of the leader with the highest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let standing = |at: &usize| Some(self.cluster.node(*at)?.consensus().status().leadership);
        let leads = (0..self.cluster.machines.len()).filter_map(|at| Some((standing(&at)?, at)));
        leads.filter(|(leadership, _)| leadership.own).max_by_key(|(l, _)| l.term).map(|(_, at)| at)
    }

    /// Whether all recorded packs stay readable without these machines, and a majority of the
    /// voters keeps its Raft state.
    fn can_lose(&mut self, lost: &[usize]) -> bool {
        self.can_lose_shards(lost) && self.cluster.has_majority(|at| !lost.contains(&at))
    }

    /// Whether a machine may lose shards now. If so, later faults reckon with that.
    pub(super) fn take_shard_loss(&mut self, at: usize) -> bool {
        let may = self.can_lose_shards(&[at]);
        self.faults.lost_during_backup.extend(may.then_some(at));
        may
    }

    fn can_lose_shards(&mut self, lost: &[usize]) -> bool {
        let Some(newest) = &self.newest else { return false };
        let cluster = &self.cluster;
        let oracle = &mut self.oracle;
        let mut left = |pack| oracle.count_reliable(cluster, pack, |m| !lost.contains(&m));
        let enough = newest.packs.iter().all(|pack| left(pack) >= pack.stripe.scheme.k());
        let others = self
            .faults
            .lost_during_backup
            .iter()
            .any(|lost_during_backup| !lost.contains(lost_during_backup));
        // New writes are lost on every such disk. The write floor tolerates one.
        let loses_writes = self.faults.losing_writes.iter().any(|at| !lost.contains(at));
        enough && !loses_writes && !(others && self.backing_up())
    }

    fn wipe(&mut self, at: usize) -> Result<Option<Injected>, Violation> {
        if !self.can_lose(&[at])
            || self.faults.holds.contains_key(&Hold::Down(at))
            || self.faults.losing_writes.contains(&at)
        {
            return Ok(None);
        }
        Ok(Some(Injected::at([at]).undo(self.replace_disks(at)?)))
    }

    fn drop_syncs(&mut self, at: usize) -> Option<Injected> {
        if !self.can_lose(&[at])
            || self.faults.losing_writes.contains(&at)
            || self.faults.holds.contains_key(&Hold::Down(at))
        {
            return None;
        }
        self.faults.lost_during_backup.insert(at);
        self.faults.losing_writes.insert(at);
        self.oracle.start_dropping_syncs(&self.cluster, at);
        self.cluster.machines[at].disk.set_lying(&["shards/"]);
        Some(Injected::at([at]).undo([Undo::CutPower(at)]))
    }

    pub(super) fn garble(&mut self, at: usize) -> Option<Injected> {
        if self.faults.losing_writes.contains(&at) || !self.take_shard_loss(at) {
            return None;
        }
        self.faults.losing_writes.insert(at);
        self.cluster.machines[at].disk.set_garbling(true);
        Some(Injected::at([at]).undo([Undo::StopGarbling(at)]))
    }

    /// The repair of the machine restarts its node, which ends the pause before it tests its store again.
    fn stop_garbling(&mut self, at: usize) {
        self.faults.losing_writes.remove(&at);
        self.cluster.machines[at].disk.set_garbling(false);
        self.cluster.stop_in_order(at);
    }

    /// Cuts power to a machine that dropped syncs.
    fn cut_power_after_lost_syncs(&mut self, at: usize) {
        self.faults.losing_writes.remove(&at);
        let was_down = self.faults.holds.contains_key(&Hold::Down(at));
        // Do so even if the process is already dead. Its unsynced files would otherwise stay at
        // risk, and a later power cut would lose more than `can_lose` allowed.
        self.cluster.lose_power(at);
        self.oracle.lost_power(at);
        self.oracle.stop_dropping_syncs(at);
        self.cluster.machines[at].disk.set_lying(&[]);
        if !was_down {
            self.cluster.start(at);
        }
    }

    /// Corrupts shard files, but only those without which every recorded pack stays readable.
    fn corrupt(
        &mut self,
        at: usize,
        how: impl Fn(&crate::disk::SimDisk, &dyn Fn(&str) -> bool) -> Vec<String>,
    ) -> bool {
        let Some(newest) = &self.newest else { return false };
        let cluster = &self.cluster;
        let oracle = &mut self.oracle;
        let mut may = BTreeSet::new();
        for pack in &newest.packs {
            let spare = oracle.count_reliable(cluster, pack, |_| true) > pack.stripe.scheme.k();
            let here = Oracle::places(cluster, pack).into_iter().flatten().filter(|(m, _)| *m == at && spare);
            // At most one file of each stripe, because a swap corrupts two.
            may.extend(here.take(1).map(|(_, file)| file));
        }
        let which = |path: &str| may.contains(crate::cluster::file_of(path));
        let corrupted = how(&cluster.machines[at].disk, &which);
        for path in &corrupted {
            oracle.damage(at, path);
        }
        !corrupted.is_empty()
    }

    /// Pauses a client's process.
    fn pause_client(&mut self, slot: usize) -> Option<Undo> {
        let agent = self.slots[slot].agent.clone()?;
        if self.faults.hold(Hold::Asleep(slot)) {
            agent.scope().pause();
            self.slots[slot].away = true;
        }
        Some(Undo::Release(Hold::Asleep(slot)))
    }

    fn add_machine(&mut self, region: usize) -> Result<Option<usize>, Violation> {
        if self.cluster.machines.len() >= crate::plan::NODES_MAX {
            return Ok(None);
        }
        let at = self.cluster.add(region % self.plan.layout.regions.len())?;
        self.cluster.start(at);
        Ok(Some(at))
    }

    /// Adds a machine to a node's region, then drains the node. The cluster retires it once it is
    /// empty.
    fn drain(&mut self, at: usize) -> Result<Option<Injected>, Violation> {
        let id = self.cluster.machines[at].id;
        let known = self.newest.as_ref().and_then(|newest| newest.view.node(id).ok()?);
        let (Some(record), Some(leader)) = (known, self.leader()) else { return Ok(None) };
        if record.state != NodeState::Up {
            return Ok(None);
        }
        let Some(added) = self.add_machine(self.cluster.machines[at].region_no)? else { return Ok(None) };
        let replacement = self.cluster.machines[added].id;
        let (Some(scope), Some(node)) = (self.cluster.scope(leader), self.cluster.node(leader)) else {
            return Ok(None);
        };
        let world = self.world.clone();
        let seed = self.rng.draw();
        // Do not keep the node itself: a graceful stop needs the only reference to it.
        let shared = node.shared().clone();
        drop(scope.spawn(seed, async move {
            // Wait for the new node. Otherwise the drain would re-encode all packs for the
            // remaining nodes.
            let is_known =
                || shared.view().and_then(|view| view.node(replacement)).is_ok_and(|node| node.is_some());
            while !is_known() {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
            // Use the epoch that the leader sees. A concurrent topology change or a joining node
            // may win.
            let epoch = shared.view().and_then(|view| view.intent()).map_or(0, |intent| intent.epoch);
            let request = farshore_core::host::random(shared.host.entropy.as_ref());
            let changes = vec![Change::Drain(id)];
            let reply = shared.propose(Command::ChangeTopology { request, epoch, changes }).await;
            event!(world, 0, "drain of {id}: {reply:?}");
        }));
        Ok(Some(Injected::default()))
    }
}

/// The directed links to cut between a group and the rest.
fn directions(own: &[Label], others: &[Label], loss: Loss) -> Vec<(Label, Label)> {
    let mut pairs = Vec::new();
    for one in own {
        for other in others {
            if loss != Loss::Deaf {
                pairs.push((*one, *other));
            }
            if loss != Loss::Mute {
                pairs.push((*other, *one));
            }
        }
    }
    pairs
}
