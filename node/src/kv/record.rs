//! Checksummed records. The Raft log, the catalogue and the shard index store all their data
//! through this module.
//!
//! A stored value is a version byte, the payload, and a checksum over table, key, version and
//! payload. A flipped bit, a truncated value or a value under the wrong key becomes a typed error,
//! which neither engine guarantees (docs/design/consensus.md). Payloads are never repaired or
//! interpreted here.

use farshore_core::host::kv::{Kv, KvError, KvOp, KvRead, Table};
use farshore_core::id::sum_parts;
use farshore_core::mutant::{Mutant, mutant};
use std::sync::Arc;
use tokio::sync::watch;

/// Length of a record's checksum. It protects against accidents, not attacks.
const SUM_BYTES: usize = 8;

fn checksum(table: Table, key: &[u8], version: u8, payload: &[u8]) -> [u8; SUM_BYTES] {
    sum_parts(&[b"farshore record", &[table], key, &[version], payload])
}

/// Encodes a payload as a record. `version` is the payload's format version.
pub fn seal_record(table: Table, key: &[u8], version: u8, payload: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(1 + payload.len() + SUM_BYTES);
    value.push(version);
    value.extend_from_slice(payload);
    value.extend_from_slice(&checksum(table, key, version, payload));
    value
}

/// Decodes a record into version and payload. Fails with [`KvError::Corrupt`] on a checksum
/// mismatch.
pub fn open_record(table: Table, key: &[u8], value: &[u8]) -> Result<(u8, Vec<u8>), KvError> {
    let corrupt =
        |what: &str| KvError::Corrupt { table, what: format!("{what}, key {}", farshore_core::id::hex(key)) };
    let (record, sum) =
        value.split_last_chunk::<SUM_BYTES>().ok_or_else(|| corrupt("record is too short"))?;
    let (version, payload) = record.split_first().ok_or_else(|| corrupt("record is too short"))?;
    if checksum(table, key, *version, payload) != *sum {
        return Err(corrupt("checksum differs"));
    }
    Ok((*version, payload.to_vec()))
}

/// The operation that stores a payload.
pub fn put(table: Table, key: impl Into<Vec<u8>>, version: u8, payload: &[u8]) -> KvOp {
    let key = key.into();
    let value = seal_record(table, &key, version, payload);
    KvOp::Put(table, key, value)
}

/// The operation that deletes a record. It is idempotent.
pub fn delete(table: Table, key: impl Into<Vec<u8>>) -> KvOp {
    KvOp::Delete(table, key.into())
}

/// A record with its key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Row {
    /// The record's key within its table.
    pub key: Vec<u8>,
    /// Format version of the payload.
    pub version: u8,
    /// The verified payload.
    pub payload: Vec<u8>,
}

/// Checksummed access to a store, or to a frozen view of one ([`FrozenRecords`]). Cheap to clone.
pub(crate) struct Records<K: KvRead + ?Sized = dyn Kv> {
    store: Arc<K>,
    /// The reason, once a write has failed.
    failed: Arc<watch::Sender<Option<String>>>,
    /// The first corruption found.
    damaged: Arc<watch::Sender<Option<String>>>,
}

/// Checksummed access to a frozen view.
pub(crate) type FrozenRecords = Records<dyn KvRead>;

impl<K: KvRead + ?Sized> Clone for Records<K> {
    fn clone(&self) -> Self {
        Records { store: self.store.clone(), failed: self.failed.clone(), damaged: self.damaged.clone() }
    }
}

