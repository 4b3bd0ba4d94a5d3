//! The parent snapshot: how it is chosen, and when a file counts as unchanged since then.

use super::{Context, Options, Parent};
use crate::error::{Error, Result};
use crate::files::{FileTime, Fingerprint};
use crate::format::scope::Scope;
use crate::format::{Entry, Node, SnapshotInfo};
use crate::progress::Event;
use crate::retention::GroupBy;
use farshore_core::catalogue::{SnapshotKind, SnapshotRecord};
use farshore_core::id::SnapshotId;
use std::collections::BTreeSet;

/// Timestamps this close to the parent's scan are racy: the file may have changed after it was read
/// without getting a new timestamp. Some file systems round to two seconds.
const RACY_MS: i64 = 2_000;
/// Whether a snapshot is no newer than the backup, its date, and its commit time. The highest wins.
type Rank = (bool, u64, u64);

/// The parent snapshot of a backup.
#[derive(Clone, Debug)]
pub struct ParentSnapshot {
    /// The snapshot's id.
    pub id: SnapshotId,
    /// Its decrypted description.
    pub info: SnapshotInfo,
    /// Its scope.
    pub scope: Scope,
}

impl ParentSnapshot {
    /// The full snapshot at the start of the chain: this one, if it is full.
    pub(crate) fn full(&self) -> Option<SnapshotId> {
        if self.info.kind == SnapshotKind::Full { Some(self.id) } else { self.info.base }
    }
}

/// What earlier backups have left in the repository.
pub struct ParentChoice {
    /// The parent snapshot, if there is one.
    pub base: Option<ParentSnapshot>,
    /// Checkpoints of interrupted backups.
    pub checkpoints: Vec<SnapshotId>,
    /// When the last full backup of this host and these paths began, in Unix milliseconds, or 0.
    pub full_ms: u64,
    /// The snapshots of this host and these paths that wait for a backup to compare them.
    pub uncompared: Vec<SnapshotId>,
}

/// Chooses the parent snapshot, and finds the checkpoints left for this host and these paths.
///
/// A full backup has no parent. Otherwise the parent is the named snapshot or the newest one in the
/// same group; a differential backup takes the newest full one. A snapshot whose description cannot
/// be decrypted is skipped. A put-only key cannot list snapshots, so it uses the last backup in its
/// tree cache.
pub(crate) async fn choose(ctx: &Context, options: &Options, group: [u8; 16]) -> Result<ParentChoice> {
    choose_as_of(ctx, options, group, u64::MAX).await
}

