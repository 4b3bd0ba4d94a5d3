//! Assigns the shards of a stripe to nodes. Deterministic, so client, nodes and simulator agree.
//! The result is a proposal: the catalogue records where shards really are.
//!
//! This is weighted rendezvous hashing (Thaler and Ravishankar 1998) under hard constraints. A
//! stripe hashes to one of a bounded number of node orders (copysets, Cidon et al. 2013), so nodes
//! that fail together rarely share a stripe. It takes the first nodes in that order that fit the
//! constraints. Existing shards stay unless a constraint forces a move.

use crate::erasure::Scheme;
use crate::host::task::splitmix;
use crate::id::{NodeId, StripeId};
use crate::mutant::{Mutant, mutant};
use crate::policy::Excess;
use crate::topology::{NodeRecord, Region};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

/// Node orders per disjoint stripe that the nodes could hold (that count rounded up to a power of
/// two). More orders even out the load; fewer make data loss in a mass failure rarer.
const COPYSETS: u64 = 64;

/// A node that can take shards now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// The node's id.
    pub id: NodeId,
    /// Its failure domain.
    pub region: Region,
    /// Its capacity in bytes, used as its weight. A node with 0 is ranked last.
    pub capacity: u64,
}

impl From<&NodeRecord> for Candidate {
    fn from(node: &NodeRecord) -> Self {
        Candidate { id: node.id, region: node.region.clone(), capacity: node.capacity }
    }
}

/// Nodes that take shards.
pub fn candidates<'a>(nodes: impl IntoIterator<Item = &'a NodeRecord>) -> Vec<Candidate> {
    nodes.into_iter().filter(|node| node.takes_shards()).map(Candidate::from).collect()
}

/// The strictest constraints that could be kept, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Level {
    /// At most one shard per node, and within the scheme's limits per region and per provider.
    Full,
    /// Within those limits, because nodes of small regions hold several, though no more than can be
    /// lost. Nothing is placed like this for a policy that names only nodes.
    Shared,
    /// At most one shard per node, but too few regions or providers.
    Crowded,
    /// Too few nodes: shards share nodes, as evenly as possible, or have none.
    Doubled,
}

/// The nodes assigned to a stripe's shards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Assignment {
    /// By shard index; `None` only if every candidate is barred for that shard, or there is none.
    pub nodes: Vec<Option<NodeId>>,
    /// Constraints kept.
    pub level: Level,
}

/// Why a shard got its node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChoiceReason {
    /// The node already holds the shard.
    Held,
    /// The node is the first eligible one in the stripe's order.
    Drawn,
    /// With the provider, in the region, then on the node, that held the fewest shards of this
    /// stripe.
    Lightest,
    /// The shard moved to free a slot for one that had no other option.
    MadeRoom,
    /// No candidate may hold it.
    Nowhere,
}

/// One shard's placement and the reason for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Choice {
    /// The shard's index.
    pub index: u8,
    /// Its node, if there is one.
    pub node: Option<NodeId>,
    /// Why this node was chosen.
    pub why: ChoiceReason,
    /// Place of the node in the stripe's order, 0 is first.
    pub rank: Option<usize>,
    /// The stripe's copyset.
    pub copyset: u64,
}

/// Whether a node must not hold a certain shard, for example because a condemned copy still lies
/// there.
pub type Barred<'a> = &'a dyn Fn(NodeId, u8) -> bool;

/// Assigns a node to every shard of a stripe. `held` lists the current holders by index; holders
/// that are not candidates count as gone. Among the assignments at the strictest feasible level,
/// the result moves the fewest shards. `per_node` comes from
/// [`Policy::per_node`](crate::policy::Policy::per_node).
pub fn assign(
    stripe: StripeId,
    scheme: Scheme,
    per_node: usize,
    candidates: &[Candidate],
    held: &[Option<NodeId>],
    barred: Barred,
) -> Assignment {
    let (level, choices) = explain(stripe, scheme, per_node, candidates, held, barred);
    Assignment { nodes: choices.iter().map(|choice| choice.node).collect(), level }
}

/// Like [`assign`], with a known copyset and a pruned candidate list. For each region, the list
/// needs only the current holders and the first n unbarred nodes by [`Draw`].
pub fn assign_among(
    copyset: u64,
    stripe: StripeId,
    scheme: Scheme,
    per_node: usize,
    candidates: &[Candidate],
    held: &[Option<NodeId>],
    barred: Barred,
) -> Assignment {
    let problem = Problem::new(copyset, stripe, scheme, candidates, held, barred);
    let (level, slots) = problem.solve(scheme, per_node);
    Assignment {
        nodes: slots.iter().map(|slot| slot.map(|(rank, _)| problem.order[rank].id)).collect(),
        level,
    }
}

