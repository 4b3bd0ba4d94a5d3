//! Uploads the shards of a stripe in parallel, and reassigns those whose node fails.
//!
//! It ends when every shard has a receipt or no candidate is left. The caller checks the result
//! with [`floor_holds`]. Shards left on abandoned nodes are not deleted here: each node sweeps its
//! own orphans.

pub mod layout;
mod narrow;

pub use narrow::{narrower_scheme, scheme_without};

use crate::catalogue::ShardRecord;
use crate::erasure::Scheme;
use crate::health::{NodeHealth, ReadPenalty};
use crate::id::{NodeId, StripeId};
use crate::limits::PUT_RETRY_MS;
use crate::mutant::{Mutant, mutant};
use crate::peer::{Receipt, ShardError, ShardIo, ShardPut};
use crate::placement::{Candidate, Level, assign, level_of};
use crate::transfer::Tracker;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The result of uploading a stripe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Scattered {
    /// By shard index: the hash, and the node that gave a receipt.
    pub shards: Vec<ShardRecord>,
    /// Which constraints the receipted shards keep; [`Level::Doubled`] too if a shard found no
    /// node.
    pub level: Level,
    /// Every call that failed, in the order of failing.
    pub failed: Vec<(NodeId, ShardError)>,
    /// Nodes that were full, in this call or shortly before.
    pub full: BTreeSet<NodeId>,
}

/// Whether at least k shards remain after the `floor_nodes` fullest of their nodes are lost.
pub fn floor_holds(shards: &[ShardRecord], scheme: Scheme, floor_nodes: u8) -> bool {
    shards_left(shards, floor_nodes) >= scheme.k() || mutant(Mutant::BelowFloor)
}

/// Shards that remain after the `worst` fullest of their nodes are lost.
pub fn shards_left(shards: &[ShardRecord], worst: u8) -> usize {
    let mut loads = BTreeMap::<NodeId, usize>::new();
    for node in shards.iter().filter_map(|shard| shard.node) {
        *loads.entry(node).or_default() += 1;
    }
    let mut loads: Vec<usize> = loads.into_values().collect();
    loads.sort_unstable_by(|a, b| b.cmp(a));
    loads.iter().skip(worst.into()).sum()
}

/// Stores all n shards of one stripe. `puts` are its shards in the order of their indexes, headers
/// and all; `per_node` is as for [`assign`].
///
/// # Panics
/// If `puts` are not shards 0 to n of one stripe: callers make them with one encode.
pub async fn scatter(
    io: &dyn ShardIo,
    health: &NodeHealth,
    per_node: usize,
    candidates: &[Candidate],
    puts: &[ShardPut],
) -> Scattered {
    let mut work = ScatterState::new(health, per_node, candidates, puts);
    let mut in_flight = FuturesUnordered::<BoxFuture<'_, PutResult>>::new();
    loop {
        for (index, node) in work.assign_open() {
            in_flight.push(Box::pin(put(io, puts[index].clone(), index, node, Duration::ZERO)));
        }
        let Some(outcome) = in_flight.next().await else { break };
        if let Some((index, node)) = work.record_result(outcome) {
            let pause = Duration::from_millis(PUT_RETRY_MS);
            in_flight.push(Box::pin(put(io, puts[index].clone(), index, node, pause)));
        }
    }
    if Tracker::current().is_remote() {
        health.link().note_remote_store();
    }
    work.finish()
}

struct PutResult {
    index: usize,
    node: NodeId,
    result: Result<Receipt, ShardError>,
}

async fn put(io: &dyn ShardIo, shard: ShardPut, index: usize, node: NodeId, pause: Duration) -> PutResult {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    let id = shard.header.id;
    let hash = shard.header.hash;
    let result = io.put(node, shard).await.and_then(|receipt| {
        let right = receipt == Receipt { node, shard: id, hash };
        right
            .then_some(receipt)
            .ok_or_else(|| ShardError::Corrupt(node, id, "its receipt is for something else".into()))
    });
    PutResult { index, node, result }
}

/// The state of one scatter. Its methods never wait.
struct ScatterState<'a> {
    health: &'a NodeHealth,
    puts: &'a [ShardPut],
    stripe: StripeId,
    scheme: Scheme,
    per_node: usize,
    candidates: &'a [Candidate],
    /// Candidates that failed lately or are slow: used only when the others cannot keep the stripe
    /// safe.
    reserve: BTreeSet<NodeId>,
    /// Nodes that failed in this call.
    out: BTreeSet<NodeId>,
    /// (node, shard) pairs that failed for a reason specific to the shard.
    bars: BTreeSet<(NodeId, u8)>,
    /// Nodes that have used their one retry.
    retried: BTreeSet<NodeId>,
    /// Retried nodes that have not replied since.
    suspects: BTreeSet<NodeId>,
    /// By shard: the node that holds it or is receiving it.
    assigned: Vec<Option<NodeId>>,
    receipted: Vec<bool>,
    failed: Vec<(NodeId, ShardError)>,
    full: BTreeSet<NodeId>,
}

