//! Recent node failures and read throughput, shared by all shard I/O in one process.
//!
//! With it, a dead node costs one timeout instead of one per pack. The data is advisory: an avoided
//! node is still used when there is no alternative.

use crate::id::NodeId;
use crate::limits::{
    HEDGE_BYTES_PER_MS, HEDGE_BYTES_PER_MS_FIRST, HEDGE_MS, HEDGE_ROUND_TRIPS, NODE_BACKOFF_DOUBLINGS,
    NODE_BACKOFF_MS, NODE_SILENT_MS, NODE_SLOW_MS, NODE_SLOW_REPORTED_MS, RETRY_BUDGET_MS, SHARD_STALL_MS,
    THROUGHPUT_SAMPLE_BYTES_MIN, THROUGHPUT_SAMPLES_KEPT,
};
use crate::link::Link;
use crate::peer::ShardError;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Tracks recent node failures and read throughput.
#[derive(Default)]
pub struct NodeHealth {
    nodes: Mutex<BTreeMap<NodeId, NodeMarks>>,
    /// Bytes per millisecond of recent reads, over all nodes, because they share the local link.
    throughputs: Mutex<VecDeque<u64>>,
    link: Link,
}

/// How far a node is deprioritised for reads. Greater values are tried later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ReadPenalty {
    /// The node is healthy.
    None,
    /// The node is slow.
    Slow,
    /// The node did not respond.
    Unreachable,
}

#[derive(Clone, Copy, Default)]
struct NodeMarks {
    unreachable_until: Option<Instant>,
    /// Consecutive failed retries, the exponent of the backoff.
    failed_retries: u32,
    full_until: Option<Instant>,
    slow_until: Option<Instant>,
    /// Set when the cluster reports the node as slow.
    reported_slow_until: Option<Instant>,
    /// Time of the last reply, or of the first failure after it.
    last_reply: Option<Instant>,
    /// Its latest read from a remote store, and when that was last seen.
    read: Option<(Instant, ReadSpeed)>,
}

/// How a read from a remote store fares.
#[derive(Clone, Copy, Default)]
pub(crate) struct ReadSpeed {
    /// The time until its data began to arrive.
    pub latency: Option<Duration>,
    /// Bytes a second since then.
    pub rate: Option<u64>,
}

impl NodeHealth {
    /// Creates a tracker in which all nodes are healthy.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a failed call, unless the error concerns only one shard.
    pub fn record_failure(&self, node: NodeId, error: &ShardError) {
        let until = |times| Some(Instant::now() + Duration::from_millis(NODE_BACKOFF_MS * times));
        match error {
            ShardError::Unreachable(..) => {
                let mut nodes = self.nodes();
                let node = nodes.entry(node).or_default();
                // The node may have been idle for hours, so count from its first failure.
                if node.unreachable_until.is_none() {
                    node.last_reply = node.last_reply.map(|_| Instant::now());
                }
                // Concurrent calls fail together and count as one failure.
                if has_expired(node.unreachable_until) {
                    node.failed_retries += u32::from(node.unreachable_until.is_some());
                    node.unreachable_until = until(1 << node.failed_retries.min(NODE_BACKOFF_DOUBLINGS));
                }
            }
            ShardError::Full(..) => self.nodes().entry(node).or_default().full_until = until(1),
            ShardError::Missing(..) | ShardError::Corrupt(..) | ShardError::Refused(..) => {}
        }
    }

    /// Cuts every backoff down to that of a first failure. A new operation calls this, since a node
    /// that was away throughout the last one may have returned long ago.
    pub fn reset_backoffs(&self) {
        for node in self.nodes().values_mut() {
            let doublings = std::mem::take(&mut node.failed_retries).min(NODE_BACKOFF_DOUBLINGS);
            let added = Duration::from_millis((NODE_BACKOFF_MS << doublings) - NODE_BACKOFF_MS);
            node.unreachable_until = node.unreachable_until.and_then(|until| until.checked_sub(added));
        }
    }

