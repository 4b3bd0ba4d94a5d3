//! The replicated catalogue: a deterministic state machine over its own key-value tables. It uses
//! no clock, randomness or other I/O. Commands carry their ids and timestamps;
//! `farshore_core::catalogue::Command` documents each one.
//!
//! A single writer applies log entries through a [`Tx`]. Readers query a [`View`], an immutable
//! state at one applied index. A Raft snapshot transfers the whole catalogue as an image
//! (`image.rs`).

pub mod part;

pub mod image;

pub mod outline;

pub mod safety;

mod size;

pub(crate) mod history;

mod machines;

mod exposure;
mod labels;

mod readable;

mod policy_source;

mod suspects;

mod dates;

pub mod view;

mod apply;

mod tx;

mod garbage;

mod duplicates;

mod grants;

mod stored_live;

mod live;

mod read;

mod migrate;

mod tables;

mod ordinals;

mod clock;

mod error;

pub(crate) use apply::placed_shards;
pub use error::CatalogueError;
pub(crate) use garbage::GarbageFilter;
pub use garbage::{PackUse, RepoUse};
pub use image::{ImagePage, ImageReader, ImageRow, ImageWriter};
pub use live::LiveSet;
pub(crate) use ordinals::Ordinals;
pub use part::{Part, PartBuilder, PartHeader};
pub(crate) use safety::{Safety, SafetyScan};
pub(crate) use tables::PolicySource;
pub use tables::{NoteKey, StateHash};
pub use tx::Tx;
pub use view::{Counts, Page, View};

use crate::kv::record::{self, Records};
use farshore_core::host::Kv;
use farshore_core::host::kv::{KvRead, Table};
use farshore_core::level::FEATURE_LEVEL;
use farshore_core::limits::RAFT_SNAPSHOT_PAGE_BYTES;
use read::{Read, Stored};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tables::*;

/// One replica's catalogue. Clones share the same state.
#[derive(Clone)]
pub struct Catalogue {
    inner: Arc<Inner>,
}

pub(crate) struct Inner {
    records: Records,
    live: Mutex<Live>,
    /// Highest feature level this node supports. It refuses to serve a cluster above that level.
    level: u32,
    /// See [`outline`].
    is_outline: bool,
}

/// The writer's cached state. Readers load theirs from a frozen view.
struct Live {
    generation: Generation,
    head: Head,
    state: State,
    /// Incremented by every commit and image install, so that a stale transaction is detected.
    change: u64,
    /// An image is being staged under the next generation.
    staging: bool,
    /// Resume keys for the cleanup of dead rows, by table and first dead generation.
    cleared: BTreeMap<(Table, Generation), Vec<u8>>,
}

impl Inner {
    /// Fails if this node does not support the cluster's feature level.
    fn check_level(&self, cluster: u32) -> Result<(), CatalogueError> {
        if cluster > self.level {
            return Err(CatalogueError::Level { cluster, own: self.level });
        }
        Ok(())
    }

    fn live(&self) -> MutexGuard<'_, Live> {
        self.live.lock().expect("lock poisoned")
    }
}

impl Catalogue {
    /// Opens the catalogue in this store, or an empty one if there is none.
    pub fn open(kv: Arc<dyn Kv>) -> Result<Self, CatalogueError> {
        Self::open_at(kv, FEATURE_LEVEL)
    }

    /// Opens the catalogue on a node limited to feature level `level`. Fails if the cluster's level
    /// is higher.
    pub(crate) fn open_at(kv: Arc<dyn Kv>, level: u32) -> Result<Self, CatalogueError> {
        Self::open_as(kv, level, false)
    }

    fn open_as(kv: Arc<dyn Kv>, level: u32, is_outline: bool) -> Result<Self, CatalogueError> {
        let records = Records::new(kv);
        let (generation, head, state) = load(&records)?;
        let cluster = state.level;
        let cleared = BTreeMap::new();
        let live = Mutex::new(Live { generation, head, state, change: 0, staging: false, cleared });
        let inner = Inner { records, live, level, is_outline };
        inner.check_level(cluster)?;
        Ok(Catalogue { inner: Arc::new(inner) })
    }

