//! Validates fjall's journals before the engine opens them, and shortens them.
//!
//! The engine refuses to open after some torn writes that a power loss leaves, and silently
//! truncates some real corruption. This module truncates a torn tail, saves the removed bytes, and
//! rejects damage that a power loss cannot explain. It never interprets a value and never adds to a
//! journal.
//!
//! Only the format of fjall 3 is supported: the file `version` begins with `FJL` and the byte 3. A
//! journal `<number>.jnl` holds consecutive batches, possibly followed by zeros, because it is
//! preallocated to 64 MiB. Numbers are little-endian.
//!
//! ```text
//! batch  1 | entries: u32 | sequence: u64 | entry … | 3 | XXH3-64 of all entries: u64 | "FJL" 3
//! entry  2 | kind: u8 | compression: u8 | table: u64 | key length: u16 | length: u32
//!          | stored length: u32 | key | value
//!    or  4 | table: u64                                                 (the table was cleared)
//! ```
//!
//! Sequence numbers increase across all journals. No checksum covers them, so their order is
//! checked here too. Every journal but the newest was synced before the next one began.
//!
//! Damage before intact batches may be bit rot or reordered writes, and the journal cannot tell which.
//! Truncation leaves a prefix of what was written, and two later checks detect whether anything
//! acknowledged is gone:
//!
//! - **The high-water mark** (`node/src/raft/mark.rs`) is synced outside the engine before each
//!   acknowledgement. `LogStore::open` requires the entry it names, or a later purge point, and a vote at
//!   least as high. Otherwise it fails with `RaftStoreError::LogLost`, at every start.
//! - **The tables** (`FjallStore::check_tables_not_ahead`). Tables are written out individually, so one
//!   could be ahead of a truncated journal and mix two points in time. fjall syncs the journal before
//!   writing a table, so power loss alone cannot cause this. A table with a higher sequence number than
//!   the journal gives `KvError::Damaged`. The saved tail and the journal together are still the
//!   original.
#![expect(clippy::disallowed_methods, reason = "this file reads and truncates the engine's files")]

use farshore_core::host::kv::KvError;
use farshore_core::limits::KV_JOURNAL_TAILS_KEPT;
use farshore_core::os::sync_dir;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::Xxh3;

const VERSION_FILE: &str = "version";
pub(super) const LOCK_FILE: &str = "lock";
/// The end of a journal while it is being copied.
pub(super) const PART_FILE: &str = "journal-tail.part";
const MAGIC: [u8; 4] = *b"FJL\x03";

const START: u8 = 1;
const ITEM: u8 = 2;
const END: u8 = 3;
const CLEAR: u8 = 4;
/// The entry kinds: a value and two kinds of tombstone.
const KINDS: std::ops::RangeInclusive<u8> = 0..=2;
const PLAIN: u8 = 0;
const LZ4: u8 = 1;

/// Buffer size for reading, comparing and copying.
const STEP: usize = 64 << 10;
static ZEROS: [u8; STEP] = [0; STEP];

/// The result of scanning one journal.
struct JournalScan {
    path: PathBuf,
    /// Where the last valid batch begins.
    last_at: u64,
    /// Length of the prefix of valid batches.
    good: u64,
    /// Sequence number of the last valid batch.
    last: Option<u64>,
    len: u64,
    /// Whether anything but zeros follows the valid batches.
    torn: bool,
}

/// Truncates any torn tail of the journals in `dir`, so that the engine can open them. Returns the
/// sequence number of the last batch, or `None` if there is no batch or no database.
pub(super) fn truncate_torn_tails(dir: &Path) -> Result<Option<u64>, KvError> {
    if !dir.try_exists().map_err(|e| failed(dir, e))? {
        return Ok(None);
    }
    let _lock = lock(dir)?;
    let version = read_version(dir)?;
    match version.as_slice() {
        [] => return remove_half_created(dir, &scan_journals(dir)?),
        known if known == MAGIC => {}
        [b'F', b'J', b'L', _] => return Err(OTHER_FORMAT),
        _ => {
            return Err(KvError::Damaged(format!(
                "{} holds no valid version",
                dir.join(VERSION_FILE).display()
            )));
        }
    }
    let journals = scan_journals(dir)?;
    let last = journals.iter().filter_map(|journal| journal.last).next_back();
    reject_corruption(dir, &journals, last)?;
    for journal in journals.iter().filter(|journal| journal.torn) {
        truncate(dir, journal).map_err(|e| failed(&journal.path, e))?;
    }
    Ok(last)
}

