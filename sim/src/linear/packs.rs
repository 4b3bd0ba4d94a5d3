//! The packs and chunks of one repository in the sequential specification.
//!
//! A pack's contents are immutable, so they are stored once per history. A state records only which
//! packs were committed, and in which order. Garbage collection may at any time remove data that no
//! snapshot references and no open session may need.

use super::call::{Answer, Call, Op};
use farshore_client::api::{Located, PackPage};
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::{PackCommit, PackRecord};
use farshore_core::erasure::CODEC_RS;
use farshore_core::id::{ChunkId, NodeId, Ordinal, PackId, PackNo, RepoId, SessionId, StripeId};
use roaring::RoaringTreemap;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The immutable facts of a history: every pack that a client tried to commit, the packs that
/// contain each chunk, and the chunk reported for each ordinal. An ordinal never changes its chunk,
/// so the search prunes orders that contradict a report.
pub struct PackTable {
    packs: BTreeMap<PackId, PackCommit>,
    chunks: BTreeMap<ChunkId, Vec<(PackId, usize)>>,
    owner: BTreeMap<Ordinal, ChunkId>,
}

impl PackTable {
    /// Builds the table from a history.
    pub fn new<'a>(ops: impl Iterator<Item = &'a Op>) -> Self {
        let mut table = PackTable { packs: BTreeMap::new(), chunks: BTreeMap::new(), owner: BTreeMap::new() };
        for op in ops {
            table.note(op);
            let Call::CommitPacks { packs, .. } = &op.call else { continue };
            for pack in packs.iter().filter(|pack| !table.packs.contains_key(&pack.id)) {
                for (at, span) in pack.chunks.iter().enumerate() {
                    table.chunks.entry(span.id).or_default().push((pack.id, at));
                }
            }
            table.packs.extend(packs.iter().map(|pack| (pack.id, pack.clone())));
        }
        table
    }

    fn note(&mut self, op: &Op) {
        let mut report = |id: &ChunkId, ordinal: Option<Ordinal>| {
            if let Some(ordinal) = ordinal {
                self.owner.entry(ordinal).or_insert(*id);
            }
        };
        match (&op.call, &op.answer) {
            (Call::CommitPacks { packs, .. }, Some(Answer::PacksCommitted(done))) => {
                for (pack, done) in packs.iter().zip(done) {
                    let reported = pack.chunks.iter().zip(&done.ordinals);
                    reported.for_each(|(span, ordinal)| report(&span.id, Some(*ordinal)));
                }
            }
            (Call::Lookup { ids, .. }, Some(Answer::Ordinals(found))) => {
                ids.iter().zip(found).for_each(|(id, ordinal)| report(id, *ordinal));
            }
            (Call::Locate { ids, .. }, Some(Answer::Located(found))) => {
                ids.iter().zip(&found.places).for_each(|(id, place)| report(id, place.map(|p| p.ordinal)));
            }
            _ => {}
        }
    }

    /// Whether this ordinal may be assigned to the chunk, or be skipped because the chunk already
    /// had one.
    fn allows(&self, ordinal: Ordinal, id: &ChunkId) -> bool {
        self.owner.get(&ordinal).is_none_or(|owner| owner == id)
    }
}

/// The live set of a snapshot.
pub type Live = Arc<RoaringTreemap>;

/// The data that garbage collection must have kept.
pub struct Needed<'a> {
    /// The live sets of the listed snapshots.
    pub live: &'a [Live],
    /// Whether a session is certainly open.
    pub is_open: &'a dyn Fn(SessionId) -> bool,
}

/// The committed packs of a repository.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Packs {
    next: u64,
    by_id: BTreeMap<PackId, Pack>,
    /// Ids by first ordinal, which is the order of their commits.
    order: BTreeMap<u64, PackId>,
}

#[derive(Clone, PartialEq, Eq)]
struct Pack {
    first: u64,
    /// `None` until a response reveals it, since all repositories share one sequence of numbers.
    no: Option<PackNo>,
    /// The last observed placement: its generation, its holders, and whether it may name suspects.
    placed: Option<(u64, Vec<Option<NodeId>>, bool)>,
    /// The session that first committed the pack.
    session: SessionId,
    /// Whether a listing has shown that the pack was collected.
    gone: bool,
}

impl Packs {
    /// The lowest unassigned ordinal.
    pub fn next_ordinal(&self) -> u64 {
        self.next
    }

    /// Whether a pack was committed.
    pub fn has(&self, id: &PackId) -> bool {
        self.by_id.contains_key(id)
    }

