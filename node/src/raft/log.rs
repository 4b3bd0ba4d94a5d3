//! The Raft log and vote, stored as checksummed records. An entry is acknowledged only after it is
//! durable and the high-water mark (`mark.rs`) covers it. A gap, a corrupt record or a lost tail is
//! an error and is never treated as a shorter log.

use super::mark::{Mark, MarkError, Promise};
use super::types::{Entry, LogId, Types, Vote};
use crate::catalogue::Catalogue;
use crate::kv::record::{Records, Row, delete, put};
use farshore_core::host::Disk;
use farshore_core::host::kv::{Kv, KvError, KvOp, Table};
use farshore_core::limits::RAFT_INSTALL_MS;
use farshore_core::mutant::{Mutant, mutant};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use serde::{Deserialize, Serialize};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// Log entries, keyed by big-endian index. Tables 16 to 31 of the catalogue's store are reserved
/// for Raft.
const LOG: Table = 16;
/// Vote, purge point and commit point.
const META: Table = 17;
const VOTE: &[u8] = b"vote";
const PURGED: &[u8] = b"purged";
const COMMITTED: &[u8] = b"committed";
/// Record format of both tables: openraft's types in postcard.
const VERSION: u8 = 1;

/// Number of entries read or deleted in one batch.
const PAGE: usize = 256;
/// Approximate size limit of one read, and so of one append. A single larger entry is still read.
const READ_BYTES_MAX: usize = 1 << 20;

/// Why the Raft store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum RaftStoreError {
    /// The store has lost an entry or a vote that the high-water mark records.
    #[error(
        "an acknowledged part of the log is gone: the high-water mark records {mark:?}, but the \
         store holds {found:?}"
    )]
    LogLost {
        /// What the mark records.
        mark: Box<Promise>,
        /// What the store holds.
        found: Box<Promise>,
    },
    /// The log has a gap at this index.
    #[error("log entry {0} is missing although later ones are there")]
    Hole(u64),
    /// The mark is missing although the log is not empty.
    #[error("the file {} is missing although the log is not empty", super::mark::MARK_FILE)]
    MarkLost,
    /// The mark cannot be read.
    #[error("{0}")]
    Mark(#[from] MarkError),
    /// The store failed, or a record in it is corrupt.
    #[error("read the Raft log: {0}")]
    Store(#[from] KvError),
    /// The disk failed.
    #[error("write the Raft mark: {0}")]
    Io(#[from] io::Error),
    /// A record has a valid checksum but an unknown format.
    #[error("{0} has a format this release does not know")]
    Format(&'static str),
    /// A purge would remove entries that the catalogue has not applied.
    #[error("log entries up to {0} were to be purged before the catalogue had them")]
    NotApplied(u64),
    /// openraft could not start.
    #[error("start Raft: {0}")]
    Start(String),
    /// openraft could not start because it read a corrupt record.
    #[error("start Raft: {0}")]
    Corrupt(String),
}

impl RaftStoreError {
    /// Whether the log or the mark is corrupt. Such a replica can only be discarded.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            RaftStoreError::Store(error) => error.is_damage(),
            RaftStoreError::LogLost { .. } | RaftStoreError::Hole(_) | RaftStoreError::MarkLost => true,
            RaftStoreError::Corrupt(_) => true,
            RaftStoreError::Mark(error) => matches!(error, MarkError::Damaged),
            RaftStoreError::Io(_)
            | RaftStoreError::Format(_)
            | RaftStoreError::NotApplied(_)
            | RaftStoreError::Start(_) => false,
        }
    }
}

/// The range of entries that the log must hold, and the last purged entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Bounds {
    purged: Option<LogId>,
    /// Index of the first entry; meaningful only if `last` is not purged.
    first: u64,
    last: Option<LogId>,
}

impl Bounds {
    /// The index after the last entry.
    fn next(&self) -> u64 {
        self.last.map_or(self.first, |id| id.index + 1)
    }
}

/// Read access to the log. Each replication task holds a clone.
#[derive(Clone)]
pub struct LogReader {
    records: Records,
    bounds: Arc<Mutex<Bounds>>,
    /// Term of the last stored vote. openraft's metrics show it only after a delay.
    voted: Arc<AtomicU64>,
    /// Bytes appended since [`LogReader::has_grown`] last returned true.
    grown: Arc<AtomicU64>,
    /// Size of the log when it was opened, plus the bytes appended since.
    written: Arc<AtomicU64>,
    /// The last commit index that was stored since the log was opened.
    committed: Arc<AtomicU64>,
    forgets_leader: bool,
}

