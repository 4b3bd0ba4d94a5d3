//! `CatalogueApi`: the client's interface to the catalogue, in core types only.
//!
//! `transport` implements it over gRPC and `testing` in memory. Shard data goes through
//! `farshore_core::peer::ShardIo` instead.

use crate::error::{Error, Result};
pub use crate::outage::OutageGuard;
use async_trait::async_trait;
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::{
    Migration, PackCommit, PackRecord, RepoChange, RepoRecord, RepoSettings, Revision, SnapshotMarks,
    SnapshotRecord,
};
use farshore_core::id::{
    ChunkId, ClusterId, NodeId, Ordinal, PackId, PackNo, RepoId, SessionId, SnapshotId, StripeId,
};
use farshore_core::limits::CONFIRMATION_WAIT_MS;
use farshore_core::policy::Policy;
use farshore_core::topology::{Name, NodeRecord};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The cluster's members, as seen by one replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Topology {
    /// Cluster id.
    pub cluster: ClusterId,
    /// All known nodes, sorted by id.
    pub nodes: Vec<NodeRecord>,
    /// Leader of the Raft group, if the replica knows one.
    pub leader: Option<NodeId>,
    /// Log index of the answering replica.
    pub applied: u64,
    /// Reachable nodes that are so slow that reads should prefer others.
    pub slow: Vec<NodeId>,
}

impl Topology {
    /// Returns a node's name for display, or its id if the node is unknown.
    pub fn name_of(&self, node: NodeId) -> String {
        self.nodes.iter().find(|n| n.id == node).map_or_else(|| node.to_string(), |n| n.name.to_string())
    }

    /// Like [`Self::name_of`], but the label of the node's store if all nodes are on one machine.
    pub(crate) fn place_of(&self, node: NodeId) -> String {
        let members = || self.nodes.iter().filter(|n| n.state.counts());
        let is_beside_all = |own: &&NodeRecord| {
            let host = own.addr.rsplit_once(':').map(|(host, _)| host);
            members().all(|n| n.addr.rsplit_once(':').map(|(host, _)| host) == host)
        };
        let local = self.nodes.iter().find(|n| n.id == node).filter(is_beside_all);
        local.map_or_else(|| self.name_of(node), |n| n.region.to_string())
    }
}

/// An open write lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenedSession {
    /// Random id chosen by the client, which makes opening idempotent.
    pub id: SessionId,
    /// Log index that opened it.
    pub opened: u64,
}

/// A committed snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SnapshotCommitted {
    /// Catalogue time of the commit, Unix milliseconds.
    pub committed_ms: u64,
    /// Number of its packs that are not fully redundant yet.
    pub under_target: u32,
}

/// One page of a listing of snapshots. `live` bitmaps are left out.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotPage {
    /// Snapshots, sorted by id.
    pub snapshots: Vec<SnapshotRecord>,
    /// Lock, verification and trash state of each snapshot, in the same order.
    pub marks: Vec<SnapshotMarks>,
    /// Whether another page follows after the last id.
    pub more: bool,
}

/// The dates by which a repository's snapshots are ordered and retained.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Dates {
    /// The dates that administrators gave, in Unix milliseconds.
    pub given: BTreeMap<SnapshotId, u64>,
    /// Whether this client may date and rewrite snapshots.
    pub may_revise: bool,
}

impl Dates {
    /// A snapshot's date: the one that it was given, but never after its commit.
    pub fn of(&self, id: SnapshotId, committed_ms: u64) -> u64 {
        self.given.get(&id).map_or(committed_ms, |date_ms| committed_ms.min(*date_ms))
    }
}

/// One page of a listing of packs.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PackPage {
    /// Packs, sorted by number.
    pub packs: Vec<PackRecord>,
    /// Start of the next page; `None` on the last page.
    pub next: Option<PackNo>,
}

/// The location of a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChunkPlace {
    /// The chunk's ordinal.
    pub ordinal: Ordinal,
    /// The pack that contains it.
    pub pack: PackNo,
    /// First byte of the sealed chunk in the pack.
    pub offset: u32,
    /// Length of the sealed chunk.
    pub len: u32,
}

