//! Raft consensus for the catalogue: commits commands and serves linearizable reads. Every node has
//! a replica, or reads that of another node in its process. Any node accepts a command and forwards
//! it to the leader.
//!
//! The flow: propose → the leader stamps the time → the log and its high-water mark are synced → a
//! quorum acknowledges → `machine` applies → reply.
//!
//! In this module, "snapshot" means a Raft snapshot of the catalogue, never a backup snapshot.

pub mod force_new_cluster;

pub mod membership;

mod guest;

pub(crate) mod roster;

pub mod voters;

mod callers;
mod divergence;
mod timers;

pub mod calls;

mod admission;

mod pre_vote;

pub mod network;

pub mod messages;

pub mod reachability;

pub mod peer_identity;

pub mod machine;

mod retention;

pub mod snapshot;

pub mod log;

pub mod damage;

pub mod mark;

pub mod era;

pub mod clock;

pub mod types;

pub mod encoding;

#[cfg(test)]
mod tests;

#[cfg(test)]
pub(crate) mod testkit;

pub use calls::ConsensusError;
pub use log::RaftStoreError;

use crate::catalogue::{Catalogue, Counts};
use crate::raft::admission::Admission;
use crate::raft::clock::{StampInputs, TimeKeeper};
use crate::raft::era::{Superseded, era_of};
use crate::raft::log::{LogReader, LogStore};
use crate::raft::machine::Machine;
use crate::raft::network::Network;
use crate::raft::peer_identity::PeerIdentity;
use crate::raft::reachability::{LastContact, Reachability};
use crate::raft::retention::Retention;
use crate::raft::roster::Roster;
use crate::raft::snapshot::{CatalogueSnapshot, Snapshot, SnapshotStream, Transfers, staging_error};
use crate::raft::types::{Entry, Metrics, ScopedRuntime, SnapshotMeta, Types, Vote};
use farshore_core::host::task::Owned;
use farshore_core::host::{Host, Kv};
use farshore_core::id::NodeId;
use farshore_core::limits::{CATALOGUE_CALL_MS, RAFT_SNAPSHOT_STALL_MS, RAFT_UNAPPLIED_ENTRIES_MAX};
use farshore_proto::peers::Peers;
use farshore_proto::status::ApiError;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Config, ServerState, SnapshotPolicy};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

/// A running Raft replica.
type Replica = openraft::Raft<Types, Machine>;

/// Raft timeouts and log retention. The defaults suit regions that are 250 ms apart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftTuning {
    /// Interval of the leader's heartbeats, in milliseconds.
    pub heartbeat_ms: u64,
    /// Minimum election timeout, in milliseconds.
    pub election_min_ms: u64,
    /// Maximum election timeout, in milliseconds.
    pub election_max_ms: u64,
    /// Number of entries after which a snapshot is taken, so that the log before it can be purged.
    pub snapshot_logs: u64,
    /// Number of entries kept behind a snapshot, so that a slightly lagging replica can catch up
    /// from the log. A large catalogue also keeps its recent entries.
    pub keep_logs: u64,
    /// Timeout of a command or a linearizable read, including leader discovery, in milliseconds.
    pub call_ms: u64,
}

impl Default for RaftTuning {
    fn default() -> Self {
        RaftTuning {
            heartbeat_ms: 300,
            election_min_ms: 1_000,
            election_max_ms: 2_000,
            snapshot_logs: 5_000,
            keep_logs: 1_000,
            // The "no quorum" error must reach the caller before the caller's own timeout.
            call_ms: CATALOGUE_CALL_MS * 3 / 4,
        }
    }
}

impl RaftTuning {
    fn config(&self) -> Result<Config, RaftStoreError> {
        let config = Config {
            cluster_name: "farshore".into(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            install_snapshot_timeout: RAFT_SNAPSHOT_STALL_MS,
            max_payload_entries: APPEND_ENTRIES_MAX,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_logs),
            max_in_snapshot_log_to_keep: self.keep_logs,
            enable_pre_vote: Some(true),
            // `pre_vote::run` decides when this replica may first stand for election.
            enable_elect: false,
            enable_leader_restore: Some(false),
            // A follower that resyncs has a shorter log than it acknowledged.
            allow_log_reversion: Some(true),
            ..Config::default()
        };
        config.validate().map_err(|e| RaftStoreError::Start(e.to_string()))
    }
}

