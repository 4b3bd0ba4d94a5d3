//! `ChangeRepository`: forgets, undeletes, purges and locks snapshots, and changes repository
//! settings. Locks are enforced only here, against witnessed time.

use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop, departures, live_parts, policies, quota, time};
use farshore_core::catalogue::{
    Lock, LockMode, Refusal, Reply, RepoChange, RepoLock, RepoRecord, RepoSettings, SnapshotMarks,
    SnapshotRecord,
};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::{
    KEY_SLOT_BYTES_MAX, KEY_SLOTS_MAX, REPO_CONFIG_BYTES_MAX, RETENTION_BYTES_MAX, SNAPSHOT_SEALED_BYTES_MAX,
    SNAPSHOT_TAGS_MAX, SNAPSHOTS_PER_COMMAND_MAX,
};
use farshore_core::mutant::{Mutant, mutant};

pub(super) fn change(tx: &mut Tx, repo: RepoId, change: &RepoChange) -> Outcome {
    match change {
        RepoChange::Forget { snapshots, bypass } => forget(tx, repo, snapshots, *bypass),
        RepoChange::Undelete { snapshots } => undelete(tx, repo, snapshots),
        RepoChange::Purge { snapshots, early } => purge(tx, repo, snapshots, *early),
        RepoChange::LockSnapshot { snapshot, lock, bypass } => {
            lock_snapshot(tx, repo, *snapshot, *lock, *bypass)
        }
        RepoChange::Lock { lock, bypass } => lock_repository(tx, repo, *lock, *bypass),
        RepoChange::SetTrash { trash_ms } => set_trash(tx, repo, *trash_ms),
        RepoChange::SetRetention { policy } => set_retention(tx, repo, policy.as_deref()),
        RepoChange::MarkVerified { snapshot } => mark_verified(tx, repo, *snapshot),
        RepoChange::SetPolicy { policy, scheme } => policies::choose(tx, repo, *policy, *scheme),
        RepoChange::SetKeySlots { expected, slots } => set_key_slots(tx, repo, expected, slots),
        RepoChange::Describe { snapshot, expected, sealed, tags } => {
            describe(tx, (repo, *snapshot), expected, sealed, tags)
        }
        RepoChange::SetQuota { quota } => quota::set(tx, repo, *quota),
        RepoChange::SetConfig { sealed_config } => set_config(tx, repo, sealed_config),
        RepoChange::Answer { snapshot, answer } => departures::answer(tx, repo, *snapshot, *answer),
    }
}

fn set_config(tx: &mut Tx, repo: RepoId, sealed: &[u8]) -> Outcome {
    let known = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?;
    if !(1..=REPO_CONFIG_BYTES_MAX).contains(&sealed.len()) {
        let what = format!("a repository's configuration has 1 to {REPO_CONFIG_BYTES_MAX} bytes");
        return Err(Refusal::Malformed(what).into());
    }
    tx.put::<Repos>(&repo, &RepoRecord { sealed_config: sealed.into(), ..known })?;
    Ok(Reply::Done)
}

/// Replaces the opaque key slots by compare-and-set, so that concurrent administrators cannot
/// overwrite each other. At least one slot must remain.
fn set_key_slots(tx: &mut Tx, repo: RepoId, expected: &[u8; 32], slots: &[Vec<u8>]) -> Outcome {
    let known = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?;
    let fit = |slot: &Vec<u8>| (1..=KEY_SLOT_BYTES_MAX).contains(&slot.len());
    if !(1..=KEY_SLOTS_MAX).contains(&slots.len()) || !slots.iter().all(fit) {
        let what =
            format!("a repository has 1 to {KEY_SLOTS_MAX} key slots of 1 to {KEY_SLOT_BYTES_MAX} bytes");
        return Err(Refusal::Malformed(what).into());
    }
    if known.key_slots == slots {
        return Ok(Reply::Done);
    }
    if known.slots_hash() != *expected {
        return Err(Refusal::StaleKeys.into());
    }
    tx.put::<Repos>(&repo, &RepoRecord { key_slots: slots.to_vec(), ..known })?;
    Ok(Reply::Done)
}