/// The number of copysets for stripes of width n on this many nodes.
pub fn copysets(n: usize, nodes: usize) -> u64 {
    COPYSETS * ((nodes / n).max(1) as u64).next_power_of_two()
}

/// The copyset of a stripe.
pub fn copyset_of(stripe: StripeId, n: usize, nodes: usize) -> u64 {
    splitmix(u128::from_le_bytes(stripe.0) as u64, 0) % copysets(n, nodes)
}

/// A node's sort key in a copyset, lowest first. It is independent of other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Draw {
    log: u64,
    capacity: u64,
    id: NodeId,
}

impl Draw {
    /// Computes a node's key.
    pub fn of(copyset: u64, id: NodeId, capacity: u64) -> Self {
        Draw { log: minus_log2(Draw::hash(copyset, id)), capacity, id }
    }

    /// The node's key if it sorts before `bound`. Rejects most nodes cheaply, for scans of large
    /// clusters.
    pub fn before(bound: &Draw, copyset: u64, id: NodeId, capacity: u64) -> Option<Self> {
        // 1 − x is a cheap lower bound of −log2(x).
        let least = (!Draw::hash(copyset, id)) >> (64 - PLACES);
        if u128::from(least) * u128::from(bound.capacity) > u128::from(bound.log) * u128::from(capacity) {
            return None;
        }
        Some(Draw::of(copyset, id, capacity)).filter(|draw| draw < bound)
    }

    fn hash(copyset: u64, id: NodeId) -> u64 {
        splitmix(splitmix(id.0, 0), copyset) | 1
    }
}
impl Ord for Draw {
    /// A node comes before another with probability proportional to its capacity: its key is an
    /// exponential variable, −log(hash) / capacity.
    fn cmp(&self, other: &Self) -> Ordering {
        let key = |a: &Draw, b: &Draw| u128::from(a.log) * u128::from(b.capacity);
        let nothing_last = (self.capacity == 0).cmp(&(other.capacity == 0));
        let by_key = key(self, other).cmp(&key(other, self));
        nothing_last.then(by_key).then(self.id.cmp(&other.id))
    }
}
impl PartialOrd for Draw {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The same as [`assign`], with the reason for each shard.
pub fn explain(
    stripe: StripeId,
    scheme: Scheme,
    per_node: usize,
    candidates: &[Candidate],
    held: &[Option<NodeId>],
    barred: Barred,
) -> (Level, Vec<Choice>) {
    // A candidate named twice counts once.
    let nodes = candidates.iter().map(|c| c.id).collect::<BTreeSet<_>>().len();
    let copyset = copyset_of(stripe, scheme.n(), nodes);
    let problem = Problem::new(copyset, stripe, scheme, candidates, held, barred);
    let (level, slots) = problem.solve(scheme, per_node);
    let choice = |(index, slot): (usize, &Option<(usize, ChoiceReason)>)| Choice {
        index: index as u8,
        node: slot.map(|(rank, _)| problem.order[rank].id),
        why: slot.map_or(ChoiceReason::Nowhere, |(_, why)| why),
        rank: slot.map(|(rank, _)| rank),
        copyset,
    };
    (level, slots.iter().enumerate().map(choice).collect())
}

/// The level that a placement achieves, ignoring unplaced shards. `region` returns `None` for a
/// node that no longer counts.
pub fn level_of<'a>(
    scheme: Scheme,
    nodes: impl IntoIterator<Item = NodeId>,
    region: impl Fn(NodeId) -> Option<&'a Region>,
) -> Level {
    let mut by_node = BTreeMap::<NodeId, usize>::new();
    let nodes = nodes.into_iter().inspect(|node| *by_node.entry(*node).or_default() += 1);
    let regions: Vec<Option<&Region>> = nodes.map(region).collect();
    // Nodes that do not count are taken for one region.
    let unknown = regions.iter().filter(|region| region.is_none()).count();
    let is_crowded =
        unknown > scheme.spread().into() || !Excess::of(scheme, regions.into_iter().flatten()).is_none();
    let most = by_node.into_values().max().unwrap_or(0);
    match (most, is_crowded) {
        (0 | 1, false) => Level::Full,
        (0 | 1, true) => Level::Crowded,
        (_, false) if most <= scheme.m() => Level::Shared,
        _ => Level::Doubled,
    }
}

