//! Which of the nodes in one process need a replica. The others are *guests*, which read another node's.

use super::snapshot::Frozen;
use super::types::StoredMembership;
use super::voters::choose_voters_for;
use crate::catalogue::{Catalogue, CatalogueError, View};
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// What a node of this process is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Role {
    Starting,
    /// It runs a replica.
    Replica,
    /// It is a guest, or about to become one.
    Guest,
    Ended,
}

/// The nodes of this process. It is empty for a node that runs alone. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Roster(watch::Sender<BTreeMap<NodeId, Role>>);

impl Roster {
    pub(crate) fn of(nodes: impl Iterator<Item = NodeId>) -> Self {
        Roster(watch::Sender::new(nodes.map(|node| (node, Role::Starting)).collect()))
    }

    pub(crate) fn role(&self, node: NodeId) -> Option<Role> {
        self.0.borrow().get(&node).copied()
    }

    pub(crate) fn has(&self, role: Role) -> bool {
        self.0.borrow().values().any(|now| *now == role)
    }

    /// Wakes the subscribers, even if the role stays the same.
    pub(crate) fn set(&self, node: NodeId, role: Role) {
        self.0.send_modify(|all| _ = all.entry(node).and_modify(|now| *now = role));
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<BTreeMap<NodeId, Role>> {
        self.0.subscribe()
    }

    /// Whether a node must keep its replica or get one, according to `catalogue`.
    ///
    /// A leader on another machine would know nothing of guests, so then all nodes need one.
    pub(crate) fn needs_replica(&self, node: NodeId, catalogue: &Catalogue) -> Result<bool, CatalogueError> {
        let view = catalogue.view()?;
        let nodes = self.as_candidates(&view)?;
        let all = BTreeSet::from_iter(nodes.iter().map(|node| node.id));
        let membership = membership_of(catalogue)?;
        let voters = BTreeSet::from_iter(membership.voter_ids().map(NodeId));
        let members = BTreeSet::from_iter(membership.nodes().map(|(id, _)| NodeId(*id)));
        let policies = view.distinct_policies()?;
        // Of two equal candidates, the one that has a replica wins.
        let wanted = if members.contains(&node) {
            choose_voters_for(&policies, &nodes, &(&voters & &all), &members)
        } else {
            choose_voters_for(&policies, &nodes, &(&members & &all), &all)
        };
        Ok(voters.contains(&node)
            || wanted.contains(&node)
            || view.node(node)?.is_none()
            || all.union(&voters).any(|id| self.role(*id).is_none()))
    }

    /// A node votes without its store, so a disk that comes and goes moves no replica.
    fn as_candidates(&self, view: &View) -> Result<Vec<NodeRecord>, CatalogueError> {
        let mut nodes = view.nodes()?;
        let leaving = view.intent()?.leaving;
        nodes.retain(|node| node.state != NodeState::Retired);
        for node in nodes.iter_mut().filter(|node| self.role(node.id) != Some(Role::Ended)) {
            let is_leaving = node.state == NodeState::Draining || leaving.contains(&node.id);
            node.state = if is_leaving { NodeState::Draining } else { NodeState::Up };
        }
        Ok(nodes)
    }
}

fn membership_of(catalogue: &Catalogue) -> Result<StoredMembership, CatalogueError> {
    Ok(Frozen::of(catalogue)?.meta()?.last_membership)
}
