//! Decides when the leader collects garbage. It alternates between operators' requests and a
//! background pass over all repositories, and pauses between passes in proportion to their cost.

use crate::catalogue::View;
use crate::maintain::gc::collect::{Collector, Pending};
use crate::maintain::gc::hold::is_collection_paused;
use crate::maintain::gc::report::GcReport;
use crate::maintain::gc::requests::{Progress, RoundRobin};
use crate::maintain::gc::retention::RetentionEnforcer;
use crate::plan::Totals;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::catalogue::Command;
use farshore_core::id::RepoId;
use farshore_core::limits::{COLLECT_CALL_MS, SWEEP_COPIES_MAX};
use farshore_core::topology::NodeState;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The pause after a pass is this multiple of its scan time, so scans take about a tenth of the
/// time.
const SCAN_PAUSE_FACTOR: u32 = 10;

/// Maximum rounds per request: condemn, rescan, drop, compact, and again for the compacted packs.
const ROUNDS_MAX: usize = 8;

/// A follower checks at least this often whether it has become leader.
const FOLLOWER_POLL_MAX: Duration = Duration::from_secs(10);

/// Statistics of one pass over all repositories.
#[derive(Clone, Copy, Default)]
struct Pass {
    looking: Duration,
    copying: Duration,
    /// Packs were re-encoded, which an operator is waiting for.
    recoding: bool,
    /// Number of repositories that compacted packs. While `recoding`, only those that re-encode
    /// count.
    copiers: u32,
}

impl Pass {
    fn note(&mut self, done: &GcReport) {
        self.looking += done.looking;
        self.copying += done.copying;
        let recodes = done.totals.recode > 0 && done.compacted > 0;
        if recodes && !self.recoding {
            (self.recoding, self.copiers) = (true, 0);
        }
        self.copiers += u32::from(if self.recoding { recodes } else { done.compacted > 0 });
    }

    /// A repository's time allowance for compaction in the next pass. A few packs per pass would
    /// take years in a large repository, so compaction may use the pause between scans.
    fn allowance(&self, totals: &Totals) -> Duration {
        if self.recoding && totals.recode == 0 {
            return Duration::ZERO;
        }
        self.looking * SCAN_PAUSE_FACTOR / self.copiers.max(1)
    }

    /// The pause after a pass that lasted `took`. During re-encoding it is at most as long as the
    /// pass.
    fn pause(&self, took: Duration, every: Duration) -> Duration {
        if self.recoding {
            return took.min(every);
        }
        let filled = self.copying.min(self.looking * SCAN_PAUSE_FACTOR);
        let pause = (took.saturating_sub(filled) * SCAN_PAUSE_FACTOR).saturating_sub(filled);
        // Only a long scan justifies a long pause. The rest may have been spent on timeouts.
        pause.clamp(every, every.max(self.looking).saturating_mul(SCAN_PAUSE_FACTOR))
    }
}

/// The leader's garbage collection worker.
pub(crate) struct GcWorker {
    collector: Collector,
    after: Option<RepoId>,
    began: Instant,
    /// Earliest start of the next pass.
    next_pass_at: Instant,
    /// The current pass; `last` is the previous one.
    pass: Pass,
    last: Pass,
    pending: Pending,
    retention: RetentionEnforcer,
    turns: RoundRobin,
}

impl GcWorker {
    pub(crate) fn new(collector: Collector) -> Self {
        GcWorker {
            collector,
            after: None,
            began: Instant::now(),
            next_pass_at: Instant::now(),
            pass: Pass::default(),
            last: Pass::default(),
            pending: Pending::default(),
            retention: RetentionEnforcer::default(),
            turns: RoundRobin::default(),
        }
    }

    /// Runs rounds over one repository until nothing is left or the call's time is up.
    async fn serve_request(
        &mut self,
        repo: RepoId,
        sparse_percent: u64,
        sender: &watch::Sender<Progress>,
    ) -> Result<GcReport, WorkFailed> {
        let mut sum = None;
        let until = Instant::now() + Duration::from_millis(COLLECT_CALL_MS);
        for _ in 0..ROUNDS_MAX {
            // A linearizable read, so that the operator gets no stale report.
            self.collector.ctx.consensus.read_index_leading().await?;
            let before = sum;
            let on_progress = |so_far: GcReport| {
                sender.send_replace(Some(Ok(so_far.after(before))));
            };
            let done = self
                .collector
                .run_round(repo, sparse_percent, true, &mut self.pending, |_| Duration::ZERO, on_progress)
                .await?
                .after(before);
            sum = Some(done);
            if !done.busy || Instant::now() >= until {
                break;
            }
        }
        Ok(sum.unwrap_or_default())
    }

    /// Waits for the running compactions, and returns whether all have ended. A request ends the wait: it has
    /// work for the nodes that are done.
    async fn finish_compactions(&mut self) -> bool {
        let requests = &self.collector.requests;
        let requested = async {
            while !requests.has_waiting() {
                requests.arrived().await;
            }
        };
        tokio::select! {
            biased;
            () = self.pending.compactions.finish() => true,
            () = requested => false,
        }
    }