/// One stripe's placement problem: the ranked nodes, the current holders and the barred pairs.
struct Problem<'a> {
    n: usize,
    /// The shard that is placed first. It varies within a copyset, so every node gets both data and
    /// parity.
    first: usize,
    order: Vec<&'a Candidate>,
    /// By rank: number of its region.
    region: Vec<usize>,
    /// By region: number of its provider. All share one if the scheme has no limit per provider.
    provider: Vec<usize>,
    /// By shard: rank of its holder, if that may stay.
    held: Vec<Option<usize>>,
    barred: Barred<'a>,
}

impl<'a> Problem<'a> {
    fn new(
        copyset: u64,
        stripe: StripeId,
        scheme: Scheme,
        candidates: &'a [Candidate],
        held: &[Option<NodeId>],
        barred: Barred<'a>,
    ) -> Self {
        let once: BTreeMap<NodeId, &Candidate> = candidates.iter().map(|c| (c.id, c)).collect();
        let hash = u128::from_le_bytes(stripe.0);
        let order = draw_order(copyset, once.into_values());
        let n = scheme.n();
        let mut regions = BTreeMap::new();
        let mut providers = BTreeMap::new();
        let mut provider = Vec::new();
        let region = order.iter().map(|node| {
            *regions.entry(node.region.as_str()).or_insert_with(|| {
                let name = if scheme.per_provider() < n { node.region.provider() } else { "" };
                let next = providers.len();
                provider.push(*providers.entry(name).or_insert(next));
                provider.len() - 1
            })
        });
        let region = region.collect();
        let rank: BTreeMap<NodeId, usize> =
            order.iter().enumerate().map(|(rank, node)| (node.id, rank)).collect();
        let stays = |index: usize| {
            let node = held.get(index).copied().flatten()?;
            if barred(node, index as u8) { None } else { rank.get(&node).copied() }
        };
        Problem {
            n,
            first: (splitmix((hash >> 64) as u64, 0) % n as u64) as usize,
            held: (0..n).map(stays).collect(),
            order,
            region,
            provider,
            barred,
        }
    }

    fn may_hold(&self, rank: usize, shard: usize) -> bool {
        !(self.barred)(self.order[rank].id, shard as u8)
    }

    fn provider_of(&self, rank: usize) -> usize {
        self.provider[self.region[rank]]
    }

    /// The shards that fit within the caps if nothing is barred.
    fn capacity(&self, caps: Caps) -> usize {
        let mut in_region = vec![0; self.provider.len()];
        self.region.iter().for_each(|region| in_region[*region] += caps.per_node);
        let mut at_provider = vec![0; self.provider.len()];
        for (provider, capacity) in self.provider.iter().zip(in_region) {
            at_provider[*provider] += caps.per_region.min(capacity);
        }
        at_provider.into_iter().map(|capacity| caps.per_provider.min(capacity)).sum()
    }

    /// Tries each level, strictest first.
    fn solve(&self, scheme: Scheme, per_node: usize) -> (Level, Slots) {
        let one = if mutant(Mutant::DoubleUp) { 2 } else { 1 };
        let full =
            Caps { per_node: one, per_region: scheme.spread().into(), per_provider: scheme.per_provider() };
        let unlimited = Caps { per_node: one, per_region: self.n, per_provider: self.n };
        let shared = (2..=per_node).map(|per_node| (Level::Shared, Caps { per_node, ..full }));
        // The limit per region is given up before the limit per provider.
        let by_provider = (full.per_provider < self.n).then_some(Caps { per_region: self.n, ..full });
        let crowded = by_provider.into_iter().chain([unlimited]).map(|caps| (Level::Crowded, caps));
        for (level, caps) in [(Level::Full, full)].into_iter().chain(shared).chain(crowded) {
            // Skip infeasible levels early. During a region outage most stripes would search in
            // vain.
            if self.capacity(caps) < self.n {
                continue;
            }
            if let Ok(slots) = Solver::fill(self, caps, level) {
                return (level, slots);
            }
        }
        // Barred pairs may make the even share impossible, so allow a little more until all have a
        // place.
        let even = self.n.div_ceil(self.order.len().max(1));
        let mut last = Vec::new();
        for per_node in even..=self.n {
            match Solver::fill(self, Caps { per_node, ..unlimited }, Level::Doubled) {
                Ok(slots) => return (Level::Doubled, slots),
                Err(partial) => last = partial,
            }
        }
        (Level::Doubled, last)
    }
}

/// By shard: rank of its node and why, if it has one.
type Slots = Vec<Option<(usize, ChoiceReason)>>;