impl<K: KvRead + ?Sized> Records<K> {
    /// Wraps `store`.
    pub(crate) fn new(store: Arc<K>) -> Self {
        let nothing = || Arc::new(watch::Sender::new(None));
        Records { store, failed: nothing(), damaged: nothing() }
    }
    /// Version and payload under a key.
    pub(crate) fn get(&self, table: Table, key: &[u8]) -> Result<Option<(u8, Vec<u8>)>, KvError> {
        let read = || self.store.get(table, key)?.map(|value| open_record(table, key, &value)).transpose();
        self.record_corruption(read())
    }
    /// Up to `limit` records with `from <= key < to`, ascending. One bad record fails the call.
    pub(crate) fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, KvError> {
        let read = || {
            let pairs = self.store.scan(table, from, to, limit)?;
            pairs.into_iter().map(|pair| open_row(table, pair)).collect()
        };
        self.record_corruption(read())
    }
    /// Like [`Records::scan`], but stops after the record that reaches `bytes_max`.
    pub(crate) fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<Row>, KvError> {
        let read = || {
            let pairs = self.store.scan_some(table, from, to, limit, bytes_max)?;
            pairs.into_iter().map(|pair| open_row(table, pair)).collect()
        };
        self.record_corruption(read())
    }
    /// The record with the greatest key in `from <= key < to`.
    pub(crate) fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<Row>, KvError> {
        let read = || self.store.last(table, from, to)?.map(|pair| open_row(table, pair)).transpose();
        self.record_corruption(read())
    }
    /// The first corruption found, if any.
    pub(crate) fn damage(&self) -> Option<String> {
        self.damaged.borrow().clone()
    }
    /// Records corruption that was detected by other means than a record's checksum.
    pub(crate) fn note_damage(&self, what: String) {
        self.damaged.send_if_modified(|known| known.is_none() && known.replace(what).is_none());
    }
    /// Resolves with a description once corruption has been found. Cancel-safe.
    pub(crate) async fn damaged(&self) -> String {
        let mut damaged = self.damaged.subscribe();
        let what = damaged.wait_for(Option::is_some).await.ok().and_then(|what| what.clone());
        // `self` owns the sender, so the channel cannot close.
        what.unwrap_or_default()
    }

    fn record_corruption<T>(&self, outcome: Result<T, KvError>) -> Result<T, KvError> {
        if let Err(error) = &outcome
            && error.is_damage()
        {
            self.note_damage(error.to_string());
        }
        outcome
    }
}

impl Records {
    /// Applies a batch made with [`put`] and [`delete`]: atomic, visible at once, durable after a
    /// flush.
    pub(crate) fn write(&self, batch: Vec<KvOp>) -> Result<(), KvError> {
        self.record_failure(self.store.write(batch))
    }
    /// Durability barrier.
    pub(crate) async fn flush(&self) -> Result<(), KvError> {
        self.record_failure(self.store.flush().await)
    }
    /// A view that later writes do not change.
    pub(crate) fn freeze(&self) -> Result<FrozenRecords, KvError> {
        let store = self.record_corruption(self.store.freeze())?;
        Ok(Records { store, failed: self.failed.clone(), damaged: self.damaged.clone() })
    }
    /// Resolves with the reason once a write has failed. The engine then rejects all writes until
    /// it is reopened, so a node that kept running would look healthy but make no progress.
    /// Cancel-safe.
    pub(crate) async fn failed(&self) -> String {
        let mut failed = self.failed.subscribe();
        loop {
            if let Some(why) = failed.borrow_and_update().clone()
                && !mutant(Mutant::FailedStays)
            {
                return why;
            }
            // `self` owns the sender, so the channel cannot close.
            failed.changed().await.unwrap_or_default();
        }
    }
    fn record_failure<T>(&self, outcome: Result<T, KvError>) -> Result<T, KvError> {
        match &outcome {
            Err(KvError::Io(why)) => drop(self.failed.send_replace(Some(why.clone()))),
            Err(KvError::Full(why)) => drop(self.failed.send_replace(Some(why.to_string()))),
            _ => {}
        }
        self.record_corruption(outcome)
    }
}

fn open_row(table: Table, (key, value): (Vec<u8>, Vec<u8>)) -> Result<Row, KvError> {
    let (version, payload) = open_record(table, &key, &value)?;
    Ok(Row { key, version, payload })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn records_come_back(table: u8, key: Vec<u8>, version: u8, payload: Vec<u8>) {
            let value = seal_record(table, &key, version, &payload);
            prop_assert_eq!(open_record(table, &key, &value).unwrap(), (version, payload));
        }

        #[test]
        fn any_flipped_bit_and_any_cut_is_noticed(key: Vec<u8>, payload: Vec<u8>, at: prop::sample::Index) {
            let value = seal_record(7, &key, 1, &payload);
            let bit = at.index(value.len() * 8);
            let mut flipped = value.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(open_record(7, &key, &flipped).is_err());
            prop_assert!(open_record(7, &key, &value[..bit / 8]).is_err());
        }
    }

    #[test]
    fn a_record_under_another_key_or_table_is_noticed() {
        let value = seal_record(1, b"key", 1, b"payload");
        assert!(open_record(1, b"key", &value).is_ok());
        assert!(open_record(1, b"kez", &value).is_err());
        assert!(open_record(2, b"key", &value).is_err());
    }
}