/// Maximum number of entries in one append. The log reader limits their total size.
pub(crate) const APPEND_ENTRIES_MAX: u64 = 256;

/// The current leader, as this node sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The current term.
    pub term: u64,
    /// Whether this node is the leader.
    pub own: bool,
}

/// The Raft state of this replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// The current leader and term.
    pub leadership: Leadership,
    /// Index of the last entry of the log.
    pub last_log: u64,
    /// Index of the last entry applied to the catalogue.
    pub applied: u64,
    /// Highest read index that a leader has confirmed to this node since it started.
    pub confirmed: u64,
    /// Replicas that vote.
    pub voters: BTreeSet<NodeId>,
    /// Replicas that follow the log but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// Why the replica has stopped, if it has.
    pub stopped: Option<String>,
}

/// This node's Raft replica. Clones share it.
#[derive(Clone)]
pub struct Consensus {
    inner: Arc<Inner>,
}

struct Inner {
    own: NodeId,
    host: Host,
    replica: Replica,
    /// The node that runs `replica`, if this one is its guest.
    replica_owner: Option<Consensus>,
    roster: Roster,
    catalogue: Catalogue,
    peers: Arc<Peers>,
    identity: PeerIdentity,
    last_contact: LastContact,
    superseded: Superseded,
    /// The leader whose log contradicts this replica's.
    diverged_from: watch::Sender<Option<NodeId>>,
    reachability: Reachability,
    time: TimeKeeper,
    log: LogReader,
    retention: Retention,
    tuning: RaftTuning,
    leadership: watch::Receiver<Leadership>,
    /// Backpressure: limits the proposals in flight on this node.
    admission: Admission,
    confirmed: AtomicU64,
    /// Admits one incoming snapshot at a time.
    receiving: Semaphore,
    is_asleep: AtomicBool,
    /// Whether elections are off because the replica sleeps, or has only just woken.
    is_election_paused: AtomicBool,
    client_calls: watch::Sender<u64>,
    client_versions: std::sync::Mutex<callers::ClientVersions>,
    _watcher: Owned,
}

impl Consensus {
    /// Opens the log and starts the replica. Fails if the log has lost an acknowledged entry or
    /// vote.
    #[cfg(test)]
    pub(crate) async fn start(
        host: &Host,
        own: NodeId,
        catalogue: Catalogue,
        kv: Arc<dyn Kv>,
        peers: Arc<Peers>,
        identity: PeerIdentity,
        tuning: RaftTuning,
    ) -> Result<Self, RaftStoreError> {
        Self::start_with(host, own, catalogue, kv, peers, identity, (tuning, false, Roster::default())).await
    }

