//! The files that outlive a corrupt or lost replica: the corruption marker and the high-water mark.

use super::era::era_of;
use super::mark::{MARK_FILE, Mark, MarkError};
use farshore_core::host::{Disk, dir_of};
use std::io;
use std::sync::Arc;

/// The latest era in the high-water mark, which may outlive the log. 0 if there is no readable
/// mark.
pub(crate) async fn era_of_mark(disk: Arc<dyn Disk>) -> u32 {
    match Mark::open(disk).await {
        Ok(Some(mark)) => {
            let promise = mark.promise();
            let log = promise.log.map_or(0, |id| id.leader_id.term);
            era_of(log.max(promise.vote.map_or(0, |vote| vote.leader_id.term)))
        }
        Ok(None) | Err(MarkError::Io(_) | MarkError::Damaged | MarkError::Newer(_)) => 0,
    }
}

/// Whether this directory has ever held a replica, even one that is now lost.
pub(crate) async fn has_mark(disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.len(MARK_FILE).await?.is_some())
}

/// Exists in the data directory from the detection of corruption until the mark is reset.
const DAMAGED_FILE: &str = "raft/damaged";
const DAMAGED: &[u8] = b"farshore replica is damaged\n";

/// Durably records that the replica is corrupt, so that no later start uses it.
pub async fn note_damage(disk: &dyn Disk, why: &str) -> io::Result<()> {
    tracing::error!(
        why,
        "this node's replica of the catalogue is damaged; it will be discarded and resynced from \
         the other nodes"
    );
    note_unusable(disk).await
}

/// Makes each start discard the replica, until [`reset_mark`].
pub(crate) async fn note_unusable(disk: &dyn Disk) -> io::Result<()> {
    disk.write_slot(DAMAGED_FILE, 0, DAMAGED).await
}

/// Whether [`note_damage`] has marked the replica as corrupt.
pub(crate) async fn is_damaged(disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.len(DAMAGED_FILE).await?.is_some())
}

/// Resets the high-water mark and clears the corruption marker of a lost or discarded replica. This
/// is safe only if its era has ended or it was removed from the voters.
pub(crate) async fn reset_mark(disk: Arc<dyn Disk>) -> io::Result<()> {
    disk.remove(MARK_FILE).await?;
    disk.sync_dir(dir_of(MARK_FILE)).await?;
    Mark::create(disk.clone()).await?;
    disk.remove(DAMAGED_FILE).await?;
    disk.sync_dir(dir_of(DAMAGED_FILE)).await
}
