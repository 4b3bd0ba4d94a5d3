//! The commands that change the catalogue, and their replies. Commands carry their ids, times and
//! random values, so applying one is deterministic.

use super::access::{Right, Role};
use super::audit::Actor;
use super::export::ExportRecord;
use super::job::JobReport;
use super::live_parts::decode_manifest;
use super::quota::{OverQuota, Quota};
use super::record::{
    Condemned, CondemnedPack, Lock, LockMode, Orphan, PackCommit, RepoLock, RepoRecord, SnapshotRecord,
};
use super::upkeep::{StripeRead, Subject, Upkeep};
use crate::erasure::Scheme;
use crate::id::{ChunkId, ClusterId, NodeId, Ordinal, PackId, PackNo, RepoId, SessionId, SnapshotId};
use crate::level::{
    LEVEL_ACCESS, LEVEL_DEPARTURES, LEVEL_DUPLICATES, LEVEL_FIRST, LEVEL_KEYS, LEVEL_LIVE_PARTS,
    LEVEL_MEMBERS, LEVEL_MIGRATE, LEVEL_OPERATIONS, LEVEL_PROVIDERS, LEVEL_RECODE, LEVEL_REWRITE,
};
use crate::policy::Policy;
use crate::retention::Answer;
use crate::topology::{Change, Name, NodeRecord, NodeState, Region};
use crate::units::rfc3339;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Starts the keys of the fleet's settings in the list of members.
pub const FLEET_PREFIX: &str = "fleet/";

/// A command and its origin, as forwarded to the leader.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Asked {
    /// The original caller, preserved across forwarding.
    pub actor: Actor,
    /// The command.
    pub command: Command,
}

/// A Raft log entry: a command, its origin and the leader's timestamp.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Proposal {
    /// Leader's clock in Unix milliseconds; catalogue time becomes the greater of this and what it
    /// was.
    pub time_ms: u64,
    /// The caller, for the audit log.
    pub actor: Actor,
    /// The command.
    pub command: Command,
}

