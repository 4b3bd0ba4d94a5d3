//! Rechecks suspect shards and reports the bad ones to the catalogue. A reported shard stops
//! counting as redundancy, but its file stays until it has a verified replacement.

use crate::maintain::context::NodeContext;
use crate::maintain::scrub::shards::{PAUSE_MIN, find_missing, recorded_at};
use crate::maintain::scrub::suspects::Reports;
use crate::store::StoreError;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::Command;
use farshore_core::id::ShardId;
use farshore_core::mutant::{Mutant, mutant};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Consecutive failed checks before a shard is reported. A transient disk error should not start a
/// repair.
const CHECKS: u8 = 3;

const RECHECK_AFTER: Duration = Duration::from_millis(1_500);

/// The worker that rechecks suspects and reports bad shards to the catalogue.
pub(crate) struct SuspectReporter {
    ctx: Arc<NodeContext>,
    reports: Arc<Reports>,
    /// Round-robin cursor, so that an unresolved suspect does not block the others.
    last: Option<ShardId>,
    /// For each suspect that failed a check: consecutive failures and the time of the next check.
    /// Bounded by the number of suspects.
    failed_checks: BTreeMap<ShardId, (u8, Instant)>,
    /// The count of dropped suspects when [`find_missing`] last ran here.
    dropped: u64,
}

impl SuspectReporter {
    pub(crate) fn new(ctx: Arc<NodeContext>, reports: Arc<Reports>) -> Self {
        SuspectReporter { ctx, reports, last: None, failed_checks: BTreeMap::new(), dropped: 0 }
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "report";

#[async_trait]
impl Worker for SuspectReporter {
    fn name(&self) -> &'static str {
        NAME
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let ctx = &self.ctx;
        let Some(shard) = self.reports.next(self.last) else {
            let dropped = self.reports.dropped();
            if dropped == self.dropped {
                return Ok(Pace::Idle);
            }
            // The queue overflowed, as after a lost disk. Find the dropped suspects again.
            ctx.store.findings().unreported().clear();
            find_missing(ctx, &self.reports, |_| {}).await?;
            self.dropped = dropped;
            return Ok(Pace::Busy);
        };
        self.last = Some(shard);
        if self.failed_checks.get(&shard).is_some_and(|(_, again)| Instant::now() < *again) {
            let pause = RECHECK_AFTER / u32::try_from(self.reports.len()).unwrap_or(u32::MAX).max(1);
            return Ok(Pace::Throttled(pause.clamp(PAUSE_MIN, RECHECK_AFTER / 4)));
        }
        let pack = ctx.confirmed_view().await?.pack_of_stripe(shard.stripe)?;
        let recorded = pack.and_then(|pack| {
            let (_, hash) = recorded_at(&pack, ctx.own.id).find(|(id, _)| *id == shard)?;
            Some((pack.no, hash))
        });
        if let Some((pack, hash)) = recorded {
            match ctx.store.verify(shard, hash).await {
                // The fault was transient.
                Ok(()) => {}
                Err(why @ (StoreError::Missing(_) | StoreError::Corrupt(..))) => {
                    ctx.store.findings().unreported().insert(shard);
                    // If the whole disk has failed, do not report shards one by one.
                    ctx.store.check_disk().await?;
                    let (failures, again) = self.failed_checks.entry(shard).or_insert((0, Instant::now()));
                    (*failures, *again) = (*failures + 1, Instant::now() + RECHECK_AFTER);
                    if *failures < CHECKS && !mutant(Mutant::GiveUpAtOnce) {
                        return Ok(Pace::Busy);
                    }
                    tracing::warn!(%shard, pack = pack.0, %why, "reporting a bad shard to the catalogue");
                    ctx.propose(Command::ShardBad { pack, index: shard.index, node: ctx.own.id }).await?;
                    self.reports.found_bad();
                }
                Err(error) => return Err(error.into()),
            }
        }
        self.failed_checks.remove(&shard);
        self.reports.settled(shard);
        ctx.store.findings().unreported().remove(&shard);
        Ok(Pace::Busy)
    }

    fn is_caught_up(&self, pace: Pace) -> bool {
        pace == Pace::Idle
    }

    async fn wait(&mut self) {
        self.reports.arrived().await;
    }
}
