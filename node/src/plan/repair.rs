//! The repair planner: turns degraded stripes into rebuild tasks, most endangered first. Pure.
//!
//! Every task must strictly improve its stripe by itself (see `PlacementScore`). A stripe that
//! cannot be improved yields no task, however degraded it is, so repair always terminates.

use super::{Priority, Rebuild, Routes, Task};
use farshore_core::catalogue::{Condemned, PackRecord};
use farshore_core::id::{NodeId, PackNo, RepoId, ShardId};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::placement::{Candidate, Choice, Level, explain};
use farshore_core::policy::{Excess, Policy};
use farshore_core::shard::file_len;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use std::collections::{BTreeMap, BTreeSet};

/// The planner's input: some packs and the cluster state that affects them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct PlanView {
    /// Every node.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Packs that may need work.
    pub packs: Vec<PackRecord>,
    /// Those packs that the catalogue lists as degraded.
    pub listed: BTreeSet<PackNo>,
    /// Condemned copies of their shards. A node is never sent a shard that it has yet to delete,
    /// but its copy may be reclaimed.
    pub condemned: BTreeSet<Condemned>,
    /// Destinations of the regions being migrated.
    pub routes: Routes,
    /// The durability policies of the packs' repositories.
    pub policies: BTreeMap<RepoId, Policy>,
    /// Free bytes per node. A node without an entry is assumed to have space.
    pub room: BTreeMap<NodeId, u64>,
}

/// The repair actions for the packs of a [`PlanView`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RepairPlan {
    /// Most urgent first.
    pub tasks: Vec<Task>,
    /// Packs with fewer than k good shards. Until a holder returns, only reclaiming a condemned
    /// copy can help.
    pub unreadable: Vec<PackNo>,
    /// Packs whose entry in the list of degraded packs is out of date. Propose a `Recheck` for
    /// them.
    pub recheck: Vec<PackNo>,
}

/// Plans for every pack of the view, and keeps the `limit` most urgent tasks.
pub(crate) fn plan_repair(view: &PlanView, limit: usize) -> RepairPlan {
    let mut plan = RepairPlan::default();
    let mut tasks = Vec::new();
    for pack in &view.packs {
        let at_target = pack.stripe.at_target(|id| view.region(id));
        if at_target == view.listed.contains(&pack.no) {
            plan.recheck.push(pack.no);
        }
        let good = view.good_holders(pack);
        if good.len() < pack.stripe.scheme.k() {
            plan.unreadable.push(pack.no);
        }
        tasks.extend(view.plan_pack(pack, good));
    }
    tasks.sort_by_key(Rebuild::order);
    plan.tasks = tasks.into_iter().take(limit).map(Task::Rebuild).collect();
    plan
}

impl PlanView {
    /// The node's region, unless the node is lost or retired.
    fn region(&self, id: NodeId) -> Option<&Region> {
        self.nodes.get(&id).filter(|node| node.state.counts()).map(|node| &node.region)
    }

    /// Indices and holders of the shards on nodes that are neither lost nor retired.
    pub(crate) fn good_holders(&self, pack: &PackRecord) -> Vec<(u8, NodeId)> {
        let good = |(index, node): (u8, Option<NodeId>)| {
            Some((index, node.filter(|id| self.region(*id).is_some())?))
        };
        (0u8..).zip(pack.stripe.shards.iter().map(|shard| shard.node)).filter_map(good).collect()
    }

