//! Frozen views, and the bound on what they retain.
//!
//! While one of the engine's snapshots is open, it keeps every later memtable in memory and every
//! compacted file on disk. Exports, scrubs and scans of a large catalogue keep a view for minutes or
//! hours. So a view that falls [`KV_VIEW_LAG_BYTES_MAX`] behind trades its snapshot for a [`Pinned`].

use super::Frozen;
use super::pinned::Pinned;
use farshore_core::host::kv::{KvError, KvPair, KvRead, Table};
use farshore_core::limits::KV_VIEW_LAG_BYTES_MAX;
use std::sync::{Arc, PoisonError, RwLock, Weak};

/// The views that hold a snapshot.
#[derive(Default)]
pub(super) struct Views {
    /// Bytes written since the store was opened.
    written: u64,
    /// Each view, after the value of `written` when it was opened.
    open: Vec<(u64, Weak<View>)>,
}

impl Views {
    pub(crate) fn open(&mut self, frozen: Frozen) -> Arc<dyn KvRead> {
        let view = Arc::new(View(RwLock::new(Source::Snapshot(Arc::new(frozen)))));
        self.open.retain(|(_, view)| view.strong_count() > 0);
        self.open.push((self.written, Arc::downgrade(&view)));
        view
    }

    /// Counts a batch, and pins the views that it leaves too far behind.
    pub(crate) fn count_write(&mut self, bytes: u64) {
        self.written += bytes;
        let lagging = self.open.extract_if(.., |(opened, _)| self.written - *opened > KV_VIEW_LAG_BYTES_MAX);
        lagging.filter_map(|(_, view)| view.upgrade()).for_each(|view| view.pin());
    }
}

struct View(RwLock<Source>);

enum Source {
    Snapshot(Arc<Frozen>),
    Pinned(Arc<Pinned>),
}

impl View {
    fn pin(&self) {
        let mut source = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if let Source::Snapshot(frozen) = &*source {
            *source = Source::Pinned(Arc::new(Pinned::of(frozen)));
        }
    }

    /// Releases the lock before the read, so that a slow read delays no write.
    fn source(&self) -> Arc<dyn KvRead> {
        match &*self.0.read().unwrap_or_else(PoisonError::into_inner) {
            Source::Snapshot(frozen) => frozen.clone(),
            Source::Pinned(pinned) => pinned.clone(),
        }
    }
}

impl KvRead for View {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.source().get(table, key)
    }
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<KvPair>, KvError> {
        self.source().scan(table, from, to, limit)
    }
    fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<KvPair>, KvError> {
        self.source().scan_some(table, from, to, limit, bytes_max)
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        self.source().last(table, from, to)
    }
}
