//! Lists this node's store daily and for every check, and compares it with the catalogue. A listing
//! finds deleted and truncated files long before the scrub reads them.

use crate::catalogue::Page;
use crate::maintain::context::NodeContext;
use crate::maintain::old_versions;
use crate::maintain::scrub::shards::{find_missing, recorded_at};
use crate::maintain::scrub::status::update_last_full_read;
use crate::maintain::scrub::suspects::Reports;
use crate::worker::{Pace, Stop, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::id::{PackNo, RepoId};
use farshore_core::limits::{PAGE_ROWS_MAX, STORE_LISTING_MS};
use std::sync::Arc;
use std::time::Duration;

/// How often the worker reads the wall clock. Timers stop while the machine sleeps.
const CLOCK_POLL: Duration = Duration::from_secs(60);

/// Lists the store, and queues the recorded shards that it lacks as suspects.
pub(crate) async fn list_store(ctx: &NodeContext, reports: &Reports) -> Result<(), WorkFailed> {
    let began_ms = ctx.host.clock.now_ms();
    ctx.store.list_files().await?;
    find_missing(ctx, reports, |_| {}).await?;
    ctx.store.set_listed_ms(began_ms)?;
    update_last_full_read(ctx).await
}

/// A page of a repository's packs that lack shards on this node, with a bit for each such shard.
pub(crate) async fn missing_of(
    ctx: &NodeContext,
    repo: RepoId,
    from: PackNo,
) -> Result<Page<(PackNo, u32), PackNo>, WorkFailed> {
    let mut rows = Vec::new();
    let mut next = Some(from);
    while let Some(from) = next
        && rows.len() < PAGE_ROWS_MAX
    {
        tokio::task::yield_now().await;
        let page = ctx.view()?.packs(repo, from, PAGE_ROWS_MAX)?;
        for pack in &page.rows {
            let mut missing = 0;
            for (shard, hash) in recorded_at(pack, ctx.own.id) {
                let is_there = ctx.store.entry(shard)?.is_some_and(|entry| entry.is_complete(hash));
                missing |= u32::from(!is_there) << shard.index;
            }
            rows.extend((missing != 0).then_some((pack.no, missing)));
        }
        next = page.next;
    }
    Ok(Page { rows, next })
}

/// The worker that lists the store. It also runs while the scrub is paused.
pub(crate) struct StoreLister {
    ctx: Arc<NodeContext>,
    reports: Arc<Reports>,
    /// Whether the index has been compared with the catalogue.
    compared: bool,
    stop: Stop,
}

impl StoreLister {
    pub(crate) fn new(ctx: Arc<NodeContext>, reports: Arc<Reports>, stop: Stop) -> Self {
        StoreLister { ctx, reports, compared: false, stop }
    }

    async fn list_if_due(&mut self) -> Result<Pace, WorkFailed> {
        let ctx = &self.ctx;
        if ctx.view()?.cluster().is_none() {
            return Ok(Pace::Throttled(ctx.timing.heartbeat));
        }
        if !self.compared {
            if !ctx.store.is_attached() {
                update_last_full_read(ctx).await?;
            }
            // A machine that was rolled back has a stale replica.
            ctx.consensus.read_index().await?;
            // A listing ends with the same comparison, but that of a bucket may take minutes.
            if ctx.store.is_in_bucket() || !ctx.store.awaits_listing()? {
                find_missing(ctx, &self.reports, |_| {}).await?;
            }
            self.compared = true;
        }
        let age_ms = ctx.host.clock.now_ms().abs_diff(ctx.store.listed_ms()?);
        if ctx.store.is_attached()
            && (Duration::from_millis(age_ms) >= self.period() || ctx.store.awaits_listing()?)
        {
            list_store(ctx, &self.reports).await?;
        }
        if ctx.store.is_attached() {
            old_versions::delete_if_due(ctx).await?;
        }
        Ok(Pace::Idle)
    }

    /// A day, unless the scrub reads each shard more often.
    fn period(&self) -> Duration {
        Duration::from_millis(STORE_LISTING_MS).min(self.ctx.timing.scrub_period / 2)
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "list";

#[async_trait]
impl Worker for StoreLister {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        // A listing takes seconds, which a stop needs for its checkpoint.
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            () = stop.wait() => Ok(Pace::Idle),
            done = self.list_if_due() => done,
        }
    }

    fn pause_max(&self) -> Duration {
        CLOCK_POLL.min(self.period())
    }

    async fn wait(&mut self) {
        tokio::time::sleep(CLOCK_POLL.min(self.period() / 4)).await;
    }
}
