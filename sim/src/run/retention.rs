//! The retention operations of clients: forget, undelete, prune and lock. A snapshot stops being
//! promised as soon as a client starts to forget it.

use super::Run;
use super::outcome::Completed;
use crate::agent::{Agent, Failure, Promise};
use crate::clock::now_ms;
use crate::cluster::Violation;
use crate::plan::{Fault, Step, What, Work};
use farshore_client::{Error, Repository};
use farshore_core::catalogue::{Lock, LockMode};
use farshore_core::id::SnapshotId;
use farshore_core::limits::TRASH_MS_DEFAULT;
use futures_util::future::BoxFuture;
use std::sync::Arc;

/// Most trees of forgotten snapshots that are kept for reuse.
pub(super) const FORGOTTEN_TREES_MAX: usize = 4;
/// A lock expiry beyond any clock skew.
const LOCKED_UNTIL_MS: u64 = u64::MAX / 4;
/// Longest duration of the locks that expire during the run or soon after it.
const LOCKED_MS_MAX: u64 = 300_000;
/// Longest duration of a call. A call that starts this long before a lock expires ends before that.
const LOCKED_CALL_MS: u64 = 60_000;
/// Most that catalogue time may lag when a lock is computed. A new leader learns the nodes' clocks
/// only with the next heartbeats.
const BEHIND_MS: u64 = 10_000;

type Operation = BoxFuture<'static, Result<Completed, Failure>>;

/// A snapshot that a client has started to forget.
pub(crate) struct Forgotten {
    pub(super) promise: Arc<Promise>,
    /// When it entered the trash, in Unix milliseconds by a correct clock. Set only if no late
    /// request can forget it again: the reply came before any retry, and the network duplicates
    /// nothing.
    pub(super) settled_ms: Option<u64>,
}

impl Forgotten {
    pub(super) fn is_one_of(&self, ids: &[SnapshotId]) -> bool {
        self.promise.id.parse().is_ok_and(|id| ids.contains(&id))
    }
}