/// Reply to `locate`. `packs` contains every pack that `places` refers to.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Located {
    /// One per requested id, in order; `None` if the catalogue has no such chunk.
    pub places: Vec<Option<ChunkPlace>>,
    /// The referenced packs.
    pub packs: BTreeMap<PackNo, PackRecord>,
}

/// A node in a status report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NodeStatus {
    /// The node's catalogue record.
    pub node: NodeRecord,
    /// Whether it has a vote in the Raft group.
    pub voter: bool,
    /// Whether the current leader has received a heartbeat from it. Self-reported values are 0
    /// until then.
    pub heard: bool,
    /// Bytes of stored shards.
    pub used: u64,
    /// Free disk space in bytes.
    pub free: u64,
    /// Number of stored shards.
    pub shards: u64,
    /// Milliseconds since its last heartbeat, as the leader saw it.
    pub silent_ms: u64,
    /// Milliseconds until it is declared lost; 0 if up or lost.
    pub grace_left_ms: u64,
    /// Milliseconds by which its wall clock is ahead of catalogue time; 0 if the leader does not
    /// know.
    pub clock_offset_ms: i64,
    /// Highest feature level that its binary supports.
    pub feature_level: u32,
    /// Lowest recent heartbeat round-trip time in microseconds; 0 if unknown.
    pub rtt_us: u64,
    /// Disk latency in microseconds per MiB, or per call for smaller calls; 0 if unknown.
    pub disk_us: u64,
    /// Whether it is much slower than its region's other nodes. Reads try it last.
    pub slow: bool,
    /// How often it recently became unreachable and came back.
    pub flaps: u32,
    /// Flap hold-down: milliseconds that it must stay reachable before it counts as up; 0 if none
    /// applies.
    pub held_ms: u64,
}

/// The state of repair.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RepairStatus {
    /// Queued tasks.
    pub queued: u64,
    /// Running tasks.
    pub running: u64,
    /// Shards rebuilt since this leader took over.
    pub rebuilt: u64,
    /// Rebuilt shards that the target node still had, so no data was transferred.
    pub kept: u64,
    /// Failed attempts.
    pub failed: u64,
    /// Error of the last failed attempt.
    pub last_error: String,
    /// Shards reported missing or corrupt since this leader took over.
    pub bad_found: u64,
    /// Cross-region repair traffic since this leader took over, as (from, to, bytes).
    pub links: Vec<(String, String, u64)>,
    /// Cross-region traffic that naive repair would have caused by sending whole shards.
    pub singly_bytes: u64,
    /// Nodes that sent partial parity that does not match their shards.
    pub liars: Vec<NodeId>,
    /// The budget that throttles the queued tasks; empty if none does.
    pub held: String,
    /// Cost of today's shard transfers under this leader, in millionths of the currency unit.
    pub spent_micros: u64,
    /// Bytes of the shards in queued and running tasks.
    pub queued_bytes: u64,
    /// Whether more shards need repair than fit in the queue.
    pub queue_full: bool,
    /// Shards rebuilt within `recent_ms`.
    pub recent_shards: u64,
    /// Bytes rebuilt within `recent_ms`.
    pub recent_bytes: u64,
    /// Length of the throughput window: one minute, or less if repair started more recently.
    pub recent_ms: u64,
    /// Milliseconds since the last failure.
    pub failed_ago_ms: u64,
    /// The first running and queued tasks.
    pub urgent: Vec<UrgentRepair>,
}

impl RepairStatus {
    /// Tasks that are queued or running.
    pub fn pending(&self) -> u64 {
        self.queued.saturating_add(self.running)
    }
}

/// A repair task.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UrgentRepair {
    /// The stripe to repair.
    pub stripe: StripeId,
    /// Index of the shard to rebuild.
    pub index: u32,
    /// Target node.
    pub to: NodeId,
    /// Redundancy margin: good shards beyond the k needed.
    pub spare: i32,
    /// Redundancy margin after the worst-case loss of one region.
    pub spare_after_region: i32,
    /// Whether the task has started.
    pub running: bool,
}

