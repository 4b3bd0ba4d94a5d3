//! Keeps condemned packs while the stores alone need them. An export from before a pack's condemnation looks
//! there for the chunks that have moved since, so a later export must have been written and read back.
//!
//! A full store may not take that export. It is freed by the packs that nothing has replaced, which only
//! forgotten snapshots need.

use crate::catalogue::{CatalogueError, PackUse, RepoUse, View};
use crate::maintain::context::NodeContext;
use crate::maintain::export::read_back_chain;
use crate::maintain::export::schedule::Exports;
use crate::maintain::gc::stronger::only_space_is_lacking;
use crate::worker::WorkFailed;
use farshore_core::limits::{COLLECT_CALL_MS, DROP_EXPORT_WAIT_MS};
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Decides the drops of one round.
pub(super) struct ExportGate<'a> {
    pub ctx: &'a NodeContext,
    pub exports: &'a Exports,
    /// Whether to wait half of a call's time for the export.
    pub may_wait: bool,
    /// Whether an operator has asked for this round.
    pub is_requested: bool,
}

impl ExportGate<'_> {
    /// Leaves only those `packs` that may be dropped. Returns why the others may not, once the exports have been
    /// `failing` for too long to keep an operator waiting.
    pub(crate) async fn retain(
        &self,
        of: &RepoUse,
        packs: &mut Vec<PackUse>,
        failing: &mut Option<Instant>,
    ) -> Result<Option<WorkFailed>, WorkFailed> {
        let Some(condemned) = packs.iter().filter_map(|pack| pack.condemned).max() else { return Ok(None) };
        let (exported, failure) = self.await_export(condemned).await?;
        let must_free_space = failure.is_some() && self.lacks_space().await?;
        let view = self.ctx.view()?;
        for pack in std::mem::take(packs) {
            if pack.condemned <= exported || (must_free_space && !is_replaced(&view, of, &pack)?) {
                packs.push(pack);
            }
        }
        let (Some(why), true) = (failure, packs.is_empty()) else {
            *failing = None;
            return Ok(None);
        };
        let waited = failing.get_or_insert_with(Instant::now).elapsed();
        let stuck = WorkFailed(format!("no space is freed until the catalogue can be exported: {why}"));
        Ok((waited >= Duration::from_millis(DROP_EXPORT_WAIT_MS)).then_some(stuck))
    }

    /// Returns the last log entry in a verified export, and the error that keeps it below `index`.
    async fn await_export(&self, index: u64) -> Result<(Option<u64>, Option<String>), WorkFailed> {
        let ExportGate { ctx, exports, .. } = self;
        let until =
            Instant::now() + Duration::from_millis(if self.may_wait { COLLECT_CALL_MS / 2 } else { 0 });
        if self.may_wait {
            timeout_at(until, exports.wait_for_index(ctx, index)).await.unwrap_or(Ok(()))?;
        }
        let exported = exports.request(ctx, index)?;
        if let Err(WorkFailed(why)) = read_back_chain(ctx).await {
            // The holder of a bad shard asks for a new export meanwhile.
            sleep_until(until).await;
            return Ok((None, Some(why)));
        }
        Ok((exported, if exported < Some(index) { exports.status().failed } else { None }))
    }

    /// A store that refuses writes may be full without saying so, which only the operator knows.
    async fn lacks_space(&self) -> Result<bool, WorkFailed> {
        let nodes = self.ctx.view()?.nodes()?;
        let refuses = nodes.iter().any(|node| node.takes_shards() && (self.ctx.is_unwritable)(node.id));
        Ok((self.is_requested && refuses) || only_space_is_lacking(self.ctx).await)
    }
}

/// Whether a snapshot needs a chunk of this dead pack, which is therefore in another pack now.
fn is_replaced(view: &View, of: &RepoUse, pack: &PackUse) -> Result<bool, CatalogueError> {
    let chunks = view.lookup(of.repo, &view.chunks_of(pack.no)?)?;
    Ok(chunks.iter().flatten().any(|chunk| of.live.contains(chunk.ordinal)))
}
