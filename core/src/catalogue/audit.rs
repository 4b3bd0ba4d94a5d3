//! The audit log: a hash chain of administrative and destructive operations.
//!
//! The hash of one record is enough to detect any change, removal or reordering up to it. Records
//! have a bounded size: a long snapshot list is stored as its first entries, its length and its
//! hash.

use super::access::Role;
use super::quota::Quota;
use super::record::{Lock, LockMode, RepoLock};
use crate::erasure::Scheme;
use crate::id::{AuditHash, BadId, NodeId, RepoId, SnapshotId, hash_parts};
use crate::limits::AUDIT_SNAPSHOTS_MAX;
use crate::policy::Policy;
use crate::retention::Answer;
use crate::topology::{Change, Name, NodeState, Region};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Version byte in front of a stored record.
pub const AUDIT_VERSION: u8 = 1;

/// The origin of a command, taken from the connection's certificate. Names are validated when
/// decoded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Actor {
    /// A node acting on its own, such as a worker or the leader.
    Node(NodeId),
    /// A client, by the name in its certificate.
    Client(Name),
}

impl fmt::Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Actor::Node(id) => write!(f, "node {id}"),
            Actor::Client(name) => write!(f, "client {name}"),
        }
    }
}

/// An audit event: an operation that was performed or attempted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum Act {
    /// The feature level was raised. This is the first record of every chain.
    RaiseLevel { from: u32, to: u32 },
    /// A repository was created.
    CreateRepository { repo: RepoId, name: Name },
    /// A node joined, or reported a new location or capacity.
    PlaceNode { node: NodeId, name: Name, region: Region, zone: Option<Name>, capacity: u64 },
    /// The leader changed a node's state.
    SetNodeState { node: NodeId, from: NodeState, to: NodeState },
    /// An operator staged changes at this epoch of the topology.
    StageTopology { epoch: u64, changes: Vec<Change> },
    /// An operator applied changes at this epoch, or the leader retired drained nodes.
    ChangeTopology { epoch: u64, changes: Vec<Change> },
    /// A repository, by id and name, or its snapshots were changed.
    ChangeRepository { repo: RepoId, name: Name, act: RepoAct },
    /// The catalogue was recovered from this node's replica alone.
    BeginEra { era: u32, node: NodeId },
    /// An operator started a region migration at this epoch.
    Migrate { epoch: u64, from: Region, to: Region, cold: bool },
    /// A region migration finished, or an operator cancelled it and kept the nodes.
    EndMigration { epoch: u64, from: Region, keep: bool },
    /// An operator changed the maintenance settings.
    SetUpkeep { scrub_paused: bool, links: u32 },
    /// A client was given a role in a repository, or in the cluster.
    Grant { client: Name, repo: Option<Name>, role: Role },
    /// A client lost its role in a repository, or everything it was granted.
    Revoke { client: Name, repo: Option<Name> },
}

impl Act {
    /// The event's name in tables and JSON.
    pub fn as_str(&self) -> &'static str {
        match self {
            Act::RaiseLevel { .. } => "raise-level",
            Act::CreateRepository { .. } => "create-repository",
            Act::PlaceNode { .. } => "place-node",
            Act::SetNodeState { .. } => "set-node-state",
            Act::StageTopology { .. } => "stage-topology",
            Act::ChangeTopology { .. } => "change-topology",
            Act::ChangeRepository { act, .. } => act.as_str(),
            Act::BeginEra { .. } => "begin-era",
            Act::Migrate { .. } => "migrate",
            Act::EndMigration { .. } => "end-migration",
            Act::SetUpkeep { .. } => "set-upkeep",
            Act::Grant { .. } => "grant",
            Act::Revoke { .. } => "revoke",
        }
    }
}