    /// Records a reply, which marks the node as reachable. A "full" mark only expires with time.
    pub fn record_reply(&self, node: NodeId) {
        let mut nodes = self.nodes();
        let node = nodes.entry(node).or_default();
        (node.unreachable_until, node.failed_retries, node.last_reply) = (None, 0, Some(Instant::now()));
    }

    /// Whether the node was reachable until recently. If so, it may only be busy or restarting.
    pub(crate) fn was_recently_reachable(&self, node: NodeId) -> bool {
        let last_reply = self.nodes().get(&node).and_then(|node| node.last_reply);
        last_reply.is_some_and(|at| at.elapsed() < Duration::from_millis(RETRY_BUDGET_MS))
    }

    /// Deprioritises a node whose read was hedged. At most half of `among` nodes are marked,
    /// because beyond that the local link is the likely cause.
    pub(crate) fn mark_slow(&self, node: NodeId, among: usize) {
        self.deprioritise(node, among, NODE_SLOW_MS);
    }

    /// Like [`Self::mark_slow`], but for longer, because the node has stopped sending altogether.
    pub(crate) fn mark_silent(&self, node: NodeId, among: usize) {
        self.deprioritise(node, among, NODE_SILENT_MS);
    }

    fn deprioritise(&self, node: NodeId, among: usize, for_ms: u64) {
        let mut nodes = self.nodes();
        let slow = nodes.values().filter(|marks| !has_expired(marks.slow_until)).count();
        if (slow + 1) * 2 <= among {
            let until = &mut nodes.entry(node).or_default().slow_until;
            *until = (*until).max(Some(Instant::now() + Duration::from_millis(for_ms)));
        }
    }

    /// Replaces the set of nodes that the cluster reports as slow. They are read last, and written
    /// to only when placement needs them.
    pub fn set_reported_slow(&self, slow: impl IntoIterator<Item = NodeId>) {
        let until = Some(Instant::now() + Duration::from_millis(NODE_SLOW_REPORTED_MS));
        let mut nodes = self.nodes();
        nodes.values_mut().for_each(|node| node.reported_slow_until = None);
        slow.into_iter().for_each(|node| nodes.entry(node).or_default().reported_slow_until = until);
    }

    /// The nodes that the cluster recently reported as slow.
    pub fn slow(&self) -> BTreeSet<NodeId> {
        let nodes = self.nodes();
        nodes.iter().filter(|(_, s)| !has_expired(s.reported_slow_until)).map(|(id, _)| *id).collect()
    }

    /// How far the node is deprioritised for reads.
    pub fn read_penalty(&self, node: NodeId) -> ReadPenalty {
        let is_reported = self.nodes().get(&node).is_some_and(|s| !has_expired(s.reported_slow_until));
        self.observed_penalty(node).max(if is_reported { ReadPenalty::Slow } else { ReadPenalty::None })
    }

    /// Like [`Self::read_penalty`], but without the cluster's reports.
    pub(crate) fn observed_penalty(&self, node: NodeId) -> ReadPenalty {
        match self.nodes().get(&node) {
            Some(s) if !has_expired(s.unreachable_until) => ReadPenalty::Unreachable,
            Some(s) if !has_expired(s.slow_until) => ReadPenalty::Slow,
            _ => ReadPenalty::None,
        }
    }

    /// Whether the node is neither slow nor unreachable.
    pub fn readable(&self, node: NodeId) -> bool {
        self.read_penalty(node) == ReadPenalty::None
    }

    /// Whether the node is neither unreachable nor full.
    pub fn writable(&self, node: NodeId) -> bool {
        self.nodes().get(&node).is_none_or(|s| has_expired(s.unreachable_until) && has_expired(s.full_until))
    }

