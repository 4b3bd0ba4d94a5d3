//! Measures repair throughput: over the last minute for the status, and over all busy time for
//! estimates of future work. Does no I/O.

use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The sliding window, which advances by `STEP`.
const RECENT: Duration = Duration::from_secs(60);
const STEP: Duration = Duration::from_secs(1);

/// Repair throughput since this node became leader.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Throughput {
    /// Total bytes rebuilt.
    pub bytes: u64,
    /// Total length of the finished busy periods.
    pub busy: Duration,
    /// Start of the current busy period.
    since: Option<Instant>,
    /// Start of the current activity, ignoring pauses shorter than the window.
    from: Option<Instant>,
    /// Start time, shards and bytes of each step in the window.
    steps: VecDeque<(Instant, u64, u64)>,
}

/// The work done in the last minute.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Recent {
    /// Shards rebuilt.
    pub shards: u64,
    /// Bytes rebuilt.
    pub bytes: u64,
    /// Length of the window: a minute, or less if the work started later.
    pub within: Duration,
}

impl Throughput {
    /// Starts or continues a busy period.
    pub(crate) fn begin(&mut self, now: Instant) {
        if self.since.is_none() && self.steps.iter().all(|(began, ..)| now >= *began + RECENT) {
            self.from = Some(now);
        }
        self.since.get_or_insert(now);
    }

    /// Records a rebuilt shard of this size.
    pub(crate) fn note(&mut self, bytes: u64, now: Instant) {
        self.bytes += bytes;
        match self.steps.back_mut() {
            Some((began, shards, sum)) if now < *began + STEP => {
                (*shards, *sum) = (*shards + 1, *sum + bytes)
            }
            _ => self.steps.push_back((now, 1, bytes)),
        }
        self.steps.retain(|(began, ..)| now < *began + RECENT);
    }

    /// Ends the busy period.
    pub(crate) fn pause(&mut self, now: Instant) {
        let since = self.since.take();
        self.busy += since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
    }

    /// Total busy time up to `now`.
    pub(crate) fn busy(&self, now: Instant) -> Duration {
        self.busy + self.since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    /// Returns the work done in the last minute.
    pub(crate) fn recent(&self, now: Instant) -> Recent {
        let within = self.from.map_or(RECENT, |from| now.saturating_duration_since(from).min(RECENT));
        let fresh = self.steps.iter().filter(|(began, ..)| now < *began + RECENT);
        fresh.fold(Recent { within, ..Recent::default() }, |sum, (_, shards, bytes)| Recent {
            shards: sum.shards + shards,
            bytes: sum.bytes + bytes,
            within,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A minute's work must not be divided by the short time since the last pause.
    #[test]
    fn a_short_pause_begins_no_new_minute() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut speed = Throughput::default();
        for second in 0..60 {
            speed.begin(at(second * 1_000));
            speed.note(10, at(second * 1_000 + 100));
            speed.pause(at(second * 1_000 + 100));
        }
        speed.begin(at(60_000));
        assert_eq!(speed.recent(at(60_050)).within, RECENT);
    }

    #[test]
    fn a_minute_is_remembered_and_no_more() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut speed = Throughput::default();
        speed.begin(at(0));
        for second in 0..200 {
            speed.begin(at(second));
            speed.note(10, at(second));
            speed.note(10, at(second));
        }
        assert!(speed.steps.len() <= 60, "{}", speed.steps.len());
        let recent = speed.recent(at(199));
        assert_eq!((recent.shards, recent.bytes, recent.within), (120, 1_200, RECENT));
        assert_eq!(speed.recent(at(229)).shards, 60, "what is older has left the window");
        assert_eq!(speed.busy(at(200)), Duration::from_secs(200));
        speed.pause(at(200));
        assert_eq!((speed.busy(at(900)), speed.bytes), (Duration::from_secs(200), 4_000));
    }

    #[test]
    fn work_that_began_a_moment_ago_is_not_measured_by_a_minute() {
        let start = Instant::now();
        let mut speed = Throughput::default();
        speed.begin(start);
        speed.note(10, start + Duration::from_secs(2));
        assert_eq!(speed.recent(start + Duration::from_secs(4)).within, Duration::from_secs(4));
    }
}