/// This replica's log. openraft's core task owns it and awaits each write, so acknowledgements stay
/// in order without a lock.
pub struct LogStore {
    reader: LogReader,
    mark: Mark,
    /// A purge waits until this catalogue has applied the entries.
    state: Option<Catalogue>,
}

/// Poll interval while waiting for a snapshot to be installed.
const INSTALL_POLL: Duration = Duration::from_millis(5);

impl LogStore {
    /// Opens the log, verifies every record, and checks the log against the high-water mark.
    pub async fn open(kv: Arc<dyn Kv>, disk: Arc<dyn Disk>) -> Result<Self, RaftStoreError> {
        let records = Records::new(kv);
        let purged: Option<LogId> = meta(&records, PURGED)?;
        let vote: Option<Vote> = meta(&records, VOTE)?;
        // A killed process may have written its vote without flushing it. Raft takes what it reads
        // here for durable.
        if vote.is_some() {
            records.flush().await?;
        }
        sweep_purged(&records, purged)?;
        let (bounds, bytes) = verify_log(&records, purged)?;
        let found = Promise { log: bounds.last, vote };
        let mark = match Mark::open(disk.clone()).await? {
            Some(mark) => mark,
            None if found == Promise::default() => Mark::create(disk).await?,
            None => return Err(RaftStoreError::MarkLost),
        };
        let voted = Arc::new(AtomicU64::new(vote.map_or(0, |vote| vote.leader_id.term)));
        let reader = LogReader {
            records,
            bounds: Arc::new(Mutex::new(bounds)),
            voted,
            grown: Arc::default(),
            written: Arc::new(AtomicU64::new(bytes)),
            committed: Arc::default(),
            forgets_leader: false,
        };
        if !reader.covers(mark.promise(), vote)? {
            return Err(RaftStoreError::LogLost { mark: Box::new(mark.promise()), found: Box::new(found) });
        }
        Ok(LogStore { reader, mark, state: None })
    }

    /// Makes each purge wait until this catalogue has applied the entries. openraft purges the
    /// entries that a snapshot replaces without waiting for its installation, so a crash in between
    /// would lose both.
    pub fn never_ahead_of(self, state: Catalogue) -> Self {
        LogStore { state: Some(state), ..self }
    }

    /// Reports the stored vote as uncommitted. The term and the candidate stay, and Raft needs no more.
    pub(super) fn forgetting_leader(self, forgets_leader: bool) -> Self {
        LogStore { reader: LogReader { forgets_leader, ..self.reader }, ..self }
    }

    async fn wait_applied(&self, index: u64) -> Result<(), RaftStoreError> {
        let Some(state) = &self.state else { return Ok(()) };
        let deadline = Instant::now() + Duration::from_millis(RAFT_INSTALL_MS);
        while state.applied() < index {
            // Time out: a failed installation has stopped the replica, but openraft notices only
            // after the purge returns.
            if Instant::now() >= deadline {
                return Err(RaftStoreError::NotApplied(index));
            }
            tokio::time::sleep(INSTALL_POLL).await;
        }
        Ok(())
    }

    /// The last vote in the high-water mark.
    pub(crate) fn vote(&self) -> Option<Vote> {
        self.mark.promise().vote
    }

    /// Whether this replica has never stored a vote or a log entry.
    pub(crate) fn is_pristine(&self) -> bool {
        self.reader.bounds().last.is_none() && self.mark.promise() == Promise::default()
    }

    /// Whether a store has no log, vote or purge point. Unlike [`LogStore::open`], this writes
    /// nothing.
    pub(crate) fn holds_nothing(kv: Arc<dyn Kv>) -> Result<bool, RaftStoreError> {
        let records = Records::new(kv);
        let vote: Option<Vote> = meta(&records, VOTE)?;
        let purged: Option<LogId> = meta(&records, PURGED)?;
        let entries = records.scan(LOG, &key(0), &[0xff; 9], 1)?;
        Ok(vote.is_none() && purged.is_none() && entries.is_empty())
    }

    /// Deletes the log, vote and purge point of a stopped replica.
    pub(super) async fn wipe(kv: Arc<dyn Kv>) -> Result<(), RaftStoreError> {
        let records = Records::new(kv);
        for table in [LOG, META] {
            loop {
                let rows = records.scan_some(table, &[], &[0xff; 16], PAGE, READ_BYTES_MAX)?;
                if rows.is_empty() {
                    break;
                }
                records.write(rows.into_iter().map(|row| delete(table, row.key)).collect())?;
            }
        }
        Ok(records.flush().await?)
    }

