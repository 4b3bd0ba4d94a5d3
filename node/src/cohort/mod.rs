//! Nodes that share a process. They learn of each other's start and end without timeouts, so they
//! can elect a leader at once, and sleep while they have nothing to do.
//!
//! Sleep stops only heartbeats, election timers and polling. Calls are served as always, and no
//! guarantee of Raft depends on those timers.

pub mod catch_up;
mod defaults;
mod downtime;
mod idle;
pub mod sharing;

pub mod resync;
mod supervisor;

pub use catch_up::Maintenance;
pub use {
    defaults::{REMOTE_TIMING, default_settings},
    idle::{ShortRun, wait_until_idle},
    supervisor::{Launcher, STOP_WAIT, Supervised, Supervisor},
};

use crate::guest::Neighbours;
use crate::maintain::Shared;
use crate::maintain::membership::heartbeat;
use crate::raft::ReplicaStatus;
use crate::raft::roster::{Role, Roster};
use crate::run::Node;
use crate::store::attachment::Attachment;
use crate::store::standing::Standing;
use crate::worker::Pacer;
use farshore_core::id::NodeId;
use farshore_core::topology::NodeState;
use futures_util::FutureExt;
use futures_util::future::select_all;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

/// How often a starting cluster is pushed on, and for how long. Its own timers do the rest.
const START_STEP: Duration = Duration::from_millis(25);
const START_MAX: Duration = Duration::from_secs(5);
/// How often the nodes are checked for idleness. It is enough for a round of heartbeats and polls.
const ROUND: Duration = Duration::from_millis(300);
/// How long the log must have stood still, so that the workers have seen its last entry.
const QUIET_MIN: Duration = Duration::from_secs(5);
/// The longest sleep, and so the longest delay that it adds to noticing a lost store.
const SLEEP_MAX: Duration = Duration::from_secs(15);

/// The running nodes of one cluster in this process.
#[derive(Default)]
pub struct Cohort {
    members: Mutex<Members>,
    roster: Roster,
    expelling: tokio::sync::Mutex<()>,
    changed: Notify,
    last_run: Mutex<downtime::LastRun>,
    expected_absences: BTreeMap<NodeId, Duration>,
}

/// A node's place in a [`Cohort`]. Drop it before the node stops.
pub struct Membership<'a>(&'a Cohort, NodeId);

impl Drop for Membership<'_> {
    fn drop(&mut self) {
        let mut members = self.0.members();
        members.wake();
        members.0.remove(&self.1);
        self.0.changed.notify_one();
    }
}

impl Cohort {
    /// Adds a node that has started.
    pub fn join(&self, node: &Node) -> Membership<'_> {
        node.shared().health.expect_absences(&self.expected_absences);
        let role = if node.consensus().is_guest() { Role::Guest } else { Role::Replica };
        if role == Role::Replica {
            self.last_run.lock().expect("lock poisoned").observe(node.shared());
        }
        self.members().0.insert(node.id(), Member { node: node.shared().clone(), pacer: node.pacer() });
        self.roster.set(node.id(), role);
        self.changed.notify_one();
        Membership(self, node.id())
    }

    /// Paces the nodes, and calls `on_sleep` whenever they fall asleep. Never returns.
    async fn run(&self, on_sleep: fn()) {
        let _ = timeout(START_MAX, self.hasten_start()).await;
        let mut log_end = (0, Instant::now());
        loop {
            self.wait_until_idle(&mut log_end).await;
            let disturbed = self.members().sleep(log_end.0);
            tracing::debug!("the nodes are idle, and fall asleep");
            on_sleep();
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                () = disturbed => {}
            }
            self.members().wake();
        }
    }

    /// Whether this node has started and still runs.
    fn contains(&self, node: NodeId) -> bool {
        self.members().0.contains_key(&node)
    }

    /// Why a running node cannot use its store, once the leader has heard of it.
    pub fn store_error(&self, node: NodeId) -> Option<String> {
        self.leader()?.node.health.store_error(node, Instant::now())
    }

    /// Whether a node has its store, and the catalogue says so.
    pub fn has_store(&self, id: NodeId) -> bool {
        let record = self.leader().and_then(|leader| leader.node.view().ok()?.node(id).ok()?);
        record.is_some_and(|node| node.state.answers())
            && self.attachment(id) == Some(Attachment::Attached)
            && self.store_error(id).is_none()
    }

    /// Has the leader record the absent stores as down now, so that no command counts on them.
    fn record_absences(&self) {
        let Some(leader) = self.leader() else { return };
        for (id, Member { node, pacer }) in &self.members().0 {
            if matches!(*node.store.attachment.borrow(), Attachment::Absent(_)) {
                leader.node.health.presume_down(*id);
                [pacer, &leader.pacer].into_iter().for_each(|pacer| pacer.hurry(heartbeat::NAME));
            }
        }
    }

    fn attachment(&self, node: NodeId) -> Option<Attachment> {
        Some(self.members().0.get(&node)?.node.store.attachment.borrow().clone())
    }

    /// A number that changes whenever a client calls one of these nodes.
    fn client_calls(&self) -> u64 {
        self.members().client_calls()
    }

    fn leader(&self) -> Option<Member> {
        self.members().0.values().find(|member| member.node.consensus.is_leader()).cloned()
    }

    /// Resolves once these nodes know a leader and have compared their catalogue with their stores, or
    /// have taken too long to be waited for.
    async fn started(&self) {
        let began = Instant::now();
        let is_comparing =
            |node: &Shared| matches!(node.store.standing(), Standing::Unconfirmed | Standing::Comparing);
        while (!self.knows_leader() || self.members().nodes().any(is_comparing))
            && began.elapsed() < START_MAX
        {
            sleep(START_STEP).await;
        }
    }

    async fn hasten_start(&self) {
        // A learner may be waiting for a leader, to give up its replica.
        let is_leaving = |node| self.roster.role(node) == Some(Role::Guest);
        while !self.members().is_complete_but(is_leaving) && self.members().leader().is_none() {
            sleep(START_STEP).await;
        }
        self.members().elect();
        while !self.members().is_settled() {
            sleep(START_STEP).await;
            self.members().send_heartbeats();
        }
    }

    /// `log_end` is the leader's last entry, and when it was first seen.
    async fn wait_until_idle(&self, log_end: &mut (u64, Instant)) {
        let woke = Instant::now();
        loop {
            let calls = self.members().client_calls();
            sleep(ROUND).await;
            let members = self.members();
            members.nodes().for_each(|node| node.consensus.resume_elections(woke.elapsed()));
            let last = members.leader().map_or(0, |leader| leader.consensus.status().last_log);
            if last != log_end.0 {
                *log_end = (last, Instant::now());
            }
            if log_end.1.elapsed() >= QUIET_MIN && members.client_calls() == calls && members.is_settled() {
                return;
            }
        }
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().expect("lock poisoned")
    }
}

