//! The schema: tables, their keys and their values. This module does no I/O.
//!
//! Every stored key starts with a 4-byte big-endian generation, so that an image can be staged
//! beside the live rows (`image.rs`). The exception is the root row, which names the live
//! generation.

use super::clock::Clock;
use super::ordinals::{Ordinals, Segment};
use farshore_core::catalogue::{
    AuditRecord, ChunkRecord, EventRecord, ExportRecord, Grants, JobRecord, Migration, PackRecord, QuotaUse,
    Recoding, RepoRecord, RepoSettings, SessionRecord, SnapshotMarks, SnapshotRecord, Subject, Upkeep,
    Verification, VerifiedStripe,
};
use farshore_core::host::kv::Table;
use farshore_core::id::{
    ChunkId, ClusterId, ExportId, LivePartId, NodeId, Ordinal, PackId, PackNo, RepoId, SessionId, ShardId,
    SnapshotId, StripeId, sum_parts,
};
use farshore_core::level::{
    LEVEL_ACCESS, LEVEL_AUDIT, LEVEL_DUPLICATES, LEVEL_FIRST, LEVEL_LIVE_PARTS, LEVEL_MEMBERS, LEVEL_MIGRATE,
    LEVEL_OPERATIONS, LEVEL_RECODE, LEVEL_REWRITE,
};
use farshore_core::policy::Policy;
use farshore_core::topology::{Intent, NodeRecord, Region};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::{BTreeMap, BTreeSet};

/// Identifies one copy of the catalogue in the store. The root row names the live one.
pub(crate) type Generation = u32;

/// Key prefix reserved for the root row.
pub(crate) const ROOT: Generation = Generation::MAX;

/// A kind of row: its table, key and value.
pub(crate) trait Rows {
    /// Number of the table.
    const TABLE: Table;
    /// Current row version. `migrate.rs` decodes this and all earlier versions.
    const VERSION: u8 = 1;
    /// Lowest cluster feature level at which these rows may be written.
    const LEVEL: u32 = LEVEL_FIRST;
    /// The key type.
    type Key: Key;
    /// The value type.
    type Value: Serialize + DeserializeOwned;
}