    /// The last entry, purged or not.
    pub(super) fn last(&self) -> Option<LogId> {
        self.reader.bounds().last
    }

    /// A reader that stays valid after openraft takes ownership of the store.
    pub(super) fn reader(&self) -> LogReader {
        self.reader.clone()
    }

    fn put_meta<T: Serialize>(&self, key: &[u8], value: &T) -> Result<(), KvError> {
        self.reader.records.write(vec![put(META, key, VERSION, &encode(value))])
    }
    pub(super) async fn store_vote(&mut self, vote: &Vote) -> Result<(), RaftStoreError> {
        self.put_meta(VOTE, vote)?;
        self.reader.voted.store(vote.leader_id.term, Ordering::Relaxed);
        if mutant(Mutant::VoteForgotten) {
            return Ok(());
        }
        self.reader.records.flush().await?;
        Ok(self.mark.set_vote(*vote).await?)
    }
    pub(super) async fn store_entries(&mut self, entries: Vec<Entry>) -> Result<(), RaftStoreError> {
        let Some(last) = entries.last().map(|e| e.log_id) else { return Ok(()) };
        let bounds = self.reader.bounds();
        let first = entries.first().map_or(0, |e| e.log_id.index);
        let expected = if bounds.last.is_some() { bounds.next() } else { first };
        if let Some((_, hole)) = entries.iter().zip(expected..).find(|(e, index)| e.log_id.index != *index) {
            return Err(RaftStoreError::Hole(hole));
        }
        let mut bytes = 0;
        let rows = entries.iter().map(|e| {
            let entry = encode(e);
            bytes += entry.len() as u64;
            put(LOG, key(e.log_id.index), VERSION, &entry)
        });
        self.reader.records.write(rows.collect())?;
        self.reader.grown.fetch_add(bytes, Ordering::Relaxed);
        self.reader.written.fetch_add(bytes, Ordering::Relaxed);
        self.reader.set_bounds(Bounds {
            first: if bounds.last.is_some() { bounds.first } else { first },
            last: Some(last),
            ..bounds
        });
        if mutant(Mutant::LogUnflushed) {
            return Ok(());
        }
        self.reader.records.flush().await?;
        // Advance the mark last. After a crash, a mark ahead of the log would make a healthy
        // replica look corrupt.
        Ok(self.mark.set_log(Some(last)).await?)
    }
    async fn cut_tail(&mut self, last: Option<LogId>) -> Result<(), RaftStoreError> {
        let bounds = self.reader.bounds();
        let since = last.map_or(0, |last| last.index + 1).max(bounds.first);
        let Some(old) = bounds.last.filter(|old| old.index >= since) else { return Ok(()) };
        let last = last.filter(|last| last.index >= bounds.first).or(bounds.purged);
        // Lower the mark first. A crash then leaves a log that is longer than the mark, which is
        // harmless.
        self.mark.set_log(last).await?;
        self.reader.set_bounds(Bounds { last, ..bounds });
        // Delete from the end, so that a crash between two batches leaves no gap.
        let mut to = old.index + 1;
        while to > since {
            let from = since.max(to.saturating_sub(PAGE as u64));
            self.reader.records.write((from..to).rev().map(|i| delete(LOG, key(i))).collect())?;
            to = from;
        }
        Ok(self.reader.records.flush().await?)
    }
    pub(super) async fn drop_head(&mut self, upto: LogId) -> Result<(), RaftStoreError> {
        let bounds = self.reader.bounds();
        if bounds.purged.is_some_and(|purged| purged.index >= upto.index) {
            return Ok(());
        }
        self.wait_applied(upto.index).await?;
        self.reader.purge(upto).await?;
        // A snapshot may reach beyond the last acknowledged entry. The mark must then cover it.
        match self.mark.promise().log {
            Some(promised) if promised.index >= upto.index => Ok(()),
            _ => Ok(self.mark.set_log(Some(upto)).await?),
        }
    }
}

impl LogReader {
    fn bounds(&self) -> Bounds {
        *self.bounds.lock().expect("lock poisoned")
    }
    fn set_bounds(&self, bounds: Bounds) {
        *self.bounds.lock().expect("lock poisoned") = bounds;
    }

