//! The state of one gather: which shard ranges are received or in flight, and what to request next.
//!
//! The loop computes the missing ranges, requests them, and handles one event. Decisions never
//! wait. When whole reads cannot finish the job, corrupt shards are read block by block, so that
//! only their bad blocks are erasures.

use super::extents::{Extents, merge, split_at_blocks, subtract};
use super::hedge::{Lag, Siblings, Watch};
use super::{GatherError, Prefer};
use crate::catalogue::StripeRecord;
use crate::erasure::Codec;
use crate::health::{NodeHealth, ReadPenalty};
use crate::id::{NodeId, RepoId};
use crate::limits::{
    HEDGE_PAID_MS, PRICE_STEP_MICROS, SALVAGE_READS_IN_FLIGHT, SHARD_BLOCK_BYTES, SHARD_RANGES_MAX,
};
use crate::peer::{ShardError, ShardIo};
use crate::shard::{ShardRange, block_span};
use crate::waits::Wait;
use bytes::Bytes;
use futures_util::future::{AbortHandle, Abortable, BoxFuture, abortable};
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Ranges by shard index.
type Wanted = BTreeMap<u8, Vec<ShardRange>>;

/// Immediate retries of an unreachable node when there is no alternative.
const RETRIES_MAX: u8 = 1;

/// Pause before each further retry.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The read state of one shard.
struct Source {
    node: Option<NodeId>,
    cost: (ReadPenalty, u64, u8),
    /// Read only for decoding, or when too few other shards remain. Its node failed recently, or
    /// cheaper shards suffice.
    fallback: bool,
    /// The shard that would replace this one has a higher price. A busy moment must not run up a bill,
    /// so the reader ignores reports that the node is slow, and hedges late.
    saves_money: bool,
    /// The shard failed or has no holder.
    dead: bool,
    /// The shard may have good blocks, and has not been read block by block yet.
    salvageable: bool,
    /// A read has exceeded the hedge delay.
    slow: bool,
    got: Extents,
    asked: Vec<ShardRange>,
    retries: u8,
}

enum Event {
    Read { index: u8, read_no: u64, ranges: Vec<ShardRange>, result: Result<Vec<Bytes>, ShardError> },
    Slow { index: u8, lag: Lag },
}

pub(crate) struct Pool<'a> {
    io: &'a dyn ShardIo,
    stripe: &'a StripeRecord,
    repo: RepoId,
    health: &'a NodeHealth,
    codec: Codec,
    sources: Vec<Source>,
    bad: Vec<(u8, NodeId, ShardError)>,
    events: FuturesUnordered<Abortable<BoxFuture<'a, Event>>>,
    /// The shard index of each read in flight, by read number, with the handles of the read and its watch.
    reads: BTreeMap<u64, (u8, [AbortHandle; 2])>,
    reads_made: u64,
    wanted_bytes: u64,
    siblings: Siblings,
}

impl<'a> Pool<'a> {
    /// `stripe` has been checked: exactly n shards.
    pub(crate) fn new(
        io: &'a dyn ShardIo,
        stripe: &'a StripeRecord,
        repo: RepoId,
        prefer: Prefer<'_>,
        health: &'a NodeHealth,
    ) -> Self {
        let mut prices: Vec<u64> = stripe.shards.iter().filter_map(|shard| shard.node).map(prefer).collect();
        prices.sort_unstable();
        let spare_price = prices.get(stripe.scheme.k()).copied().unwrap_or(0);
        let source = |(index, node): (usize, Option<NodeId>)| {
            let price = node.map_or(u64::MAX, prefer);
            let saves_money = spare_price.saturating_sub(price) >= PRICE_STEP_MICROS;
            let penalty_of =
                if saves_money { NodeHealth::observed_penalty } else { NodeHealth::read_penalty };
            let penalty = node.map_or(ReadPenalty::None, |node| penalty_of(health, node));
            Source {
                node,
                cost: (penalty, price, index as u8),
                saves_money,
                fallback: penalty > ReadPenalty::None,
                dead: node.is_none(),
                salvageable: false,
                slow: false,
                got: Extents::default(),
                asked: Vec::new(),
                retries: 0,
            }
        };
        Pool {
            io,
            stripe,
            repo,
            health,
            codec: Codec::new(stripe.scheme),
            sources: stripe.shards.iter().map(|shard| shard.node).enumerate().map(source).collect(),
            bad: Vec::new(),
            events: FuturesUnordered::new(),
            reads: BTreeMap::new(),
            reads_made: 0,
            wanted_bytes: 0,
            siblings: Siblings::default(),
        }
    }