    /// Begins a transaction. If two transactions overlap, the second commit fails.
    pub fn begin(&self) -> Tx {
        Tx::new(self.inner.clone())
    }

    /// An immutable view of the last committed state. Cheap to create.
    pub fn view(&self) -> Result<View, CatalogueError> {
        let records = self.inner.records.freeze()?;
        let (generation, head, state) = load(&records)?;
        Ok(View::new(records, generation, head, state))
    }

    /// Reads the Raft metadata stored under `key`.
    pub fn note(&self, key: NoteKey) -> Result<Option<Vec<u8>>, CatalogueError> {
        self.view()?.note(key)
    }

    /// Log index of the last entry applied and committed; 0 before the first.
    pub fn applied(&self) -> u64 {
        self.inner.live().head.applied
    }

    /// Catalogue time, milliseconds since 1970; 0 before the first command.
    pub fn time_ms(&self) -> u64 {
        self.inner.live().state.time_ms
    }

    /// Waits until all committed transactions are durable.
    pub async fn flush(&self) -> Result<(), CatalogueError> {
        Ok(self.inner.records.flush().await?)
    }

    /// Resolves with the cause once a write has failed. The store accepts no more writes until it
    /// is reopened.
    pub(crate) async fn failed(&self) -> String {
        self.inner.records.failed().await
    }
    /// Resolves with a description once a corrupt record has been read. Cancel-safe.
    pub(crate) async fn damaged(&self) -> String {
        self.inner.records.damaged().await
    }
    /// Describes the first corruption found, if any.
    pub(crate) fn damage(&self) -> Option<String> {
        self.inner.records.damage()
    }
    /// Reports corruption that checksums miss: rows that are intact but inconsistent with each
    /// other.
    pub(crate) fn note_damage(&self, what: String) {
        self.inner.records.note_damage(what);
    }

    /// Deletes up to `page` dead rows: those replaced by an image, or left by an interrupted one.
    /// Returns the number deleted; call it until it returns 0. Each row is read first, so a call
    /// deletes fewer rows when they are large.
    pub(crate) fn drop_old_generation(&self, page: usize) -> Result<usize, CatalogueError> {
        // Hold the lock throughout, so that no image starts staging between the scan and the
        // delete.
        let mut live = self.inner.live();
        let mut dead = vec![(0, live.generation)];
        if !live.staging {
            dead.push((live.generation + 1, ROOT));
        }
        let mut batch = Vec::new();
        let mut cleared = Vec::new();
        for table in TABLES {
            for (first, end) in &dead {
                let rest = page.saturating_sub(batch.len());
                if rest == 0 {
                    break;
                }
                // The engine iterates over tombstones until it compacts them, so resume where the
                // last call stopped.
                let known = live.cleared.get(&(table, *first)).cloned();
                let from = known.unwrap_or_else(|| first.to_be_bytes().to_vec());
                let to = end.to_be_bytes();
                let rows = self.inner.records.scan_some(table, &from, &to, rest, RAFT_SNAPSHOT_PAGE_BYTES)?;
                let next = rows.last().map_or_else(|| to.to_vec(), |row| [row.key.as_slice(), &[0]].concat());
                cleared.push(((table, *first), next));
                batch.extend(rows.into_iter().map(|row| record::delete(table, row.key)));
            }
        }
        let dropped = batch.len();
        if dropped > 0 {
            self.inner.records.write(batch)?;
        }
        live.cleared.extend(cleared);
        drop(live);
        Ok(dropped)
    }
}

/// Loads the live generation, head and state. A new store yields the defaults.
fn load<K: KvRead + ?Sized>(records: &Records<K>) -> Result<(Generation, Head, State), CatalogueError> {
    let root = Stored { records, generation: ROOT }.get::<Root>(&RootKey)?.unwrap_or(0);
    let stored = Stored { records, generation: root };
    let head = stored.get::<Heads>(&HeadKey)?.unwrap_or_default();
    let state = stored.get::<States>(&StateKey)?.unwrap_or_default();
    Ok((root, head, state))
}

#[cfg(test)]
mod tests;
