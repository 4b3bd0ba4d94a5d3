//! Decides when a node checks that its bucket is there. Each check is a billed request.

use std::time::Duration;
use tokio::time::Instant;

/// The pause between two checks of a failing bucket is this fraction of the outage so far.
const OUTAGE_FRACTION: u32 = 4;
/// Longest pause between two checks of a failing bucket.
const FAILING_PAUSE_MAX: Duration = Duration::from_secs(15);

/// The schedule of checks. By default a check is always due.
#[derive(Default)]
pub(super) struct StorePoll {
    every: Duration,
    checked: Option<Instant>,
    failing_since: Option<Instant>,
}

impl StorePoll {
    pub(crate) fn every(every: Duration) -> Self {
        StorePoll { every, ..StorePoll::default() }
    }

    /// Returns whether a check is due. If so, it counts as started.
    pub(crate) fn start_check(&mut self, now: Instant) -> bool {
        let backoff = |since: Instant| ((now - since) / OUTAGE_FRACTION).min(FAILING_PAUSE_MAX);
        let pause = self.failing_since.map_or(self.every, backoff).min(self.every);
        let is_due = self.checked.is_none_or(|at| now - at >= pause);
        if is_due {
            self.checked = Some(now);
        }
        is_due
    }

    /// Records whether the store works.
    pub(crate) fn record(&mut self, works: bool, now: Instant) {
        self.failing_since = (!works).then(|| self.failing_since.unwrap_or(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_working_bucket_is_checked_rarely_and_a_failing_one_often() {
        let mut poll = StorePoll::every(Duration::from_secs(600));
        let start = Instant::now();
        let mut checks = |seconds: std::ops::Range<u64>, works| -> Vec<u64> {
            let is_checked = |second: &u64| {
                let now = start + Duration::from_secs(*second);
                let is_due = poll.start_check(now);
                poll.record(works, now);
                is_due
            };
            seconds.filter(is_checked).collect()
        };
        assert_eq!(checks(0..1_300, true), [0, 600, 1_200]);
        assert_eq!(checks(1_300..1_304, false), [1_301, 1_302, 1_303]);
        checks(1_304..2_000, false);
        assert_eq!(checks(2_000..2_150, false).len(), 10);
    }
}
