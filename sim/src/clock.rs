//! The simulated `WallClock`: virtual time plus a per-process skew, which may jump.

use crate::world::World;
use farshore_core::host::WallClock;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};

/// When every simulation begins: 2026-12-01 00:00 UTC.
pub const EPOCH_MS: u64 = 1_796_083_200_000;

/// Longer than a leader relies on a node's reported wall-clock time.
pub(crate) const SKEW_MEMORY_US: u64 = 30_000_000;

/// The wall clock of one process.
pub struct SimClock {
    world: World,
    skew_ms: AtomicI64,
    /// When the skew last returned to zero, in virtual microseconds.
    corrected_us: AtomicU64,
}

impl SimClock {
    /// Creates a clock with this skew.
    pub fn new(world: World, skew_ms: i64) -> Self {
        SimClock { world, skew_ms: AtomicI64::new(skew_ms), corrected_us: AtomicU64::new(0) }
    }
    /// The current skew.
    pub fn skew_ms(&self) -> i64 {
        self.skew_ms.load(Ordering::Relaxed)
    }
    /// Makes the clock jump to a new skew.
    pub fn set_skew_ms(&self, skew_ms: i64) {
        let was = self.skew_ms.swap(skew_ms, Ordering::Relaxed);
        if was != 0 && skew_ms == 0 {
            self.corrected_us.store(self.world.now_us(), Ordering::Relaxed);
        }
    }
    /// Whether the clock is skewed, or was so recently that other nodes may still rely on a skewed
    /// reading.
    pub fn is_doubtful(&self) -> bool {
        let corrected_us = self.corrected_us.load(Ordering::Relaxed);
        self.skew_ms() != 0 || (corrected_us > 0 && self.world.now_us() < corrected_us + SKEW_MEMORY_US)
    }
}
impl WallClock for SimClock {
    fn now_ms(&self) -> u64 {
        now_ms(&self.world).saturating_add_signed(self.skew_ms())
    }
}

/// The true Unix time, in milliseconds.
pub fn now_ms(world: &World) -> u64 {
    EPOCH_MS + world.slept_ms() + world.now_us() / 1_000
}
/// The true Unix time, in seconds.
pub fn now_secs(world: &World) -> i64 {
    (now_ms(world) / 1_000) as i64
}
