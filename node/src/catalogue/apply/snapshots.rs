//! `CommitSnapshot`: records a snapshot only if every chunk it references exists.

use super::super::error::CatalogueError;
use super::super::live::LiveSet;
use super::super::ordinals::{Ordinals, SEGMENT};
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop, garbage, ordinals, quota, retention, upkeep};
use farshore_core::catalogue::{Refusal, Reply, RepoSettings, SnapshotLabel, SnapshotRecord};
use farshore_core::id::{RepoId, SessionId, SnapshotId};
use farshore_core::limits::{
    DEGRADED_SCAN_ROWS_MAX, PAGE_ROWS_MAX, SNAPSHOT_SEALED_BYTES_MAX, SNAPSHOT_TAGS_MAX,
};
use farshore_core::mutant::{Mutant, mutant};

pub(super) fn commit(
    tx: &mut Tx,
    session: SessionId,
    snapshot: &SnapshotRecord,
    replaces: Option<SnapshotId>,
) -> Outcome {
    let key = (snapshot.repo, snapshot.id);
    if snapshot.sealed.len() > SNAPSHOT_SEALED_BYTES_MAX || snapshot.label.tags.len() > SNAPSHOT_TAGS_MAX {
        return Err(Refusal::Malformed("description of the snapshot is too large".into()).into());
    }
    let live = LiveSet::decode(&snapshot.live).map_err(|bad| Refusal::Malformed(bad.to_string()))?;
    // Detect a retry before checking the session. Since the lost reply, the session may have
    // expired and the snapshot may have been forgotten.
    let known = tx.get::<Snapshots>(&key)?.map_or_else(|| tx.get::<Trash>(&key), |known| Ok(Some(known)))?;
    if let Some(known) = known {
        let bytes = tx.get::<LiveSets>(&key)?.ok_or(CatalogueError::Torn("a snapshot lacks its live set"))?;
        if !is_retry(&known, snapshot) || bytes != snapshot.live {
            return Err(Refusal::SnapshotExists(snapshot.id).into());
        }
        return Ok(committed_reply(tx, known.committed_ms, snapshot.repo, &live)?);
    }
    let open = tx.get::<Sessions>(&session)?.filter(|open| open.repo == snapshot.repo);
    if !mutant(Mutant::IgnoreExpiry) {
        open.ok_or(Refusal::NoSession(session))?;
    }
    upkeep::check_not_frozen(tx)?;
    // Revived packs count against the quota again, although they are not uploaded again.
    let repo = tx.get::<Repos>(&snapshot.repo)?.ok_or(Refusal::NoRepo)?;
    let before = quota::usage(tx, repo.id)?;
    require_chunks(tx, repo.id, &live)?;
    quota::check_revived(tx, &repo, before)?;
    if let Some(checkpoint) = replaces {
        retention::replace(tx, snapshot.repo, checkpoint)?;
    }
    // Commit times strictly increase, so "latest" is unambiguous even if catalogue time stands
    // still.
    let settings = retention::settings_of(tx, snapshot.repo)?;
    let committed_ms = tx.state.time_ms.max(settings.last_committed_ms.saturating_add(1));
    tx.put::<Settings>(&snapshot.repo, &RepoSettings { last_committed_ms: committed_ms, ..settings })?;
    let row = SnapshotRecord { committed_ms, live: Vec::new(), ..snapshot.clone() };
    tx.put::<Snapshots>(&key, &row)?;
    tx.put::<LiveSets>(&key, &snapshot.live)?;
    Ok(committed_reply(tx, row.committed_ms, snapshot.repo, &live)?)
}

/// Checks that every chunk exists, and revives the condemned packs that hold any of them.
fn require_chunks(tx: &mut Tx, repo: RepoId, live: &LiveSet) -> Result<(), Stop> {
    let (mut gone, mut condemned) = (Vec::new(), false);
    let next = tx.get::<NextOrdinals>(&repo)?.unwrap_or_default();
    for no in live.segments().take_while(|no| no.0 * SEGMENT < next.0) {
        let Some(segment) = tx.get::<Segments>(&(repo, no))? else { continue };
        let wanted = live.bits_of(no);
        condemned |= segment.condemned.common(&wanted).next().is_some();
        gone.extend(ordinals::common(no, &segment.absent, &wanted));
        gone.truncate(PAGE_ROWS_MAX);
    }
    gone.extend(live.from_on(next, PAGE_ROWS_MAX - gone.len()));
    if !gone.is_empty() && !mutant(Mutant::TakeGone) && !mutant(Mutant::ReopenEnded) {
        return Err(Refusal::ChunksGone(gone).into());
    }
    if condemned && !mutant(Mutant::OfferCondemned) {
        garbage::revive_referenced(tx, repo, live)?;
    }
    Ok(())
}

/// Whether `offered` is a retry of `known`. Ignores the commit time and the separately stored live
/// set. Also ignores the description and tags, which may have changed before the retry.
fn is_retry(known: &SnapshotRecord, offered: &SnapshotRecord) -> bool {
    let fixed = |record: &SnapshotRecord| {
        let label = SnapshotLabel { tags: Vec::new(), ..record.label.clone() };
        SnapshotRecord { committed_ms: 0, live: Vec::new(), sealed: Vec::new(), label, ..record.clone() }
    };
    fixed(known) == fixed(offered)
}

fn committed_reply(
    tx: &Tx,
    committed_ms: u64,
    repo: RepoId,
    live: &LiveSet,
) -> Result<Reply, CatalogueError> {
    Ok(Reply::SnapshotCommitted { committed_ms, under_target: count_degraded(tx, repo, live)? })
}

/// Counts the snapshot's degraded packs. The scan is bounded, so the result is a lower bound when
/// very many packs are degraded.
fn count_degraded(tx: &Tx, repo: RepoId, live: &LiveSet) -> Result<u32, CatalogueError> {
    let (mut count, mut scanned) = (0, 0);
    let mut span = Span::all();
    while !live.is_empty() && scanned < DEGRADED_SCAN_ROWS_MAX && count < PAGE_ROWS_MAX {
        let rows = tx.scan::<UnderTargets>(&span, PAGE_ROWS_MAX)?;
        for (no, row) in rows.iter().filter(|(_, row)| row.repo == repo) {
            let moved = tx.get::<PackOrdinals>(no)?;
            let own = moved.unwrap_or_else(|| Ordinals::range(row.first_ordinal, row.chunks));
            count += usize::from(live.needs_any(&own));
        }
        scanned += rows.len();
        match rows.last() {
            Some((last, _)) if rows.len() == PAGE_ROWS_MAX => span = Span::after(Some(last)),
            _ => break,
        }
    }
    Ok(count.min(PAGE_ROWS_MAX) as u32)
}