    /// Records the size and duration of a completed read.
    pub(crate) fn record_read(&self, bytes: u64, time: Duration) {
        if bytes < THROUGHPUT_SAMPLE_BYTES_MIN {
            return;
        }
        let mut throughputs = self.throughputs();
        if throughputs.len() == THROUGHPUT_SAMPLES_KEPT {
            throughputs.pop_front();
        }
        throughputs.push_back(bytes / (time.as_millis() as u64).max(1));
    }

    pub(crate) fn has_measured_reads(&self) -> bool {
        !self.throughputs().is_empty()
    }

    pub(crate) fn record_speed(&self, node: NodeId, speed: ReadSpeed) {
        self.nodes().entry(node).or_default().read = Some((Instant::now(), speed));
    }

    /// The medians of the recent reads from all other nodes. Rates count only `since` a time, because they
    /// depend on how many reads share the line.
    pub(crate) fn speed_of_others(&self, node: NodeId, since: Instant) -> ReadSpeed {
        let mut reads = Vec::from_iter(
            self.nodes().iter().filter(|(id, _)| **id != node).filter_map(|(_, marks)| marks.read),
        );
        reads.retain(|(at, _)| at.elapsed() < Duration::from_millis(SHARD_STALL_MS));
        ReadSpeed {
            latency: median(reads.iter().filter_map(|(_, speed)| speed.latency).collect()),
            rate: median(
                reads.iter().filter(|(at, _)| *at >= since).filter_map(|(_, speed)| speed.rate).collect(),
            ),
        }
    }

    /// How long to wait before hedging a read with `hedge_bytes` of other reads: the time those
    /// would take. On a slow link all reads are slow, and hedging makes them slower.
    pub(crate) fn hedge_delay(&self, hedge_bytes: u64) -> Duration {
        let usual = median(self.throughputs().iter().copied().collect()).unwrap_or(HEDGE_BYTES_PER_MS_FIRST);
        Duration::from_millis(HEDGE_MS + hedge_bytes / usual.clamp(1, HEDGE_BYTES_PER_MS))
            + self.link.round_trip() * HEDGE_ROUND_TRIPS
    }

    /// How long a node may send nothing at all before its reads are hedged, whatever their size.
    pub(crate) fn silence_limit(&self) -> Duration {
        self.hedge_delay(THROUGHPUT_SAMPLE_BYTES_MIN) + Duration::from_millis(HEDGE_MS)
    }

    /// The estimate of the path to the cluster.
    pub fn link(&self) -> &Link {
        &self.link
    }

    /// Whether the node recently reported that it is full.
    pub(crate) fn is_full(&self, node: NodeId) -> bool {
        self.nodes().get(&node).is_some_and(|s| !has_expired(s.full_until))
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeMarks>> {
        self.nodes.lock().expect("lock poisoned")
    }

    fn throughputs(&self) -> MutexGuard<'_, VecDeque<u64>> {
        self.throughputs.lock().expect("lock poisoned")
    }
}

fn median<T: Ord + Copy>(mut values: Vec<T>) -> Option<T> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

