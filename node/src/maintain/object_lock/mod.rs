//! Keeps the shards in a bucket locked while they are needed, and deletes old versions once their
//! locks have ended. A pass lists the bucket's versions, and `page` handles each page of them.
//!
//! Every shard, of a pack or of an export, is uploaded with a lock. Locks are extended in steps of a
//! third of the period, so with `lock=30d` they end 31 to 41 days ahead. Once a day, or 30 times in a
//! shorter period, each node lists its versions (`node/src/maintain/object_lock/`):
//!
//! | It finds | It does |
//! |---|---|
//! | A new shard | Reads its lock, so that the status reports what the server says |
//! | A shard whose step is due | Extends the lock with one request |
//! | A shard from before versioning | Locks a server-side copy, because SeaweedFS does not enforce the original's lock |
//! | A shard that was overwritten | Verifies the new version, and keeps the original locked beside it |
//! | A needed shard that is hidden or corrupt | Reports it for repair, and keeps all its versions locked |
//! | Garbage that missed an extension | Locks it for a period from its deletion |
//! | Garbage whose lock has ended | Deletes its versions from the oldest up, and then its marker |
//!
//! Garbage collection itself only adds a delete marker. Extensions need no quorum, but deletions do.
//!
//! Dates are counted from the server's `Date` header, so a wrong local clock makes no lock longer. If the
//! server's clock is more than a day ahead of the local one, the node locks and uploads nothing.
//!
//! `--as-of` shows each shard that had been written by that time, according to the server. It ignores
//! delete markers. Of several versions of a shard, it reads the oldest intact one. An export that was
//! written later is not seen, whatever era it claims. A store without versions supplies shards, but no
//! export that the versioned stores lack. Azure and Google count as such stores. Without `lock`, a
//! versioned bucket has only the versions that its nodes did not delete.
//!
//! SeaweedFS changes a version's `LastModified` when its lock is extended, so its times are taken from
//! the version ids. Any other server that does so is refused.
//!
//! `farshore timeline` compares the number of snapshots in consecutive exports, for all repositories
//! together. It misses a removal if the same export adds as many, and it does not show changes of keys.
//!
//! `setup --recover --as-of` first fences off the cluster that uses the stores. It then makes each shard
//! of that time current, by removing markers or with a server-side copy. The nodes later download each
//! copy once, to verify it. A later shard gets a small locked tombstone and a marker, so that a planted
//! export is not seen at later times either. In a store without versions, later shards are moved to
//! `rolled-back/`, which you can delete. The rollback itself deletes no data.

mod page;

use crate::maintain::context::NodeContext;
use crate::maintain::scrub::suspects::Reports;
use crate::store::old_versions::OldVersions;
use crate::store::standing::Standing;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_bucket::lock_period::LockPeriod;
use farshore_bucket::versioned::VersionedBucket;
use page::{Outcome, Page};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the worker reads the wall clock. Timers stop while the machine sleeps.
const CLOCK_POLL: Duration = Duration::from_secs(60);
/// The longest wait after a pass in which a request failed.
const RETRY: Duration = Duration::from_secs(3_600);

/// The worker of a store that has the `lock` option.
pub(crate) struct LockWorker {
    ctx: Arc<NodeContext>,
    reports: Arc<Reports>,
    bucket: Arc<VersionedBucket>,
    period: LockPeriod,
    pause: Duration,
    /// When the last complete pass ended, by the monotonic and the wall clock.
    passed: Option<(Instant, u64)>,
    /// The last pass left garbage, because the catalogue was in doubt.
    has_postponed: bool,
}

impl LockWorker {
    pub(crate) fn new(
        ctx: Arc<NodeContext>,
        reports: Arc<Reports>,
        bucket: Arc<VersionedBucket>,
    ) -> Option<Self> {
        let period = bucket.period()?;
        ctx.store.object_locks.status.send_modify(|status| status.period_ms = period.as_ms());
        Some(LockWorker {
            ctx,
            reports,
            bucket,
            period,
            pause: Duration::ZERO,
            passed: None,
            has_postponed: false,
        })
    }

    /// Locks are extended in any case, but only a current replica can tell what is garbage.
    async fn may_delete(&self) -> bool {
        self.ctx.consensus.leader().is_some()
            && self.ctx.store.standing() == Standing::Current
            && self.ctx.confirmed_view().await.is_ok()
    }

    /// The time until the next pass, or `None` if it is due. Each pass lists the whole bucket.
    async fn time_left(&self) -> Option<Duration> {
        let (at, at_ms) = self.passed?;
        let elapsed = at.elapsed().max(Duration::from_millis(self.ctx.host.clock.now_ms().abs_diff(at_ms)));
        let left = self.pause.checked_sub(elapsed)?;
        (!self.has_postponed || !self.may_delete().await).then_some(left)
    }

    async fn pass(&mut self) -> Result<Outcome, WorkFailed> {
        let may_delete = self.may_delete().await;
        let mut listing = self.bucket.list("");
        let mut outcome = Outcome::default();
        let mut began_ms = None;
        while let Some(names) = listing.next_page().await? {
            let now_ms = self.bucket.now_ms()?;
            let skew_ms = now_ms as i64 - self.ctx.host.clock.now_ms() as i64;
            self.ctx.store.object_locks.status.send_modify(|status| status.skew_ms = skew_ms);
            began_ms.get_or_insert(now_ms);
            outcome = outcome.merge(Page::new(self, may_delete)?.maintain(names).await);
            self.ctx.store.object_locks.flush().await?;
        }
        let next_ms = (began_ms.unwrap_or(0) + 1).next_multiple_of(self.period.pass_ms());
        let pause_ms = next_ms.saturating_sub(self.bucket.now_ms()?).min(self.period.pass_ms());
        (self.pause, self.has_postponed) = (Duration::from_millis(pause_ms), outcome.has_postponed);
        let listed_ms = self.ctx.host.clock.now_ms();
        self.ctx.store.set_old_versions(OldVersions { bytes: outcome.old_bytes, listed_ms })?;
        Ok(outcome)
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "object_lock";

#[async_trait]
impl Worker for LockWorker {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        if self.time_left().await.is_some() {
            return Ok(Pace::Idle);
        }
        let result = self.pass().await;
        self.passed = result.is_ok().then(|| (Instant::now(), self.ctx.host.clock.now_ms()));
        let status = &self.ctx.store.object_locks.status;
        let Outcome { until_ms, error, .. } =
            result.inspect_err(|why| status.send_modify(|status| status.error = Some(why.0.clone())))?;
        if let Some(error) = &error {
            tracing::warn!(error, "cannot extend the locks of some shards");
            self.pause = self.pause.min(RETRY);
        }
        status.send_modify(|status| (status.until_ms, status.error) = (until_ms.filter(|ms| *ms > 0), error));
        Ok(Pace::Idle)
    }

    fn pause_max(&self) -> Duration {
        RETRY.min(Duration::from_millis(self.period.pass_ms()))
    }

    async fn wait(&mut self) {
        let left = self.time_left().await.unwrap_or(self.pause);
        tokio::time::sleep(left.min(CLOCK_POLL)).await;
    }
}
