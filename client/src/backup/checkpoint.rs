//! Checkpoints: partial snapshots that reference the chunks stored so far.
//!
//! They protect the data of an interrupted backup from garbage collection, so that the next backup
//! sends only what is missing. Each checkpoint replaces the previous one, and the final snapshot
//! replaces the last. Snapshot listings do not show them.

use super::Context;
use super::label::label_tags;
use super::report::Report;
use super::tracker::ChunkTracker;
use crate::error::Result;
use crate::format::{SnapshotInfo, SnapshotStats};
use farshore_core::catalogue::{RepoChange, SnapshotKind, SnapshotLabel, SnapshotRecord};
use farshore_core::host::random;
use farshore_core::id::{ChunkId, SessionId, SnapshotId};
use farshore_core::limits::CHECKPOINT_MS;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// Interval at which a backup checks whether a checkpoint is due, in milliseconds.
const POLL_MS: u64 = 250;
/// A checkpoint is due early once 1/`NEW_SHARE` of the stored bytes is new.
const NEW_SHARE: u64 = 20;
/// Backoff after a failed checkpoint, in milliseconds. Each attempt encodes the whole live set.
const BACKOFF_MS: u64 = 10_000;

/// The checkpoints of one backup.
pub(crate) struct Checkpoints<'a> {
    ctx: &'a Context,
    session: SessionId,
    group: [u8; 16],
    options: &'a super::Options,
    /// This backup's checkpoints that may exist in the catalogue, newest last.
    own: Mutex<Vec<SnapshotId>>,
    /// Held while a checkpoint is being committed.
    in_flight: tokio::sync::Mutex<()>,
}

impl<'a> Checkpoints<'a> {
    /// Starts with no checkpoint.
    pub(crate) fn new(
        ctx: &'a Context,
        session: SessionId,
        group: [u8; 16],
        options: &'a super::Options,
    ) -> Self {
        Checkpoints { ctx, session, group, options, own: Mutex::default(), in_flight: Default::default() }
    }

    /// Writes checkpoints while `work` runs, and completes the last one. If it were cancelled, it could
    /// be committed after the snapshot that replaces it, and would keep its data until it expires.
    pub(super) async fn during<T>(
        &self,
        work: Pin<&mut impl Future<Output = Result<T>>>,
        tracker: &ChunkTracker,
        report: &Report,
    ) -> Result<T> {
        let work = async {
            let done = work.await?;
            drop(self.in_flight.lock().await);
            Ok(done)
        };
        tokio::select! {
            done = work => done,
            () = self.run(tracker, report), if !self.options.dry_run => unreachable!("it never ends"),
        }
    }

    /// Writes checkpoints until it is dropped.
    ///
    /// They are frequent at first, because nothing else protects the new packs once the session
    /// ends. Later they follow the configured interval. None is written while there are no new
    /// packs. A failure does not end the backup: the session still protects the packs, and the next
    /// attempt may succeed.
    ///
    /// Cancel-safe: a checkpoint in flight may or may not be committed.
    pub(crate) async fn run(&self, tracker: &ChunkTracker, report: &Report) {
        let pause_ms = self.options.checkpoint_ms.unwrap_or(CHECKPOINT_MS);
        let poll_ms = pause_ms.min(POLL_MS);
        let mut checkpointed = 0;
        let mut since_ms = 0;
        loop {
            tokio::time::sleep(Duration::from_millis(poll_ms)).await;
            since_ms += poll_ms;
            let stored = report.stored_bytes();
            let new = stored - checkpointed;
            if new == 0 || (new * NEW_SHARE < stored && since_ms < pause_ms) {
                continue;
            }
            match self.make(tracker).await {
                Ok(()) => (checkpointed, since_ms) = (stored, 0),
                Err(error) => {
                    tracing::warn!(%error, "checkpoint failed");
                    tokio::time::sleep(Duration::from_millis(pause_ms.min(BACKOFF_MS))).await;
                }
            }
        }
    }

    /// Commits one checkpoint.
    pub(super) async fn make(&self, tracker: &ChunkTracker) -> Result<()> {
        let ctx = self.ctx;
        let _in_flight = self.in_flight.lock().await;
        let live = tracker.live_so_far().encode();
        let id = SnapshotId(random(&*ctx.host.entropy));
        let before = self.last();
        // Record the id first: the commit may succeed even if this future is dropped.
        self.own().push(id);
        let now_ms = ctx.host.clock.now_ms();
        let info = describe(self.options, now_ms);
        let record = SnapshotRecord {
            id,
            repo: ctx.repo.id,
            kind: SnapshotKind::Full,
            parent: None,
            group: self.group,
            committed_ms: 0,
            label: SnapshotLabel {
                time_ms: now_ms,
                utc_offset_min: self.options.utc_offset_min,
                bytes: 0,
                tags: label_tags(&ctx.keys, &info, &Default::default(), Default::default()),
                partial: true,
            },
            sealed: info.seal(&ctx.keys, &id, &*ctx.host.entropy)?,
            live,
        };
        ctx.catalogue.commit_snapshot(self.session, record, before).await?;
        self.own().retain(|known| Some(*known) != before);
        tracing::debug!(checkpoint = %id.short(), "checkpoint made");
        Ok(())
    }

    /// The checkpoint that the next commit replaces.
    pub(crate) fn last(&self) -> Option<SnapshotId> {
        self.own().last().copied()
    }

    /// Removes the checkpoints that the committed snapshot supersedes: those of earlier backups of
    /// its group, and this backup's own if a response was lost. Errors are ignored because
    /// checkpoints expire. A put-only key cannot remove them and relies on that expiry.
    pub(crate) async fn clear(&self, earlier: &[SnapshotId]) {
        let last = self.last();
        let own = std::mem::take(&mut *self.own());
        let snapshots: Vec<SnapshotId> =
            own.into_iter().filter(|id| Some(*id) != last).chain(earlier.iter().copied()).collect();
        if snapshots.is_empty() || self.ctx.own_list.is_some() {
            return;
        }
        let api = &self.ctx.catalogue;
        let repo = self.ctx.repo.id;
        let forget = RepoChange::Forget { snapshots: snapshots.clone(), bypass: false };
        let purge = RepoChange::Purge { snapshots, early: true };
        for change in [forget, purge] {
            if let Err(error) = api.change_repository(repo, change).await {
                tracing::debug!(%error, "checkpoints not removed");
                return;
            }
        }
    }

    /// Removes this backup's checkpoints when no snapshot will replace them. The parent snapshot
    /// already references their data.
    pub(crate) async fn give_up(&self) {
        let own = std::mem::take(&mut *self.own());
        self.clear(&own).await;
    }

    fn own(&self) -> MutexGuard<'_, Vec<SnapshotId>> {
        self.own.lock().expect("lock poisoned")
    }
}

/// A snapshot description with only the fields that are known before the backup runs.
pub(super) fn describe(options: &super::Options, now_ms: u64) -> SnapshotInfo {
    SnapshotInfo {
        time_ms: now_ms,
        utc_offset_min: options.utc_offset_min,
        host: options.host_name.clone(),
        user: options.user.clone(),
        paths: options.paths.clone(),
        tags: options.tags.clone(),
        // There is no tree yet.
        root: ChunkId([0; 32]),
        kind: SnapshotKind::Full,
        parent: None,
        base: None,
        program: concat!("farshore ", env!("CARGO_PKG_VERSION")).into(),
        scan_start_ms: now_ms,
        scan_end_ms: now_ms,
        stats: SnapshotStats::default(),
        unreadable: Vec::new(),
    }
}
