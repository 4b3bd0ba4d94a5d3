//! The catalogue as openraft's state machine. Each batch of committed entries is applied in one
//! atomic transaction together with the applied index, so a crash never applies a batch partly or
//! twice.
//!
//! An entry that this replica cannot apply stops it. Skipping the entry would make the replicas
//! diverge.

use super::encoding::{Payload, PayloadError};
use super::peer_identity::PeerIdentity;
use super::retention::{Hold, Retention};
use super::snapshot::{CatalogueSnapshot, Frozen, Snapshot, Transfers, open_note, seal_note};
use super::types::{Entry, LogId, SnapshotMeta, StoredMembership, Types};
use crate::catalogue::{Catalogue, CatalogueError, NoteKey, Tx};
use farshore_core::catalogue::{Command, Reply};
use farshore_core::host::task::Owned;
use farshore_core::limits::PAGE_ROWS_MAX;
use futures_util::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use std::io;

/// Maximum number of entries in one transaction.
const TX_ENTRIES_MAX: usize = 64;
/// A transaction ends with the entry that reaches this many bytes of commands. Its changes stay in
/// memory until the commit and are several times as large.
const TX_BYTES_MAX: usize = 4 << 20;

/// The state machine of one replica.
pub struct Machine {
    catalogue: Catalogue,
    /// Updated as soon as a node is admitted or retired. Until then, the caller would pass as a
    /// joining node.
    identity: Option<PeerIdentity>,
    /// Whether a snapshot was built or installed since startup. None is kept, because a frozen view
    /// keeps replaced files on disk. A receiver gets the current state, which is never older.
    has_snapshot: bool,
    /// Snapshots that are being sent to other replicas.
    transfers: Transfers,
    retention: Retention,
    sweeping: Option<Owned>,
}