/// An audit event in a repository. See [`super::RepoChange`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum RepoAct {
    /// Snapshots moved to the trash.
    Forget { snapshots: SomeSnapshots, bypass: bool },
    /// Snapshots taken out of the trash.
    Undelete { snapshots: SomeSnapshots },
    /// Snapshots permanently removed.
    Purge { snapshots: SomeSnapshots, early: bool },
    /// A snapshot locked, or its lock changed.
    LockSnapshot { snapshot: SnapshotId, lock: Lock, bypass: bool },
    /// The repository-wide lock was set or lifted.
    Lock { lock: Option<RepoLock>, bypass: bool },
    /// Time in the trash set.
    SetTrash { trash_ms: Option<u64> },
    /// Retention policy set.
    SetRetention { policy: Option<String> },
    /// The durability policy and its scheme were set.
    SetPolicy { policy: Policy, scheme: Scheme },
    /// Key slots were added, removed or rewrapped. Holds the slot counts and list hashes
    /// ([`super::slots_hash`]) before and after.
    SetKeySlots { was: u32, now: u32, before: AuditHash, after: AuditHash },
    /// A snapshot's description changed, for example its tags. Holds the hashes of the sealed
    /// description before and after.
    Describe { snapshot: SnapshotId, before: AuditHash, after: AuditHash },
    /// The quota was set.
    SetQuota { quota: Quota },
    /// The sealed settings were replaced. Holds their hashes before and after.
    SetConfig { before: AuditHash, after: AuditHash },
    /// The question of a departure was answered.
    Answer { snapshot: SnapshotId, answer: Answer },
}

impl RepoAct {
    /// The event's name in tables and JSON.
    fn as_str(&self) -> &'static str {
        match self {
            RepoAct::Forget { .. } => "forget",
            RepoAct::Undelete { .. } => "undelete",
            RepoAct::Purge { .. } => "purge",
            RepoAct::LockSnapshot { .. } => "lock-snapshot",
            RepoAct::Lock { .. } => "lock",
            RepoAct::SetTrash { .. } => "set-trash",
            RepoAct::SetRetention { .. } => "set-retention",
            RepoAct::SetPolicy { .. } => "set-policy",
            RepoAct::SetKeySlots { .. } => "set-key-slots",
            RepoAct::Describe { .. } => "describe",
            RepoAct::SetQuota { .. } => "set-quota",
            RepoAct::SetConfig { .. } => "set-config",
            RepoAct::Answer { .. } => "answer",
        }
    }
}

/// A bounded summary of the snapshots in one command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SomeSnapshots {
    /// The number of snapshots.
    pub count: u32,
    /// The first ids, in command order.
    pub first: Vec<SnapshotId>,
    /// Hash of all ids in command order, against which a full list can be verified.
    pub hash: AuditHash,
}

impl SomeSnapshots {
    /// Summarises a list of snapshots.
    pub fn of(all: &[SnapshotId]) -> Self {
        let bytes: Vec<u8> = all.iter().flat_map(|id| id.as_bytes()).copied().collect();
        SomeSnapshots {
            count: u32::try_from(all.len()).unwrap_or(u32::MAX),
            first: all.iter().take(AUDIT_SNAPSHOTS_MAX).copied().collect(),
            hash: AuditHash(hash_parts(&[b"farshore audited snapshots", &bytes])),
        }
    }
}

/// The result of an audited operation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's sentence names its fields")]
pub enum ActOutcome {
    /// The operation succeeded.
    Done,
    /// This many items changed, and the others were skipped.
    Changed { count: u32 },
    /// Refused: this snapshot is locked until `until_ms`.
    Locked { snapshot: SnapshotId, mode: LockMode, until_ms: u64 },
    /// Refused: the existing lock can only be extended.
    LockKept { mode: LockMode },
    /// Refused: the caller lacks the required grant.
    NotGranted,
}

/// The contents of an audit record.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditEntry {
    /// Number of the record, from 1 without gaps.
    pub seq: u64,
    /// Catalogue time, Unix milliseconds.
    pub time_ms: u64,
    /// Log index of the command.
    pub index: u64,
    /// The caller.
    pub actor: Actor,
    /// The requested operation.
    pub act: Act,
    /// Its result.
    pub outcome: ActOutcome,
}

/// An audit entry with its links in the hash chain.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The entry.
    pub entry: AuditEntry,
    /// Hash of the record before; zeros before the first.
    pub previous: AuditHash,
    /// Hash of this one: over the encoded entry and `previous`.
    pub hash: AuditHash,
}

impl AuditRecord {
    /// Creates the record that follows the one with hash `previous`.
    pub fn behind(previous: AuditHash, entry: AuditEntry) -> Self {
        let hash = hash_of(previous, &encode(&entry));
        AuditRecord { entry, previous, hash }
    }

    /// Reads record `seq` as it is stored: version byte, then postcard.
    pub fn open(seq: u64, stored: &[u8]) -> Result<Self, AuditFault> {
        match stored.split_first() {
            Some((&AUDIT_VERSION, payload)) => match postcard::from_bytes::<Self>(payload) {
                // Only the canonical encoding is valid: no trailing bytes and no overlong numbers.
                Ok(record) if encode(&record) == payload => Ok(record),
                _ if Link::of(payload).is_some() => Err(AuditFault::Newer(seq, AUDIT_VERSION)),
                _ => Err(AuditFault::Unreadable(seq)),
            },
            Some((version, _)) if *version > AUDIT_VERSION => Err(AuditFault::Newer(seq, *version)),
            _ => Err(AuditFault::Unreadable(seq)),
        }
    }

