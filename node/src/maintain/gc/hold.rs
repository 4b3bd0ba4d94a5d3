//! Holds back deletions while another history of the catalogue may need the data.

use crate::catalogue::history::Claim;
use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::store::standing::Standing;
use crate::worker::WorkFailed;
use farshore_core::id::PackNo;
use farshore_core::limits::{PAGE_ROWS_MAX, STATUS_CONFIRM_MS, UNEXPLAINED_KEEP_MS};
use farshore_core::policy::compile::regions_needed;
use farshore_core::policy::member_regions;
use farshore_core::topology::NodeRecord;
use farshore_proto::channel;
use farshore_proto::wire::{GetHistoryReply, GetHistoryRequest};
use futures_util::future::join_all;
use std::time::Duration;

/// Whether packs and unexplained shards must stay. Any store may be the one that holds another
/// history, so every node is asked.
pub(crate) async fn is_held(ctx: &NodeContext) -> Result<bool, WorkFailed> {
    if ctx.store.standing() != Standing::Current || recovery_hold(ctx)?.is_some() {
        return Ok(true);
    }
    Ok(ask_peers(ctx).await?.iter().any(|reply| !reply.current))
}

/// Whether the background pass must wait. For a day after a recovery it waits for a lost region, whose
/// replacement would make re-encoding unnecessary.
pub(super) fn is_collection_paused(ctx: &NodeContext) -> Result<bool, CatalogueError> {
    if ctx.store.standing() != Standing::Current {
        return Ok(true);
    }
    Ok(ctx.is_recently_recovered() && lacks_region(&ctx.view()?)?)
}

/// Whether one of the oldest packs is coded for more regions than there are.
fn lacks_region(view: &View) -> Result<bool, CatalogueError> {
    let regions = member_regions(&view.nodes()?, &view.intent()?.leaving).len();
    let oldest = view.all_packs(PackNo(0), PAGE_ROWS_MAX)?.rows;
    Ok(oldest.iter().any(|pack| regions_needed(pack.stripe.scheme) > regions))
}

/// Until when packs stay because the last recovery may have missed snapshots that need them.
pub(crate) fn recovery_hold(ctx: &NodeContext) -> Result<Option<u64>, WorkFailed> {
    let era = ctx.consensus.era().unwrap_or(0);
    let view = ctx.view()?;
    let until_ms = u64::from(era) * 1_000 + UNEXPLAINED_KEEP_MS;
    if era == 0 || view.witnessed_ms()? >= until_ms || ctx.store.orphans.is_era_claimed(era)? {
        return Ok(None);
    }
    if view.has_claimed(Claim::Era(era))? {
        ctx.store.orphans.set_era_claimed(era)?;
        return Ok(None);
    }
    Ok(Some(until_ms))
}

/// The replies of the other nodes that answer in time.
pub(crate) async fn ask_peers(ctx: &NodeContext) -> Result<Vec<GetHistoryReply>, WorkFailed> {
    let nodes = ctx.view()?.nodes()?;
    let ask = |node: NodeRecord| async move {
        let mut peer = channel::history(ctx.peers.channel(node.id)?);
        let call = peer.get_history(GetHistoryRequest::default());
        let reply = tokio::time::timeout(Duration::from_millis(STATUS_CONFIRM_MS), call).await;
        Some(reply.ok()?.ok()?.into_inner())
    };
    let others = nodes.into_iter().filter(|node| node.id != ctx.own.id && node.state.counts());
    Ok(join_all(others.map(ask)).await.into_iter().flatten().collect())
}