macro_rules! tables {
    ($($(#[$doc:meta])* $name:ident = $table:literal, $key:ty => $value:ty $(, since $level:ident)?;)*) => {
        $(
            $(#[$doc])*
            pub(crate) struct $name;
            impl Rows for $name {
                const TABLE: Table = $table;
                $(const LEVEL: u32 = $level;)?
                type Key = $key;
                type Value = $value;
            }
        )*
    };
}

tables! {
    /// Names the live generation; lies outside any generation.
    Root = 1, RootKey => Generation;
    /// The state hash and the applied index. Excluded from the state hash.
    Heads = 1, HeadKey => Head;
    /// Cluster-wide singleton values.
    States = 1, StateKey => State;
    /// Opaque Raft metadata. Included in images, excluded from the state hash.
    Notes = 1, NoteKey => Vec<u8>;
    /// Nodes.
    Nodes = 2, NodeId => NodeRecord;
    /// Repositories.
    Repos = 3, RepoId => RepoRecord;
    /// Repository ids by unique name.
    RepoNames = 4, NameKey => RepoId;
    /// Open sessions; an ended one has no row.
    Sessions = 5, SessionId => SessionRecord;
    /// Packs by number.
    Packs = 6, PackNo => PackRecord;
    /// Pack numbers by content id.
    PackIds = 7, (RepoId, PackId) => PackNo;
    /// Pack numbers by stripe id.
    Stripes = 8, StripeId => PackNo;
    /// Chunks.
    Chunks = 9, (RepoId, ChunkId) => ChunkRecord;
    /// Next ordinal of each repository; survives the packs, since ordinals are never reused.
    NextOrdinals = 10, RepoId => Ordinal;
    /// Packs of a repository by their first ordinal.
    OrdinalPacks = 11, (RepoId, Ordinal) => PackNo;
    /// Snapshots without their live sets.
    Snapshots = 12, (RepoId, SnapshotId) => SnapshotRecord;
    /// Which shards of a pack a node holds, as a bit per index.
    Holders = 13, (NodeId, PackNo) => u32;
    /// Packs known to be degraded.
    UnderTargets = 14, PackNo => UnderTarget;
    /// Copies that their node should delete.
    Condemneds = 15, (NodeId, ShardId) => ();
    /// Live sets of snapshots, including those in the trash. Stored separately so that listings do
    /// not load them. A large one is a manifest of [`LiveParts`].
    LiveSets = 32, (RepoId, SnapshotId) => Vec<u8>;
    /// Chunks of a pack in table order, including those now stored in another pack.
    PackChunks = 33, PackNo => Vec<ChunkId>;
    /// Ordinals of the chunks stored in a pack. No row: exactly the range allocated at commit.
    PackOrdinals = 34, PackNo => Ordinals;
    /// Packs without a live chunk, and the log index of their condemnation.
    CondemnedPacks = 35, (RepoId, PackNo) => u64;
    /// Which ordinals are absent or condemned, 65,536 to a row. No row: none is.
    Segments = 36, (RepoId, Ordinal) => Segment;
    /// Snapshots in the trash, without their live sets.
    Trash = 37, (RepoId, SnapshotId) => SnapshotRecord;
    /// Locks and timestamps of snapshots, including those in the trash. No row: defaults.
    Marks = 38, (RepoId, SnapshotId) => SnapshotMarks;
    /// Repository settings. No row: defaults.
    Settings = 39, RepoId => RepoSettings;
    /// Ended sessions and the log index at which each ended. They cannot be reopened.
    Ended = 40, SessionId => u64;
    /// Exports of the catalogue that are not condemned.
    Exports = 41, ExportKey => ExportRecord;
    /// Audit records by sequence number. The row count is the number of the chain's head.
    Audits = 42, AuditKey => AuditRecord, since LEVEL_AUDIT;
    /// The audit records of operations, in the same chain.
    Events = 42, AuditKey => EventRecord, since LEVEL_OPERATIONS;
    /// Highest feature level that each node supports.
    NodeLevels = 43, NodeId => u32;
    /// The topology that operators have requested.
    Intents = 44, IntentKey => Intent;
    /// The random id that each node's data directory received at creation.
    Incarnations = 45, NodeId => u64;
    /// Policy changes for which packs may still need re-encoding. No row: the policy never changed.
    Recodings = 46, RepoId => Recoding, since LEVEL_RECODE;
    /// Region migrations in progress, by source region.
    Migrations = 47, NameKey => Migration, since LEVEL_MIGRATE;
    /// Packs that were moved or re-encoded for a subject and await verification.
    Moveds = 48, (Subject, PackNo) => (), since LEVEL_MIGRATE;
    /// Results of verifying moved stripes, numbered from 1.
    Verifications = 49, VerificationKey => Verification, since LEVEL_MIGRATE;
    /// The stripes of a verification.
    VerifiedStripes = 50, (VerificationKey, PackNo) => VerifiedStripe, since LEVEL_MIGRATE;
    /// Maintenance settings and traffic limits. No row: no limits.
    Upkeeps = 51, IntentKey => Upkeep, since LEVEL_MIGRATE;
    /// Grants by client. No rows: every client is an administrator.
    Clients = 52, NameKey => Grants, since LEVEL_ACCESS;
    /// Job status reported by agents.
    Jobs = 53, JobKey => JobRecord, since LEVEL_ACCESS;
    /// Quotas and usage by repository. No row: unlimited, and usage is not tracked. A machine's always is.
    Quotas = 54, RepoId => QuotaUse, since LEVEL_ACCESS;
    /// Parts of live sets. Snapshots share equal ones.
    LiveParts = 55, (RepoId, LivePartId) => Vec<u8>, since LEVEL_LIVE_PARTS;
    /// How often manifests and sessions refer to each part. A part goes with its last reference.
    LivePartRefs = 56, (RepoId, LivePartId) => u64, since LEVEL_LIVE_PARTS;
    /// Parts that an open session has sent, and that none of its snapshots has adopted yet.
    SessionParts = 57, (SessionId, LivePartId) => RepoId, since LEVEL_LIVE_PARTS;
    /// The clock's unconfirmed jumps. No row: there are none.
    Clocks = 58, IntentKey => Clock, since LEVEL_OPERATIONS;
    /// Milliseconds of its grace period that each unreachable node has used.
    Graces = 59, IntentKey => BTreeMap<NodeId, u64>, since LEVEL_OPERATIONS;
    /// Where each repository's policy comes from. No row: the leader has yet to classify it.
    PolicySources = 60, RepoId => PolicySource, since LEVEL_OPERATIONS;
    /// The dates that administrators gave to snapshots, including those in the trash. No row: the commit.
    Dates = 61, (RepoId, SnapshotId) => u64, since LEVEL_REWRITE;
    /// The locations of a chunk after that in [`Chunks`], in the order of their upload.
    Duplicates = 62, (RepoId, ChunkId) => Vec<ChunkRecord>, since LEVEL_DUPLICATES;
    /// The entries of the list of members.
    Members = 63, NameKey => String, since LEVEL_MEMBERS;
    /// The version and the size of that list. No row: it is empty.
    MemberHeads = 64, IntentKey => MemberHead, since LEVEL_MEMBERS;
    /// What the machine of a job has reported. No row: nothing is wrong there, or it has not said.
    Findings = 65, JobKey => JobFindings, since LEVEL_MEMBERS;
    /// The sealed details of that report, and the job's last runs.
    JobDetails = 66, JobKey => Vec<u8>, since LEVEL_MEMBERS;
    /// The last snapshot of a repository that was committed as looking encrypted. It may be gone.
    LastEncrypted = 67, RepoId => SnapshotId, since LEVEL_MEMBERS;
    /// When the client of a repository's name first got a role in it, in catalogue time.
    Admissions = 68, RepoId => u64, since LEVEL_MEMBERS;
}

/// Every table of the catalogue, ascending. Tables 16 to 31 belong to the Raft log.
pub(crate) const TABLES: [Table; 52] = [
    1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44,
    45, 46, 47, 48, 49, 50, 51, 52, 53, 54, 55, 56, 57, 58, 59, 60, 61, 62, 63, 64, 65, 66, 67, 68,
];

/// Where a repository's durability policy comes from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) enum PolicySource {
    /// An operator chose it, and only an operator changes it.
    Chosen,
    /// It follows the topology. It began as `initial`, and was last adapted to `regions`.
    Default { initial: Policy, regions: BTreeSet<Region> },
}

/// The state of the list of members.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberHead {
    pub version: u64,
    /// The checksum of the change that has made this version, by which its retry is recognised.
    pub last_change: [u8; 16],
    pub bytes: u64,
}

/// The part of a machine's report that nodes can read.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct JobFindings {
    pub codes: Vec<String>,
    pub cause: String,
}

