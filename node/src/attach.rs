//! Puts a node's store to use: when the node starts, or later if the store is away then.

use crate::catalogue::View;
use crate::config::Config;
use crate::history;
use crate::maintain::context::NodeContext;
use crate::maintain::scrub::suspects::Reports;
use crate::store::attachment::{Attachment, Audit};
use crate::store::{ShardStore, StoreError, StoreOptions, is_ahead};
use farshore_core::host::Host;
use farshore_core::id::NodeId;
use farshore_core::limits::{ATTACH_PAUSE_MAX_MS, ATTACH_PAUSE_MIN_MS, DISK_RESERVE_BYTES};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Opens the shard store, and notes in the data directory if the store is ahead of it. A new node
/// needs its store at once, because it has no vote to offer and its configuration may be wrong.
pub(crate) async fn open_store(
    host: &Host,
    config: &Config,
    has_replica: bool,
) -> Result<(Arc<ShardStore>, Audit), StoreError> {
    let disk = host.disk.as_ref();
    disk.remove(history::OUTDATED_FILE).await?;
    let space = StoreOptions { capacity: config.capacity, reserve: DISK_RESERVE_BYTES };
    let opened = ShardStore::open_with(host, config.cluster, space, has_replica).await;
    if matches!(opened, Err(StoreError::Strange)) && is_ahead(disk).await? {
        note_ahead(host, config.name.as_str()).await;
    }
    opened
}

async fn note_ahead(host: &Host, node: &str) {
    let why = format!("a later copy of node {node} has used its bucket");
    history::note_outdated(host.disk.as_ref(), &why).await;
}

/// Acts on what a store's listing has found, before the store serves.
pub(crate) async fn report_findings(
    store: &ShardStore,
    view: &View,
    own: NodeId,
    audit: Audit,
    reports: &Reports,
) -> Result<(), StoreError> {
    audit.report.missing.iter().chain(&audit.report.bad).for_each(|shard| reports.suspect(*shard));
    tracing::info!(audit = ?audit.report, "shards audited");
    let exports = store.begin_run(audit).await?;
    Ok(history::check_at_start(store, view, own, &exports).map_err(|why| io::Error::other(why.0))?)
}

/// Looks for a detached store until it is there. Stops the node if it finds another node's.
pub(crate) async fn attach_later(ctx: Arc<NodeContext>, reports: Arc<Reports>) {
    let store = ctx.store.attachment.borrow().clone();
    if store != Attachment::Listing {
        tracing::warn!(?store, "the node runs without its store");
    }
    let pause_max_ms = if ctx.store.is_in_bucket() { ATTACH_PAUSE_MAX_MS } else { ATTACH_PAUSE_MIN_MS };
    let mut pause_ms = ATTACH_PAUSE_MIN_MS;
    while let Err(error) = attach(&ctx, &reports).await {
        match Attachment::after(error) {
            Ok(absent) => _ = ctx.store.attachment.send_replace(absent),
            Err(error) => return stop(&ctx, error).await,
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        pause_ms = (2 * pause_ms).min(pause_max_ms);
    }
    ctx.store.attachment.send_replace(Attachment::Attached);
}

async fn attach(ctx: &NodeContext, reports: &Reports) -> Result<(), StoreError> {
    let audit = ctx.store.reconcile_late(&ctx.host).await?;
    report_findings(&ctx.store, &ctx.view().map_err(io::Error::other)?, ctx.own.id, audit, reports).await
}

async fn stop(ctx: &NodeContext, error: StoreError) {
    if matches!(error, StoreError::Strange) && is_ahead(ctx.host.disk.as_ref()).await.unwrap_or(false) {
        note_ahead(&ctx.host, ctx.own.name.as_str()).await;
    }
    ctx.store.history.stop.send_replace(Some(format!("open the shard store: {error}")));
}