/// A change to the catalogue. Each is idempotent, because a lost reply causes a retry. Stored by position: only
/// append variants.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum Command {
    /// Sets the cluster id. Accepted only as the first command.
    FormCluster { cluster: ClusterId },
    /// Registers a node as up, or updates a known node's address, capacity and labels without
    /// changing its state.
    PutNode { node: NodeRecord },
    /// Changes a node's state, if it is `from` and the transition is legal.
    SetNodeState { node: NodeId, from: NodeState, to: NodeState },
    /// Creates a repository; refused if the name or the id is taken by a different one.
    CreateRepository { repo: RepoRecord },
    /// Opens a session. Idempotent.
    ///
    /// An ended session never reopens, so a delayed call cannot undo a wait for its end. Ended ids
    /// are remembered. Once some have been pruned, a client that has `seen` only an older log index
    /// is refused.
    OpenSession { session: SessionId, repo: RepoId, seen: u64 },
    /// Ends sessions: closed by their client, or expired by the leader.
    EndSessions { sessions: Vec<SessionId> },
    /// Records uploaded packs. Atomic and idempotent.
    CommitPacks { session: SessionId, packs: Vec<PackCommit> },
    /// Records a snapshot whose ordinals are all present or condemned, and revives the condemned
    /// packs that it needs. Atomically removes the checkpoint that it `replaces`. Idempotent.
    /// If its live set is a manifest, changes nothing until all parts are stored.
    CommitSnapshot { session: SessionId, snapshot: SnapshotRecord, replaces: Option<SnapshotId> },
    /// Repair has made shard `index` durable on `node`: compare-and-set on the stripe's generation.
    /// The former holder's copy, if any, becomes condemned.
    PlaceShard { pack: PackNo, generation: u64, index: u8, node: NodeId },
    /// The copy of shard `index` held by `node` is missing or corrupt: it no longer counts. Ignored
    /// unless `node` is its recorded holder.
    ShardBad { pack: PackNo, index: u8, node: NodeId },
    /// Re-evaluates whether packs are degraded. Needed after a node is lost, returns or moves,
    /// because those events rewrite no pack rows.
    Recheck { packs: Vec<PackNo> },
    /// Clears the condemnation of copies that their node has deleted, or that repair wants back.
    /// Repair requests a receipt only afterwards, so it does not matter whether the copies still
    /// exist.
    Swept { copies: Vec<Condemned> },
    /// Marks packs without live chunks, which excludes them from deduplication. Skips packs that
    /// are already condemned, are gone, or may belong to an open session.
    CondemnPacks { packs: Vec<PackNo> },
    /// Revives condemned packs that are needed again.
    RevivePacks { packs: Vec<PackNo> },
    /// Drops packs that a second scan, at log index `looked`, found still dead. Their shards are
    /// then deleted. Skips a pack that was not condemned at the given index, was condemned after
    /// `looked`, or was condemned while a still open session existed.
    DropPacks { packs: Vec<CondemnedPack>, looked: u64 },
    /// Condemns copies on a node that no committed stripe refers to. Skips a copy that is
    /// referenced after all, or for which an open session may hold a receipt.
    CondemnOrphans { node: NodeId, copies: Vec<Orphan> },
    /// An operator's change of a repository or its snapshots.
    ChangeRepository { repo: RepoId, change: RepoChange },
    /// Moves sealed chunks from sparse packs into a new pack. They keep their ordinals. Refused if
    /// any of them has moved since the scan.
    CompactPacks { repo: RepoId, pack: Box<PackCommit>, from: Vec<PackNo> },
    /// Like [`Command::PutNode`], with the incarnation of the node's data directory and its
    /// supported feature level. Refused permanently if the node is known with another incarnation,
    /// because it has lost its state. Also refused if its level is below the cluster's.
    AdmitNode { node: NodeRecord, incarnation: u64, level: u32 },
    /// Replaces the staged changes, if the topology is at `epoch`. Idempotent per `request`.
    StageTopology { request: [u8; 16], epoch: u64, changes: Vec<Change> },
    /// Applies changes atomically, if the topology is at `epoch`. Idempotent per `request`.
    ChangeTopology { request: [u8; 16], epoch: u64, changes: Vec<Change> },
    /// Records a durable catalogue export. A full export condemns the exports that it supersedes.
    RecordExport { export: ExportRecord },
    /// Starts a recovery epoch (era) from `node`'s replica alone, or from an export. Later
    /// acknowledged writes may be lost, so all sessions end and their clients must look up their
    /// chunks again.
    BeginEra { era: u32, node: NodeId },
    /// Raises the feature level, if every node that is neither lost nor retired supports it.
    RaiseLevel { to: u32 },
    /// Drains region `from` into region `to` as far as policies allow, if the topology is at
    /// `epoch`. A `cold` migration blocks client writes. Idempotent per `request`.
    Migrate { request: [u8; 16], epoch: u64, from: Region, to: Region, cold: bool },
    /// Ends the migration of region `from`, if the topology is at `epoch`. Its nodes must be gone,
    /// unless `keep` retains the remaining ones. Idempotent per `request`.
    EndMigration { request: [u8; 16], epoch: u64, from: Region, keep: bool },
    /// Records the verification of stripes that were moved for `subject`. Skips stripes that are
    /// not pending or have changed since. `end` closes the record if none is pending.
    RecordVerified { subject: Subject, stripes: Vec<StripeRead>, end: bool },
    /// Sets the maintenance settings.
    SetUpkeep { upkeep: Upkeep },
    /// Sets a client's role in a repository or in the cluster. Until the first grant every client
    /// has full access. That grant enables access control and makes its caller an administrator.
    Grant { client: Name, repo: Option<RepoId>, role: Role },
    /// Revokes a client's role in a repository, or all its grants. The last administrator cannot be
    /// revoked.
    Revoke { client: Name, repo: Option<RepoId> },
    /// Records an agent's report on a job.
    ReportJob { repo: RepoId, job: Name, report: JobReport },
    /// Stores a part of a live set, after the same checks as for a snapshot's. Its chunks are live
    /// from now on, until the session has ended and no snapshot lists the part. Idempotent.
    CommitLivePart { session: SessionId, repo: RepoId, part: Vec<u8> },
    /// Only advances catalogue time.
    Tick,
    /// Takes back unconfirmed clock jumps, as far as `to_ms`, and re-dates what lies beyond.
    CorrectTime { to_ms: u64 },
    /// Accepts all clock jumps so far, if the operator's time `now_ms` agrees with the catalogue's.
    ConfirmTime { now_ms: u64 },
    /// Replaces the record of how much of its grace period each unreachable node has used.
    RecordGrace { used_ms: BTreeMap<NodeId, u64> },
    /// Makes a repository's policy a default, which follows the topology from these `regions` on.
    UseDefaultPolicy { repo: RepoId, regions: BTreeSet<Region> },
    /// Records that the policy of a repository from before level 10 was the default for some
    /// regions, or with `None` that it was chosen. Ignored if that is known already.
    ClassifyPolicy { repo: RepoId, default_for: Option<BTreeSet<Region>> },
    /// Adapts a default policy to these `regions`, and has packs of another `scheme` re-encoded.
    /// Ignored if the policy was chosen.
    AdaptPolicy { repo: RepoId, policy: Policy, scheme: Scheme, regions: BTreeSet<Region> },
    /// Commits a snapshot of the past, and removes its run's `checkpoint`.
    CommitRevision {
        session: SessionId,
        snapshot: Box<SnapshotRecord>,
        checkpoint: Option<SnapshotId>,
        revision: Revision,
    },
    /// Takes those chunks out of a `pack` that a fully redundant pack holds too.
    DropDuplicates { pack: PackNo },
    /// Sets `entries` in the list of members, where an empty value removes one. With `versions`, the list must
    /// have the first, and gets the second.
    ChangeMembers { versions: Option<(u64, u64)>, entries: BTreeMap<String, String> },
    /// Replaces what a job's machine knows: its health `codes`, the `cause` of its last failure as one word, and
    /// the sealed `details`.
    ReportFindings { repo: RepoId, job: Name, codes: Vec<String>, cause: String, details: Vec<u8> },
}

