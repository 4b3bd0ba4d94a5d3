//! Estimates the round-trip time and bandwidth of the path to the cluster, so that the data in
//! flight can follow them.

use crate::limits::{LINK_EXTRA_BATCHES_MAX, LINK_LONG_MS, LINK_WINDOW_FACTOR, THROUGHPUT_SAMPLES_KEPT};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Samples of the path to the cluster. All estimates are zero until there are some.
#[derive(Default)]
pub struct Link(Mutex<Samples>);

#[derive(Default)]
struct Samples {
    round_trip: Option<Duration>,
    has_remote_stores: bool,
    /// The start, end and bytes of recent transfers, in the order of their ends.
    transfers: VecDeque<(Instant, Instant, u64)>,
}

impl Link {
    /// Records the duration of a call that transferred little.
    pub fn record_round_trip(&self, time: Duration) {
        let mut samples = self.samples();
        samples.round_trip = Some(samples.round_trip.map_or(time, |least| least.min(time)));
    }

    /// Notes that the path continues from the nodes to remote stores, however near the nodes are.
    pub(crate) fn note_remote_store(&self) {
        self.samples().has_remote_stores = true;
    }

    /// Records a transfer that has just ended.
    pub fn record_transfer(&self, bytes: u64, began: Instant) {
        let transfers = &mut self.samples().transfers;
        if transfers.len() == THROUGHPUT_SAMPLES_KEPT {
            transfers.pop_front();
        }
        transfers.push_back((began, Instant::now(), bytes));
    }

    /// The shortest round trip seen. Longer ones include queueing.
    pub fn round_trip(&self) -> Duration {
        self.samples().round_trip.unwrap_or_default()
    }

    /// Whether round trips take long enough that work must overlap to hide them.
    pub fn is_long(&self) -> bool {
        self.round_trip() >= Duration::from_millis(LINK_LONG_MS) || self.samples().has_remote_stores
    }

    /// Additional batches of this size to keep in flight: none on a short link, otherwise at least
    /// one.
    pub fn extra_batches(&self, batch_bytes: u64) -> u64 {
        if self.is_long() { self.window().div_ceil(batch_bytes).clamp(1, LINK_EXTRA_BATCHES_MAX) } else { 0 }
    }

    /// A multiple of the bandwidth-delay product. While the data in flight limits the measured rate,
    /// the multiple makes it grow.
    fn window(&self) -> u64 {
        let round_trip = self.round_trip();
        let transfers = &self.samples().transfers;
        let first = transfers.iter().map(|(began, ..)| *began).min();
        let Some((first, (_, last, _))) = first.zip(transfers.back()) else { return 0 };
        let bytes: u64 = transfers.iter().map(|(.., bytes)| bytes).sum();
        let elapsed = (*last - first).max(round_trip).max(Duration::from_micros(1));
        (bytes as f64 * round_trip.div_duration_f64(elapsed)) as u64 * LINK_WINDOW_FACTOR
    }

    fn samples(&self) -> MutexGuard<'_, Samples> {
        self.0.lock().expect("lock poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_transfers_add_up_and_queueing_does_not_count() {
        let link = Link::default();
        let began = Instant::now();
        assert_eq!(link.window(), 0);
        tokio::time::sleep(Duration::from_secs(1)).await;
        link.record_transfer(3 << 20, began);
        link.record_transfer(5 << 20, began);
        assert_eq!(link.window(), 0, "the round trip is unknown");
        [125, 900].into_iter().for_each(|ms| link.record_round_trip(Duration::from_millis(ms)));
        assert_eq!(link.window(), LINK_WINDOW_FACTOR << 20);
        assert_eq!(
            [1, 2 << 20, 1 << 30].map(|batch| link.extra_batches(batch)),
            [LINK_EXTRA_BATCHES_MAX, 2, 1]
        );
        link.record_round_trip(Duration::from_millis(1));
        assert_eq!(link.extra_batches(1 << 20), 0);
    }
}