/// The length of all journals. One that the engine has just removed counts as empty.
pub(super) fn total_len(dir: &Path) -> Result<u64, KvError> {
    Ok(list_journals(dir)?.iter().filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum())
}

/// Atomically replaces the only journal with its last batch. The tables must hold all earlier ones, and the
/// engine must write no more.
pub(super) fn keep_last_batch(dir: &Path) -> Result<(), KvError> {
    let [JournalScan { path, last_at, good, torn: false, .. }] = &scan_journals(dir)?[..] else {
        return Err(KvError::Io(format!("{} has no single, intact journal", dir.display())));
    };
    let replace = || {
        // An older journal that came back would be replayed without the deletions in this one.
        sync_dir(dir)?;
        let mut from = File::open(path)?;
        from.seek(SeekFrom::Start(*last_at))?;
        let mut to = File::create(dir.join(PART_FILE))?;
        io::copy(&mut from.take(good - last_at), &mut to)?;
        to.sync_all()?;
        fs::rename(dir.join(PART_FILE), path)?;
        sync_dir(dir)
    };
    replace().map_err(super::io_error)
}

const OTHER_FORMAT: KvError = KvError::Unsupported("read a database of any format but fjall 3's");

fn failed(path: &Path, error: io::Error) -> KvError {
    KvError::Io(format!("recover journal {}: {error}", path.display()))
}

/// Takes the engine's own lock, so that a journal in use is never truncated.
pub(super) fn lock(dir: &Path) -> Result<File, KvError> {
    let path = dir.join(LOCK_FILE);
    let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let file = file.map_err(|e| failed(&path, e))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(KvError::InUse),
        Err(TryLockError::Error(e)) => Err(failed(&path, e)),
    }
}

/// The first bytes of the version file. Empty if the file is missing or empty.
fn read_version(dir: &Path) -> Result<Vec<u8>, KvError> {
    let path = dir.join(VERSION_FILE);
    let mut version = Vec::new();
    match File::open(&path).and_then(|file| file.take(MAGIC.len() as u64).read_to_end(&mut version)) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => Err(failed(&path, e)),
        _ => Ok(version),
    }
}

/// Removes a half-created database. The version file is synced before the first batch, so without
/// it a power loss interrupted the creation. The empty leftovers would keep the engine from
/// creating the database again.
fn remove_half_created(dir: &Path, journals: &[JournalScan]) -> Result<Option<u64>, KvError> {
    let used = journals.iter().any(|journal| journal.good > 0 || journal.torn);
    if used || has_tables(dir).map_err(|e| failed(dir, e))? {
        return Err(KvError::Damaged(format!(
            "{} is gone or empty although there are records; nothing was touched",
            dir.join(VERSION_FILE).display()
        )));
    }
    for path in journals.iter().map(|journal| &journal.path).chain([&dir.join(VERSION_FILE)]) {
        match fs::remove_file(path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(failed(path, e)),
            _ => {}
        }
    }
    sync_dir(dir).map_err(|e| failed(dir, e))?;
    Ok(None)
}

/// Rejects damage that a power loss cannot cause. Truncation is allowed only if it leaves a prefix
/// of the writes; the Raft high-water mark then shows whether acknowledged data was lost.
fn reject_corruption(dir: &Path, journals: &[JournalScan], last: Option<u64>) -> Result<(), KvError> {
    if journals.is_empty() {
        return Err(KvError::Damaged(format!("the journals in {} are gone", dir.display())));
    }
    let Some(at) = journals.iter().position(|journal| journal.torn) else { return Ok(()) };
    let torn = &journals[at];
    let later = &journals[at + 1..];
    let why = if later.iter().any(|journal| journal.good > 0) {
        "although it was synced before the next journal began"
    } else if last.is_none() && has_tables(dir).map_err(|e| failed(dir, e))? {
        // Only a sequence number can show whether the tables are ahead of the remaining journal.
        "and no batch is left to tell whether the tables have lost anything"
    } else {
        return Ok(());
    };
    Err(KvError::Damaged(format!(
        "{} is damaged at byte {} {why}; nothing was touched",
        torn.path.display(),
        torn.good
    )))
}