    /// The chain head if this is the last record.
    pub fn head(&self) -> AuditHead {
        AuditHead { seq: self.entry.seq, hash: self.hash }
    }
}

/// The fields that every release can decode, even for an unknown event: the leading numbers and the
/// trailing hashes.
struct Link {
    seq: u64,
    time_ms: u64,
    index: u64,
    previous: AuditHash,
    hash: AuditHash,
}

impl Link {
    /// Returns `None` if the record's hash does not match.
    fn of(payload: &[u8]) -> Option<Self> {
        let (entry, hashes) = payload.split_last_chunk::<{ 2 * AuditHash::LEN }>()?;
        let ((seq, time_ms, index), _) = postcard::take_from_bytes::<(u64, u64, u64)>(entry).ok()?;
        let (previous, hash) = postcard::from_bytes::<(AuditHash, AuditHash)>(hashes).ok()?;
        (hash_of(previous, entry) == hash).then_some(Link { seq, time_ms, index, previous, hash })
    }
}

/// Hashes an encoded entry and its predecessor's hash.
pub(super) fn hash_of(previous: AuditHash, entry: &[u8]) -> AuditHash {
    AuditHash(hash_parts(&[b"farshore audit record", &[AUDIT_VERSION], previous.as_bytes(), entry]))
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("our own types always encode into memory")
}

/// The end of a chain, shown as `SEQ:HASH`. A saved head reveals later tampering with any record up
/// to it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AuditHead {
    /// Number of the last record; 0 if there is none.
    pub seq: u64,
    /// Its hash; zeros if there is none.
    pub hash: AuditHash,
}

impl Default for AuditHead {
    fn default() -> Self {
        AuditHead { seq: 0, hash: AuditHash([0; 32]) }
    }
}

impl fmt::Display for AuditHead {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.seq, self.hash)
    }
}

/// Text that is not of the form `SEQ:HASH`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an audit chain head: write SEQ:HASH, as printed by --verify")]
pub struct BadHead(String);

impl FromStr for AuditHead {
    type Err = BadHead;
    fn from_str(text: &str) -> Result<Self, BadHead> {
        let bad = || BadHead(text.into());
        let (seq, hash) = text.split_once(':').ok_or_else(bad)?;
        let hash = hash.parse().map_err(|_: BadId| bad())?;
        Ok(AuditHead { seq: seq.parse().map_err(|_| bad())?, hash })
    }
}

/// A defect in a chain, reported at the first record that shows it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AuditFault {
    /// A record is missing.
    #[error("record {0} is missing")]
    Missing(u64),
    /// A record's sequence number differs from its key.
    #[error("record {0} contains sequence number {1}")]
    Misplaced(u64, u64),
    /// A record does not decode.
    #[error("record {0} does not decode")]
    Unreadable(u64),
    /// A record has a format or an event that only a later release knows.
    #[error("record {0} (format {1}) was written by a later release: upgrade farshore to read it")]
    Newer(u64, u8),
    /// A record's hash does not match its contents.
    #[error("record {0} was altered: its hash does not match")]
    Altered(u64),
    /// A record does not link to its predecessor.
    #[error("record {0} does not link to the record before it")]
    Unlinked(u64),
    /// A record's time or log index precedes its predecessor's.
    #[error("record {0} is older than the record before it")]
    Backwards(u64),
    /// A record differs from the saved head.
    #[error("record {0} is not the one that was noted: the chain was rewritten")]
    Rewritten(u64),
    /// The chain ends before the saved head.
    #[error("the chain ends with record {end}, before record {noted} that was noted: it was cut")]
    Cut {
        /// The last existing record.
        end: u64,
        /// The record of the saved head.
        noted: u64,
    },
}

/// Verifies a chain from its first record by recomputing every hash.
#[derive(Clone, Copy, Debug, Default)]
pub struct AuditCheck {
    head: AuditHead,
    time_ms: u64,
    index: u64,
    noted: Option<AuditHead>,
}

impl AuditCheck {
    /// Starts a verification that also checks that the chain contains a saved head.
    pub fn through(noted: Option<AuditHead>) -> Self {
        AuditCheck { noted, ..AuditCheck::default() }
    }

