//! Spaces out the attempts at something that keeps failing. It counts wall-clock time, so it can be stored
//! and span the short runs of a cluster that starts on demand.

use farshore_core::units::DAY_MS;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// The pauses between attempts that cause no traffic to speak of.
pub(super) const CHEAP_PAUSE_MS: RangeInclusive<u64> = 2_000..=900_000;
/// The pauses between attempts that transfer a shard or a pack.
pub(super) const COSTLY_PAUSE_MS: RangeInclusive<u64> = 60_000..=7 * DAY_MS;

/// The first and the last of consecutive attempts, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Backoff {
    first_ms: u64,
    pub last_ms: u64,
}

impl Backoff {
    /// Adds an attempt. A failure from long ago does not count.
    pub(crate) fn after(earlier: Option<Backoff>, now_ms: u64) -> Self {
        let recent = earlier.filter(|earlier| now_ms.abs_diff(earlier.last_ms) < 2 * COSTLY_PAUSE_MS.end());
        Backoff { first_ms: recent.map_or(now_ms, |recent| recent.first_ms.min(now_ms)), last_ms: now_ms }
    }

    /// Each pause is twice as long as the attempts have lasted. A clock that is set back ends it.
    pub(crate) fn is_over(self, now_ms: u64, pause_ms: RangeInclusive<u64>) -> bool {
        let doubled = self.last_ms.saturating_sub(self.first_ms).saturating_mul(2);
        now_ms < self.last_ms || now_ms - self.last_ms >= doubled.clamp(*pause_ms.start(), *pause_ms.end())
    }
}

#[test]
fn a_month_of_nightly_runs_makes_six_retries() {
    let mut backoff = Backoff::after(None, 0);
    let mut days = Vec::new();
    for day in 1..=30 {
        if backoff.is_over(day * DAY_MS, COSTLY_PAUSE_MS) {
            backoff = Backoff::after(Some(backoff), day * DAY_MS);
            days.push(day);
        }
    }
    assert_eq!(days, [1, 3, 9, 16, 23, 30]);
}
