//! The queue of local shards that were found missing or corrupt. Any reader of a shard may add to
//! it. Only the worker in `reporter.rs` removes entries, after rechecking them.

use farshore_core::id::ShardId;
use farshore_core::limits::REPORTS_QUEUED_MAX;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

/// A bounded set of suspect shards. Repeated reports of one shard count once.
#[derive(Default)]
pub struct Reports {
    waiting: Mutex<BTreeSet<ShardId>>,
    arrived: Notify,
    dropped: AtomicU64,
    found: AtomicU64,
    scrubbed: AtomicU64,
}

impl Reports {
    /// Adds a suspect, or drops it if the set is full. Dropped missing shards are searched for
    /// again once the set is empty, and the next scrub finds dropped corrupt ones.
    pub fn suspect(&self, shard: ShardId) {
        if !self.note(shard, REPORTS_QUEUED_MAX) {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Adds a suspect that a remote caller requested. Callers can request shards that never
    /// existed, so these may fill only half of the set.
    pub(crate) fn suspect_asked(&self, shard: ShardId) {
        self.note(shard, REPORTS_QUEUED_MAX / 2);
    }

    /// Inserts the shard unless the set has `most` entries. Returns whether it is in the set.
    fn note(&self, shard: ShardId, most: usize) -> bool {
        let mut waiting = self.waiting.lock().expect("lock poisoned");
        if waiting.len() >= most && !waiting.contains(&shard) {
            return false;
        }
        waiting.insert(shard);
        self.arrived.notify_one();
        true
    }

    /// Returns the next suspect after `last` by id, wrapping around. It stays until it is
    /// `settled`.
    pub(crate) fn next(&self, last: Option<ShardId>) -> Option<ShardId> {
        let waiting = self.waiting.lock().expect("lock poisoned");
        let later = last.and_then(|last| waiting.range((Bound::Excluded(last), Bound::Unbounded)).next());
        later.or(waiting.first()).copied()
    }

    /// Removes a suspect that was reported or found to be good.
    pub fn settled(&self, shard: ShardId) {
        self.waiting.lock().expect("lock poisoned").remove(&shard);
    }

    /// Number of queued suspects.
    pub(crate) fn len(&self) -> usize {
        self.waiting.lock().expect("lock poisoned").len()
    }

    /// Number of locally found suspects that were dropped because the set was full.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Counts a shard that the background scrub has read.
    pub(crate) fn count_scrubbed(&self) {
        self.scrubbed.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn scrubbed(&self) -> u64 {
        self.scrubbed.load(Ordering::Relaxed)
    }

    /// Counts a suspect that was confirmed bad.
    pub(crate) fn found_bad(&self) {
        self.found.fetch_add(1, Ordering::Relaxed);
    }

    /// Number of suspects confirmed bad since the node started.
    pub fn bad_found(&self) -> u64 {
        self.found.load(Ordering::Relaxed)
    }

    /// Returns when a suspect may be queued. Cancel-safe: an unconsumed notification is kept.
    pub(crate) async fn arrived(&self) {
        self.arrived.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::StripeId;

    #[test]
    fn a_full_set_drops_the_new_and_keeps_the_old() {
        let reports = Reports::default();
        let shard = |n: u32| {
            let mut stripe = [0; 16];
            stripe[..4].copy_from_slice(&n.to_be_bytes());
            ShardId { stripe: StripeId(stripe), index: 0 }
        };
        for n in 0..=REPORTS_QUEUED_MAX as u32 {
            reports.suspect(shard(n));
            reports.suspect(shard(0));
        }
        assert_eq!((reports.len(), reports.dropped()), (REPORTS_QUEUED_MAX, 1));
        assert_eq!(reports.next(None), Some(shard(0)));
        assert_eq!(reports.next(Some(shard(0))), Some(shard(1)), "one that stays does not hold up the rest");
        reports.settled(shard(0));
        assert_eq!(reports.next(None), Some(shard(1)));
        assert_eq!(reports.next(Some(shard(REPORTS_QUEUED_MAX as u32))), Some(shard(1)), "and round again");

        let reports = Reports::default();
        (0..REPORTS_QUEUED_MAX as u32).for_each(|n| reports.suspect_asked(shard(n)));
        reports.suspect(shard(u32::MAX));
        assert_eq!(reports.len(), REPORTS_QUEUED_MAX / 2 + 1, "what a node finds itself has room");
    }
}
