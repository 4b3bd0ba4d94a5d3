//! Upload and download rate limits, so that a backup leaves bandwidth for other work. The limiter
//! delays whole shards. That is smooth enough, because shards are small and many are in flight.

use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::WallClock;
use farshore_core::id::NodeId;
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::ShardRange;
use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const DAY_MIN: u32 = 24 * 60;

/// A rate limit in bytes per second, optionally by time of day. A bare number such as `2048` is in
/// KiB, as in restic. `10M` has a unit. `08:00=2M,18:00=off` changes the limit at each given time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limits(Vec<(u32, Option<u64>)>);

/// Text that is not a valid rate limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a rate limit: use 2048 (KiB per second), 10M, or a schedule such as 08:00=2M,18:00=off"
)]
pub struct BadLimits(String);

impl FromStr for Limits {
    type Err = BadLimits;
    fn from_str(text: &str) -> Result<Self, BadLimits> {
        let bad = || BadLimits(text.into());
        let rate = |text: &str| match (text.trim(), text.trim().parse::<u64>()) {
            ("off", _) | (_, Ok(0)) => Ok(None),
            (_, Ok(kib)) => Ok(Some(kib.saturating_mul(1_024))),
            (text, _) => match text.parse::<farshore_core::units::Bytes>() {
                Ok(bytes) if bytes.0 > 0 => Ok(Some(bytes.0)),
                _ => Err(bad()),
            },
        };
        if !text.contains('=') {
            return Ok(Limits(vec![(0, rate(text)?)]));
        }
        let mut limits = Vec::new();
        for part in text.split(',') {
            let (at, of) = part.split_once('=').ok_or_else(bad)?;
            let (hour, minute) = at.trim().split_once(':').ok_or_else(bad)?;
            let number =
                |text: &str, below: u32| text.parse::<u32>().ok().filter(|n| *n < below).ok_or_else(bad);
            limits.push((number(hour, 24)? * 60 + number(minute, 60)?, rate(of)?));
        }
        limits.sort_by_key(|(at, _)| *at);
        Ok(Limits(limits))
    }
}

/// A size in the largest unit that divides it.
fn exact_size(bytes: u64) -> String {
    let power = (bytes.trailing_zeros() as usize / 10).min(3);
    format!("{}{}", bytes >> (10 * power), ["B", "K", "M", "G"][power])
}

impl fmt::Display for Limits {
    /// Formats the limits so that they parse back to the same value.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, (at, rate)) in self.0.iter().enumerate() {
            let comma = if nth > 0 { "," } else { "" };
            let rate = rate.map_or_else(|| "off".into(), exact_size);
            match self.0[..] {
                [(0, _)] => f.write_str(&rate)?,
                _ => write!(f, "{comma}{:02}:{:02}={rate}", at / 60, at % 60)?,
            }
        }
        Ok(())
    }
}

impl Limits {
    /// The limit in bytes per second at a minute of the day, or `None` for unlimited. The last
    /// entry wraps around midnight.
    fn at(&self, minute: u32) -> Option<u64> {
        let now = self.0.iter().rev().find(|(from, _)| *from <= minute).or(self.0.last());
        now.and_then(|(_, rate)| *rate)
    }
}

/// Returns the local UTC offset in minutes at a given Unix time in milliseconds.
pub type Offset = fn(u64) -> Option<i16>;

/// A rate limiter for one direction of traffic.
pub struct RateLimiter {
    limits: Limits,
    clock: Arc<dyn WallClock>,
    offset: Offset,
    /// When the bytes admitted so far will have been sent at the limited rate.
    idle_at: Mutex<Option<Instant>>,
}

impl RateLimiter {
    /// Creates an idle limiter.
    pub fn new(limits: Limits, clock: Arc<dyn WallClock>, offset: Offset) -> Self {
        RateLimiter { limits, clock, offset, idle_at: Mutex::default() }
    }

