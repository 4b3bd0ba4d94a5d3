//! What this node has seen of the locks in its bucket. The notes are stored beside the index, so
//! that a restart repeats no request. Losing them costs one request for each shard.

use super::StoreError;
use crate::kv::record::{Records, delete, put};
use farshore_bucket::versioned::{Version, VersionedBucket};
use farshore_core::host::kv::Table;
use farshore_core::id::{ShardId, sum_parts};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

/// The index's table of markers.
const TABLE: Table = 0;
const FIRST_PASS: &[u8] = b"lock-first-pass";
const VERSION: u8 = 1;

/// A rollback writes this over each shard that it hides. Unlike a delete marker, it can be locked.
pub(crate) const TOMBSTONE: &[u8] =
    b"farshore: this shard was written after the time to which the store was rolled back\n";

/// No shard is as short as a tombstone.
pub(crate) fn is_tombstone(version: &Version) -> bool {
    version.size == Some(TOMBSTONE.len() as u64) && !version.is_multipart()
}

/// The note on one version of a shard.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockNote {
    pub until_ms: u64,
    /// It stays for as long as the shard is needed.
    pub is_kept: bool,
}

/// The locks of a store, for the status.
#[derive(Clone, Debug, Default)]
pub(crate) struct LockStatus {
    /// 0 if the store locks nothing.
    pub period_ms: u64,
    /// The earliest end of a needed shard's lock, once a pass has found all of them locked.
    pub until_ms: Option<u64>,
    /// How far the server's clock is ahead of the local one.
    pub skew_ms: i64,
    /// Why the last pass failed.
    pub error: Option<String>,
}

/// The notes of one store.
pub(crate) struct ObjectLocks {
    records: Records,
    pub status: watch::Sender<LockStatus>,
    /// The store's bucket, if it is on S3.
    pub bucket: OnceLock<Arc<VersionedBucket>>,
}

impl ObjectLocks {
    pub(super) fn new(records: Records) -> Self {
        ObjectLocks { records, status: watch::Sender::default(), bucket: OnceLock::new() }
    }

    pub(crate) fn get(&self, shard: ShardId, version: &Version) -> Result<Option<LockNote>, StoreError> {
        self.read(&key(shard, version))
    }

    pub(crate) fn set(&self, shard: ShardId, version: &Version, note: LockNote) -> Result<(), StoreError> {
        self.write(key(shard, version), &note)
    }

    pub(crate) fn forget(&self, shard: ShardId, version: &Version) -> Result<(), StoreError> {
        Ok(self.records.write(vec![delete(TABLE, key(shard, version))])?)
    }

    /// The `now_ms` of the first call with this index.
    pub(crate) fn first_pass_ms(&self, now_ms: u64) -> Result<u64, StoreError> {
        self.read(FIRST_PASS)?.map_or_else(|| self.write(FIRST_PASS.into(), &now_ms).map(|()| now_ms), Ok)
    }

    fn read<T: serde::de::DeserializeOwned>(&self, key: &[u8]) -> Result<Option<T>, StoreError> {
        let found = self.records.get(TABLE, key)?.filter(|(format, _)| *format == VERSION);
        Ok(found.and_then(|(_, payload)| postcard::from_bytes(&payload).ok()))
    }

    fn write(&self, key: Vec<u8>, value: &impl Serialize) -> Result<(), StoreError> {
        let payload = postcard::to_vec(value).expect("a note always serializes");
        Ok(self.records.write(vec![put(TABLE, key, VERSION, &payload)])?)
    }

    pub(crate) async fn flush(&self) -> Result<(), StoreError> {
        Ok(self.records.flush().await?)
    }
}

fn key(shard: ShardId, version: &Version) -> Vec<u8> {
    let version: [u8; 16] = sum_parts(&[version.id.as_bytes()]);
    [b"lock/".as_slice(), shard.stripe.as_bytes(), &[shard.index], &version].concat()
}
