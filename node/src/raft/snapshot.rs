//! Raft snapshots of the catalogue: a frozen view on the sender, staged rows on the receiver.
//! Neither side holds more than one page in memory, and a broken stream installs nothing.

use super::encoding::{MESSAGE_VERSION, open_message, seal_message};
use super::types::{SnapshotMeta, Types, Vote};
use crate::catalogue::{
    Catalogue, CatalogueError, Counts, ImagePage, ImageReader, ImageRow, ImageWriter, NoteKey, StateHash,
};
use bytes::Bytes;
use farshore_core::host::kv::Table;
use farshore_core::id::NodeId;
use farshore_core::limits::{
    RAFT_CATCH_UP_MS, RAFT_CATCH_UP_POLL_MS, RAFT_SNAPSHOT_BATCH_ROWS, RAFT_SNAPSHOT_STALL_MS,
    RAFT_SNAPSHOT_TRANSFER_MS,
};
use farshore_proto::convert::exactly;
use farshore_proto::convert::raft::{era_from_wire, era_to_wire};
use farshore_proto::status::ApiError;
use farshore_proto::wire::snapshot_part::Part;
use farshore_proto::wire::{SnapshotClose, SnapshotPage, SnapshotPart, SnapshotRow};
use futures_util::Stream;
use futures_util::stream;
use openraft::type_config::alias::SnapshotOf;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;
use tonic::Streaming;

/// A Raft snapshot with its metadata.
pub(crate) type Snapshot = SnapshotOf<Types, CatalogueSnapshot>;

/// openraft's snapshot data.
pub enum CatalogueSnapshot {
    /// No data. A placeholder where openraft needs a value that is never read.
    Empty,
    /// This replica's catalogue as of one applied entry.
    Frozen(Frozen),
    /// Another replica's catalogue, staged and verified but not yet installed.
    Received(Box<Received>),
}

/// A view of this replica's catalogue that later entries do not change.
#[derive(Clone)]
pub struct Frozen {
    writer: ImageWriter,
}

/// Staged rows whose count and hash were verified.
pub struct Received {
    reader: ImageReader,
    rows: u64,
    hash: StateHash,
}

/// Version byte of the notes in which the catalogue stores Raft's metadata.
const NOTE_VERSION: u8 = 1;

/// Encodes a note.
pub fn seal_note<T: Serialize>(value: &T) -> Vec<u8> {
    seal_message(NOTE_VERSION, value).to_vec()
}

/// Decodes a note; the default if there is none yet.
pub fn open_note<T: for<'a> Deserialize<'a> + Default>(note: Option<Vec<u8>>) -> Result<T, CatalogueError> {
    let Some(bytes) = note else { return Ok(T::default()) };
    open_message(NOTE_VERSION, &bytes)
        .map_err(|_| CatalogueError::Torn("a note of the Raft replica does not decode"))
}

/// Builds a snapshot's metadata from the notes inside it, so that sender and receiver derive the
/// same value.
fn describe(
    note: impl Fn(NoteKey) -> Result<Option<Vec<u8>>, CatalogueError>,
) -> Result<SnapshotMeta, CatalogueError> {
    let last_log_id = open_note(note(NoteKey::Applied)?)?;
    Ok(SnapshotMeta { last_log_id, last_membership: open_note(note(NoteKey::Membership)?)? })
}

impl Frozen {
    /// Freezes the catalogue as it is now.
    pub(crate) fn of(catalogue: &Catalogue) -> Result<Self, CatalogueError> {
        Ok(Frozen { writer: ImageWriter::begin(catalogue)? })
    }

    /// The snapshot's metadata.
    pub(crate) fn meta(&self) -> Result<SnapshotMeta, CatalogueError> {
        describe(|key| self.writer.note(key))
    }

    /// The snapshot's row counts.
    pub(super) fn counts(&self) -> Result<Counts, CatalogueError> {
        Ok(self.writer.view()?.counts())
    }

    /// Copies the snapshot into the staging area of a catalogue in this process.
    pub(crate) fn stage(mut self, catalogue: &Catalogue) -> Result<Received, CatalogueError> {
        let mut reader = ImageReader::begin(catalogue)?;
        while let Some(page) = self.writer.next_page()? {
            reader.add_page(&page)?;
        }
        Received::check(reader, self.writer.rows(), self.writer.state_hash())
    }

    /// Streams the snapshot, reading each page on demand. On a read error, the error goes to
    /// `failed` and the stream ends early, which the receiver rejects.
    pub(crate) fn parts(
        self,
        open: Bytes,
        era: u32,
        progress: StreamProgress,
        failed: oneshot::Sender<CatalogueError>,
    ) -> impl Stream<Item = SnapshotPart> + Send + 'static {
        let sending = Sending { writer: self.writer, open: Some(open), failed: Some(failed), closed: false };
        stream::unfold(sending, move |mut sending| {
            progress.note();
            let part = sending.next();
            let first_era = matches!(part, Some(Part::Open(_))).then_some(era);
            let era_plus_one = era_to_wire(first_era);
            async move { part.map(|part| (SnapshotPart { era_plus_one, part: Some(part) }, sending)) }
        })
    }
}