impl Run<'_> {
    pub(super) fn start_retention(&mut self, slot: usize, agent: &Arc<Agent>, work: Work) -> Operation {
        let own = slot % self.plan.knobs.policies.len();
        let repository = agent.repository(own);
        match work {
            Work::Forget => self.forget(own, agent, repository),
            Work::Undelete => self.undelete(own, agent, repository),
            Work::Lock => match self.any_promise(own) {
                Some(id) => {
                    self.slots[slot].busy.iter_mut().for_each(|busy| busy.about.push(id));
                    // A lock can only be extended.
                    let least_ms = if self.rng.one_in(2) {
                        LOCKED_UNTIL_MS
                    } else {
                        self.locked.get(&id).copied().unwrap_or(0)
                    };
                    let for_ms = self.rng.range(LOCKED_CALL_MS, LOCKED_MS_MAX);
                    lock(agent, repository, id, least_ms, for_ms, now_ms(&self.world))
                }
                None => nothing(),
            },
            _ => self.prune(own, agent, repository),
        }
    }

    fn any_promise(&mut self, own: usize) -> Option<SnapshotId> {
        let ids: Vec<SnapshotId> =
            self.promises.iter().filter(|p| p.repository == own).filter_map(id).collect();
        ids.get(self.rng.below(ids.len() as u64) as usize).copied()
    }

    /// Forgets one of the older snapshots, or several. If one of them is locked, none may be
    /// forgotten.
    fn forget(&mut self, own: usize, agent: &Arc<Agent>, repository: Repository) -> Operation {
        let newest = self.promises.iter().rev().find(|p| p.repository == own).map(|p| p.id.clone());
        // Sometimes include the newest snapshot, so that some chunks become garbage.
        let newest = newest.filter(|_| self.rng.one_in(2));
        let handful = self.rng.one_in(3);
        let mut ids = Vec::new();
        for promise in self.promises.iter().filter(|p| p.repository == own && Some(&p.id) != newest.as_ref())
        {
            if (handful || ids.is_empty()) && self.rng.one_in(2) {
                ids.extend(id(promise));
            }
        }
        if ids.is_empty() {
            return nothing();
        }
        if ids.iter().any(|id| self.must_be_locked(id)) {
            let tried = agent.begin_call(async move { Ok(repository.forget(&ids, true).await) });
            return Box::pin(async move {
                match tried.await? {
                    Ok(0) | Err(Error::Refused(_)) => Ok(Completed::Done),
                    Ok(_) => Err(Failure::Broken("locked: a locked snapshot was forgotten".into())),
                    Err(other) => Err(Failure::Refused(other.to_string())),
                }
            });
        }
        self.discarded_us = self.world.now_us();
        let chosen = |promise: &mut Arc<Promise>| id(promise).is_some_and(|id| ids.contains(&id));
        let gone: Vec<_> = self.promises.extract_if(.., chosen).collect();
        for promise in &gone {
            self.forgotten_trees.push_front(promise.tree.clone());
        }
        self.forgotten_trees.truncate(FORGOTTEN_TREES_MAX);
        self.forgotten.extend(gone.into_iter().map(|promise| Forgotten { promise, settled_ms: None }));
        let asked = ids.clone();
        let forgets = agent.begin_call(async move { Ok(repository.forget(&asked, false).await) });
        // Another client may just have locked one of them.
        Box::pin(async move {
            match forgets.await? {
                Ok(_) => Ok(Completed::Forgotten(ids)),
                Err(Error::Refused(why)) if why.contains("locked") => Ok(Completed::Done),
                Err(other) => Err(Failure::Refused(other.to_string())),
            }
        })
    }

    /// Whether the snapshot is certainly locked: the lock outlasts any call, and clock skew cannot
    /// have expired it.
    fn must_be_locked(&self, id: &SnapshotId) -> bool {
        self.locked.get(id).is_some_and(|until_ms| {
            let soon = now_ms(&self.world) + LOCKED_CALL_MS;
            *until_ms == LOCKED_UNTIL_MS
                || (self.cluster.time_is_right() && *until_ms > soon && !self.days_will_pass())
        })
    }

    /// Whether a `Days` fault is still to come. A call in flight at that time can outlast a lock.
    fn days_will_pass(&self) -> bool {
        let to_come = |step: &&Step| self.began_us + step.at_ms * 1_000 >= self.world.now_us();
        self.plan
            .steps
            .iter()
            .filter(to_come)
            .any(|step| matches!(step.what, What::Fault(Fault::Days { .. })))
    }

    fn undelete(&mut self, own: usize, agent: &Arc<Agent>, repository: Repository) -> Operation {
        let ids = self.forgotten.iter().map(|gone| &gone.promise).filter(|p| p.repository == own);
        let ids: Vec<SnapshotId> = ids.filter_map(id).collect();
        let Some(id) = ids.get(self.rng.below(ids.len() as u64) as usize).copied() else { return nothing() };
        let back = agent.begin_call(async move { Ok(repository.undelete(&[id]).await) });
        Box::pin(async move {
            match back.await? {
                Ok(_) => Ok(Completed::Undeleted(id)),
                Err(Error::Invalid(_)) => Ok(Completed::NotInTrash(id)),
                Err(other) => Err(Failure::Refused(other.to_string())),
            }
        })
    }

    /// Checks a snapshot that was missing from the trash. Only a purge may remove it early.
    pub(super) fn check_trash_expiry(&self, id: SnapshotId) -> Result<(), Violation> {
        let due = |since_ms: u64| since_ms + TRASH_MS_DEFAULT <= now_ms(&self.world);
        let mut gone = self.forgotten.iter().filter(|gone| gone.is_one_of(&[id]));
        let early = gone.any(|gone| gone.settled_ms.is_some_and(|since_ms| !due(since_ms)));
        if early && self.cluster.time_is_right() {
            Err(format!("locked: snapshot {id} left the trash early"))
        } else {
            Ok(())
        }
    }

    /// Checks how far catalogue time lagged when a lock's expiry was computed.
    pub(super) fn check_lock_time(&self, behind_ms: u64, since_us: u64) -> Result<(), Violation> {
        let well = self.cluster.time_passes() && self.must_succeed(self.healthy_since, since_us);
        if well && behind_ms > BEHIND_MS {
            Err(format!("locked: a lock expires early: catalogue time was {behind_ms} ms behind"))
        } else {
            Ok(())
        }
    }

    /// Purges some of the forgotten snapshots, then collects garbage.
    fn prune(&mut self, own: usize, agent: &Arc<Agent>, repository: Repository) -> Operation {
        self.discarded_us = self.world.now_us();
        let rng = &mut self.rng;
        let purged = |gone: &mut Forgotten| gone.promise.repository == own && !rng.one_in(3);
        let gone: Vec<_> = self.forgotten.extract_if(.., purged).collect();
        let ids: Vec<SnapshotId> = gone.iter().filter_map(|gone| id(&gone.promise)).collect();
        let prunes = agent.begin_call(async move {
            repository.purge(&ids, true).await?;
            repository.prune(false).await
        });
        Box::pin(async move { prunes.await.map(|_| Completed::Done) })
    }
}

/// Locks a snapshot until `least_ms` or for `for_ms` from the current catalogue time, whichever is
/// later. The CLI also computes expiry from catalogue time.
fn lock(
    agent: &Arc<Agent>,
    repository: Repository,
    id: SnapshotId,
    least_ms: u64,
    for_ms: u64,
    began_ms: u64,
) -> Operation {
    agent.begin_call(async move {
        let (_, said_ms) = repository.settings().await?;
        let until_ms = least_ms.max(said_ms.saturating_add(for_ms));
        let lock = Lock { mode: LockMode::Compliance, until_ms };
        match repository.lock_snapshot(id, lock, false).await {
            Ok(()) => Ok(Completed::Locked(id, until_ms, began_ms.saturating_sub(said_ms))),
            // The snapshot was just forgotten.
            Err(Error::Invalid(_)) => Ok(Completed::Done),
            // Another client, or a call whose reply was lost, may have locked it for longer.
            Err(refusal @ Error::Refused(_)) => {
                let listed = repository.list(&Default::default()).await?.snapshots;
                let held = listed.iter().find(|one| one.id == id).map(|one| one.marks.lock);
                let is_due = held.is_none_or(|lock| lock.is_some_and(|lock| lock.until_ms > until_ms));
                if is_due { Ok(Completed::Done) } else { Err(refusal) }
            }
            Err(other) => Err(other),
        }
    })
}

fn id(promise: &Arc<Promise>) -> Option<SnapshotId> {
    promise.id.parse().ok()
}

fn nothing() -> Operation {
    Box::pin(async { Ok(Completed::Done) })
}