fn has_expired(until: Option<Instant>) -> bool {
    until.is_none_or(|until| Instant::now() >= until)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ShardId, StripeId};

    #[test]
    fn only_failures_of_the_node_itself_are_remembered() {
        let health = NodeHealth::new();
        let node = NodeId(1);
        health.record_failure(
            node,
            &ShardError::Missing(node, ShardId { stripe: StripeId([0; 16]), index: 0 }),
        );
        health.record_failure(node, &ShardError::Refused(node, String::new()));
        assert!(health.readable(node) && health.writable(node));
        health.record_failure(node, &ShardError::Full(node, String::new()));
        assert!(health.readable(node) && !health.writable(node));
        health.record_failure(node, &ShardError::Unreachable(node, String::new()));
        assert!(!health.readable(node) && health.readable(NodeId(2)));
        health.record_reply(node);
        assert!(health.readable(node) && !health.writable(node));
    }

    #[tokio::test(start_paused = true)]
    async fn backoff_doubles_while_a_node_stays_unreachable() {
        let health = NodeHealth::new();
        let node = NodeId(1);
        let gone = ShardError::Unreachable(node, String::new());
        for doublings in [0, 1, 2, 3, 3] {
            assert!(health.readable(node));
            (0..5).for_each(|_| health.record_failure(node, &gone));
            tokio::time::sleep(Duration::from_millis((NODE_BACKOFF_MS << doublings) - 1)).await;
            assert!(!health.readable(node), "{doublings}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        health.record_reply(node);
        health.record_failure(node, &gone);
        tokio::time::sleep(Duration::from_millis(NODE_BACKOFF_MS)).await;
        assert!(health.readable(node), "it was back in between");
        health.record_failure(node, &gone);
        health.reset_backoffs();
        assert!(!health.writable(node));
        tokio::time::sleep(Duration::from_millis(NODE_BACKOFF_MS)).await;
        assert!(health.writable(node), "a new operation began");
    }

    #[tokio::test(start_paused = true)]
    async fn at_most_half_of_the_nodes_are_marked_slow_and_marks_expire() {
        let health = NodeHealth::new();
        let nodes = [1, 2, 3, 4, 5, 6].map(NodeId);
        health.mark_slow(nodes[0], 6);
        assert!(!health.readable(nodes[0]) && health.writable(nodes[0]));
        nodes.iter().for_each(|node| health.mark_slow(*node, 6));
        assert_eq!(nodes.iter().filter(|node| !health.readable(**node)).count(), 3);
        tokio::time::sleep(Duration::from_millis(NODE_SLOW_MS)).await;
        assert!(nodes.iter().all(|node| health.readable(*node)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_reported_as_slow_is_deprioritised_for_a_while() {
        let health = NodeHealth::new();
        let nodes = [1, 2].map(NodeId);
        health.set_reported_slow([nodes[0]]);
        assert!(!health.readable(nodes[0]) && health.writable(nodes[0]));
        assert!(health.readable(nodes[1]));
        health.record_reply(nodes[0]);
        assert!(!health.readable(nodes[0]), "a reply does not clear the report");
        assert_eq!(health.slow(), [nodes[0]].into());
        tokio::time::sleep(Duration::from_millis(NODE_SLOW_REPORTED_MS)).await;
        assert!(health.readable(nodes[0]) && health.slow().is_empty());
        health.set_reported_slow(nodes);
        health.set_reported_slow([nodes[1]]);
        assert_eq!(health.slow(), [nodes[1]].into(), "the latest report wins");
    }

    #[test]
    fn the_hedge_delay_follows_throughput() {
        let health = NodeHealth::new();
        let bytes = 8 << 20;
        let ms = || health.hedge_delay(bytes).as_millis() as u64 - HEDGE_MS;
        assert_eq!(ms(), bytes / HEDGE_BYTES_PER_MS_FIRST);
        health.record_read(THROUGHPUT_SAMPLE_BYTES_MIN - 1, Duration::from_secs(60));
        assert_eq!(ms(), bytes / HEDGE_BYTES_PER_MS_FIRST, "a small read says nothing");
        (0..THROUGHPUT_SAMPLES_KEPT).for_each(|_| health.record_read(bytes, Duration::from_millis(1_000)));
        assert!((1_000..1_010).contains(&ms()), "{}", ms());
        // One slow sample does not move the median, but a faster link does.
        health.record_read(bytes, Duration::from_secs(9));
        assert!((1_000..1_010).contains(&ms()), "{}", ms());
        (0..THROUGHPUT_SAMPLES_KEPT).for_each(|_| health.record_read(bytes, Duration::ZERO));
        assert_eq!(ms(), bytes / HEDGE_BYTES_PER_MS);
    }
}