    /// Exchanges the received bytes of all shards.
    pub(crate) fn swap_received(&mut self, other: &mut Vec<Extents>) {
        other.resize_with(self.sources.len(), Extents::default);
        self.sources.iter_mut().zip(other).for_each(|(source, other)| std::mem::swap(&mut source.got, other));
    }

    /// Whether some shard is decoded rather than read.
    pub(crate) fn avoids_shards(&self) -> bool {
        self.sources.iter().any(|source| source.dead || source.slow || source.fallback)
    }

    /// Makes all but the k cheapest shards fallbacks.
    pub(crate) fn prefer_cheapest_k(&mut self) {
        let mut costs: Vec<_> = self.sources.iter().map(|source| source.cost).collect();
        costs.sort_unstable();
        for (_, _, index) in costs.into_iter().skip(self.codec.k()) {
            self.sources[usize::from(index)].fallback = true;
        }
    }

    /// Whether decoding these ranges from the k cheapest shards costs less than reading them
    /// directly. Decoding reads the same ranges from all k, so it pays off only for large requests.
    pub(crate) fn is_cheaper_decoded(&self, wanted: &Wanted) -> bool {
        let bytes = |ranges: &[ShardRange]| ranges.iter().map(|range| u128::from(range.len)).sum::<u128>();
        let price = |source: &Source| u128::from(source.cost.1);
        let direct: u128 =
            wanted.iter().map(|(index, ranges)| bytes(ranges) * price(self.source(*index))).sum();
        if direct == 0 {
            return false;
        }
        let healthy = self.sources.iter().filter(|source| !source.dead && !source.fallback);
        let mut prices: Vec<u128> = healthy.map(price).collect();
        prices.sort_unstable();
        if prices.len() < self.codec.k() {
            return false;
        }
        let all = merge(wanted.values().flatten().copied().collect());
        bytes(&all) * prices.iter().take(self.codec.k()).sum::<u128>() < direct
    }

    /// Decodes this shard, and reads only those of its blocks that cannot be decoded.
    pub(crate) fn leave_out(&mut self, index: u8) {
        self.sources[usize::from(index)].dead = true;
        self.sources[usize::from(index)].salvageable = true;
    }

    /// The bytes of a range, if they have been received.
    pub(crate) fn bytes(&self, index: u8, range: ShardRange) -> Option<Bytes> {
        self.sources.get(usize::from(index))?.got.slice(range)
    }

    /// The failed shards, in index order.
    pub(crate) fn into_bad(mut self) -> Vec<(u8, NodeId, ShardError)> {
        self.bad.sort_by_key(|(index, ..)| *index);
        self.bad
    }

