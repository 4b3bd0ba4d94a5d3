//! Replaces the members of a rebuilt catalogue after nodes with new keys have taken over the shards.
//!
//! A node's id follows from its key, so the catalogue knows none of the new nodes. They are added
//! and the old ones are retired. Adoption then records each shard on the node that lists it.

use super::adopt::append;
use super::missing::{ambiguous_successors, nodes_with_missing_shards};
use super::{FoundStripes, RecoveryContext};
use crate::catalogue::{Catalogue, CatalogueError, View};
use farshore_core::catalogue::{Command, Role};
use farshore_core::id::{NodeId, PackNo, ShardId};
use farshore_core::level::LEVEL_ACCESS;
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::wire::StandingReply;
use std::collections::BTreeSet;

/// The client whose profile `cluster init` and `up` write.
const OPERATOR: &str = "operator";

/// Whether the exports were read only from nodes that they do not know. An export is stored on
/// known nodes only, so these nodes must have taken over the storage of others.
pub(super) fn is_takeover(view: &View, answering: &[NodeId]) -> Result<bool, CatalogueError> {
    Ok(view.nodes()?.iter().all(|node| !answering.contains(&node.id)))
}

/// Describes the storage nodes of the catalogue whose shards none of the `found` nodes has. After a
/// takeover the ids differ, so a node stands for any one of its region.
pub(super) fn missed_nodes<'a>(
    view: &View,
    found: impl Iterator<Item = &'a StandingReply>,
    is_takeover: bool,
) -> Result<Vec<String>, CatalogueError> {
    let mut missed = view.nodes()?;
    missed.retain(|node| node.state != NodeState::Retired && !node.is_witness());
    for found in found.filter(|found| found.shards > 0) {
        let is_same = |node: &NodeRecord| {
            node.id.0 == found.node || (is_takeover && node.region.as_str() == found.region)
        };
        let candidates = (0..missed.len()).filter(|at| is_same(&missed[*at]));
        if let Some(at) = candidates.max_by_key(|at| missed[*at].name.as_str() == found.name) {
            missed.remove(at);
        }
    }
    Ok(missed
        .iter()
        .map(|node| format!("{}: the store of {} in {} was not given", node.id, node.name, node.region))
        .collect())
}

/// The members of the catalogue before a takeover.
pub(super) struct FormerMembers {
    ids: BTreeSet<NodeId>,
    has_ambiguous_successor: bool,
}

impl FormerMembers {
    pub(crate) fn of(view: &View) -> Result<Self, CatalogueError> {
        let nodes = view.nodes()?;
        let members = nodes.iter().filter(|node| node.state != NodeState::Retired);
        let ids = members.map(|node| node.id).collect();
        let has_ambiguous_successor = !ambiguous_successors(&nodes, &view.exports()?).is_empty();
        Ok(FormerMembers { ids, has_ambiguous_successor })
    }

    /// Whether their own stores were taken over, and not old copies. Adoption must have recorded the
    /// shards of packs on the new nodes.
    pub(crate) fn are_all_found(
        &self,
        adopted: &View,
        exports: &FoundStripes,
    ) -> Result<bool, CatalogueError> {
        let is_listed =
            |id: ShardId| exports.get(&id.stripe).is_some_and(|found| found.shards.contains_key(&id.index));
        Ok(!self.has_ambiguous_successor
            && nodes_with_missing_shards(adopted, &is_listed)?.is_disjoint(&self.ids))
    }
}

/// Retires every node, adds `successors` at their `addresses`, and makes the operator an
/// administrator, since the certificates of all other clients are void.
pub(super) fn replace_members<'a>(
    context: &RecoveryContext,
    catalogue: &Catalogue,
    successors: impl Iterator<Item = &'a StandingReply>,
    addresses: &[(NodeId, String)],
) -> Result<(), String> {
    let view = catalogue.view().map_err(|why| why.to_string())?;
    let old = view.nodes().map_err(|why| why.to_string())?;
    let mut commands: Vec<Command> = old.iter().flat_map(retire).collect();
    for successor in successors {
        commands.push(Command::PutNode { node: record_of(successor, addresses, &context.own)? });
    }
    if view.level() >= LEVEL_ACCESS {
        let client = OPERATOR.parse().expect("the name is valid");
        commands.push(Command::Grant { client, repo: None, role: Role::Admin });
    }
    append(catalogue, context.own.id, commands)
}

/// The legal steps from a node's state to `Retired`.
fn retire(node: &NodeRecord) -> Vec<Command> {
    use NodeState::{Draining, Lost, Retired};
    let steps: &[NodeState] = match node.state {
        Retired => &[],
        Lost => &[Retired],
        Draining => &[Lost, Retired],
        _ => &[Draining, Lost, Retired],
    };
    let before = std::iter::once(&node.state).chain(steps);
    before
        .zip(steps)
        .map(|(from, to)| Command::SetNodeState { node: node.id, from: *from, to: *to })
        .collect()
}

/// The region of the witness of a cluster on one machine.
pub const LOCAL_WITNESS_REGION: &str = "local/witness";

/// A provisional record. The node's first heartbeat corrects its capacity and zone.
fn record_of(
    node: &StandingReply,
    addresses: &[(NodeId, String)],
    own: &NodeRecord,
) -> Result<NodeRecord, String> {
    let id = NodeId(node.node);
    if id == own.id {
        return Ok(own.clone());
    }
    let addr = addresses.iter().find(|(other, _)| *other == id);
    let (_, addr) = addr.ok_or_else(|| format!("the profile has no endpoint for node {}", node.name))?;
    Ok(NodeRecord {
        id,
        name: node.name.parse().map_err(|why| format!("{why}"))?,
        region: node.region.parse().map_err(|why| format!("{why}"))?,
        zone: None,
        addr: addr.clone(),
        // The first export has this record, and a later recovery would look for the witness's store.
        capacity: if node.region == LOCAL_WITNESS_REGION { 0 } else { own.capacity.max(1) },
        state: NodeState::Up,
    })
}

/// Counts the packs of which too few shards were taken over, except for garbage.
pub(super) fn lost_packs(view: &View) -> Result<u64, CatalogueError> {
    let counting = view.nodes()?.into_iter().filter(|node| node.state.counts());
    let counting: BTreeSet<NodeId> = counting.map(|node| node.id).collect();
    let mut lost = 0;
    let mut from = Some(PackNo(0));
    while let Some(next) = from {
        let page = view.all_packs(next, PAGE_ROWS_MAX)?;
        for pack in page.rows.iter().filter(|pack| pack.stripe.is_lost(|node| counting.contains(&node))) {
            lost += u64::from(!view.is_condemned_pack(pack.repo, pack.no)?);
        }
        from = page.next;
    }
    Ok(lost)
}