struct Sending {
    writer: ImageWriter,
    open: Option<Bytes>,
    failed: Option<oneshot::Sender<CatalogueError>>,
    closed: bool,
}

impl Sending {
    fn next(&mut self) -> Option<Part> {
        if let Some(open) = self.open.take() {
            return Some(Part::Open(open));
        }
        if self.closed {
            return None;
        }
        match self.writer.next_page() {
            Ok(Some(page)) => Some(Part::Page(page_to_wire(page))),
            Ok(None) => {
                self.closed = true;
                let state_hash = Bytes::copy_from_slice(&self.writer.state_hash().0);
                Some(Part::Close(SnapshotClose { rows: self.writer.rows(), state_hash }))
            }
            Err(e) => {
                self.closed = true;
                if let Some(failed) = self.failed.take() {
                    // The receiver is gone if the call has just ended. The next call then hits the
                    // same error.
                    let _ = failed.send(e);
                }
                None
            }
        }
    }
}

impl Received {
    fn check(reader: ImageReader, rows: u64, hash: StateHash) -> Result<Self, CatalogueError> {
        reader.check(rows, hash)?;
        Ok(Received { reader, rows, hash })
    }
    /// The metadata of the staged snapshot.
    pub(crate) fn meta(&self) -> Result<SnapshotMeta, CatalogueError> {
        describe(|key| self.reader.note(key))
    }
    /// Whether it would replace `own` without continuing its history. An older snapshot is never installed.
    pub(super) fn contradicts(&self, own: &Frozen) -> Result<bool, CatalogueError> {
        Ok(self.meta()?.last_log_id > own.meta()?.last_log_id
            && own.writer.view()?.has_activity_beyond(&self.reader.view()?)?)
    }
    /// Makes the staged rows the live catalogue, in one atomic batch.
    pub(crate) fn install(self) -> Result<(), CatalogueError> {
        self.reader.finish(self.rows, self.hash)
    }
}

/// Tracks the replicas that this node sends snapshots to, and delays log compaction until they have
/// caught up.
///
/// A receiver needs the log entries that follow its snapshot. Without the delay, a slow replica
/// would be sent one snapshot after another.
#[derive(Clone, Default)]
pub(crate) struct Transfers(Arc<Receivers>);

/// Says whether a replica has caught up with the log.
type CaughtUp = dyn Fn(NodeId) -> bool + Send + Sync;

#[derive(Default)]
struct Receivers {
    /// Number of running transfers to each receiver. 0 while it catches up after the last one.
    running: Mutex<BTreeMap<NodeId, u32>>,
    caught_up: OnceLock<Box<CaughtUp>>,
}

/// Counts one transfer as running until it is dropped.
pub(crate) struct TransferGuard(Transfers, NodeId);

impl Transfers {
    /// Sets the function that says whether a replica has caught up.
    pub(crate) fn set_caught_up_check(&self, caught_up: impl Fn(NodeId) -> bool + Send + Sync + 'static) {
        // Set once, at startup.
        let _ = self.0.caught_up.set(Box::new(caught_up));
    }
    /// Registers a transfer to a replica.
    pub(crate) fn begin(&self, to: NodeId) -> TransferGuard {
        *self.receivers().entry(to).or_default() += 1;
        TransferGuard(self.clone(), to)
    }
    /// Waits until every receiver has caught up, but at most [`RAFT_CATCH_UP_MS`] after the last
    /// transfer ended. Transfers count for at most [`RAFT_SNAPSHOT_TRANSFER_MS`], so that the log
    /// cannot fill the disk.
    pub(crate) async fn wait_for_receivers(&self) {
        let begun = Instant::now();
        let mut progress = begun;
        while self.has_lagging_receiver() {
            let is_moving = self.receivers().values().any(|running| *running > 0);
            if is_moving && begun.elapsed() < Duration::from_millis(RAFT_SNAPSHOT_TRANSFER_MS) {
                progress = Instant::now();
            }
            if progress.elapsed() >= Duration::from_millis(RAFT_CATCH_UP_MS) {
                self.receivers().retain(|_, running| *running > 0);
                return;
            }
            tokio::time::sleep(Duration::from_millis(RAFT_CATCH_UP_POLL_MS)).await;
        }
    }
    fn has_lagging_receiver(&self) -> bool {
        let caught_up = |node| self.0.caught_up.get().is_none_or(|caught_up| caught_up(node));
        let mut receivers = self.receivers();
        receivers.retain(|node, running| *running > 0 || !caught_up(*node));
        !receivers.is_empty()
    }
    fn receivers(&self) -> MutexGuard<'_, BTreeMap<NodeId, u32>> {
        self.0.running.lock().expect("lock poisoned")
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        if let Some(running) = self.0.receivers().get_mut(&self.1) {
            *running -= 1;
        }
    }
}

