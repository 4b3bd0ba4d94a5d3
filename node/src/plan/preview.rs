//! Previews a topology change: the shards that would move, the traffic per link, the usage of each
//! node, and the redundancy before and after. Pure. It visits each pack once and keeps only totals.

use super::Routes;
use super::repair::{PlacementScore, per_node};
use farshore_core::catalogue::PackRecord;
use farshore_core::erasure::Scheme;
use farshore_core::id::{NodeId, RepoId};
use farshore_core::placement::{Assignment, Candidate, Level, assign, level_of};
use farshore_core::policy::{Policy, PolicyError, can_place, compile};
use farshore_core::reliability::{Grid, Rates, RegionModel};
use farshore_core::topology::{Change, NodeRecord, NodeState, Region};
use std::collections::{BTreeMap, BTreeSet};

/// Redundancy over all packs.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Redundancy {
    /// Fully redundant packs.
    pub at_target: u64,
    /// Good shards beyond k in the weakest pack; negative if it is unreadable. `None` if there are
    /// no packs.
    pub spare: Option<i64>,
    /// Like `spare`, after the worst loss of one region.
    pub spare_after_region: Option<i64>,
}

/// The predicted effect of a topology change.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Preview {
    /// Packs scanned.
    pub packs: u64,
    /// Shards that would move.
    pub moves: u64,
    /// Bytes that would move.
    pub moved_bytes: u64,
    /// Bytes per link between two regions. A shard goes directly from its old node to its new one.
    pub links: BTreeMap<(Region, Region), u64>,
    /// Bytes of shards on each node, before and after.
    pub stored: BTreeMap<NodeId, (u64, u64)>,
    /// Shards on leaving nodes that cannot move without reducing redundancy, by scheme.
    pub stuck: BTreeMap<String, u64>,
    /// Packs that would no longer survive a provider loss as their policy requires, by repository.
    pub weakened: BTreeMap<RepoId, u64>,
    /// Packs that are recoverable only if lost nodes return, and have shards on one that this change removes.
    pub given_up: u64,
    /// Redundancy before the change.
    pub before: Redundancy,
    /// Redundancy after the change.
    pub after: Redundancy,
}

/// The nodes after the changes complete. Draining nodes are retired, and the hypothetical `added`
/// nodes are included.
pub(crate) fn nodes_after(nodes: &[NodeRecord], changes: &[Change], added: &[NodeRecord]) -> Vec<NodeRecord> {
    let state = |node: &NodeRecord| match changes.iter().find(|change| change.node() == node.id) {
        Some(Change::Drain(_) | Change::Remove(_)) => NodeState::Retired,
        Some(Change::Keep(_)) if node.state == NodeState::Draining => NodeState::Up,
        _ if node.state == NodeState::Draining => NodeState::Retired,
        _ => node.state,
    };
    let known = nodes.iter().map(|node| NodeRecord { state: state(node), ..node.clone() });
    known.chain(added.iter().cloned()).collect()
}

/// A preview scan in progress.
pub(crate) struct PreviewScan {
    before: BTreeMap<NodeId, NodeRecord>,
    after: BTreeMap<NodeId, NodeRecord>,
    routes: Routes,
    policies: BTreeMap<RepoId, Policy>,
    /// The nodes after the change, if packs that do not fit them are re-encoded. Otherwise empty.
    stay: Vec<NodeRecord>,
    preview: Preview,
}

impl PreviewScan {
    /// Starts a preview of the change from `before` to `after`, with migrations following `routes`.
    pub(crate) fn begin(before: &[NodeRecord], after: &[NodeRecord], routes: Routes) -> Self {
        let by_id = |nodes: &[NodeRecord]| -> BTreeMap<NodeId, NodeRecord> {
            nodes.iter().map(|node| (node.id, node.clone())).collect()
        };
        let before = by_id(before);
        let after = by_id(after);
        let lives = after.values().filter(|node| node.state.counts() && !node.is_witness());
        let stored = lives.map(|node| (node.id, (0, 0))).collect();
        let policies = BTreeMap::new();
        let preview = Preview { stored, ..Preview::default() };
        PreviewScan { before, after, routes, policies, stay: Vec::new(), preview }
    }

    /// Sets the repositories' durability policies.
    #[must_use]
    pub(crate) fn with_policies(self, policies: BTreeMap<RepoId, Policy>) -> Self {
        PreviewScan { policies, ..self }
    }

