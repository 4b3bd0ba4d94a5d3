//! Scrubs shards to find bit rot before the data is needed. Re-reads every shard within the scrub
//! period, and compares the catalogue with the local index. Corrupt and missing shards become
//! suspects.

use crate::maintain::context::NodeContext;
use crate::maintain::scrub::status::update_last_full_read;
use crate::maintain::scrub::suspects::Reports;
use crate::store::{Entry, StoreError};
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::{Condemned, PackRecord};
use farshore_core::id::{NodeId, PackNo, ShardHash, ShardId};
use farshore_core::limits::{PAGE_ROWS_MAX, SCRUB_NAMED_MAX};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Progress of a scrub pass.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Progress {
    /// Shards checked so far.
    pub checked: u64,
    /// Shards stored when the pass began.
    pub total: u64,
    /// Corrupt shards, excluding catalogue exports.
    pub bad: u64,
    /// Shards recorded on this node but not stored.
    pub missing: u64,
    /// Size of the checked files in bytes.
    pub bytes: u64,
    /// Whether the pass has finished.
    pub done: bool,
    /// The first corrupt or missing shards.
    pub named: Vec<(ShardId, Fault)>,
}

/// What is wrong with a shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// Stored, but corrupt.
    Bad,
    /// Recorded on this node, but not stored.
    Missing,
}

impl Progress {
    fn name(&mut self, shard: ShardId, fault: Fault) {
        if self.named.len() < SCRUB_NAMED_MAX {
            self.named.push((shard, fault));
        }
    }
}

/// Runs one unthrottled pass for an operator, reporting progress on the way.
pub(crate) async fn scrub_all(
    ctx: &NodeContext,
    reports: &Reports,
    mut on_progress: impl FnMut(Progress),
) -> Result<Progress, WorkFailed> {
    let began_ms = ctx.host.clock.now_ms();
    ctx.store.list_files().await?;
    let mut progress = Progress { total: ctx.store.stats().shards, ..Progress::default() };
    progress.missing = find_missing(ctx, reports, |shard| progress.name(shard, Fault::Missing)).await?;
    ctx.store.set_listed_ms(began_ms)?;
    let mut after = None;
    loop {
        let page = ctx.store.list(after, PAGE_ROWS_MAX)?;
        for (shard, entry) in &page {
            progress.checked += 1;
            progress.bytes += entry.file_len;
            let intact = verify_shard(ctx, reports, *shard, entry.hash).await?;
            if !intact && is_needed(ctx, *shard, entry)? {
                progress.bad += 1;
                progress.name(*shard, Fault::Bad);
            }
            if progress.checked.is_multiple_of(PROGRESS_EVERY) {
                on_progress(Progress { named: Vec::new(), ..progress });
            }
        }
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
    }
    ctx.store.save_scrub_progress(None).await?;
    update_last_full_read(ctx).await?;
    progress.done = true;
    Ok(progress)
}

/// Whether a shard belongs to a pack, or to an upload that may become one. Exports are rewritten
/// instead of repaired, and a condemned copy no longer counts.
fn is_needed(ctx: &NodeContext, shard: ShardId, entry: &Entry) -> Result<bool, WorkFailed> {
    let view = ctx.view()?;
    let is_known = entry.session.is_some() || view.pack_of_stripe(shard.stripe)?.is_some();
    Ok(is_known && !view.is_condemned(Condemned { node: ctx.own.id, shard })?)
}

/// Shards between two progress reports.
const PROGRESS_EVERY: u64 = 16;

