//! Forces a new cluster from one stopped replica: it becomes the only voter of a new era, and all
//! other nodes become learners. This recovers from a permanent loss of quorum and completes a
//! rebuild from exports. Only an operator triggers it.
//!
//! The replica's whole log is applied, including entries that it does not know to be committed.
//! They may have been acknowledged, and no quorum is left to say otherwise.

use super::damage::{has_mark, reset_mark};
use super::encoding::{Payload, PayloadError};
use super::era::{era_of, first_term, next_era};
use super::log::{LogStore, RaftStoreError};
use super::machine::Machine;
use super::snapshot::open_note;
use super::types::{Entry, LogId, StoredMembership, Vote};
use crate::catalogue::{Catalogue, CatalogueError, NoteKey};
use crate::raft::types::LeaderId;
use farshore_core::catalogue::{Actor, Command, Proposal};
use farshore_core::host::{Disk, Kv, dir_of};
use farshore_core::id::NodeId;
use openraft::{BasicNode, EntryPayload, Membership};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

/// Why a new cluster cannot be forced from a replica.
#[derive(Debug, thiserror::Error)]
pub enum ForceError {
    /// The log cannot be used, for example because it is corrupt or ends before the high-water
    /// mark.
    #[error(transparent)]
    Log(#[from] RaftStoreError),
    /// The catalogue cannot be read.
    #[error(transparent)]
    Catalogue(#[from] CatalogueError),
    /// The new entries cannot be encoded.
    #[error(transparent)]
    Payload(#[from] PayloadError),
}

/// A summary of a stopped replica.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReplicaSummary {
    /// The latest era in its log or vote.
    pub era: u32,
    /// Term of its last log entry. Surviving replicas are compared by this first.
    pub last_term: u64,
    /// Index of its last log entry. Surviving replicas are compared by this second.
    pub last_index: u64,
    /// Index of the last entry applied to its catalogue.
    pub applied: u64,
    /// Catalogue time at that entry, in Unix milliseconds.
    pub time_ms: u64,
    /// The voters in its latest membership.
    pub voters: BTreeSet<NodeId>,
    /// Every replica in that membership, with its address.
    pub members: BTreeMap<NodeId, String>,
    /// Whether it has never stored a vote or a log entry.
    pub pristine: bool,
}

/// Summarises a stopped replica, after the same checks as at startup. Changes nothing.
pub(crate) async fn inspect(
    kv: Arc<dyn Kv>,
    disk: Arc<dyn Disk>,
    catalogue: &Catalogue,
) -> Result<ReplicaSummary, ForceError> {
    // Opening a log that never existed would create its mark. The mark is what distinguishes a node
    // that has lost its replica from a new one.
    let marked = has_mark(disk.as_ref()).await.map_err(RaftStoreError::Io)?;
    if !marked && LogStore::holds_nothing(kv.clone())? {
        let applied = catalogue.applied();
        let time_ms = catalogue.time_ms();
        return Ok(ReplicaSummary { applied, time_ms, pristine: true, ..ReplicaSummary::default() });
    }
    let log = LogStore::open(kv, disk).await?;
    let members = last_membership(&log, catalogue)?;
    let members = members.membership();
    let last = log.last();
    let promised = log.vote().map_or(0, |vote| vote.leader_id.term);
    let last_term = last.map_or(0, |id| id.leader_id.term);
    Ok(ReplicaSummary {
        era: era_of(promised.max(last_term)),
        last_term,
        last_index: last.map_or(0, |id| id.index),
        applied: catalogue.applied(),
        time_ms: catalogue.time_ms(),
        voters: members.voter_ids().map(NodeId).collect(),
        members: members.nodes().map(|(id, node)| (NodeId(*id), node.addr.clone())).collect(),
        pristine: log.is_pristine() && last.is_none(),
    })
}

/// The last membership in the log, committed or not. Falls back to the one in the catalogue.
fn last_membership(log: &LogStore, catalogue: &Catalogue) -> Result<StoredMembership, ForceError> {
    let mut found: StoredMembership = open_note(catalogue.note(NoteKey::Membership)?)?;
    let reader = log.reader();
    let mut next = reader.first();
    loop {
        let entries = reader.page(next)?;
        let Some(last) = entries.last() else { return Ok(found) };
        next = last.log_id.index + 1;
        for entry in &entries {
            if let EntryPayload::Membership(members) = &entry.payload {
                found = StoredMembership::new(Some(entry.log_id), members.clone());
            }
        }
    }
}

/// The membership and the era with which the log continues.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewEra {
    /// The only voter from now on.
    pub own: NodeId,
    /// Every node that has or will get a replica, including `own`, with its address.
    pub members: BTreeMap<NodeId, String>,
    /// The new era. It is later than every era that was seen.
    pub era: u32,
    /// Timestamp of the command that begins the era, in Unix milliseconds.
    pub now_ms: u64,
}

impl NewEra {
    /// Chooses the era after `eras_seen`. Nodes read the era as the time of the recovery, so a slow
    /// clock must not date it before the catalogue's time.
    pub fn after(
        eras_seen: u32,
        clock_ms: u64,
        catalogue: &Catalogue,
        own: NodeId,
        members: BTreeMap<NodeId, String>,
    ) -> Self {
        let now_ms = clock_ms.max(catalogue.time_ms());
        NewEra { own, members, era: next_era(eras_seen, now_ms), now_ms }
    }
}

/// Marks a recovery as begun, and applies the log entries that the catalogue lacks.
pub(crate) async fn apply_remaining_log(
    kv: Arc<dyn Kv>,
    disk: Arc<dyn Disk>,
    catalogue: &Catalogue,
) -> Result<(), ForceError> {
    begin(disk.as_ref(), Unfinished::Quorum).await?;
    let log = LogStore::open(kv, disk).await?.reader();
    loop {
        let entries = log.page(catalogue.applied() + 1)?;
        if entries.is_empty() {
            return Ok(());
        }
        Machine::replay(catalogue, &entries).map_err(RaftStoreError::Start)?;
    }
}

/// Durably makes the replica the only voter of a new era, and returns the last log index. After a
/// crash the replica refuses to start ([`may_start`]) until the call is repeated.
pub(crate) async fn begin_era(
    kv: Arc<dyn Kv>,
    disk: Arc<dyn Disk>,
    catalogue: &Catalogue,
    new_era: &NewEra,
) -> Result<u64, ForceError> {
    begin(disk.as_ref(), Unfinished::Quorum).await?;
    let last = append_era_entries(kv, disk.clone(), catalogue, new_era).await?;
    end(disk.as_ref()).await?;
    Ok(last)
}

/// Like [`begin_era`], for a catalogue that was just rebuilt. Discards the log, vote and mark
/// first: they belong to the lost replica or to an interrupted attempt.
pub async fn begin_era_after_rebuild(
    kv: Arc<dyn Kv>,
    disk: Arc<dyn Disk>,
    catalogue: &Catalogue,
    new_era: &NewEra,
) -> Result<u64, ForceError> {
    begin(disk.as_ref(), Unfinished::Rebuild).await?;
    // Wipe the log before the mark, because a log without its mark cannot be opened.
    LogStore::wipe(kv.clone()).await?;
    reset_mark(disk.clone()).await.map_err(RaftStoreError::Io)?;
    let last = append_era_entries(kv, disk.clone(), catalogue, new_era).await?;
    end(disk.as_ref()).await?;
    Ok(last)
}

/// The kind of an interrupted recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unfinished {
    /// A quorum recovery. The replica is still usable as its starting point.
    Quorum,
    /// A rebuild from exports. It has to start over.
    Rebuild,
}