/// Replaces a snapshot's opaque description by compare-and-set. Checkpoints cannot be changed.
fn describe(
    tx: &mut Tx,
    key: (RepoId, SnapshotId),
    expected: &[u8; 32],
    sealed: &[u8],
    tags: &[[u8; 8]],
) -> Outcome {
    if sealed.is_empty() || sealed.len() > SNAPSHOT_SEALED_BYTES_MAX || tags.len() > SNAPSHOT_TAGS_MAX {
        let what = format!(
            "a description has 1 to {SNAPSHOT_SEALED_BYTES_MAX} bytes and at most {SNAPSHOT_TAGS_MAX} tags"
        );
        return Err(Refusal::Malformed(what).into());
    }
    let known = tx.get::<Snapshots>(&key)?.filter(|known| !known.label.partial);
    let mut known = known.ok_or(Refusal::NoSnapshot(key.1))?;
    if known.sealed == sealed && known.label.tags == tags {
        return Ok(Reply::Done);
    }
    // Only the description holds the tree's root, so overwriting it can destroy the snapshot.
    check_unlocked(tx, &known, &settings_of(tx, key.0)?, false)?;
    if known.sealed_hash() != *expected {
        return Err(Refusal::StaleSnapshot(key.1).into());
    }
    known.sealed = sealed.to_vec();
    known.label.tags = tags.to_vec();
    tx.put::<Snapshots>(&key, &known)?;
    Ok(Reply::Done)
}

pub(super) fn forget(tx: &mut Tx, repo: RepoId, which: &[SnapshotId], bypass: bool) -> Outcome {
    check_len(which)?;
    let settings = settings_of(tx, repo)?;
    let now_ms = tx.state.time_ms;
    let mut count = 0;
    for id in which {
        let key = (repo, *id);
        let Some(snapshot) = tx.get::<Snapshots>(&key)? else { continue };
        check_unlocked(tx, &snapshot, &settings, bypass)?;
        let marks = tx.get::<Marks>(&key)?.unwrap_or_default();
        tx.remove::<Snapshots>(&key)?;
        tx.put::<Trash>(&key, &snapshot)?;
        tx.put::<Marks>(&key, &SnapshotMarks { forgotten_ms: Some(now_ms), ..marks })?;
        count += 1;
    }
    Ok(Reply::Changed { count })
}

/// Refuses a destructive change while the snapshot's lock or the repository's lock holds.
pub(super) fn check_unlocked(
    tx: &Tx,
    snapshot: &SnapshotRecord,
    settings: &RepoSettings,
    bypass: bool,
) -> Result<(), Stop> {
    let marks = tx.get::<Marks>(&(snapshot.repo, snapshot.id))?.unwrap_or_default();
    // Repository locks exclude checkpoints, which the next run supersedes.
    let from_repo = if snapshot.label.partial { None } else { settings.lock };
    let locks = [marks.lock, from_repo.map(|lock| lock.of(snapshot.committed_ms))];
    let now_ms = time::witnessed_ms(tx)?;
    let binding = |lock: &Lock| lock.holds(now_ms) && !(bypass && lock.mode == LockMode::Governance);
    let lock = locks.into_iter().flatten().filter(binding).max_by_key(|lock| lock.until_ms);
    match lock.filter(|_| !mutant(Mutant::IgnoreLock)) {
        Some(lock) => Err(Refusal::Locked(snapshot.id, lock.mode, lock.until_ms).into()),
        None => Ok(()),
    }
}

fn undelete(tx: &mut Tx, repo: RepoId, which: &[SnapshotId]) -> Outcome {
    check_len(which)?;
    let mut count = 0;
    for id in which {
        let key = (repo, *id);
        let Some(snapshot) = tx.get::<Trash>(&key)? else {
            // A retry succeeds, but a snapshot that was purged meanwhile must be reported.
            if tx.has::<Snapshots>(&key)? {
                continue;
            }
            return Err(Refusal::NoSnapshot(*id).into());
        };
        tx.remove::<Trash>(&key)?;
        tx.put::<Snapshots>(&key, &snapshot)?;
        let marks = tx.get::<Marks>(&key)?.unwrap_or_default();
        put_marks(tx, &key, SnapshotMarks { forgotten_ms: None, ..marks })?;
        count += 1;
    }
    Ok(Reply::Changed { count })
}

fn purge(tx: &mut Tx, repo: RepoId, which: &[SnapshotId], early: bool) -> Outcome {
    check_len(which)?;
    let trash_ms = settings_of(tx, repo)?.trash_ms();
    let now_ms = time::witnessed_ms(tx)?;
    let mut count = 0;
    for id in which {
        let key = (repo, *id);
        if !tx.has::<Trash>(&key)? {
            continue;
        }
        let since = tx.get::<Marks>(&key)?.and_then(|marks| marks.forgotten_ms).unwrap_or_default();
        if early || now_ms >= since.saturating_add(trash_ms) {
            tx.remove::<Trash>(&key)?;
            live_parts::remove_live_set(tx, &key)?;
            tx.remove::<Marks>(&key)?;
            if tx.has::<Dates>(&key)? {
                tx.remove::<Dates>(&key)?;
            }
            count += 1;
        }
    }
    Ok(Reply::Changed { count })
}