/// How a snapshot changes a repository's past. Stored by position: only append variants.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum Revision {
    /// A new snapshot that counts by `date_ms`. The one to `forget` moves to the trash in the same step.
    Dated { date_ms: u64, forget: Option<SnapshotId> },
    /// Replaces the description and live set of the snapshot with the same id, if its description has
    /// the `expected` hash.
    InPlace { expected: [u8; 32] },
}

impl Command {
    /// The feature level that this command requires.
    pub fn level(&self) -> u32 {
        let limits_providers = |scheme: Scheme| scheme.provider_spread().is_some();
        match self {
            Command::CommitPacks { packs, .. } if packs.iter().any(|pack| limits_providers(pack.scheme)) => {
                LEVEL_PROVIDERS
            }
            Command::CompactPacks { pack, .. } if limits_providers(pack.scheme) => LEVEL_PROVIDERS,
            Command::CommitSnapshot { snapshot, .. } if decode_manifest(&snapshot.live).is_some() => {
                LEVEL_LIVE_PARTS
            }
            Command::CommitLivePart { .. } => LEVEL_LIVE_PARTS,
            Command::ChangeRepository { change, .. } => match change {
                RepoChange::Answer { .. } => LEVEL_DEPARTURES,
                RepoChange::SetConfig { .. } => LEVEL_LIVE_PARTS,
                RepoChange::SetPolicy { scheme, .. } if limits_providers(*scheme) => LEVEL_PROVIDERS,
                RepoChange::SetPolicy { .. } => LEVEL_RECODE,
                RepoChange::SetKeySlots { .. } | RepoChange::Describe { .. } => LEVEL_KEYS,
                RepoChange::SetQuota { .. } => LEVEL_ACCESS,
                RepoChange::Forget { .. }
                | RepoChange::Undelete { .. }
                | RepoChange::Purge { .. }
                | RepoChange::LockSnapshot { .. }
                | RepoChange::Lock { .. }
                | RepoChange::SetTrash { .. }
                | RepoChange::SetRetention { .. }
                | RepoChange::MarkVerified { .. } => LEVEL_FIRST,
            },
            Command::Migrate { .. }
            | Command::EndMigration { .. }
            | Command::RecordVerified { .. }
            | Command::SetUpkeep { .. } => LEVEL_MIGRATE,
            Command::Grant { .. } | Command::Revoke { .. } | Command::ReportJob { .. } => LEVEL_ACCESS,
            Command::Tick
            | Command::CorrectTime { .. }
            | Command::ConfirmTime { .. }
            | Command::RecordGrace { .. }
            | Command::UseDefaultPolicy { .. }
            | Command::ClassifyPolicy { .. }
            | Command::AdaptPolicy { .. } => LEVEL_OPERATIONS,
            Command::CommitRevision { .. } => LEVEL_REWRITE,
            Command::DropDuplicates { .. } => LEVEL_DUPLICATES,
            Command::ChangeMembers { .. } | Command::ReportFindings { .. } => LEVEL_MEMBERS,
            Command::FormCluster { .. }
            | Command::PutNode { .. }
            | Command::SetNodeState { .. }
            | Command::CreateRepository { .. }
            | Command::OpenSession { .. }
            | Command::EndSessions { .. }
            | Command::CommitPacks { .. }
            | Command::CommitSnapshot { .. }
            | Command::PlaceShard { .. }
            | Command::ShardBad { .. }
            | Command::Recheck { .. }
            | Command::Swept { .. }
            | Command::CondemnPacks { .. }
            | Command::RevivePacks { .. }
            | Command::DropPacks { .. }
            | Command::CondemnOrphans { .. }
            | Command::CompactPacks { .. }
            | Command::AdmitNode { .. }
            | Command::StageTopology { .. }
            | Command::ChangeTopology { .. }
            | Command::RecordExport { .. }
            | Command::BeginEra { .. }
            | Command::RaiseLevel { .. } => LEVEL_FIRST,
        }
    }
}

