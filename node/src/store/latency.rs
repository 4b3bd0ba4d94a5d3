//! Tracks disk latency. A failing disk often keeps answering, but ever more slowly.

use farshore_core::limits::{DISK_LATENCY_SAMPLES_KEPT, DISK_LATENCY_SAMPLES_MIN, DISK_LATENCY_WINDOW_MS};
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

/// The most recent disk calls: when each ended, and its duration per MiB.
#[derive(Default)]
pub(super) struct DiskLatency(Mutex<VecDeque<(Instant, Duration)>>);

impl DiskLatency {
    /// Records a call of `bytes` bytes that started at `begun` and has just ended.
    pub(super) fn record(&self, bytes: u64, begun: Instant) {
        let now = Instant::now();
        let mib = (bytes >> 20).clamp(1, u64::from(u32::MAX)) as u32;
        let mut samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if samples.len() == DISK_LATENCY_SAMPLES_KEPT {
            samples.pop_front();
        }
        samples.push_back((now, now.duration_since(begun) / mib));
    }

    /// The median of the recent samples. Samples expire, so that a node that is avoided for being
    /// slow gets tried again.
    pub(super) fn median(&self) -> Option<Duration> {
        let samples = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let fresh =
            samples.iter().filter(|(at, _)| at.elapsed() < Duration::from_millis(DISK_LATENCY_WINDOW_MS));
        let mut took: Vec<_> = fresh.map(|(_, took)| *took).collect();
        took.sort_unstable();
        if took.len() >= DISK_LATENCY_SAMPLES_MIN { took.get(took.len() / 2).copied() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn call(latency: &DiskLatency, bytes: u64, ms: u64) {
        let begun = Instant::now();
        tokio::time::sleep(Duration::from_millis(ms)).await;
        latency.record(bytes, begun);
    }

    #[tokio::test(start_paused = true)]
    async fn latency_is_the_median_of_recent_calls() {
        let latency = DiskLatency::default();
        let ms = |ms| Some(Duration::from_millis(ms));
        for _ in 1..DISK_LATENCY_SAMPLES_MIN {
            call(&latency, 100, 10).await;
        }
        assert_eq!(latency.median(), None, "too few");
        call(&latency, 8 << 20, 80).await;
        assert_eq!(latency.median(), ms(10));
        for _ in 0..DISK_LATENCY_SAMPLES_KEPT / 2 {
            assert_eq!(latency.median(), ms(10));
            call(&latency, 1, 900).await;
        }
        assert_eq!(latency.median(), ms(900));
        tokio::time::sleep(Duration::from_millis(DISK_LATENCY_WINDOW_MS)).await;
        assert_eq!(latency.median(), None);
    }
}