/// Removes a checkpoint immediately, bypassing the trash.
pub(super) fn replace(tx: &mut Tx, repo: RepoId, id: SnapshotId) -> Result<(), Stop> {
    let key = (repo, id);
    for known in [tx.get::<Snapshots>(&key)?, tx.get::<Trash>(&key)?].into_iter().flatten() {
        if !known.label.partial {
            return Err(Refusal::Malformed(format!("snapshot {id} is no checkpoint")).into());
        }
    }
    tx.remove::<Snapshots>(&key)?;
    tx.remove::<Trash>(&key)?;
    live_parts::remove_live_set(tx, &key)?;
    Ok(tx.remove::<Marks>(&key)?)
}

fn lock_snapshot(tx: &mut Tx, repo: RepoId, id: SnapshotId, lock: Lock, bypass: bool) -> Outcome {
    let key = (repo, id);
    if !tx.has::<Snapshots>(&key)? {
        return Err(Refusal::NoSnapshot(id).into());
    }
    let marks = tx.get::<Marks>(&key)?.unwrap_or_default();
    let now_ms = time::witnessed_ms(tx)?;
    let old = marks.lock.filter(|old| old.holds(now_ms));
    if let Some(old) = old.filter(|old| !lock.covers(old))
        && !(bypass && old.mode == LockMode::Governance)
    {
        return Err(Refusal::LockShortened(old.mode).into());
    }
    put_marks(tx, &key, SnapshotMarks { lock: Some(lock), ..marks })?;
    Ok(Reply::Done)
}

fn lock_repository(tx: &mut Tx, repo: RepoId, lock: Option<RepoLock>, bypass: bool) -> Outcome {
    let settings = settings_of(tx, repo)?;
    let covers = |old: &RepoLock| lock.is_some_and(|lock| lock.covers(old));
    if let Some(old) = settings.lock.filter(|old| !covers(old))
        && !(bypass && old.mode == LockMode::Governance)
    {
        return Err(Refusal::LockShortened(old.mode).into());
    }
    tx.put::<Settings>(&repo, &RepoSettings { lock, ..settings })?;
    Ok(Reply::Done)
}

fn set_trash(tx: &mut Tx, repo: RepoId, trash_ms: Option<u64>) -> Outcome {
    let settings = settings_of(tx, repo)?;
    tx.put::<Settings>(&repo, &RepoSettings { trash_ms, ..settings })?;
    Ok(Reply::Done)
}

fn set_retention(tx: &mut Tx, repo: RepoId, policy: Option<&str>) -> Outcome {
    let settings = settings_of(tx, repo)?;
    if policy.is_some_and(|policy| policy.len() > RETENTION_BYTES_MAX) {
        let what = format!("a retention policy has at most {RETENTION_BYTES_MAX} bytes");
        return Err(Refusal::Malformed(what).into());
    }
    tx.put::<Settings>(&repo, &RepoSettings { retention: policy.map(Into::into), ..settings })?;
    Ok(Reply::Done)
}

fn mark_verified(tx: &mut Tx, repo: RepoId, id: SnapshotId) -> Outcome {
    let key = (repo, id);
    if !tx.has::<Snapshots>(&key)? && !tx.has::<Trash>(&key)? {
        return Err(Refusal::NoSnapshot(id).into());
    }
    let marks = tx.get::<Marks>(&key)?.unwrap_or_default();
    let verified_ms = Some(tx.state.time_ms);
    tx.put::<Marks>(&key, &SnapshotMarks { verified_ms, ..marks })?;
    Ok(Reply::Done)
}

/// The repository's settings. Refuses if the repository does not exist.
pub(super) fn settings_of(tx: &Tx, repo: RepoId) -> Result<RepoSettings, Stop> {
    if !tx.has::<Repos>(&repo)? {
        return Err(Refusal::NoRepo.into());
    }
    Ok(tx.get::<Settings>(&repo)?.unwrap_or_default())
}

fn put_marks(tx: &mut Tx, key: &(RepoId, SnapshotId), marks: SnapshotMarks) -> Result<(), Stop> {
    if marks == SnapshotMarks::default() {
        return Ok(tx.remove::<Marks>(key)?);
    }
    Ok(tx.put::<Marks>(key, &marks)?)
}

fn check_len(which: &[SnapshotId]) -> Result<(), Stop> {
    if which.len() <= SNAPSHOTS_PER_COMMAND_MAX {
        return Ok(());
    }
    Err(Refusal::Malformed(format!("a command names at most {SNAPSHOTS_PER_COMMAND_MAX} snapshots")).into())
}