/// An administrative change to a repository.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum RepoChange {
    /// Moves snapshots to the trash atomically, skipping unknown ones. `bypass` overrides
    /// governance locks.
    Forget { snapshots: Vec<SnapshotId>, bypass: bool },
    /// Restores snapshots from the trash atomically.
    Undelete { snapshots: Vec<SnapshotId> },
    /// Permanently removes snapshots from the trash. Skips those whose trash period has not ended,
    /// unless `early`.
    Purge { snapshots: Vec<SnapshotId>, early: bool },
    /// Locks a snapshot or extends its lock. `bypass` allows shortening a governance lock.
    LockSnapshot { snapshot: SnapshotId, lock: Lock, bypass: bool },
    /// Sets or extends the lock that every snapshot gets at commit. `bypass` allows shortening or
    /// lifting a governance lock.
    Lock { lock: Option<RepoLock>, bypass: bool },
    /// Sets how long forgotten snapshots stay in the trash, milliseconds; `None` for the default.
    SetTrash { trash_ms: Option<u64> },
    /// Sets or clears the automatic retention policy.
    SetRetention { policy: Option<String> },
    /// Records that all data of a snapshot was just read and verified.
    MarkVerified { snapshot: SnapshotId },
    /// Sets the durability policy. `scheme` is its compilation for the current nodes, and packs
    /// with another scheme are re-encoded one by one.
    SetPolicy { policy: Policy, scheme: Scheme },
    /// Replaces the key slots by compare-and-set on `expected` (`RepoRecord::slots_hash`), so
    /// concurrent changes cannot overwrite each other. At least one slot must remain. Idempotent.
    SetKeySlots { expected: [u8; 32], slots: Vec<Vec<u8>> },
    /// Replaces an unlocked snapshot's sealed description and tag hashes by compare-and-set on
    /// `expected` (`SnapshotRecord::sealed_hash`). Its chunks and commit time stay. Idempotent.
    Describe { snapshot: SnapshotId, expected: [u8; 32], sealed: Vec<u8>, tags: Vec<[u8; 8]> },
    /// Sets the repository's quota. The first quota counts the existing packs, and later ones reuse
    /// that count.
    SetQuota { quota: Quota },
    /// Replaces the sealed settings for chunking and packing. Idempotent.
    SetConfig { sealed_config: Vec<u8> },
    /// Answers the question of a departure, unless that has a final answer. Idempotent.
    Answer { snapshot: SnapshotId, answer: Answer },
}

