//! Decides whether the store is up: it is there, it is ours, and if it is a disk, it has not failed.
//! The kernel makes a failing file system read-only, so that counts as a failure.

use super::refusals::Operation;
use super::standing::Standing;
use super::{ShardStore, StoreError, ownership};
use farshore_core::host::DiskFull;
use std::sync::atomic::Ordering;

impl ShardStore {
    /// The check before a heartbeat. It writes only if a write has failed since the last check;
    /// renewing the ownership marker is a write that an idle store sees too.
    pub(crate) async fn check_up(&self) -> Result<(), StoreError> {
        if let standing @ (Standing::Comparing | Standing::Outdated(_)) = self.standing() {
            return Err(standing.refusal());
        }
        let checked = if self.needs_probe() { self.probe().await } else { self.check_present().await };
        if matches!(checked, Err(StoreError::Strange)) && ownership::is_ahead(self.host.disk.as_ref()).await?
        {
            // The machine was resumed from a snapshot, or has a clone. The next start compares.
            self.history.stop.send_replace(Some("a later copy of this node has used its store".into()));
        }
        checked
    }

    /// Whether a write has failed, and no probe has passed since.
    pub(crate) fn needs_probe(&self) -> bool {
        self.write_failed.load(Ordering::Relaxed)
    }

    /// Passes on the result of a write, and asks for a probe if the store caused its failure.
    pub(super) fn note_write<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if matches!(result, Err(StoreError::Io(_) | StoreError::Strange)) {
            self.write_failed.store(true, Ordering::Relaxed);
        }
        result
    }

    async fn probe(&self) -> Result<(), StoreError> {
        self.check_disk().await?;
        match self.probe_temp_dir().await {
            Ok(()) => {}
            // A full store still serves its shards, and is reported as full.
            Err(why) if DiskFull::is(&why) => {}
            // The temp files of a bucket are on the local disk.
            Err(why) if self.is_in_bucket() => return Err(why.into()),
            Err(why) => self.require_refusal(Operation::Write(0), why).await?,
        }
        self.write_failed.store(false, Ordering::Relaxed);
        Ok(())
    }
}
