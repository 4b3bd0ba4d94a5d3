//! The client workload. Each client has a slot with a queue of operations, and every operation
//! starts here.

use super::outcome::Completed;
use super::retention::FORGOTTEN_TREES_MAX;
use super::{Run, STEP};
use crate::agent::{Agent, Failure};
use crate::clock::now_secs;
use crate::cluster::Violation;
use crate::event;
use crate::invalid_commit::try_invalid_commit;
use crate::plan::{Work, draw, repository_name};
use crate::tree::{self, Tree};
use crate::unauthorised::{Targets, try_unauthorised_calls};
use farshore_client::crypto::KdfParams;
use farshore_client::{Client, Error, Repository};
use farshore_core::catalogue::SnapshotKind;
use farshore_core::id::SnapshotId;
use farshore_core::policy::Policy;
use futures_util::future::BoxFuture;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

/// Most operations queued for one client.
const QUEUE_MAX: usize = 8;

/// A client's slot in the run. It outlives the client's processes.
pub(crate) struct ClientSlot {
    pub agent: Option<Arc<Agent>>,
    /// Counts the processes in this slot, to recognise results from an earlier one.
    pub incarnation: u64,
    /// The client is dead or paused because of a fault.
    pub away: bool,
    pub(super) busy: Option<RunningOperation>,
    queue: VecDeque<Work>,
    tree: Tree,
}

impl ClientSlot {
    /// Creates an empty slot with the tree to back up.
    pub(super) fn new(tree: Tree) -> Self {
        ClientSlot { agent: None, incarnation: 0, away: false, busy: None, queue: VecDeque::new(), tree }
    }
    /// Queues an operation, or drops it if the queue is full.
    pub(crate) fn enqueue(&mut self, work: Work) {
        if self.queue.len() < QUEUE_MAX {
            self.queue.push_back(work);
        }
    }
}

/// The operation that a client is running.
pub(super) struct RunningOperation {
    /// `None` while the client connects.
    pub(super) work: Option<Work>,
    pub(super) since_us: u64,
    /// Snapshots acknowledged before it started. A listing must include those that are not
    /// forgotten meanwhile.
    pub(super) promised: BTreeSet<String>,
    /// The snapshots that it operates on.
    pub(super) about: Vec<SnapshotId>,
}