    /// Reads or decodes every wanted range. If no alternative remains, waits up to `timeout` for
    /// recently reachable nodes: during a region outage, a restarting node may be indispensable.
    pub(crate) async fn fetch(&mut self, wanted: Wanted, timeout: Duration) -> Result<(), GatherError> {
        let wanted: Wanted = wanted.into_iter().map(|(index, ranges)| (index, merge(ranges))).collect();
        self.wanted_bytes = wanted.values().flatten().map(|range| range.len).sum();
        let mut stuck = None;
        let _wait = Wait::for_stores();
        loop {
            let open = self.open(&wanted);
            if open.is_empty() {
                return Ok(());
            }
            self.read_directly(&open);
            if self.decode_or_ask(&open) {
                continue;
            }
            if self.reads.is_empty() {
                if self.decode_blocks(&open) || self.salvage(&open).await || self.retry_unreachable(false) {
                    continue;
                }
                let since = *stuck.get_or_insert_with(Instant::now);
                if since.elapsed() >= timeout || !self.retry_unreachable(true) {
                    return Err(self.unreadable(&open));
                }
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            if let Some(Ok(event)) = self.events.next().await {
                self.handle_event(event);
            }
        }
    }

    /// The wanted ranges that are still missing.
    fn open(&self, wanted: &Wanted) -> Wanted {
        let lacking = wanted.iter().map(|(index, ranges)| (*index, self.source(*index).got.lacking(ranges)));
        lacking.filter(|(_, ranges)| !ranges.is_empty()).collect()
    }

    /// Requests ranges from their own shards, except those that must be decoded.
    fn read_directly(&mut self, open: &Wanted) {
        for (index, ranges) in open {
            if !self.needs_decoding(*index) {
                self.ask(*index, ranges);
            }
        }
    }

    /// Decodes the ranges of failed or slow shards if k shards hold them, or else requests them
    /// from enough shards. Returns whether it decoded anything.
    fn decode_or_ask(&mut self, open: &Wanted) -> bool {
        let to_decode: Wanted =
            open.iter().filter(|(i, _)| self.needs_decoding(**i)).map(|(i, r)| (*i, r.clone())).collect();
        if to_decode.is_empty() {
            return false;
        }
        let ranges = merge(to_decode.values().flatten().copied().collect());
        let ready: Vec<u8> =
            self.indexes().filter(|i| self.source(*i).got.lacking(&ranges).is_empty()).collect();
        if ready.len() >= self.codec.k() {
            self.decode(to_decode, &ready);
            return true;
        }
        let mut expected = self.indexes().filter(|i| self.will_have(*i, &ranges)).count();
        for index in self.by_cost() {
            if expected >= self.codec.k() {
                break;
            }
            if !self.source(index).dead && !self.will_have(index, &ranges) {
                // Ask slow and unreachable nodes, but do not count them towards k.
                let source = self.source(index);
                expected += usize::from(!source.slow && source.cost.0 != ReadPenalty::Unreachable);
                self.ask(index, &ranges);
            }
        }
        false
    }

    fn needs_decoding(&self, index: u8) -> bool {
        let source = self.source(index);
        let is_penalised = source.fallback || source.slow;
        source.dead
            || source.cost.0 == ReadPenalty::Unreachable
            || is_penalised && self.has_k_alternatives(index)
    }

    /// Whether k other shards are available. If not, hedging cannot succeed and only adds load.
    fn has_k_alternatives(&self, index: u8) -> bool {
        let is_there = |source: &Source| !source.dead && source.cost.0 != ReadPenalty::Unreachable;
        let others = self.indexes().filter(|other| *other != index && is_there(self.source(*other)));
        others.count() >= self.codec.k()
    }

    /// Whether the shard's ranges are received, or in flight and not slow.
    fn will_have(&self, index: u8, ranges: &[ShardRange]) -> bool {
        let source = self.source(index);
        let lacking = source.got.lacking(ranges);
        lacking.is_empty() || (!source.slow && !source.dead && subtract(&lacking, &source.asked).is_empty())
    }

    fn by_cost(&self) -> Vec<u8> {
        let mut order: Vec<_> = self.sources.iter().map(|s| (s.slow, s.cost)).collect();
        order.sort_unstable();
        order.into_iter().map(|(_, (_, _, index))| index).collect()
    }

    /// Starts reading the ranges that are neither received nor in flight.
    fn ask(&mut self, index: u8, ranges: &[ShardRange]) {
        let source = &mut self.sources[usize::from(index)];
        let (Some(node), Some(shard)) = (source.node, self.stripe.shard(self.repo, index)) else { return };
        let lacking = subtract(&source.got.lacking(ranges), &source.asked);
        source.asked = merge(source.asked.iter().chain(&lacking).copied().collect());
        let extra_delay = Duration::from_millis(if source.saves_money { HEDGE_PAID_MS } else { 0 });
        for ranges in lacking.chunks(SHARD_RANGES_MAX).map(<[ShardRange]>::to_vec) {
            let read_no = self.reads_made;
            self.reads_made += 1;
            let io = self.io;
            let bytes = ranges.iter().map(|range| range.len).sum();
            let watch = Arc::new(Watch::new(
                self.health,
                node,
                bytes,
                self.codec.k(),
                self.wanted_bytes,
                self.siblings.clone(),
            ));
            let watched = watch.clone();
            let read = self.start(Box::pin(async move {
                let result = watched.run(io.get(node, shard, &ranges)).await;
                Event::Read { index, read_no, ranges, result }
            }));
            let watch = self
                .start(Box::pin(async move { Event::Slow { index, lag: watch.lag(io, extra_delay).await } }));
            self.reads.insert(read_no, (index, [read, watch]));
        }
    }

    fn start(&mut self, event: BoxFuture<'a, Event>) -> AbortHandle {
        let (event, handle) = abortable(event);
        self.events.push(event);
        handle
    }

    /// Cancels the reads of a slow shard if k others are sound. It is asked again if one of them fails.
    fn cancel(&mut self, index: u8) {
        let is_sound = |source: &&Source| !source.dead && !source.slow && source.cost.0 == ReadPenalty::None;
        if self.sources.iter().filter(is_sound).count() >= self.codec.k() {
            let cancelled = self.reads.extract_if(.., |_, (reading, _)| *reading == index);
            cancelled.flat_map(|(_, (_, handles))| handles).for_each(|handle| handle.abort());
            self.sources[usize::from(index)].asked.clear();
        }
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Slow { index, lag } => {
                let among = self.sources.len();
                let source = &mut self.sources[usize::from(index)];
                let was_slow = std::mem::replace(&mut source.slow, true);
                let mark = if lag == Lag::Late { NodeHealth::mark_slow } else { NodeHealth::mark_silent };
                source.node.into_iter().for_each(|node| mark(self.health, node, among));
                if lag == Lag::SlowStore && !was_slow {
                    self.cancel(index);
                }
            }
            Event::Read { index, read_no, ranges, result } => {
                self.reads.remove(&read_no).inspect(|(_, [_, watch])| watch.abort());
                let still_reading = self.reads.values().any(|(reading, _)| *reading == index);
                let source = &mut self.sources[usize::from(index)];
                let Some(node) = source.node else { return };
                source.asked = subtract(&source.asked, &ranges);
                source.slow &= still_reading;
                match result.and_then(|pieces| self.check_lengths(index, node, &ranges, pieces)) {
                    Ok(pieces) => self.keep(index, node, &ranges, &pieces),
                    Err(error) => self.mark_failed(index, node, error),
                }
            }
        }
    }