/// Ordinals of one committed pack's chunks, in table order. A chunk that was already known keeps
/// its old ordinal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PackCommitted {
    /// The pack's id.
    pub id: PackId,
    /// The number assigned to the pack.
    pub no: PackNo,
    /// One ordinal per chunk of its table.
    pub ordinals: Vec<Ordinal>,
}

/// Answer to a command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum Reply {
    /// The command took effect, now or earlier.
    Done,
    /// Session open since this log index.
    SessionOpen { opened: u64 },
    /// Packs recorded.
    PacksCommitted { packs: Vec<PackCommitted> },
    /// Snapshot recorded. `under_target` counts its degraded packs, capped at
    /// [`crate::limits::PAGE_ROWS_MAX`].
    SnapshotCommitted { committed_ms: u64, under_target: u32 },
    /// Nothing was changed.
    Refused(Refusal),
    /// This many items changed, and the others were skipped.
    Changed { count: u32 },
    /// The snapshot is not recorded yet: the parts at these positions of its manifest are missing.
    PartsMissing { parts: Vec<u32> },
    /// Refused: the operator's time is too far from `catalogue_ms`.
    TimeDiffers { catalogue_ms: u64 },
    /// Refused: the list of members has another version than the expected one.
    Outdated,
}

impl Reply {
    /// Whether the command was refused, and so is rolled back.
    pub fn is_refusal(&self) -> bool {
        matches!(
            self,
            Reply::Refused(_) | Reply::PartsMissing { .. } | Reply::TimeDiffers { .. } | Reply::Outdated
        )
    }
}