/// Re-reads one shard. Returns false if it is corrupt. A corrupt or missing one becomes a suspect.
async fn verify_shard(
    ctx: &NodeContext,
    reports: &Reports,
    shard: ShardId,
    hash: ShardHash,
) -> Result<bool, WorkFailed> {
    match ctx.store.verify(shard, hash).await {
        Ok(()) => Ok(true),
        Err(StoreError::Missing(_)) => {
            reports.suspect(shard);
            Ok(true)
        }
        Err(StoreError::Corrupt(..)) => {
            reports.suspect(shard);
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// Compares the catalogue with the local index. Each shard that is recorded here but not stored
/// becomes a suspect and is passed to `on_missing`. A shard that is marked bad only becomes a
/// suspect. The index is as current as the last listing.
pub(crate) async fn find_missing(
    ctx: &NodeContext,
    reports: &Reports,
    mut on_missing: impl FnMut(ShardId),
) -> Result<u64, WorkFailed> {
    let mut missing = 0;
    let mut from = PackNo(0);
    loop {
        // There may be millions of packs, so yield between pages.
        tokio::task::yield_now().await;
        let view = ctx.view()?;
        let page = view.packs_held_by(ctx.own.id, from, PAGE_ROWS_MAX)?;
        for (no, _) in &page.rows {
            let Some(pack) = view.pack(*no)? else { continue };
            for (shard, hash) in recorded_at(&pack, ctx.own.id) {
                let entry = ctx.store.entry(shard)?.filter(|entry| entry.hash == hash);
                if entry.is_none() {
                    missing += 1;
                    on_missing(shard);
                }
                if entry.is_none_or(|entry| entry.bad) {
                    ctx.store.findings().unreported().insert(shard);
                    reports.suspect(shard);
                }
            }
        }
        match page.next {
            Some(next) => from = next,
            None => return Ok(missing),
        }
    }
}

/// The shards of a pack that are recorded on `node`, with their expected hashes.
pub(super) fn recorded_at(pack: &PackRecord, node: NodeId) -> impl Iterator<Item = (ShardId, ShardHash)> {
    let stripe = pack.stripe.id;
    let held = pack.stripe.shards.iter().zip(0u8..).filter(move |(shard, _)| shard.node == Some(node));
    held.map(move |(shard, index)| (ShardId { stripe, index }, shard.hash))
}

/// The throttled background scrub, one shard per step.
///
/// A pass skips shards verified in the last half of the period, takes three eighths of the period,
/// and is followed by a pause of at most one eighth. So every shard is read within the period. The
/// cursor is stored, or a machine that often restarts would never reach the last shards.
pub(crate) struct ShardScrubber {
    ctx: Arc<NodeContext>,
    reports: Arc<Reports>,
    after: Option<ShardId>,
    /// When the cursor was last loaded or saved.
    saved: Option<Instant>,
    is_catching_up: bool,
}

/// The first shard of a page that is due for verification, and the new cursor.
type NextDue = (Option<(ShardId, Entry)>, Option<ShardId>);

fn next_due(page: Vec<(ShardId, Entry)>, since_ms: u64, now_ms: u64) -> NextDue {
    let last = page.last().map(|(shard, _)| *shard);
    let due = page.into_iter().find(|(_, entry)| entry.verified_ms(now_ms) < since_ms.max(1));
    let last = due.as_ref().map(|(shard, _)| *shard).or(last);
    (due, last)
}

impl ShardScrubber {
    pub(crate) fn new(ctx: Arc<NodeContext>, reports: Arc<Reports>) -> Self {
        ShardScrubber { ctx, reports, after: None, saved: None, is_catching_up: false }
    }

    /// Saves the cursor, unless it can wait until after this pause.
    async fn save_before(&mut self, pause: Duration) -> Result<Pace, WorkFailed> {
        if self.saved.is_none_or(|at| at.elapsed() + pause >= SAVE_EVERY) {
            self.ctx.store.save_scrub_progress(self.after).await?;
            self.saved = Some(Instant::now());
        }
        Ok(Pace::Throttled(pause))
    }
}

/// Whether a short run would scan a large index only to find that every shard was read `recently`. A shard that
/// has appeared since `read_ms` waits for at most half of the period.
fn may_skip_pass(shards: u64, read_ms: Option<u64>, recently: RangeInclusive<u64>) -> bool {
    shards > PAGE_ROWS_MAX as u64 && read_ms.is_some_and(|read_ms| recently.contains(&read_ms))
}

/// A restart repeats at most this much of the scrub.
const SAVE_EVERY: Duration = Duration::from_secs(10);
/// Longest pause between two shards or two passes.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// Shortest pause between two shards, which leaves disk time for other work.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(5);

/// The pause after reading one of `shards` shards. The read time `took` is deducted; on a large
/// store it can exceed the time available per shard.
fn pause(period: Duration, shards: u64, took: Duration) -> Duration {
    let each = period * 3 / 8 / shards.clamp(1, u64::from(u32::MAX)) as u32;
    each.saturating_sub(took).clamp(PAUSE_MIN, PAUSE_MAX)
}

/// The worker's name.
pub(crate) const NAME: &str = "scrub";

#[async_trait]
impl Worker for ShardScrubber {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if self.ctx.view()?.upkeep()?.scrub_paused {
            return Ok(Pace::Throttled(self.ctx.timing.maintain_every));
        }
        if self.saved.is_none() {
            (self.after, self.saved) = (self.ctx.store.scrub_cursor()?, Some(Instant::now()));
        }
        let period = self.ctx.scrub_period()?;
        let half_ms = period.as_millis() as u64 / 2;
        let now_ms = self.ctx.host.clock.now_ms();
        let store = &self.ctx.store;
        if self.is_catching_up
            && self.after.is_none()
            && may_skip_pass(
                store.stats().shards,
                store.findings().read_ms(),
                now_ms.saturating_sub(half_ms)..=now_ms,
            )
        {
            return Ok(Pace::Throttled(PAUSE_MAX.min(period / 8)));
        }
        let page = self.ctx.store.list(self.after, PAGE_ROWS_MAX)?;
        let (due, last) = next_due(page, now_ms.saturating_sub(half_ms), now_ms);
        let Some(last) = last else {
            self.after = None;
            update_last_full_read(&self.ctx).await?;
            return self.save_before(PAUSE_MAX.min(period / 8)).await;
        };
        self.after = Some(last);
        let Some((shard, entry)) = due else { return Ok(Pace::Busy) };
        let began = Instant::now();
        if !verify_shard(&self.ctx, &self.reports, shard, entry.hash).await? {
            tracing::warn!(%shard, "scrub found a bad shard");
        }
        self.reports.count_scrubbed();
        let pause = pause(period, self.ctx.store.stats().shards, began.elapsed());
        self.save_before(if self.is_catching_up { Duration::ZERO } else { pause }).await
    }

    fn set_catching_up(&mut self, is_catching_up: bool) {
        self.is_catching_up = is_catching_up;
    }

    fn is_caught_up(&self, pace: Pace) -> bool {
        matches!(pace, Pace::Throttled(pause) if !pause.is_zero())
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE_MAX).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::{PackKind, ShardRecord, StripeRecord};
    use farshore_core::erasure::Scheme;
    use farshore_core::id::{Ordinal, PackId, RepoId, StripeId};

    #[test]
    fn what_was_checked_lately_is_passed_over_and_the_pass_goes_on_behind_it() {
        let shard = |index| ShardId { stripe: StripeId([1; 16]), index };
        let page = |times: &[u64]| -> Vec<(ShardId, Entry)> {
            let entry = |at| Entry { last_verified_ms: at, ..Entry::unreadable(1) };
            (0u8..).zip(times).map(|(index, at)| (shard(index), entry(*at))).collect()
        };
        let due = |times: &[u64], since| {
            let (due, last) = next_due(page(times), since, 1_000);
            (due.map(|(shard, _)| shard.index), last.map(|shard| shard.index))
        };
        assert_eq!(due(&[100, 90, 100], 95), (Some(1), Some(1)));
        assert_eq!(due(&[100, 100], 95), (None, Some(1)));
        assert_eq!(due(&[], 95), (None, None));
        assert_eq!(due(&[5, 0], 0), (Some(1), Some(1)), "never checked is always due");
        assert_eq!(due(&[100, 2_000], 95), (Some(1), Some(1)), "so is what a wrong clock has dated ahead");
    }

    #[test]
    fn a_pass_is_skipped_only_if_it_would_find_nothing_due() {
        for oldest_ms in [0, 499, 500, 1_000, 2_000] {
            let entry = Entry { last_verified_ms: oldest_ms, ..Entry::unreadable(1) };
            let (due, _) =
                next_due(vec![(ShardId { stripe: StripeId([1; 16]), index: 0 }, entry)], 500, 1_000);
            assert_eq!(may_skip_pass(30_000, Some(oldest_ms), 500..=1_000), due.is_none(), "{oldest_ms}");
        }
        assert!(!may_skip_pass(30_000, None, 0..=1_000));
    }

    /// Without deducting read time, a tenth of a 100 TB store would be verified late.
    #[test]
    fn reading_is_part_of_the_time_for_a_shard() {
        let day = Duration::from_secs(86_400);
        let ms = Duration::from_millis;
        assert_eq!(pause(day * 8, 2_592_000, ms(40)), ms(60));
        assert_eq!(pause(day * 8, 2_592_000, ms(400)), PAUSE_MIN);
        assert_eq!(pause(day * 8, 0, ms(40)), PAUSE_MAX);
    }

    #[test]
    fn only_own_shards_are_compared() {
        let holders = [Some(NodeId(1)), None, Some(NodeId(2)), Some(NodeId(1))];
        let shards = holders.map(|node| ShardRecord { node, hash: ShardHash([0; 32]) });
        let stripe = StripeRecord {
            id: StripeId([7; 16]),
            scheme: Scheme::new(2, 2, 2).unwrap(),
            shard_len: 64,
            generation: 0,
            shards: shards.to_vec(),
        };
        let pack = PackRecord {
            no: PackNo(0),
            id: PackId([0; 32]),
            repo: RepoId([0; 16]),
            kind: PackKind::Data,
            len: 100,
            chunks: 1,
            first_ordinal: Ordinal(0),
            stripe,
        };
        let indexes: Vec<u8> = recorded_at(&pack, NodeId(1)).map(|(s, _)| s.index).collect();
        assert_eq!(indexes, [0, 3]);
        assert_eq!(recorded_at(&pack, NodeId(3)).count(), 0);
    }
}
