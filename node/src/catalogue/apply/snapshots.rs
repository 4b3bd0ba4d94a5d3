//! `CommitSnapshot` and `CommitLivePart`: record a snapshot, or a part of its live set, only if every
//! chunk that it references exists.

use super::super::duplicates::has_enough_shards;
use super::super::error::CatalogueError;
use super::super::live::LiveSet;
use super::super::ordinals::{Ordinals, SEGMENT};
use super::super::read::Read;
use super::super::stored_live;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop, departures, garbage, live_parts, ordinals, quota, retention, upkeep};
use farshore_core::catalogue::live_parts::decode_manifest;
use farshore_core::catalogue::{Refusal, Reply, RepoSettings, SnapshotLabel, SnapshotRecord};
use farshore_core::id::{LivePartId, PackNo, RepoId, SessionId, SnapshotId};
use farshore_core::level::LEVEL_DEPARTURES;
use farshore_core::limits::{
    DEGRADED_SCAN_ROWS_MAX, PAGE_ROWS_MAX, SNAPSHOT_BITMAP_BYTES_MAX, SNAPSHOT_SEALED_BYTES_MAX,
    SNAPSHOT_TAGS_MAX,
};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::retention::ENCRYPTED_TAG_HASH;
use farshore_core::topology::NodeState;

/// The live set of a snapshot that is being committed.
enum Offered {
    Whole(LiveSet),
    Parts(Vec<LivePartId>),
}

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
    let live = match decode_manifest(&snapshot.live) {
        Some(parts) if snapshot.live.len() <= SNAPSHOT_BITMAP_BYTES_MAX => Offered::Parts(parts),
        _ => Offered::Whole(decode(&snapshot.live)?),
    };
    // Detect a retry before checking the session. Since the lost reply, the session may have
    // expired and the snapshot may have been forgotten.
    let known = tx.get::<Snapshots>(&key)?.map_or_else(|| tx.get::<Trash>(&key), |known| Ok(Some(known)))?;
    if let Some(known) = known {
        let bytes = tx.get::<LiveSets>(&key)?.ok_or(CatalogueError::Torn("a snapshot lacks its live set"))?;
        // The client splits a set that it first sent whole if the feature level has risen since.
        let is_split_since = matches!(live, Offered::Parts(_)) && decode_manifest(&bytes).is_none();
        if !is_retry(&known, snapshot) || (bytes != snapshot.live && !is_split_since) {
            return Err(Refusal::SnapshotExists(snapshot.id).into());
        }
        return Ok(committed_reply(tx, known.committed_ms, snapshot.repo, &bytes)?);
    }
    check_session(tx, session, snapshot.repo)?;
    match &live {
        Offered::Whole(live) => claim_chunks(tx, snapshot.repo, live)?,
        Offered::Parts(parts) => {
            let missing = live_parts::missing(tx, snapshot.repo, parts)?;
            if !missing.is_empty() {
                return Ok(Reply::PartsMissing { parts: missing });
            }
            // Before the checkpoint goes, which may hold the only reference to some of them.
            live_parts::adopt(tx, session, snapshot.repo, parts)?;
        }
    }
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
    if tx.state.level >= LastEncrypted::LEVEL && row.label.tags.contains(&ENCRYPTED_TAG_HASH.0) {
        tx.put::<LastEncrypted>(&snapshot.repo, &snapshot.id)?;
    }
    if tx.state.level >= LEVEL_DEPARTURES {
        departures::mark_compared(tx, &row)?;
    }
    Ok(committed_reply(tx, row.committed_ms, snapshot.repo, &snapshot.live)?)
}

pub(super) fn commit_part(tx: &mut Tx, session: SessionId, repo: RepoId, part: &Vec<u8>) -> Outcome {
    let live = decode(part)?;
    check_session(tx, session, repo)?;
    claim_chunks(tx, repo, &live)?;
    live_parts::store(tx, session, repo, part)?;
    Ok(Reply::Done)
}

fn decode(bytes: &[u8]) -> Result<LiveSet, Refusal> {
    LiveSet::decode(bytes).map_err(|bad| Refusal::Malformed(bad.to_string()))
}

/// Checks that the session may write to the repository now.
fn check_session(tx: &Tx, session: SessionId, repo: RepoId) -> Result<(), Stop> {
    let open = tx.get::<Sessions>(&session)?.filter(|open| open.repo == repo);
    if !mutant(Mutant::IgnoreExpiry) {
        open.ok_or(Refusal::NoSession(session))?;
    }
    upkeep::check_not_frozen(tx)
}

/// Requires the chunks within the quota. Revived packs count against it again, although they are
/// not uploaded again.
fn claim_chunks(tx: &mut Tx, repo: RepoId, live: &LiveSet) -> Result<(), Stop> {
    let repo = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?;
    let before = quota::usage(tx, repo.id)?;
    require_chunks(tx, repo.id, live)?;
    quota::check_revived(tx, &repo, before)
}

/// Checks that every chunk exists, and revives the condemned packs that hold any of them.
fn require_chunks(tx: &mut Tx, repo: RepoId, live: &LiveSet) -> Result<(), Stop> {
    if tx.is_outline() {
        return Ok(());
    }
    let mut gone = Vec::new();
    let mut condemned = false;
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
    recorded: &[u8],
) -> Result<Reply, CatalogueError> {
    // Reading a large live set is slow, and needless while no pack is degraded.
    let under_target = match tx.state.rows_of(UnderTargets::TABLE) {
        0 => 0,
        _ => count_degraded(tx, repo, &stored_live::of_snapshot(tx, repo, recorded)?)?,
    };
    Ok(Reply::SnapshotCommitted { committed_ms, under_target })
}

/// Counts the snapshot's degraded packs. The scan is bounded, so the result is a lower bound when
/// very many packs are degraded.
fn count_degraded(tx: &Tx, repo: RepoId, live: &LiveSet) -> Result<u32, CatalogueError> {
    let mut count = 0;
    let mut scanned = 0;
    let mut span = Span::all();
    while !live.is_empty() && scanned < DEGRADED_SCAN_ROWS_MAX && count < PAGE_ROWS_MAX {
        let rows = tx.scan::<UnderTargets>(&span, PAGE_ROWS_MAX)?;
        for (no, row) in rows.iter().filter(|(_, row)| row.repo == repo) {
            let moved = tx.get::<PackOrdinals>(no)?;
            let own = moved.unwrap_or_else(|| Ordinals::range(row.first_ordinal, row.chunks));
            count += usize::from(live.needs_any(&own) && !may_be_replaced(tx, *no)?);
        }
        scanned += rows.len();
        match rows.last() {
            Some((last, _)) if rows.len() == PAGE_ROWS_MAX => span = Span::after(Some(last)),
            _ => break,
        }
    }
    Ok(count.min(PAGE_ROWS_MAX) as u32)
}

/// Whether a pack is lost, and its chunks may have duplicates. The client's probe counts it if they have none.
fn may_be_replaced(tx: &Tx, no: PackNo) -> Result<bool, CatalogueError> {
    let pack = if tx.state.rows_of(Duplicates::TABLE) > 0 { tx.get::<Packs>(&no)? } else { None };
    pack.map_or(Ok(false), |pack| Ok(!has_enough_shards(tx, &pack, NodeState::counts)?))
}
