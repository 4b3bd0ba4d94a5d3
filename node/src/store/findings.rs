//! What listings and scrubs have found out about a store. None of it is stored: the index has the time
//! of the last listing, and the time at which each shard was last read.

use farshore_core::id::ShardId;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The results of listings and scrubs.
#[derive(Default)]
pub(crate) struct Findings {
    /// When the node started.
    pub opened_ms: u64,
    /// Whether the start has relied on the index, and no listing has finished since.
    pub(super) is_unlisted: AtomicBool,
    read_ms: AtomicU64,
    /// Bounded by the shards that are recorded on this node.
    unreported: Mutex<BTreeSet<ShardId>>,
    /// The number of requests for a listing.
    pub(super) requested: AtomicU64,
    /// The number of requests that a finished listing has served. Locked during a listing.
    pub(super) served: tokio::sync::Mutex<u64>,
}

impl Findings {
    pub(super) fn new(opened_ms: u64) -> Self {
        Findings { opened_ms, ..Findings::default() }
    }

    /// The time since which every shard has been written or read in full.
    pub(crate) fn read_ms(&self) -> Option<u64> {
        Some(self.read_ms.load(Ordering::Relaxed)).filter(|ms| *ms > 0)
    }

    pub(crate) fn set_read_ms(&self, ms: u64) {
        self.read_ms.store(ms, Ordering::Relaxed);
    }

    /// Missing and corrupt shards that the catalogue still counts as good.
    pub(crate) fn unreported(&self) -> MutexGuard<'_, BTreeSet<ShardId>> {
        self.unreported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
