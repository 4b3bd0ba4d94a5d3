//! Copies a snapshot to another repository or cluster by using it as the source of a backup.
//!
//! Keys and chunk boundaries differ between repositories, so the data is decrypted, re-chunked and
//! sealed again. As in any incremental backup, files that an earlier copy transferred are not read
//! again.

use crate::backup::{self, Gaps, Parent};
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::format::SnapshotInfo;
use crate::list::{Filter, Snapshot};
use crate::progress::Progress;
use crate::retention::{GroupBy, lock_of};
use crate::snapshot_source::SnapshotSource;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::id::SnapshotId;
use farshore_core::retention::result::UNCONFIRMED_TAG;
use std::sync::Arc;

/// Whether a snapshot has been copied already.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Copied {
    /// No copy exists.
    Not,
    /// This snapshot is a complete copy.
    Whole(Box<Snapshot>),
    /// A copy exists but lacks some paths.
    Incomplete {
        /// Id of the incomplete copy.
        id: SnapshotId,
        /// Whether completing this copy would make it the latest although a newer snapshot with the same
        /// host and paths exists. An administrator's copies keep their order.
        newer: bool,
    },
}

impl Repository {
    /// Finds this repository's copy of a snapshot from another repository. Copies match on host,
    /// paths, user and all times: the recorded time alone is user-chosen and need not be unique.
    pub async fn copy_of(&self, snapshot: &Snapshot) -> Result<Copied> {
        let info = &snapshot.info;
        let mut group = self.list(&Filter::default()).await?.snapshots;
        group.retain(|other| (&other.info.host, &other.info.paths) == (&info.host, &info.paths));
        let times = |info: &SnapshotInfo| (info.time_ms, info.scan_start_ms, info.scan_end_ms);
        let same = |other: &&Snapshot| times(&other.info) == times(info) && other.info.user == info.user;
        let copies = || group.iter().filter(same);
        if let Some(whole) = copies().find(|copy| missing(&copy.info, snapshot) == 0) {
            return Ok(Copied::Whole(Box::new(whole.clone())));
        }
        let newer =
            group.iter().any(|other| other.info.time_ms > info.time_ms) && !self.dates().await?.may_revise;
        Ok(copies().next_back().map_or(Copied::Not, |copy| Copied::Incomplete { id: copy.id, newer }))
    }

    /// Gives the copy of a snapshot from another history of this repository the original's lock. That history
    /// cannot be discarded without it.
    pub async fn inherit_lock(&self, from: &Repository, original: &Snapshot) -> Result<()> {
        if from.id() != self.id() {
            return Ok(());
        }
        let (settings, now_ms) = from.expiry_settings().await?;
        let Some(lock) = lock_of(original, &settings, now_ms) else { return Ok(()) };
        match self.copy_of(original).await? {
            Copied::Whole(copy)
                if copy.id == original.id || copy.marks.lock.is_some_and(|own| own.covers(&lock)) =>
            {
                Ok(())
            }
            Copied::Whole(copy) => self.lock_snapshot(copy.id, lock, false).await,
            Copied::Incomplete { id, .. } => self.lock_snapshot(id, lock, false).await,
            Copied::Not => Ok(()),
        }
    }

    /// Copies a snapshot from another repository. The copy keeps host, user, paths, tags and time,
    /// and gets a new id. An administrator's copy also keeps the date.
    ///
    /// If paths cannot be read, the copy is saved without them and an error is returned; the next
    /// copy builds on it. If the source cluster becomes unreachable, no copy is saved. Cancellation
    /// works as for a backup.
    pub async fn copy(
        &self,
        from: &Repository,
        snapshot: &Snapshot,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        let info = &snapshot.info;
        // Build on an incomplete copy, and save no duplicate if nothing can be added.
        let begun = match self.copy_of(snapshot).await? {
            Copied::Incomplete { id, .. } => Some(id),
            Copied::Not | Copied::Whole(_) => None,
        };
        let options = backup::Options {
            paths: info.paths.clone(),
            // Older snapshots give a disk image the mtime of its device node, which writes to the
            // disk do not update.
            kind: match begun {
                None if info.paths.iter().any(|path| path.starts_with(b"/dev/")) => SnapshotKind::Full,
                _ => SnapshotKind::Incremental,
            },
            host_name: info.host.clone(),
            user: info.user.clone(),
            // A job's hook may copy its snapshot, and no report would ever confirm that copy.
            tags: info.tags.iter().filter(|tag| *tag != UNCONFIRMED_TAG).cloned().collect(),
            utc_offset_min: info.utc_offset_min,
            time_ms: Some(info.time_ms),
            scanned_ms: Some((info.scan_start_ms, info.scan_end_ms)),
            gaps: Gaps { count: info.stats.unreadable, listed: info.unreadable.clone() },
            skip_if_unchanged: begun.is_some(),
            parent: begun.map_or(Parent::Newest(GroupBy::default()), Parent::Snapshot),
            ..backup::Options::default()
        };
        // The source's date, because the time in a description may be forged.
        let date_ms = from.dates().await?.of(snapshot.id, snapshot.committed_ms);
        let (source, failures) = SnapshotSource::new(from, snapshot);
        let summary = failures
            .watch(self.backup_copy(
                date_ms,
                &from.appended_fields(snapshot).await?,
                &options,
                Arc::new(source),
                progress,
            ))
            .await?;
        self.inherit_lock(from, snapshot).await?;
        match missing(&summary.info, snapshot) {
            0 => Ok(summary),
            paths => Err(Error::CopyIncomplete { snapshot: snapshot.id, paths }),
        }
    }
}

/// How many paths a copy lacks that the original has.
fn missing(copy: &SnapshotInfo, original: &Snapshot) -> u64 {
    copy.stats.unreadable.saturating_sub(original.info.stats.unreadable)
}

#[cfg(test)]
mod tests;
