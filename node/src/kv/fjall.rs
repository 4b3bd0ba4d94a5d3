//! The `fjall` engine, for data that must not be lost: the Raft log, the vote and the catalogue.
//!
//! All tables share one journal, so batches across tables are atomic and become durable in write
//! order. The simulator uses its own store instead.
#![expect(clippy::disallowed_methods, reason = "this file wraps the engine and its files")]

mod checkpoint;

mod views;

mod pinned;

mod verify;

use super::sync::{GroupSync, LOCK_PAUSE, LOCK_TRIES};
use super::{blocking, io_error, journal};
use async_trait::async_trait;
use checkpoint::Checkpoint;
use farshore_core::host::kv::{Kv, KvError, KvOp, KvPair, KvRead, Table, coalesce};
use farshore_core::limits::KV_KEY_BYTES_MAX;
use farshore_core::os;
use fjall::config::PartitioningPolicy;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Readable, Snapshot};
use lsm_tree::Cache;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::Duration;

/// Size limit for journals whose contents are not yet in tables. This is the engine's minimum.
const JOURNALS_BYTES: u64 = 64 << 20;
/// With this many journals, the active one included, `release_journals` steps in.
const JOURNALS_MAX: usize = 3;
/// The key of a row that only keeps a table from being empty. It sorts after every key and bound.
const ANCHOR: [u8; KV_KEY_BYTES_MAX + 1] = [0xff; KV_KEY_BYTES_MAX + 1];
/// Memtable size per table. It is small because there are about a dozen tables, and unflushed
/// memtables keep journals on disk.
const MEMTABLE_BYTES: u64 = 8 << 20;
/// The engine's background threads for flushes and compaction. With more than one, the first spins
/// for as long as a compaction is queued, because it keeps passing that on.
const WORKERS: usize = 1;
/// A batch waits while one of its tables has this many memtables to flush. With one more, the engine
/// would wait inside the commit, which blocks all readers and never ends if the worker has failed.
const SEALED_MEMTABLES_MAX: usize = 3;
const FLUSH_POLL: Duration = Duration::from_millis(5);

/// An open database.
pub(crate) struct FjallStore {
    db: Database,
    path: PathBuf,
    tables: RwLock<BTreeMap<Table, Keyspace>>,
    /// Held to create a table.
    creating: Mutex<()>,
    sync: GroupSync,
    /// Held to commit a batch, and shared to open a snapshot. Without it a flush or compaction in
    /// the background makes a batch visible while it is half inserted. It is true once a checkpoint has
    /// begun, after which a batch would go into a journal that is about to be replaced.
    commit: RwLock<bool>,
    /// Number of journals after the last batch.
    journals: AtomicUsize,
    views: Mutex<views::Views>,
}

impl FjallStore {
    /// Opens or creates the database in `path`, with `cache_bytes` for blocks read from disk.
    /// Blocks the thread.
    pub(crate) fn open(path: &Path, cache_bytes: u64) -> Result<Arc<dyn Kv>, KvError> {
        Ok(Arc::new(Self::open_own(path, cache_bytes)?))
    }

    /// Like [`Self::open`], and reads every table file to compare it with its checksum.
    pub(crate) fn open_verified(path: &Path, cache_bytes: u64) -> Result<Arc<dyn Kv>, KvError> {
        let store = Self::open_own(path, cache_bytes)?;
        store
            .tables
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .values()
            .try_for_each(verify::verify_files)?;
        Ok(Arc::new(store))
    }

    fn open_own(path: &Path, cache_bytes: u64) -> Result<Self, KvError> {
        let fresh = !path.exists();
        let (mut db, mut last) = open_locked(path, cache_bytes)?;
        if fresh {
            // A new journal is 64 MiB long (and empty: a sparse file). Opened again it is as long
            // as its contents.
            drop(db);
            (db, last) = open_locked(path, cache_bytes)?;
        }
        let mut tables = BTreeMap::new();
        for name in db.list_keyspace_names() {
            let table = table_of(&name).ok_or_else(|| KvError::Io(format!("unknown table {:?}", &*name)))?;
            tables.insert(table, db.keyspace(&name, table_options).map_err(engine)?);
        }
        let store = FjallStore {
            db,
            path: path.into(),
            tables: RwLock::new(tables),
            creating: Mutex::default(),
            sync: GroupSync::default(),
            commit: RwLock::default(),
            journals: AtomicUsize::new(0),
            views: Mutex::default(),
        };
        store.check_tables_not_ahead(last)?;
        store.sync_names()?;
        Ok(store)
    }