    /// Plans one task for each shard whose move improves the stripe by itself. The tasks may be
    /// alternatives: the first one recorded increments the generation, and the rest are planned
    /// again.
    fn plan_pack(&self, pack: &PackRecord, good: Vec<(u8, NodeId)>) -> Vec<Rebuild> {
        let stripe = &pack.stripe;
        let held = held_of(pack, &good);
        let wanted = self.place(pack, &good).1.into_iter().map(|choice| (choice.index, choice.node));
        let changed = wanted.filter(|(index, to)| held[usize::from(*index)] != *to);
        let changed = changed.filter_map(|(index, to)| Some((index, to?))).collect::<Vec<_>>();
        let now = PlacementScore::of(&self.nodes, &self.policies, pack, &held);
        let improves = |index: u8, to: NodeId| {
            let mut then = held.clone();
            then[usize::from(index)] = Some(to);
            !self.is_barred(pack, &held, to, index)
                && PlacementScore::of(&self.nodes, &self.policies, pack, &then) < now
        };
        let regions = good.iter().filter_map(|(_, node)| self.region(*node));
        let priority = Priority::of(stripe.scheme.k(), regions);
        let task = |index, to, reclaims| Rebuild {
            pack: pack.no,
            repo: pack.repo,
            generation: stripe.generation,
            index,
            from_holders: good.clone(),
            to,
            stripe: stripe.id,
            bytes: stripe.shard_len,
            reclaims,
            priority,
        };
        let mut tasks: Vec<_> =
            self.reclaimable(pack, &held).into_iter().map(|(index, to)| task(index, to, true)).collect();
        if good.len() < stripe.scheme.k() {
            return tasks;
        }
        for (index, own) in &changed {
            // Two moves may help only together, as when two shards swap regions. Sending one shard
            // to the other's target then helps by itself.
            let others = changed.iter().map(|(_, to)| *to);
            let Some(to) = [*own].into_iter().chain(others).find(|to| improves(*index, *to)) else {
                continue;
            };
            tasks.push(task(*index, to, false));
        }
        tasks
    }

    /// Condemned copies that would improve the stripe if reclaimed. They are typically on a lost
    /// node that returned, while their replacements are co-located or lost. A copy of a shard with
    /// no recorded holder is a suspect: it is taken back if it is good, and else replaced in place.
    fn reclaimable(&self, pack: &PackRecord, held: &[Option<NodeId>]) -> Vec<(u8, NodeId)> {
        let stripe = &pack.stripe;
        let now = PlacementScore::of(&self.nodes, &self.policies, pack, held);
        let is_unreadable = held.iter().flatten().count() < stripe.scheme.k();
        let better = |copy: &&Condemned| {
            let index = usize::from(copy.shard.index);
            let mut then = held.to_vec();
            let (Some(place), Some(record)) = (then.get_mut(index), stripe.shards.get(index)) else {
                return false;
            };
            *place = Some(copy.node);
            let may = |node: &NodeRecord| {
                node.takes_shards() || (is_unreadable && node.state == NodeState::Draining)
            };
            (record.node.is_some() || !mutant(Mutant::DeleteSuspect))
                && self.nodes.get(&copy.node).is_some_and(may)
                && PlacementScore::of(&self.nodes, &self.policies, pack, &then) < now
        };
        let of_stripe = self.condemned.iter().filter(|copy| copy.shard.stripe == stripe.id);
        of_stripe.filter(better).map(|copy| (copy.shard.index, copy.node)).collect()
    }

    /// Computes each shard's target node, with the reason. Good shards stay in place where
    /// possible.
    pub(crate) fn place(&self, pack: &PackRecord, good: &[(u8, NodeId)]) -> (Level, Vec<Choice>) {
        let held = held_of(pack, good);
        let candidates = self.candidates(good);
        let per_node = per_node(&self.policies, pack);
        let place = |routed: bool, zoned: bool| {
            let strays =
                |node, index: u8| self.routes.leads_elsewhere(&self.nodes, held[usize::from(index)], node);
            let barred = |node, index| {
                self.is_barred(pack, &held, node, index)
                    || (routed && strays(node, index))
                    || (zoned && self.overfills_zone(pack, &held, node, index))
            };
            explain(pack.stripe.id, pack.stripe.scheme, per_node, &candidates, &held, &barred)
        };
        let stays = |id: NodeId| candidates.iter().any(|candidate| candidate.id == id);
        let cost = |(level, choices): &(Level, Vec<Choice>)| {
            let moves = choices.iter().zip(&held).filter(|(choice, held)| choice.node != **held);
            let moves = moves.filter(|(_, held)| held.is_some_and(stays)).count();
            (*level, choices.iter().any(|choice| choice.node.is_none()), moves)
        };
        let found = self.routes.prefer(cost, |routed| place(routed, false));
        let overfills = |choice: &Choice| {
            choice.node.is_some_and(|node| self.overfills_zone(pack, &held, node, choice.index))
        };
        let zoned =
            found.1.iter().any(overfills).then(|| self.routes.prefer(cost, |routed| place(routed, true)));
        zoned.filter(|zoned| cost(zoned) <= cost(&found)).unwrap_or(found)
    }

