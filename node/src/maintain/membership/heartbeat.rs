//! The heartbeat worker. It sends this node's heartbeat to the leader, updates peer addresses and
//! truncates the Raft log. On the leader it also runs the failure detector and proposes its
//! decisions.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::membership::default_policy::DefaultPolicies;
use crate::maintain::membership::failure_detector::{FailureDetector, Known, Load};
use crate::maintain::membership::feature_level::{grant_admins, lift_silent_nodes, raise_feature_level};
use crate::maintain::membership::retire::{finish_migrations, retire_drained};
use crate::maintain::membership::slow_nodes::{Latency, RoundTrips, TimerDelays};
use crate::maintain::membership::store_poll::StorePoll;
use crate::maintain::membership::timekeeping::{keep_time, record_grace};
use crate::maintain::scrub::suspects::Reports;
use crate::raft::membership::MembershipError;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::Reply;
use farshore_core::id::NodeId;
use farshore_core::level::LEVEL_FLOOR;
use farshore_core::limits::{NODES_MAX, ONE_WAY_MS, RAFT_LOG_BYTES_MAX};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::channel;
use farshore_proto::convert::raft::Heartbeat;
use farshore_proto::status::ApiError;
use farshore_proto::wire::HeartbeatRequest as WireBeat;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Without a leader, the node alternates between the catalogue's addresses and the configured ones.
/// Each set is tried for this many heartbeats, which is long enough for an election.
const ADDRESS_SWITCH_BEATS: u32 = 8;

/// The worker's name.
pub(crate) const NAME: &str = "pulse";

/// The worker that sends one heartbeat per step.
pub(crate) struct HeartbeatWorker {
    ctx: Arc<NodeContext>,
    health: FailureDetector,
    reports: Arc<Reports>,
    /// The term in which this node leads, if it does.
    leading: Option<u64>,
    /// The node that accepted the last heartbeat while no leader was known. A joining node has no
    /// log to learn the leader from.
    last_contact: Option<NodeId>,
    /// Consecutive heartbeats without a leader.
    leaderless: u32,
    /// Catalogue addresses under which no leader was elected. The configured addresses replace them
    /// until the catalogue changes. That also holds for a leader elected this way, because only
    /// then can the catalogue learn the new addresses.
    doubted: Doubted,
    /// Round-trip times of recent heartbeats.
    round_trips: RoundTrips,
    delays: TimerDelays,
    /// The leader's `suspect_after`, or zero until it has replied.
    leader_timeout: Duration,
    /// The outstanding query for free disk space.
    disk: Pending<Result<u64, WorkFailed>>,
    /// Why the bucket or shard disk does not work; empty while it does.
    store_error: String,
    /// The last answer, unless the store has failed since.
    free: Option<u64>,
    store_poll: StorePoll,
    policies: DefaultPolicies,
}