impl<'a> ScatterState<'a> {
    fn new(
        health: &'a NodeHealth,
        per_node: usize,
        candidates: &'a [Candidate],
        puts: &'a [ShardPut],
    ) -> Self {
        let header = &puts.first().expect("a stripe has at least two shards").header;
        let stripe = header.id.stripe;
        let scheme = header.scheme;
        let in_order = puts.iter().enumerate().all(|(i, put)| usize::from(put.header.id.index) == i);
        assert!(in_order && puts.len() == scheme.n(), "the n shards of a stripe, in order");
        assert!(puts.iter().all(|put| put.header.id.stripe == stripe), "the shards of one stripe");
        let avoided = candidates.iter().map(|c| c.id).filter(|id| !health.writable(*id));
        let mut reserve: BTreeSet<NodeId> = avoided.collect();
        // Skip slow nodes only if the others can hold a fully redundant stripe. Waiting is better
        // than a repair.
        let slow = health.slow();
        if candidates.iter().any(|c| slow.contains(&c.id)) {
            let quick = candidates.iter().filter(|c| !reserve.contains(&c.id) && !slow.contains(&c.id));
            let quick = quick.cloned().collect::<Vec<_>>();
            let none = vec![None; puts.len()];
            if assign(stripe, scheme, per_node, &quick, &none, &|_, _| false).level == Level::Full {
                reserve.extend(slow);
            }
        }
        ScatterState {
            health,
            puts,
            stripe,
            scheme,
            per_node,
            candidates,
            reserve,
            out: BTreeSet::new(),
            bars: BTreeSet::new(),
            retried: BTreeSet::new(),
            suspects: BTreeSet::new(),
            assigned: vec![None; puts.len()],
            receipted: vec![false; puts.len()],
            failed: Vec::new(),
            full: candidates.iter().map(|c| c.id).filter(|id| health.is_full(*id)).collect(),
        }
    }

    /// Assigns a node to every unassigned shard, and returns the new assignments.
    fn assign_open(&mut self) -> Vec<(usize, NodeId)> {
        if self.assigned.iter().all(Option::is_some) {
            return Vec::new();
        }
        let mut usable = self.usable();
        // With fewer nodes than this, losing a single one could lose more than m shards.
        if usable.len() < self.scheme.n().div_ceil(self.scheme.m()) && !self.reserve.is_empty() {
            self.reserve.clear();
            usable = self.usable();
        }
        // Stored and in-flight shards keep their nodes. If such a node has since failed, the plan
        // may put the shard anywhere. A node under retry gets no new shards.
        let barred = |node: NodeId, index: u8| match self.assigned[usize::from(index)] {
            Some(holder) => holder != node && !self.out.contains(&holder),
            None => self.bars.contains(&(node, index)) || self.suspects.contains(&node),
        };
        let found = assign(self.stripe, self.scheme, self.per_node, &usable, &self.assigned, &barred);
        let open = (0..self.assigned.len()).filter(|index| self.assigned[*index].is_none());
        let new: Vec<(usize, NodeId)> = open.filter_map(|i| found.nodes[i].map(|node| (i, node))).collect();
        for (index, node) in &new {
            self.assigned[*index] = Some(*node);
        }
        new
    }

    fn usable(&self) -> Vec<Candidate> {
        let usable =
            self.candidates.iter().filter(|c| !self.out.contains(&c.id) && !self.reserve.contains(&c.id));
        usable.cloned().collect()
    }

    /// Records one result. Returns the upload to retry on the same node, if any.
    fn record_result(&mut self, outcome: PutResult) -> Option<(usize, NodeId)> {
        let PutResult { index, node, result } = outcome;
        let error = match result {
            Ok(_) => {
                self.health.record_reply(node);
                self.suspects.remove(&node);
                self.receipted[index] = true;
                return None;
            }
            Err(error) => error,
        };
        let known_dead =
            self.out.contains(&node) || self.health.read_penalty(node) == ReadPenalty::Unreachable;
        self.failed.push((node, error.clone()));
        if matches!(error, ShardError::Full(..)) {
            self.full.insert(node);
        }
        match &error {
            ShardError::Unreachable(..) if !known_dead && self.retried.insert(node) => {
                self.suspects.insert(node);
                return Some((index, node));
            }
            ShardError::Missing(..) | ShardError::Corrupt(..) => {
                self.bars.insert((node, index as u8));
            }
            ShardError::Unreachable(..) | ShardError::Full(..) | ShardError::Refused(..) => {
                self.out.insert(node);
            }
        }
        self.suspects.remove(&node);
        self.health.record_failure(node, &error);
        self.assigned[index] = None;
        None
    }