/// The state hash and the log index it applies to.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Head {
    /// See [`StateHash`].
    pub hash: StateHash,
    /// Log index of the last entry applied; 0 before the first.
    pub applied: u64,
}

/// The wrapping sum of the first 16 bytes of each hashed row's BLAKE3 hash. It is independent of
/// the order of changes and is updated in constant time. Replicas at the same applied index have
/// the same hash.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct StateHash(pub [u8; 16]);

impl std::fmt::Display for StateHash {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&farshore_core::id::hex(&self.0))
    }
}

impl StateHash {
    /// Adds a row's hash.
    pub(crate) fn plus(self, row: StateHash) -> Self {
        StateHash(u128::from_le_bytes(self.0).wrapping_add(u128::from_le_bytes(row.0)).to_le_bytes())
    }
    /// Subtracts a row's hash.
    pub(crate) fn minus(self, row: StateHash) -> Self {
        StateHash(u128::from_le_bytes(self.0).wrapping_sub(u128::from_le_bytes(row.0)).to_le_bytes())
    }
    /// The hash of one row. `key` excludes the generation prefix.
    pub(crate) fn of_row(table: Table, key: &[u8], version: u8, payload: &[u8]) -> Self {
        StateHash(sum_parts(&[b"farshore catalogue row", &[table], key, &[version], payload]))
    }
}

