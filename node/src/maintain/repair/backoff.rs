//! Exponential backoff for repair tasks that have failed.

use crate::plan::Rebuild;
use farshore_core::id::{NodeId, PackNo};
use farshore_core::limits::{FUTILE_READ_PAUSE_MAX_MS, REBUILD_PAUSE_MAX_MS, REBUILD_PAUSE_MIN_MS};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The recently failed tasks, by [`Key`].
#[derive(Default)]
pub(super) struct Backoff(BTreeMap<Key, Delay>);

/// Pack, shard index, target, and whether the pack is unreadable.
type Key = (PackNo, u8, NodeId, bool);

struct Delay {
    retry_at: Instant,
    /// The pause after the next failure.
    next_pause_ms: u64,
}

impl Backoff {
    /// Whether the task must not be retried yet.
    pub(crate) fn delays(&self, task: &Rebuild, now: Instant) -> bool {
        self.0.get(&key(task)).is_some_and(|delay| delay.retry_at > now)
    }

    pub(crate) fn record_failure(&mut self, task: &Rebuild, now: Instant) {
        let pause_ms = self.0.get(&key(task)).map_or(REBUILD_PAUSE_MIN_MS, |delay| delay.next_pause_ms);
        let retry_at = now + Duration::from_millis(pause_ms);
        let pause_max_ms = if is_unreadable(task) { FUTILE_READ_PAUSE_MAX_MS } else { REBUILD_PAUSE_MAX_MS };
        let next_pause_ms = (pause_ms * 2).min(pause_max_ms);
        self.0.insert(key(task), Delay { retry_at, next_pause_ms });
    }

    pub(crate) fn record_success(&mut self, task: &Rebuild) {
        self.0.remove(&key(task));
    }

    /// Forgets tasks that have not failed again within one more pause.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.0.retain(|_, delay| delay.retry_at + Duration::from_millis(delay.next_pause_ms) > now);
    }
}

fn key(task: &Rebuild) -> Key {
    (task.pack, task.index, task.to, is_unreadable(task))
}

fn is_unreadable(task: &Rebuild) -> bool {
    task.priority.spare < 0
}