    /// Assumes that packs too wide for the remaining nodes are re-encoded, so they do not count as
    /// stuck.
    #[must_use]
    pub(crate) fn recoding(self) -> Self {
        PreviewScan { stay: self.after.values().cloned().collect(), ..self }
    }

    /// Adds one pack to the preview.
    pub(crate) fn feed(&mut self, pack: &PackRecord) {
        let stripe = &pack.stripe;
        let counts = |nodes: &BTreeMap<NodeId, NodeRecord>, id: NodeId| {
            nodes.get(&id).is_some_and(|node| node.state.counts())
        };
        let held: Vec<_> =
            stripe.shards.iter().map(|shard| shard.node.filter(|id| counts(&self.before, *id))).collect();
        let stays: Vec<_> = held.iter().map(|node| node.filter(|id| counts(&self.after, *id))).collect();
        let mut then = stays.clone();
        if held != stays {
            let candidates = self.candidates(&stays);
            let per_node = per_node(&self.policies, pack);
            let place = |routed: bool| {
                let strays = |node, index: u8| {
                    self.routes.leads_elsewhere(&self.after, held[usize::from(index)], node)
                };
                assign(stripe.id, stripe.scheme, per_node, &candidates, &stays, &|node, index| {
                    let keeps = stays.get(usize::from(index)).is_some_and(|holder| *holder == Some(node));
                    let takes = self.after.get(&node).is_some_and(NodeRecord::takes_shards);
                    !keeps && (!takes || (routed && strays(node, index)))
                })
            };
            let cost = |found: &Assignment| {
                let moves =
                    found.nodes.iter().zip(&stays).filter(|(to, stays)| stays.is_some() && to != stays);
                (found.level, found.nodes.iter().any(Option::is_none), moves.count())
            };
            let found = self.routes.prefer(cost, place);
            let was = PlacementScore::of(&self.before, &self.policies, pack, &held);
            let will_be = PlacementScore::of(&self.after, &self.policies, pack, &found.nodes);
            let worse = found.level > Level::Full && will_be.is_more_concentrated_than(&was);
            // Shards that were already missing are not attributed to this change.
            for (index, to) in found.nodes.iter().enumerate() {
                let left = held[index].is_some() && stays[index].is_none();
                match to {
                    _ if !left && held[index].is_none() => {}
                    Some(to) if !worse => then[index] = Some(*to),
                    _ if left => {
                        // Repair never reduces redundancy, so the shard stays and its node cannot
                        // leave.
                        then[index] = held[index];
                        if self.stay.is_empty() || can_place(stripe.scheme, &self.stay) {
                            *self.preview.stuck.entry(stripe.scheme.to_string()).or_default() += 1;
                        }
                    }
                    _ => {}
                }
            }
        }
        self.count(pack, &held, &then);
    }

    /// Finishes the scan and returns the result.
    pub(crate) fn end(self) -> Preview {
        self.preview
    }

    fn count(&mut self, pack: &PackRecord, held: &[Option<NodeId>], then: &[Option<NodeId>]) {
        let bytes = pack.stripe.shard_len;
        let scheme = pack.stripe.scheme;
        for (from, to) in held.iter().zip(then) {
            if let Some(from) = from {
                self.preview.stored.entry(*from).or_default().0 += bytes;
            }
            if let Some(to) = to {
                self.preview.stored.entry(*to).or_default().1 += bytes;
            }
            if let (Some(from), Some(to)) = (from, to)
                && from != to
            {
                self.count_move(*from, *to, bytes);
            }
        }
        if self.gives_up(pack) {
            self.preview.given_up += 1;
        }
        if let Some(policy) = self.policies.get(&pack.repo).filter(|policy| policy.providers > 0) {
            let keeps = |held: &[Option<NodeId>], nodes: &BTreeMap<NodeId, NodeRecord>| {
                let regions = held.iter().flatten().filter_map(|id| nodes.get(id)).map(|node| &node.region);
                policy.is_kept(regions, scheme.k())
            };
            // A draining node has a record in both maps.
            if keeps(held, &self.before) && !keeps(then, &self.after) {
                *self.preview.weakened.entry(pack.repo).or_default() += 1;
            }
        }
        let preview = &mut self.preview;
        let before = &self.before;
        let after = &self.after;
        preview.packs += 1;
        preview.before.note(scheme, held, |id| before.get(&id).map(|node| &node.region));
        preview.after.note(scheme, then, |id| {
            let stays = after.get(&id).filter(|node| node.state.counts());
            // A node that cannot leave still holds its shards.
            let node = stays.or_else(|| before.get(&id)).or_else(|| after.get(&id));
            node.map(|node| &node.region)
        });
    }