/// Whether the state hash covers this row. It excludes the head, which stores the hash, and Raft
/// metadata.
pub(crate) fn is_hashed(table: Table, key: &[u8]) -> bool {
    table != States::TABLE || key == STATE_TAG
}

/// Cluster-wide singleton values.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct State {
    /// Set once, at bootstrap.
    pub cluster: Option<ClusterId>,
    /// The cluster's feature level. Never decreases.
    pub level: u32,
    /// Catalogue time. It runs backwards only when an unconfirmed jump is corrected.
    pub time_ms: u64,
    /// Number of the next pack.
    pub next_pack: PackNo,
    /// Bytes of all packs before coding.
    pub pack_bytes: u64,
    /// Highest end index among the sessions pruned from [`Ended`].
    pub ended_forgotten: u64,
    /// Exact row count of every table except table 1.
    pub rows: BTreeMap<Table, u64>,
}

impl Default for State {
    fn default() -> Self {
        State {
            cluster: None,
            level: LEVEL_FIRST,
            time_ms: 0,
            next_pack: PackNo(0),
            pack_bytes: 0,
            ended_forgotten: 0,
            rows: BTreeMap::new(),
        }
    }
}

impl State {
    /// Number of rows in a table.
    pub(crate) fn rows_of(&self, table: Table) -> u64 {
        self.rows.get(&table).copied().unwrap_or(0)
    }
}

/// A degraded pack, with its ordinal range to test whether a snapshot references it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct UnderTarget {
    pub repo: RepoId,
    /// First ordinal of its chunks.
    pub first_ordinal: Ordinal,
    /// Number of chunks.
    pub chunks: u32,
}

/// Key of the Raft metadata stored with the state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum NoteKey {
    /// Last applied log id.
    Applied,
    /// Last applied membership.
    Membership,
}

/// A row key. Its encoding preserves key order.
pub(crate) trait Key: Sized {
    /// Appends the key.
    fn write(&self, to: &mut Vec<u8>);
    /// Decodes exactly what `write` produces; anything else gives `None`.
    fn read(bytes: &[u8]) -> Option<Self>;
}

/// A fixed-length key, usable as part of a composite key.
pub(crate) trait FixedKey: Key {
    /// Length in bytes.
    const LEN: usize;
}

macro_rules! byte_keys {
    ($($id:ident),*) => {
        $(
            impl Key for $id {
                fn write(&self, to: &mut Vec<u8>) {
                    to.extend_from_slice(self.as_bytes());
                }
                fn read(bytes: &[u8]) -> Option<Self> {
                    $id::from_slice(bytes).ok()
                }
            }
            impl FixedKey for $id {
                const LEN: usize = $id::LEN;
            }
        )*
    };
}
byte_keys!(ExportId, LivePartId, ChunkId, PackId, StripeId, RepoId, SessionId, SnapshotId);

macro_rules! number_keys {
    ($($id:ident),*) => {
        $(
            impl Key for $id {
                fn write(&self, to: &mut Vec<u8>) {
                    to.extend_from_slice(&self.0.to_be_bytes());
                }
                fn read(bytes: &[u8]) -> Option<Self> {
                    bytes.try_into().ok().map(|b| $id(u64::from_be_bytes(b)))
                }
            }
            impl FixedKey for $id {
                const LEN: usize = 8;
            }
        )*
    };
}
number_keys!(NodeId, PackNo, Ordinal, AuditKey, VerificationKey);

impl Key for ShardId {
    fn write(&self, to: &mut Vec<u8>) {
        self.stripe.write(to);
        to.push(self.index);
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (index, stripe) = bytes.split_last()?;
        Some(ShardId { stripe: StripeId::read(stripe)?, index: *index })
    }
}
impl FixedKey for ShardId {
    const LEN: usize = StripeId::LEN + 1;
}

