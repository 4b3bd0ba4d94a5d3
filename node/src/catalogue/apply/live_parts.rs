//! Counts the references to parts of live sets.
//!
//! A session refers to each part that it sends. Committing a manifest passes those references to
//! the snapshot. A part is live for as long as it is stored, so its chunks need no second check.

use super::super::error::CatalogueError;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use farshore_core::catalogue::live_parts::{decode_manifest, part_id};
use farshore_core::id::{LivePartId, RepoId, SessionId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;

/// Stores a checked part for a session.
pub(super) fn store(
    tx: &mut Tx,
    session: SessionId,
    repo: RepoId,
    bytes: &Vec<u8>,
) -> Result<(), CatalogueError> {
    let part = part_id(bytes);
    if !tx.has::<SessionParts>(&(session, part))? {
        tx.put::<SessionParts>(&(session, part), &repo)?;
        tx.put::<LiveParts>(&(repo, part), bytes)?;
        acquire(tx, repo, part)?;
    }
    Ok(())
}

/// The positions of the parts that are not stored.
pub(super) fn missing(tx: &Tx, repo: RepoId, parts: &[LivePartId]) -> Result<Vec<u32>, CatalogueError> {
    let mut missing = Vec::new();
    for (position, part) in (0..).zip(parts) {
        missing.extend((!tx.has::<LivePartRefs>(&(repo, *part))?).then_some(position));
    }
    Ok(missing)
}

/// Gives a new snapshot a reference to each of its parts: the session's, if it has one.
pub(super) fn adopt(
    tx: &mut Tx,
    session: SessionId,
    repo: RepoId,
    parts: &[LivePartId],
) -> Result<(), CatalogueError> {
    for part in parts {
        if tx.has::<SessionParts>(&(session, *part))? {
            tx.remove::<SessionParts>(&(session, *part))?;
        } else {
            acquire(tx, repo, *part)?;
        }
    }
    Ok(())
}

/// Removes a snapshot's live set, with the parts that nothing else refers to.
pub(super) fn remove_live_set(tx: &mut Tx, key: &(RepoId, SnapshotId)) -> Result<(), CatalogueError> {
    let live = tx.get::<LiveSets>(key)?.unwrap_or_default();
    release_all(tx, key.0, &live)?;
    tx.remove::<LiveSets>(key)
}

/// Releases the parts of a live set, if it is a manifest.
pub(super) fn release_all(tx: &mut Tx, repo: RepoId, live: &[u8]) -> Result<(), CatalogueError> {
    decode_manifest(live).unwrap_or_default().into_iter().try_for_each(|part| release(tx, repo, part))
}

/// Releases the parts that a session has sent and no snapshot has adopted.
pub(super) fn end_session(tx: &mut Tx, session: SessionId) -> Result<(), CatalogueError> {
    loop {
        let held = tx.scan::<SessionParts>(&Span::within(&session), PAGE_ROWS_MAX)?;
        for (key, repo) in &held {
            tx.remove::<SessionParts>(key)?;
            release(tx, *repo, key.1)?;
        }
        if held.len() < PAGE_ROWS_MAX {
            return Ok(());
        }
    }
}

fn acquire(tx: &mut Tx, repo: RepoId, part: LivePartId) -> Result<(), CatalogueError> {
    let references = tx.get::<LivePartRefs>(&(repo, part))?.unwrap_or(0);
    tx.put::<LivePartRefs>(&(repo, part), &(references + 1))
}

fn release(tx: &mut Tx, repo: RepoId, part: LivePartId) -> Result<(), CatalogueError> {
    let key = (repo, part);
    match tx.get::<LivePartRefs>(&key)?.ok_or(CatalogueError::Torn("a reference to a missing part"))? {
        ..=1 => {
            tx.remove::<LiveParts>(&key)?;
            tx.remove::<LivePartRefs>(&key)
        }
        references => tx.put::<LivePartRefs>(&key, &(references - 1)),
    }
}