/// Why an entry could not be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error(transparent)]
    Catalogue(#[from] CatalogueError),
    #[error(transparent)]
    Payload(#[from] PayloadError),
}

impl Machine {
    /// Creates the state machine and starts deleting leftover catalogue generations.
    pub fn new(catalogue: Catalogue) -> Self {
        let mut machine = Machine::of(catalogue);
        machine.sweep();
        machine
    }
    fn of(catalogue: Catalogue) -> Self {
        Machine {
            catalogue,
            identity: None,
            has_snapshot: false,
            transfers: Transfers::default(),
            retention: Retention::default(),
            sweeping: None,
        }
    }
    /// Delays log compaction until the receivers of these snapshots have caught up.
    #[must_use]
    pub(crate) fn with_transfers(self, transfers: Transfers) -> Self {
        Machine { transfers, ..self }
    }
    /// Delays log compaction so that recent entries stay.
    pub(super) fn with_retention(self, retention: Retention) -> Self {
        Machine { retention, ..self }
    }
    /// Keeps `identity` up to date. It sees a node change before the command's reply is sent.
    #[must_use]
    pub(crate) fn with_peer_identity(self, identity: PeerIdentity) -> Self {
        Machine { identity: Some(identity), ..self }
    }

    /// Applies log entries to the catalogue of a stopped replica, exactly as a running one would.
    pub(crate) fn replay(catalogue: &Catalogue, entries: &[Entry]) -> Result<(), String> {
        Machine::of(catalogue.clone()).apply_all(entries).map(drop).map_err(|error| error.to_string())
    }

    /// Deletes the previous catalogue generation in the background, page by page.
    fn sweep(&mut self) {
        let catalogue = self.catalogue.clone();
        self.sweeping = Some(Owned::spawn(async move {
            loop {
                match catalogue.drop_old_generation(PAGE_ROWS_MAX) {
                    Ok(0) => return,
                    Ok(_) => tokio::task::yield_now().await,
                    // This only wastes space, and the next start retries.
                    Err(e) => return tracing::warn!(error = %e, "delete the previous catalogue generation"),
                }
            }
        }));
    }

    /// Applies all entries, or names the entry that failed.
    pub fn apply_all(&self, entries: &[Entry]) -> io::Result<Vec<Reply>> {
        let failed = |at: LogId, why: ApplyError| io::Error::other(format!("log entry {}: {why}", at.index));
        let mut replies = Vec::with_capacity(entries.len());
        let mut rest = entries;
        while let Some(batch) = rest.split_off(..batch_len(rest)).filter(|batch| !batch.is_empty()) {
            let mut tx = self.catalogue.begin();
            let mut last = None;
            let mut nodes = false;
            for entry in batch {
                replies.push(apply_one(&mut tx, entry, &mut nodes).map_err(|e| failed(entry.log_id, e))?);
                last = Some(entry.log_id);
            }
            let Some(last) = last else { continue };
            let commit = tx.note(NoteKey::Applied, seal_note(&Some(last))).and_then(|()| tx.commit());
            let known = commit.and_then(|()| if nodes { self.update_peer_identity() } else { Ok(()) });
            known.map_err(|e| failed(last, e.into()))?;
        }
        Ok(replies)
    }

    fn update_peer_identity(&self) -> Result<(), CatalogueError> {
        self.identity.as_ref().map_or(Ok(()), |identity| identity.learn(&self.catalogue.view()?))
    }

    fn install(&mut self, meta: &SnapshotMeta, snapshot: CatalogueSnapshot) -> Result<(), CatalogueError> {
        let received = match snapshot {
            CatalogueSnapshot::Received(received) => *received,
            CatalogueSnapshot::Frozen(frozen) => frozen.stage(&self.catalogue)?,
            CatalogueSnapshot::Empty => return Err(CatalogueError::BadImage("it is empty".into())),
        };
        if received.meta()? != *meta {
            return Err(CatalogueError::BadImage("it does not match its metadata".into()));
        }
        received.install()?;
        self.update_peer_identity()
    }

    fn freeze(&self) -> Result<Snapshot, CatalogueError> {
        let frozen = Frozen::of(&self.catalogue)?;
        Ok(Snapshot { meta: frozen.meta()?, snapshot: CatalogueSnapshot::Frozen(frozen) })
    }
}

/// How many entries from the front go into one transaction.
fn batch_len(entries: &[Entry]) -> usize {
    let mut len = 0;
    let mut bytes = 0;
    while len < entries.len().min(TX_ENTRIES_MAX) && bytes < TX_BYTES_MAX {
        bytes += match &entries[len].payload {
            EntryPayload::Normal(payload) => payload.0.len(),
            EntryPayload::Blank | EntryPayload::Membership(_) => 0,
        };
        len += 1;
    }
    len
}

/// Whether the command may change the set of nodes or their records.
fn concerns_nodes(command: &Command) -> bool {
    matches!(
        command,
        Command::AdmitNode { .. } | Command::SetNodeState { .. } | Command::ChangeTopology { .. }
    )
}

/// Applies one entry deterministically. Sets `nodes` if it may have changed the nodes.
fn apply_one(tx: &mut Tx, entry: &Entry, nodes: &mut bool) -> Result<Reply, ApplyError> {
    let index = entry.log_id.index;
    match &entry.payload {
        EntryPayload::Normal(payload) => apply_command(tx, index, payload, nodes),
        EntryPayload::Blank => pass(tx, index),
        EntryPayload::Membership(members) => {
            let stored = StoredMembership::new(Some(entry.log_id), members.clone());
            tx.note(NoteKey::Membership, seal_note(&stored))?;
            pass(tx, index)
        }
    }
}

fn apply_command(tx: &mut Tx, index: u64, payload: &Payload, nodes: &mut bool) -> Result<Reply, ApplyError> {
    // Other replicas apply this entry, so this one must stop if it cannot decode it.
    let proposal = payload.open()?;
    *nodes |= concerns_nodes(&proposal.command);
    Ok(tx.apply(index, &proposal)?)
}

fn pass(tx: &mut Tx, index: u64) -> Result<Reply, ApplyError> {
    // Entry 0 is the initial membership. A new catalogue already counts it as applied.
    if index > 0 {
        tx.pass(index)?;
    }
    Ok(Reply::Done)
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = CatalogueSnapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let notes = || -> Result<_, CatalogueError> {
            let applied = open_note(self.catalogue.note(NoteKey::Applied)?)?;
            Ok((applied, open_note(self.catalogue.note(NoteKey::Membership)?)?))
        };
        notes().map_err(io::Error::other)
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<Entry>, Vec<_>) = entries.try_collect().await?;
        for (reply, responder) in self.apply_all(&entries)?.into_iter().zip(responders) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    /// Reads the snapshot's metadata here, between two batches, because the builder runs
    /// concurrently.
    async fn get_snapshot_builder(&mut self) -> Builder {
        self.has_snapshot = true;
        let read = Frozen::of(&self.catalogue).and_then(|frozen| Ok((frozen.meta()?, frozen.counts()?)));
        let hold = read.as_ref().ok().and_then(|(_, counts)| self.retention.hold(counts));
        Builder { meta: read.map(|(meta, _)| meta), hold, transfers: self.transfers.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: CatalogueSnapshot) -> io::Result<()> {
        self.install(meta, snapshot).map_err(io::Error::other)?;
        self.catalogue.flush().await.map_err(io::Error::other)?;
        self.has_snapshot = true;
        self.sweep();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        if !self.has_snapshot {
            return Ok(None);
        }
        self.freeze().map(Some).map_err(io::Error::other)
    }
}

/// Builds a snapshot without data. openraft needs only the metadata to purge the log.
pub struct Builder {
    meta: Result<SnapshotMeta, CatalogueError>,
    hold: Option<Hold>,
    transfers: Transfers,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = CatalogueSnapshot;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        if let Some(hold) = &self.hold {
            hold.wait().await;
        }
        self.transfers.wait_for_receivers().await;
        match &self.meta {
            Ok(meta) => Ok(Snapshot { meta: meta.clone(), snapshot: CatalogueSnapshot::Empty }),
            Err(e) => Err(io::Error::other(e.to_string())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::memory::MemoryKv;
    use crate::raft::types::LeaderId;
    use farshore_core::id::NodeId;
    use farshore_core::limits::{RAFT_CATCH_UP_MS, RAFT_SNAPSHOT_TRANSFER_MS};
    use std::sync::Arc;

    /// Otherwise a slow replica would be sent one snapshot after another.
    #[tokio::test(start_paused = true)]
    async fn the_log_is_purged_only_after_snapshot_receivers_catch_up() {
        let transfers = Transfers::default();
        let catalogue = Catalogue::open(Arc::new(MemoryKv::new())).unwrap();
        let mut machine = Machine::of(catalogue).with_transfers(transfers.clone());
        let minute = std::time::Duration::from_secs(60);
        let mut build = async || {
            let mut builder = machine.get_snapshot_builder().await;
            tokio::time::timeout(minute, builder.build_snapshot()).await.is_ok()
        };
        assert!(build().await);
        let sent = [transfers.begin(NodeId(1)), transfers.begin(NodeId(2))];
        assert!(!build().await);
        let [one, other] = sent;
        drop(one);
        assert!(!build().await);
        drop(other);
        assert!(build().await);
        // The receiver has its snapshot but has not caught up with the log.
        let behind = Arc::new(std::sync::atomic::AtomicBool::new(true));
        let is_behind = behind.clone();
        transfers.set_caught_up_check(move |_| !is_behind.load(std::sync::atomic::Ordering::Relaxed));
        drop(transfers.begin(NodeId(3)));
        assert!(!build().await);
        behind.store(false, std::sync::atomic::Ordering::Relaxed);
        assert!(build().await);
        let _large = transfers.begin(NodeId(4));
        assert!(
            tokio::time::timeout(minute * 300, transfers.wait_for_receivers()).await.is_err(),
            "a transfer may take hours"
        );
        let most = std::time::Duration::from_millis(RAFT_SNAPSHOT_TRANSFER_MS + RAFT_CATCH_UP_MS);
        tokio::time::timeout(most + minute, transfers.wait_for_receivers())
            .await
            .expect("the delay is bounded");
    }

    #[test]
    fn a_transaction_is_bounded_in_entries_and_bytes() {
        let of = |bytes: usize| Entry {
            log_id: LogId::new(LeaderId { term: 1, node_id: 1 }, 1),
            payload: EntryPayload::Normal(Payload(vec![0; bytes].into())),
        };
        let entries = |count: usize, bytes| (0..count).map(|_| of(bytes)).collect::<Vec<_>>();
        assert_eq!(batch_len(&[]), 0);
        assert_eq!(batch_len(&entries(100, 10)), TX_ENTRIES_MAX);
        assert_eq!(batch_len(&entries(3, TX_BYTES_MAX)), 1, "a large entry gets its own transaction");
        assert_eq!(batch_len(&entries(9, TX_BYTES_MAX / 3 + 1)), 3);
    }
}
