//! An in-memory store that counts its reads, for tests that bound the cost of scans.

use super::memory::MemoryKv;
use async_trait::async_trait;
use farshore_core::host::kv::{Kv, KvError, KvOp, KvPair, KvRead, Table};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// Scan statistics since they were last taken.
#[derive(Default)]
pub struct Scanned {
    rows: AtomicUsize,
    largest: AtomicUsize,
    /// Deleted keys. A real engine must skip their tombstones until compaction removes them.
    removed: Mutex<BTreeSet<(Table, Vec<u8>)>>,
    passed: AtomicUsize,
}

impl Scanned {
    /// Takes the total rows scanned and the bytes of the largest scan.
    pub fn take(&self) -> (usize, usize) {
        (self.rows.swap(0, Ordering::Relaxed), self.largest.swap(0, Ordering::Relaxed))
    }
    /// Takes the number of tombstones that scans skipped.
    pub fn passed(&self) -> usize {
        self.passed.swap(0, Ordering::Relaxed)
    }
    fn note(&self, table: Table, from: &[u8], to: &[u8], pairs: Vec<KvPair>) -> Vec<KvPair> {
        let end = pairs.last().map_or(to, |(key, _)| key);
        if from < end {
            let removed = self.removed.lock().expect("lock poisoned");
            let passed = removed.range((table, from.to_vec())..(table, end.to_vec())).count();
            self.passed.fetch_add(passed, Ordering::Relaxed);
        }
        let bytes = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.rows.fetch_add(pairs.len(), Ordering::Relaxed);
        self.largest.fetch_max(bytes, Ordering::Relaxed);
        pairs
    }
}

/// A store that records its scans and those of its frozen views.
pub struct Watched<K: ?Sized> {
    scanned: Arc<Scanned>,
    kv: Arc<K>,
}

impl Watched<MemoryKv> {
    /// An empty store and its scan statistics.
    pub fn new() -> (Arc<Self>, Arc<Scanned>) {
        let scanned = Arc::new(Scanned::default());
        (Arc::new(Watched { scanned: scanned.clone(), kv: Arc::new(MemoryKv::new()) }), scanned)
    }
}

impl<K: KvRead + ?Sized> KvRead for Watched<K> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        self.kv.get(table, key)
    }
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<KvPair>, KvError> {
        Ok(self.scanned.note(table, from, to, self.kv.scan(table, from, to, limit)?))
    }
    fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<KvPair>, KvError> {
        Ok(self.scanned.note(table, from, to, self.kv.scan_some(table, from, to, limit, bytes_max)?))
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        self.kv.last(table, from, to)
    }
}

#[async_trait]
impl Kv for Watched<MemoryKv> {
    fn write(&self, batch: Vec<KvOp>) -> Result<(), KvError> {
        let mut removed = self.scanned.removed.lock().expect("lock poisoned");
        for op in &batch {
            match op {
                KvOp::Put(table, key, _) => removed.remove(&(*table, key.clone())),
                KvOp::Delete(table, key) => removed.insert((*table, key.clone())),
            };
        }
        drop(removed);
        self.kv.write(batch)
    }
    async fn flush(&self) -> Result<(), KvError> {
        self.kv.flush().await
    }
    fn freeze(&self) -> Result<Arc<dyn KvRead>, KvError> {
        Ok(Arc::new(Watched { scanned: self.scanned.clone(), kv: self.kv.freeze()? }))
    }
}