/// When a stream last made progress.
#[derive(Clone)]
pub(crate) struct StreamProgress(Arc<(Mutex<Instant>, Notify)>);

impl Default for StreamProgress {
    fn default() -> Self {
        StreamProgress(Arc::new((Mutex::new(Instant::now()), Notify::new())))
    }
}

impl StreamProgress {
    /// Records progress.
    fn note(&self) {
        *self.0.0.lock().expect("lock poisoned") = Instant::now();
        self.0.1.notify_one();
    }
    /// Waits for the first progress.
    pub(crate) async fn begun(&self) {
        self.0.1.notified().await;
    }
    /// Waits until there was no progress for `span`. Cancel-safe.
    pub(crate) async fn stalled(&self, span: Duration) {
        loop {
            let deadline = *self.0.0.lock().expect("lock poisoned") + span;
            if deadline <= Instant::now() {
                return;
            }
            tokio::time::sleep_until(deadline).await;
        }
    }
}

fn page_to_wire(page: ImagePage) -> SnapshotPage {
    let row =
        |row: ImageRow| SnapshotRow { table: row.table.into(), key: row.key.into(), value: row.value.into() };
    SnapshotPage { rows: page.into_iter().map(row).collect() }
}

fn page_from_wire(page: SnapshotPage) -> Result<ImagePage, ApiError> {
    let row = |row: SnapshotRow| {
        let table = Table::try_from(row.table).map_err(|_| ApiError::Invalid("no such table".into()))?;
        Ok(ImageRow { table, key: row.key.into(), value: row.value.into() })
    };
    page.rows.into_iter().map(row).collect()
}

/// An incoming snapshot stream. Each message has its own timeout.
pub(crate) struct SnapshotStream {
    stream: Streaming<SnapshotPart>,
}

impl SnapshotStream {
    /// Wraps the request stream of one call.
    pub(crate) fn new(stream: Streaming<SnapshotPart>) -> Self {
        SnapshotStream { stream }
    }

    /// Reads the first message: the era, the leader's vote and the snapshot's metadata.
    pub(crate) async fn open(&mut self) -> Result<(Option<u32>, Vote, SnapshotMeta), ApiError> {
        let (era, part) = self.message().await?;
        match part {
            Part::Open(open) => {
                let (vote, meta) = open_message(MESSAGE_VERSION, &open)
                    .map_err(|e| ApiError::Invalid(format!("Raft snapshot: {e}")))?;
                Ok((era, vote, meta))
            }
            _ => Err(ApiError::Invalid("a Raft snapshot must start with its metadata".into())),
        }
    }

    async fn next(&mut self) -> Result<Part, ApiError> {
        Ok(self.message().await?.1)
    }

    async fn message(&mut self) -> Result<(Option<u32>, Part), ApiError> {
        let stall = Duration::from_millis(RAFT_SNAPSHOT_STALL_MS);
        let part = tokio::time::timeout(stall, self.stream.message()).await;
        let part = part.map_err(|_| ApiError::Unreachable("the Raft snapshot transfer stalled".into()))??;
        let early = || ApiError::Invalid("the Raft snapshot is truncated".into());
        let SnapshotPart { era_plus_one, part } = part.ok_or_else(early)?;
        Ok((era_from_wire(era_plus_one), part.ok_or_else(early)?))
    }

    /// Stages and verifies all pages. The live catalogue does not change.
    pub(crate) async fn stage(mut self, catalogue: &Catalogue) -> Result<Received, ApiError> {
        // Deleting the previous generation may outlast the sender's timeout. Its next call resumes
        // the work.
        while catalogue.drop_old_generation(RAFT_SNAPSHOT_BATCH_ROWS).map_err(staging_error)? > 0 {
            tokio::task::yield_now().await;
        }
        let mut reader = ImageReader::begin(catalogue).map_err(staging_error)?;
        loop {
            match self.next().await? {
                Part::Page(page) => reader.add_page(&page_from_wire(page)?).map_err(staging_error)?,
                Part::Close(SnapshotClose { rows, state_hash }) => {
                    let hash = exactly(&state_hash, "a state hash")?;
                    return Received::check(reader, rows, StateHash(hash)).map_err(staging_error);
                }
                Part::Open(_) => {
                    return Err(ApiError::Invalid("the Raft snapshot has a second header".into()));
                }
            }
        }
    }
}

/// Maps a staging error to an API error: an invalid snapshot is the sender's fault, a store failure
/// is ours.
pub(crate) fn staging_error(error: CatalogueError) -> ApiError {
    match error {
        CatalogueError::Staging => ApiError::TooBusy(error.to_string()),
        CatalogueError::Kv(_) => ApiError::Internal(error.to_string()),
        other => ApiError::Invalid(other.to_string()),
    }
}
