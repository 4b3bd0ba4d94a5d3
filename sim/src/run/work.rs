//! The client workload. Each client has a slot with a queue of operations, and every operation
//! starts here.

use super::outcome::Did;
use super::retention::GRAVES_MAX;
use super::{Run, STEP};
use crate::agent::{Agent, Failure};
use crate::clock::now_secs;
use crate::cluster::Violation;
use crate::event;
use crate::misconduct::half_a_commit;
use crate::plan::{Work, draw, repository_name};
use crate::tree::{self, Tree};
use crate::trespass::{Doors, trespass};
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
pub(crate) struct Seat {
    pub agent: Option<Arc<Agent>>,
    /// Counts the processes in this slot, to recognise results from an earlier one.
    pub incarnation: u64,
    /// The client is dead or paused because of a fault.
    pub away: bool,
    pub(super) busy: Option<Busy>,
    queue: VecDeque<Work>,
    tree: Tree,
}

impl Seat {
    /// Creates an empty slot with the tree to back up.
    pub(super) fn new(tree: Tree) -> Self {
        Seat { agent: None, incarnation: 0, away: false, busy: None, queue: VecDeque::new(), tree }
    }
    /// Queues an operation, or drops it if the queue is full.
    pub(crate) fn ask(&mut self, work: Work) {
        if self.queue.len() < QUEUE_MAX {
            self.queue.push_back(work);
        }
    }
}

/// The operation that a client is running.
pub(super) struct Busy {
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
    pub(crate) fn enter(&mut self, seat: usize) -> Result<(), Violation> {
        let count = self.plan.knobs.policies.len();
        let entering = Agent::begin(&mut self.cluster, &format!("client{seat}"), move |client| async move {
            let mut opened = Vec::new();
            while opened.len() < count {
                match client.open_repository(&repository_name(opened.len()), crate::agent::PASSPHRASE).await {
                    Ok(repository) => opened.push(repository),
                    Err(_) => tokio::time::sleep(STEP * 4).await,
                }
            }
            Ok::<Vec<Repository>, Violation>(opened)
        })?;
        let incarnation = self.seats[seat].incarnation;
        self.seats[seat].busy = Some(self.busy(None));
        self.going.push(Box::pin(async move {
            let entered = entering.await.map(|agent| Did::Entered(Box::new(agent)));
            (seat, incarnation, entered.map_err(Failure::Refused))
        }));
        Ok(())
    }

    fn busy(&self, work: Option<Work>) -> Busy {
        let promised = self.promises.iter().map(|promise| promise.id.clone()).collect();
        Busy { work, since_us: self.world.now_us(), promised, about: Vec::new() }
    }

    /// Whether all clients and operators are idle.
    pub(crate) fn idle(&self) -> bool {
        self.operators.idle() && self.seats.iter().all(|seat| seat.busy.is_none() && seat.queue.is_empty())
    }
    /// Drops the operations that have not started.
    pub(crate) fn drop_queues(&mut self) {
        self.seats.iter_mut().for_each(|seat| seat.queue.clear());
    }

    pub(super) fn ask(&mut self, client: usize, work: Work) {
        let count = self.seats.len();
        self.seats[client % count].ask(work);
    }

    /// Kills the client in a slot. Its running operation is lost, and its queue stays.
    pub(crate) fn vacate(&mut self, seat: usize, power: bool) {
        let place = &mut self.seats[seat];
        if let Some(agent) = place.agent.take() {
            agent.die(&self.cluster.hub, power);
        }
        place.incarnation += 1;
        if let Some(Busy { work: Some(work), .. }) = place.busy.take() {
            self.tallies.work.entry(work.word().into()).or_default().died += 1;
            self.world.mark_end(100 + seat as u64, work.word());
        }
    }

