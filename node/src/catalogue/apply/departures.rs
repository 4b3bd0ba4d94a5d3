//! Records in the labels of snapshots which of them were compared, and which questions were answered.

use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop};
use farshore_core::catalogue::{Refusal, Reply, SnapshotRecord};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::retention::Answer;
use farshore_core::retention::lineage::Lineage;

pub(super) fn answer(tx: &mut Tx, repo: RepoId, id: SnapshotId, answer: Answer) -> Outcome {
    let mut row = tx.get::<Snapshots>(&(repo, id))?.ok_or(Refusal::NoSnapshot(id))?;
    if row.label.answer(answer, tx.state.time_ms) {
        tx.put::<Snapshots>(&(repo, id), &row)?;
    }
    Ok(Reply::Done)
}

/// Marks the snapshots that the backup of a `new` one has compared.
pub(super) fn mark_compared(tx: &mut Tx, new: &SnapshotRecord) -> Result<(), Stop> {
    for key in new.label.lineage().follows {
        let mut lowest = SnapshotId([0; 32]);
        lowest.0[..5].copy_from_slice(&key.to_be_bytes()[3..]);
        let found = tx.scan::<Snapshots>(&Span::within(&new.repo).starting(&(new.repo, lowest)), 1)?.pop();
        match found {
            Some((_, row)) if Lineage::key_of(&row.id.0) == key && row.id != new.id => mark_chain(tx, row)?,
            _ => {}
        }
    }
    Ok(())
}

/// Marks a snapshot, and those before it in its chain. Each would otherwise become the end of that chain in turn.
fn mark_chain(tx: &mut Tx, mut end: SnapshotRecord) -> Result<(), Stop> {
    let own = end.label.lineage();
    if own.is_compared {
        return Ok(());
    }
    end.label.mark_compared();
    tx.put::<Snapshots>(&(end.repo, end.id), &end)?;
    if own.chain == Some(Lineage::truncate(end.label.time_ms)) {
        return Ok(());
    }
    let mut span = Span::within(&end.repo);
    while let Some((key, mut row)) = tx.scan::<Snapshots>(&span, 1)?.pop() {
        span = span.beyond(&key);
        let its = row.label.lineage();
        let is_of_series = if its.job.is_some() { its.job == own.job } else { row.group == end.group };
        let is_of_chain =
            its.chain == own.chain && its.installation.is_none_or(|id| Some(id) == own.installation);
        if is_of_series && is_of_chain && row.label.is_backup() && row.committed_ms < end.committed_ms {
            row.label.mark_compared();
            tx.put::<Snapshots>(&key, &row)?;
        }
    }
    Ok(())
}
