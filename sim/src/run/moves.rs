//! Tracks shard moves, migrations and policy changes by comparing successive catalogue states. The
//! counts show whether a batch exercised every planner. A move that degrades a stripe is a
//! violation.

use super::{Newest, Run};
use crate::cluster::Violation;
use crate::coverage::Tallies;
use farshore_core::catalogue::{Migration, PackRecord, StripeRecord, Subject};
use farshore_core::id::{NodeId, PackNo, RepoId};
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState, Region};
use farshore_node::catalogue::{CatalogueError, View};
use std::collections::{BTreeMap, BTreeSet};

/// The catalogue state at the last comparison.
#[derive(Default)]
pub(crate) struct Moves {
    stripes: BTreeMap<PackNo, StripeRecord>,
    nodes: BTreeMap<NodeId, NodeRecord>,
    migrations: BTreeMap<Region, Migration>,
    /// Time of the last comparison, in microseconds.
    compared_us: u64,
    /// When each node was last seen in the lost state, in microseconds.
    lost_us: BTreeMap<NodeId, u64>,
    policies: BTreeMap<RepoId, Policy>,
    /// When policy changes were seen, in microseconds.
    changed_us: Vec<u64>,
    /// Stripes verified, by verification record.
    read: BTreeMap<u64, u64>,
    /// Nodes reported for sending corrupt repair data.
    named: BTreeSet<NodeId>,
    /// When a cold migration was last seen running, in microseconds.
    pub(super) frozen_us: Option<u64>,
}

/// A node can be declared lost and return unobserved only if two comparisons are further apart than
/// this.
const GAP_US: u64 = 1_000_000;

/// Longest duration of a rebuild.
const REBUILD_MAX_US: u64 = 60_000_000;

/// Whether a stripe is fully redundant, counting only nodes whose shards count as available.
fn at_target(stripe: &StripeRecord, nodes: &BTreeMap<NodeId, NodeRecord>) -> bool {
    stripe.at_target(|id| nodes.get(&id).filter(|node| node.state.counts()).map(|node| &node.region))
}

impl Moves {
    /// Compares the newest catalogue state with the previous one. Returns whether a cold migration
    /// is running.
    pub(super) fn note(
        &mut self,
        view: &View,
        packs: &[PackRecord],
        now_us: u64,
        counts: &mut BTreeMap<String, u64>,
    ) -> Result<bool, Violation> {
        let failed = |error: CatalogueError| format!("agree: {error}");
        let nodes: BTreeMap<_, _> =
            view.nodes().map_err(failed)?.into_iter().map(|node| (node.id, node)).collect();
        let migrations = view.migrations().map_err(failed)?;
        // After a gap in observation, a node that was down may have been declared lost and have
        // returned.
        let after_gap = now_us.saturating_sub(self.compared_us) > GAP_US;
        let silent = |id| self.nodes.get(&id).is_some_and(|node| node.state == NodeState::Down);
        let lost = nodes.values().filter(|n| n.state == NodeState::Lost || after_gap && silent(n.id));
        self.lost_us.extend(lost.map(|node| (node.id, now_us)));
        self.compared_us = now_us;
        for pack in packs {
            if let Some(before) =
                self.stripes.get(&pack.no).filter(|b| b.generation != pack.stripe.generation)
            {
                self.moved(before, pack, &nodes, now_us, counts)?;
            }
        }
        self.stripes = packs.iter().map(|pack| (pack.no, pack.stripe.clone())).collect();
        self.nodes = nodes;
        let frozen = migrations.iter().any(|migration| migration.cold);
        if frozen {
            self.frozen_us = Some(now_us);
        }
        self.regions(migrations, counts);
        self.records(view, now_us, counts).map_err(failed)?;
        Ok(frozen)
    }

    /// Counts the policy changes since the given time.
    pub(super) fn policies_changed_since(&self, since_us: u64) -> usize {
        self.changed_us.iter().filter(|at| **at >= since_us).count()
    }