/// Whether any table has been flushed to disk. Table 0 is the engine's own list of tables.
fn has_tables(dir: &Path) -> io::Result<bool> {
    let tables = match fs::read_dir(dir.join("keyspaces")) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(false),
        tables => tables?,
    };
    for table in tables {
        let table = table?;
        let files = table.path().join("tables");
        if table.file_name() != "0" && files.is_dir() && fs::read_dir(files)?.next().is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// All journals, oldest first. Unrecognized file names are left for the engine to reject.
fn list_journals(dir: &Path) -> Result<Vec<PathBuf>, KvError> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(dir).map_err(|e| failed(dir, e))? {
        let name = entry.map_err(|e| failed(dir, e))?.file_name();
        let number = name.to_str().and_then(|name| name.strip_suffix(".jnl"));
        numbers.extend(number.and_then(|number| number.parse::<u64>().ok()));
    }
    numbers.sort_unstable();
    Ok(numbers.iter().map(|number| dir.join(format!("{number}.jnl"))).collect())
}

fn scan_journals(dir: &Path) -> Result<Vec<JournalScan>, KvError> {
    let mut journals = Vec::new();
    let mut last = None;
    for path in list_journals(dir)? {
        let journal = scan_journal(path.clone(), last).map_err(|flaw| match flaw {
            Flaw::Io(e) => failed(&path, e),
            // No checksum covers the version byte of a batch.
            Flaw::OtherFormat | Flaw::Broken => {
                KvError::Damaged(format!("{} has another format than its database", path.display()))
            }
        })?;
        last = journal.last.or(last);
        journals.push(journal);
    }
    Ok(journals)
}

/// Scans a journal up to its end or its first invalid batch. `before` is the last sequence number
/// of the preceding journals.
fn scan_journal(path: PathBuf, before: Option<u64>) -> Result<JournalScan, Flaw> {
    let mut file = File::open(&path)?;
    let len = file.metadata()?.len();
    let (Range { start: last_at, end: good }, last) =
        last_batch(BufReader::with_capacity(STEP, &file), len, before)?;
    file.seek(SeekFrom::Start(good))?;
    let torn = !for_each_piece(&mut file, len - good, |_, bytes| Ok(is_zero(bytes)))?;
    Ok(JournalScan { path, last_at, good, last, len, torn })
}

/// Returns the length of the prefix of valid batches in a journal of `len` bytes, and the sequence
/// number of the last one.
pub fn whole_batches(file: impl BufRead, len: u64, before: Option<u64>) -> Result<(u64, Option<u64>), Flaw> {
    last_batch(file, len, before).map(|(bytes, last)| (bytes.end, last))
}

/// The bytes and the sequence number of the last batch in that prefix.
fn last_batch(file: impl BufRead, len: u64, before: Option<u64>) -> Result<(Range<u64>, Option<u64>), Flaw> {
    let mut reader = Reader { file, left: len };
    let mut bytes = 0..0;
    let mut last = None;
    loop {
        match reader.batch() {
            Ok(sequence) if last.or(before).is_none_or(|last| sequence > last) => {
                bytes = bytes.end..len - reader.left;
                last = Some(sequence);
            }
            Ok(_) | Err(Flaw::Broken) => return Ok((bytes, last)),
            Err(other) => return Err(other),
        }
    }
}

/// Why a batch cannot be read.
#[derive(Debug)]
pub enum Flaw {
    /// Reading the file failed.
    Io(io::Error),
    /// The batch is truncated or corrupt.
    Broken,
    /// Another version of the engine wrote it.
    OtherFormat,
}
impl From<io::Error> for Flaw {
    fn from(error: io::Error) -> Self {
        Flaw::Io(error)
    }
}

/// Parses batches. It never reads past the file's length and never buffers a whole value.
struct Reader<F> {
    file: F,
    left: u64,
}

impl<F: BufRead> Reader<F> {
    /// Reads a batch and returns its sequence number.
    fn batch(&mut self) -> Result<u64, Flaw> {
        let mut sum = Xxh3::new();
        if self.take()? != [START] {
            return Err(Flaw::Broken);
        }
        let entries = u32::from_le_bytes(self.take()?);
        let sequence = u64::from_le_bytes(self.take()?);
        for _ in 0..entries {
            self.entry(&mut sum)?;
        }
        if self.take()? != [END] || u64::from_le_bytes(self.take()?) != sum.digest() {
            return Err(Flaw::Broken);
        }
        match self.take()? {
            MAGIC => Ok(sequence),
            [b'F', b'J', b'L', _] => Err(Flaw::OtherFormat),
            _ => Err(Flaw::Broken),
        }
    }

    fn entry(&mut self, sum: &mut Xxh3) -> Result<(), Flaw> {
        let tag: [u8; 1] = self.take()?;
        sum.update(&tag);
        match tag {
            [ITEM] => self.item(sum),
            [CLEAR] => self.skip(8, sum),
            _ => Err(Flaw::Broken),
        }
    }

