//! `timing.wait_for_export`: holds a client's call until the stores have an export that covers it.
//!
//! One call waits for less than the client's timeout, and then tells the client to retry. The
//! client's retry budget bounds the whole wait, and is renewed while `GetTransfer` shows progress.

use super::internal;
use crate::catalogue::CatalogueError;
use crate::maintain::context::NodeContext;
use crate::maintain::export::awaited::{first_report, last_awaited, reported_snapshot};
use crate::plan::export::{is_chain_durable, without_unwritable};
use farshore_core::catalogue::audit::AuditRecord;
use farshore_core::catalogue::{Command, Reply, Revision};
use farshore_core::id::SnapshotId;
use farshore_core::limits::{BUCKET_RETRY_MS, CATALOGUE_CALL_MS, DISK_RESERVE_BYTES, STATUS_CONFIRM_MS};
use farshore_proto::status::ApiError;
use farshore_proto::wire::StatusReply;
use std::time::Duration;
use tokio::time::Instant;

/// How long one call waits. The rest of its timeout is for the commit and for finding the cause.
const WAIT: Duration = Duration::from_millis(CATALOGUE_CALL_MS / 2);

/// What a call has committed. It tells the log entry of the first attempt, so that a retry need not wait for
/// the export of its own, which a slow link would never finish in time.
#[derive(Clone, Copy)]
pub(super) enum Change {
    /// A new snapshot. Any export after its commit time covers it.
    Snapshot,
    /// The report that confirms this snapshot.
    Confirmation(SnapshotId),
    /// Every other awaited change is audited, and its retry is not.
    Audited,
}

impl Change {
    pub(crate) fn of(command: &Command) -> Change {
        match command {
            Command::CommitSnapshot { .. }
            | Command::CommitRevision { revision: Revision::Dated { .. }, .. } => Change::Snapshot,
            _ => reported_snapshot(command).map_or(Change::Audited, Change::Confirmation),
        }
    }
}

/// Waits until durable exports cover the change that this node has just committed with this reply.
pub(super) async fn wait_for_export(
    ctx: &NodeContext,
    change: Change,
    reply: &Reply,
) -> Result<(), ApiError> {
    let deadline = Instant::now() + WAIT;
    let index = ctx.consensus.read_index().await?;
    let exported = ctx.view().and_then(|view| view.exports()).map_err(internal)?.last().map_or(0, |e| e.to);
    // `index` itself may be the record of an export, which triggers no export.
    let awaited = last_awaited(ctx, exported, index).map_err(internal)?.unwrap_or(0);
    let first_attempt = match change {
        Change::Snapshot => None,
        Change::Confirmation(snapshot) => first_report(ctx, exported, index, snapshot).map_err(internal)?,
        Change::Audited => last_audited(ctx).map_err(internal)?,
    };
    let awaited = first_attempt.map_or(awaited, |first| first.min(awaited));
    let committed_ms = match (change, reply) {
        (Change::Snapshot, Reply::SnapshotCommitted { committed_ms, .. }) => Some(*committed_ms),
        _ => None,
    };
    let mut seen = index;
    while !is_exported(ctx, awaited, committed_ms).await? {
        if Instant::now() >= deadline {
            return Err(not_exported(ctx).await?);
        }
        let _ = tokio::time::timeout_at(deadline, ctx.consensus.applied_beyond(seen)).await;
        seen = ctx.consensus.catalogue().applied();
    }
    Ok(())
}

/// The log index of the newest audit record.
fn last_audited(ctx: &NodeContext) -> Result<Option<u64>, CatalogueError> {
    let view = ctx.view()?;
    let newest = view.audit(view.audit_head()?.seq, 1)?.pop();
    Ok(newest.and_then(|(seq, stored)| Some(AuditRecord::open(seq, &stored).ok()?.entry.index)))
}

async fn is_exported(ctx: &NodeContext, index: u64, committed_ms: Option<u64>) -> Result<bool, ApiError> {
    let view = ctx.view().map_err(internal)?;
    let exports = view.exports().map_err(internal)?;
    let Some(newest) = exports.last() else { return Ok(false) };
    // An export from before the correction of a fast clock only seems to be later.
    let is_later = |at| at < newest.time_ms && newest.time_ms <= view.time_ms();
    let covers = newest.to >= index || committed_ms.is_some_and(is_later);
    let nodes = view.nodes().map_err(internal)?;
    if !covers || is_chain_durable(&exports, &nodes) {
        return Ok(covers);
    }
    // A store that refuses writes is not waited for, like one that is down.
    let mut unwritable = ctx.leader_status(STATUS_CONFIRM_MS).await.unwrap_or_default().nodes;
    unwritable.retain(|known| known.heard && known.free == 0);
    let unwritable = Vec::from_iter(unwritable.into_iter().filter_map(|known| Some(known.node?.id)));
    Ok(is_chain_durable(&exports, &without_unwritable(nodes, &|node| unwritable.contains(&node.0))))
}

/// The error for a missing export. It is final if no store has worked for longer than one may be
/// throttled, or if it has failed and every disk is full.
async fn not_exported(ctx: &NodeContext) -> Result<ApiError, ApiError> {
    let status = ctx.leader_status(STATUS_CONFIRM_MS).await.unwrap_or_default();
    let mut storing =
        status.nodes.iter().filter(|known| known.node.as_ref().is_some_and(|node| node.capacity > 0));
    let is_full = !status.export_error.is_empty()
        && storing.clone().all(|known| known.heard && known.free < DISK_RESERVE_BYTES);
    let may_return = storing.any(|known| known.silent_ms < BUCKET_RETRY_MS);
    let cause = cause_in(status).unwrap_or_else(|| "the export has not finished".into());
    let why = format!("the change is committed, but its catalogue export is not in the stores: {cause}");
    if is_full {
        return Ok(ApiError::BelowFloor(format!("{why}; free some space on the stores' disks")));
    }
    let nodes = ctx.view().and_then(|view| view.nodes()).map_err(internal)?;
    let has_store = nodes.iter().any(|node| node.takes_shards());
    Ok(if has_store || may_return { ApiError::TooBusy(why) } else { ApiError::BelowFloor(why) })
}

/// The error of the last export and of a failing store.
fn cause_in(status: StatusReply) -> Option<String> {
    let store = status.nodes.into_iter().map(|node| node.store_error).find(|error| !error.is_empty());
    let causes: Vec<_> =
        [status.export_error].into_iter().chain(store).filter(|why| !why.is_empty()).collect();
    (!causes.is_empty()).then(|| causes.join("; "))
}
