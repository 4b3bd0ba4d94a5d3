//! Recent node failures and read throughput, shared by all shard I/O in one process.
//!
//! With it, a dead node costs one timeout instead of one per pack. The data is advisory: an avoided
//! node is still used when there is no alternative.

use crate::id::NodeId;
use crate::limits::{
    HEDGE_BYTES_PER_MS, HEDGE_BYTES_PER_MS_FIRST, HEDGE_MS, NODE_SHUN_DOUBLINGS, NODE_SHUN_MS, NODE_SLOW_MS,
    NODE_SLOW_TOLD_MS, PACE_BYTES_MIN, PACES_KEPT, RETRY_BUDGET_MS,
};
use crate::peer::ShardError;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// Tracks recent node failures and read throughput.
#[derive(Default)]
pub struct NodeHealth {
    nodes: Mutex<BTreeMap<NodeId, Shunned>>,
    /// Bytes per millisecond of recent reads, over all nodes, because they share the local link.
    paces: Mutex<VecDeque<u64>>,
}

/// How far a node is deprioritised for reads. Greater values are tried later.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Doubt {
    /// The node is healthy.
    None,
    /// The node is slow.
    Slow,
    /// The node did not respond.
    Unreachable,
}

#[derive(Clone, Copy, Default)]
struct Shunned {
    unreachable_until: Option<Instant>,
    /// Consecutive failed retries, the exponent of the backoff.
    relapses: u32,
    full_until: Option<Instant>,
    slow_until: Option<Instant>,
    /// Set when the cluster reports the node as slow.
    told_slow_until: Option<Instant>,
    /// Time of the last reply, or of the first failure after it.
    answered: Option<Instant>,
}

impl NodeHealth {
    /// Creates a tracker in which all nodes are healthy.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a failed call, unless the error concerns only one shard.
    pub fn note(&self, node: NodeId, error: &ShardError) {
        let until = |times| Some(Instant::now() + Duration::from_millis(NODE_SHUN_MS * times));
        match error {
            ShardError::Unreachable(..) => {
                let mut nodes = self.nodes();
                let node = nodes.entry(node).or_default();
                // The node may have been idle for hours, so count from its first failure.
                if node.unreachable_until.is_none() {
                    node.answered = node.answered.map(|_| Instant::now());
                }
                // Concurrent calls fail together and count as one failure.
                if over(node.unreachable_until) {
                    node.relapses += u32::from(node.unreachable_until.is_some());
                    node.unreachable_until = until(1 << node.relapses.min(NODE_SHUN_DOUBLINGS));
                }
            }
            ShardError::Full(..) => self.nodes().entry(node).or_default().full_until = until(1),
            ShardError::Missing(..) | ShardError::Corrupt(..) | ShardError::Refused(..) => {}
        }
    }

    /// Records a reply, which marks the node as reachable. A "full" mark only expires with time.
    pub fn answered(&self, node: NodeId) {
        let mut nodes = self.nodes();
        let node = nodes.entry(node).or_default();
        (node.unreachable_until, node.relapses, node.answered) = (None, 0, Some(Instant::now()));
    }

    /// Whether the node was reachable until recently. If so, it may only be busy or restarting.
    pub fn answered_lately(&self, node: NodeId) -> bool {
        let answered = self.nodes().get(&node).and_then(|node| node.answered);
        answered.is_some_and(|at| at.elapsed() < Duration::from_millis(RETRY_BUDGET_MS))
    }

    /// Deprioritises a node whose read was hedged. At most half of `among` nodes are marked,
    /// because beyond that the local link is the likely cause.
    pub fn lags(&self, node: NodeId, among: usize) {
        let mut nodes = self.nodes();
        let slow = nodes.values().filter(|shunned| !over(shunned.slow_until)).count();
        if (slow + 1) * 2 <= among {
            let until = Instant::now() + Duration::from_millis(NODE_SLOW_MS);
            nodes.entry(node).or_default().slow_until = Some(until);
        }
    }

    /// Replaces the set of nodes that the cluster reports as slow. They are read last, and written
    /// to only when placement needs them.
    pub fn told_slow(&self, slow: impl IntoIterator<Item = NodeId>) {
        let until = Some(Instant::now() + Duration::from_millis(NODE_SLOW_TOLD_MS));
        let mut nodes = self.nodes();
        nodes.values_mut().for_each(|node| node.told_slow_until = None);
        slow.into_iter().for_each(|node| nodes.entry(node).or_default().told_slow_until = until);
    }

    /// The nodes that the cluster recently reported as slow.
    pub fn slow(&self) -> BTreeSet<NodeId> {
        let nodes = self.nodes();
        nodes.iter().filter(|(_, s)| !over(s.told_slow_until)).map(|(id, _)| *id).collect()
    }

    /// How far the node is deprioritised for reads.
    pub fn doubt(&self, node: NodeId) -> Doubt {
        match self.nodes().get(&node) {
            Some(s) if !over(s.unreachable_until) => Doubt::Unreachable,
            Some(s) if !over(s.slow_until) || !over(s.told_slow_until) => Doubt::Slow,
            _ => Doubt::None,
        }
    }

    /// Whether the node is neither slow nor unreachable.
    pub fn readable(&self, node: NodeId) -> bool {
        self.doubt(node) == Doubt::None
    }

    /// Whether the node is neither unreachable nor full.
    pub fn writable(&self, node: NodeId) -> bool {
        self.nodes().get(&node).is_none_or(|s| over(s.unreachable_until) && over(s.full_until))
    }

