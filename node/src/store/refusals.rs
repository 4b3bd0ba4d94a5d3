//! Remembers which operations a store refuses although it answers.
//! A refusal outlives the process, and only a success at the same operation ends it.
//!
//! A remote store refuses an operation if that fails while the store's markers can still be read. The
//! provider's words do not matter. A server error or throttling counts once it has outlasted the retries.
//! A client turns to other shards long before that, so the node repeats an abandoned read for one byte. A
//! cluster that starts on demand runs up to 45 seconds longer to learn the result of that read, or of a
//! deletion.
//!
//! A directory refuses if it denies permission, or reports no space although its file system has some. A
//! read-only file system counts as down, because the kernel makes a failing one so.
//!
//! A store that garbles writes counts as refusing them. A probe tests that once a new shard has read back corrupt.
//!
//! A store that refuses writes still serves its shards, so nothing is rebuilt elsewhere. Backups and
//! catalogue exports are coded for the other stores, unless the policy needs this one. It keeps its last
//! exports, since it gets no newer ones.
//!
//! Each pause before a retry is twice as long as the attempts have lasted so far. Pauses count wall-clock
//! time, so they span the runs of a cluster that starts on demand.

use super::backoff::{Backoff, CHEAP_PAUSE_MS, COSTLY_PAUSE_MS};
use super::index::{Entry, Index, Note};
use super::{ShardStore, StoreError, TEMP_DIR, file_name, is_damage};
use bytes::Bytes;
use farshore_core::host::{DiskFull, KvError};
use farshore_core::id::ShardId;
use farshore_core::limits::{BUCKET_CONNECT_MS, BUCKET_READ_BYTES, FRESH_SHARD_MS, SMALL_TRANSFER_BYTES};
use farshore_core::mutant::{Mutant, mutant};
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::RwLock;
use tokio::time::Instant;

const PROBE_FILE: &str = "shards/probe";
/// The key of the [`Record`] in the index.
const KEY: &[u8] = b"refusals";

/// What a store is asked to do.
#[derive(Clone, Copy)]
pub(super) enum Operation {
    /// A write of this many bytes.
    Write(u64),
    Read(ShardId),
    Delete,
}

/// A write was acknowledged, but reads back wrong.
#[derive(Debug, thiserror::Error)]
#[error("it stores other bytes than it is sent; check its disks")]
pub(super) struct Garbled;

/// The store's message for each operation that it refuses.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Refused {
    pub writes: Option<String>,
    pub reads: Option<String>,
    pub deletes: Option<String>,
    /// Whether it is known to refuse the writes for lack of space.
    pub is_full: bool,
}

/// What is refused, and how to test that again.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Record {
    refused: Refused,
    /// It stays after a probe has passed, until a shard has too. A store may take the one and not the other.
    write: Option<WriteProbe>,
    /// The shard whose read was refused or abandoned.
    read: Option<(ShardId, Backoff)>,
    delete: Option<Backoff>,
    /// When the last refusal of writes ended.
    #[serde(skip)]
    resumed_at: Option<Instant>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
struct WriteProbe {
    /// The longest write that was refused.
    len: u64,
    /// Even a short write was refused, so a failed probe causes no traffic.
    is_cheap: bool,
    /// The bytes of all shards at the last attempt.
    used: u64,
    backoff: Backoff,
}

/// The refusals of one store.
#[derive(Default)]
pub(super) struct Refusals {
    record: Mutex<Record>,
    is_retry_requested: AtomicBool,
    /// The length of a write that the store may have garbled, or 0.
    suspect_len: AtomicU64,
    /// Shared by the requests of maintenance that may show a new refusal.
    undecided: RwLock<()>,
}

/// Schedules a probe of its shard if it is dropped with one.
struct PendingRead<'a>(&'a Refusals, Option<ShardId>);

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        if let Some(shard) = self.1 {
            self.0.lock().read.get_or_insert((shard, Backoff::after(None, 0)));
        }
    }
}