/// Like [`choose`], but prefers snapshots up to `date_ms`, so that each imported snapshot builds on the last.
pub(super) async fn choose_as_of(
    ctx: &Context,
    options: &Options,
    group: [u8; 16],
    date_ms: u64,
) -> Result<ParentChoice> {
    if let Some(own_list) = &ctx.own_list {
        let base = if options.kind != SnapshotKind::Full { own_list.base() } else { None };
        let full = base.as_ref().filter(|base| base.info.kind == SnapshotKind::Full);
        let full_ms = full.map_or(0, |full| full.info.scan_start_ms);
        return Ok(ParentChoice { base, checkpoints: Vec::new(), full_ms, uncompared: Vec::new() });
    }
    let fits = |s: &SnapshotRecord| match (options.kind, options.parent) {
        _ if !s.label.is_backup() => false,
        (SnapshotKind::Full, _) => false,
        (_, Parent::Snapshot(id)) => s.id == id,
        (SnapshotKind::Differential, _) if s.kind != SnapshotKind::Full => false,
        (_, Parent::Newest(by)) if by == GroupBy::default() => s.group == group,
        // Other groupings need fields of the encrypted description.
        (_, Parent::Newest(by)) => {
            SnapshotInfo::open(&ctx.keys, &s.id, &s.sealed).is_ok_and(|info| belongs(&info, options, by))
        }
    };
    let mut checkpoints = Vec::new();
    let mut uncompared = Vec::new();
    let mut full = None::<SnapshotRecord>;
    let mut newest = None::<(Rank, ParentSnapshot)>;
    let mut broken = None::<(Rank, Error)>;
    let list = |after| {
        if options.parent == Parent::Newest(GroupBy::default()) {
            ctx.catalogue.list_group(ctx.repo.id, after, group)
        } else {
            ctx.catalogue.list_snapshots(ctx.repo.id, after, false)
        }
    };
    // Concurrent, because a date that is missed costs only a worse parent.
    let (mut page, dates) = tokio::try_join!(list(None), ctx.catalogue.dates(ctx.repo.id))?;
    loop {
        let after = page.snapshots.last().map(|s| s.id);
        for snapshot in page.snapshots {
            if snapshot.label.partial && snapshot.group == group {
                checkpoints.push(snapshot.id);
            } else if snapshot.group == group
                && snapshot.kind == SnapshotKind::Full
                && full.as_ref().is_none_or(|last| last.committed_ms < snapshot.committed_ms)
            {
                full = Some(snapshot.clone());
            }
            let lineage = snapshot.label.lineage();
            if snapshot.group == group && lineage.chain.is_some() && !lineage.is_compared {
                uncompared.push(snapshot.id);
            }
            let own_ms = dates.of(snapshot.id, snapshot.committed_ms);
            let id = snapshot.id;
            let at = (own_ms <= date_ms, own_ms, snapshot.committed_ms);
            if !fits(&snapshot) || newest.as_ref().is_some_and(|(best, _)| *best >= at) {
                continue;
            }
            match SnapshotInfo::open_record(&ctx.keys, &snapshot) {
                Ok((info, _, scope)) => newest = Some((at, ParentSnapshot { id, info, scope })),
                Err(error) if broken.as_ref().is_none_or(|(last, _)| *last < at) => {
                    broken = Some((at, error));
                }
                Err(_) => {}
            }
        }
        if !page.more || after.is_none() {
            break;
        }
        page = list(after).await?;
    }
    let since = newest.as_ref().map_or(Rank::default(), |(at, _)| *at);
    if let Some((_, error)) = broken.as_ref().filter(|(at, _)| *at > since) {
        ctx.progress
            .event(Event::Notice { text: &format!("skipped an unreadable parent snapshot: {error}") });
    }
    let full = full.and_then(|full| SnapshotInfo::open(&ctx.keys, &full.id, &full.sealed).ok());
    let full_ms = full.map_or(0, |full| full.scan_start_ms);
    match (newest, options.parent) {
        (None, Parent::Snapshot(id)) if options.kind != SnapshotKind::Full && broken.is_none() => {
            Err(Error::SnapshotMissing(id.to_string()))
        }
        (newest, _) => {
            Ok(ParentChoice { base: newest.map(|(_, base)| base), checkpoints, full_ms, uncompared })
        }
    }
}

fn belongs(info: &SnapshotInfo, options: &Options, by: GroupBy) -> bool {
    fn same<T: Ord>(a: &[T], b: &[T]) -> bool {
        a.iter().collect::<BTreeSet<_>>() == b.iter().collect::<BTreeSet<_>>()
    }
    (!by.host || info.host == options.host_name)
        && (!by.paths || same(&info.paths, &options.paths))
        && (!by.tags || same(&info.group_tags(), &options.tags))
}

/// Which metadata, besides size and mtime, must match for a file to count as unchanged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Trust {
    /// Compare ctime. Without it, a program that resets mtime hides a change.
    pub ctime: bool,
    /// Compare the inode number. Some network file systems assign new ones at every mount.
    pub inode: bool,
}

impl Default for Trust {
    fn default() -> Self {
        Trust { ctime: true, inode: true }
    }
}

/// Whether a file is unchanged since the parent snapshot: size, timestamps and inode match, and the
/// timestamps are not racy.
pub(crate) fn is_same(now: &Fingerprint, was: &Entry, scan_ms: (u64, u64), trust: Trust) -> bool {
    let Node::File { size, .. } = was.node else { return false };
    let (scan_start_ms, scan_end_ms) = scan_ms;
    let known = Fingerprint::of(size, &was.meta);
    let now = Fingerprint {
        ctime: if trust.ctime { now.ctime } else { known.ctime },
        ino: if trust.inode { now.ino } else { known.ino },
        ..*now
    };
    let window =
        (scan_start_ms as i64).saturating_sub(RACY_MS)..=(scan_end_ms as i64).saturating_add(RACY_MS);
    let racy = |time: FileTime| window.contains(&time.as_ms());
    let racy = racy(now.mtime) || (trust.ctime && racy(now.ctime));
    // Some FUSE servers and file system images have no timestamps and report zero for every file.
    let timeless = known.mtime == FileTime::default() && known.ctime == FileTime::default();
    now == known && !was.inconsistent && !racy && !timeless
}
