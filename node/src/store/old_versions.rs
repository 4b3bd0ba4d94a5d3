//! The size of the deleted objects that a versioned bucket still keeps, and bills.

use super::{ShardStore, StoreError};
use serde::{Deserialize, Serialize};

const NOTE: &[u8] = b"old-versions";

/// What the last listing of versions has found, plus what was deleted in vain since.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct OldVersions {
    pub bytes: u64,
    /// When that listing was tried, in Unix milliseconds. 0 asks for the next.
    pub listed_ms: u64,
}

impl ShardStore {
    /// The index may lose this, until the next listing.
    pub(crate) fn old_versions(&self) -> OldVersions {
        self.index.load(NOTE).ok().flatten().unwrap_or_default()
    }

    pub(crate) fn set_old_versions(&self, old: OldVersions) -> Result<(), StoreError> {
        let earlier = self.old_versions();
        self.index.save(NOTE, &old)?;
        self.account.count_growth(earlier.bytes, old.bytes);
        Ok(())
    }

    /// Counts the file of this length, if its deletion has only hidden it.
    pub(super) fn count_old_version(&self, file_len: u64) -> Result<(), StoreError> {
        let Some(bucket) = self.object_locks.bucket.get() else { return Ok(()) };
        let kept = bucket.take_refused_bytes() + if bucket.active_period().is_some() { file_len } else { 0 };
        let old = self.old_versions();
        if kept > 0 { self.set_old_versions(OldVersions { bytes: old.bytes + kept, ..old }) } else { Ok(()) }
    }

    /// Has the versions listed at the next occasion, if there are any.
    pub(crate) fn retry_old_versions(&self) {
        let old = self.old_versions();
        if old.bytes > 0 {
            // Without the note, the daily listing follows.
            let _ = self.set_old_versions(OldVersions { listed_ms: 0, ..old });
        }
    }
}