    /// Whether moving a shard to this node would give its zone more shards than the stripe can lose.
    pub(super) fn overfills_zone(
        &self,
        pack: &PackRecord,
        held: &[Option<NodeId>],
        to: NodeId,
        index: u8,
    ) -> bool {
        let Some(to) = self.nodes.get(&to).filter(|to| to.zone.is_some()) else { return false };
        let is_beside = |holder: &&Option<NodeId>| {
            holder.and_then(|id| self.nodes.get(&id)).is_some_and(|holder| holder.shares_zone_with(to))
        };
        let stays_in_zone = held.get(usize::from(index)).filter(is_beside).is_some();
        !stays_in_zone && held.iter().filter(is_beside).count() >= pack.stripe.scheme.m()
    }

    fn is_barred(&self, pack: &PackRecord, held: &[Option<NodeId>], node: NodeId, index: u8) -> bool {
        let stays = held.get(usize::from(index)).is_some_and(|holder| *holder == Some(node));
        let takes = self.nodes.get(&node).is_some_and(NodeRecord::takes_shards);
        let shard = ShardId { stripe: pack.stripe.id, index };
        let is_full = self.room.get(&node).is_some_and(|room| *room < file_len(pack.stripe.shard_len));
        !stays && (!takes || is_full || self.condemned.contains(&Condemned { node, shard }))
    }

    /// Nodes that accept shards, plus unreachable holders, which keep their shards. Draining
    /// holders are excluded.
    fn candidates(&self, good: &[(u8, NodeId)]) -> Vec<Candidate> {
        let holders = good.iter().map(|(_, node)| *node).collect::<BTreeSet<_>>();
        let keeps = |node: &&NodeRecord| {
            node.takes_shards() || (holders.contains(&node.id) && node.state != NodeState::Draining)
        };
        self.nodes.values().filter(keeps).map(Candidate::from).collect()
    }
}

fn held_of(pack: &PackRecord, good: &[(u8, NodeId)]) -> Vec<Option<NodeId>> {
    let mut held = vec![None; pack.stripe.shards.len()];
    for (index, node) in good {
        held[usize::from(*index)] = Some(*node);
    }
    held
}

/// Most shards of a pack that a node takes before a region gets more than the spread limit.
pub(super) fn per_node(policies: &BTreeMap<RepoId, Policy>, pack: &PackRecord) -> usize {
    policies.get(&pack.repo).copied().unwrap_or_default().per_node(pack.stripe.scheme)
}

/// How far a stripe is from its target placement. Fields compare in order, and smaller is better.
/// The order matches the levels in `farshore_core::placement`.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct PlacementScore {
    /// Shards without a holder.
    missing: usize,
    /// How concentrated the shards are on nodes, providers and regions. Nodes score the sum of
    /// their squared shard counts. That score comes first, unless the policy lets a node hold
    /// several shards.
    concentration: (usize, Excess, usize),
    /// Shards on draining nodes.
    draining: usize,
}

impl PlacementScore {
    pub(super) fn of(
        nodes: &BTreeMap<NodeId, NodeRecord>,
        policies: &BTreeMap<RepoId, Policy>,
        pack: &PackRecord,
        held: &[Option<NodeId>],
    ) -> Self {
        let mut by_node = BTreeMap::<NodeId, usize>::new();
        let mut draining = 0;
        let holders = || held.iter().flatten().filter_map(|id| nodes.get(id));
        for node in holders() {
            *by_node.entry(node.id).or_default() += 1;
            draining += usize::from(node.state == NodeState::Draining);
        }
        let excess = Excess::of(pack.stripe.scheme, holders().map(|node| &node.region));
        let on_nodes = by_node.values().map(|held| held * held).sum();
        let concentration =
            if per_node(policies, pack) > 1 { (0, excess, on_nodes) } else { (on_nodes, excess, 0) };
        PlacementScore { missing: held.iter().filter(|node| node.is_none()).count(), concentration, draining }
    }

    /// Whether the shards are more concentrated than in `other`.
    pub(super) fn is_more_concentrated_than(&self, other: &PlacementScore) -> bool {
        self.concentration > other.concentration
    }
}

#[cfg(test)]
mod tests;
