//! What a start needs to know of the shard index. A clean stop saves it, which spares the next start a scan.

use super::index::Index;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::host::KvError;
use farshore_core::id::ShardId;
use farshore_core::limits::PAGE_ROWS_MAX;
use serde::{Deserialize, Serialize};

const KEY: &[u8] = b"summary";

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub shards: u64,
    pub used: u64,
    pub bad: Vec<ShardId>,
    /// The shards of catalogue exports.
    pub exports: Vec<ShardId>,
    /// Since when every good shard has been written or read in full, or 0 if one never was.
    pub read_ms: u64,
}

/// The state of the store that a saved summary describes.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// The checksum of the ownership marker.
    pub marker: u64,
    pub directories: u64,
}

impl Summary {
    pub(super) async fn scan(index: &Index, now_ms: impl Fn() -> u64) -> Result<Self, KvError> {
        let mut summary = Summary { read_ms: now_ms(), ..Summary::default() };
        let mut after = None;
        loop {
            let page = index.list(after, PAGE_ROWS_MAX)?;
            let now_ms = now_ms();
            for (id, entry) in &page {
                summary.shards += 1;
                summary.used += entry.file_len;
                summary.exports.extend((entry.repo == EXPORT_REPO).then_some(*id));
                if entry.bad {
                    summary.bad.push(*id);
                } else {
                    summary.read_ms = summary.read_ms.min(entry.verified_ms(now_ms));
                }
                after = Some(*id);
            }
            if page.len() < PAGE_ROWS_MAX {
                return Ok(summary);
            }
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn save(&self, index: &Index, stamp: Stamp) -> Result<(), KvError> {
        index.save(KEY, &Some((stamp, self)))
    }

    /// Removes the saved summary durably, so that no start after a crash finds it.
    pub(super) async fn take(index: &Index) -> Result<Option<(Stamp, Self)>, KvError> {
        let saved = index.load::<Option<(Stamp, Self)>>(KEY)?.flatten();
        if saved.is_some() {
            index.save(KEY, &None::<()>)?;
            index.flush().await?;
        }
        Ok(saved)
    }
}