    /// Like [`Consensus::start`]. A replica that forgets its leader votes at once, where others wait
    /// for that leader's lease to expire.
    pub(crate) async fn start_with(
        host: &Host,
        own: NodeId,
        catalogue: Catalogue,
        kv: Arc<dyn Kv>,
        peers: Arc<Peers>,
        identity: PeerIdentity,
        (tuning, forgets_leader, roster): (RaftTuning, bool, Roster),
    ) -> Result<Self, RaftStoreError> {
        ScopedRuntime::seed(host.entropy.as_ref());
        let log = LogStore::open(kv, host.disk.clone())
            .await?
            .never_ahead_of(catalogue.clone())
            .forgetting_leader(forgets_leader);
        let voted = log.vote().map(|vote| vote.leader_id);
        let own_last = log.last();
        let election_timeout = Duration::from_millis(tuning.election_max_ms);
        let last_contact = LastContact::default();
        let pause = Duration::from_millis(tuning.heartbeat_ms);
        let superseded = Superseded::default();
        let reachability = Reachability::default();
        let transfers = Transfers::default();
        let network = Network {
            transfers: transfers.clone(),
            peers: peers.clone(),
            identity: identity.clone(),
            last_contact: last_contact.clone(),
            superseded: superseded.clone(),
            reachability: reachability.clone(),
            pause,
            lease: election_timeout,
        };
        let reader = log.reader();
        let retention = Retention::default();
        let machine = Machine::new(catalogue.clone())
            .with_peer_identity(identity.clone())
            .with_retention(retention.clone())
            .with_transfers(transfers.clone());
        let config = Arc::new(tuning.config()?);
        let replica = Replica::new(own.0, config, network.clone(), log, machine).await;
        // openraft reduces our errors to text, so ask the stores whether they found corruption.
        let failed = |why: String| match catalogue.damage().or_else(|| reader.damage()) {
            Some(_) => RaftStoreError::Corrupt(why),
            None => RaftStoreError::Start(why),
        };
        let replica = replica.map_err(|e| failed(e.to_string()))?;
        retention.start(reader.written());
        let metrics = replica.metrics();
        let keep_logs = tuning.keep_logs;
        transfers.set_caught_up_check(move |node| has_caught_up(&metrics.borrow_watched(), node, keep_logs));
        // openraft publishes its metrics only after its first write. Until then they show term 0.
        let has_vote = |now: &Metrics| Some(now.vote.leader_id) >= voted || now.running_state.is_err();
        let loaded = replica.metrics().wait_until(has_vote).await.map(drop);
        loaded.map_err(|e| failed(e.to_string()))?;
        let (send, leadership) = watch::channel(Leadership::default());
        let watching = watch_leadership(own, replica.metrics(), send);
        let candidate = replica.clone();
        let elections = async move {
            pre_vote::run(&candidate, network, own_last, election_timeout).await;
            candidate.runtime_config().elect(true);
            std::future::pending().await
        };
        let watcher = Owned::spawn(async move {
            tokio::select! {
                biased;
                () = watching => {}
                () = elections => {}
            }
        });
        let inner = Inner {
            own,
            host: host.clone(),
            replica,
            replica_owner: None,
            roster,
            catalogue,
            peers,
            identity,
            last_contact,
            superseded,
            diverged_from: watch::Sender::default(),
            reachability,
            time: TimeKeeper::default(),
            log: reader,
            retention,
            tuning,
            leadership,
            admission: Admission::new(),
            confirmed: AtomicU64::new(0),
            receiving: Semaphore::new(1),
            is_asleep: AtomicBool::new(false),
            is_election_paused: AtomicBool::new(false),
            client_calls: watch::Sender::new(0),
            client_versions: Default::default(),
            _watcher: watcher,
        };
        Ok(Consensus { inner: Arc::new(inner) })
    }