impl Run<'_> {
    /// Starts a client process in a slot. It retries until it has opened all repositories.
    pub(crate) fn start_client(&mut self, slot: usize) -> Result<(), Violation> {
        let count = self.plan.knobs.policies.len();
        let entering = Agent::begin(&mut self.cluster, &format!("client{slot}"), move |client| async move {
            let mut opened = Vec::new();
            while opened.len() < count {
                match client.open_repository(&repository_name(opened.len()), crate::agent::PASSPHRASE).await {
                    Ok(repository) => opened.push(repository),
                    Err(_) => tokio::time::sleep(STEP * 4).await,
                }
            }
            Ok::<Vec<Repository>, Violation>(opened)
        })?;
        let incarnation = self.slots[slot].incarnation;
        self.slots[slot].busy = Some(self.busy(None));
        self.in_flight.push(Box::pin(async move {
            let entered = entering.await.map(|agent| Completed::Connected(Box::new(agent)));
            (slot, incarnation, entered.map_err(Failure::Refused))
        }));
        Ok(())
    }

    fn busy(&self, work: Option<Work>) -> RunningOperation {
        let promised = self.promises.iter().map(|promise| promise.id.clone()).collect();
        RunningOperation { work, since_us: self.world.now_us(), promised, about: Vec::new() }
    }

    /// Whether all clients and operators are idle.
    pub(crate) fn idle(&self) -> bool {
        self.operators.idle() && self.slots.iter().all(|slot| slot.busy.is_none() && slot.queue.is_empty())
    }
    /// Drops the operations that have not started.
    pub(crate) fn drop_queues(&mut self) {
        self.slots.iter_mut().for_each(|slot| slot.queue.clear());
    }

    pub(super) fn enqueue(&mut self, client: usize, work: Work) {
        let count = self.slots.len();
        self.slots[client % count].enqueue(work);
    }

    /// Kills the client in a slot. Its running operation is lost, and its queue stays.
    pub(crate) fn kill_client(&mut self, slot: usize, power: bool) {
        let place = &mut self.slots[slot];
        if let Some(agent) = place.agent.take() {
            agent.die(&self.cluster.hub, power);
        }
        place.incarnation += 1;
        if let Some(RunningOperation { work: Some(work), .. }) = place.busy.take() {
            self.tallies.work.entry(work.as_str().into()).or_default().died += 1;
            self.world.mark_end(100 + slot as u64, work.as_str());
        }
    }

    /// Starts the next queued operation of every idle client.
    pub(super) fn begin_waiting(&mut self) {
        for number in 0..self.slots.len() {
            let slot = &mut self.slots[number];
            if slot.away || slot.busy.is_some() {
                continue;
            }
            let (Some(agent), Some(work)) = (slot.agent.clone(), slot.queue.pop_front()) else { continue };
            self.slots[number].busy = Some(self.busy(Some(work)));
            event!(self.world, agent.label(), "begins {}", work.as_str());
            self.world.mark_begin(100 + number as u64, work.as_str());
            for fault in self.faults.kinds() {
                self.tallies.met(fault, work.as_str());
            }
            let incarnation = self.slots[number].incarnation;
            let doing = self.perform(number, &agent, work);
            self.in_flight.push(Box::pin(async move { (number, incarnation, doing.await) }));
        }
    }

    fn perform(
        &mut self,
        slot: usize,
        agent: &Arc<Agent>,
        work: Work,
    ) -> BoxFuture<'static, Result<Completed, Failure>> {
        let repositories = self.plan.knobs.policies.len();
        let own = slot % repositories;
        let client: Client = agent.client().clone();
        match work {
            Work::Incremental | Work::Differential | Work::Full | Work::Unchanged => {
                let reused = self.rng.below(4 * FORGOTTEN_TREES_MAX as u64) as usize;
                if let Some(tree) = self.forgotten_trees.get(reused)
                    && work != Work::Unchanged
                {
                    self.slots[slot].tree = tree.clone();
                } else if work != Work::Unchanged {
                    tree::edit(&mut self.rng, &mut self.slots[slot].tree, now_secs(&self.world));
                }
                if let Some(cache) = &self.cluster.indexes
                    && work != Work::Unchanged
                {
                    let len = super::repository_config(&self.plan.knobs, own).chunks.mean as usize;
                    crate::database::edit(
                        &mut self.rng,
                        &mut self.slots[slot].tree,
                        len,
                        now_secs(&self.world),
                    );
                    cache.have_accident(&mut self.rng);
                }
                let kind = match work {
                    Work::Full => SnapshotKind::Full,
                    Work::Differential => SnapshotKind::Differential,
                    _ => SnapshotKind::Incremental,
                };
                let backup = agent.begin_backup(own, &self.slots[slot].tree, kind);
                Box::pin(async move {
                    backup.ended().await.map(|(promise, owed)| Completed::BackedUp(promise, owed))
                })
            }
            Work::Restore | Work::RestoreNewest => {
                let count = self.promises.len() as u64;
                let at = if work == Work::Restore { self.rng.below(count) } else { count.saturating_sub(1) };
                match self.promises.get(at as usize) {
                    Some(promise) => {
                        let about: Option<SnapshotId> = promise.id.parse().ok();
                        self.slots[slot].busy.iter_mut().for_each(|busy| busy.about.extend(about));
                        let mut existing = Tree::new();
                        if work == Work::Restore && self.rng.one_in(2) {
                            existing = promise.tree.clone();
                            tree::edit(&mut self.rng, &mut existing, now_secs(&self.world));
                        }
                        let restore = agent.begin_restore(promise.clone(), existing);
                        Box::pin(async move { restore.await.map(|()| Completed::Done) })
                    }
                    None => Box::pin(async { Ok(Completed::Done) }),
                }
            }
            Work::Forget | Work::Undelete | Work::Prune | Work::Lock => {
                self.start_retention(slot, agent, work)
            }
            Work::List => {
                let list = agent.begin_list(own);
                Box::pin(async move { list.await.map(Completed::Listed) })
            }
            Work::Check => {
                let check = agent.begin_check(own);
                Box::pin(async move { check.await.map(|()| Completed::Done) })
            }
            Work::Scrub => done(agent.begin_call(async move { client.scrub().await.map(|_| ()) })),
            Work::Status => done(agent.begin_call(async move { client.status().await.map(|_| ()) })),
            Work::Create => {
                let name = format!("extra{}", self.rng.below(3));
                done(agent.begin_call(async move {
                    let made =
                        client.create_repository(&name, Policy::default(), "extra", KdfParams::CHEAPEST);
                    match made.await {
                        Ok(_) | Err(Error::RepositoryExists(_)) => Ok(()),
                        Err(other) => Err(other),
                    }
                }))
            }
            Work::SetPolicy => {
                let repository = agent.repository(own);
                let goal = draw::policy(&mut self.rng, &self.plan.layout);
                done(agent.begin_call(async move {
                    let goal = goal.parse().map_err(|e| Error::Invalid(format!("{e}")))?;
                    match repository.set_policy(goal).await {
                        // The topology may have changed since the plan was generated.
                        Ok(_) | Err(Error::Policy(_)) => Ok(()),
                        Err(other) => Err(other),
                    }
                }))
            }
            Work::Trespass if self.rng.one_in(2) => {
                let at = self.rng.below(self.cluster.machines.len() as u64) as usize;
                let host = agent.repository(own).host().clone();
                let targets = Targets::of(&self.cluster);
                let tried = agent.begin_call(async move {
                    Ok(match targets {
                        Ok(targets) => try_unauthorised_calls(client, host, targets, at).await,
                        Err(failed) => Err(failed),
                    })
                });
                Box::pin(async move { tried.await?.map(Completed::RefusedCalls).map_err(Failure::Broken) })
            }
            Work::Trespass => {
                let tried = agent.begin_call(try_invalid_commit(client, agent.repository(own)));
                Box::pin(async move {
                    if tried.await? {
                        Err(Failure::Broken("whole: a refused commit left something behind".into()))
                    } else {
                        Ok(Completed::Done)
                    }
                })
            }
        }
    }
}

fn done(call: BoxFuture<'static, Result<(), Failure>>) -> BoxFuture<'static, Result<Completed, Failure>> {
    Box::pin(async move { call.await.map(|()| Completed::Done) })
}
