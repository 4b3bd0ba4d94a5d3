//! Tests of gathering under every survivable and unsurvivable failure pattern.

use super::testing::{FakeIo, Fault, puts_of};
use super::*;
use crate::catalogue::ShardRecord;
use crate::erasure::Scheme;
use crate::id::{ShardHash, StripeId};
use crate::limits::{HEDGE_MS, NODE_SLOW_MS, RETRY_BUDGET_MS, SHARD_BLOCK_BYTES};
use crate::peer::ShardPut;
use std::time::Duration;
use tokio::time::Instant;

const REPO: RepoId = RepoId([2; 16]);

fn any(_: NodeId) -> u64 {
    0
}

/// A 4+2 stripe; shard i is on node i + 1.
struct Setup {
    io: FakeIo,
    health: NodeHealth,
    stripe: StripeRecord,
    pack: Vec<u8>,
    puts: Vec<ShardPut>,
}

fn setup(len: usize) -> Setup {
    let scheme = Scheme::new(4, 2, 2).unwrap();
    let pack: Vec<u8> = (0..len).map(|i| (i * 7 % 251) as u8).collect();
    let puts = puts_of(scheme, &pack);
    let io = FakeIo::new();
    for put in &puts {
        io.store(holder(put.header.id.index), put.header.id, put.payload.clone());
    }
    let shards =
        puts.iter().map(|p| ShardRecord { node: Some(holder(p.header.id.index)), hash: p.header.hash });
    let stripe = StripeRecord {
        id: puts[0].header.id.stripe,
        scheme,
        shard_len: puts[0].header.payload_len,
        generation: 0,
        shards: shards.collect(),
    };
    Setup { io, health: NodeHealth::new(), stripe, pack, puts }
}

fn holder(index: u8) -> NodeId {
    NodeId(u64::from(index) + 1)
}

impl Setup {
    async fn ranges(&self, ranges: &[PackRange]) -> Result<Gathered<Vec<Bytes>>, GatherError> {
        gather_ranges(&self.io, &self.stripe, REPO, self.pack.len() as u64, ranges, &any, &self.health).await
    }
    async fn pack(&self) -> Result<Gathered<Bytes>, GatherError> {
        let id = Some(PackId::of(&self.pack));
        gather_pack(&self.io, &self.stripe, REPO, self.pack.len() as u64, id, &any, &self.health).await
    }
    fn expect(&self, range: &PackRange) -> &[u8] {
        &self.pack[range.offset as usize..(range.offset + range.len) as usize]
    }
}

fn some_ranges() -> Vec<PackRange> {
    // Inside a shard, across two, overlapping, empty, across all, the last byte.
    let pairs = [(100, 50), (2_400, 300), (2_450, 10), (7, 0), (0, 9_999), (9_998, 1), (140, 20)];
    pairs.into_iter().map(|(offset, len)| PackRange { offset, len }).collect()
}

#[tokio::test(start_paused = true)]
async fn a_healthy_range_reads_its_own_bytes_and_no_more() {
    let s = setup(10_000);
    let found = s.ranges(&[PackRange { offset: 3_000, len: 100 }]).await.unwrap();
    assert_eq!(found.bytes[0], s.pack[3_000..3_100]);
    assert_eq!((s.io.bytes_read(), found.bad.len()), (100, 0));
    s.io.set(holder(1), Fault::Missing);
    let found = s.ranges(&[PackRange { offset: 3_000, len: 100 }]).await.unwrap();
    assert_eq!(found.bytes[0], s.pack[3_000..3_100]);
    // Decoding reads the same hundred bytes of four others.
    assert_eq!((s.io.bytes_read(), found.bad.len()), (400, 1));
}

