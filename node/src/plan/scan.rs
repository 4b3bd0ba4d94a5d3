//! Reads the repair planner's input from the catalogue, page by page: packs listed as degraded, and
//! packs on lost or draining nodes. This is the only planning module that does I/O.

use super::Routes;
use super::repair::PlanView;
use crate::catalogue::{CatalogueError, View};
use farshore_core::catalogue::{Condemned, PackRecord};
use farshore_core::id::{NodeId, PackNo, RepoId};
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::{BTreeMap, BTreeSet};

/// A cursor for one pass over all packs that may need repair.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RepairScan {
    stage: Stage,
    from: PackNo,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Stage {
    /// First, the packs listed as degraded.
    #[default]
    Listed,
    /// Then the packs of each leaving node, in order of node id.
    HeldBy(NodeId),
    /// The pass is complete.
    Over,
}

impl RepairScan {
    /// Starts a pass.
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// Returns the next page of up to `limit` packs, possibly empty, or `None` after the pass. Each
    /// call may use a newer view. A pack that changes meanwhile is seen in the next pass.
    pub(crate) fn step(&mut self, view: &View, limit: usize) -> Result<Option<PlanView>, CatalogueError> {
        let nodes = view.nodes()?;
        let (found, next) = match self.stage {
            Stage::Over => return Ok(None),
            Stage::Listed => {
                let page = view.under_target(self.from, limit)?;
                (page.rows, page.next)
            }
            Stage::HeldBy(node) => {
                let page = view.packs_held_by(node, self.from, limit)?;
                (page.rows.into_iter().map(|(no, _)| no).collect(), page.next)
            }
        };
        let (packs, listed) = self.read_packs(view, &nodes, found)?;
        match next {
            Some(next) => self.from = next,
            None => self.next_stage(&nodes),
        }
        let condemned = condemned_of(view, &nodes, &packs)?;
        let nodes = nodes.into_iter().map(|node| (node.id, node)).collect();
        let routes = Routes::of(&view.migrations()?);
        let policies = policies_of(view, &packs)?;
        Ok(Some(PlanView { nodes, packs, listed, condemned, routes, policies, room: BTreeMap::new() }))
    }

    fn read_packs(
        &self,
        view: &View,
        nodes: &[NodeRecord],
        found: Vec<PackNo>,
    ) -> Result<(Vec<PackRecord>, BTreeSet<PackNo>), CatalogueError> {
        let mut packs = Vec::new();
        let mut listed = BTreeSet::new();
        for no in found {
            let is_listed = view.is_under_target(no)?;
            let Some(pack) = view.pack(no)? else { continue };
            if self.was_visited(nodes, &pack, is_listed) {
                continue;
            }
            if is_listed {
                listed.insert(no);
            }
            packs.push(pack);
        }
        Ok((packs, listed))
    }

    /// Whether an earlier stage of this pass has covered the pack.
    fn was_visited(&self, nodes: &[NodeRecord], pack: &PackRecord, is_listed: bool) -> bool {
        let Stage::HeldBy(now) = self.stage else { return false };
        let earlier = |id: &NodeId| *id < now && nodes.iter().any(|node| node.id == *id && leaves(node));
        is_listed || pack.stripe.shards.iter().filter_map(|shard| shard.node).any(|id| earlier(&id))
    }

    fn next_stage(&mut self, nodes: &[NodeRecord]) {
        let now = self.stage;
        let ahead = |node: &&NodeRecord| match now {
            Stage::Listed => true,
            Stage::HeldBy(id) => node.id > id,
            Stage::Over => false,
        };
        // `nodes` is sorted by id.
        let next = nodes.iter().filter(ahead).find(|node| leaves(node));
        self.stage = next.map_or(Stage::Over, |node| Stage::HeldBy(node.id));
        self.from = PackNo(0);
    }
}

/// Whether the node is lost, retired or draining. Its shards must move although their stripe
/// records are unchanged.
pub(crate) fn leaves(node: &NodeRecord) -> bool {
    !node.state.counts() || node.state == NodeState::Draining
}

/// Returns the planner's view of a page of a node's packs, starting at `from`, and where the next
/// page starts.
pub(crate) fn packs_of(
    view: &View,
    node: NodeId,
    from: PackNo,
    limit: usize,
) -> Result<(PlanView, Option<PackNo>), CatalogueError> {
    let nodes = view.nodes()?;
    let page = view.packs_held_by(node, from, limit)?;
    let mut packs = Vec::new();
    let mut listed = BTreeSet::new();
    for (no, _) in page.rows {
        if view.is_under_target(no)? {
            listed.insert(no);
        }
        packs.extend(view.pack(no)?);
    }
    let condemned = condemned_of(view, &nodes, &packs)?;
    let routes = Routes::of(&view.migrations()?);
    let policies = policies_of(view, &packs)?;
    let nodes = nodes.into_iter().map(|node| (node.id, node)).collect();
    Ok((PlanView { nodes, packs, listed, condemned, routes, policies, room: BTreeMap::new() }, page.next))
}

/// The planner's view of one pack, with its condemned copies on all nodes that are not retired.
pub(crate) fn view_of_pack(view: &View, pack: PackRecord) -> Result<PlanView, CatalogueError> {
    let nodes = view.nodes()?;
    let mut condemned = BTreeSet::new();
    for node in nodes.iter().filter(|node| node.state != NodeState::Retired) {
        condemned.extend(view.condemned_of_stripe(node.id, pack.stripe.id)?);
    }
    let listed = view.is_under_target(pack.no)?.then_some(pack.no).into_iter().collect();
    let nodes = nodes.into_iter().map(|node| (node.id, node)).collect();
    let packs = vec![pack];
    let routes = Routes::of(&view.migrations()?);
    let policies = policies_of(view, &packs)?;
    Ok(PlanView { nodes, packs, listed, condemned, routes, policies, room: BTreeMap::new() })
}

/// The durability policies of these packs' repositories.
pub(crate) fn policies_of(
    view: &View,
    packs: &[PackRecord],
) -> Result<BTreeMap<RepoId, Policy>, CatalogueError> {
    let repos: BTreeSet<RepoId> = packs.iter().map(|pack| pack.repo).collect();
    let mut policies = BTreeMap::new();
    for id in repos {
        policies.extend(view.repo(id)?.map(|repo| (id, repo.policy)));
    }
    Ok(policies)
}

/// Condemned copies of these packs' shards on nodes that accept shards or are draining.
pub(crate) fn condemned_of(
    view: &View,
    nodes: &[NodeRecord],
    packs: &[PackRecord],
) -> Result<BTreeSet<Condemned>, CatalogueError> {
    let mut condemned = BTreeSet::new();
    if view.counts().condemned == 0 {
        return Ok(condemned);
    }
    let may_give = |node: &&NodeRecord| node.takes_shards() || node.state == NodeState::Draining;
    for node in nodes.iter().filter(may_give) {
        for pack in packs {
            condemned.extend(view.condemned_of_stripe(node.id, pack.stripe.id)?);
        }
    }
    Ok(condemned)
}

#[cfg(test)]
mod tests;