    fn check_lengths(
        &self,
        index: u8,
        node: NodeId,
        ranges: &[ShardRange],
        pieces: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, ShardError> {
        let right = pieces.len() == ranges.len()
            && pieces.iter().zip(ranges).all(|(piece, range)| piece.len() as u64 == range.len);
        let id = crate::id::ShardId { stripe: self.stripe.id, index };
        if right {
            Ok(pieces)
        } else {
            Err(ShardError::Corrupt(node, id, "an answer of the wrong length".into()))
        }
    }

    fn keep(&mut self, index: u8, node: NodeId, ranges: &[ShardRange], pieces: &[Bytes]) {
        self.health.record_reply(node);
        for (range, piece) in ranges.iter().zip(pieces) {
            self.sources[usize::from(index)].got.insert(range.offset, piece);
        }
    }

    fn mark_failed(&mut self, index: u8, node: NodeId, error: ShardError) {
        self.health.record_failure(node, &error);
        self.sources[usize::from(index)].dead = true;
        self.sources[usize::from(index)].salvageable = matches!(error, ShardError::Corrupt(..));
        self.bad.retain(|(other, ..)| *other != index);
        self.bad.push((index, node, error));
    }

    /// Retries unreachable nodes when no alternative remains. With `again`, recently reachable
    /// nodes are retried beyond their limit. Returns whether any node is retried.
    fn retry_unreachable(&mut self, again: bool) -> bool {
        let mut retried = false;
        for (index, node, error) in &self.bad {
            let source = &mut self.sources[usize::from(*index)];
            let may = source.retries < RETRIES_MAX || again && self.health.was_recently_reachable(*node);
            if matches!(error, ShardError::Unreachable(..)) && source.dead && may {
                source.retries += 1;
                source.dead = false;
                retried = true;
            }
        }
        retried
    }

    /// Decodes shards that want the same ranges together, since each pass reads all k sources.
    fn decode(&mut self, to_decode: Wanted, ready: &[u8]) {
        let mut alike = BTreeMap::<Vec<ShardRange>, Vec<u8>>::new();
        for (index, ranges) in to_decode {
            alike.entry(ranges).or_default().push(index);
        }
        for (ranges, want) in alike {
            for range in ranges {
                let piece = |index: &u8| Some((*index, self.source(*index).got.slice(range)?));
                let present: Vec<(u8, Bytes)> = ready.iter().take(self.codec.k()).filter_map(piece).collect();
                let decoded = self.codec.reconstruct(&present, &want);
                let decoded = decoded.expect("k distinct shards hold the range, all equally long");
                for (index, bytes) in want.iter().zip(&decoded) {
                    self.sources[usize::from(*index)].got.insert(range.offset, bytes);
                }
            }
        }
    }

    /// Decodes each block from the k shards that hold it, if there are that many. Returns whether it
    /// decoded anything.
    fn decode_blocks(&mut self, open: &Wanted) -> bool {
        let mut decoded = false;
        for (index, ranges) in open {
            for part in split_at_blocks(ranges) {
                let ready: Vec<u8> = self.indexes().filter(|i| self.bytes(*i, part).is_some()).collect();
                if ready.len() >= self.codec.k() {
                    self.decode(Wanted::from([(*index, vec![part])]), &ready);
                    decoded = true;
                }
            }
        }
        decoded
    }

    /// Reads the open blocks of one corrupt shard singly, and keeps the good ones. Returns whether
    /// there was such a shard.
    async fn salvage(&mut self, open: &Wanted) -> bool {
        let Some(index) = self.indexes().find(|i| self.source(*i).salvageable) else { return false };
        let source = &mut self.sources[usize::from(index)];
        source.salvageable = false;
        let (Some(node), Some(shard)) = (source.node, self.stripe.shard(self.repo, index)) else {
            return true;
        };
        let lacking = source.got.lacking(&merge(open.values().flatten().copied().collect()));
        let block_of =
            |part: &ShardRange| block_span(shard.payload_len, part.offset / SHARD_BLOCK_BYTES as u64);
        let blocks: BTreeSet<ShardRange> = split_at_blocks(&lacking).iter().filter_map(block_of).collect();
        let io = self.io;
        let read = move |block: ShardRange| async move { (block, io.get(node, shard, &[block]).await) };
        let mut reads = stream::iter(blocks).map(read).buffered(SALVAGE_READS_IN_FLIGHT);
        while let Some((block, result)) = reads.next().await {
            match result.and_then(|pieces| self.check_lengths(index, node, &[block], pieces)) {
                Ok(pieces) => self.keep(index, node, &[block], &pieces),
                Err(ShardError::Corrupt(..)) => {}
                Err(error) => {
                    self.mark_failed(index, node, error);
                    break;
                }
            }
        }
        true
    }

    fn unreadable(&self, open: &Wanted) -> GatherError {
        let ranges = merge(open.values().flatten().copied().collect());
        let have = self.indexes().filter(|i| self.source(*i).got.lacking(&ranges).is_empty()).count();
        let mut why = self.bad.clone();
        why.sort_by_key(|(index, ..)| *index);
        GatherError::Unreadable { have, need: self.codec.k(), why, there: Vec::new() }
    }

    fn source(&self, index: u8) -> &Source {
        &self.sources[usize::from(index)]
    }

    fn indexes(&self) -> impl Iterator<Item = u8> + use<> {
        (0..self.sources.len()).map(|index| index as u8)
    }
}