/// Shards 1 and 2 are expensive. A whole pack is decoded from the others, but a small range is read
/// directly, because decoding it needs four reads.
#[tokio::test(start_paused = true)]
async fn expensive_shards_are_decoded_when_that_is_cheaper() {
    let s = setup(10_000);
    let expensive = [holder(1), holder(2)];
    let read = async |range: PackRange, price: u64| {
        let prefer = move |node: NodeId| if expensive.contains(&node) { price } else { 10 };
        let before = expensive.map(|node| s.io.calls(node));
        let found =
            gather_ranges(&s.io, &s.stripe, REPO, 10_000, &[range], &prefer, &s.health).await.unwrap();
        assert_eq!(&found.bytes[0][..], s.expect(&range));
        expensive.map(|node| s.io.calls(node)) != before
    };
    let whole = PackRange { offset: 0, len: 10_000 };
    let little = PackRange { offset: 3_000, len: 100 };
    assert!(!read(whole, 11).await, "four cheap ones give all of it");
    assert!(read(whole, 10).await, "among equals the data shards");
    assert!(read(little, 40).await, "as much from each of four costs no less");
    assert!(!read(little, 41).await);
    s.io.set(holder(0), Fault::Missing);
    assert!(read(whole, 90).await, "expensive shards are the fallback");
}