    async fn purge(&self, upto: LogId) -> Result<(), RaftStoreError> {
        let bounds = self.bounds();
        let last = bounds.last.filter(|last| last.index > upto.index).or(Some(upto));
        // Move the bounds first, so that readers stop asking for these entries. Likewise, the first
        // batch holds the purge point.
        self.set_bounds(Bounds { purged: Some(upto), first: upto.index + 1, last });
        let mut batch = vec![put(META, PURGED, VERSION, &encode(&upto))];
        let end = bounds.last.map_or(bounds.first, |last| last.index.min(upto.index) + 1);
        for index in bounds.first..end {
            batch.push(delete(LOG, key(index)));
            if batch.len() >= PAGE {
                self.records.write(std::mem::take(&mut batch))?;
            }
        }
        self.records.write(batch)?;
        // The engine keeps batches in order, so the applied state is durable whenever the purge is.
        Ok(self.records.flush().await?)
    }

    /// Purges the log up to an applied entry, if it still has that. openraft must have stopped.
    pub(super) async fn purge_stopped(&self, index: u64) -> Result<(), RaftStoreError> {
        let Some(upto) = self.entry(index)? else { return Ok(()) };
        self.purge(upto.log_id).await
    }

    /// The first corrupt record that was read, if any.
    pub(crate) fn damage(&self) -> Option<String> {
        self.records.damage()
    }

    /// Term of the last vote that was stored; 0 if there was none.
    pub(crate) fn voted(&self) -> u64 {
        self.voted.load(Ordering::Relaxed)
    }

    /// Whether more than `bytes` were appended since this last returned true.
    pub(crate) fn has_grown(&self, bytes: u64) -> bool {
        let has_grown = self.grown.load(Ordering::Relaxed) > bytes;
        if has_grown {
            self.grown.store(0, Ordering::Relaxed);
        }
        has_grown
    }

    /// Counts the log's size when it was opened, plus the bytes appended since.
    pub(super) fn written(&self) -> &Arc<AtomicU64> {
        &self.written
    }

    /// The last commit index that was stored since the log was opened, or 0.
    pub(super) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    /// Index of the first entry that was not purged.
    pub(crate) fn first(&self) -> u64 {
        self.bounds().first
    }

    /// About 1 MiB of entries starting at `from`, skipping purged ones. Empty at the end of the
    /// log.
    pub(crate) fn page(&self, from: u64) -> Result<Vec<Entry>, RaftStoreError> {
        self.read_some(from, u64::MAX, READ_BYTES_MAX)
    }

    /// One entry, unless it was purged or lies beyond the end.
    pub(super) fn entry(&self, index: u64) -> Result<Option<Entry>, RaftStoreError> {
        Ok(self.read(index, index + 1)?.pop())
    }

    /// The entries of `from..to` that lie within the log's bounds. A gap is an error.
    fn read(&self, from: u64, to: u64) -> Result<Vec<Entry>, RaftStoreError> {
        self.read_some(from, to, usize::MAX)
    }

