//! Typed reads, shared by frozen views and by transactions, which see their own writes.

use super::clock::Clock;
use super::error::CatalogueError;
use super::migrate::{decode, decode_key};
use super::tables::{
    AuditKey, Audits, Clocks, Events, Generation, IntentKey, Rows, Span, State, key_bytes, stored_key,
    stored_span,
};
use crate::kv::record::{Records, Row};
use farshore_core::catalogue::AuditHead;
use farshore_core::host::kv::{KvRead, Table};
use farshore_core::id::ChunkId;
use farshore_core::limits::PAGE_ROWS_MAX;

/// Version and payload of a row.
pub(crate) type Payload = (u8, Vec<u8>);

/// Keys and values of some rows.
pub(crate) type Found<R> = Vec<(<R as Rows>::Key, <R as Rows>::Value)>;

/// Typed reads on top of raw rows. Keys exclude the generation prefix.
pub(crate) trait Read {
    /// Reads one undecoded row.
    fn raw_get(&self, table: Table, key: &[u8]) -> Result<Option<Payload>, CatalogueError>;
    /// Up to `limit` rows of a span, ascending.
    fn raw_scan(&self, table: Table, span: &Span, limit: usize) -> Result<Vec<Row>, CatalogueError>;

    /// Reads and decodes one value.
    fn get<R: Rows>(&self, key: &R::Key) -> Result<Option<R::Value>, CatalogueError> {
        let row = self.raw_get(R::TABLE, &key_bytes(key))?;
        row.map(|(version, payload)| decode::<R>(version, &payload)).transpose()
    }
    /// Whether there is such a row.
    fn has<R: Rows>(&self, key: &R::Key) -> Result<bool, CatalogueError> {
        Ok(self.raw_get(R::TABLE, &key_bytes(key))?.is_some())
    }
    /// Up to `limit` keys and values of a span, ascending.
    fn scan<R: Rows>(&self, span: &Span, limit: usize) -> Result<Found<R>, CatalogueError> {
        let rows = self.raw_scan(R::TABLE, span, limit)?;
        rows.iter()
            .map(|row| Ok((decode_key::<R>(&row.key)?, decode::<R>(row.version, &row.payload)?)))
            .collect()
    }
    /// All keys and values of a span. A view limits each single scan.
    fn scan_all<R: Rows>(&self, mut span: Span) -> Result<Found<R>, CatalogueError> {
        let mut all = Vec::new();
        loop {
            let rows = self.scan::<R>(&span, PAGE_ROWS_MAX)?;
            let is_last = rows.len() < PAGE_ROWS_MAX;
            all.extend(rows);
            match all.last() {
                Some((last, _)) if !is_last => span = span.beyond(last),
                _ => return Ok(all),
            }
        }
    }
}

/// The indexes of chunk ids, sorted by id. Rows that are visited in key order share their paths
/// through the store, which saves cache misses and disk reads.
pub(crate) fn key_order<'a>(ids: impl Iterator<Item = &'a ChunkId>) -> impl Iterator<Item = usize> {
    let prefix = |id: &ChunkId| id.0.first_chunk().copied().map_or(0, u64::from_be_bytes);
    let mut order: Vec<(u64, usize)> = ids.map(prefix).zip(0..).collect();
    order.sort_unstable();
    order.into_iter().map(|(_, index)| index)
}

/// The head of the audit chain. The last record's sequence number equals the table's row count.
pub(crate) fn audit_head(rows: &impl Read, state: &State) -> Result<AuditHead, CatalogueError> {
    Ok(last_audit(rows, state)?.0)
}

/// The head of the audit chain, and the time of its record.
pub(crate) fn last_audit(rows: &impl Read, state: &State) -> Result<(AuditHead, u64), CatalogueError> {
    let seq = state.rows_of(Audits::TABLE);
    if seq == 0 {
        return Ok((AuditHead::default(), 0));
    }
    let last = rows.raw_get(Audits::TABLE, &key_bytes(&AuditKey(seq)))?;
    let (version, payload) = last.ok_or(CatalogueError::Torn("the last audit record is missing"))?;
    if let Ok(last) = decode::<Audits>(version, &payload) {
        return Ok((last.head(), last.entry.time_ms));
    }
    let last = decode::<Events>(version, &payload)?;
    Ok((AuditHead { seq: last.seq, hash: last.hash }, last.time_ms))
}

/// The clock's row. Every command needs it and most clusters have none, so the count is asked first.
pub(crate) fn clock_of(rows: &impl Read, state: &State) -> Result<Clock, CatalogueError> {
    if state.rows_of(Clocks::TABLE) == 0 {
        return Ok(Clock::default());
    }
    Ok(rows.get::<Clocks>(&IntentKey)?.unwrap_or_default())
}

/// One generation of a store, live or frozen.
pub(crate) struct Stored<'a, K: KvRead + ?Sized> {
    pub records: &'a Records<K>,
    pub generation: Generation,
}

impl<K: KvRead + ?Sized> Stored<'_, K> {
    /// Scans a span in key order until `limit` rows or `bytes_max` bytes. The byte limit never
    /// suppresses the first row.
    pub(crate) fn raw_scan_some(
        &self,
        table: Table,
        span: &Span,
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Row>, CatalogueError> {
        let (from, to) = stored_span(self.generation, span);
        if from >= to || limit == 0 {
            return Ok(Vec::new());
        }
        let mut rows = self.records.scan_some(table, &from, &to, limit, bytes_max)?;
        for row in &mut rows {
            row.key.drain(..size_of::<Generation>().min(row.key.len()));
        }
        Ok(rows)
    }
}

impl<K: KvRead + ?Sized> Read for Stored<'_, K> {
    fn raw_get(&self, table: Table, key: &[u8]) -> Result<Option<Payload>, CatalogueError> {
        Ok(self.records.get(table, &stored_key(self.generation, key))?)
    }
    fn raw_scan(&self, table: Table, span: &Span, limit: usize) -> Result<Vec<Row>, CatalogueError> {
        self.raw_scan_some(table, span, limit, usize::MAX)
    }
}
