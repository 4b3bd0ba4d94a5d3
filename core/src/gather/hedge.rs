//! Decides when a read is hedged. A remote store reports its progress, and is compared with the other stores,
//! since a hedge only adds load to a full line. A read from a node's disk has a deadline instead, which comes
//! sooner once most other shards of its pack have arrived.

use crate::health::{NodeHealth, ReadPenalty, ReadSpeed};
use crate::id::NodeId;
use crate::limits::{
    HEDGE_MS, HEDGE_QUEUED_BYTES, SHARD_STALL_MS, THROUGHPUT_SAMPLE_BYTES_MIN, TRANSFER_POLL_MS,
};
use crate::peer::{ShardError, ShardIo};
use crate::transfer::Tracker;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Shortest sleep of the hedge timer, which is the timer resolution.
const STEP_MIN: Duration = Duration::from_millis(1);
/// A store is slow if the others are this many times faster.
const SLOWER: u32 = 4;
/// A read from a disk is slow if it takes this many times as long as most others of its pack.
const SLOWER_THAN_SIBLINGS: u32 = 2;
/// Half of [`SLOWER`] suffices while a read has less than one such part of its bytes, if little else is wasted.
const EARLY_PARTS: u64 = 10;
/// How long a read is observed before it is compared.
const OBSERVED_MIN: Duration = Duration::from_millis(1_500);
/// Fewer bytes may be just a header and checksums, which take requests of their own.
const DATA_BYTES_MIN: u64 = 40 << 10;

/// Why a read is hedged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Lag {
    Late,
    /// Nothing at all has arrived for a while.
    Silent,
    /// Starting again elsewhere is faster.
    SlowStore,
}

/// How long the large reads of one gather have taken.
pub(super) type Siblings = Arc<Mutex<Vec<Duration>>>;

/// Observes one read.
pub(super) struct Watch<'a> {
    health: &'a NodeHealth,
    node: NodeId,
    bytes: u64,
    /// A hedge decodes, so it reads from k shards.
    hedge_bytes: u64,
    /// The hedge takes just one more shard, because the others are read anyway.
    is_cheap: bool,
    began: Instant,
    tracker: Arc<Tracker>,
    siblings: Siblings,
}

/// The progress of a read since it left its queue. Each sample is a time and the bytes by then.
struct Samples {
    started: Instant,
    first_data: Option<(Instant, u64)>,
    last_change: (Instant, u64),
}

impl Samples {
    fn starting_at(bytes: u64) -> Self {
        Samples { started: Instant::now(), first_data: None, last_change: (Instant::now(), bytes) }
    }

    fn add(&mut self, bytes: u64) -> ReadSpeed {
        if bytes > self.last_change.1 {
            self.last_change = (Instant::now(), bytes);
            self.first_data = self.first_data.or((bytes >= DATA_BYTES_MIN).then_some(self.last_change));
        }
        let observed = self.first_data.filter(|(at, _)| at.elapsed() >= OBSERVED_MIN);
        ReadSpeed {
            latency: self.first_data.map(|(at, _)| at - self.started),
            rate: observed.map(|(at, before)| rate(bytes - before, at.elapsed())),
        }
    }
}

impl<'a> Watch<'a> {
    /// `total` is the bytes that are wanted of the whole stripe.
    pub fn new(
        health: &'a NodeHealth,
        node: NodeId,
        bytes: u64,
        k: usize,
        total: u64,
        siblings: Siblings,
    ) -> Self {
        let tracker = Tracker::new(Tracker::current().is_foreground());
        Watch {
            health,
            node,
            bytes,
            hedge_bytes: bytes * k as u64,
            is_cheap: total + bytes / 2 >= bytes * k as u64,
            began: Instant::now(),
            tracker,
            siblings,
        }
    }

    /// Runs the read, and records its speed.
    pub async fn run<T>(&self, read: impl Future<Output = Result<T, ShardError>>) -> Result<T, ShardError> {
        let pieces = self.tracker.follow(read).await?;
        let took = self.began.elapsed();
        self.health.record_read(self.bytes, took);
        if self.bytes >= THROUGHPUT_SAMPLE_BYTES_MIN {
            self.siblings.lock().expect("lock poisoned").push(took);
        }
        // A longer one has been sampled. A local disk is no measure for a remote store.
        if self.tracker.is_remote() && took < 2 * OBSERVED_MIN {
            let rate = (self.bytes >= THROUGHPUT_SAMPLE_BYTES_MIN).then(|| rate(self.bytes, took));
            self.health.record_speed(self.node, ReadSpeed { latency: Some(took), rate });
        }
        Ok(pieces)
    }