    /// Marks the condemned copies of retired nodes as swept, because those nodes no longer sweep.
    /// There may be very many, so the time is bounded.
    async fn forget_retired(&self, view: &View) -> Result<(), WorkFailed> {
        let until = Instant::now() + Duration::from_millis(COLLECT_CALL_MS);
        for node in view.nodes()?.into_iter().filter(|node| node.state == NodeState::Retired) {
            let mut after = None;
            while Instant::now() < until {
                let page = view.condemned(node.id, after, SWEEP_COPIES_MAX)?;
                if !page.rows.is_empty() {
                    self.collector.ctx.propose_leading(Command::Swept { copies: page.rows }).await?;
                }
                after = page.next;
                if after.is_none() {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// The worker's name.
pub(crate) const NAME: &str = "collect";

#[async_trait]
impl Worker for GcWorker {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Collects one repository per step, alternating between requests and the background pass.
    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let ctx = self.collector.ctx.clone();
        if ctx.leading().is_none() {
            // Pending requests are for the next leader. Reset all state: settings may change
            // meanwhile.
            self.collector.requests.clear();
            let next_pass_at = Instant::now() + ctx.timing.collect_every.min(FOLLOWER_POLL_MAX);
            *self = GcWorker { next_pass_at, ..GcWorker::new(self.collector.clone()) };
            return Ok(Pace::Idle);
        }
        let paused = Instant::now() < self.next_pass_at;
        if let Some((repo, sender, sparse_percent)) = self.collector.requests.next(&mut self.turns, !paused) {
            // Signals that the request has started.
            sender.send_replace(None);
            let done = self.serve_request(repo, sparse_percent, &sender).await;
            sender.send_replace(Some(done));
            return Ok(Pace::Busy);
        }
        if paused {
            return Ok(Pace::Idle);
        }
        let view = ctx.view()?;
        if self.after.is_none() {
            self.began = Instant::now();
            self.last = std::mem::take(&mut self.pass);
            ctx.store.compactions.held().clear();
            self.forget_retired(&view).await?;
        }
        let Some(repo) = view.repos(self.after, 1)?.rows.pop() else {
            drop(view);
            if !self.finish_compactions().await {
                return Ok(Pace::Busy);
            }
            self.after = None;
            let pause = self.pass.pause(self.began.elapsed(), ctx.timing.collect_every);
            self.next_pass_at = Instant::now() + pause;
            // The wake-up of a request that is already queued may have been consumed.
            return Ok(if self.collector.requests.has_waiting() { Pace::Busy } else { Pace::Idle });
        };
        drop(view);
        self.after = Some(repo.id);
        self.retention.enforce(&ctx, repo.id).await?;
        if !is_collection_paused(&ctx)? {
            let allowance = |totals: &Totals| self.last.allowance(totals);
            let done = self
                .collector
                .run_round(
                    repo.id,
                    ctx.timing.compact_below.into(),
                    false,
                    &mut self.pending,
                    allowance,
                    |_| {},
                )
                .await?;
            self.pass.note(&done);
        }
        Ok(Pace::Busy)
    }

    fn set_catching_up(&mut self, is_catching_up: bool) {
        if is_catching_up {
            self.next_pass_at = Instant::now();
        }
    }

    async fn wait(&mut self) {
        tokio::select! {
            biased;
            () = self.collector.requests.arrived() => {}
            () = tokio::time::sleep_until(self.next_pass_at) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_that_waited_for_timeouts_does_not_suspend_collection() {
        let hour = Duration::from_secs(3_600);
        let minute = Duration::from_secs(60);
        assert_eq!(Pass::default().pause(hour, minute), 10 * minute);
    }

    /// At four packs per pass, re-encoding a 5 TB repository would take three years.
    #[test]
    fn compaction_uses_the_pause_between_scans() {
        let seconds = Duration::from_secs;
        let done = |looking, copying, recode| GcReport {
            totals: Totals { recode, ..Totals::default() },
            compacted: 4,
            looking: seconds(looking),
            copying: seconds(copying),
            ..GcReport::default()
        };
        let none = Totals::default();
        let some = Totals { recode: 1, ..Totals::default() };
        let mut pass = Pass::default();
        let minute = seconds(60);
        pass.note(&done(0, 20, 0));
        assert_eq!(
            (pass.allowance(&none), pass.pause(seconds(20), minute)),
            (seconds(0), seconds(200)),
            "small"
        );
        pass.note(&done(300, 1_480, 0));
        assert_eq!(
            (pass.allowance(&none), pass.pause(seconds(1_800), minute)),
            (seconds(1_500), seconds(1_500))
        );
        pass.note(&done(0, 0, 9));
        assert_eq!(
            (pass.allowance(&none), pass.allowance(&some)),
            (seconds(0), seconds(3_000)),
            "re-encoding has priority"
        );
    }
}