    /// Whether the pack is recoverable with the lost nodes that this change removes, but not
    /// without them.
    pub(crate) fn gives_up(&self, pack: &PackRecord) -> bool {
        let is = |nodes: &BTreeMap<NodeId, NodeRecord>, id: NodeId, state: NodeState| {
            nodes.get(&id).is_some_and(|node| node.state == state)
        };
        let holders = || pack.stripe.shards.iter().filter_map(|shard| shard.node);
        let may_return = holders().filter(|id| !is(&self.before, *id, NodeState::Retired)).count();
        let removed =
            |id: &NodeId| is(&self.before, *id, NodeState::Lost) && is(&self.after, *id, NodeState::Retired);
        let removed = holders().filter(removed).count();
        // Nobody knows which of the lost nodes will return.
        let lost = holders().filter(|id| is(&self.before, *id, NodeState::Lost)).count();
        let k = pack.stripe.scheme.k();
        removed > 0 && may_return >= k && may_return - lost < k
    }

    fn count_move(&mut self, from: NodeId, to: NodeId, bytes: u64) {
        self.preview.moves += 1;
        self.preview.moved_bytes += bytes;
        let region =
            |nodes: &BTreeMap<NodeId, NodeRecord>, id| nodes.get(&id).map(|node| node.region.clone());
        let (Some(from), Some(to)) = (region(&self.before, from), region(&self.after, to)) else { return };
        if from != to {
            *self.preview.links.entry((from, to)).or_default() += bytes;
        }
    }

    /// Nodes that accept shards after the change, plus unreachable holders, which keep their
    /// shards.
    fn candidates(&self, held: &[Option<NodeId>]) -> Vec<Candidate> {
        let holders: BTreeSet<NodeId> = held.iter().flatten().copied().collect();
        let able = self.after.values().filter(|node| node.takes_shards() || holders.contains(&node.id));
        able.map(Candidate::from).collect()
    }
}

impl Redundancy {
    fn note<'a>(
        &mut self,
        scheme: Scheme,
        held: &[Option<NodeId>],
        region: impl Fn(NodeId) -> Option<&'a Region>,
    ) {
        let mut by_region = BTreeMap::<&Region, i64>::new();
        for home in held.iter().flatten().filter_map(|id| region(*id)) {
            *by_region.entry(home).or_default() += 1;
        }
        let spare = by_region.values().sum::<i64>() - scheme.k() as i64;
        let after = spare - by_region.values().max().copied().unwrap_or(0);
        let whole = held.iter().all(Option::is_some);
        let level = level_of(scheme, held.iter().flatten().copied(), region);
        self.at_target += u64::from(whole && level == Level::Full);
        self.spare = Some(self.spare.map_or(spare, |least| least.min(spare)));
        self.spare_after_region = Some(self.spare_after_region.map_or(after, |least| least.min(after)));
    }
}

/// The effect of a topology change on a policy.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Outlook {
    /// The durability policy.
    pub policy: Policy,
    /// The scheme of new packs before the change.
    pub before: Result<Coded, PolicyError>,
    /// The scheme of new packs after the change.
    pub after: Result<Coded, PolicyError>,
}

/// A scheme and the annual loss probability of one stripe, if the model supports the scheme.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Coded {
    /// k, m and spread.
    pub scheme: Scheme,
    /// Loss probability if only nodes fail.
    pub nodes_alone: Option<f64>,
    /// Loss probability if whole regions fail too.
    pub with_regions: Option<f64>,
}

/// Compiles a policy for the nodes before and after a change.
pub(crate) fn outlook(policy: &Policy, before: &[NodeRecord], after: &[NodeRecord]) -> Outlook {
    let coded = |nodes: &[NodeRecord]| compile(policy, nodes).map(coded);
    Outlook { policy: *policy, before: coded(before), after: coded(after) }
}

fn coded(scheme: Scheme) -> Coded {
    let loss = |rates: &Rates| {
        let model = RegionModel::new(Grid::of(scheme).ok()?, rates).ok()?;
        model.annual_loss().ok()
    };
    Coded { scheme, nodes_alone: loss(&Rates::NODES_ONLY), with_regions: loss(&Rates::NOMINAL) }
}

#[cfg(test)]
mod tests;