    /// Receives a snapshot from the leader named in `vote` and installs it atomically. Returns this
    /// replica's vote; a higher one tells the sender that it was deposed.
    pub(crate) async fn receive_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        parts: SnapshotStream,
    ) -> Result<Vote, ApiError> {
        let own = self.inner.replica.metrics().borrow_watched().vote;
        if own > vote {
            return Ok(own);
        }
        // The sender retries. Two concurrent snapshots would only slow each other down.
        let busy = || ApiError::TooBusy("another Raft snapshot is being received".into());
        let _one = self.inner.receiving.try_acquire().map_err(|_| busy())?;
        let received = parts.stage(&self.inner.catalogue).await?;
        if received.meta().map_err(staging_error)? != meta {
            return Err(ApiError::Invalid("the Raft snapshot does not match its metadata".into()));
        }
        self.check_snapshot_history(&received, vote)?;
        let snapshot = Snapshot { meta, snapshot: CatalogueSnapshot::Received(Box::new(received)) };
        let installed = self.inner.replica.install_full_snapshot(vote, snapshot).await;
        Ok(installed.map_err(|e| ApiError::Internal(e.to_string()))?.vote)
    }

    /// The leader, if one is known.
    pub fn leader(&self) -> Option<NodeId> {
        self.inner.leadership.borrow().leader
    }
    /// The leader, if it was in contact within three election timeouts. A learner holds no
    /// elections, so it would otherwise remember a dead leader forever.
    pub fn living_leader(&self) -> Option<NodeId> {
        self.leader().filter(|leader| self.time_since_contact(*leader) == Some(Duration::ZERO))
    }
    /// Time since the last contact with a node, or `None` if there was none. Up to three election
    /// timeouts count as zero, because voters without a leader are in contact only during
    /// elections.
    pub(crate) fn time_since_contact(&self, node: NodeId) -> Option<Duration> {
        if let Some(owner) = self.inner.replica_owner.as_ref()
            && node != self.inner.own
        {
            return owner.time_since_contact(node);
        }
        let timeout = Duration::from_millis(3 * self.inner.tuning.election_max_ms);
        let is_asleep = self.inner.is_asleep.load(Ordering::Relaxed);
        if node == self.inner.own || is_asleep || self.inner.last_contact.within(node, timeout) {
            return Some(Duration::ZERO);
        }
        self.inner.last_contact.time_since_contact(node)
    }
    /// Whether this node believes that it is the leader. Only [`Consensus::read_index`] confirms
    /// it.
    pub fn is_leader(&self) -> bool {
        self.inner.leadership.borrow().own
    }
    /// Subscribes to leadership changes.
    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }
    /// The identity that this node sends with calls to other replicas, and checks theirs against.
    pub(crate) fn peer_identity(&self) -> &PeerIdentity {
        &self.inner.identity
    }
    /// Records contact with another node.
    pub(crate) fn note_contact(&self, node: NodeId) {
        self.inner.last_contact.note(node);
    }
    /// Records a call that `node` made to this leader. Returns whether the node keeps calling
    /// although calls to it fail.
    pub(crate) fn note_incoming_call(&self, node: NodeId) -> bool {
        self.inner.reachability.note_incoming_call(node)
    }
    /// Whether `node` has called this leader within `span`.
    pub fn has_called(&self, node: NodeId, span: Duration) -> bool {
        self.inner.reachability.has_called(node, span)
    }
    /// Makes this leader yield if it cannot be reached, and returns whether it is yielding.
    ///
    /// It counts as unreachable when most voters have answered it for `long` but have not called
    /// it; `calls` says which ones have. It then hands over to the one with the longest log.
    pub(crate) async fn yield_if_unreachable(&self, long: Duration, calls: impl Fn(NodeId) -> bool) -> bool {
        let reachability = &self.inner.reachability;
        let mut quiet = self.status().voters;
        // More than this many voters can elect a leader without this node.
        let half = quiet.len() / 2;
        quiet.retain(|node| *node != self.inner.own && !calls(*node));
        let timeout = Duration::from_millis(self.inner.tuning.election_max_ms);
        quiet.retain(|node| reachability.answers(*node, long, timeout));
        if quiet.len() <= half || !reachability.may_step_down() {
            return false;
        }
        let matched = self.inner.replica.metrics().borrow_watched().replication.clone().unwrap_or_default();
        let Some(next) = quiet.iter().max_by_key(|node| matched.get(&node.0)) else { return false };
        tracing::warn!(
            "most voters cannot reach this leader, so it steps down; check its firewall and advertised address"
        );
        reachability.note_step_down(3 * timeout);
        self.inner.replica.trigger().transfer_leader(next.0).await.is_ok()
    }
    /// Records another node's wall clock, in Unix milliseconds. 0 means unknown.
    pub(crate) fn note_clock(&self, node: NodeId, clock_ms: u64) {
        if clock_ms > 0 {
            self.inner.time.record(node, clock_ms, Instant::now());
        }
    }
    /// How far a node's wall clock is ahead of `time` ([`Consensus::time_ms`]), in milliseconds.
    /// `None` if the node has not reported its clock.
    pub(crate) fn clock_offset_ms(&self, node: NodeId, time: u64) -> Option<i64> {
        if node == self.inner.own {
            return Some(i64::try_from(self.inner.host.clock.now_ms()).ok()?.saturating_sub_unsigned(time));
        }
        self.inner.time.offset_ms(node, time, Instant::now())
    }
    /// The catalogue time that a command would get now, in Unix milliseconds. `None` while too few
    /// clocks are known.
    pub(crate) fn time_ms(&self) -> Option<u64> {
        self.clock_ms().map(|stamp| stamp.max(self.inner.catalogue.time_ms()))
    }
    /// The voters' time, with which entries are stamped. It may be behind catalogue time.
    pub(crate) fn clock_ms(&self) -> Option<u64> {
        self.ask_clocks(TimeKeeper::stamp)
    }
    /// The time that the clocks of a majority of the voters have not passed, if so many are known.
    pub(crate) fn clock_ceiling_ms(&self) -> Option<u64> {
        self.ask_clocks(TimeKeeper::ceiling)
    }
    fn ask_clocks(&self, ask: impl Fn(&TimeKeeper, &StampInputs) -> Option<u64>) -> Option<u64> {
        let reached_ms = self.inner.catalogue.time_ms();
        let voters = self.status().voters;
        let own = (self.inner.own, self.inner.host.clock.now_ms());
        ask(&self.inner.time, &StampInputs { own, voters: &voters, reached_ms, now: Instant::now() })
    }
    /// Whether a snapshot is being received. Until it is installed, the local catalogue is stale.
    pub(crate) fn is_receiving_snapshot(&self) -> bool {
        self.inner.replica_owner.as_ref().unwrap_or(self).inner.receiving.available_permits() == 0
    }
    /// The era of this replica's log, or `None` if it has neither a vote nor an entry.
    pub(crate) fn era(&self) -> Option<u32> {
        let metrics = self.inner.replica.metrics();
        let metrics = metrics.borrow_watched();
        let term = metrics.vote.leader_id.term.max(self.inner.log.voted());
        (term > 0 || metrics.last_log_index.is_some()).then(|| era_of(term))
    }
    /// Whether the recovery that began this era is less than `span_ms` ago.
    ///
    /// This uses catalogue time, since the local wall clock may be far ahead. If the clock of the
    /// recovering node was far ahead, the span has to elapse while this process runs.
    pub fn was_recovered_within(&self, span_ms: u64) -> bool {
        let passed = self.inner.time.extrapolate(self.inner.catalogue.time_ms(), Instant::now());
        let era = self.era().unwrap_or(0);
        let now_ms = self.time_ms().unwrap_or(0).max(passed);
        // The era's number stays in the future when a wrong clock is corrected.
        let recorded = || self.inner.catalogue.view().and_then(|view| view.recovered_ms(era)).ok().flatten();
        era::is_recent(era, now_ms, span_ms)
            && recorded().is_none_or(|at_ms| now_ms < at_ms.saturating_add(span_ms))
    }
    /// Rejects a message from another era. A message from a later era also stops this replica.
    pub(crate) fn check_era(&self, theirs: Option<u32>) -> Result<(), ApiError> {
        era::check(self.era(), theirs, &self.inner.superseded)
    }
    /// Stops this replica if the answer to one of its calls names a later era.
    pub(crate) fn note_era_error(&self, answer: &ApiError) {
        if let (ApiError::LeftBehind(theirs), Some(own)) = (answer, self.era()) {
            self.inner.superseded.observe(own, *theirs);
        }
    }
    /// One page of log entries starting at `from`, or `None` if that entry was purged.
    pub(crate) fn entries(&self, from: u64) -> Result<Option<Vec<Entry>>, RaftStoreError> {
        let entries = self.inner.log.page(from)?;
        let reaches = entries.first().is_none_or(|first| first.log_id.index == from);
        Ok((reaches && self.inner.log.first() <= from).then_some(entries))
    }
    /// Triggers log compaction if the log has grown by more than `bytes`. openraft itself counts
    /// entries and ignores their size. The last [`RaftTuning::keep_logs`] entries stay.
    pub(crate) async fn compact_log_beyond(&self, bytes: u64) {
        if !self.is_guest() && self.inner.log.has_grown(bytes) {
            // This fails only if the replica has stopped, which `stopped` reports.
            let _ = self.inner.replica.trigger().snapshot().await;
        }
    }
    /// The bytes of recent entries that the log keeps for a catalogue with these rows. 0 if the
    /// catalogue is small.
    pub(crate) fn log_budget(&self, counts: &Counts) -> u64 {
        self.inner.retention.budget(counts)
    }
    /// Treats the catalogue as large, with this [`Consensus::log_budget`].
    #[cfg(test)]
    pub(crate) fn raise_log_budget(&self, bytes: u64) {
        self.inner.retention.raise_budget(bytes);
    }
    /// Backpressure for appends: waits while many committed entries are not applied, because
    /// they are read into memory together. The wait is too short to cause an election.
    pub(crate) async fn wait_for_apply(&self) {
        let wanted = self.inner.log.committed().saturating_sub(RAFT_UNAPPLIED_ENTRIES_MAX);
        if self.inner.catalogue.applied() < wanted {
            let deadline = Instant::now() + Duration::from_millis(self.inner.tuning.election_min_ms / 2);
            // The append proceeds either way, and reports a replica that has stopped.
            let _ = self.applied_at_least(wanted, deadline).await;
        }
    }
    /// openraft's handle, for the Raft RPC service.
    pub(crate) fn replica(&self) -> &Replica {
        &self.inner.replica
    }
    /// The catalogue that this replica applies its log to.
    pub fn catalogue(&self) -> &Catalogue {
        &self.inner.catalogue
    }

    /// The current Raft state of this replica.
    pub fn status(&self) -> ReplicaStatus {
        let metrics = self.inner.replica.metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        ReplicaStatus {
            leadership: leadership_of(self.inner.own, &metrics),
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: metrics.last_applied.map_or(0, |id| id.index),
            confirmed: self.inner.confirmed.load(Ordering::Relaxed),
            voters: members.voter_ids().map(NodeId).collect(),
            learners: members.non_write_voter_ids().map(NodeId).collect(),
            stopped: metrics.running_state.as_ref().err().map(ToString::to_string),
        }
    }

    /// Waits until the replica has stopped permanently and returns the reason: a corrupt or failed
    /// store, a later era, or [`Consensus::shutdown`].
    ///
    /// The catalogue is watched separately, because snapshot rows are staged outside openraft.
    pub(crate) async fn stopped(&self) -> String {
        let mut metrics = self.inner.replica.metrics();
        tokio::select! {
            biased;
            stopped = metrics.wait_until(|m| m.running_state.is_err()) => match stopped {
                Ok(now) => now.running_state.as_ref().err().map_or_else(String::new, ToString::to_string),
                Err(_) => "shut down".into(),
            },
            why = self.inner.catalogue.failed() => why,
            why = self.inner.catalogue.damaged() => why,
            why = self.inner.superseded.wait() => why,
            why = self.diverged() => why,
        }
    }

    /// The first corruption found in this replica's catalogue or log, if any.
    pub(crate) fn damage(&self) -> Option<String> {
        self.inner.catalogue.damage().or_else(|| self.inner.log.damage())
    }

    /// Lets [`Self::shutdown`] purge the log up to an entry that all replicas have applied.
    pub(crate) fn release_log(&self, index: u64) {
        self.inner.retention.release(index);
    }

    /// Stops the replica. Everything it has acknowledged is already durable.
    pub(crate) async fn shutdown(&self) {
        if self.is_guest() {
            return;
        }
        if let Err(e) = self.inner.replica.try_shutdown().await {
            tracing::error!(error = %e, "shut down Raft");
        } else if let Some(index) = self.inner.retention.purge_at_stop()
            && let Err(error) = self.inner.log.purge_stopped(index).await
        {
            tracing::warn!(%error, "cannot purge the Raft log");
        }
    }
}

