//! The index of one file in the local cache: a record for each chunk of its last backup.
//!
//! ```text
//! sealed records | sealed postcard of the history and the rows | length of that, u32 LE
//! ```
//!
//! Only the rows are held in memory, in 50 bytes for each chunk. Another format needs other purposes.

use super::layers::History;
use super::matcher::Hashes;
use super::record::Record;
use crate::crypto::BlockKeys;
use crate::files::ReadAt;
use crate::format::nodes::encode;
use farshore_core::id::ChunkId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const RECORD_PURPOSE: &[u8] = b"record 1";
const TAIL_PURPOSE: &[u8] = b"rows 2";
/// That is enough for some terabytes of a file.
const ROWS_MAX: usize = 2 << 20;
/// Most that a row takes in the file.
pub(super) const ROW_BYTES: usize = 48;
/// Old chunks that a new one is compared with.
const CANDIDATES_MAX: usize = 12;

/// The start of a chunk's id, or the strong hash of its first block.
type Key = [u8; 8];

fn id_key(id: &ChunkId) -> Key {
    std::array::from_fn(|at| id.0[at])
}

fn block_key(hashes: &Hashes) -> Key {
    std::array::from_fn(|at| hashes[2 + at])
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Row {
    /// Where the chunk is in its file.
    offset: u64,
    len: u32,
    id: Key,
    first_block: Key,
    /// Where its record is in the index.
    place: (u64, u32),
}

pub(super) struct Index {
    file: Arc<dyn ReadAt>,
    pub history: History,
    /// In the order of the file. A chunk of zeros has none.
    rows: Vec<Row>,
    by_id: Vec<u32>,
    by_first_block: Vec<u32>,
}

impl Index {
    /// `None` if it is damaged, or of another repository. It blocks.
    pub fn open(keys: &BlockKeys, file: Arc<dyn ReadAt>, len: u64) -> Option<Index> {
        let end = len.checked_sub(4)?;
        let tail_len = u32::from_le_bytes(file.read_at(end, 4).ok()?.try_into().ok()?) as usize;
        if tail_len > (ROWS_MAX + 16) * ROW_BYTES {
            return None;
        }
        let start = end.checked_sub(tail_len as u64)?;
        let mut tail = file.read_at(start, tail_len).ok()?;
        let (history, rows): (History, Vec<Row>) =
            postcard::from_bytes(keys.open(TAIL_PURPOSE, &mut tail)?).ok()?;
        let sorted = |key: fn(&Row) -> Key| {
            let mut all = Vec::from_iter(0..rows.len() as u32);
            all.sort_by_key(|at| key(&rows[*at as usize]));
            all
        };
        Some(Index {
            file,
            history,
            by_id: sorted(|row| row.id),
            by_first_block: sorted(|row| row.first_block),
            rows,
        })
    }

    /// It blocks.
    pub fn read(&self, keys: &BlockKeys, row: &Row) -> Option<Record> {
        let mut sealed = self.file.read_at(row.place.0, row.place.1 as usize).ok()?;
        Record::decode(keys.open(RECORD_PURPOSE, &mut sealed)?)
    }

    pub(crate) fn with_id(&self, id: &ChunkId, near: u64) -> Option<Row> {
        self.nearest(&self.by_id, |row| row.id, id_key(id), near)
    }

    fn nearest(&self, sorted: &[u32], key_of: fn(&Row) -> Key, key: Key, offset: u64) -> Option<Row> {
        let row = |at: &u32| self.rows[*at as usize];
        let next = sorted.partition_point(|at| (key_of(&row(at)), row(at).offset) < (key, offset));
        let around = sorted[next.saturating_sub(1)..].iter().take(2).map(row);
        around.filter(|row| key_of(row) == key).min_by_key(|row| row.offset.abs_diff(offset))
    }

    /// The rows of the chunks that overlap `len` bytes from `offset`, and then those just before and after.
    fn around(&self, offset: u64, len: u32) -> impl Iterator<Item = Row> {
        let within = |from: u64, to: u64| {
            let first = self.rows.partition_point(|row| row.offset + u64::from(row.len) <= from);
            self.rows[first..].iter().copied().take_while(move |row| row.offset < to)
        };
        let end = offset.saturating_add(len.into());
        let slack = u64::from(len / 4);
        within(offset, end).chain(within(offset.saturating_sub(slack), end.saturating_add(slack)))
    }
}

/// Follows a file through its index, however far insertions and deletions have shifted it.
pub(super) struct Cursor {
    pub index: Arc<Index>,
    /// The old offset less the new one, at the last chunk that was recognised.
    shift: i64,
}

impl Cursor {
    pub fn new(index: Index) -> Self {
        Cursor { index: Arc::new(index), shift: 0 }
    }

    /// The old chunks that a new one may share bytes with, the likeliest first. Chunks are cut by their
    /// contents, so a changed one mostly begins like the old.
    pub(crate) fn candidates(
        &mut self,
        offset: u64,
        id: &ChunkId,
        len: u32,
        first: Option<Hashes>,
    ) -> Vec<Row> {
        let index = &self.index;
        let expected = offset.saturating_add_signed(self.shift);
        let same = index.with_id(id, expected);
        let first = first.filter(|first| *first != Hashes::default());
        let alike =
            || index.nearest(&index.by_first_block, |row| row.first_block, block_key(&first?), expected);
        let anchor = same.or_else(alike).map(|row| row.offset);
        self.shift = anchor.map_or(self.shift, |old| old as i64 - offset as i64);
        let mut rows = Vec::from_iter(same);
        if same.is_none() {
            // A disk has no shift, even if one of its chunks is like another.
            for row in anchor.into_iter().chain([expected, offset]).flat_map(|old| index.around(old, len)) {
                if rows.len() < CANDIDATES_MAX && rows.iter().all(|known| known.id != row.id) {
                    rows.push(row);
                }
            }
        }
        rows
    }
}

/// A record that is ready for an index.
pub(super) struct SealedRecord {
    row: Row,
    pub bytes: Vec<u8>,
}

impl SealedRecord {
    /// `None` for a chunk with nothing to match.
    pub fn of(keys: &BlockKeys, offset: u64, record: &Record) -> Option<Self> {
        let first_block = block_key(record.hashes.first()?);
        let row = Row { offset, len: record.len, id: id_key(&record.id), first_block, place: (0, 0) };
        (record.weight() > 0)
            .then(|| SealedRecord { row, bytes: keys.seal(RECORD_PURPOSE, &record.encode()) })
    }
}

/// Collects the bytes of a new index.
#[derive(Default)]
pub(super) struct IndexBuilder {
    rows: Vec<Row>,
    len: u64,
    /// What has not been written yet.
    pub waiting: Vec<u8>,
}

impl IndexBuilder {
    pub(crate) fn push(&mut self, SealedRecord { row, bytes }: SealedRecord) {
        if self.rows.len() < ROWS_MAX {
            self.rows.push(Row { place: (self.len, bytes.len() as u32), ..row });
            self.len += bytes.len() as u64;
            self.waiting.extend_from_slice(&bytes);
        }
    }

    /// The last bytes.
    pub(crate) fn finish(mut self, keys: &BlockKeys, history: &History) -> Vec<u8> {
        let tail = keys.seal(TAIL_PURPOSE, &encode(&(history, &self.rows)));
        self.waiting.extend_from_slice(&tail);
        self.waiting.extend_from_slice(&(tail.len() as u32).to_le_bytes());
        self.waiting
    }
}
