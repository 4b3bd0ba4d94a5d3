//! Watches a backup's uploads for nodes that hold it back.
//!
//! A straggler is still busy long after all uploads that could end have ended, those of a neighbour in its
//! region included. The line is idle by then, so a slow line of the user's own makes no node a straggler.
//! Nor does a distant region, whose nodes are all slow.

use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::id::{NodeId, ShardId, StripeId};
use farshore_core::limits::{THROUGHPUT_SAMPLE_BYTES_MIN, THROUGHPUT_SAMPLES_KEPT};
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::ShardRange;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// A node gets this long after the last upload has ended, plus the time that the others have needed.
pub(super) const PATIENCE: Duration = Duration::from_millis(1_500);
/// A small shard is late because of a pause, and those are common on a busy machine.
const PATIENCE_FOR_SMALL: Duration = Duration::from_secs(8);

/// Passes on the shard calls of one backup.
pub(super) struct Stragglers<'a> {
    io: &'a dyn ShardIo,
    puts: Mutex<Puts>,
}

#[derive(Default)]
struct Puts {
    /// The start and the length of each.
    running: BTreeMap<(NodeId, ShardId), (Instant, u64)>,
    /// The node, the start and the end of the latest that have succeeded.
    recent: VecDeque<(NodeId, Instant, Instant)>,
    /// The nodes of all that have succeeded.
    working: BTreeSet<NodeId>,
}

/// A node that has not yet taken its shard.
pub(super) struct Late {
    pub node: NodeId,
    pub waited: Duration,
    /// Whether the others have long been done.
    pub is_behind: bool,
}

impl<'a> Stragglers<'a> {
    pub fn new(io: &'a dyn ShardIo) -> Self {
        Stragglers { io, puts: Mutex::default() }
    }

    /// The nodes that this stripe waits for.
    pub(crate) fn late(&self, stripe: StripeId) -> Vec<Late> {
        let puts = self.puts();
        let late = |((node, _), (began, len)): (&(NodeId, ShardId), &(Instant, u64))| {
            let others = || puts.recent.iter().filter(|(other, ..)| other != node);
            let longest = others().map(|(_, began, ended)| *ended - *began).max();
            let idle = others().map(|(.., ended)| *ended).fold(*began, Instant::max).elapsed();
            let patience = if *len < THROUGHPUT_SAMPLE_BYTES_MIN { PATIENCE_FOR_SMALL } else { PATIENCE };
            let is_behind = longest.is_some_and(|longest| idle >= patience + longest);
            Late { node: *node, waited: began.elapsed(), is_behind }
        };
        puts.running.iter().filter(|((_, shard), _)| shard.stripe == stripe).map(late).collect()
    }

    /// The nodes that have taken a shard, and have no other to take.
    pub(crate) fn idle(&self) -> BTreeSet<NodeId> {
        let puts = self.puts();
        let busy = BTreeSet::from_iter(puts.running.keys().map(|(node, _)| *node));
        puts.working.difference(&busy).copied().collect()
    }

    fn puts(&self) -> MutexGuard<'_, Puts> {
        self.puts.lock().expect("lock poisoned")
    }
}

/// Removes an upload that has ended or is cancelled.
struct Running<'a>(&'a Stragglers<'a>, (NodeId, ShardId));

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.puts().running.remove(&self.1);
    }
}

#[async_trait]
impl ShardIo for Stragglers<'_> {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        let began = Instant::now();
        let running = Running(self, (node, shard.header.id));
        self.puts().running.insert(running.1, (began, shard.header.payload_len));
        let receipt = self.io.put(node, shard).await?;
        let mut puts = self.puts();
        if puts.recent.len() == THROUGHPUT_SAMPLES_KEPT {
            puts.recent.pop_front();
        }
        puts.recent.push_back((node, began, Instant::now()));
        puts.working.insert(node);
        Ok(receipt)
    }

    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        self.io.get(node, shard, ranges).await
    }

    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        self.io.verify(node, shard).await
    }

    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.io.last_heard(node)
    }
}
