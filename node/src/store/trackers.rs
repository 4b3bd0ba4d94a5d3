//! The progress of the calls that are transferring shards, for their callers to ask.

use farshore_core::id::ShardId;
use farshore_core::transfer::Tracker;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// A shard, and the number that the caller has given its call, or 0.
type Call = (ShardId, u64);

#[derive(Default)]
pub(crate) struct Trackers(Mutex<BTreeMap<Call, Weak<Tracker>>>);

impl Trackers {
    pub(crate) fn add(&self, call: Call, is_foreground: bool) -> Arc<Tracker> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let tracker = Tracker::new(is_foreground);
        all.retain(|_, tracker| tracker.strong_count() > 0);
        all.insert(call, Arc::downgrade(&tracker));
        tracker
    }

    pub(crate) fn get(&self, call: Call) -> Option<Arc<Tracker>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&call)?.upgrade()
    }
}