    /// Verifies the next record, stored under `seq`. An event that is no [`Act`] is verified as a
    /// link and yields `None`.
    pub fn take(&mut self, seq: u64, stored: &[u8]) -> Result<Option<AuditRecord>, AuditFault> {
        let expected = self.head.seq + 1;
        if seq != expected {
            return Err(AuditFault::Missing(expected));
        }
        let record = match AuditRecord::open(seq, stored) {
            Err(AuditFault::Newer(_, AUDIT_VERSION)) => None,
            opened => Some(opened?),
        };
        let link = stored.get(1..).and_then(Link::of).ok_or(AuditFault::Altered(seq))?;
        if link.seq != seq {
            return Err(AuditFault::Misplaced(seq, link.seq));
        }
        if link.previous != self.head.hash {
            return Err(AuditFault::Unlinked(seq));
        }
        if link.time_ms < self.time_ms || link.index <= self.index {
            return Err(AuditFault::Backwards(seq));
        }
        let head = AuditHead { seq, hash: link.hash };
        if self.noted.is_some_and(|noted| noted.seq == seq && noted != head) {
            return Err(AuditFault::Rewritten(seq));
        }
        (self.head, self.time_ms, self.index) = (head, link.time_ms, link.index);
        Ok(record)
    }

    /// Finishes the verification. `said` is the head that the server reported.
    pub fn end(&self, said: AuditHead) -> Result<AuditHead, AuditFault> {
        let noted = self.noted.unwrap_or_default().seq;
        if said.seq > self.head.seq {
            return Err(AuditFault::Missing(self.head.seq + 1));
        }
        if said.seq == self.head.seq && said != self.head {
            return Err(AuditFault::Rewritten(said.seq));
        }
        if noted > self.head.seq {
            return Err(AuditFault::Cut { end: self.head.seq, noted });
        }
        Ok(self.head)
    }