    /// Fails if a table holds a later batch than the journals. The engine syncs the journal before
    /// it flushes a table, so this means that the journal lost durable batches and the tables are
    /// inconsistent with each other.
    fn check_tables_not_ahead(&self, last: Option<u64>) -> Result<(), KvError> {
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner);
        let newest = tables.values().filter_map(|keyspace| keyspace.tree.get_highest_persisted_seqno()).max();
        match last.zip(newest) {
            Some((last, newest)) if newest > last => Err(KvError::Damaged(format!(
                "the journals in {} end with batch {last}, but tables hold batch {newest}; \
                 any truncated tail is saved beside its journal",
                self.path.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Syncs the directories that the engine creates but does not sync.
    fn sync_names(&self) -> Result<(), KvError> {
        let mut dirs = vec![self.path.join("keyspaces"), self.path.clone()];
        dirs.extend(self.path.parent().map(Path::to_path_buf));
        dirs.iter().try_for_each(|dir| os::sync_dir(dir)).map_err(io_error)
    }

    fn snapshot(&self) -> Snapshot {
        let _between_batches = self.commit.read().unwrap_or_else(PoisonError::into_inner);
        self.db.snapshot()
    }

    fn views(&self) -> MutexGuard<'_, views::Views> {
        self.views.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn commit(&self, batch: fjall::OwnedWriteBatch) -> Result<(), KvError> {
        let is_closed = self.commit.write().unwrap_or_else(PoisonError::into_inner);
        if *is_closed {
            return Err(KvError::Unsupported("be written after its node has stopped"));
        }
        batch.commit().map_err(engine)
    }

    /// Waits until the worker has caught up with these tables.
    fn wait_for_flushes(&self, tables: &BTreeMap<Table, Keyspace>) -> Result<(), KvError> {
        wait_for_worker(&self.db, || {
            tables.values().all(|table| table.tree.sealed_memtable_count() < SEALED_MEMTABLES_MAX)
        })
    }

    /// Ends all writes, unless a checkpoint has done so before.
    fn begin_checkpoint(&self) -> Option<Checkpoint> {
        let was_closed =
            std::mem::replace(&mut *self.commit.write().unwrap_or_else(PoisonError::into_inner), true);
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect();
        (!was_closed).then(|| Checkpoint { db: self.db.clone(), path: self.path.clone(), tables })
    }

    /// Lets the engine remove old journals when they pile up. It keeps a journal until each table
    /// has a row on disk that is as new, and a table that was emptied and compacted has none. So
    /// every table gets a new row and is flushed.
    fn release_journals(&self) -> Result<(), KvError> {
        let count = self.db.journal_count();
        if self.journals.swap(count, Ordering::Relaxed) >= count || count < JOURNALS_MAX {
            return Ok(());
        }
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner).clone();
        self.commit(anchors(&self.db, tables.values()))?;
        tables.values().try_for_each(|table| table.rotate_memtable().map(drop)).map_err(engine)
    }

    /// The table, or `None` if nothing was ever written to it.
    fn table(&self, table: Table) -> Option<Keyspace> {
        self.tables.read().unwrap_or_else(PoisonError::into_inner).get(&table).cloned()
    }

    /// The table, created if necessary. Its creation must be durable before its first batch,
    /// because recovery skips the batches of unknown tables.
    fn table_for_write(&self, table: Table) -> Result<Keyspace, KvError> {
        if let Some(keyspace) = self.table(table) {
            return Ok(keyspace);
        }
        // This takes many syncs, so readers must not wait for it.
        let _one = self.creating.lock().unwrap_or_else(PoisonError::into_inner);
        let keyspace = self.db.keyspace(&table_name(table), table_options).map_err(engine)?;
        self.sync_names()?;
        self.tables.write().unwrap_or_else(PoisonError::into_inner).insert(table, keyspace.clone());
        Ok(keyspace)
    }
}

fn anchors<'a>(db: &Database, tables: impl IntoIterator<Item = &'a Keyspace>) -> fjall::OwnedWriteBatch {
    let mut batch = db.batch();
    tables.into_iter().for_each(|table| batch.insert(table, &ANCHOR[..], ""));
    batch
}

fn wait_for_worker(db: &Database, is_done: impl Fn() -> bool) -> Result<(), KvError> {
    while !is_done() {
        // This fails once the worker has.
        db.persist(PersistMode::Buffer).map_err(engine)?;
        std::thread::sleep(FLUSH_POLL);
    }
    Ok(())
}

/// Each batch into a full memtable asks the worker to rotate it. Those requests would fill the queue
/// of a busy worker, which then blocks forever when it sends itself the flush
/// (<https://github.com/fjall-rs/fjall/pull/323>).
fn rotate_if_full(table: &Keyspace) -> Result<(), KvError> {
    if table.tree.active_memtable().size() > MEMTABLE_BYTES {
        table.rotate_memtable().map_err(engine)?;
    }
    Ok(())
}

/// Opens the database, retrying briefly while a closing store still holds the lock.
fn open_locked(path: &Path, cache_bytes: u64) -> Result<(Database, Option<u64>), KvError> {
    for _ in 0..LOCK_TRIES {
        match recover_and_open(path, cache_bytes) {
            Err(KvError::InUse) => std::thread::sleep(LOCK_PAUSE),
            opened => return opened,
        }
    }
    Err(KvError::InUse)
}

/// Truncates torn journals and opens the database. Also returns the sequence number of the last
/// journalled batch. Some corruption makes the engine panic, which becomes an error here.
fn recover_and_open(path: &Path, cache_bytes: u64) -> Result<(Database, Option<u64>), KvError> {
    let last = journal::truncate_torn_tails(path)?;
    let mut config =
        Database::builder(path).max_journaling_size(JOURNALS_BYTES).worker_threads(WORKERS).into_config();
    config.cache = shared_cache(cache_bytes);
    match catch_unwind(AssertUnwindSafe(|| Database::open(config))) {
        Ok(Err(fjall::Error::Locked)) => Err(KvError::InUse),
        Ok(opened) => Ok((opened.map_err(engine)?, last)),
        Err(_) => Err(KvError::Damaged("opening the database panicked".into())),
    }
}

/// The block cache of this size, which all databases of the process share. Its keys have a tree id
/// that is unique in the process, and new each time that a table is opened.
fn shared_cache(bytes: u64) -> Arc<Cache> {
    static CACHES: Mutex<BTreeMap<u64, Weak<Cache>>> = Mutex::new(BTreeMap::new());
    let mut caches = CACHES.lock().unwrap_or_else(PoisonError::into_inner);
    let known = caches.entry(bytes).or_default();
    let cache = known.upgrade().unwrap_or_else(|| Arc::new(Cache::with_capacity_bytes(bytes)));
    *known = Arc::downgrade(&cache);
    cache
}

fn table_options() -> KeyspaceCreateOptions {
    // A file's whole filter and index do not stay in the cache, and would be read again for each
    // lookup. That includes the first level: after sorted writes, as in a resync, its files move down
    // without being rewritten. A table keeps the options that it was created with.
    KeyspaceCreateOptions::default()
        .max_memtable_size(MEMTABLE_BYTES)
        .filter_block_partitioning_policy(PartitioningPolicy::all(true))
        .index_block_partitioning_policy(PartitioningPolicy::all(true))
}

fn table_name(table: Table) -> String {
    format!("t{table}")
}

fn table_of(name: &str) -> Option<Table> {
    name.strip_prefix('t')?.parse().ok()
}

/// Classifies an engine error: unparsable data is corruption, and a failed system call is not.
fn engine(error: fjall::Error) -> KvError {
    use fjall::Error::*;
    let text = error.to_string();
    match error {
        Io(error) | Storage(fjall::LsmError::Io(error)) => match error.kind() {
            // A corrupt file name, or a missing file.
            ErrorKind::InvalidData | ErrorKind::UnexpectedEof | ErrorKind::NotFound => KvError::Damaged(text),
            _ => io_error(error),
        },
        Storage(_) | JournalRecovery(_) | InvalidVersion(_) | Decompress(_) | InvalidTrailer
        | InvalidTag(_) | Unrecoverable => KvError::Damaged(text),
        _ => KvError::Io(text),
    }
}

/// Converts a panic of the engine on corrupt data into an error.
fn guarded<T>(read: impl FnOnce() -> Result<T, KvError>) -> Result<T, KvError> {
    catch_unwind(AssertUnwindSafe(read))
        .unwrap_or_else(|_| Err(KvError::Damaged("the engine panicked on corrupt data".into())))
}

impl KvRead for FjallStore {
    // Reads go through a snapshot, because a plain read could see a half-applied batch.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.table(table).map_or(Ok(None), |keyspace| get(&self.snapshot(), &keyspace, key))
    }
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<KvPair>, KvError> {
        self.scan_some(table, from, to, limit, usize::MAX)
    }
    fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<KvPair>, KvError> {
        let scan = |keyspace| scan(&self.snapshot(), &keyspace, from, to, limit, bytes_max);
        self.table(table).map_or(Ok(vec![]), scan)
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        self.table(table).map_or(Ok(None), |keyspace| last(&self.snapshot(), &keyspace, from, to))
    }
}

#[async_trait]
impl Kv for FjallStore {
    fn write(&self, batch: Vec<KvOp>) -> Result<(), KvError> {
        let mut writes = self.db.batch();
        let mut bytes = 0;
        let mut tables = BTreeMap::new();
        for ((table, key), value) in coalesce(batch)? {
            let keyspace = self.table_for_write(table)?;
            bytes += key.len() + value.as_ref().map_or(0, Vec::len);
            match value {
                Some(value) => writes.insert(&keyspace, key, value),
                None => writes.remove(&keyspace, key),
            }
            tables.insert(table, keyspace);
        }
        self.wait_for_flushes(&tables)?;
        self.commit(writes)?;
        tables.values().try_for_each(rotate_if_full)?;
        self.views().count_write(bytes as u64);
        self.release_journals()
    }
    async fn flush(&self) -> Result<(), KvError> {
        let db = self.db.clone();
        // The journal is append-only, so `fdatasync` (which covers the length) is enough.
        self.sync.run(move || db.persist(PersistMode::SyncData).map_err(engine)).await
    }
    fn freeze(&self) -> Result<Arc<dyn KvRead>, KvError> {
        // Tables first: one created in between is empty in the snapshot, and absent here.
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner).clone();
        let frozen = Frozen { snapshot: self.snapshot(), tables, db: self.db.clone() };
        Ok(self.views().open(frozen))
    }
    async fn prepare_for_reopen(&self) -> Result<(), KvError> {
        if journal::total_len(&self.path)? <= checkpoint::REPLAYED_BYTES_MAX {
            return Ok(());
        }
        let Some(checkpoint) = self.begin_checkpoint() else { return Ok(()) };
        blocking(move || checkpoint::STEPS.iter().try_for_each(|step| step(&checkpoint))).await
    }
}