    /// The committed packs that contain a chunk, with its position and ordinal in each. Which of
    /// these ordinals it has depends on what was collected between the commits.
    fn locations<'a>(
        &'a self,
        table: &'a PackTable,
        id: &ChunkId,
    ) -> impl Iterator<Item = (PackId, usize, Ordinal)> + 'a {
        let locations = table.chunks.get(id).into_iter().flatten();
        locations.filter_map(|(pack, at)| {
            let known = self.by_id.get(pack)?;
            Some((*pack, *at, Ordinal(known.first + *at as u64)))
        })
    }

    /// Whether a chunk can have this ordinal. While a snapshot references one of its ordinals, it
    /// cannot have another.
    pub fn may_be(&self, table: &PackTable, id: &ChunkId, ordinal: Ordinal, live: &[Live]) -> bool {
        let named = |o: Ordinal| live.iter().any(|live| live.contains(o.0));
        let mut locations = self.locations(table, id).map(|(_, _, number)| number);
        locations.any(|number| number == ordinal)
            && (named(ordinal) || !self.locations(table, id).any(|(_, _, number)| named(number)))
    }

    /// Commits packs and checks the response, if there is one. On failure, the caller discards this
    /// state.
    pub fn commit(
        &mut self,
        table: &PackTable,
        session: SessionId,
        packs: &[PackCommit],
        answer: Option<&Vec<PackCommitted>>,
        live: &[Live],
    ) -> bool {
        if answer.is_some_and(|answer| answer.len() != packs.len()) {
            return false;
        }
        packs.iter().enumerate().all(|(at, pack)| {
            self.add(table, session, pack)
                && answer.and_then(|answer| answer.get(at)).is_none_or(|answer| {
                    answer.id == pack.id
                        && answer.ordinals.len() == pack.chunks.len()
                        && pack
                            .chunks
                            .iter()
                            .zip(&answer.ordinals)
                            .all(|(span, ordinal)| self.may_be(table, &span.id, *ordinal, live))
                        && self.number(pack.id, answer.no)
                })
        })
    }

    fn add(&mut self, table: &PackTable, session: SessionId, pack: &PackCommit) -> bool {
        // A pack id is a content hash, so a different pack with the same id is refused.
        if table.packs.get(&pack.id).is_none_or(|known| known.chunks != pack.chunks || known.len != pack.len)
        {
            return false;
        }
        if !self.by_id.contains_key(&pack.id) {
            let mut places = (self.next..).zip(&pack.chunks);
            if !places.all(|(at, span)| table.allows(Ordinal(at), &span.id)) {
                return false;
            }
            let (no, placed, gone) = Default::default();
            self.by_id.insert(pack.id, Pack { first: self.next, no, placed, session, gone });
            self.order.insert(self.next, pack.id);
            self.next += pack.chunks.len() as u64;
        }
        true
    }

    /// Whether a chunk is safe from collection: a snapshot references it, or its session is open.
    fn is_chunk_needed(&self, table: &PackTable, id: &ChunkId, needed: &Needed<'_>) -> bool {
        self.locations(table, id).any(|(pack, _, ordinal)| {
            let own = self.by_id.get(&pack).is_some_and(|pack| (needed.is_open)(pack.session));
            own || needed.live.iter().any(|live| live.contains(ordinal.0))
        })
    }

    /// Whether a pack is safe from collection: its session is open, or a snapshot references a
    /// chunk that is in no other pack.
    fn is_pack_needed(&self, table: &PackTable, id: &PackId, needed: &Needed<'_>) -> bool {
        let (Some(pack), Some(sent)) = (self.by_id.get(id), table.packs.get(id)) else { return false };
        let only_here = |chunk: &ChunkId| {
            self.locations(table, chunk)
                .all(|(location, ..)| location == *id || self.by_id.get(&location).is_some_and(|p| p.gone))
        };
        let named = (pack.first..).zip(&sent.chunks).any(|(ordinal, span)| {
            needed.live.iter().any(|live| live.contains(ordinal)) && only_here(&span.id)
        });
        (needed.is_open)(pack.session) || named
    }

    /// Records a pack's number. Fails unless numbers are stable and ascend in commit order.
    fn number(&mut self, id: PackId, no: PackNo) -> bool {
        let Some(pack) = self.by_id.get(&id) else { return false };
        if pack.no.is_some() {
            return pack.no == Some(no);
        }
        let number = |(_, id): (&u64, &PackId)| self.by_id.get(id).and_then(|pack| pack.no);
        let before = self.order.range(..pack.first).rev().find_map(number);
        let after = self.order.range(pack.first + 1..).find_map(number);
        if before.is_some_and(|before| before >= no) || after.is_some_and(|after| after <= no) {
            return false;
        }
        if let Some(pack) = self.by_id.get_mut(&id) {
            pack.no = Some(no);
        }
        true
    }

    /// Whether `row` is a possible record of a committed pack.
    fn shows_as(&mut self, table: &PackTable, repo: RepoId, row: &PackRecord, suspects: bool) -> bool {
        let Some(sent) = table.packs.get(&row.id) else { return false };
        let (k, m, _) = sent.scheme.into();
        let hashes = |shards: &[farshore_core::catalogue::ShardRecord]| {
            shards.iter().map(|shard| shard.hash).collect::<Vec<_>>()
        };
        let same = row.repo == repo
            && (row.kind, row.len, row.chunks as usize) == (sent.kind, sent.len, sent.chunks.len())
            && (row.stripe.scheme, row.stripe.shard_len) == (sent.scheme, sent.shard_len)
            && row.stripe.id == StripeId::of(repo, row.id, k, m, CODEC_RS)
            && hashes(&row.stripe.shards) == hashes(&sent.shards);
        same && self.number(row.id, row.no)
            && self.by_id.get_mut(&row.id).is_some_and(|p| p.placed_as(row, sent, suspects))
    }

    /// Whether `found` is a possible response to locating these chunks.
    pub fn locate(
        &mut self,
        table: &PackTable,
        repo: RepoId,
        ids: &[ChunkId],
        found: &Located,
        needed: &Needed<'_>,
    ) -> bool {
        let fits = |(id, place): (&ChunkId, &Option<farshore_client::api::ChunkPlace>)| {
            let Some(place) = place else { return !self.is_chunk_needed(table, id, needed) };
            let row = found.packs.get(&place.pack);
            let is_in = |pack: &PackId, at: usize| {
                let span = table.packs.get(pack).and_then(|pack| pack.chunks.get(at));
                row.is_some_and(|row| row.id == *pack)
                    && span.is_some_and(|span| (span.offset, span.len) == (place.offset, place.len))
            };
            self.may_be(table, id, place.ordinal, needed.live)
                && self.locations(table, id).any(|(pack, at, _)| is_in(&pack, at))
        };
        ids.len() == found.places.len()
            && ids.iter().zip(&found.places).all(fits)
            && found.packs.iter().all(|(no, row)| row.no == *no && self.shows_as(table, repo, row, true))
    }

    /// Whether `page` is a possible listing of the packs from number `from` on. Omitted packs must
    /// have lower numbers or be garbage. The last page must reach the last pack.
    pub fn list(
        &mut self,
        table: &PackTable,
        repo: RepoId,
        from: PackNo,
        page: &PackPage,
        needed: &Needed<'_>,
    ) -> bool {
        let ascend = page.packs.windows(2).all(|pair| pair[0].no < pair[1].no);
        if !ascend || !page.packs.iter().all(|row| row.no >= from && self.shows_as(table, repo, row, false)) {
            return false;
        }
        let shown: Vec<PackId> = page.packs.iter().map(|row| row.id).collect();
        let order: Vec<PackId> = self.order.values().copied().collect();
        let place = |id: &PackId| order.iter().position(|known| known == id);
        let begin = shown.first().map_or(order.len(), |id| place(id).unwrap_or(order.len()));
        let end = match page.next {
            Some(_) => shown.last().and_then(place).map_or(0, |last| last + 1),
            None => order.len(),
        };
        for (at, id) in order.iter().enumerate().take(end).filter(|(_, id)| !shown.contains(id)) {
            // Packs before the first one listed may have numbers below `from`, unless `from` is 0.
            let no = self.by_id.get(id).and_then(|pack| pack.no);
            let may_be_small = at < begin && from.0 > 0 && no.is_none_or(|no| no < from);
            if may_be_small {
                continue;
            }
            if self.is_pack_needed(table, id, needed) {
                return false;
            }
            if let Some(pack) = self.by_id.get_mut(id) {
                pack.gone = true;
            }
        }
        true
    }
}

