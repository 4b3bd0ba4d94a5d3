//! What this node has seen of the locks in its bucket. The notes are stored beside the index, so
//! that a restart repeats no request. Losing them costs one request for each shard.

use super::StoreError;
use crate::kv::record::{Records, delete, put};
use farshore_core::host::kv::Table;
use farshore_core::id::ShardId;
use tokio::sync::watch;

/// The index's table of markers.
const TABLE: Table = 0;
const VERSION: u8 = 1;

/// The locks of a store, for the status.
#[derive(Clone, Debug, Default)]
pub(crate) struct LockStatus {
    /// 0 if the store locks nothing.
    pub period_ms: u64,
    /// The earliest end of a needed shard's lock, once a pass has found all of them locked.
    pub until_ms: Option<u64>,
    /// Why the last pass failed.
    pub error: Option<String>,
}

/// The notes of one store.
pub(crate) struct ObjectLocks {
    records: Records,
    pub status: watch::Sender<LockStatus>,
}

impl ObjectLocks {
    pub(super) fn new(records: Records) -> Self {
        ObjectLocks { records, status: watch::Sender::default() }
    }

    /// The end of the lock, if `version` is the one that was last accepted as this shard.
    pub fn until_ms(&self, shard: ShardId, version: &str) -> Result<Option<u64>, StoreError> {
        let found = self.records.get(TABLE, &key(shard))?.filter(|(format, _)| *format == VERSION);
        let until = found.and_then(|(_, note)| note.strip_suffix(version.as_bytes())?.try_into().ok());
        Ok(until.map(u64::from_be_bytes))
    }

    pub fn set(&self, shard: ShardId, version: &str, until_ms: u64) -> Result<(), StoreError> {
        let note = [&until_ms.to_be_bytes(), version.as_bytes()].concat();
        Ok(self.records.write(vec![put(TABLE, key(shard), VERSION, &note)])?)
    }

    pub fn forget(&self, shard: ShardId) -> Result<(), StoreError> {
        if self.records.get(TABLE, &key(shard))?.is_some() {
            self.records.write(vec![delete(TABLE, key(shard))])?;
        }
        Ok(())
    }

    pub async fn flush(&self) -> Result<(), StoreError> {
        Ok(self.records.flush().await?)
    }
}

fn key(shard: ShardId) -> Vec<u8> {
    [b"lock/".as_slice(), shard.stripe.as_bytes(), &[shard.index]].concat()
}