/// Exists in the data directory while a recovery is changing the replica.
const UNFINISHED_FILE: &str = "raft/unfinished";
const UNFINISHED_QUORUM: &[u8] = b"farshore recovery under way\n";
const UNFINISHED_REBUILD: &[u8] = b"farshore rebuild under way\n";

async fn begin(disk: &dyn Disk, what: Unfinished) -> Result<(), RaftStoreError> {
    let marker = match what {
        Unfinished::Quorum => UNFINISHED_QUORUM,
        Unfinished::Rebuild => UNFINISHED_REBUILD,
    };
    Ok(disk.write_slot(UNFINISHED_FILE, 0, marker).await?)
}

async fn end(disk: &dyn Disk) -> Result<(), RaftStoreError> {
    disk.remove(UNFINISHED_FILE).await?;
    Ok(disk.sync_dir(dir_of(UNFINISHED_FILE)).await?)
}

/// The recovery that was interrupted here, if any. A torn marker file counts as a quorum recovery,
/// since it is written before anything else changes.
pub(crate) async fn unfinished(disk: &dyn Disk) -> io::Result<Option<Unfinished>> {
    if disk.len(UNFINISHED_FILE).await?.is_none() {
        return Ok(None);
    }
    let marker = disk.read(UNFINISHED_FILE, 0, UNFINISHED_REBUILD.len()).await?;
    let rebuild = *marker == *UNFINISHED_REBUILD;
    Ok(Some(if rebuild { Unfinished::Rebuild } else { Unfinished::Quorum }))
}