/// A call that may never return. At most one is outstanding, so that a hung disk does not use up
/// one thread after another.
struct Pending<T>(Option<BoxFuture<'static, T>>);

impl<T> Pending<T> {
    /// Waits up to `time` for the outstanding call, starting it with `ask` if there is none.
    async fn within(&mut self, time: Duration, ask: impl FnOnce() -> BoxFuture<'static, T>) -> Option<T> {
        let asked = self.0.get_or_insert_with(ask);
        let answer = tokio::time::timeout(time, asked).await.ok()?;
        self.0 = None;
        Some(answer)
    }
}

type Doubted = BTreeMap<NodeId, String>;

impl HeartbeatWorker {
    pub(crate) fn new(ctx: Arc<NodeContext>, health: FailureDetector, reports: Arc<Reports>) -> Self {
        // A local disk is checked at every heartbeat, which is free.
        let every = if ctx.store.is_in_bucket() { ctx.timing.store_poll } else { None };
        let mut store_poll = StorePoll::every(every.unwrap_or_default());
        if ctx.store.is_attached() {
            // The start has just checked it.
            store_poll.start_check(Instant::now());
        }
        HeartbeatWorker {
            ctx,
            health,
            reports,
            leading: None,
            last_contact: None,
            leaderless: 0,
            doubted: Doubted::new(),
            round_trips: RoundTrips::default(),
            delays: TimerDelays::default(),
            leader_timeout: Duration::ZERO,
            disk: Pending(None),
            free: None,
            store_error: String::new(),
            store_poll,
            policies: DefaultPolicies::default(),
        }
    }

    /// The configured interval, shortened to fit three heartbeats into the leader's timeout.
    fn interval(&self) -> Duration {
        let own = self.ctx.timing.heartbeat;
        if self.leader_timeout.is_zero() { own } else { own.min(self.leader_timeout / 3) }
    }

    async fn load(&mut self) -> Result<Load, WorkFailed> {
        // The check of a detached store is free, and the first after that is always due.
        let is_due = !self.ctx.store.is_attached()
            || !self.ctx.store.standing().permits_writes()
            || self.store_poll.start_check(Instant::now())
            || (self.store_error.is_empty() && self.ctx.store.needs_probe());
        if !is_due && !self.store_error.is_empty() && self.disk.0.is_none() {
            return Err(WorkFailed(self.store_error.clone()));
        }
        let ask = || -> BoxFuture<'static, Result<u64, WorkFailed>> {
            let ctx = self.ctx.clone();
            Box::pin(async move {
                if is_due {
                    ctx.store.check_up().await?;
                }
                // This asks a bucket only if a request to it has failed since the last check.
                let free = ctx.host.disk.room().await?;
                Ok(if ctx.store.refused().writes.is_some() { 0 } else { free })
            })
        };
        // A leader with a hung disk must keep detecting the failures of other nodes.
        let free =
            match self.free.filter(|_| self.ctx.host.disk.queue().is_some_and(|queue| queue.may_be_late())) {
                // The check stays outstanding, and fails by itself if it makes no progress.
                Some(last) => self.disk.within(self.interval() / 4, ask).await.or(Some(Ok(last))),
                None => self.disk.within(self.ctx.timing.suspect_after, ask).await,
            };
        self.free = free.as_ref().and_then(|free| free.as_ref().ok().copied());
        *self.ctx.store.free.lock().expect("lock poisoned") = self.free;
        self.store_error = match &free {
            Some(Ok(_)) => String::new(),
            Some(Err(error)) => error.to_string(),
            // The last error is more informative than a timeout.
            None if !self.store_error.is_empty() => std::mem::take(&mut self.store_error),
            None if self.ctx.store.is_in_bucket() => "its bucket does not answer".into(),
            None => "the disk of the shards does not answer".into(),
        };
        self.store_poll.record(self.store_error.is_empty(), Instant::now());
        let free = free.unwrap_or_else(|| Err(WorkFailed(self.store_error.clone())))?;
        let stats = self.ctx.store.stats();
        let bad_found = self.reports.bad_found();
        let leader = self.ctx.consensus.leader();
        let rtt = if leader == Some(self.ctx.own.id) {
            Some(Duration::ZERO)
        } else {
            leader.and_then(|leader| self.round_trips.quickest(leader))
        };
        let rtt = rtt.max(self.delays.usual_pause());
        let pace = Latency { rtt, disk: self.ctx.store.disk_latency() };
        Ok(Load { used: stats.used, free, shards: stats.shards, bad_found, pace })
    }

    /// Does the leader's membership work, if this node leads. It records its own heartbeat first,
    /// so that it never suspects itself.
    async fn lead(&mut self, load: Option<Load>, view: &View) -> Result<(), WorkFailed> {
        let now = Instant::now();
        let term = self.ctx.leading();
        if term != self.leading {
            self.leading = term;
            if let Some(term) = term {
                tracing::info!(term, "this node leads");
                self.health.begin(term, now);
            }
        }
        if term.is_none() || view.cluster().is_none() {
            return Ok(());
        }
        if let Some(load) = load {
            let incarnation = self.ctx.consensus.peer_identity().incarnation();
            let level = self.ctx.level;
            self.health.record_heartbeat(self.ctx.own.clone(), incarnation, level, load, now);
        } else {
            self.health.record_store_error(self.ctx.own.id, &self.store_error, now);
        }
        // If followers replicate but their heartbeats do not arrive, this leader may be the
        // unreachable one.
        let long = self.ctx.timing.down_after.max(Duration::from_millis(ONE_WAY_MS));
        let calls = |node| {
            let silent = self.health.of(node, NodeState::Up, now).silent;
            silent < long || self.ctx.consensus.has_called(node, long)
        };
        if self.ctx.consensus.yield_if_unreachable(long, calls).await {
            return Ok(());
        }
        let intent = view.intent()?;
        let nodes = view.nodes()?;
        let incarnations = view.incarnations()?;
        let levels = view.node_levels()?;
        let known = Known { nodes, incarnations, levels, leaving: intent.leaving.clone() };
        let pausing = self.delays.usual_pause().map(|_| self.ctx.own.id);
        self.ctx.peer_health.set_reported_slow(self.health.slow_beside(&known.nodes, pausing));
        self.health.resume_grace(&known.nodes, &view.grace_used_ms()?);
        self.health.extend_grace(&known.nodes, now);
        for command in self.health.decide(&known, now) {
            tracing::info!(?command, "proposing a membership change");
            // A refused command must not block the following ones.
            let reply = self.ctx.consensus.propose_leading(command).await?;
            if let Reply::Refused(refusal) = reply {
                tracing::warn!(%refusal, "membership change refused");
            }
        }
        lift_silent_nodes(&self.ctx, &self.health).await?;
        raise_feature_level(&self.ctx).await?;
        if self.ctx.view()?.level() >= LEVEL_FLOOR {
            grant_admins(&self.ctx).await?;
            retire_drained(&self.ctx, view, &intent).await?;
            finish_migrations(&self.ctx, view, &intent).await?;
            self.policies.follow_topology(&self.ctx).await?;
            keep_time(&self.ctx).await?;
            record_grace(&self.ctx, &self.health, now).await?;
        }
        // Adds replicas for joining nodes and replaces lost voters, one step per heartbeat.
        match self.ctx.consensus.reconcile(&self.ctx.view()?.nodes()?).await {
            Ok(_) | Err(MembershipError::Later(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends the heartbeat to the leader or, while none is known, to any node that accepts it.
    async fn beat(&mut self, load: Option<Load>) -> Result<(), WorkFailed> {
        let own = self.ctx.own.id;
        let leader = self.ctx.consensus.living_leader();
        // Without a load the heartbeat has no incarnation, and a new node would be admitted without
        // one.
        let may_call = load.is_some() || self.ctx.consensus.peer_identity().known(own).is_some();
        if leader == Some(own) || !may_call {
            return Ok(());
        }
        if let Some(node) = leader.or(self.last_contact) {
            let sent = self.send(node, load).await;
            if sent.is_err() {
                self.last_contact = None;
            }
            return sent.map_err(WorkFailed::from);
        }
        let others: Vec<NodeId> = self.ctx.peers.known().into_iter().filter(|n| *n != own).collect();
        let mut last = WorkFailed("no other node is known".into());
        for node in others {
            match self.send(node, load).await {
                Ok(()) => {
                    self.last_contact = Some(node);
                    return Ok(());
                }
                Err(error) => last = error.into(),
            }
        }
        Err(last)
    }

    async fn send(&mut self, to: NodeId, load: Option<Load>) -> Result<(), ApiError> {
        let channel = self.ctx.peers.channel(to);
        let channel =
            channel.ok_or_else(|| ApiError::Unreachable(format!("no address is known for node {to}")))?;
        let identity = self.ctx.consensus.peer_identity();
        // A heartbeat without an incarnation gets a reply but does not keep the node up.
        let incarnation = load.map_or(0, |_| identity.incarnation());
        let Load { used, free, shards, bad_found, pace } = load.unwrap_or_default();
        let (rtt_us, disk_us) = pace.to_micros();
        let era = self.ctx.consensus.era();
        let own = self.ctx.own.clone();
        let beat = Heartbeat {
            node: own,
            used,
            free,
            shards,
            bad_found,
            incarnation,
            level: self.ctx.level,
            era,
            clock_ms: self.ctx.host.clock.now_ms(),
            rtt_us,
            disk_us,
        };
        let beat = WireBeat { store_error: self.store_error.clone(), ..beat.into() };
        let begun = Instant::now();
        let mut client = channel::raft(channel);
        // Time out early enough to retry once before the leader suspects this node.
        let own = self.ctx.timing.suspect_after;
        let noticed = if self.leader_timeout.is_zero() { own } else { own.min(self.leader_timeout) };
        match tokio::time::timeout(noticed / 2, client.heartbeat(identity.stamp(to, beat))).await {
            Ok(answer) => {
                let answer = answer.map_err(ApiError::from_status);
                let answer = answer.inspect_err(|error| self.ctx.consensus.note_era_error(error));
                let answer = answer?.into_inner();
                if let Some(leader) = answer.leader {
                    // A joining node may not know the leader's address: its configuration can be
                    // out of date.
                    let leader = NodeRecord::try_from(leader)?;
                    self.ctx.peers.set(leader.id, &leader.addr);
                    return Err(ApiError::NoQuorum(format!("node {to} does not lead, {} does", leader.name)));
                }
                self.round_trips.note(to, begun.elapsed());
                self.leader_timeout = Duration::from_millis(answer.suspect_after_ms);
                self.ctx
                    .peer_health
                    .set_reported_slow(answer.slow.iter().take(NODES_MAX).copied().map(NodeId));
                identity.check_own_incarnation(answer.incarnation);
                let cluster = answer.feature_level;
                let own = self.ctx.level;
                if cluster > own {
                    identity.fence(CatalogueError::Level { cluster, own }.to_string());
                }
                if answer.retired {
                    identity.retire();
                }
                Ok(())
            }
            Err(_) => {
                // The heartbeat may have arrived. On a link too slow for the reply, the node still
                // counts as up.
                self.round_trips.note(to, begun.elapsed());
                Err(ApiError::Unreachable(format!("node {to} did not answer the heartbeat in time")))
            }
        }
    }
}

/// Updates the peer addresses from the catalogue, except for those in `doubted`. If most nodes
/// changed address while they were down, there is no leader to update the catalogue, and only the
/// configuration has the new addresses.
fn update_addresses(ctx: &NodeContext, view: &View, doubted: &Doubted) -> Result<(), CatalogueError> {
    let nodes = view.nodes()?;
    for node in nodes.iter().filter(|n| n.id != ctx.own.id) {
        let is_doubted = doubted.get(&node.id) == Some(&node.addr);
        let seed = ctx.seeds.iter().find(|seed| is_doubted && seed.id == node.id);
        ctx.peers.set(node.id, seed.map_or(&node.addr, |seed| &seed.addr));
    }
    if ctx.consensus.is_guest() {
        ctx.consensus.peer_identity().learn(view)?;
    }
    ctx.consensus.peer_identity().leave_if_retired();
    Ok(())
}

#[async_trait]
impl Worker for HeartbeatWorker {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        self.ctx.consensus.compact_log_beyond(RAFT_LOG_BYTES_MAX).await;
        let view = self.ctx.view()?;
        let led = self.ctx.consensus.living_leader().is_some();
        self.leaderless = if led { 0 } else { self.leaderless.saturating_add(1) };
        if self.leaderless == ADDRESS_SWITCH_BEATS {
            self.leaderless = 0;
            let known = || view.nodes().map(|nodes| nodes.into_iter().map(|n| (n.id, n.addr)).collect());
            self.doubted = if self.doubted.is_empty() { known()? } else { Doubted::new() };
        }
        update_addresses(&self.ctx, &view, &self.doubted)?;
        // A node without a working disk counts as unreachable, so its shards are rebuilt as for a
        // lost node. They count again when the disk returns, unlike shards reported bad one by one.
        // The node still sends heartbeats, or the leader would conclude that it cannot be reached
        // itself.
        let load = self.load().await;
        self.beat(load.as_ref().ok().copied()).await?;
        self.lead(load.as_ref().ok().copied(), &view).await?;
        load?;
        Ok(Pace::Idle)
    }

    /// Heartbeats do not back off after failures: missing ones get the node declared lost.
    fn pause_max(&self) -> Duration {
        self.interval()
    }

    fn may_sleep(&self) -> bool {
        true
    }

    async fn wait(&mut self) {
        let due = Instant::now() + self.interval();
        tokio::time::sleep_until(due).await;
        self.delays.record(due.elapsed());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hung shard disk must not stop the leader's failure detection.
    #[tokio::test(start_paused = true)]
    async fn a_hung_call_is_started_once_and_times_out() {
        let (answer, coming) = tokio::sync::oneshot::channel::<u8>();
        let mut pending = Pending(None);
        let ask = || -> BoxFuture<'static, u8> { Box::pin(async { coming.await.unwrap() }) };
        let again = || -> BoxFuture<'static, u8> { unreachable!("it was asked already") };
        let second = Duration::from_secs(1);
        assert_eq!(pending.within(second, ask).await, None);
        assert_eq!(pending.within(second, again).await, None);
        answer.send(7).unwrap();
        assert_eq!(pending.within(second, again).await, Some(7));
        assert_eq!(pending.within(second, || Box::pin(async { 8 })).await, Some(8));
    }
}
