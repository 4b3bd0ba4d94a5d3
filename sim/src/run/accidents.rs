//! Injects accidents: rollbacks, vanishing files, clock jumps and the loss of every replica.

use super::undo::{Hold, Injected, Undo};
use super::{Newest, Run, STEP};
use crate::agent::Agent;
use crate::cluster::{Violation, file_of, is_shard};
use crate::coverage::Tallies;
use crate::disk::DiskImage;
use crate::event;
use crate::invariant::Moment;
use crate::invariant::restorable::{is_listed, newest_chain};
use crate::oracle::Oracle;
use crate::plan::script::Accident;
use farshore_core::catalogue::{Act, AuditRecord};
use farshore_core::limits::PAGE_ROWS_MAX;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node is off while it is rolled back.
const ROLLBACK_MS: u64 = 1_000;
/// Time within which a rolled-back cluster must stop if it has lost anything.
const STOP_WITHIN: Duration = Duration::from_secs(30);
/// Time without faults in which a rolled-back sole voter catches up.
const CATCH_UP: Duration = Duration::from_secs(15);
/// Timeout for a leader after a recovery.
const RESUME_TIMEOUT: Duration = Duration::from_secs(120);

impl Run<'_> {
    /// Injects an accident, unless it must be withheld.
    pub(super) async fn inject_accident(&mut self, accident: Accident) -> Result<(), Violation> {
        self.prepare_fault()?;
        let count = self.cluster.machines.len();
        let mut lasts_ms = ROLLBACK_MS;
        let begun = match accident {
            Accident::TakeImage => {
                // A return to before a node's admission would be a wipe, which needs a new key.
                let is_admitted =
                    |id| self.newest.as_ref().is_some_and(|n| matches!(n.view.node(id), Ok(Some(_))));
                let admitted = self.cluster.machines.iter().enumerate().filter(|(_, m)| is_admitted(m.id));
                self.images = admitted.map(|(at, _)| (at, self.cluster.image(at))).collect();
                Some(Injected::default())
            }
            Accident::ReplicaRollback { node } => self.roll_back_replica(node % count).await?,
            Accident::StoreRollback { node } => self.roll_back_store(node % count),
            Accident::ClusterRollback => self.lose_replicas(true).await?,
            Accident::ReplicasLost => self.lose_replicas(false).await?,
            Accident::FilesAway { node, one_in, for_ms } => {
                lasts_ms = for_ms;
                Some(self.hide_files(node.map_or(0..count, |node| node % count..node % count + 1), one_in))
            }
            Accident::FilesDeleted { node, one_in } => self.delete_files(node % count, one_in),
            Accident::ClockJump { skew_ms } => {
                (0..count).for_each(|at| self.cluster.set_clock(at, skew_ms));
                Some(Injected::default())
            }
            Accident::RareScrub => self.scrub_rarely(),
            Accident::SlowNode { node, bytes_per_ms, for_ms } => {
                lasts_ms = for_ms;
                Some(self.slow_down(node % count, bytes_per_ms))
            }
            Accident::Garble { node, for_ms } => {
                lasts_ms = for_ms;
                self.garble(node % count)
            }
        };
        self.record_fault(accident.kind(), format!("{accident:?}"), lasts_ms, begun);
        Ok(())
    }

    fn slow_down(&mut self, at: usize, bytes_per_ms: u64) -> Injected {
        let to = self.cluster.machines[at].label;
        let clients = Vec::from_iter(self.slots.iter().filter_map(|slot| Some(slot.agent.as_ref()?.label())));
        let mut begun = Injected::at([at]);
        for from in clients {
            self.faults.hold(Hold::Narrow(from, to));
            self.cluster.hub.set_link_speed(from, to, Some(bytes_per_ms));
            begun.undo.push(Undo::Release(Hold::Narrow(from, to)));
        }
        begun
    }

    fn pick_shards(&mut self, at: usize, one_in: u64) -> BTreeSet<String> {
        let names = self.cluster.machines[at].disk.names("shards/").into_iter();
        names.filter(|name| is_shard(name) && self.rng.one_in(one_in.max(1))).collect()
    }

    fn hide_files(&mut self, machines: std::ops::Range<usize>, one_in: u64) -> Injected {
        let mut begun = Injected::at(machines.clone());
        for at in machines {
            let names = self.pick_shards(at, one_in);
            self.note_strays(at, &names);
            self.cluster.machines[at].disk.hide(&names);
            begun.undo.extend([self.start_failing(at), Undo::Reveal(at, names)]);
        }
        begun
    }

    fn delete_files(&mut self, at: usize, one_in: u64) -> Option<Injected> {
        let names = self.pick_shards(at, one_in);
        if names.is_empty() || !self.take_shard_loss(at) {
            return None;
        }
        self.cluster.machines[at].disk.restore(&DiskImage::default(), |name| names.contains(name));
        names.iter().for_each(|name| self.oracle.damage(at, name));
        Some(Injected::at([at]))
    }

    /// Notes files that a node may rightly keep, because its catalogue may not explain them.
    fn note_strays(&mut self, at: usize, names: &BTreeSet<String>) {
        self.cluster.machines[at].strays.extend(names.iter().cloned());
    }

    fn has_image(&self, at: usize) -> bool {
        self.images.get(&at).is_some_and(|image| image.id == self.cluster.machines[at].id)
    }

    fn roll_back_store(&mut self, at: usize) -> Option<Injected> {
        if !self.has_image(at) || !self.take_shard_loss(at) {
            return None;
        }
        let before = self.pick_shards(at, 1);
        let begun = self.down(at, true);
        self.cluster.machines[at].roll_back_store(&self.images[&at]);
        let after = self.pick_shards(at, 1);
        self.note_strays(at, &(&after - &before));
        for name in before.union(&after) {
            if !self.oracle.is_durable(&self.cluster, at, file_of(name)) {
                self.oracle.damage(at, name);
            }
        }
        Some(begun)
    }

    /// Raft cannot survive a voter that forgets what a majority depends on. So the others must be a
    /// majority that has this node's term and log.
    async fn roll_back_replica(&mut self, at: usize) -> Result<Option<Injected>, Violation> {
        let status = |at| Some(self.cluster.node(at)?.consensus().status());
        let Some(own) = status(at) else { return Ok(None) };
        let covers = |other| {
            let is_current = status(other)
                .is_some_and(|its| its.leadership.term >= own.leadership.term && its.applied >= own.last_log);
            other != at && is_current
        };
        if !self.has_image(at) || !self.cluster.has_majority(covers) {
            return Ok(None);
        }
        if !self.images[&at].is_of_sole_voter() {
            return Ok(Some(self.stop_and_roll_back(at)));
        }
        // A sole voter learns of its rollback only from a learner of that time, which must answer.
        let was_learner = |other| self.has_image(other) && !self.images[&other].voter_sets.is_empty();
        if !self.images.keys().any(|other| was_learner(*other) && covers(*other)) {
            return Ok(None);
        }
        let began_us = self.world.now_us();
        self.end_all_faults()?;
        self.stop_and_roll_back(at).undo.into_iter().try_for_each(|undo| self.undo(undo))?;
        self.process_until(Instant::now() + CATCH_UP).await?;
        self.began_us += self.world.now_us() - began_us;
        Ok(Some(Injected::at([at])))
    }

    fn stop_and_roll_back(&mut self, at: usize) -> Injected {
        let begun = self.down(at, true);
        self.cluster.machines[at].roll_back_directory(&self.images[&at]);
        let names = self.pick_shards(at, 1);
        self.note_strays(at, &names);
        begun
    }

    /// Loses or rolls back every data directory, and acts as the operator until the cluster runs
    /// again. The plan waits meanwhile.
    async fn lose_replicas(&mut self, roll_back: bool) -> Result<Option<Injected>, Violation> {
        let all: Vec<usize> = self.cluster.in_service().collect();
        let is_imaged = (0..self.cluster.machines.len()).all(|at| self.has_image(at) && all.contains(&at));
        if (roll_back && !is_imaged) || !self.are_exports_readable() || !self.are_repositories_exported() {
            return Ok(None);
        }
        let began_us = self.world.now_us();
        self.end_all_faults()?;
        self.check(Moment::Step)?;
        self.check_history()?;
        self.stop_everything(&all).await?;
        if !roll_back || self.stops_after_rollback(&all).await {
            self.cluster.rebuild_catalogue(self.script.one_machine).await?;
            all.iter().for_each(|at| self.cluster.start(*at));
            Tallies::add(&mut self.tallies.upkeep, "recoveries");
        }
        self.resume(&all).await?;
        self.began_us += self.world.now_us() - began_us;
        Ok(Some(Injected::at(all)))
    }

    /// Whether earlier faults have left enough shards of the newest recorded exports.
    fn are_exports_readable(&mut self) -> bool {
        let chain = self.newest.as_ref().map_or(Vec::new(), |newest| newest_chain(&newest.view));
        let holders = self.oracle.holders(&self.cluster);
        !chain.is_empty() && chain.iter().all(|stripe| stripe.spare(&holders, &BTreeSet::new()) >= 0)
    }

    /// Without `wait_for_export`, a recovery may lose a new repository, which the plan still needs.
    fn are_repositories_exported(&self) -> bool {
        let Some(Newest { view, .. }) = &self.newest else { return false };
        let to = view.exports().unwrap_or_default().last().map_or(0, |export| export.to);
        let audit = view.audit(1, PAGE_ROWS_MAX).unwrap_or_default().into_iter();
        let mut entries = audit.filter_map(|(seq, stored)| Some(AuditRecord::open(seq, &stored).ok()?.entry));
        self.script.wait_for_export
            || !entries.any(|entry| matches!(entry.act, Act::CreateRepository { .. }) && entry.index > to)
    }

    async fn stop_everything(&mut self, all: &[usize]) -> Result<(), Violation> {
        event!(self.world, 0, "every replica is lost");
        (0..self.slots.len()).for_each(|slot| self.kill_client(slot, true));
        self.operators.kill(&self.cluster.hub);
        self.status_call = None;
        for at in all {
            self.cluster.lose_power(*at);
            self.oracle.lost_power(*at);
        }
        // Collects the acknowledgements that clients received just before they died.
        self.process_until(Instant::now() + STEP).await
    }

    /// Starts the old data directories. If a node stops, it stops all and returns true.
    async fn stops_after_rollback(&mut self, all: &[usize]) -> bool {
        self.cluster.take_ends();
        for &at in all {
            self.cluster.machines[at].roll_back_directory(&self.images[&at]);
            self.cluster.start(at);
        }
        let deadline = Instant::now() + STOP_WITHIN;
        while Instant::now() < deadline {
            sleep(STEP).await;
            if !self.cluster.take_ends().is_empty() {
                all.iter().for_each(|at| self.cluster.crash(*at, false));
                return true;
            }
        }
        false
    }

    /// Continues the run on a log that may have lost its end.
    async fn resume(&mut self, all: &[usize]) -> Result<(), Violation> {
        let deadline = Instant::now() + RESUME_TIMEOUT;
        while self.leader().is_none() {
            if Instant::now() > deadline {
                return Err("live: no leader after a recovery".into());
            }
            sleep(STEP).await;
        }
        let operator = Agent::begin(&mut self.cluster, "operator", |_| async { Ok(Vec::new()) });
        self.operators.begin(operator?.await?);
        self.oracle.observe(&self.cluster)?;
        let exported = self.exported_promises();
        (self.newest, self.moves, self.is_rewound) = (None, Default::default(), true);
        self.images.clear();
        self.listed_since.clear();
        self.invariants.iter_mut().for_each(|invariant| invariant.rewind());
        self.refresh()?;
        let newest = self.newest.as_ref().ok_or("live: no node runs after a recovery")?;
        if let Some(lost) = exported.iter().find(|promise| !is_listed(&newest.view, promise)) {
            return Err(format!("restorable: the cluster runs on without exported snapshot {}", lost.id));
        }
        self.promises.retain(|promise| is_listed(&newest.view, promise));
        if !self.script.wait_for_export {
            self.forgotten.clear();
            self.locked.clear();
        }
        // The older catalogue can name copies that were rightly deleted since.
        for (at, file) in newest.packs.iter().flat_map(|pack| Oracle::places(&self.cluster, pack)).flatten() {
            if !self.oracle.is_durable(&self.cluster, at, &file) {
                self.oracle.damage(at, &file);
            }
        }
        for &at in all {
            let names = self.pick_shards(at, 1);
            self.note_strays(at, &names);
        }
        (0..self.slots.len()).try_for_each(|slot| self.start_client(slot))
    }
}
