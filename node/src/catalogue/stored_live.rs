//! Reads stored live sets, which are whole or in parts.

use super::error::CatalogueError;
use super::live::LiveSet;
use super::read::Read;
use super::tables::*;
use farshore_core::catalogue::live_parts::decode_manifest;
use farshore_core::id::RepoId;
use farshore_core::mutant::{Mutant, mutant};

/// The ordinals of a snapshot, given the live set or manifest that was recorded for it.
pub(super) fn of_snapshot(
    rows: &impl Read,
    repo: RepoId,
    recorded: &[u8],
) -> Result<LiveSet, CatalogueError> {
    let Some(parts) = decode_manifest(recorded) else { return decode(recorded) };
    let mut live = LiveSet::default();
    for part in parts {
        let bytes = rows.get::<LiveParts>(&(repo, part))?;
        live.add(&decode(&bytes.ok_or(CatalogueError::Torn("a manifest lists a missing part"))?)?);
    }
    Ok(live)
}

/// The union of a repository's live sets, and of the parts that its open sessions have sent.
pub(super) fn of_repository(rows: &impl Read, repo: RepoId) -> Result<LiveSet, CatalogueError> {
    let mut live = LiveSet::default();
    add_rows::<LiveSets>(rows, repo, &mut live)?;
    if !mutant(Mutant::PartsNotLive) {
        add_rows::<LiveParts>(rows, repo, &mut live)?;
    }
    Ok(live)
}

/// Reads one row at a time, since each may be large. Skips manifests.
fn add_rows<R: Rows<Value = Vec<u8>>>(
    rows: &impl Read,
    repo: RepoId,
    live: &mut LiveSet,
) -> Result<(), CatalogueError> {
    let mut span = Span::within(&repo);
    while let Some((key, bytes)) = rows.scan::<R>(&span, 1)?.pop() {
        if decode_manifest(&bytes).is_none() {
            live.add(&decode(&bytes)?);
        }
        span = span.beyond(&key);
    }
    Ok(())
}

fn decode(bytes: &[u8]) -> Result<LiveSet, CatalogueError> {
    LiveSet::decode(bytes).map_err(|_| CatalogueError::Torn("a stored live set does not decode"))
}
