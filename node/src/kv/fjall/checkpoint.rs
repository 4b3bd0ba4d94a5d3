//! Moves all rows into the tables at a clean stop, and cuts the journal down to one batch.
//!
//! The engine replays its whole journal at each start, and begins a new one only after 64 MB. It has no call that
//! does so sooner.
//!
//! A power cut leaves the long journal or the short one, and both give the same rows.

use super::{FLUSH_POLL, anchors, engine, wait_for_worker};
use crate::kv::journal;
use farshore_core::host::kv::KvError;
use fjall::{AbstractTree, Database, Keyspace, PersistMode};
use std::path::PathBuf;
use std::time::Duration;

/// A journal up to this size is kept. Each checkpoint adds small files, which a compaction must later merge into
/// the large ones.
pub(super) const REPLAYED_BYTES_MAX: u64 = 1 << 20;
/// A larger table is left to the engine's own compactions, so that the stop stays short.
const COMPACTED_BYTES_MAX: u64 = 1 << 30;
const COMPACTION_WAIT: Duration = Duration::from_secs(4);

/// A database that takes no other writes.
pub(super) struct Checkpoint {
    pub db: Database,
    pub path: PathBuf,
    pub tables: Vec<Keyspace>,
}

type Step = fn(&Checkpoint) -> Result<(), KvError>;

/// The files hold the same rows after each of these.
pub(super) const STEPS: [Step; 6] = [
    Checkpoint::flush_tables,
    Checkpoint::remove_sealed_journals,
    Checkpoint::write_last_batch,
    |checkpoint| journal::keep_last_batch(&checkpoint.path),
    Checkpoint::drop_deleted_rows,
    Checkpoint::await_compactions,
];

impl Checkpoint {
    /// The engine lets go of a memtable only when its file is durable.
    fn flush_tables(&self) -> Result<(), KvError> {
        self.tables.iter().try_for_each(|table| table.rotate_memtable().map(drop)).map_err(engine)?;
        wait_for_worker(&self.db, || self.tables.iter().all(|table| table.tree.sealed_memtable_count() == 0))
    }

    /// See `FjallStore::release_journals`.
    fn remove_sealed_journals(&self) -> Result<(), KvError> {
        if self.db.journal_count() > 1 {
            anchors(&self.db, &self.tables).commit().map_err(engine)?;
            self.flush_tables()?;
        }
        wait_for_worker(&self.db, || self.db.journal_count() == 1)
    }

    /// Its sequence number shows that no table is ahead of the journal, and the engine counts on from it.
    fn write_last_batch(&self) -> Result<(), KvError> {
        anchors(&self.db, self.tables.first()).commit().map_err(engine)?;
        self.db.persist(PersistMode::SyncAll).map_err(engine)
    }

    /// The flushes cause compactions. One that the stop cuts off is repeated while the next command runs.
    fn await_compactions(&self) -> Result<(), KvError> {
        let mut was_idle = false;
        for _ in 0..COMPACTION_WAIT.as_millis() / FLUSH_POLL.as_millis() {
            let is_idle = self.db.active_compactions() == 0;
            if std::mem::replace(&mut was_idle, is_idle) && is_idle {
                break;
            }
            std::thread::sleep(FLUSH_POLL);
        }
        Ok(())
    }

    /// A scan reads past deleted rows until they are compacted away, and each start scans the purged Raft log.
    fn drop_deleted_rows(&self) -> Result<(), KvError> {
        for table in &self.tables {
            // The length counts a deleted row twice: as itself and as its tombstone.
            let is_mostly_deleted = table.tree.tombstone_count() * 3 > table.tree.approximate_len() as u64;
            if is_mostly_deleted && table.tree.disk_space() <= COMPACTED_BYTES_MAX {
                table.major_compact().map_err(engine)?;
            }
        }
        Ok(())
    }
}