/// A status report for the whole cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterStatus {
    /// Cluster id.
    pub cluster: ClusterId,
    /// The node that answered.
    pub answering: NodeId,
    /// Leader, if one is known.
    pub leader: Option<NodeId>,
    /// Raft term.
    pub term: u64,
    /// Log index of the answering replica.
    pub applied: u64,
    /// Whether no leader confirmed this answer.
    pub stale: bool,
    /// Feature level that the cluster uses.
    pub feature_level: u32,
    /// Epoch of the topology.
    pub epoch: u64,
    /// Status of every node.
    pub nodes: Vec<NodeStatus>,
    /// Repair status.
    pub repair: RepairStatus,
    /// Number of packs in all repositories.
    pub packs: u64,
    /// Degraded packs.
    pub under_target: u64,
    /// Packs with exactly k good shards.
    pub endangered: u64,
    /// Packs with fewer than k good shards.
    pub unreadable: u64,
    /// Whether every pack would survive the loss of any one more region.
    pub survives_region: bool,
    /// Regions whose loss would make data unreadable.
    pub fatal_regions: Vec<String>,
    /// Regions and providers whose loss would make data unreadable although its policy promises
    /// otherwise, or a combination such as "2 regions"; `None` if not computed yet.
    pub promised_fatal: Option<Vec<String>>,
    /// Catalogue time, Unix milliseconds.
    pub catalogue_ms: u64,
    /// Hash of the replica's state.
    pub state_hash: Vec<u8>,
    /// Age of the oldest catalogue change not yet exported, in milliseconds; 0 if there is none.
    pub unexported_ms: u64,
    /// Why the last export failed.
    pub export_error: String,
    /// Shortest time between exports, in milliseconds; 0 if they are turned off.
    pub export_every_ms: u64,
    /// Region migrations in progress.
    pub migrations: Vec<Migration>,
    /// Whether background scrubbing is paused.
    pub scrub_paused: bool,
    /// Jobs whose backups are overdue, most overdue first. Long lists are truncated.
    pub late_jobs: Vec<LateJob>,
    /// Catalogue time of the last drill that an agent passed, Unix milliseconds.
    pub drilled_ms: Option<u64>,
    /// Number of jobs that agents have reported.
    pub jobs: u32,
}

/// Status fields beyond [`ClusterStatus`]. Nodes of an earlier release leave them empty.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StatusDetails {
    /// Providers whose loss would make something unreadable; `None` if that is not known yet.
    pub fatal_providers: Option<Vec<String>>,
    /// The policies of all repositories, each once.
    pub policies: Vec<Policy>,
    /// Nodes that run without a working bucket or shard disk, and why.
    pub store_errors: BTreeMap<NodeId, String>,
    /// Jobs whose last run failed, late or not.
    pub failed_jobs: Vec<LateJob>,
    /// What each node has observed itself. Nodes that did not answer are absent.
    pub facts: BTreeMap<NodeId, NodeFacts>,
}

