//! A remote store reports no free space. It is full from a refused upload until one of that size succeeds.

use super::index::Note;
use super::{ShardStore, StoreError};
use farshore_core::host::DiskFull;
use farshore_core::limits::BUCKET_READ_BYTES;
use std::io;
use std::sync::PoisonError;
use std::time::Duration;
use tokio::time::Instant;

const PROBE_FILE: &str = "shards/probe";
const PROBE_EVERY: Duration = Duration::from_secs(900);

impl ShardStore {
    fn refused_bytes(&self) -> Result<u64, StoreError> {
        Ok(if self.is_in_bucket() { self.index.note(Note::RefusedBytes)?.unwrap_or(0) } else { 0 })
    }

    pub(crate) fn is_over_quota(&self) -> Result<bool, StoreError> {
        Ok(self.refused_bytes()? > 0)
    }

    /// Records how an upload of this length has ended.
    pub(super) fn note_upload(&self, len: u64, result: &io::Result<()>) -> Result<(), StoreError> {
        let refused = match result {
            Ok(()) if (1..=len).contains(&self.refused_bytes()?) => 0,
            Err(why) if self.is_in_bucket() && DiskFull::is(why) => len.min(2 * BUCKET_READ_BYTES as u64),
            _ => return Ok(()),
        };
        Ok(self.index.set_note(Note::RefusedBytes, refused)?)
    }

    /// Tries an upload to a full store, once in each run and then now and again. Repair sends it none.
    pub(crate) async fn recheck_space(&self) -> Result<(), StoreError> {
        let len = self.refused_bytes()?;
        if len == 0 || !self.start_space_probe() {
            return Ok(());
        }
        let mut file = self.host.disk.create(PROBE_FILE).await?;
        file.append(vec![0; len as usize].into()).await?;
        self.note_upload(len, &file.sync().await)?;
        Ok(self.host.disk.remove(PROBE_FILE).await?)
    }

    fn start_space_probe(&self) -> bool {
        let mut last = self.space_probed.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|at| at.elapsed() >= PROBE_EVERY);
        *last = if is_due { Some(Instant::now()) } else { *last };
        is_due
    }
}