    /// The last verified record.
    pub fn head(&self) -> AuditHead {
        self.head
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(len: u64) -> Vec<(u64, Vec<u8>)> {
        let mut previous = AuditHash([0; 32]);
        let mut rows = Vec::new();
        for seq in 1..=len {
            let act = match seq % 3 {
                0 => Act::BeginEra { era: 7, node: NodeId(seq) },
                1 => Act::CreateRepository { repo: RepoId([seq as u8; 16]), name: "docs".parse().unwrap() },
                _ => Act::ChangeRepository {
                    repo: RepoId([1; 16]),
                    name: "docs".parse().unwrap(),
                    act: RepoAct::Forget {
                        snapshots: SomeSnapshots::of(&[SnapshotId([seq as u8; 32])]),
                        bypass: false,
                    },
                },
            };
            let actor = Actor::Client("ops".parse().unwrap());
            let time_ms = seq / 2;
            let outcome = ActOutcome::Done;
            let entry = AuditEntry { seq, time_ms, index: seq * 3, actor, act, outcome };
            let record = AuditRecord::behind(previous, entry);
            previous = record.hash;
            rows.push((seq, stored(&record)));
        }
        rows
    }

    fn stored(record: &AuditRecord) -> Vec<u8> {
        postcard::to_vec(&(AUDIT_VERSION, record)).unwrap()
    }

    fn head_of(rows: &[(u64, Vec<u8>)]) -> AuditHead {
        let (seq, last) = rows.last().unwrap();
        AuditRecord::open(*seq, last).unwrap().head()
    }

    fn check(rows: &[(u64, Vec<u8>)], noted: Option<AuditHead>) -> Result<AuditHead, AuditFault> {
        let mut check = AuditCheck::through(noted);
        for (seq, record) in rows {
            check.take(*seq, record)?;
        }
        check.end(check.head())
    }

    #[test]
    fn every_flipped_bit_of_every_record_is_found_at_that_record_or_the_next() {
        let rows = chain(6);
        assert_eq!(check(&rows, None), Ok(head_of(&rows)));
        for at in 0..rows.len() {
            for bit in 0..rows[at].1.len() * 8 {
                let mut bad = rows.clone();
                bad[at].1[bit / 8] ^= 1 << (bit % 8);
                assert!(check(&bad, None).is_err(), "record {} bit {bit}", at + 1);
            }
        }
    }

    #[test]
    fn a_record_removed_swapped_or_put_in_is_found() {
        let rows = chain(6);
        for at in 0..5 {
            let mut removed = rows.clone();
            removed.remove(at);
            assert_eq!(check(&removed, None), Err(AuditFault::Missing(at as u64 + 1)));
            let mut closed = removed.clone();
            closed.iter_mut().zip(1..).for_each(|(row, seq)| row.0 = seq);
            assert!(check(&closed, None).is_err(), "renumbered");
            let mut swapped = rows.clone();
            let a = rows[at].1.clone();
            let b = rows[at + 1].1.clone();
            (swapped[at].1, swapped[at + 1].1) = (b, a);
            assert!(check(&swapped, None).is_err(), "swapped at {at}");
        }
    }

    #[test]
    fn a_record_altered_and_rehashed_is_found_at_the_next() {
        let mut rows = chain(6);
        let record = AuditRecord::open(3, &rows[2].1).unwrap();
        let entry = AuditEntry { actor: Actor::Node(NodeId(1)), ..record.entry };
        rows[2].1 = stored(&AuditRecord::behind(record.previous, entry));
        assert_eq!(check(&rows, None), Err(AuditFault::Unlinked(4)));
    }

    #[test]
    fn a_saved_head_reveals_a_truncated_or_rewritten_chain() {
        let rows = chain(6);
        let noted = head_of(&rows);
        assert_eq!(check(&rows, Some(head_of(&rows[..3]))), Ok(noted));
        assert_eq!(check(&rows[..4], None), Ok(head_of(&rows[..4])), "undetectable without a saved head");
        assert_eq!(check(&rows[..4], Some(noted)), Err(AuditFault::Cut { end: 4, noted: 6 }));
        let mut rewritten = chain(8);
        let mut previous = AuditHash([0; 32]);
        for (seq, row) in &mut rewritten {
            let mut entry = AuditRecord::open(*seq, row).unwrap().entry;
            entry.actor = Actor::Node(NodeId(1));
            let record = AuditRecord::behind(previous, entry);
            (previous, *row) = (record.hash, stored(&record));
        }
        assert!(check(&rewritten, None).is_ok());
        assert_eq!(check(&rewritten, Some(noted)), Err(AuditFault::Rewritten(6)));
        let mut check = AuditCheck::default();
        check.take(1, &rows[0].1).unwrap();
        assert_eq!(check.end(noted), Err(AuditFault::Missing(2)), "fewer records than the server reported");
    }

    #[test]
    fn a_head_is_read_as_it_is_shown() {
        let head = head_of(&chain(3));
        assert_eq!(head.to_string().parse(), Ok(head));
        for bad in ["", "3", "3:", "x:00", ":00", "3:zz"] {
            assert!(bad.parse::<AuditHead>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_record_of_a_later_release_is_told_from_rubbish() {
        let mut row = chain(1).remove(0).1;
        row[0] = AUDIT_VERSION + 1;
        assert_eq!(AuditRecord::open(1, &row), Err(AuditFault::Newer(1, AUDIT_VERSION + 1)));
        row[0] = 0;
        assert_eq!(AuditRecord::open(1, &row), Err(AuditFault::Unreadable(1)));
        assert_eq!(AuditRecord::open(1, &[]), Err(AuditFault::Unreadable(1)));
    }

    /// An unknown event must not make an older release report a broken chain.
    #[test]
    fn a_chain_is_checked_past_acts_of_a_later_release() {
        let mut rows = chain(4);
        let previous = head_of(&rows[..2]).hash;
        let mut entry = encode(&(3u64, 1u64, 9u64, Actor::Node(NodeId(1))));
        entry.extend_from_slice(&[100, 7]);
        let hash = hash_of(previous, &entry);
        rows[2].1 = [&[AUDIT_VERSION], entry.as_slice(), previous.as_bytes(), hash.as_bytes()].concat();
        assert_eq!(AuditRecord::open(3, &rows[2].1), Err(AuditFault::Newer(3, AUDIT_VERSION)));
        let last = AuditRecord::open(4, &rows[3].1).unwrap().entry;
        rows[3].1 = stored(&AuditRecord::behind(hash, last));
        assert_eq!(check(&rows, None), Ok(head_of(&rows)));
        rows[2].1[7] ^= 1;
        assert_eq!(check(&rows, None), Err(AuditFault::Unreadable(3)));
    }

    #[test]
    fn a_record_stays_small_however_long_its_list() {
        let many: Vec<SnapshotId> = (0..1_000u32).map(|n| SnapshotId([n as u8; 32])).collect();
        let some = SomeSnapshots::of(&many);
        assert_eq!((some.count, some.first.len()), (1_000, AUDIT_SNAPSHOTS_MAX));
        assert_ne!(some.hash, SomeSnapshots::of(&many[..999]).hash);
    }
}