impl Pack {
    /// Checks a placement. Generations never decrease, and each has exactly one placement. For a
    /// shard without a holder, a reader may be given the node that has a suspect copy. For one that
    /// has moved, it may be given an earlier holder, whose old copy stands in during an outage. After one
    /// change, that is the node that it was `sent` to.
    fn placed_as(&mut self, row: &PackRecord, sent: &PackCommit, suspects: bool) -> bool {
        let nodes: Vec<_> = row.stripe.shards.iter().map(|shard| shard.node).collect();
        let generation = row.stripe.generation;
        let possible = self.placed.as_ref().is_none_or(|(known, at, had_suspects)| {
            let agree = |((now, was), first): ((&Option<NodeId>, &Option<NodeId>), Option<NodeId>)| {
                let is_old_copy = |node: &Option<NodeId>| {
                    node.is_some() && (generation > 1 || generation == 1 && *node == first)
                };
                match (suspects, had_suspects) {
                    (true, true) => true,
                    (true, false) => now == was || was.is_none() || is_old_copy(now),
                    (false, true) => now == was || now.is_none() || is_old_copy(was),
                    (false, false) => now == was,
                }
            };
            let first_holders = sent.shards.iter().map(|shard| shard.node);
            generation > *known || generation == *known && nodes.iter().zip(at).zip(first_holders).all(agree)
        });
        self.placed = Some((generation, nodes, suspects));
        row.first_ordinal.0 == self.first && possible && !self.gone
    }
}