/// What a node has observed in its store and in its replica.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeFacts {
    /// Milliseconds since its store was listed; `None` for a witness.
    pub listed_ago_ms: Option<u64>,
    /// Every shard was read in full or written within this many milliseconds; `None` if not known.
    pub read_ago_ms: Option<u64>,
    /// Whether the last listing is too old to count as evidence.
    pub listing_overdue: bool,
    /// Shards found missing or corrupt that the catalogue still counts.
    pub missing_shards: u64,
    /// Shards in the store that the catalogue cannot explain.
    pub unexplained_shards: u64,
    /// Bytes of those shards.
    pub unexplained_bytes: u64,
    /// Describes another history of the catalogue, if the stores hold one.
    pub fork: Option<String>,
    /// Milliseconds of clock jumps that locks, the trash and retention do not count yet.
    pub unconfirmed_ms: u64,
    /// Whether the newest catalogue export is spread over too few failure domains.
    pub export_weak: bool,
    /// The period of Object Lock in its bucket in milliseconds, or 0.
    pub lock_period_ms: u64,
    /// All its shards are locked until this time, in Unix milliseconds; `None` if that is not confirmed.
    pub locked_until_ms: Option<u64>,
    /// Why its locks are not extended in time.
    pub lock_problem: Option<String>,
    /// Packs and export parts that the locked stores alone cannot restore. Only one node counts them.
    pub unprotected_stripes: Option<u64>,
    /// When its certificate expires, in Unix milliseconds; `None` from an earlier release.
    pub certificate_ends_ms: Option<u64>,
    /// When the certificate of its CA expires.
    pub authority_ends_ms: Option<u64>,
    /// The clients that have lately shown it a certificate that expires soon, and when that is.
    pub expiring_clients: BTreeMap<String, u64>,
    /// The nodes that send it heartbeats but cannot be called, by name, with the reason.
    pub uncallable: BTreeMap<String, String>,
    /// The version of its program; `None` from an earlier release.
    pub version: Option<String>,
    /// The programs of the clients that have called it since it started.
    pub client_versions: Vec<farshore_proto::wire::ClientVersion>,
    /// What it knows about nodes that send no heartbeats.
    pub outages: Vec<farshore_proto::wire::Outage>,
    /// The newest backups of clients that are in the trash. Only one node lists them.
    pub forgotten: Vec<farshore_proto::wire::ForgottenBackup>,
    /// The message of its store, if that refuses writes although it answers.
    pub refused_writes: Option<String>,
    /// The same for reads.
    pub refused_reads: Option<String>,
    /// The same for deletions.
    pub refused_deletes: Option<String>,
    /// Whether the writes are known to be refused for lack of space.
    pub is_over_quota: bool,
    /// Whether a refusal of writes has just ended. The node's last heartbeat may still report no free space.
    pub has_resumed_writes: bool,
    /// Whether it deletes nothing, because the cluster was recovered within the last day.
    pub is_recently_recovered: bool,
    /// The median rate of the latest large uploads of clients, in bytes a second.
    pub upload_bytes_s: Option<u64>,
    /// Bytes of deleted objects that its bucket still keeps, and bills.
    pub old_version_bytes: u64,
    /// The budget or the space that compaction waits for. Only the leader knows it.
    pub held_compaction: Option<String>,
    /// The bytes of its shards; `None` while its store does not work, or from an earlier release.
    pub used: Option<u64>,
}

impl NodeFacts {
    /// Whether the node cannot delete the copies that it has handed over, and is removed with them.
    pub fn keeps_old_copies(&self) -> bool {
        self.refused_deletes.is_some() || self.is_recently_recovered
    }
}

/// What the nodes found when they looked for the shards of a snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SnapshotProbe {
    /// Packs that lack a shard, including the unreadable ones.
    pub degraded: u32,
    /// Packs with too few shards to be read.
    pub unreadable: u32,
    /// One of the unreadable packs.
    pub unreadable_pack: Option<PackId>,
    /// Nodes that did not answer, or whose store does not work.
    pub failed: Vec<NodeId>,
    /// Nodes whose store works, but lacks shards.
    pub lacking: Vec<NodeId>,
    /// The tags of its label; none if it was forgotten.
    pub tags: Vec<[u8; 8]>,
}

/// An agent job that is overdue or has failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LateJob {
    /// Name of its repository.
    pub repo: String,
    /// Name of the job.
    pub job: String,
    /// How long it is overdue, in milliseconds.
    pub late_ms: u64,
    /// Exit code of its last run, if that failed.
    pub failed: Option<u32>,
}

/// Garbage statistics of a repository. Byte counts are before erasure coding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct GarbageReport {
    /// Number of packs.
    pub packs: u64,
    /// Bytes in all packs.
    pub bytes: u64,
    /// Packs without a live chunk that are not condemned yet.
    pub dead: u64,
    /// Bytes in `dead` packs.
    pub dead_bytes: u64,
    /// Packs condemned and not deleted yet.
    pub condemned: u64,
    /// Bytes in `condemned` packs.
    pub condemned_bytes: u64,
    /// Condemned packs that wait for the end of a session opened before they were condemned.
    pub waiting: u64,
    /// Packs without a live chunk that may belong to an open session.
    pub in_use: u64,
    /// Bytes in `in_use` packs.
    pub in_use_bytes: u64,
    /// Packs that are partly garbage: all of them in a dry run, otherwise those worth compacting.
    pub sparse: u64,
    /// Bytes of garbage in `sparse` packs.
    pub sparse_bytes: u64,
    /// Packs whose erasure scheme differs from the current policy's.
    pub recode: u64,
    /// Bytes in `recode` packs.
    pub recode_bytes: u64,
    /// Open sessions.
    pub sessions: u64,
    /// Snapshots in the trash.
    pub trash: u64,
    /// Packs deleted by this call.
    pub dropped: u64,
    /// Bytes in `dropped` packs.
    pub dropped_bytes: u64,
    /// Whether another call would collect more right away.
    pub more: bool,
    /// Packs compacted by this call.
    pub compacted: u64,
    /// Obsolete shard copies, across all repositories, that nodes have not deleted yet.
    pub unswept: u64,
}