    /// Records the size and duration of a completed read.
    pub fn took(&self, bytes: u64, time: Duration) {
        if bytes < PACE_BYTES_MIN {
            return;
        }
        let mut paces = self.paces();
        if paces.len() == PACES_KEPT {
            paces.pop_front();
        }
        paces.push_back(bytes / (time.as_millis() as u64).max(1));
    }

    /// How long to wait before hedging a read with `hedge_bytes` of other reads: the time those
    /// would take. On a slow link all reads are slow, and hedging makes them slower.
    pub fn patience(&self, instead: u64) -> Duration {
        let mut paces: Vec<u64> = self.paces().iter().copied().collect();
        paces.sort_unstable();
        let usual = paces.get(paces.len() / 2).copied().unwrap_or(HEDGE_BYTES_PER_MS_FIRST);
        Duration::from_millis(HEDGE_MS + instead / usual.clamp(1, HEDGE_BYTES_PER_MS))
    }

    /// Whether the node recently reported that it is full.
    pub fn is_full(&self, node: NodeId) -> bool {
        self.nodes().get(&node).is_some_and(|s| !over(s.full_until))
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Shunned>> {
        self.nodes.lock().expect("lock poisoned")
    }

    fn paces(&self) -> MutexGuard<'_, VecDeque<u64>> {
        self.paces.lock().expect("lock poisoned")
    }
}

fn over(until: Option<Instant>) -> bool {
    until.is_none_or(|until| Instant::now() >= until)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ShardId, StripeId};

    #[test]
    fn only_failures_of_the_node_itself_are_remembered() {
        let (health, node) = (NodeHealth::new(), NodeId(1));
        health.note(node, &ShardError::Missing(node, ShardId { stripe: StripeId([0; 16]), index: 0 }));
        health.note(node, &ShardError::Refused(node, String::new()));
        assert!(health.readable(node) && health.writable(node));
        health.note(node, &ShardError::Full(node, String::new()));
        assert!(health.readable(node) && !health.writable(node));
        health.note(node, &ShardError::Unreachable(node, String::new()));
        assert!(!health.readable(node) && health.readable(NodeId(2)));
        health.answered(node);
        assert!(health.readable(node) && !health.writable(node));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_stays_away_is_shunned_for_longer_each_time() {
        let (health, node) = (NodeHealth::new(), NodeId(1));
        let gone = ShardError::Unreachable(node, String::new());
        for doublings in [0, 1, 2, 3, 3] {
            assert!(health.readable(node));
            (0..5).for_each(|_| health.note(node, &gone));
            tokio::time::sleep(Duration::from_millis((NODE_SHUN_MS << doublings) - 1)).await;
            assert!(!health.readable(node), "{doublings}");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        health.answered(node);
        health.note(node, &gone);
        tokio::time::sleep(Duration::from_millis(NODE_SHUN_MS)).await;
        assert!(health.readable(node), "it was back in between");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_is_shunned_for_a_while_and_a_slow_line_is_not_its_fault() {
        let (health, nodes) = (NodeHealth::new(), [1, 2, 3, 4, 5, 6].map(NodeId));
        health.lags(nodes[0], 6);
        assert!(!health.readable(nodes[0]) && health.writable(nodes[0]));
        nodes.iter().for_each(|node| health.lags(*node, 6));
        assert_eq!(nodes.iter().filter(|node| !health.readable(**node)).count(), 3);
        tokio::time::sleep(Duration::from_millis(NODE_SLOW_MS)).await;
        assert!(nodes.iter().all(|node| health.readable(*node)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_the_cluster_calls_slow_is_spared_for_a_while() {
        let (health, nodes) = (NodeHealth::new(), [1, 2].map(NodeId));
        health.told_slow([nodes[0]]);
        assert!(!health.readable(nodes[0]) && health.writable(nodes[0]));
        assert!(health.readable(nodes[1]));
        health.answered(nodes[0]);
        assert!(!health.readable(nodes[0]), "a reply does not clear the report");
        assert_eq!(health.slow(), [nodes[0]].into());
        tokio::time::sleep(Duration::from_millis(NODE_SLOW_TOLD_MS)).await;
        assert!(health.readable(nodes[0]) && health.slow().is_empty());
        health.told_slow(nodes);
        health.told_slow([nodes[1]]);
        assert_eq!(health.slow(), [nodes[1]].into(), "the latest report wins");
    }

    #[test]
    fn patience_follows_what_the_line_carries() {
        let (health, bytes) = (NodeHealth::new(), 8 << 20);
        let ms = || health.patience(bytes).as_millis() as u64 - HEDGE_MS;
        assert_eq!(ms(), bytes / HEDGE_BYTES_PER_MS_FIRST);
        health.took(PACE_BYTES_MIN - 1, Duration::from_secs(60));
        assert_eq!(ms(), bytes / HEDGE_BYTES_PER_MS_FIRST, "a small read says nothing");
        (0..PACES_KEPT).for_each(|_| health.took(bytes, Duration::from_millis(1_000)));
        assert!((1_000..1_010).contains(&ms()), "{}", ms());
        // One slow sample does not move the median, but a faster link does.
        health.took(bytes, Duration::from_secs(9));
        assert!((1_000..1_010).contains(&ms()), "{}", ms());
        (0..PACES_KEPT).for_each(|_| health.took(bytes, Duration::ZERO));
        assert_eq!(ms(), bytes / HEDGE_BYTES_PER_MS);
    }
}
