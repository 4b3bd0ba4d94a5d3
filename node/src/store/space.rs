//! Exact accounting of used and reserved space, so that a full node refuses a put before writing.

use super::StoreError;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Shard count and space usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stats {
    /// Shards stored, bad ones included.
    pub shards: u64,
    /// Total size of their files in bytes.
    pub used: u64,
    /// Bytes reserved for uploads in progress.
    pub reserved: u64,
}

/// The counters, shared by the store and its reservations.
#[derive(Clone, Default)]
pub(super) struct Account {
    stats: Arc<Mutex<Stats>>,
    /// Bytes written minus bytes freed since the store was opened.
    growth: Arc<AtomicI64>,
}

impl Account {
    pub(super) fn new(shards: u64, used: u64) -> Self {
        Account { stats: Arc::new(Mutex::new(Stats { shards, used, reserved: 0 })), growth: Arc::default() }
    }
    fn lock(&self) -> MutexGuard<'_, Stats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }
    /// Replaces the counts with those of a listing.
    pub(super) fn reset(&self, shards: u64, used: u64) {
        let mut stats = self.lock();
        (stats.shards, stats.used) = (shards, used);
    }
    pub(super) fn stats(&self) -> Stats {
        *self.lock()
    }
    /// Reserves `bytes` if they fit both within `capacity` and within the disk's `free` space.
    pub(super) fn reserve(&self, bytes: u64, capacity: u64, free: u64) -> Result<Reservation, StoreError> {
        let mut stats = self.lock();
        let left = capacity.saturating_sub(stats.used).min(free).saturating_sub(stats.reserved);
        if bytes > left {
            return Err(StoreError::Full { need: bytes, left });
        }
        stats.reserved += bytes;
        Ok(Reservation { account: self.clone(), bytes })
    }
    /// Records that a file of `new` bytes replaced one of `old` bytes. `None` means no file.
    pub(super) fn replace(&self, old: Option<u64>, new: Option<u64>) {
        let mut stats = self.lock();
        stats.shards = (stats.shards + u64::from(new.is_some())).saturating_sub(u64::from(old.is_some()));
        stats.used = (stats.used + new.unwrap_or(0)).saturating_sub(old.unwrap_or(0));
        self.count_growth(old.unwrap_or(0), new.unwrap_or(0));
    }
    pub(super) fn count_growth(&self, old_bytes: u64, new_bytes: u64) {
        self.growth.fetch_add(new_bytes.wrapping_sub(old_bytes).cast_signed(), Ordering::Relaxed);
    }
    pub(super) fn growth(&self) -> i64 {
        self.growth.load(Ordering::Relaxed)
    }
}

/// Reserved space, released on drop.
pub(super) struct Reservation {
    account: Account,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut stats = self.account.lock();
        stats.reserved = stats.reserved.saturating_sub(self.bytes);
    }
}

#[test]
fn growth_counts_writes_and_deletions_but_not_what_a_late_listing_finds() {
    let account = Account::new(1, 400);
    account.reset(2, 900);
    account.replace(None, Some(300));
    account.replace(Some(400), None);
    assert_eq!((account.growth(), account.stats().used), (-100, 800));
}
