//! Collects statistics on shard reads: bytes received, bad shards and unreachable nodes.

use farshore_core::id::{NodeId, ShardId};
use farshore_core::peer::{ShardError, ShardIo, ShardMiddleware};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

/// Statistics on the shard reads so far.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct ReadStats {
    /// Valid payload bytes received.
    pub bytes: u64,
    /// Missing or corrupt shards, with their nodes.
    pub bad: BTreeSet<(ShardId, NodeId)>,
    /// Nodes that were unreachable at least once.
    pub silent: BTreeSet<NodeId>,
}

/// A [`ShardIo`] that records statistics.
pub(crate) struct Watch {
    inner: Arc<dyn ShardIo>,
    stats: Mutex<ReadStats>,
}

impl Watch {
    /// Wraps `inner`, starting from zero.
    pub(crate) fn new(inner: Arc<dyn ShardIo>) -> Self {
        Watch { inner, stats: Mutex::default() }
    }
    /// The statistics so far.
    #[cfg(test)]
    pub(crate) fn stats(&self) -> ReadStats {
        self.lock().clone()
    }
    fn lock(&self) -> MutexGuard<'_, ReadStats> {
        self.stats.lock().expect("lock poisoned")
    }
    fn note(&self, error: &ShardError) {
        match error {
            ShardError::Missing(node, shard) | ShardError::Corrupt(node, shard, _) => {
                self.lock().bad.insert((*shard, *node));
            }
            ShardError::Unreachable(node, _) => {
                self.lock().silent.insert(*node);
            }
            ShardError::Full(..) | ShardError::Refused(..) => {}
        }
    }
}

impl ShardMiddleware for Watch {
    fn io(&self) -> &dyn ShardIo {
        self.inner.as_ref()
    }
    fn after(&self, _: NodeId, read: Result<u64, &ShardError>) {
        match read {
            Ok(bytes) => self.lock().bytes += bytes,
            Err(error) => self.note(error),
        }
    }
}
