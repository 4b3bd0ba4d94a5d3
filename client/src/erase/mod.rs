//! Erases everything that no snapshot contains: rebundle → purge → compact → inspect.
//!
//! Ordinary garbage collection leaves such bytes in the trash, in checkpoints, in bundles beside files
//! that stay, in the sources of patched chunks, and in packs that are not worth compacting. Each step can be interrupted and repeated.

mod dirty;
mod holders;
mod rebundle;
mod sources;
mod used;

pub use holders::Holder;

use crate::client::Repository;
use crate::error::{Error, Result};
use crate::list::{Filter, Snapshot, records};
use crate::progress::Progress;
use crate::retention::locked_until_ms;
use dirty::DirtyChunks;
use farshore_core::id::SnapshotId;
use std::sync::Arc;

/// Calls in a row that may find the leader busy, or waiting for an export.
const IDLE_CALLS_MAX: u32 = 20;

/// How to erase.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Only reports what would happen.
    pub dry_run: bool,
    /// Purges the whole trash, and not only the snapshots that a rewrite has replaced.
    pub empty_trash: bool,
}

/// What an erasure did, or would do.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Erasure {
    /// Snapshots that were purged from the trash.
    pub purged: Vec<SnapshotId>,
    /// Checkpoints of unfinished backups that were removed.
    pub checkpoints: u64,
    /// Snapshots whose files moved to new bundles or sources. Their ids and contents stay.
    pub rebundled: u64,
    /// Packs that were deleted, after their live chunks were copied.
    pub packs_deleted: u64,
    /// What still holds removed data. Except in a dry run, the erasure is complete if there is none.
    pub holders: Vec<Holder>,
    /// When the last lock of a snapshot ends, in Unix milliseconds. No file can be taken out of it before.
    pub locked_until_ms: Option<u64>,
}

impl Repository {
    /// Erases from all stores whatever no snapshot contains. This cannot be undone, and needs an administrator.
    pub async fn erase(&self, options: Options, progress: Arc<dyn Progress>) -> Result<Erasure> {
        self.check_may_revise().await?;
        let snapshots = self.all_snapshots().await?;
        let mut done = Erasure::default();
        let left_in_trash = self.choose_from_trash(&snapshots, options, &mut done).await?;
        let mut dirty = DirtyChunks::find(self, &snapshots).await?;
        let users = self.unlocked_users(&snapshots, &mut dirty, &mut done).await?;
        let checkpoints = self.unlocked_checkpoints(&mut done).await?;
        done.holders.extend(holders::kept_originals(&snapshots));
        (done.rebundled, done.checkpoints) = (users.len() as u64, checkpoints.len() as u64);
        if options.dry_run {
            return Ok(done);
        }
        done.rebundled = rebundle::run(self, &dirty, &users, progress).await?;
        if done.rebundled < users.len() as u64 {
            done.holders.push(Holder::new(
                "chunks with parts of removed files or versions, which are rewritten only while all stores work",
                None,
            ));
        }
        self.forget(&checkpoints, false).await?;
        self.purge(&[&done.purged[..], &checkpoints].concat(), true).await?;
        done.packs_deleted = self.compact_all().await?;
        done.holders.extend(holders::inspect(self, &snapshots, left_in_trash, &mut dirty).await?);
        Ok(done)
    }

    /// Notes which snapshots to purge. The others become holders, and their number is returned.
    async fn choose_from_trash(
        &self,
        snapshots: &[Snapshot],
        options: Options,
        done: &mut Erasure,
    ) -> Result<u64> {
        let trash = self.trash(&Filter::default()).await?;
        let is_replaced = |old: &Snapshot| snapshots.iter().any(|new| new.info.has_same_origin(&old.info));
        let readable = trash.departures.iter().chain(&trash.snapshots).map(|old| (old.id, is_replaced(old)));
        let all = Vec::from_iter(readable.chain(trash.unreadable.iter().map(|bad| (bad.id, false))));
        let stronger = self.stronger_than_successors(&Vec::from_iter(all.iter().map(|(id, _)| *id))).await?;
        let mut unrelated = Vec::new();
        for &(id, is_replaced) in &all {
            match stronger.get(&id) {
                Some(domain) => done.holders.push(holders::stronger(id, domain)),
                None if is_replaced || options.empty_trash => done.purged.push(id),
                None => unrelated.push(id),
            }
        }
        done.holders.extend(holders::unreplaced(&unrelated));
        Ok((all.len() - done.purged.len()) as u64)
    }

    async fn all_snapshots(&self) -> Result<Vec<Snapshot>> {
        let listing = self.list(&Filter::default()).await?;
        match listing.unreadable.first().map(|bad| bad.id.short()) {
            Some(id) => Err(Error::Invalid(format!(
                "snapshot {id} cannot be read, so nobody can tell what it holds; forget it first"
            ))),
            None => Ok(listing.with_departures()),
        }
    }

    /// The snapshots that use a dirty chunk and can be changed. Locked ones become holders.
    async fn unlocked_users(
        &self,
        snapshots: &[Snapshot],
        dirty: &mut DirtyChunks,
        done: &mut Erasure,
    ) -> Result<Vec<Snapshot>> {
        let (settings, now_ms) = self.expiry_settings().await?;
        let mut users = Vec::new();
        for snapshot in snapshots {
            let lock_ms = locked_until_ms(snapshot, &settings, false).filter(|ms| *ms > now_ms);
            done.locked_until_ms = done.locked_until_ms.max(lock_ms);
            match (dirty.is_used_by(snapshot).await?, lock_ms) {
                (false, _) => {}
                (true, None) => users.push(snapshot.clone()),
                (true, until_ms) => {
                    let what = format!(
                        "a chunk with parts of removed files or versions in the locked snapshot {}",
                        snapshot.id.short()
                    );
                    done.holders.push(Holder::new(what, until_ms));
                }
            }
        }
        Ok(users)
    }

    /// The checkpoints that can be removed. Locked ones become holders.
    async fn unlocked_checkpoints(&self, done: &mut Erasure) -> Result<Vec<SnapshotId>> {
        let (_, now_ms) = self.expiry_settings().await?;
        let mut unlocked = Vec::new();
        let listed = records(self.catalogue(), self.id(), false).await?;
        for (record, marks) in listed.iter().filter(|(record, _)| record.label.partial) {
            match marks.lock.filter(|lock| lock.holds(now_ms)) {
                Some(lock) => done.holders.push(Holder::new(
                    format!("the locked checkpoint {}", record.id.short()),
                    Some(lock.until_ms),
                )),
                None => unlocked.push(record.id),
            }
        }
        Ok(unlocked)
    }

    /// Returns the number of deleted packs.
    async fn compact_all(&self) -> Result<u64> {
        let mut deleted = 0u64;
        let mut idle_calls = 0;
        while idle_calls < IDLE_CALLS_MAX {
            let report = self.client().operator()?.compact_all(self.id()).await?;
            deleted = deleted.saturating_add(report.dropped);
            idle_calls = if report.dropped > 0 || report.compacted > 0 { 0 } else { idle_calls + 1 };
            if !report.more {
                break;
            }
        }
        Ok(deleted)
    }
}