/// Most shards per node, per region and per provider.
#[derive(Clone, Copy)]
struct Caps {
    per_node: usize,
    per_region: usize,
    per_provider: usize,
}

/// A partial assignment and its loads.
struct Solver<'a> {
    problem: &'a Problem<'a>,
    caps: Caps,
    slots: Slots,
    on_node: Vec<usize>,
    in_region: Vec<usize>,
    at_provider: Vec<usize>,
}

impl<'a> Solver<'a> {
    /// Places every shard within the caps, or returns the best partial placement as `Err`.
    fn fill(problem: &'a Problem<'a>, caps: Caps, level: Level) -> Result<Slots, Slots> {
        let mut this = Solver {
            problem,
            caps,
            slots: vec![None; problem.n],
            on_node: vec![0; problem.order.len()],
            in_region: vec![0; problem.provider.len()],
            at_provider: vec![0; problem.provider.len()],
        };
        this.keep_held();
        let mut complete = true;
        for turn in 0..problem.n {
            let shard = (problem.first + turn) % problem.n;
            if this.slots[shard].is_some() {
                continue;
            }
            match this.pick(shard, level) {
                Some(slot) => this.place(shard, slot),
                None => complete &= this.place_by_moving(shard),
            }
        }
        if complete { Ok(this.slots) } else { Err(this.slots) }
    }

    /// Keeps as many existing shards as the caps allow. The caps are nested, so a greedy choice is
    /// optimal. Each node's first shard has priority, so an overfull region gives up shards that
    /// share a node.
    fn keep_held(&mut self) {
        let mut before = vec![0; self.problem.order.len()];
        let mut held: Vec<(usize, usize, usize)> = Vec::new();
        for (shard, rank) in self.problem.held.iter().enumerate() {
            let Some(rank) = *rank else { continue };
            held.push((before[rank], rank, shard));
            before[rank] += 1;
        }
        held.sort_unstable();
        for (_, rank, shard) in held {
            if self.has_capacity(rank) {
                self.place(shard, (rank, ChoiceReason::Held));
            }
        }
    }

    fn has_capacity(&self, rank: usize) -> bool {
        self.on_node[rank] < self.caps.per_node
            && self.in_region[self.problem.region[rank]] < self.caps.per_region
            && self.at_provider[self.problem.provider_of(rank)] < self.caps.per_provider
    }

    fn place(&mut self, shard: usize, slot: (usize, ChoiceReason)) {
        self.on_node[slot.0] += 1;
        self.in_region[self.problem.region[slot.0]] += 1;
        self.at_provider[self.problem.provider_of(slot.0)] += 1;
        self.slots[shard] = Some(slot);
    }

    fn unplace(&mut self, shard: usize) {
        if let Some((rank, _)) = self.slots[shard].take() {
            self.on_node[rank] -= 1;
            self.in_region[self.problem.region[rank]] -= 1;
            self.at_provider[self.problem.provider_of(rank)] -= 1;
        }
    }

    /// Picks the first eligible node at [`Level::Full`]. At other levels it picks the least loaded
    /// provider, region and node, because an even spread is the only protection left.
    fn pick(&self, shard: usize, level: Level) -> Option<(usize, ChoiceReason)> {
        let mut open = (0..self.problem.order.len())
            .filter(|rank| self.has_capacity(*rank) && self.problem.may_hold(*rank, shard));
        if level == Level::Full {
            return open.next().map(|rank| (rank, ChoiceReason::Drawn));
        }
        let load = |&rank: &usize| {
            let provider = self.problem.provider_of(rank);
            let region = self.problem.region[rank];
            (self.at_provider[provider], self.in_region[region], self.on_node[rank], rank)
        };
        open.min_by_key(load).map(|rank| (rank, ChoiceReason::Lightest))
    }