    /// Resolves when the read should be hedged, which takes `extra_delay` longer than usual.
    pub(crate) async fn lag(&self, io: &dyn ShardIo, extra_delay: Duration) -> Lag {
        let was_healthy = self.is_healthy();
        // The estimates may change while waiting.
        while !self.tracker.is_remote() {
            let (due, lag) = self.deadline(io.last_heard(self.node));
            let overtaken = self.overtaken_at().filter(|at| *at < due);
            let (due, lag) = overtaken.map_or((due, lag), |at| (at, Lag::SlowStore));
            let Some(left) = (due + extra_delay).checked_duration_since(Instant::now()) else { return lag };
            sleep(left.clamp(STEP_MIN, Duration::from_millis(HEDGE_MS))).await;
        }
        let mut samples = Samples::starting_at(0);
        loop {
            let is_silent =
                |heard: Instant| heard.max(self.began).elapsed() > self.health.silence_limit() + OBSERVED_MIN;
            let lag = if io.last_heard(self.node).is_some_and(is_silent) {
                Some(Lag::Silent)
            } else if self.tracker.is_queued() {
                samples = Samples::starting_at(self.tracker.bytes());
                (was_healthy && !self.is_healthy()).then_some(Lag::SlowStore)
            } else {
                self.compare(&mut samples)
            };
            if let Some(lag) = lag
                && self.began.elapsed() >= extra_delay
            {
                return lag;
            }
            sleep(Duration::from_millis(TRANSFER_POLL_MS / 2)).await;
        }
    }

    fn is_healthy(&self) -> bool {
        self.health.observed_penalty(self.node) == ReadPenalty::None
    }

    fn compare(&self, samples: &mut Samples) -> Option<Lag> {
        let received = self.tracker.bytes();
        let own = samples.add(received);
        let others = self.health.speed_of_others(self.node, samples.started);
        // The node has it all, and is passing it on.
        let left = self.bytes.checked_sub(received).filter(|left| *left > 0)?;
        if own.rate.is_some() {
            self.health.record_speed(self.node, own);
        }
        let is_slow = match (own.latency, own.rate.zip(others.rate)) {
            (None, _) => {
                others.latency.is_some_and(|usual| samples.started.elapsed() > OBSERVED_MIN + usual * SLOWER)
            }
            (_, Some((own, usual))) => {
                let is_early = self.is_cheap && received < self.bytes / EARLY_PARTS;
                // On a fast line much has arrived by now, but the next reads must avoid the store.
                let share = if self.is_cheap && samples.started.elapsed() < 2 * OBSERVED_MIN {
                    1.0
                } else {
                    left as f64 / self.bytes as f64
                };
                share * usual as f64 > own as f64 * f64::from(if is_early { SLOWER / 2 } else { SLOWER })
            }
            (_, None) => false,
        };
        let has_stalled = samples.last_change.0.elapsed() >= Duration::from_millis(SHARD_STALL_MS);
        is_slow.then_some(Lag::SlowStore).or(has_stalled.then_some(Lag::Silent))
    }

    /// When the read counts as slow beside the others of its pack, if most of those have ended.
    fn overtaken_at(&self) -> Option<Instant> {
        let ended = self.siblings.lock().expect("lock poisoned");
        let are_most = 2 * ended.len() as u64 * self.bytes > self.hedge_bytes;
        if !self.is_cheap || !are_most {
            return None;
        }
        let longest = ended.iter().max()?;
        Some(self.began + 2 * Duration::from_millis(HEDGE_MS) + *longest * SLOWER_THAN_SIBLINGS)
    }

    /// `heard` is when the node last sent anything, if that is known.
    fn deadline(&self, heard: Option<Instant>) -> (Instant, Lag) {
        let late = self.began + self.health.hedge_delay(self.hedge_bytes);
        let Some(heard) = heard else { return (late, Lag::Late) };
        // While the connection delivers, the read may only be queued behind others.
        let behind_others = self.began + self.health.hedge_delay(self.hedge_bytes + HEDGE_QUEUED_BYTES);
        let late = (heard + Duration::from_millis(HEDGE_MS)).min(behind_others).max(late);
        let silent = heard.max(self.began) + self.health.silence_limit();
        // Until one of a pack's reads has ended, nothing says that another node would be faster.
        let has_siblings =
            self.is_cheap && self.hedge_bytes > self.bytes && self.bytes >= THROUGHPUT_SAMPLE_BYTES_MIN;
        if has_siblings && heard > self.began && !self.health.has_measured_reads() {
            // On a full line, TCP pauses for seconds after a loss.
            return (heard + Duration::from_millis(SHARD_STALL_MS), Lag::Silent);
        }
        if silent < late { (silent, Lag::Silent) } else { (late, Lag::Late) }
    }
}

fn rate(bytes: u64, time: Duration) -> u64 {
    bytes.saturating_mul(1_000) / (time.as_millis() as u64).max(1)
}
