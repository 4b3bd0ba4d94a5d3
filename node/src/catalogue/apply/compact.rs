//! `CompactPacks`: records a new pack and moves existing chunks into it. Garbage collection later
//! drops the source packs.

use super::super::duplicates::{pack_of, position};
use super::super::error::CatalogueError;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::garbage::check_len;
use super::{Outcome, packs, upkeep};
use farshore_core::catalogue::{PackCommit, Refusal, Reply, RepoRecord, Subject};
use farshore_core::id::{PackNo, RepoId};
use farshore_core::limits::GARBAGE_PACKS_MAX;

pub(super) fn compact(tx: &mut Tx, repo: RepoId, pack: &PackCommit, from: &[PackNo]) -> Outcome {
    check_len(from.len(), GARBAGE_PACKS_MAX, "packs")?;
    let known = tx.get::<Repos>(&repo)?.ok_or(Refusal::NoRepo)?;
    let committed = packs::commit_one(tx, &known, pack, |tx, chunk, locations| {
        let source = position(locations, |old| {
            Ok(from.contains(&old.pack) && old.len == chunk.len && pack_of(tx, old)?.kind == pack.kind)
        })?;
        Ok(Some(
            source.ok_or_else(|| Refusal::Malformed(format!("chunk {} has moved or is gone", chunk.id)))?,
        ))
    })?;
    if recodes(tx, &known, from)? {
        upkeep::queue_verification(tx, Subject::Repository(repo), committed.no)?;
    }
    Ok(Reply::PacksCommitted { packs: vec![committed] })
}

/// Whether a policy change required re-encoding one of these packs, as opposed to plain compaction.
fn recodes(tx: &Tx, repo: &RepoRecord, from: &[PackNo]) -> Result<bool, CatalogueError> {
    let Some(recoding) = tx.get::<Recodings>(&repo.id)? else { return Ok(false) };
    for no in from {
        let pack = tx.get::<Packs>(no)?.filter(|pack| pack.repo == repo.id);
        if pack.is_some_and(|pack| recoding.concerns(*no, pack.stripe.scheme, &repo.policy)) {
            return Ok(true);
        }
    }
    Ok(false)
}