    /// Like [`LogReader::read`], but stops after the entry that reaches `bytes_max`.
    fn read_some(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, RaftStoreError> {
        loop {
            let bounds = self.bounds();
            let read = self.read_within(bounds, from, to, bytes_max);
            // Retry if a concurrent truncation or purge has moved the bounds.
            if read.is_ok() || self.bounds() == bounds {
                return read;
            }
        }
    }
    fn read_within(
        &self,
        bounds: Bounds,
        from: u64,
        to: u64,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, RaftStoreError> {
        let mut next = from.max(bounds.first);
        let to = to.min(bounds.next());
        let mut entries = Vec::new();
        let mut bytes = 0;
        while next < to && bytes < bytes_max {
            let limit = PAGE.min((to - next) as usize);
            let budget = READ_BYTES_MAX.min(bytes_max - bytes);
            let rows = self.records.scan_some(LOG, &key(next), &key(to), limit, budget)?;
            if rows.is_empty() {
                return Err(RaftStoreError::Hole(next));
            }
            for row in &rows {
                entries.push(entry(row, next)?);
                next += 1;
                bytes += row.key.len() + row.payload.len();
            }
        }
        Ok(entries)
    }

    /// Whether the store still holds the entry and the vote in the mark.
    fn covers(&self, mark: Promise, vote: Option<Vote>) -> Result<bool, RaftStoreError> {
        let vote_kept = mark.vote.is_none_or(|promised| vote.is_some_and(|vote| vote >= promised));
        let bounds = self.bounds();
        let log_kept = match mark.log {
            None => true,
            Some(promised) if bounds.purged.is_some_and(|purged| purged.index >= promised.index) => true,
            Some(promised) => {
                let there = self.read(promised.index, promised.index.saturating_add(1))?;
                there.first().is_some_and(|entry| entry.log_id == promised)
            }
        };
        Ok(vote_kept && log_kept)
    }
}

fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("our own types always encode into memory")
}

fn decode<T: for<'a> Deserialize<'a>>(
    what: &'static str,
    version: u8,
    payload: &[u8],
) -> Result<T, RaftStoreError> {
    if version != VERSION {
        return Err(RaftStoreError::Format(what));
    }
    postcard::from_bytes(payload).map_err(|_| RaftStoreError::Format(what))
}

fn meta<T: for<'a> Deserialize<'a>>(records: &Records, key: &[u8]) -> Result<Option<T>, RaftStoreError> {
    let Some((version, payload)) = records.get(META, key)? else { return Ok(None) };
    decode("a Raft state record", version, &payload).map(Some)
}

/// Decodes a row and checks that it is the entry at `index`.
fn entry(row: &Row, index: u64) -> Result<Entry, RaftStoreError> {
    if row.key != key(index) {
        return Err(RaftStoreError::Hole(index));
    }
    let entry: Entry = decode("a log entry", row.version, &row.payload)?;
    if entry.log_id.index == index { Ok(entry) } else { Err(RaftStoreError::Format("a log entry")) }
}

/// Finishes a purge that a crash interrupted.
fn sweep_purged(records: &Records, purged: Option<LogId>) -> Result<(), RaftStoreError> {
    let Some(purged) = purged else { return Ok(()) };
    loop {
        let end = key(purged.index.saturating_add(1));
        let rows = records.scan_some(LOG, &key(0), &end, PAGE, READ_BYTES_MAX)?;
        if rows.is_empty() {
            return Ok(());
        }
        records.write(rows.into_iter().map(|row| delete(LOG, row.key)).collect::<Vec<KvOp>>())?;
    }
}

/// Reads the whole log and returns its bounds and size, so that corruption is found before this
/// replica votes.
fn verify_log(records: &Records, purged: Option<LogId>) -> Result<(Bounds, u64), RaftStoreError> {
    let first = purged.map_or(0, |purged| purged.index + 1);
    let mut bounds = Bounds { purged, first, last: purged };
    let mut bytes = 0;
    loop {
        let next = bounds.last.map_or(first, |last| last.index + 1);
        let rows = records.scan_some(LOG, &key(next), &[0xff; 9], PAGE, READ_BYTES_MAX)?;
        if rows.is_empty() {
            return Ok((bounds, bytes));
        }
        for (row, index) in rows.iter().zip(next..) {
            bounds.last = Some(entry(row, index)?.log_id);
            bytes += row.payload.len() as u64;
        }
    }
}

impl RaftLogReader<Types> for LogReader {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        let from = match range.start_bound() {
            Bound::Included(index) => *index,
            Bound::Excluded(index) => index.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let to = match range.end_bound() {
            Bound::Included(index) => index.saturating_add(1),
            Bound::Excluded(index) => *index,
            Bound::Unbounded => u64::MAX,
        };
        self.read(from, to).map_err(io::Error::other)
    }
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_some(start, end, READ_BYTES_MAX).map_err(io::Error::other)
    }
    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote: Option<Vote> = meta(&self.records, VOTE).map_err(io::Error::other)?;
        Ok(vote.map(|vote| Vote { committed: vote.committed && !self.forgets_leader, ..vote }))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogReader;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let bounds = self.reader.bounds();
        Ok(LogState { last_purged_log_id: bounds.purged, last_log_id: bounds.last })
    }
    async fn get_log_reader(&mut self) -> LogReader {
        self.reader.clone()
    }
    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.store_vote(vote).await.map_err(io::Error::other)
    }
    /// Not flushed: it only saves work after a restart, and the state it refers to is in the same
    /// journal.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.reader.committed.store(committed.map_or(0, |id| id.index), Ordering::Relaxed);
        self.put_meta(COMMITTED, &committed).map_err(io::Error::other)
    }
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(meta::<Option<LogId>>(&self.reader.records, COMMITTED).map_err(io::Error::other)?.flatten())
    }
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // Writing inline keeps the callbacks in order, and nothing is replicated or applied before it is durable.
        self.store_entries(entries.into_iter().collect()).await.map_err(io::Error::other)?;
        callback.io_completed(Ok(()));
        Ok(())
    }
    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.cut_tail(last).await.map_err(io::Error::other)
    }
    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.drop_head(upto).await.map_err(io::Error::other)
    }
}