/// The catalogue's operations.
///
/// Requests carry their own ids and are idempotent, so an implementation may retry them. Callers
/// must keep lists within `farshore_core::limits`. Cancel-safe: dropping a call abandons it.
#[async_trait]
pub trait CatalogueApi: Send + Sync {
    /// Returns the cluster's members.
    async fn topology(&self) -> Result<Topology>;
    /// Creates a repository. Succeeds if an identical one exists already.
    async fn create_repository(&self, repo: RepoRecord) -> Result<RepoRecord>;
    /// Finds a repository by name.
    async fn get_repository(&self, name: &Name) -> Result<RepoRecord>;
    /// Opens a write lease under a random id chosen by the caller. `seen` is the applied index of a
    /// topology that the caller received. An id that has ended cannot be reopened.
    async fn open_session(&self, session: SessionId, repo: RepoId, seen: u64) -> Result<OpenedSession>;
    /// Keeps a lease alive.
    async fn renew_session(&self, session: SessionId) -> Result<()>;
    /// Ends a lease.
    async fn close_session(&self, session: SessionId) -> Result<()>;
    /// Looks up at most `LOOKUP_CHUNKS_MAX` chunks for deduplication. Returns one result per id, in
    /// order.
    async fn lookup(&self, session: SessionId, repo: RepoId, ids: &[ChunkId])
    -> Result<Vec<Option<Ordinal>>>;
    /// Like `lookup`, but finds no chunk that cannot be read now, however many nodes are away.
    async fn lookup_readable(
        &self,
        session: SessionId,
        repo: RepoId,
        ids: &[ChunkId],
    ) -> Result<Vec<Option<Ordinal>>> {
        self.lookup(session, repo, ids).await
    }
    /// Atomically records at most `COMMIT_PACKS_MAX` uploaded packs. Returns one result per pack,
    /// in order.
    async fn commit_packs(&self, session: SessionId, packs: Vec<PackCommit>) -> Result<Vec<PackCommitted>>;
    /// Records a snapshot and atomically removes the checkpoint that it replaces, if any.
    async fn commit_snapshot(
        &self,
        session: SessionId,
        snapshot: SnapshotRecord,
        replaces: Option<SnapshotId>,
    ) -> Result<SnapshotCommitted>;
    /// Like `commit_snapshot`, for a snapshot of the past. It needs [`Dates::may_revise`].
    async fn commit_revision(
        &self,
        _session: SessionId,
        _snapshot: SnapshotRecord,
        _replaces: Option<SnapshotId>,
        _revision: Revision,
    ) -> Result<SnapshotCommitted> {
        Err(Error::Invalid("this catalogue cannot date or rewrite snapshots".into()))
    }
    /// Returns the dates of all snapshots that were listed before the call.
    async fn dates(&self, _repo: RepoId) -> Result<Dates> {
        Ok(Dates::default())
    }
    /// Returns those of the snapshots that survive a loss which their successors do not, each with such a
    /// provider or region. Nodes of an earlier release find none.
    async fn check_removal(
        &self,
        _repo: RepoId,
        _snapshots: &[SnapshotId],
    ) -> Result<BTreeMap<SnapshotId, String>> {
        Ok(BTreeMap::new())
    }
    /// Has the nodes look for every shard that a snapshot needs. Returns `None` if they cannot, as in
    /// an earlier release.
    async fn probe_snapshot(&self, _repo: RepoId, _snapshot: SnapshotId) -> Result<Option<SnapshotProbe>> {
        Ok(None)
    }
    /// Lists a page of snapshots with ids above `after`, from the repository or from its trash.
    async fn list_snapshots(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        trash: bool,
    ) -> Result<SnapshotPage>;
    /// Like `list_snapshots`, but may leave out the snapshots of other groups.
    async fn list_group(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        _group: [u8; 16],
    ) -> Result<SnapshotPage> {
        self.list_snapshots(repo, after, false).await
    }
    /// Changes snapshots or settings of a repository. Returns the number of affected snapshots.
    async fn change_repository(&self, repo: RepoId, change: RepoChange) -> Result<u32>;
    /// Returns a repository's settings and the catalogue time in Unix milliseconds.
    async fn settings(&self, repo: RepoId) -> Result<(RepoSettings, u64)>;
    /// Returns catalogue time and its unconfirmed part, or `None` if the cluster does not track it.
    async fn clock(&self) -> Result<Option<farshore_proto::wire::ClockReply>> {
        Ok(None)
    }
    /// Reports a repository's garbage. Unless `dry_run`, first collects what can be collected now.
    async fn collect_garbage(&self, repo: RepoId, dry_run: bool) -> Result<GarbageReport>;
    /// Returns the locations of at most `LOOKUP_CHUNKS_MAX` chunks.
    async fn locate(&self, repo: RepoId, ids: &[ChunkId]) -> Result<Located>;
    /// Lists a page of a repository's packs, starting at `from`.
    async fn list_packs(&self, repo: RepoId, from: PackNo) -> Result<PackPage>;
    /// Has every storage node list its store and compare it with a repository's packs. The result
    /// is empty if `list_packs` already reflects the stores.
    async fn list_stores(&self, _repo: RepoId) -> Result<Vec<(NodeRecord, StoreListing)>> {
        Ok(Vec::new())
    }
    /// Returns the cluster status.
    async fn status(&self) -> Result<ClusterStatus>;
    /// Returns the cluster status with its details.
    async fn detailed_status(&self) -> Result<(ClusterStatus, StatusDetails)> {
        Ok((self.status().await?, StatusDetails::default()))
    }
    /// The nodes whose stores are known to refuse writes.
    async fn unwritable_nodes(&self) -> Result<Vec<NodeId>> {
        Ok(Vec::new())
    }
    /// The same, with the space of the nodes that report it.
    async fn space_of_nodes(&self) -> Result<farshore_proto::wire::UnwritableNodes> {
        Ok(farshore_proto::wire::UnwritableNodes {
            nodes: self.unwritable_nodes().await?.into_iter().map(|node| node.0).collect(),
            ..Default::default()
        })
    }
    /// Makes calls wait for the network for as long as the result lives. `None` if they use no network.
    fn outlast_outages(&self) -> Option<OutageGuard> {
        None
    }
    /// Returns a handle that avoids the node that currently answers, or `None` if no other node is
    /// known. See [`await_confirmation`].
    fn elsewhere(&self) -> Option<Arc<dyn CatalogueApi>> {
        None
    }
}

/// The outcome of listing one node's store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StoreListing {
    /// The store was listed. By pack: a bit for each shard whose file is absent or incomplete.
    Listed(BTreeMap<PackNo, u32>),
    /// The node or its store did not answer, for this reason.
    Failed(String),
}

/// Awaits a second node's answer, for cases where a single, possibly compromised node is not
/// trusted. Returns `None` if no other node can answer: honest nodes can also be unreachable or cut
/// off from the quorum.
pub(crate) async fn await_confirmation<T>(answer: impl Future<Output = Result<T>>) -> Result<Option<T>> {
    match tokio::time::timeout(Duration::from_millis(CONFIRMATION_WAIT_MS), answer).await {
        Err(_) | Ok(Err(Error::Unreachable { .. } | Error::NoQuorum { .. } | Error::Credential(_))) => {
            tracing::warn!("no second node is available to confirm the answer; trusting one node");
            Ok(None)
        }
        Ok(answer) => answer.map(Some),
    }
}