#[derive(Default)]
struct Members(BTreeMap<NodeId, Member>);

#[derive(Clone)]
struct Member {
    node: Arc<Shared>,
    pacer: Pacer,
}

impl Members {
    fn nodes(&self) -> impl Iterator<Item = &Shared> {
        self.0.values().map(|member| &*member.node)
    }

    fn leader(&self) -> Option<&Shared> {
        self.nodes().find(|node| node.consensus.is_leader())
    }

    fn client_calls(&self) -> u64 {
        self.nodes().map(|node| *node.consensus.client_calls().borrow()).sum()
    }

    /// Whether all replicas of an existing cluster run in this process, as far as each knows.
    fn is_complete(&self) -> bool {
        self.is_complete_but(|_| false)
    }

    fn is_complete_but(&self, is_excused: impl Fn(NodeId) -> bool) -> bool {
        let are_here = |ReplicaStatus { voters, learners, applied, .. }| {
            applied > 0 && voters.union(&learners).all(|id| self.0.contains_key(id) || is_excused(*id))
        };
        !self.0.is_empty() && self.nodes().all(|node| are_here(node.consensus.status()))
    }

    /// Whether the whole cluster is here, up and caught up, and every store works.
    fn is_settled(&self) -> bool {
        if !self.is_complete() {
            return false;
        }
        let Some(leader) = self.leader() else { return false };
        let Ok(mut known) = leader.view().and_then(|view| view.nodes()) else { return false };
        known.retain(|node| node.state != NodeState::Retired);
        let last = leader.consensus.status().last_log;
        known
            .iter()
            .all(|node| node.state == NodeState::Up && leader.health.is_fresh(node.id, Instant::now()))
            && self.nodes().all(|node| node.consensus.status().applied == last)
    }

    /// Lets the replicas purge, when they stop, what all of them have applied and an export holds. One that is
    /// elsewhere or has failed may need more to catch up.
    fn release_log(&self) {
        let exported = |node: &Shared| Some(node.view().ok()?.exports().ok()?.last()?.to);
        // A replica that knows an export has applied all that is in it.
        if let Some(index) = self.nodes().map(exported).min().flatten()
            && self.is_complete()
        {
            self.nodes().for_each(|node| node.consensus.release_log(index));
        }
    }

    /// Has the voter with the longest log stand for election, if there is no leader.
    fn elect(&self) {
        let voters = self.nodes().filter(|node| node.consensus.status().voters.contains(&node.own.id));
        let best = voters.max_by_key(|node| node.consensus.status().last_log);
        best.into_iter().filter(|_| self.leader().is_none()).for_each(|node| node.consensus.campaign());
    }

    /// Has the leader take its next step, and the nodes that it has not heard from call it.
    fn send_heartbeats(&self) {
        let Some(leader) = self.leader() else { return };
        for (id, member) in &self.0 {
            let is_failing = leader.health.store_error(*id, Instant::now()).is_some();
            if !is_failing && (*id == leader.own.id || !leader.health.is_fresh(*id, Instant::now())) {
                member.pacer.hurry(heartbeat::NAME);
            }
        }
    }

    /// Puts the nodes to sleep. The result resolves when it is time to wake them: a client has
    /// called, the log has grown beyond `log_end`, or a round of polls is due.
    fn sleep(&self, log_end: u64) -> impl Future<Output = ()> + use<> {
        let mut events = vec![sleep(SLEEP_MAX).boxed()];
        for Member { node, pacer } in self.0.values() {
            pacer.set_asleep(true);
            node.health.sleep(Instant::now());
            node.consensus.sleep();
            let mut calls = node.consensus.client_calls();
            events.push(async move { drop(calls.changed().await) }.boxed());
            events.push(node.consensus.logged_beyond(log_end).boxed());
        }
        select_all(events).map(drop)
    }

    /// The workers come last, so that their heartbeats find the leader awake.
    fn wake(&self) {
        for node in self.nodes() {
            node.health.wake(Instant::now());
            node.consensus.wake(self.0.keys().copied());
        }
        self.0.values().for_each(|member| member.pacer.set_asleep(false));
    }
}