    fn moved(
        &self,
        before: &StripeRecord,
        pack: &PackRecord,
        nodes: &BTreeMap<NodeId, NodeRecord>,
        now_us: u64,
        counts: &mut BTreeMap<String, u64>,
    ) -> Result<(), Violation> {
        // A rebuild that is running when a lost node returns still completes.
        let back = |id: NodeId| self.lost_us.get(&id).is_some_and(|lost| lost + REBUILD_MAX_US > now_us);
        let strong = at_target(before, &self.nodes)
            && at_target(before, nodes)
            && !before.shards.iter().filter_map(|shard| shard.node).any(back);
        // Only a single change is certainly a move. Across several, a corrupt shard may have been
        // rebuilt elsewhere.
        let single = pack.stripe.generation == before.generation + 1;
        for (was, is) in before.shards.iter().zip(&pack.stripe.shards) {
            let (Some(from), Some(to)) = (was.node, is.node) else {
                if was.node.is_none() && is.node.is_some() {
                    Tallies::add(counts, "shards made good");
                }
                continue;
            };
            if from == to {
                continue;
            }
            if strong && single && !at_target(&pack.stripe, nodes) {
                return Err(format!(
                    "spread: pack {} became degraded when a shard moved from {from} to {to}",
                    pack.id
                ));
            }
            let (Some(source), Some(destination)) = (nodes.get(&from), nodes.get(&to)) else { continue };
            let route = self.migrations.get(&source.region).map(|migration| &migration.to);
            let why = match source.state {
                NodeState::Draining | NodeState::Retired if route == Some(&destination.region) => {
                    "shards migrated"
                }
                NodeState::Draining | NodeState::Retired => "shards drained",
                NodeState::Up if strong && single && source.region == destination.region => "shards levelled",
                _ => "shards moved",
            };
            Tallies::add(counts, why);
        }
        Ok(())
    }

    fn regions(&mut self, migrations: Vec<Migration>, counts: &mut BTreeMap<String, u64>) {
        let now: BTreeMap<_, _> = migrations.into_iter().map(|m| (m.from.clone(), m)).collect();
        for before in self.migrations.values().filter(|before| !now.contains_key(&before.from)) {
            let gone = |id: &NodeId| self.nodes.get(id).is_none_or(|node| node.state == NodeState::Retired);
            let ended = before.nodes.iter().all(gone);
            Tallies::add(counts, if ended { "migrations ended" } else { "migrations cancelled" });
        }
        for migration in now.values().filter(|m| !self.migrations.contains_key(&m.from)) {
            Tallies::add(counts, if migration.cold { "cold migrations begun" } else { "migrations begun" });
        }
        self.migrations = now;
    }

    fn records(
        &mut self,
        view: &View,
        now_us: u64,
        counts: &mut BTreeMap<String, u64>,
    ) -> Result<(), CatalogueError> {
        for (number, row) in view.verifications()? {
            let before = self.read.insert(number, row.stripes).unwrap_or(0);
            let what = match row.subject {
                Subject::Node(_) => "stripes read again",
                Subject::Repository(_) => "stripes coded anew",
            };
            for _ in before..row.stripes {
                Tallies::add(counts, what);
            }
        }
        for repo in view.repos(None, farshore_core::limits::PAGE_ROWS_MAX)?.rows {
            if self.policies.insert(repo.id, repo.policy).is_some_and(|before| before != repo.policy) {
                Tallies::add(counts, "policies changed");
                self.changed_us.push(now_us);
            }
        }
        Ok(())
    }
}

impl Run<'_> {
    /// Checks that every node reported for corrupt repair data really sent some.
    pub(super) fn check_reported_relays(&mut self) -> Result<(), Violation> {
        for at in 0..self.cluster.machines.len() {
            let Some(node) = self.cluster.node(at) else { continue };
            for reported in node.shared().repairs.get().liars {
                if !self.cluster.relays.has_lied(reported) {
                    return Err(format!(
                        "verified: {reported} was reported for corrupt repair data but sent none"
                    ));
                }
                if self.moves.named.insert(reported) {
                    Tallies::add(&mut self.tallies.upkeep, "liars named");
                }
            }
        }
        Ok(())
    }

    /// Whether a cold migration can explain a write refused since the given time.
    pub(super) fn may_be_frozen(&self, since_us: u64) -> bool {
        /// How far the replicas may lag behind the leader.
        const BEHIND_US: u64 = 10_000_000;
        self.operators.has_asked_cold()
            || self.moves.frozen_us.is_some_and(|last| last + BEHIND_US >= since_us)
    }

    /// Adds the planner operations in progress: rebalance, migrate and recode.
    pub(super) fn add_planner_operations(&self, doing: &mut BTreeSet<&'static str>) {
        for at in 0..self.cluster.machines.len() {
            let Some(node) = self.cluster.node(at) else { continue };
            let repairs = node.shared().repairs.get();
            // Rebalancing tasks have the lowest priority.
            if repairs.urgent.iter().any(|task| task.running && task.priority.spare == i16::MAX) {
                doing.insert("rebalance");
            }
        }
        let Some(Newest { view, .. }) = &self.newest else { return };
        if view.migrations().is_ok_and(|rows| !rows.is_empty()) {
            doing.insert("migrate");
        }
        let recodes = |subject: &Subject| matches!(subject, Subject::Repository(_));
        if view.moved_subjects().is_ok_and(|subjects| subjects.iter().any(recodes)) {
            doing.insert("recode");
        }
    }
}