    /// Starts the next queued operation of every idle client.
    pub(super) fn begin_waiting(&mut self) {
        for number in 0..self.seats.len() {
            let seat = &mut self.seats[number];
            if seat.away || seat.busy.is_some() {
                continue;
            }
            let (Some(agent), Some(work)) = (seat.agent.clone(), seat.queue.pop_front()) else { continue };
            self.seats[number].busy = Some(self.busy(Some(work)));
            event!(self.world, agent.label(), "begins {}", work.word());
            self.world.mark_begin(100 + number as u64, work.word());
            for fault in self.faults.kinds() {
                self.tallies.met(fault, work.word());
            }
            let (incarnation, doing) = (self.seats[number].incarnation, self.perform(number, &agent, work));
            self.going.push(Box::pin(async move { (number, incarnation, doing.await) }));
        }
    }

    fn perform(
        &mut self,
        seat: usize,
        agent: &Arc<Agent>,
        work: Work,
    ) -> BoxFuture<'static, Result<Did, Failure>> {
        let repositories = self.plan.knobs.policies.len();
        let own = seat % repositories;
        let client: Client = agent.client().clone();
        match work {
            Work::Incremental | Work::Differential | Work::Full | Work::Unchanged => {
                let grave = self.rng.below(4 * GRAVES_MAX as u64) as usize;
                if let Some(tree) = self.graves.get(grave).filter(|_| work != Work::Unchanged) {
                    self.seats[seat].tree = tree.clone();
                } else if work != Work::Unchanged {
                    tree::edit(&mut self.rng, &mut self.seats[seat].tree, now_secs(&self.world));
                }
                let kind = match work {
                    Work::Full => SnapshotKind::Full,
                    Work::Differential => SnapshotKind::Differential,
                    _ => SnapshotKind::Incremental,
                };
                let backup = agent.begin_backup(own, &self.seats[seat].tree, kind);
                Box::pin(
                    async move { backup.ended().await.map(|(promise, owed)| Did::Promised(promise, owed)) },
                )
            }
            Work::Restore | Work::RestoreNewest => {
                let count = self.promises.len() as u64;
                let at = if work == Work::Restore { self.rng.below(count) } else { count.saturating_sub(1) };
                match self.promises.get(at as usize) {
                    Some(promise) => {
                        let about: Option<SnapshotId> = promise.id.parse().ok();
                        self.seats[seat].busy.iter_mut().for_each(|busy| busy.about.extend(about));
                        let mut standing = Tree::new();
                        if work == Work::Restore && self.rng.one_in(2) {
                            standing = promise.tree.clone();
                            tree::edit(&mut self.rng, &mut standing, now_secs(&self.world));
                        }
                        let restore = agent.begin_restore(promise.clone(), standing);
                        Box::pin(async move { restore.await.map(|()| Did::Done) })
                    }
                    None => Box::pin(async { Ok(Did::Done) }),
                }
            }
            Work::Forget | Work::Undelete | Work::Prune | Work::Lock => self.discard(seat, agent, work),
            Work::List => {
                let list = agent.begin_list(own);
                Box::pin(async move { list.await.map(Did::Listed) })
            }
            Work::Check => {
                let check = agent.begin_check(own);
                Box::pin(async move { check.await.map(|()| Did::Done) })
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
                let (repository, goal) =
                    (agent.repository(own), draw::policy(&mut self.rng, &self.plan.layout));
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
                let doors = Doors::of(&self.cluster);
                let tried = agent.begin_call(async move {
                    Ok(match doors {
                        Ok(doors) => trespass(client, host, doors, at).await,
                        Err(failed) => Err(failed),
                    })
                });
                Box::pin(async move { tried.await?.map(Did::Trespassed).map_err(Failure::Broken) })
            }
            Work::Trespass => {
                let tried = agent.begin_call(half_a_commit(client, agent.repository(own)));
                Box::pin(async move {
                    match tried.await? {
                        false => Ok(Did::Done),
                        true => Err(Failure::Broken("whole: a refused commit left something behind".into())),
                    }
                })
            }
        }
    }
}

fn done(call: BoxFuture<'static, Result<(), Failure>>) -> BoxFuture<'static, Result<Did, Failure>> {
    Box::pin(async move { call.await.map(|()| Did::Done) })
}