impl Refusals {
    pub(crate) fn load(index: &Index) -> Result<Self, KvError> {
        let record = match (index.load(KEY)?, index.note(Note::RefusedBytes)?) {
            (None, Some(len @ 1..)) => Record {
                refused: Refused { writes: Some("it is full".into()), is_full: true, ..Refused::default() },
                write: Some(WriteProbe { len, is_cheap: true, used: 0, backoff: Backoff::after(None, 0) }),
                ..Record::default()
            },
            (record, _) => record.unwrap_or_default(),
        };
        Ok(Refusals { record: record.into(), ..Refusals::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the error is a final answer, as opposed to a fault of the line or the medium.
pub(super) fn is_final(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported | ErrorKind::FileTooLarge)
}

impl ShardStore {
    pub(crate) fn refused(&self) -> Refused {
        self.refusals.lock().refused.clone()
    }

    /// Fails while the store refuses writes, so that no shard is rebuilt in vain. A full store may still
    /// replace a corrupt shard.
    pub(crate) fn check_accepts_writes(&self) -> Result<(), StoreError> {
        match self.refused() {
            Refused { writes: Some(why), is_full: false, .. } => Err(StoreError::Refused(why)),
            _ => Ok(()),
        }
    }

    pub(crate) fn has_resumed_writes(&self, within: Duration) -> bool {
        self.refusals.lock().resumed_at.is_some_and(|at| at.elapsed() < within)
    }

    /// Runs a read. Clients turn to other shards long before a server error has outlasted its retries, so a
    /// read that they abandon is repeated as a probe.
    pub(super) async fn watch_read<T>(&self, shard: ShardId, read: impl Future<Output = T>) -> T {
        let mut pending = PendingRead(&self.refusals, self.is_in_bucket().then_some(shard));
        let result = read.await;
        pending.1 = None;
        result
    }

    /// Deletes a file, and records a refusal.
    pub(super) async fn delete_file(&self, name: &str) -> Result<(), StoreError> {
        let _undecided = self.refusals.undecided.try_read().ok().filter(|_| self.refused().deletes.is_none());
        let Err(why) = self.host.disk.remove(name).await else { return Ok(()) };
        self.note_failure(Operation::Delete, &why).await.and(Err(why.into()))
    }

    /// Waits for the requests under way that may show a new refusal.
    pub(crate) async fn await_undecided_requests(&self) {
        drop(self.refusals.undecided.write().await);
    }

    /// Whether even the ownership marker cannot be written.
    pub(super) fn refuses_short_writes(&self) -> bool {
        let record = self.refusals.lock();
        record.refused.writes.is_some() && record.write.is_some_and(|probe| probe.is_cheap)
    }

    /// Records a failure if it is a refusal, and returns whether it is.
    pub(super) async fn note_failure(
        &self,
        operation: Operation,
        error: &io::Error,
    ) -> Result<bool, StoreError> {
        if mutant(Mutant::IgnoreRefusal) || !self.is_refusal(operation, error).await {
            return Ok(false);
        }
        let message = Some(error.to_string());
        self.change_refusals(&|record| match operation {
            Operation::Write(len) => {
                record.write = Some(self.after_write(record.write, len));
                record.refused.writes = message.clone();
                record.refused.is_full = DiskFull::is(error);
            }
            Operation::Read(shard) => {
                let earlier = record.read.map(|(_, backoff)| backoff);
                record.read = Some((shard, Backoff::after(earlier, self.host.clock.now_ms())));
                record.refused.reads = message.clone();
            }
            Operation::Delete => {
                record.delete = Some(Backoff::after(record.delete, self.host.clock.now_ms()));
                record.refused.deletes = message.clone();
            }
        })
        .await?;
        Ok(true)
    }

    /// A remote store's words do not matter: it refuses whatever fails while its markers can be read.
    async fn is_refusal(&self, operation: Operation, error: &io::Error) -> bool {
        let disk = &self.host.disk;
        match operation {
            Operation::Write(_) if error.get_ref().is_some_and(|cause| cause.is::<Garbled>()) => true,
            Operation::Write(_) if DiskFull::is(error) && self.is_in_bucket() => true,
            // The free space of a directory may not show its quota.
            Operation::Write(len) if DiskFull::is(error) => {
                disk.room().await.is_ok_and(|free| free > self.options.reserve + len)
            }
            _ if self.is_in_bucket() || is_final(error) => {
                let answers = async { disk.room().await.is_ok() && self.check_present().await.is_ok() };
                tokio::time::timeout(Duration::from_millis(BUCKET_CONNECT_MS), answers).await == Ok(true)
            }
            _ => false,
        }
    }

    fn after_write(&self, earlier: Option<WriteProbe>, len: u64) -> WriteProbe {
        WriteProbe {
            len: earlier.map_or(len, |earlier| earlier.len.max(len)),
            is_cheap: len <= SMALL_TRANSFER_BYTES || earlier.is_some_and(|earlier| earlier.is_cheap),
            used: self.stats().used,
            backoff: Backoff::after(earlier.map(|earlier| earlier.backoff), self.host.clock.now_ms()),
        }
    }

    /// Ends the refusal that the storing of a shard of this length disproves.
    pub(super) async fn note_stored(&self, len: u64) -> Result<(), StoreError> {
        if self.refusals.lock().write.is_none_or(|probe| probe.len > len) {
            return Ok(());
        }
        self.change_refusals(&|record| {
            record.write = None;
            record.refused.writes = None;
        })
        .await
    }

    pub(super) async fn note_deleted(&self) -> Result<(), StoreError> {
        if self.refused().deletes.is_none() {
            return Ok(());
        }
        self.change_refusals(&|record| {
            record.delete = None;
            record.refused.deletes = None;
        })
        .await
    }

    /// Whether a deletion is worth the traffic that must precede it.
    pub(crate) fn may_try_deleting(&self) -> bool {
        self.refusals
            .lock()
            .delete
            .is_none_or(|backoff| backoff.is_over(self.host.clock.now_ms(), COSTLY_PAUSE_MS))
    }

    /// Tests refused deletions in a store that has no garbage to test them with.
    pub(crate) async fn probe_delete(&self) -> Result<(), StoreError> {
        if self.refused().deletes.is_none() || !self.may_try_deleting() {
            return Ok(());
        }
        match self.host.disk.remove(PROBE_FILE).await {
            Ok(()) => self.note_deleted().await,
            Err(why) => self.require_refusal(Operation::Delete, why).await,
        }
    }

    async fn change_refusals(&self, change: &(dyn Fn(&mut Record) + Sync)) -> Result<(), StoreError> {
        {
            let mut record = self.refusals.lock();
            let before = record.refused.clone();
            change(&mut record);
            record.refused.is_full &= record.refused.writes.is_some();
            if before.writes.is_some() && record.refused.writes.is_none() {
                record.resumed_at = Some(Instant::now());
            }
            if record.refused != before {
                tracing::warn!(refused = ?record.refused, "what the store refuses has changed");
            }
            self.index.save(KEY, &*record)?;
        }
        Ok(self.index.flush().await?)
    }

    /// Schedules a probe if the cluster has only just written this shard, which has turned out corrupt.
    pub(super) fn suspect_garbling(&self, entry: &Entry) {
        let is_fresh = self.host.clock.now_ms().abs_diff(entry.last_verified_ms) < FRESH_SHARD_MS;
        if is_fresh && entry.session.is_none() && !entry.bad {
            self.refusals.suspect_len.fetch_max(entry.file_len, Ordering::Relaxed);
        }
    }

    /// Ends the pause before the next probes, because the user may have removed the cause.
    pub(crate) fn request_retry(&self) {
        self.refusals.is_retry_requested.store(true, Ordering::Relaxed);
    }

    /// Tests the refused reads and writes again, if that is due. The sweep itself retries deletions.
    pub(crate) async fn probe_refusals(&self) -> Result<(), StoreError> {
        let is_requested =
            self.refusals.is_retry_requested.swap(false, Ordering::Relaxed) || mutant(Mutant::RetryAtOnce);
        self.refusals.lock().delete.take_if(|_| is_requested);
        let Record { refused, write, read, .. } = self.refusals.lock().clone();
        if let Some((shard, backoff)) = read
            && (is_requested || self.is_cheap_probe_due(backoff))
        {
            self.probe_read(shard).await?;
        }
        let suspect_len = self.refusals.suspect_len.swap(0, Ordering::Relaxed);
        match write.filter(|_| refused.writes.is_some()) {
            None if suspect_len > 0 => self.probe_write(suspect_len).await,
            Some(probe) if is_requested || self.is_write_probe_due(probe) => {
                self.probe_write(probe.len).await
            }
            _ => Ok(()),
        }
    }

    fn is_cheap_probe_due(&self, backoff: Backoff) -> bool {
        let now_ms = self.host.clock.now_ms();
        (backoff.last_ms + 1..=now_ms).contains(&self.findings.opened_ms)
            || backoff.is_over(now_ms, CHEAP_PAUSE_MS)
    }

    fn is_write_probe_due(&self, probe: WriteProbe) -> bool {
        let has_freed_space = self.stats().used + probe.len < probe.used;
        has_freed_space
            || match probe.is_cheap || !self.is_in_bucket() {
                true => self.is_cheap_probe_due(probe.backoff),
                false => probe.backoff.is_over(self.host.clock.now_ms(), COSTLY_PAUSE_MS),
            }
    }

    /// Reads the very shard, since a store may refuse only some, as in an archive class.
    async fn probe_read(&self, refused: ShardId) -> Result<(), StoreError> {
        let shard = match self.entry(refused)? {
            Some(_) => refused,
            None => self.list(None, 1)?.pop().map_or(refused, |(other, _)| other),
        };
        // Most reads are abandoned only because other shards were faster.
        let is_abandoned = self.refused().reads.is_none();
        let _undecided = self.refusals.undecided.try_read().ok().filter(|_| is_abandoned);
        // A short run may end during the probe, and the next one must repeat it.
        self.index.save(KEY, &*self.refusals.lock())?;
        let len = if is_abandoned { 1 } else { BUCKET_READ_BYTES };
        match self.host.disk.open(&file_name(shard), len).await {
            Err(why) if !is_damage(&why) => self.require_refusal(Operation::Read(shard), why).await,
            // One byte does not disprove a refusal that has come meanwhile.
            _ if is_abandoned && self.refused().reads.is_some() => Ok(()),
            _ => {
                self.change_refusals(&|record| {
                    record.read = None;
                    record.refused.reads = None;
                })
                .await
            }
        }
    }

    /// Writes ever more, up to `len` bytes, so that a failure usually costs little.
    async fn probe_write(&self, len: u64) -> Result<(), StoreError> {
        self.check_mounted().await?;
        let short = async {
            self.lease.renew(&self.host).await?;
            // The temp files of a bucket are on the local disk.
            if !self.is_in_bucket() {
                self.probe_temp_dir().await?;
            }
            Ok(self.write_probe_file(1).await.map(drop)?)
        };
        match short.await {
            Err(StoreError::Io(why)) => return self.require_refusal(Operation::Write(0), why).await,
            other => other?,
        }
        // The attempt counts from its start, because a short run may end during it.
        self.change_refusals(&|record| {
            let earlier = record.write.map(|probe| WriteProbe { is_cheap: false, ..probe });
            record.write = Some(self.after_write(earlier, len));
        })
        .await?;
        let written = async {
            for len in [len / 64, len / 8] {
                self.write_probe_file(len).await?;
            }
            let sent = self.write_probe_file(len).await?;
            // A failed read says nothing about writes.
            match self.host.disk.read(PROBE_FILE, 0, sent.len()).await {
                Ok(stored) if stored != sent => Err(io::Error::other(Garbled)),
                _ => Ok(()),
            }
        };
        let written = written.await;
        if let Err(why) = self.host.disk.remove(PROBE_FILE).await {
            self.note_failure(Operation::Delete, &why).await?;
        }
        match written {
            Ok(()) => self.change_refusals(&|record| record.refused.writes = None).await,
            Err(why) => self.require_refusal(Operation::Write(len), why).await,
        }
    }

    pub(super) async fn probe_temp_dir(&self) -> io::Result<()> {
        let name = format!("{TEMP_DIR}/probe");
        self.host.disk.create(&name).await.map(drop)?;
        self.host.disk.remove(&name).await
    }

    async fn write_probe_file(&self, len: u64) -> io::Result<Bytes> {
        // A file system that compresses would take any number of zeros.
        let mut bytes = vec![0; len as usize];
        self.host.entropy.fill(&mut bytes);
        let mut file = self.host.disk.create(PROBE_FILE).await?;
        let bytes = Bytes::from(bytes);
        file.append(bytes.clone()).await?;
        file.sync().await.map(|()| bytes)
    }

    /// Records a refusal, and passes on any other failure. A full disk must go on deleting.
    pub(super) async fn require_refusal(
        &self,
        operation: Operation,
        error: io::Error,
    ) -> Result<(), StoreError> {
        if self.note_failure(operation, &error).await? || DiskFull::is(&error) {
            Ok(())
        } else {
            Err(error.into())
        }
    }
}