/// Whether this replica may start, that is, no recovery was interrupted. A catalogue without a log
/// is an interrupted rebuild.
pub(crate) async fn may_start(
    kv: Arc<dyn Kv>,
    disk: &dyn Disk,
    catalogue: &Catalogue,
) -> Result<bool, RaftStoreError> {
    if disk.len(UNFINISHED_FILE).await?.is_some() {
        return Ok(false);
    }
    Ok(catalogue.applied() == 0 || !LogStore::holds_nothing(kv)?)
}

async fn append_era_entries(
    kv: Arc<dyn Kv>,
    disk: Arc<dyn Disk>,
    catalogue: &Catalogue,
    new_era: &NewEra,
) -> Result<u64, ForceError> {
    let mut log = LogStore::open(kv, disk).await?.never_ahead_of(catalogue.clone());
    if let Some(applied) = open_note::<Option<LogId>>(catalogue.note(NoteKey::Applied)?)?
        && log.last().is_none_or(|last| last.index < applied.index)
    {
        // The catalogue is ahead of the log after a rebuild or a recovery. Purge as after
        // installing a snapshot.
        log.drop_head(applied).await?;
    }
    let term = first_term(new_era.era);
    let leader = LeaderId { term, node_id: new_era.own.0 };
    let next = log.last().map_or(0, |last| last.index + 1);
    let mut nodes: BTreeMap<u64, BasicNode> =
        new_era.members.iter().map(|(id, addr)| (id.0, BasicNode::new(addr))).collect();
    nodes.entry(new_era.own.0).or_default();
    let members = Membership::new(vec![BTreeSet::from([new_era.own.0])], nodes).expect("the voter is a node");
    let command = Command::BeginEra { era: new_era.era, node: new_era.own };
    let payload =
        Payload::seal(&Proposal { time_ms: new_era.now_ms, actor: Actor::Node(new_era.own), command })?;
    let entries = [EntryPayload::Membership(members), EntryPayload::Normal(payload)];
    let entries = entries.into_iter().zip(next..);
    let entries =
        entries.map(|(payload, index)| Entry { log_id: LogId::new(leader, index), payload }).collect();
    // Store the vote first. Otherwise a crash could let entries of an older term follow these.
    log.store_vote(&Vote::new(term, new_era.own.0)).await?;
    log.store_entries(entries).await?;
    Ok(next + 1)
}