    fn item(&mut self, sum: &mut Xxh3) -> Result<(), Flaw> {
        let [kind, compression] = self.summed(sum)?;
        self.skip(8, sum)?;
        let key = u16::from_le_bytes(self.summed(sum)?);
        let len = u32::from_le_bytes(self.summed(sum)?);
        let stored = u32::from_le_bytes(self.summed(sum)?);
        let known = match compression {
            PLAIN => len == stored,
            LZ4 => true,
            _ => false,
        };
        if !known || !KINDS.contains(&kind) {
            return Err(Flaw::Broken);
        }
        self.skip(u64::from(key) + u64::from(stored), sum)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], Flaw> {
        self.left = self.left.checked_sub(N as u64).ok_or(Flaw::Broken)?;
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn summed<const N: usize>(&mut self, sum: &mut Xxh3) -> Result<[u8; N], Flaw> {
        let bytes = self.take()?;
        sum.update(&bytes);
        Ok(bytes)
    }

    fn skip(&mut self, len: u64, sum: &mut Xxh3) -> Result<(), Flaw> {
        self.left = self.left.checked_sub(len).ok_or(Flaw::Broken)?;
        let mut len = len;
        while len > 0 {
            let bytes = self.file.fill_buf()?;
            let bytes = bytes.get(..len.min(STEP as u64) as usize).unwrap_or(bytes);
            if bytes.is_empty() {
                return Err(Flaw::Io(io::ErrorKind::UnexpectedEof.into()));
            }
            sum.update(bytes);
            let read = bytes.len();
            self.file.consume(read);
            len -= read as u64;
        }
        Ok(())
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    ZEROS.starts_with(bytes)
}

/// Passes the next `len` bytes to `step` in pieces, each with its offset. Stops and returns false
/// as soon as `step` does.
fn for_each_piece(
    file: &mut File,
    len: u64,
    mut step: impl FnMut(u64, &[u8]) -> io::Result<bool>,
) -> io::Result<bool> {
    let mut buffer = vec![0; STEP];
    let mut at = 0;
    while at < len {
        let (piece, _) = buffer.split_at_mut((len - at).min(STEP as u64) as usize);
        file.read_exact(piece)?;
        if !step(at, piece)? {
            return Ok(false);
        }
        at += piece.len() as u64;
    }
    Ok(true)
}

/// Saves a journal's torn tail, then truncates it. A crash in between leaves the journal unchanged.
fn truncate(dir: &Path, journal: &JournalScan) -> io::Result<()> {
    let kept = save_tail(dir, journal)?;
    let file = OpenOptions::new().write(true).open(&journal.path)?;
    file.set_len(journal.good)?;
    file.sync_all()?;
    tracing::warn!(
        journal = %journal.path.display(),
        bytes = journal.len - journal.good,
        kept = %kept.display(),
        "truncated a journal's torn tail and saved a copy beside it"
    );
    Ok(())
}

/// Durably copies the torn tail to `<journal>.damaged-<number>`.
fn save_tail(dir: &Path, journal: &JournalScan) -> io::Result<PathBuf> {
    let tails = tails(dir)?;
    // Old tails can be deleted. A node that fails the high-water mark check writes nothing more, so
    // a new torn tail proves that it recovered after each earlier one.
    let dead = tails.len().saturating_sub(KV_JOURNAL_TAILS_KEPT - 1);
    tails.iter().take(dead).try_for_each(|(_, path)| fs::remove_file(path))?;
    let number = tails.last().map_or(1, |(number, _)| number.saturating_add(1));
    let mut name = journal.path.clone().into_os_string();
    name.push(format!(".damaged-{number}"));
    let part = dir.join(PART_FILE);
    let name = PathBuf::from(name);
    let mut from = File::open(&journal.path)?;
    from.seek(SeekFrom::Start(journal.good))?;
    let mut to = File::create(&part)?;
    let len = journal.len - journal.good;
    for_each_piece(&mut from, len, |at, bytes| {
        // A new journal is mostly a hole. Keep the copy sparse.
        if !is_zero(bytes) {
            to.seek(SeekFrom::Start(at))?;
            to.write_all(bytes)?;
        }
        Ok(true)
    })?;
    to.set_len(len)?;
    to.sync_all()?;
    fs::rename(part, &name)?;
    sync_dir(dir)?;
    Ok(name)
}

/// The tails saved earlier, oldest first.
fn tails(dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut tails = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let extension = path.extension().and_then(|e| e.to_str());
        let number = extension.and_then(|e| e.strip_prefix("damaged-")?.parse().ok());
        tails.extend(number.map(|number| (number, path)));
    }
    tails.sort();
    Ok(tails)
}

#[cfg(test)]
mod tests;
