//! Tracks how fast the uploads of clients arrive. Heartbeats are too small to show a slow link.

use farshore_core::limits::THROUGHPUT_SAMPLE_BYTES_MIN;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

const SAMPLES_KEPT: usize = 8;
/// Fewer may all be from one bad moment.
const SAMPLES_MIN: usize = 3;
/// A backup soon leaves out a slow node, which then gets a sample or two a night.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(7 * 86_400);
/// An upload that is cut off sooner says nothing.
const CUT_OFF_MIN: Duration = Duration::from_secs(1);

/// The latest large uploads: when each ended, and its bytes a second.
#[derive(Default)]
pub(crate) struct UploadRates(Mutex<VecDeque<(Instant, u64)>>);

/// An upload in progress. It counts when it is dropped, also if its client has given it up.
pub(crate) struct Receiving<'a> {
    rates: &'a UploadRates,
    began: Instant,
    len: u64,
    pub received: u64,
}

impl UploadRates {
    /// `for_header` is how long the upload's first message took to arrive.
    pub(crate) fn begin(&self, len: u64, for_header: Duration) -> Receiving<'_> {
        Receiving { rates: self, began: Instant::now() - for_header, len, received: 0 }
    }

    pub(crate) fn median(&self) -> Option<u64> {
        let samples = self.samples();
        let fresh = samples.iter().filter(|(at, _)| at.elapsed() < SAMPLE_AGE_MAX);
        let mut rates = Vec::from_iter(fresh.map(|(_, rate)| *rate));
        rates.sort_unstable();
        (rates.len() >= SAMPLES_MIN).then(|| rates[rates.len() / 2])
    }

    fn samples(&self) -> MutexGuard<'_, VecDeque<(Instant, u64)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Receiving<'_> {
    fn drop(&mut self) {
        let took = self.began.elapsed();
        if self.len >= THROUGHPUT_SAMPLE_BYTES_MIN && (self.received >= self.len || took >= CUT_OFF_MIN) {
            let mut samples = self.rates.samples();
            if samples.len() == SAMPLES_KEPT {
                samples.pop_front();
            }
            samples.push_back((Instant::now(), self.received * 1_000 / (took.as_millis() as u64).max(1)));
        }
    }
}