/// Why a command changed nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// The cluster is already bootstrapped.
    #[error("this cluster is already formed")]
    AlreadyFormed,
    /// No such node.
    #[error("no node {0} in this cluster")]
    NoNode(NodeId),
    /// The node is not in the expected state, or may not move to the new one.
    #[error("node {0} is {word}, so this change of state is refused", word = .1.as_str())]
    BadTransition(NodeId, NodeState),
    /// The draining node still holds shards.
    #[error("node {0} still holds shards; wait until it is drained")]
    NotEmpty(NodeId),
    /// The repository name or id is taken.
    #[error("repository {0} already exists")]
    RepoExists(String),
    /// No such repository.
    #[error("no such repository")]
    NoRepo,
    /// The session is unknown or has ended.
    #[error("session {0} has ended; open a new one and send again what is missing")]
    NoSession(SessionId),
    /// Some ordinals are not there; the chunks must be sent again. The list may be cut short.
    #[error("{} chunks of the snapshot are gone and must be sent again", .0.len())]
    ChunksGone(Vec<Ordinal>),
    /// The command is invalid or exceeds a limit. The text gives the cause and the next step.
    #[error("{0}")]
    Malformed(String),
    /// Too few shards are held for the policy's floor.
    #[error("pack {0} is below the write floor: {1}")]
    BelowFloor(PackId, String),
    /// The stripe has changed since the caller read it.
    #[error("stripe is at generation {0}, not the expected one")]
    Stale(u64),
    /// No such pack.
    #[error("no such pack")]
    NoPack,
    /// The node still has to delete an older copy of this shard.
    #[error("an old copy of this shard on the node is condemned and not yet swept")]
    StillCondemned,
    /// The snapshot exists with other contents.
    #[error("snapshot {0} exists with other contents")]
    SnapshotExists(SnapshotId),
    /// The snapshot is locked.
    #[error(
        "snapshot {} is locked in {} mode until {}; {}", .0.short(), .1.as_str(), rfc3339(*.2),
        match .1 {
            LockMode::Governance => "an administrator can forget it, or lift the lock, with --bypass-governance",
            LockMode::Compliance => "nobody can remove or label it before then",
        }
    )]
    Locked(SnapshotId, LockMode, u64),
    /// The existing lock can only be extended.
    #[error("the existing lock in {} mode may be extended only", .0.as_str())]
    LockShortened(LockMode),
    /// The snapshot does not exist, or is on the wrong side of the trash for this command.
    #[error("there is no such snapshot: {0}")]
    NoSnapshot(SnapshotId),
    /// A chunk id that the reply names as unknown.
    #[error("chunk {0} is unknown")]
    NoChunk(ChunkId),
    /// The node's data directory was wiped or replaced.
    #[error("node {0} is known with another data directory; it has to join as a new node, with a new key")]
    Emptied(NodeId),
    /// The topology was changed concurrently.
    #[error(
        "the topology has changed since you looked: it is at epoch {0}; review it with `farshore cluster plan`"
    )]
    StaleTopology(u64),
    /// A node does not support the cluster's feature level.
    #[error(
        "the cluster is at feature level {cluster} and node {node} can do {level}: update its program, or raise \
         `feature_level_max` in its configuration"
    )]
    LevelBehind {
        /// The node.
        node: NodeId,
        /// The highest level that it supports.
        level: u32,
        /// The cluster's level.
        cluster: u32,
    },
    /// A node prevents the feature level from being raised.
    #[error("node {0} can do feature level {1} only, so the cluster cannot go beyond it")]
    LevelHeld(NodeId, u32),
    /// The cluster is below the feature level of the command.
    #[error("this needs feature level {0} and the cluster is at {1}: update all nodes first")]
    LevelNeeded(u32, u32),
    /// A cold migration is under way.
    #[error(
        "nothing is written while region {0} moves to {1}; try again when `farshore cluster migrate` has ended"
    )]
    Frozen(Region, Region),
    /// The key slots were changed concurrently.
    #[error("the keys of the repository have changed since you looked; check `farshore key list` and retry")]
    StaleKeys,
    /// The snapshot's description was changed concurrently.
    #[error("snapshot {0} has been changed since you looked; try again")]
    StaleSnapshot(SnapshotId),
    /// The client lacks the required grant.
    #[error(
        "client {client} may not {what}{of}; {advice}",
        what = .right.phrase(),
        of = .repo.as_ref().map_or_else(String::new, |repo| format!(" in repository {repo}")),
        advice = advise_grant(.client, *.right, .repo.as_ref())
    )]
    NotGranted {
        /// The client.
        client: Name,
        /// The required right.
        right: Right,
        /// The repository, or `None` for the cluster.
        repo: Option<Name>,
    },
    /// The change would remove the last administrator.
    #[error("a cluster keeps at least one administrator: grant admin to another client first")]
    LastAdmin,
    /// Another agent holds the job's lease until this catalogue time.
    #[error("job {0} is running on another machine, whose lease lasts until {time}", time = rfc3339(*.1))]
    JobRuns(Name, u64),
    /// The repository has reached its quota.
    #[error("repository {0} {1}; an administrator can raise its limits with `farshore cluster quota {0}`")]
    OverQuota(Name, OverQuota),
}

/// Names a grant only where one role fits the task and gives little more.
fn advise_grant(client: &Name, right: Right, repo: Option<&Name>) -> String {
    let role = match right {
        Right::Know => return "it has no role there, as after a revocation; ask an administrator".into(),
        Right::Govern | Right::Operate => return "have an administrator do that".into(),
        Right::List => Role::Audit,
        other => other.least_role(),
    };
    let scope = match (repo, role) {
        (None, Role::Audit) => String::new(),
        _ => format!(" --repo {}", repo.map_or("REPOSITORY", Name::as_str)),
    };
    format!("an administrator allows it with `farshore cluster grant {client} {role}{scope}`")
}
