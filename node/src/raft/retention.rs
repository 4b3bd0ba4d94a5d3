//! Keeps the log of a large catalogue long enough for an absent node to catch up without a snapshot.
//!
//! openraft purges the log up to a snapshot once that is built. Delaying the end of the build keeps
//! every entry for at least [`RAFT_LOG_KEEP_MS`], unless the log grows by its byte budget first.
//!
//! Short runs never get that far. They purge when they stop, because each start reads the whole log.

use crate::catalogue::Counts;
use farshore_core::limits::{
    CATALOGUE_LARGE_BYTES, RAFT_CATCH_UP_POLL_MS, RAFT_LOG_BYTES_MAX, RAFT_LOG_KEEP_MS,
};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// A log that is this large after a restart is compacted without delay. Otherwise a node that keeps
/// restarting would never compact it.
const RESTARTED_LOG_BYTES_MAX: u64 = 3 * RAFT_LOG_BYTES_MAX;

/// A log up to this size is not worth a purge at a stop.
const STOPPED_LOG_BYTES_MAX: u64 = 64 << 10;

/// The bytes of recent entries that the log keeps. Replaying more than half of the catalogue's size
/// takes longer than a resync.
fn budget_for(counts: &Counts) -> u64 {
    match counts.estimated_bytes() {
        ..CATALOGUE_LARGE_BYTES => 0,
        bytes => RAFT_LOG_BYTES_MAX.min(bytes / 2),
    }
}

/// Decides how long each compaction of the log is delayed. Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Retention(Arc<State>);

#[derive(Default)]
struct State {
    /// The log's count of written bytes. Unset during startup, which waits for a snapshot build.
    written: OnceLock<Weak<AtomicU64>>,
    has_compacted: AtomicBool,
    /// No replica and no export needs the entries up to this one.
    released: OnceLock<u64>,
    /// Tests raise this to treat a small catalogue as large.
    budget_min: AtomicU64,
}

impl Retention {
    /// Starts to delay compactions of the log whose bytes `written` counts.
    pub(crate) fn start(&self, written: &Arc<AtomicU64>) {
        self.0.written.get_or_init(|| Arc::downgrade(written));
    }

    /// The byte budget for a catalogue with these rows; 0 if it is small.
    pub(crate) fn budget(&self, counts: &Counts) -> u64 {
        budget_for(counts).max(self.0.budget_min.load(Ordering::Relaxed))
    }

    #[cfg(test)]
    pub(crate) fn raise_budget(&self, bytes: u64) {
        self.0.budget_min.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn release(&self, index: u64) {
        self.0.released.get_or_init(|| index);
    }

    /// The last entry to purge when the replica has stopped.
    pub(crate) fn purge_at_stop(&self) -> Option<u64> {
        let bytes = self.0.written.get()?.upgrade()?.load(Ordering::Relaxed);
        if bytes > STOPPED_LOG_BYTES_MAX { self.0.released.get().copied() } else { None }
    }

    /// The delay of a compaction that begins now, if it has one.
    pub(crate) fn hold(&self, counts: &Counts) -> Option<Hold> {
        let written = self.0.written.get()?.clone();
        let bytes = written.upgrade()?.load(Ordering::Relaxed);
        let budget = self.budget(counts);
        let is_first = !self.0.has_compacted.swap(true, Ordering::Relaxed);
        let is_overdue = is_first && bytes > RESTARTED_LOG_BYTES_MAX;
        // The next recorded export reads the entries of a whole period.
        let keep_ms = RAFT_LOG_KEEP_MS.max(2 * counts.record_period_ms());
        let until = Instant::now() + Duration::from_millis(keep_ms);
        (budget > 0 && !is_overdue).then_some(Hold { written, until_bytes: bytes + budget, until })
    }
}

/// The delay of one compaction. It keeps no store open, because it may outlive its replica.
pub(super) struct Hold {
    written: Weak<AtomicU64>,
    until_bytes: u64,
    until: Instant,
}

impl Hold {
    /// Waits until the time is up, the budget is used or the log is closed.
    pub(crate) async fn wait(&self) {
        let has_budget = |written: Arc<AtomicU64>| written.load(Ordering::Relaxed) < self.until_bytes;
        while Instant::now() < self.until && self.written.upgrade().is_some_and(has_budget) {
            tokio::time::sleep(Duration::from_millis(RAFT_CATCH_UP_POLL_MS)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(chunks: u64) -> Counts {
        Counts { chunks, packs: chunks / 32, ..Counts::default() }
    }

    fn started(bytes: u64) -> (Retention, Arc<AtomicU64>) {
        let retention = Retention::default();
        let written = Arc::new(AtomicU64::new(bytes));
        retention.start(&written);
        (retention, written)
    }

    #[test]
    fn the_budget_follows_the_catalogue_up_to_a_limit() {
        let budgets = [0, 500_000, 1_000_000, 100_000_000].map(|chunks| budget_for(&counts(chunks)));
        assert_eq!(budgets, [0, 0, 59_500_000, RAFT_LOG_BYTES_MAX]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_hold_ends_with_its_time_its_budget_or_its_log() {
        let (retention, written) = started(7);
        let hold = || retention.hold(&counts(1_000_000)).unwrap();
        let ends = async |hold: &Hold, minutes: u64| {
            tokio::time::timeout(Duration::from_secs(minutes * 60), hold.wait()).await.is_ok()
        };
        let idle = hold();
        assert!(!ends(&idle, 89).await && ends(&idle, 2).await);
        let huge = retention.hold(&counts(20_000_000)).unwrap();
        assert!(!ends(&huge, 132).await && ends(&huge, 2).await, "two periods of its exports");
        let busy = hold();
        written.fetch_add(59_499_999, Ordering::Relaxed);
        assert!(!ends(&busy, 1).await);
        written.fetch_add(1, Ordering::Relaxed);
        assert!(ends(&busy, 1).await);
        let closed = hold();
        drop(written);
        assert!(ends(&closed, 1).await);
    }

    #[test]
    fn startup_a_small_catalogue_and_an_overgrown_log_are_not_delayed() {
        let large = counts(1_000_000);
        assert!(Retention::default().hold(&large).is_none());
        let (retention, _written) = started(RESTARTED_LOG_BYTES_MAX + 1);
        assert!(retention.hold(&large).is_none() && retention.hold(&large).is_some());
        assert!(retention.hold(&counts(1_000)).is_none());
    }
}
