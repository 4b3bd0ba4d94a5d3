//! Checks the outcome of each client operation. A failure is a violation unless a fault explains
//! it.

use super::Run;
use super::outcome::{Completed, Ended};
use super::retention::Forgotten;
use super::work::RunningOperation;
use crate::agent::{ENDED, FROZEN, Failure, OUTDATED};
use crate::clock::now_ms;
use crate::cluster::Violation;
use crate::event;
use crate::invariant::Moment;
use crate::plan::{Profile, Work};
use farshore_core::id::SnapshotId;
use std::sync::Arc;

/// An operation must succeed if it starts after the cluster has been healthy for this long.
const SETTLED_US: u64 = 20_000_000;
/// A call that returns within this time was not retried.
const ONE_ATTEMPT_US: u64 = 400_000;
/// Part of the client's error when it reaches no node.
const NO_NODE_ANSWERS: &str = "no node of the cluster answers";

/// The client's error text for a missing snapshot.
fn not_found(id: &SnapshotId) -> String {
    farshore_client::Error::SnapshotMissing(id.to_string()).to_string()
}

impl Run<'_> {
    /// Records a finished operation and checks that its outcome was allowed.
    pub(super) fn finish_operation(&mut self, (number, incarnation, ended): Ended) -> Result<(), Violation> {
        if self.slots[number].incarnation != incarnation {
            // A snapshot acknowledged just before its client died is still promised.
            if let Ok(Completed::BackedUp(promise, _)) = ended {
                self.promises.push(Arc::new(promise));
            }
            return Ok(());
        }
        let Some(RunningOperation { work, since_us, promised, about }) = self.slots[number].busy.take()
        else {
            return Ok(());
        };
        let name = work.map_or("enter", Work::as_str);
        if work.is_some() {
            self.world.mark_end(100 + number as u64, name);
            let tally = self.tallies.work.entry(name.into()).or_default();
            match &ended {
                Ok(_) => tally.ok += 1,
                Err(Failure::Died) => tally.died += 1,
                Err(_) => tally.refused += 1,
            }
        }
        match ended {
            Ok(Completed::Connected(agent)) => {
                self.world.name_lane(100 + number as u64, &format!("client {number}"));
                self.slots[number].agent = Some(Arc::new(*agent));
                Ok(())
            }
            Ok(Completed::BackedUp(promise, degraded)) => {
                let id = promise.id.clone();
                self.promises.push(Arc::new(promise));
                self.check(Moment::Acknowledged)?;
                let is_degraded = degraded > 0 && self.under_target() > 0 && !self.is_short_of_space();
                if is_degraded && self.must_succeed(self.healthy_since, since_us) {
                    Err(format!("spread: no fault was active, but {id} left {degraded} packs degraded"))
                } else {
                    Ok(())
                }
            }
            Ok(Completed::Listed(ids)) => {
                let own = number % self.plan.knobs.policies.len();
                let mut wanted =
                    self.promises.iter().filter(|p| p.repository == own && promised.contains(&p.id));
                match wanted.find(|p| !ids.contains(&p.id)) {
                    Some(p) => {
                        Err(format!("agree: a list does not show snapshot {}, acknowledged before", p.id))
                    }
                    None => Ok(()),
                }
            }
            Ok(Completed::Forgotten(ids)) => {
                let once = self.plan.knobs.duplicate_one_in == 0;
                let settled = once && self.world.now_us() < since_us + ONE_ATTEMPT_US;
                for gone in self.forgotten.iter_mut().filter(|gone| gone.is_one_of(&ids)) {
                    gone.settled_ms = settled.then(|| now_ms(&self.world));
                }
                Ok(())
            }
            Ok(Completed::Undeleted(id)) => {
                let back = |gone: &mut Forgotten| gone.settled_ms.is_some() && gone.is_one_of(&[id]);
                self.promises.extend(self.forgotten.extract_if(.., back).map(|gone| gone.promise));
                Ok(())
            }
            Ok(Completed::NotInTrash(id)) => self.check_trash_expiry(id),
            Ok(Completed::Locked(id, until_ms, behind_ms)) => {
                let known = self.locked.entry(id).or_default();
                *known = until_ms.max(*known);
                self.check_lock_time(behind_ms, since_us)
            }
            Ok(Completed::RefusedCalls(refused)) => {
                *self.tallies.checks.entry("granted".into()).or_default() += refused;
                Ok(())
            }
            Ok(Completed::Done) | Err(Failure::Died) => Ok(()),
            // Another client has forgotten the snapshot before this restore could look it up.
            Err(Failure::Broken(why))
                if about.iter().any(|id| self.is_forgotten(id) && why.contains(&not_found(id))) =>
            {
                Ok(())
            }
            Err(Failure::Broken(violation)) => Err(violation),
            Err(Failure::Refused(why)) => {
                event!(self.world, 0, "client {number} could not {name}: {why}");
                let gone = self.forgotten.iter().any(|gone| gone.is_one_of(&about));
                let read = matches!(work, Some(Work::Restore | Work::RestoreNewest));
                let raced_with_gc = work == Some(Work::Check) && self.discarded_us >= since_us;
                if why.contains(FROZEN) {
                    self.refresh()?;
                    return if self.may_be_frozen(since_us) {
                        Ok(())
                    } else {
                        Err(format!("locked: no cold migration is running, but {name} failed: {why}"))
                    };
                }
                if why.contains(OUTDATED) {
                    self.refresh()?;
                    return if self.moves.policies_changed_since(since_us) > 1 {
                        Ok(())
                    } else {
                        Err(format!("live: the policy did not change twice, but {name} failed: {why}"))
                    };
                }
                // The data being read was forgotten or collected concurrently.
                if raced_with_gc || gone && (read || work == Some(Work::Lock)) {
                    return Ok(());
                }
                // Backups can fill small nodes, the final ones after a drain too.
                if why.contains("(full)")
                    && !(0..self.cluster.machines.len()).all(|at| self.has_free_space(at))
                {
                    return Ok(());
                }
                // No client can find a cluster of which it knows no node. Its operator updates the
                // profile.
                if why.contains(NO_NODE_ANSWERS) && self.has_obsolete_profile(number) {
                    self.kill_client(number, false);
                    work.into_iter().for_each(|work| self.slots[number].enqueue(work));
                    return self.start_client(number);
                }
                let since = match work {
                    Some(Work::Restore | Work::RestoreNewest) => self.readable_since,
                    Some(Work::Check) => self.intact_since,
                    Some(work) if work.backs_up() && !why.contains(ENDED) => {
                        [self.healthy_since, self.writable_since].into_iter().flatten().min()
                    }
                    _ => self.healthy_since,
                };
                let agent = self.slots[number].agent.as_ref();
                let held = agent.is_some_and(|a| self.cluster.history.was_held(a.label(), since_us));
                if !held && self.must_succeed(since, since_us) {
                    Err(format!("live: no fault was active, but {name} failed: {why}"))
                } else if work.is_none() {
                    // A client that failed to connect tries again.
                    self.start_client(number)
                } else {
                    Ok(())
                }
            }
        }
    }

    /// Whether every node that existed when the client started has been retired since.
    fn has_obsolete_profile(&self, number: usize) -> bool {
        let agent = self.slots[number].agent.as_ref();
        agent.is_some_and(|agent| (0..agent.endpoints).all(|at| self.cluster.retired(at)))
    }

    /// Whether a client has begun to forget this acknowledged snapshot.
    fn is_forgotten(&self, id: &SnapshotId) -> bool {
        self.promises.iter().all(|promise| promise.id != id.to_string())
    }

    /// Whether an operation that started at `began_us` must succeed. `healthy_since` is the time
    /// since which everything it needs has been healthy.
    pub(super) fn must_succeed(&self, healthy_since: Option<u64>, began_us: u64) -> bool {
        self.strict
            || self.plan.profile == Profile::Calm
            || healthy_since.is_some_and(|since| since + SETTLED_US <= began_us)
    }

    /// Checks that no node exited on its own without a fault on its machine.
    pub(super) fn check_node_exits(&mut self) -> Result<(), Violation> {
        for (label, why) in self.cluster.take_ends() {
            let at = self.cluster.machines.iter().position(|m| m.label == label);
            if at.is_some_and(|at| self.cluster.retired(at)) {
                continue;
            }
            if !at.is_some_and(|at| self.faults.touches(at) || self.oracle.may_err(at)) {
                return Err(format!("live: p{label} exited without a fault: {why}"));
            }
        }
        Ok(())
    }
}