impl<A: FixedKey, B: FixedKey> Key for (A, B) {
    fn write(&self, to: &mut Vec<u8>) {
        self.0.write(to);
        self.1.write(to);
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (a, b) = bytes.split_at_checked(A::LEN)?;
        Some((A::read(a)?, B::read(b)?))
    }
}
impl<A: FixedKey, B: FixedKey> FixedKey for (A, B) {
    const LEN: usize = A::LEN + B::LEN;
}

/// Key of [`Exports`], ordered oldest first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ExportKey {
    /// Last log index in the export.
    pub to: u64,
    pub id: ExportId,
}

impl Key for ExportKey {
    fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(&self.to.to_be_bytes());
        self.id.write(to);
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (to, id) = bytes.split_first_chunk::<8>()?;
        Some(ExportKey { to: u64::from_be_bytes(*to), id: ExportId::read(id)? })
    }
}

/// Key of [`Verifications`]: the number of a record, from 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct VerificationKey(pub u64);

/// A tag byte and 16 id bytes. A node id is padded with trailing zeros.
impl Key for Subject {
    fn write(&self, to: &mut Vec<u8>) {
        match self {
            Subject::Node(node) => {
                to.push(0);
                node.write(to);
                to.extend_from_slice(&[0; 8]);
            }
            Subject::Repository(repo) => {
                to.push(1);
                repo.write(to);
            }
        }
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first()? {
            (0, rest) if rest.get(8..)? == [0; 8] => NodeId::read(&rest[..8]).map(Subject::Node),
            (1, rest) => RepoId::read(rest).map(Subject::Repository),
            _ => None,
        }
    }
}
impl FixedKey for Subject {
    const LEN: usize = 17;
}

/// Key of [`Audits`]: the number of a record, from 1.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct AuditKey(pub u64);

/// Key of [`RepoNames`], [`Migrations`] and [`Clients`]: a validated name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct NameKey(pub String);

impl Key for NameKey {
    fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(self.0.as_bytes());
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        std::str::from_utf8(bytes).ok().map(|text| NameKey(text.into()))
    }
}

/// Key of [`Jobs`], ordered by repository and then name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct JobKey {
    pub repo: RepoId,
    pub name: String,
}

impl Key for JobKey {
    fn write(&self, to: &mut Vec<u8>) {
        self.repo.write(to);
        to.extend_from_slice(self.name.as_bytes());
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (repo, name) = bytes.split_at_checked(RepoId::LEN)?;
        Some(JobKey { repo: RepoId::read(repo)?, name: std::str::from_utf8(name).ok()?.into() })
    }
}

const HEAD_TAG: &[u8] = &[0];
const STATE_TAG: &[u8] = &[1];
const APPLIED_TAG: &[u8] = &[2];
const MEMBERSHIP_TAG: &[u8] = &[3];

