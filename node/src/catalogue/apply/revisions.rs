//! `CommitRevision`: records a snapshot with a past date, or replaces the tree of an existing one.

use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop, live_parts, retention, snapshots};
use farshore_core::catalogue::{Refusal, Reply, Revision, SnapshotRecord};
use farshore_core::id::{SessionId, SnapshotId};

/// A refusal, which includes `PartsMissing`, makes the caller roll back whatever was written.
pub(super) fn commit(
    tx: &mut Tx,
    session: SessionId,
    snapshot: &SnapshotRecord,
    checkpoint: Option<SnapshotId>,
    revision: Revision,
) -> Result<Reply, Stop> {
    if snapshot.label.partial {
        return Err(Refusal::Malformed("a checkpoint cannot be dated or rewritten".into()).into());
    }
    let commit = |tx: &mut Tx| snapshots::commit(tx, session, snapshot, checkpoint);
    match revision {
        Revision::Dated { date_ms, forget } => date(tx, snapshot, date_ms, forget).and_then(|()| commit(tx)),
        Revision::InPlace { expected } => replace(tx, snapshot, expected, commit),
    }
}

/// Dates a new snapshot and forgets its original. A retry changes nothing, so it cannot undo an undelete.
fn date(
    tx: &mut Tx,
    snapshot: &SnapshotRecord,
    date_ms: u64,
    forget: Option<SnapshotId>,
) -> Result<(), Stop> {
    let key = (snapshot.repo, snapshot.id);
    if tx.has::<Snapshots>(&key)? || tx.has::<Trash>(&key)? {
        return Ok(());
    }
    // Of two concurrent rewrites, each would keep what the other has removed.
    if let Some(original) = forget
        && retention::forget(tx, snapshot.repo, &[original], false)? != (Reply::Changed { count: 1 })
    {
        return Err(Refusal::NoSnapshot(original).into());
    }
    Ok(tx.put::<Dates>(&key, &date_ms)?)
}

/// Changes only the description and the live set, so the snapshot's date and marks stay.
fn replace(
    tx: &mut Tx,
    snapshot: &SnapshotRecord,
    expected: [u8; 32],
    commit: impl FnOnce(&mut Tx) -> Outcome,
) -> Outcome {
    let key = (snapshot.repo, snapshot.id);
    let known = tx.get::<Snapshots>(&key)?.filter(|known| !known.label.partial);
    let known = known.ok_or(Refusal::NoSnapshot(snapshot.id))?;
    if known.sealed == snapshot.sealed {
        return commit(tx);
    }
    let settings = retention::settings_of(tx, snapshot.repo)?;
    retention::check_unlocked(tx, &known, &settings, false)?;
    if known.sealed_hash() != expected {
        return Err(Refusal::StaleSnapshot(snapshot.id).into());
    }
    let former = tx.get::<LiveSets>(&key)?.unwrap_or_default();
    tx.remove::<Snapshots>(&key)?;
    let mut reply = commit(tx)?;
    if let Reply::SnapshotCommitted { committed_ms, .. } = &mut reply {
        *committed_ms = known.committed_ms;
    }
    live_parts::release_all(tx, snapshot.repo, &former)?;
    tx.put::<Snapshots>(&key, &SnapshotRecord { sealed: snapshot.sealed.clone(), ..known })?;
    tx.put::<Settings>(&snapshot.repo, &settings)?;
    Ok(reply)
}