    fn finish(self) -> Scattered {
        let hashes = self.puts.iter().map(|put| put.header.hash);
        let assigned = self.assigned.iter().zip(&self.receipted).map(|(node, done)| node.filter(|_| *done));
        let shards: Vec<ShardRecord> =
            hashes.zip(assigned).map(|(hash, node)| ShardRecord { node, hash }).collect();
        let region = |id: NodeId| self.candidates.iter().find(|c| c.id == id).map(|c| &c.region);
        let level = if shards.iter().all(|shard| shard.node.is_some()) {
            level_of(self.scheme, shards.iter().filter_map(|shard| shard.node), region)
        } else {
            Level::Doubled
        };
        Scattered { shards, level, failed: self.failed, full: self.full }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gather::testing::{FakeIo, Fault, puts_of};
    use tokio::time::Instant;

    const PACK: &[u8] = &[7; 10_000];

    fn candidates(sizes: &[usize]) -> Vec<Candidate> {
        let places = sizes.iter().enumerate().flat_map(|(region, size)| std::iter::repeat_n(region, *size));
        let node = |(i, region): (usize, usize)| Candidate {
            id: NodeId(i as u64 + 1),
            region: format!("p/{region}").parse().unwrap(),
            capacity: 1 << 40,
        };
        places.enumerate().map(node).collect()
    }
    fn scheme() -> Scheme {
        Scheme::new(4, 2, 2).unwrap()
    }
    /// For a policy that names regions.
    async fn scatter(io: &FakeIo, health: &NodeHealth, all: &[Candidate], puts: &[ShardPut]) -> Scattered {
        super::scatter(io, health, scheme().m(), all, puts).await
    }
    /// Every recorded holder really holds the shard.
    fn check(io: &FakeIo, found: &Scattered, puts: &[ShardPut]) {
        for (shard, put) in found.shards.iter().zip(puts) {
            assert_eq!(shard.hash, put.header.hash);
            if let Some(node) = shard.node {
                assert_eq!(io.stored(node, put.header.id), Some(put.payload.clone()));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn all_is_well() {
        let io = FakeIo::new();
        let health = NodeHealth::new();
        let puts = puts_of(scheme(), PACK);
        let found = scatter(&io, &health, &candidates(&[2, 2, 2]), &puts).await;
        check(&io, &found, &puts);
        assert_eq!((found.level, found.failed.len()), (Level::Full, 0));
        assert!(found.shards.iter().all(|s| s.node.is_some()) && floor_holds(&found.shards, scheme(), 2));
        assert!(!floor_holds(&found.shards, scheme(), 3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_dead_node_is_replaced_and_then_avoided() {
        let io = FakeIo::new();
        let health = NodeHealth::new();
        let puts = puts_of(scheme(), PACK);
        io.set(NodeId(1), Fault::Unreachable);
        let found = scatter(&io, &health, &candidates(&[3, 3, 3]), &puts).await;
        let all = candidates(&[2, 2, 2]);
        check(&io, &found, &puts);
        assert_eq!(found.level, Level::Full);
        let second = scatter(&io, &health, &all, &puts).await;
        // Exactly one retry in all, if the first stripe met the node at all.
        let calls = io.calls(NodeId(1));
        let third = scatter(&io, &health, &all, &puts).await;
        assert_eq!(io.calls(NodeId(1)), calls);
        assert!(calls == 2, "{calls}");
        for found in [second, third] {
            check(&io, &found, &puts);
            assert_eq!(found.level, Level::Shared);
            assert!(floor_holds(&found.shards, scheme(), 1));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_node_is_passed_over_where_others_are_enough() {
        let health = NodeHealth::new();
        let puts = puts_of(scheme(), PACK);
        health.set_reported_slow([NodeId(1)]);
        for (sizes, asked) in [([3, 3, 3], 0), ([2, 2, 2], 1)] {
            let io = FakeIo::new();
            let found = scatter(&io, &health, &candidates(&sizes), &puts).await;
            check(&io, &found, &puts);
            assert_eq!((found.level, io.calls(NodeId(1))), (Level::Full, asked), "{sizes:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_region_leaves_two_shards_a_node() {
        let io = FakeIo::new();
        let health = NodeHealth::new();
        let puts = puts_of(scheme(), PACK);
        io.set(NodeId(5), Fault::Unreachable);
        io.set(NodeId(6), Fault::Unreachable);
        let found = scatter(&io, &health, &candidates(&[2, 2, 2]), &puts).await;
        check(&io, &found, &puts);
        assert_eq!((found.level, found.failed.len()), (Level::Doubled, 4));
        assert!(floor_holds(&found.shards, scheme(), 1) && !floor_holds(&found.shards, scheme(), 2));
    }

    /// One full disk must not put three shards of every pack in the largest region.
    #[tokio::test(start_paused = true)]
    async fn the_neighbour_of_a_full_node_takes_two() {
        let io = FakeIo::new();
        let health = NodeHealth::new();
        let puts = puts_of(scheme(), PACK);
        io.set(NodeId(7), Fault::Full);
        let found = scatter(&io, &health, &candidates(&[3, 2, 2]), &puts).await;
        check(&io, &found, &puts);
        assert_eq!((found.level, found.failed.len()), (Level::Shared, 1));
        assert_eq!(found.shards.iter().filter(|shard| shard.node == Some(NodeId(6))).count(), 2);
    }

    /// One full disk must not stop backups in a cluster with one node per region.
    #[tokio::test(start_paused = true)]
    async fn full_refusing_and_faulty_nodes_are_skipped() {
        for fault in [Fault::Full, Fault::Refuse, Fault::WrongReceipt, Fault::Corrupt] {
            let io = FakeIo::new();
            let health = NodeHealth::new();
            let puts = puts_of(scheme(), PACK);
            let all = candidates(&[3, 3, 3]);
            let drawn = ScatterState::new(&health, scheme().m(), &all, &puts).assign_open();
            let (_, bad) = drawn[0];
            io.set(bad, fault);
            let found = scatter(&io, &health, &all, &puts).await;
            check(&io, &found, &puts);
            assert_eq!((io.calls(bad), found.failed.len()), (1, 1), "{fault:?}");
            assert!(found.shards.iter().all(|s| s.node.is_some_and(|node| node != bad)), "{fault:?}");
            assert_eq!(found.level, Level::Full, "{fault:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn all_nodes_unreachable() {
        let io = FakeIo::new();
        let health = NodeHealth::new();
        let puts = puts_of(scheme(), PACK);
        let all = candidates(&[2, 2, 2]);
        all.iter().for_each(|c| io.set(c.id, Fault::Unreachable));
        let found = scatter(&io, &health, &all, &puts).await;
        assert!(found.shards.iter().all(|s| s.node.is_none()) && !floor_holds(&found.shards, scheme(), 0));
        assert_eq!(scatter(&io, &health, &[], &puts).await.level, Level::Doubled);
        // All nodes are now avoided, but they are tried because there is no alternative.
        all.iter().for_each(|c| io.clear(c.id));
        let start = Instant::now();
        let found = scatter(&io, &health, &all, &puts).await;
        assert_eq!((found.level, found.failed.len()), (Level::Full, 0));
        assert!(start.elapsed() < Duration::from_millis(PUT_RETRY_MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_on_its_second_try_gets_nothing_new() {
        let health = NodeHealth::new();
        let puts = puts_of(scheme(), PACK);
        let all = candidates(&[2, 2, 2]);
        let mut work = ScatterState::new(&health, scheme().m(), &all, &puts);
        let drawn = work.assign_open();
        let fails = |at: usize| {
            let (index, node) = drawn[at];
            PutResult { index, node, result: Err(ShardError::Unreachable(node, String::new())) }
        };
        for (at, first_try) in drawn.iter().enumerate().skip(1) {
            assert_eq!(work.record_result(fails(at)), Some(*first_try));
        }
        assert_eq!(work.record_result(fails(0)), Some(drawn[0]));
        assert_eq!(work.record_result(fails(0)), None);
        // The other five are under retry, so the shard waits until one replies.
        assert_eq!(work.assign_open(), []);
        let (index, node) = drawn[3];
        let receipt = Receipt { node, shard: puts[index].header.id, hash: puts[index].header.hash };
        assert_eq!(work.record_result(PutResult { index, node, result: Ok(receipt) }), None);
        assert_eq!(work.assign_open(), [(drawn[0].0, node)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_transient_failure_is_retried() {
        for slow in [None, Some(NodeId(3))] {
            let io = FakeIo::new();
            let health = NodeHealth::new();
            let puts = puts_of(scheme(), PACK);
            health.set_reported_slow(slow);
            io.set(NodeId(3), Fault::UnreachableOnce);
            let found = scatter(&io, &health, &candidates(&[2, 2, 2]), &puts).await;
            assert_eq!((found.level, found.failed.len()), (Level::Full, 1), "{slow:?}");
        }
    }
}
