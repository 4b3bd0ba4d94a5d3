//! The recent speed of a backup. Its mean would mislead, because a local disk takes its share at once.

use std::collections::VecDeque;

const WINDOW_MS: u64 = 10_000;
/// Over a shorter time, the speed is unknown.
const SPAN_MS_MIN: u64 = 2_000;

/// Times and the bytes stored until then, from the first stored byte on.
#[derive(Default)]
pub(super) struct Speed(VecDeque<(u64, u64)>);

impl Speed {
    /// Returns the bytes per second.
    pub(crate) fn record(&mut self, now_ms: u64, bytes: u64) -> Option<u64> {
        while self.0.get(1).is_some_and(|(at_ms, _)| now_ms.saturating_sub(*at_ms) >= WINDOW_MS) {
            self.0.pop_front();
        }
        self.0.extend((bytes > 0).then_some((now_ms, bytes)));
        let (first_ms, first_bytes) = *self.0.front()?;
        let span_ms = now_ms.saturating_sub(first_ms);
        (span_ms >= SPAN_MS_MIN).then(|| bytes.saturating_sub(first_bytes).saturating_mul(1_000) / span_ms)
    }
}

#[test]
fn a_burst_at_the_start_does_not_count() {
    let mut speed = Speed::default();
    let samples = [(0, 0), (1_000, 9_000), (2_000, 9_100), (3_000, 9_200)];
    assert_eq!(samples.map(|(at_ms, bytes)| speed.record(at_ms, bytes)), [None, None, None, Some(100)]);
}
