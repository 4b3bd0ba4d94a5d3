//! Retry policy: each error says whether a retry can help, and each series of retries has a
//! deadline.

use crate::host::Entropy;
use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};
use std::time::Duration;
use tokio::time::Instant;

/// What a caller may do about an error.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// The same call will fail again.
    Never,
    /// The same call may succeed after a pause.
    Later,
    /// Another node may answer.
    Elsewhere,
}

/// Pauses that double, without an end.
pub struct Pauses(ExponentialBackoff);

impl Pauses {
    /// From `first` up to `max`.
    pub fn new(first: Duration, max: Duration) -> Self {
        Pauses(
            ExponentialBuilder::new().with_min_delay(first).with_max_delay(max).without_max_times().build(),
        )
    }

    /// The next one.
    pub fn take(&mut self) -> Duration {
        self.0.next().expect("there is no limit")
    }
}

/// Exponential backoff with equal jitter (half fixed, half random) and an overall deadline.
pub struct Budget {
    deadline: Instant,
    pauses: Pauses,
}

const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

impl Budget {
    /// A budget that ends `total` from now.
    pub fn new(total: Duration) -> Self {
        Budget { deadline: Instant::now() + total, pauses: Pauses::new(PAUSE_FIRST, PAUSE_MAX) }
    }

    /// Sleeps before the next attempt. Returns false when the budget is exhausted.
    pub async fn pause(&mut self, entropy: &dyn Entropy) -> bool {
        // The jitter is the host's, so that the simulator can repeat it.
        let half_ms = self.pauses.take().as_millis() as u64 / 2;
        let wait = Duration::from_millis(half_ms + entropy.below(half_ms + 1));
        if Instant::now() + wait >= self.deadline {
            return false;
        }
        tokio::time::sleep(wait).await;
        true
    }
}