macro_rules! tag_keys {
    ($($(#[$doc:meta])* $name:ident = $tag:expr;)*) => {
        $(
            $(#[$doc])*
            pub(crate) struct $name;
            impl Key for $name {
                fn write(&self, to: &mut Vec<u8>) {
                    to.extend_from_slice($tag);
                }
                fn read(bytes: &[u8]) -> Option<Self> {
                    (bytes == $tag).then_some($name)
                }
            }
        )*
    };
}
tag_keys! {
    /// Key of [`Root`]: empty after the [`ROOT`] prefix.
    RootKey = b"";
    /// Key of [`Heads`].
    HeadKey = HEAD_TAG;
    /// Key of [`States`].
    StateKey = STATE_TAG;
    /// Key of [`Intents`] and of the other tables with one row.
    IntentKey = HEAD_TAG;
}

impl Key for NoteKey {
    fn write(&self, to: &mut Vec<u8>) {
        to.extend_from_slice(match self {
            NoteKey::Applied => APPLIED_TAG,
            NoteKey::Membership => MEMBERSHIP_TAG,
        });
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        match bytes {
            APPLIED_TAG => Some(NoteKey::Applied),
            MEMBERSHIP_TAG => Some(NoteKey::Membership),
            _ => None,
        }
    }
}

/// Encodes a key.
pub(crate) fn key_bytes(key: &impl Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    key.write(&mut bytes);
    bytes
}

/// Prefixes a key with its generation.
pub(crate) fn stored_key(generation: Generation, key: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(4 + key.len());
    bytes.extend_from_slice(&generation.to_be_bytes());
    bytes.extend_from_slice(key);
    bytes
}

/// Keys `from <= key < to` of one table and generation. An empty `to` means the end.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub from: Vec<u8>,
    pub to: Vec<u8>,
}

impl Span {
    /// Every key.
    pub(crate) fn all() -> Self {
        Span { from: Vec::new(), to: Vec::new() }
    }
    /// `key` and all above it.
    pub(crate) fn from(key: &impl Key) -> Self {
        Span { from: key_bytes(key), to: Vec::new() }
    }
    /// Keys above `key`, or all keys for `None`. Correct only if no key is a prefix of another.
    pub(crate) fn after(key: Option<&impl Key>) -> Self {
        key.map_or_else(Span::all, |key| Span { from: just_after(key), to: Vec::new() })
    }
    /// All keys that start with `prefix`.
    pub(crate) fn within(prefix: &impl Key) -> Self {
        let from = key_bytes(prefix);
        let to = prefix_end(&from);
        Span { from, to }
    }
    /// Those keys of this span that are `key` or above it.
    pub(crate) fn starting(mut self, key: &impl Key) -> Self {
        self.from = self.from.max(key_bytes(key));
        self
    }
    /// Those keys of this span that are `key` or below it.
    pub(crate) fn up_to(mut self, key: &impl Key) -> Self {
        self.to = just_after(key);
        self
    }
    /// Those keys of this span that are above `key`.
    pub(crate) fn beyond(mut self, key: &impl Key) -> Self {
        self.from = self.from.max(just_after(key));
        self
    }
}

fn just_after(key: &impl Key) -> Vec<u8> {
    let mut bytes = key_bytes(key);
    bytes.push(0);
    bytes
}

/// The smallest key above all keys that start with `prefix`; empty if there is none.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(byte) = end.pop() {
        if byte < u8::MAX {
            end.push(byte + 1);
            break;
        }
    }
    end
}

/// A span's bounds with the generation prefix.
pub(crate) fn stored_span(generation: Generation, span: &Span) -> (Vec<u8>, Vec<u8>) {
    let to = if span.to.is_empty() {
        // Cannot overflow: the highest value is reserved for the root row.
        (generation + 1).to_be_bytes().to_vec()
    } else {
        stored_key(generation, &span.to)
    };
    (stored_key(generation, &span.from), to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_prefix_is_above_all_its_keys() {
        assert_eq!(prefix_end(&[1, 2]), [1, 3]);
        assert_eq!(prefix_end(&[1, 255]), [2]);
        assert!(prefix_end(&[255, 255]).is_empty());
    }

    #[test]
    fn keys_round_trip_and_invalid_keys_are_rejected() {
        let key = (NodeId(7), ShardId { stripe: StripeId([3; 16]), index: 9 });
        let bytes = key_bytes(&key);
        assert_eq!(<(NodeId, ShardId)>::read(&bytes), Some(key));
        assert_eq!(<(NodeId, ShardId)>::read(&bytes[1..]), None);
        assert_eq!(PackNo::read(&[0; 9]), None);
    }

    #[test]
    fn the_state_hash_is_a_sum() {
        let a = StateHash::of_row(2, b"a", 1, b"x");
        let b = StateHash::of_row(2, b"b", 1, b"x");
        assert_eq!(StateHash::default().plus(a).plus(b), StateHash::default().plus(b).plus(a));
        assert_eq!(StateHash::default().plus(a).plus(b).minus(a), b);
    }
}