#[tokio::test(start_paused = true)]
async fn every_pattern_of_failures_up_to_m_is_survived_and_none_beyond() {
    for fault in [Fault::Missing, Fault::Corrupt, Fault::Unreachable, Fault::Refuse, Fault::ShortRead] {
        for pattern in 0u32..64 {
            let s = setup(9_999);
            let hit: Vec<u8> = (0..6).filter(|i| pattern >> i & 1 == 1).collect();
            hit.iter().for_each(|i| s.io.set(holder(*i), fault));
            let ranges = s.ranges(&some_ranges()).await;
            let pack = s.pack().await;
            if hit.len() > 2 {
                assert!(
                    matches!(&ranges, Err(GatherError::Unreadable { need: 4, .. })),
                    "{fault:?} {pattern:b}"
                );
                let Err(GatherError::Unreadable { have, why, .. }) = pack else {
                    panic!("{fault:?} {pattern:b}")
                };
                assert_eq!((have, why.len()), (6 - hit.len(), hit.len()), "{fault:?} {pattern:b}");
                continue;
            }
            let found = ranges.unwrap();
            for (range, bytes) in some_ranges().iter().zip(&found.bytes) {
                assert_eq!(&bytes[..], s.expect(range), "{fault:?} {pattern:b}");
            }
            assert!(found.bad.iter().all(|(i, node, _)| hit.contains(i) && *node == holder(*i)));
            assert!(hit.iter().filter(|i| **i < 4).all(|i| found.bad.iter().any(|(bad, ..)| bad == i)));
            assert_eq!(pack.unwrap().bytes, s.pack, "{fault:?} {pattern:b}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_shard_can_be_rebuilt_without_its_holder() {
    for want in 0..6u8 {
        for other in 0..6u8 {
            let mut s = setup(100_000);
            s.io.set(holder(other), Fault::Missing);
            s.stripe.shards[usize::from(want)].node = None;
            let found = gather_shard(&s.io, &s.stripe, REPO, want, &any, &s.health).await.unwrap();
            assert_eq!(found.bytes, s.puts[usize::from(want)].payload);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_whole_pack_with_two_shards_lost_reads_k_shards_only() {
    let s = setup(10_000);
    s.io.set(holder(0), Fault::Missing);
    s.io.set(holder(2), Fault::Missing);
    assert_eq!(s.pack().await.unwrap().bytes, s.pack);
    // The last shard of the pack lacks its padding, which decoding needs too.
    assert_eq!(s.io.bytes_read(), 4 * s.stripe.shard_len);
}

#[tokio::test(start_paused = true)]
async fn a_pack_comes_from_the_cheapest_k() {
    let s = setup(10_000);
    let expensive_data = |node: NodeId| if node.0 <= 2 { 100 } else { 1 };
    let len = s.pack.len() as u64;
    let found = gather_pack(&s.io, &s.stripe, REPO, len, None, &expensive_data, &s.health).await.unwrap();
    assert_eq!(found.bytes, s.pack);
    assert_eq!((s.io.calls(NodeId(1)), s.io.calls(NodeId(2))), (0, 0));
    // If a cheap shard fails, an expensive one replaces it.
    s.io.set(NodeId(5), Fault::Corrupt);
    let found = gather_pack(&s.io, &s.stripe, REPO, len, None, &expensive_data, &s.health).await.unwrap();
    assert_eq!(found.bytes, s.pack);
    assert_eq!(s.io.calls(NodeId(1)) + s.io.calls(NodeId(2)), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_shard_is_hedged_and_a_slow_helper_too() {
    let s = setup(10_000);
    s.io.set(holder(0), Fault::Slow(Duration::from_secs(60)));
    let start = Instant::now();
    let found = s.ranges(&[PackRange { offset: 10, len: 10 }]).await.unwrap();
    assert_eq!((&found.bytes[0][..], found.bad.len()), (&s.pack[10..20], 0));
    s.io.set(holder(1), Fault::Slow(Duration::from_secs(60)));
    let found = s.ranges(&[PackRange { offset: 10, len: 10 }]).await.unwrap();
    assert_eq!(found.bytes[0], s.pack[10..20]);
    assert!(start.elapsed() < Duration::from_millis(5 * HEDGE_MS), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_slow_link_causes_no_hedging() {
    let s = setup(8 << 20);
    let range = [PackRange { offset: 0, len: 2 << 20 }];
    let calls = || (0..6).map(|i| s.io.calls(holder(i))).collect::<Vec<_>>();
    // Slower than a data centre link, but no slower than earlier reads.
    (0..6).for_each(|i| s.io.set(holder(i), Fault::Slow(Duration::from_millis(2 * HEDGE_MS))));
    (0..4).for_each(|_| s.health.record_read(2 << 20, Duration::from_millis(HEDGE_MS)));
    assert_eq!(s.ranges(&range).await.unwrap().bytes[0], s.pack[..2 << 20]);
    assert_eq!(calls(), [1, 0, 0, 0, 0, 0]);
    // A read slower than all the others together is still hedged.
    s.io.set(holder(0), Fault::Slow(Duration::from_secs(60)));
    let start = Instant::now();
    assert_eq!(s.ranges(&range).await.unwrap().bytes[0], s.pack[..2 << 20]);
    assert_eq!(calls(), [2, 1, 1, 1, 1, 0]);
    assert!(start.elapsed() < Duration::from_secs(10), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_paid_store_replaces_a_stalled_free_one_but_not_a_busy_one() {
    for (is_reported, delay, paid_reads) in [(true, 0, 0), (false, 5, 0), (false, 60, 1)] {
        let s = setup(10_000);
        s.health.set_reported_slow(is_reported.then_some(holder(2)));
        s.io.set(holder(2), Fault::Slow(Duration::from_secs(delay)));
        let price = |node| if node <= holder(1) { 90_000 } else { 1 };
        let whole = [PackRange { offset: 0, len: 10_000 }];
        let read = gather_ranges(&s.io, &s.stripe, REPO, 10_000, &whole, &price, &s.health).await;
        assert_eq!(read.unwrap().bytes[0], s.pack);
        assert_eq!(s.io.calls(holder(0)) + s.io.calls(holder(1)), paid_reads, "{is_reported}, {delay} s");
    }
}

/// The hedge delay of a large read is many seconds, during which the link would be idle.
#[tokio::test(start_paused = true)]
async fn a_silent_node_is_hedged_early_and_then_avoided() {
    let s = setup(8 << 20);
    let whole = [PackRange { offset: 0, len: 8 << 20 }];
    s.io.set(holder(0), Fault::Cut);
    let start = Instant::now();
    let limit = s.health.silence_limit();
    // On a fast link the ordinary hedge would come first.
    (1..4).for_each(|index| s.io.set(holder(index), Fault::Slow(limit + Duration::from_millis(100))));
    assert_eq!(s.ranges(&whole).await.unwrap().bytes[0], s.pack);
    assert!(start.elapsed() < limit + Duration::from_millis(HEDGE_MS), "{:?}", start.elapsed());
    tokio::time::sleep(Duration::from_millis(2 * NODE_SLOW_MS)).await;
    s.ranges(&whole).await.unwrap();
    assert_eq!(s.io.calls(holder(0)), 1);
}

/// A restore reads packs in sequence. A slow node must delay only the first.
#[tokio::test(start_paused = true)]
async fn a_slow_node_costs_one_wait_and_not_one_for_each_pack() {
    let s = setup(10_000);
    let range = [PackRange { offset: 10, len: 10 }];
    s.io.set(holder(0), Fault::Slow(Duration::from_secs(3)));
    let waited = async || {
        let start = Instant::now();
        assert_eq!(s.ranges(&range).await.unwrap().bytes[0], s.pack[10..20]);
        start.elapsed().as_millis() as u64
    };
    assert!(waited().await >= HEDGE_MS);
    for _ in 0..5 {
        assert_eq!(waited().await, 0);
    }
    tokio::time::sleep(Duration::from_millis(NODE_SLOW_MS)).await;
    assert!(waited().await >= HEDGE_MS, "it is given another chance now and then");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_trickles_is_overtaken_by_its_siblings_and_then_avoided() {
    let s = setup(8 << 20);
    let whole = [PackRange { offset: 0, len: 8 << 20 }];
    (1..6).for_each(|i| s.io.set(holder(i), Fault::Trickle(Duration::from_secs(1))));
    s.io.set(holder(0), Fault::Trickle(Duration::from_secs(50)));
    let start = Instant::now();
    for _ in 0..20 {
        assert_eq!(s.ranges(&whole).await.unwrap().bytes[0], s.pack);
    }
    assert!(start.elapsed() < Duration::from_secs(25) && s.io.calls(holder(0)) == 1, "{:?}", start.elapsed());
}

/// During a region outage, a slow read must not be hedged when too few shards remain to decode.
#[tokio::test(start_paused = true)]
async fn an_indispensable_slow_node_is_waited_for() {
    let s = setup(10_000);
    for index in [4, 5] {
        s.io.set(holder(index), Fault::Unreachable);
        s.health.record_failure(holder(index), &ShardError::Unreachable(holder(index), String::new()));
    }
    s.io.set(holder(0), Fault::Slow(Duration::from_secs(3)));
    for _ in 0..2 {
        assert_eq!(s.ranges(&[PackRange { offset: 0, len: 100 }]).await.unwrap().bytes[0], s.pack[..100]);
    }
    assert_eq!((s.io.bytes_read(), s.io.calls(holder(1))), (200, 0));
}

/// During a region outage, a node restart must not make restores lose files.
#[tokio::test(start_paused = true)]
async fn a_recently_reachable_node_is_waited_for() {
    let s = setup(10_000);
    let whole = [PackRange { offset: 0, len: 10_000 }];
    s.ranges(&whole).await.unwrap();
    // A dump into a slow pipe is idle for a long time.
    tokio::time::sleep(Duration::from_secs(3_600)).await;
    s.io.set(holder(4), Fault::Missing);
    s.io.set(holder(5), Fault::Missing);
    s.io.set(holder(0), Fault::Unreachable);
    s.io.bytes_read();
    let starts_again = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        s.io.clear(holder(0));
    };
    let (found, ()) = tokio::join!(s.ranges(&whole), starts_again);
    assert_eq!(found.unwrap().bytes[0], s.pack);
    assert!(s.io.bytes_read() <= 4 * s.stripe.shard_len, "nothing is read twice meanwhile");

    // A node that stays down is waited for only once, and data on other nodes is still returned.
    s.io.set(holder(0), Fault::Unreachable);
    for most in [RETRY_BUDGET_MS + 2_000, 0] {
        let start = Instant::now();
        let halves = [PackRange { offset: 0, len: 5_000 }, PackRange { offset: 5_000, len: 5_000 }];
        let Err(GatherError::Unreadable { there, .. }) = s.ranges(&halves).await else {
            panic!("three are gone")
        };
        assert_eq!((there[0].len(), &there[1][..]), (0, &s.pack[5_000..]));
        assert!(start.elapsed() <= Duration::from_millis(most), "{:?}", start.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn slow_is_better_than_nothing() {
    let s = setup(10_000);
    (0..6).for_each(|i| s.io.set(holder(i), Fault::Slow(Duration::from_millis(2 * HEDGE_MS))));
    assert_eq!(s.pack().await.unwrap().bytes, s.pack);
    s.io.set(holder(1), Fault::Missing);
    s.io.set(holder(4), Fault::Missing);
    assert_eq!(s.pack().await.unwrap().bytes, s.pack);
}

#[tokio::test(start_paused = true)]
async fn an_avoided_node_is_not_asked_unless_needed() {
    let s = setup(10_000);
    s.health.record_failure(holder(0), &ShardError::Unreachable(holder(0), String::new()));
    let range = [PackRange { offset: 0, len: 10 }];
    assert_eq!(s.ranges(&range).await.unwrap().bytes[0], s.pack[..10]);
    assert_eq!(s.io.calls(holder(0)), 0);
    s.io.set(holder(4), Fault::Missing);
    s.io.set(holder(5), Fault::Missing);
    assert_eq!(s.ranges(&range).await.unwrap().bytes[0], s.pack[..10]);
    assert_eq!(s.io.calls(holder(0)), 1);
}

/// During a region outage, a slow node must be tried before the unreachable ones.
#[tokio::test(start_paused = true)]
async fn slow_nodes_are_tried_before_unreachable_ones() {
    let s = setup(10_000);
    for index in [0, 1] {
        s.health.record_failure(holder(index), &ShardError::Unreachable(holder(index), String::new()));
    }
    s.health.set_reported_slow([holder(5)]);
    let range = [PackRange { offset: 0, len: 10 }];
    assert_eq!(s.ranges(&range).await.unwrap().bytes[0], s.pack[..10]);
    assert_eq!([0, 1, 5].map(|index| s.io.calls(holder(index))), [0, 0, 1]);
    // With no alternative left, both unreachable nodes are tried in parallel.
    s.io.set(holder(5), Fault::Slow(Duration::from_secs(3_600)));
    s.io.set(holder(0), Fault::Unreachable);
    s.health.set_reported_slow([]);
    s.health.record_failure(holder(5), &ShardError::Unreachable(holder(5), String::new()));
    assert_eq!(s.ranges(&range).await.unwrap().bytes[0], s.pack[..10]);
    assert_eq!([0, 1].map(|index| s.io.calls(holder(index))), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_transient_failure_of_an_indispensable_node_is_retried() {
    let s = setup(10_000);
    s.io.set(holder(4), Fault::Missing);
    s.io.set(holder(5), Fault::Missing);
    s.io.set(holder(2), Fault::UnreachableOnce);
    assert_eq!(s.pack().await.unwrap().bytes, s.pack);
}

#[tokio::test(start_paused = true)]
async fn wrong_records_are_named_and_never_panic() {
    let mut s = setup(10_000);
    s.stripe.shards[5].hash = ShardHash([0; 32]);
    let wrong = gather_shard(&s.io, &s.stripe, REPO, 5, &any, &s.health).await;
    assert!(matches!(wrong, Err(GatherError::WrongShard(id)) if id.index == 5));
    let len = s.pack.len() as u64;
    let other = PackId([0; 32]);
    let wrong = gather_pack(&s.io, &s.stripe, REPO, len, Some(other), &any, &s.health).await;
    assert_eq!(wrong, Err(GatherError::WrongPack(other)));
    let nowhere = gather_shard(&s.io, &s.stripe, REPO, 6, &any, &s.health).await;
    assert!(matches!(nowhere, Err(GatherError::Record(..))));
    for (offset, n) in [(9_999, 2), (10_001, 0), (u64::MAX, 2), (2, u64::MAX)] {
        assert!(matches!(s.ranges(&[PackRange { offset, len: n }]).await, Err(GatherError::Range(..))));
    }
    let long = gather_pack(&s.io, &s.stripe, REPO, u64::MAX, None, &any, &s.health).await;
    assert!(matches!(long, Err(GatherError::Record(..))));
    s.stripe.shards.pop();
    assert!(matches!(s.pack().await, Err(GatherError::Record(..))));
    s.stripe = StripeRecord { id: StripeId([0; 16]), shard_len: 0, ..setup(64).stripe };
    assert!(matches!(s.pack().await, Err(GatherError::Record(..))));
}

#[tokio::test(start_paused = true)]
async fn no_range_or_an_empty_one_gives_no_bytes() {
    let s = setup(100);
    assert!(s.ranges(&[]).await.unwrap().bytes.is_empty());
    assert_eq!(s.ranges(&[PackRange { offset: 100, len: 0 }]).await.unwrap().bytes, [Bytes::new()]);
}

#[tokio::test(start_paused = true)]
async fn shards_that_are_each_bad_in_another_block_give_the_pack_and_every_shard() {
    let s = setup(11 * SHARD_BLOCK_BYTES);
    (0..6).for_each(|index| s.io.set(holder(index), Fault::BadBlocks(1 << (index % 3))));
    let found = s.pack().await.unwrap();
    assert!(found.bytes == s.pack && found.bad.len() == 6);
    for (want, put) in (0..).zip(&s.puts) {
        let found = gather_shard(&s.io, &s.stripe, REPO, want, &any, &s.health).await.unwrap();
        assert!(found.bytes == put.payload, "shard {want}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_block_is_lost_only_if_it_is_bad_in_its_own_shard_and_in_m_others() {
    let s = setup(12 * SHARD_BLOCK_BYTES);
    let len = SHARD_BLOCK_BYTES as u64;
    let blocks: Vec<_> = (0..12).map(|no| PackRange { offset: no * len + 1, len: len - 2 }).collect();
    for seed in 0..40 {
        let bad = [0, 1, 2, 3, 4, 5].map(|index| crate::host::task::splitmix(seed, index) as u8 & 7);
        for (index, bad) in (0..).zip(bad) {
            s.io.set(holder(index), if bad == 7 { Fault::Missing } else { Fault::BadBlocks(bad) });
        }
        let found = match s.ranges(&blocks).await {
            Ok(found) => found.bytes,
            Err(GatherError::Unreadable { there, .. }) => there,
            Err(error) => panic!("{error}"),
        };
        for (no, block) in blocks.iter().enumerate() {
            let is_bad = |mask: &u8| mask >> (no % 3) & 1 == 1;
            let is_lost = is_bad(&bad[no / 3]) && bad.into_iter().filter(is_bad).count() > 2;
            assert!(found[no] == if is_lost { &[][..] } else { s.expect(block) }, "block {no} of {bad:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_is_hedged_but_a_slow_line_is_not() {
    for (slow_nodes, hedges) in [(1, 1), (6, 0)] {
        let s = setup(4 << 20);
        (0..slow_nodes).for_each(|index| s.io.set(holder(index), Fault::Trickle(Duration::from_secs(60))));
        s.pack().await.unwrap();
        assert_eq!(s.io.calls(holder(4)) + s.io.calls(holder(5)), hedges);
    }
}
