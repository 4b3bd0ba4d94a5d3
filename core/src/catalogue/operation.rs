//! The catalogue commands of feature level 10 and later, and their replies. Unlike [`Command`] and
//! [`Reply`], these types can grow without breaking the programs that use them.
//!
//! To add an operation, append a variant. The compiler then asks for its level, its authorisation,
//! its export and its audit event here. The handler goes in the node's `apply/operations.rs`.
//!
//! [`Command`]: super::Command
//! [`Reply`]: super::Reply

use super::access::{Reach, Right};
use super::command::Refusal;
use super::event::Event;
use super::record::SnapshotRecord;
use crate::erasure::Scheme;
use crate::id::{NodeId, PackNo, RepoId, SessionId, SnapshotId};
use crate::level::{LEVEL_DUPLICATES, LEVEL_MEMBERS, LEVEL_OPERATIONS, LEVEL_REWRITE};
use crate::policy::Policy;
use crate::topology::{Name, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Version byte of a log entry or a forwarded call that holds an [`Operation`].
pub const OPERATION_VERSION: u8 = 2;

/// A change to the catalogue. Each is idempotent, because a lost reply causes a retry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum Operation {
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

use Operation::*;

impl Operation {
    /// The feature level that this operation requires.
    pub fn level(&self) -> u32 {
        match self {
            Tick
            | CorrectTime { .. }
            | ConfirmTime { .. }
            | RecordGrace { .. }
            | UseDefaultPolicy { .. }
            | ClassifyPolicy { .. }
            | AdaptPolicy { .. } => LEVEL_OPERATIONS,
            CommitRevision { .. } => LEVEL_REWRITE,
            DropDuplicates { .. } => LEVEL_DUPLICATES,
            ChangeMembers { .. } | ReportFindings { .. } => LEVEL_MEMBERS,
        }
    }

    /// The right that a client needs. `None` for a decision of the leader, which is never forwarded.
    pub fn required_right(&self) -> Option<(Right, Reach)> {
        match self {
            ConfirmTime { .. } | ChangeMembers { .. } => Some((Right::Operate, Reach::Cluster)),
            UseDefaultPolicy { repo, .. } => Some((Right::Govern, Reach::Repo(*repo))),
            ReportFindings { repo, .. } => Some((Right::Add, Reach::Repo(*repo))),
            CommitRevision { snapshot, .. } => Some((Right::Govern, Reach::Repo(snapshot.repo))),
            Tick
            | CorrectTime { .. }
            | RecordGrace { .. }
            | ClassifyPolicy { .. }
            | AdaptPolicy { .. }
            | DropDuplicates { .. } => None,
        }
    }

    /// Whether this operation alone is worth an export.
    pub fn is_change(&self) -> bool {
        !matches!(self, Tick | RecordGrace { .. })
    }

    /// Whether it is exported at once under `timing.wait_for_export`.
    pub fn is_awaited(&self) -> bool {
        match self {
            CorrectTime { .. }
            | ConfirmTime { .. }
            | UseDefaultPolicy { .. }
            | AdaptPolicy { .. }
            | CommitRevision { .. } => true,
            ChangeMembers { versions, .. } => versions.is_some(),
            Tick
            | RecordGrace { .. }
            | ClassifyPolicy { .. }
            | DropDuplicates { .. }
            | ReportFindings { .. } => false,
        }
    }

    /// Its audit event, if it has one. The text is replicated state, so it must never change.
    pub fn event(&self) -> Option<Event> {
        Some(match self {
            CorrectTime { to_ms } => Event::new("correct-time").with("to_ms", to_ms),
            ConfirmTime { now_ms } => Event::new("confirm-time").with("now_ms", now_ms),
            UseDefaultPolicy { repo, .. } => Event::new("use-default-policy").with("repo", repo),
            AdaptPolicy { repo, policy, scheme, .. } => {
                Event::new("adapt-policy").with("repo", repo).with("survive", policy).with("scheme", scheme)
            }
            CommitRevision { snapshot, revision, .. } => {
                let event = match revision {
                    Revision::Dated { date_ms, forget: None } => {
                        Event::new("date-snapshot").with("date_ms", date_ms)
                    }
                    Revision::Dated { date_ms, forget: Some(id) } => {
                        Event::new("replace-snapshot").with("date_ms", date_ms).with("original", id)
                    }
                    Revision::InPlace { .. } => Event::new("rebundle-snapshot"),
                };
                event.with("repo", &snapshot.repo).with("snapshot", &snapshot.id)
            }
            ChangeMembers { versions, entries } => Event::new("change-members")
                .with("version", &versions.as_ref()?.1)
                .with("entries", &entries.len()),
            Tick
            | RecordGrace { .. }
            | ClassifyPolicy { .. }
            | DropDuplicates { .. }
            | ReportFindings { .. } => return None,
        })
    }
}

/// The answer to an [`Operation`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum OperationReply {
    /// The operation took effect, now or earlier.
    Done,
    /// Refused, for a reason that commands share.
    Refused(Refusal),
    /// Refused: the operator's time is too far from `catalogue_ms`.
    TimeDiffers { catalogue_ms: u64 },
    /// The snapshot was recorded at `committed_ms`, and `under_target` of its packs are degraded.
    SnapshotCommitted { committed_ms: u64, under_target: u32 },
    /// Refused until the `parts` at these positions of the live set's manifest are sent.
    PartsMissing { parts: Vec<u32> },
    /// Refused: the list of members has another version than the expected one.
    Outdated,
}

impl OperationReply {
    /// Whether the operation was refused, and so is rolled back.
    pub fn is_refusal(&self) -> bool {
        match self {
            OperationReply::Done | OperationReply::SnapshotCommitted { .. } => false,
            OperationReply::Refused(_)
            | OperationReply::TimeDiffers { .. }
            | OperationReply::PartsMissing { .. }
            | OperationReply::Outdated => true,
        }
    }
}

/// Starts the keys of the fleet's settings in the list of members.
pub const FLEET_PREFIX: &str = "fleet/";