struct Frozen {
    snapshot: Snapshot,
    tables: BTreeMap<Table, Keyspace>,
    db: Database,
}

impl KvRead for Frozen {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.tables.get(&table).map_or(Ok(None), |keyspace| get(&self.snapshot, keyspace, key))
    }
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<KvPair>, KvError> {
        self.scan_some(table, from, to, limit, usize::MAX)
    }
    fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<KvPair>, KvError> {
        let scan = |keyspace| scan(&self.snapshot, keyspace, from, to, limit, bytes_max);
        self.tables.get(&table).map_or(Ok(vec![]), scan)
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        self.tables.get(&table).map_or(Ok(None), |keyspace| last(&self.snapshot, keyspace, from, to))
    }
}

fn get(at: &Snapshot, table: &Keyspace, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
    if key.is_empty() {
        return Ok(None);
    }
    guarded(|| Ok(at.get(table, key).map_err(engine)?.map(|value| value.to_vec())))
}

fn scan(
    at: &Snapshot,
    table: &Keyspace,
    from: &[u8],
    to: &[u8],
    limit: usize,
    bytes_max: usize,
) -> Result<Vec<KvPair>, KvError> {
    if from >= to {
        return Ok(Vec::new());
    }
    guarded(|| take_rows(at.range(table, from..to).map(pair), limit, bytes_max))
}

/// Takes up to `limit` rows, and none after the one that reaches `bytes_max`.
fn take_rows(
    mut rows: impl Iterator<Item = Result<KvPair, KvError>>,
    limit: usize,
    bytes_max: usize,
) -> Result<Vec<KvPair>, KvError> {
    let mut found = Vec::new();
    let mut bytes = 0;
    while found.len() < limit && bytes < bytes_max {
        let Some((key, value)) = rows.next().transpose()? else { break };
        bytes += key.len() + value.len();
        found.push((key, value));
    }
    Ok(found)
}

fn last(at: &Snapshot, table: &Keyspace, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
    if from >= to {
        return Ok(None);
    }
    guarded(|| at.range(table, from..to).next_back().map(pair).transpose())
}

fn pair(guard: fjall::Guard) -> Result<KvPair, KvError> {
    let (key, value) = guard.into_inner().map_err(engine)?;
    Ok((key.to_vec(), value.to_vec()))
}

#[cfg(test)]
mod tests;
