//! Leaves the chunks that several packs hold to a complete one, once that has been read back.

use crate::catalogue::CatalogueError;
use crate::maintain::context::NodeContext;
use crate::maintain::read_back::read_back_all;
use crate::store::compactions::Purpose;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, PackRecord};
use farshore_core::host::waiting;
use farshore_core::id::{PackNo, RepoId};
use farshore_core::limits::{COLLECT_CALL_MS, GARBAGE_PACKS_MAX};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Works for about the time of a call, and returns whether it has dropped any. Failures back off like those of
/// compaction, unless the round `is_requested`.
pub(super) async fn drop_duplicates(
    ctx: &NodeContext,
    repo: RepoId,
    is_requested: bool,
) -> Result<bool, WorkFailed> {
    let task = (repo, Purpose::Deduplication);
    let attempts = &ctx.store.compactions;
    attempts.unfinished().remove(&task);
    let view = ctx.view()?;
    if !view.has_duplicates() || (!is_requested && attempts.is_paused(task, ctx.host.clock.now_ms())?) {
        return Ok(false);
    }
    let packs =
        waiting(ctx.host.compute.as_ref(), move || view.packs_with_surplus(repo, GARBAGE_PACKS_MAX)).await?;
    let until = Instant::now() + Duration::from_millis(COLLECT_CALL_MS);
    let mut verified = BTreeSet::new();
    let mut has_dropped = false;
    for pack in packs {
        // Further packs may become complete during a read.
        while let Some(keeper) = next_keeper(ctx, pack, &verified)? {
            if has_dropped && Instant::now() >= until {
                return Ok(true);
            }
            attempts.charge(task, keeper.len, ctx.host.clock.now_ms())?;
            if let Err(WorkFailed(why)) = read_back_all(ctx, repo, &keeper.stripe).await {
                attempts.note_failure(task, &why, ctx.host.clock.now_ms())?;
                return Ok(has_dropped);
            }
            attempts.note_success(task)?;
            verified.insert(keeper.no);
        }
        ctx.consensus.propose_leading(Command::DropDuplicates { pack }).await?;
        has_dropped = true;
    }
    Ok(has_dropped)
}

/// A pack that would keep chunks for this one, and is not `verified` yet.
fn next_keeper(
    ctx: &NodeContext,
    pack: PackNo,
    verified: &BTreeSet<PackNo>,
) -> Result<Option<PackRecord>, CatalogueError> {
    let view = ctx.view()?;
    view.keepers_of_surplus(pack)?.difference(verified).next().map_or(Ok(None), |keeper| view.pack(*keeper))
}