    /// Places a shard by moving others along the shortest augmenting path to a free slot. Paths are
    /// compared by existing shards moved, then by length. This is the successive shortest paths
    /// algorithm, so the total number of moves is minimal.
    fn place_by_moving(&mut self, shard: usize) -> bool {
        const MOVE: i64 = 64;
        let n = self.problem.n;
        let cost = |s: usize, rank: usize| if self.problem.held[s] == Some(rank) { 0 } else { MOVE };
        let steps: Vec<Vec<(usize, usize)>> = (0..n).map(|s| self.steps_of(s)).collect();
        // For each displaced shard: the path cost, the shard that displaces it and the rank that
        // shard takes.
        let mut reach: Vec<Option<(i64, usize, usize)>> = vec![None; n];
        let mut best: Option<(i64, usize, usize)> = None;
        for _ in 0..=n {
            for s in 0..n {
                let Some(so_far) = (if s == shard { Some(0) } else { reach[s].map(|(cost, ..)| cost) })
                else {
                    continue;
                };
                for (rank, displaced) in &steps[s] {
                    let paid = so_far + cost(s, *rank) + 1;
                    if *displaced == n {
                        if best.is_none_or(|(least, ..)| paid < least) {
                            best = Some((paid, s, *rank));
                        }
                        continue;
                    }
                    let saved = self.slots[*displaced].map_or(0, |(at, _)| cost(*displaced, at));
                    if *displaced != shard && reach[*displaced].is_none_or(|(least, ..)| paid - saved < least)
                    {
                        reach[*displaced] = Some((paid - saved, s, *rank));
                    }
                }
            }
        }
        let Some((_, mut mover, mut rank)) = best else { return false };
        let mut moves = vec![(mover, rank)];
        while mover != shard && moves.len() <= n {
            let Some((_, by, through)) = reach[mover] else { return false };
            (mover, rank) = (by, through);
            moves.push((mover, rank));
        }
        self.apply_moves(shard, &moves)
    }

    /// The ranks that a shard could take, each with the shard it would displace, or n if none.
    fn steps_of(&self, shard: usize) -> Vec<(usize, usize)> {
        let mut steps = Vec::new();
        for rank in (0..self.problem.order.len()).filter(|rank| self.problem.may_hold(*rank, shard)) {
            if self.has_capacity(rank) {
                steps.push((rank, self.problem.n));
                continue;
            }
            // Only a shard inside the smallest full domain frees a place.
            let node_full = self.on_node[rank] >= self.caps.per_node;
            let region_full = node_full || self.in_region[self.problem.region[rank]] >= self.caps.per_region;
            for other in (0..self.problem.n).filter(|other| *other != shard) {
                let Some((at, _)) = self.slots[other] else { continue };
                let same_region = self.problem.region[at] == self.problem.region[rank];
                let same_provider = self.problem.provider_of(at) == self.problem.provider_of(rank);
                if at == rank || (!node_full && same_region) || (!region_full && same_provider) {
                    steps.push((rank, other));
                }
            }
        }
        steps
    }

    fn apply_moves(&mut self, shard: usize, moves: &[(usize, usize)]) -> bool {
        let before: Vec<_> = moves.iter().map(|(s, _)| (*s, self.slots[*s])).collect();
        moves.iter().for_each(|(s, _)| self.unplace(*s));
        for (s, rank) in moves {
            let why = if self.problem.held[*s] == Some(*rank) {
                ChoiceReason::Held
            } else if *s == shard {
                ChoiceReason::Drawn
            } else {
                ChoiceReason::MadeRoom
            };
            self.place(*s, (*rank, why));
        }
        let legal = self.on_node.iter().all(|load| *load <= self.caps.per_node)
            && self.in_region.iter().all(|load| *load <= self.caps.per_region)
            && self.at_provider.iter().all(|load| *load <= self.caps.per_provider);
        debug_assert!(legal, "a shortest chain never uses a place twice");
        if !legal {
            moves.iter().for_each(|(s, _)| self.unplace(*s));
            before
                .into_iter()
                .filter_map(|(s, slot)| slot.map(|slot| (s, slot)))
                .for_each(|(s, slot)| self.place(s, slot));
        }
        legal
    }
}

/// All candidates in the order of one copyset.
fn draw_order<'a>(copyset: u64, candidates: impl Iterator<Item = &'a Candidate>) -> Vec<&'a Candidate> {
    let mut drawn: Vec<(Draw, &Candidate)> =
        candidates.map(|c| (Draw::of(copyset, c.id, c.capacity), c)).collect();
    drawn.sort_by_key(|(draw, _)| *draw);
    drawn.into_iter().map(|(_, candidate)| candidate).collect()
}

/// Binary places of a logarithm.
const PLACES: u32 = 24;

/// −log2(hash / 2^64) with 24 fractional bits, for a non-zero hash. Uses integer squaring, so every
/// machine gets the same result.
fn minus_log2(hash: u64) -> u64 {
    let zeros = hash.leading_zeros();
    let mut x = hash << zeros;
    let mut log = u64::from(63 - zeros);
    for _ in 0..PLACES {
        let square = (u128::from(x) * u128::from(x)) >> 63;
        let bit = (square >> 64) as u64;
        x = (square >> bit) as u64;
        log = log << 1 | bit;
    }
    (64 << PLACES) - log
}

#[cfg(test)]
mod tests;