    /// Waits until the limiter is idle, then charges it for `bytes`.
    ///
    /// Cancel-safe: a caller that stops waiting is not charged.
    pub(crate) async fn acquire(&self, bytes: u64) {
        let arrived = Instant::now();
        while let Some(rate) = self.rate() {
            let from = {
                let mut idle_at = self.idle_at.lock().expect("lock poisoned");
                // Do not start from the wake-up time, which is always slightly late.
                let from = idle_at.unwrap_or(arrived).max(arrived);
                if from <= Instant::now() {
                    *idle_at = Some(from + Duration::from_secs_f64(bytes as f64 / rate as f64));
                    return;
                }
                from
            };
            // All waiters wake up and one wins. A fair queue would stall behind a future that is
            // not being polled.
            sleep_until(from).await;
        }
    }

    /// The current limit in bytes per second, or `None` for unlimited.
    pub fn rate(&self) -> Option<u64> {
        let now_ms = self.clock.now_ms();
        let local = (now_ms / 60_000).saturating_add_signed((self.offset)(now_ms).unwrap_or(0).into());
        self.limits.at((local % u64::from(DAY_MIN)) as u32)
    }
}

/// A [`ShardIo`] that rate-limits uploads. Downloads are limited earlier, in `ChunkReader`: a read
/// delayed here would seem slow and trigger hedged reads.
pub(crate) struct RateLimitedUploads {
    /// The underlying shard I/O.
    pub inner: Arc<dyn ShardIo>,
    /// The upload rate limiter.
    pub line: Arc<RateLimiter>,
}

#[async_trait]
impl ShardIo for RateLimitedUploads {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        self.line.acquire(shard.payload.len() as u64).await;
        self.inner.put(node, shard).await
    }
    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        self.inner.get(node, shard, ranges).await
    }
    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        self.inner.verify(node, shard).await
    }
    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.inner.last_heard(node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_follow_the_time_of_day() {
        let limits: Limits = "18:00=off, 08:30=2M".parse().unwrap();
        let at = |hour: u32, minute: u32| limits.at(hour * 60 + minute);
        assert_eq!([at(8, 29), at(8, 30), at(17, 59), at(18, 0)], [None, Some(2 << 20), Some(2 << 20), None]);
        assert_eq!("2048".parse::<Limits>().unwrap().at(0), Some(2 << 20), "KiB, as in restic");
        assert_eq!(["0", "00"].map(|none| none.parse::<Limits>().unwrap().at(0)), [None; 2]);
        assert_eq!(limits.to_string().parse(), Ok(limits));
        for bad in ["", "x", "25:00=1M", "08:00", "08:00=", "-1"] {
            assert!(bad.parse::<Limits>().is_err(), "{bad}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_limiter_enforces_its_rate() {
        let clock = Arc::new(farshore_core::host::real::SystemClock);
        let limiter = RateLimiter::new("1K".parse().unwrap(), clock, |_| None);
        let began = Instant::now();
        for _ in 0..5 {
            limiter.acquire(2_048).await;
        }
        // The last call returns at the start of its two seconds.
        assert_eq!(began.elapsed().as_secs(), 8);
        tokio::time::sleep(Duration::from_secs(60)).await;
        let began = Instant::now();
        limiter.acquire(1 << 30).await;
        assert_eq!(began.elapsed().as_secs(), 0, "an idle limiter admits the next call at once");
    }

    /// Cancelled waiters must not keep their reservations, or backups with a deadline stop sending.
    #[tokio::test(start_paused = true)]
    async fn a_cancelled_waiter_is_not_charged() {
        let clock = Arc::new(farshore_core::host::real::SystemClock);
        let limiter = RateLimiter::new("1K".parse().unwrap(), clock, |_| None);
        let began = Instant::now();
        limiter.acquire(2_048).await;
        for _ in 0..5 {
            let waited = tokio::time::timeout(Duration::from_millis(100), limiter.acquire(1 << 20)).await;
            assert!(waited.is_err());
        }
        limiter.acquire(1).await;
        assert_eq!(began.elapsed().as_secs(), 2);
    }
}