fn leadership_of(own: NodeId, metrics: &Metrics) -> Leadership {
    let running = metrics.running_state.is_ok();
    Leadership {
        leader: metrics.current_leader.filter(|_| running).map(NodeId),
        term: metrics.current_term,
        own: running && metrics.state == ServerState::Leader && metrics.current_leader == Some(own.0),
    }
}

/// Whether a replica no longer needs the entries that the next purge removes. True for a replica
/// that this node does not replicate to.
fn has_caught_up(metrics: &Metrics, node: NodeId, keep_logs: u64) -> bool {
    let Some(matched) = metrics.replication.as_ref().and_then(|replication| replication.get(&node.0)) else {
        return true;
    };
    let tip = metrics.last_log_index.unwrap_or(0);
    matched.is_some_and(|matched| matched.index + keep_logs >= tip)
}

async fn watch_leadership(
    own: NodeId,
    mut metrics: WatchReceiverOf<Types, Metrics>,
    send: watch::Sender<Leadership>,
) {
    loop {
        let (now, stopped) = {
            let metrics = metrics.borrow_and_update();
            (leadership_of(own, &metrics), metrics.running_state.clone().err())
        };
        send.send_if_modified(|was| std::mem::replace(was, now) != now);
        if let Some(why) = stopped {
            if !matches!(why, openraft::errors::Fatal::Stopped) {
                tracing::error!(error = %why, "catalogue replica has stopped; this node no longer votes");
            }
            return;
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
