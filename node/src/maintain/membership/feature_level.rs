//! Completes a rolling upgrade: the leader raises the cluster's feature level once every node
//! supports a higher one. It also creates the first grants, which depend on that level.

use super::failure_detector::FailureDetector;
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, Reply, Role};
use farshore_core::id::NodeId;
use farshore_core::level::{LEVEL_FIRST, LEVEL_FLOOR};
use farshore_core::topology::NodeRecord;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Keeps an absent node, such as that of an unplugged disk, from holding the cluster below the floor. If it
/// returns with its old program, it stops and asks for an upgrade.
pub(crate) async fn lift_silent_nodes(ctx: &NodeContext, health: &FailureDetector) -> Result<(), WorkFailed> {
    let view = ctx.view()?;
    if view.level() >= LEVEL_FLOOR {
        return Ok(());
    }
    let levels = view.node_levels()?;
    let incarnations = view.incarnations()?;
    for node in view.nodes()? {
        if let Some(&incarnation) = incarnations.get(&node.id)
            && levels.get(&node.id).is_none_or(|level| *level < LEVEL_FLOOR)
            && health.of(node.id, node.state, Instant::now()).silent >= ctx.timing.suspect_after
        {
            ctx.consensus
                .propose_leading(Command::AdmitNode { node, incarnation, level: LEVEL_FLOOR })
                .await?;
        }
    }
    Ok(())
}

/// Raises the cluster's feature level to the highest that all nodes support.
pub(crate) async fn raise_feature_level(ctx: &NodeContext) -> Result<(), WorkFailed> {
    // Read a new view: a command proposed during this heartbeat may have lowered a node's level.
    let view = ctx.view()?;
    let all = attainable(&view.nodes()?, &view.node_levels()?, &ctx.consensus.status().voters);
    let from = view.level();
    let to = all.min(ctx.level);
    if to <= from {
        return Ok(());
    }
    match ctx.consensus.propose_leading(Command::RaiseLevel { to }).await? {
        Reply::Refused(refusal) => tracing::info!(%refusal, "raise the feature level"),
        _ => tracing::info!(from, to, "the cluster has a new feature level"),
    }
    Ok(())
}

/// Makes the configured `admins` administrators, so
/// that no other client can claim a new cluster. A cluster without configured admins stays open to
/// all its clients until one of them creates a grant.
pub(crate) async fn grant_admins(ctx: &NodeContext) -> Result<(), WorkFailed> {
    let view = ctx.view()?;
    if ctx.admins.is_empty() || view.has_grants() {
        return Ok(());
    }
    for client in &ctx.admins {
        let grant = Command::Grant { client: client.clone(), repo: None, role: Role::Admin };
        ctx.propose_leading(grant).await?;
        tracing::info!(%client, "is an administrator");
    }
    Ok(())
}

/// The highest level supported by all nodes that are neither lost nor retired. A voter that is not
/// in the catalogue yet, as during bootstrap, is assumed to support only the floor.
fn attainable(nodes: &[NodeRecord], levels: &BTreeMap<NodeId, u32>, voters: &BTreeSet<NodeId>) -> u32 {
    let has_unknown_voter = voters.iter().any(|voter| nodes.iter().all(|node| node.id != *voter));
    let counting = nodes.iter().filter(|node| node.state.counts());
    let level = |node: &NodeRecord| levels.get(&node.id).copied().unwrap_or(LEVEL_FIRST);
    let lowest = counting.map(level).min().unwrap_or(LEVEL_FIRST);
    if has_unknown_voter { lowest.min(LEVEL_FLOOR) } else { lowest }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::topology::NodeState;

    #[test]
    fn the_lowest_level_decides_unless_its_node_is_gone() {
        let node = |id: u64, state| NodeRecord {
            id: NodeId(id),
            name: "n".parse().unwrap(),
            region: "a/b".parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1,
            state,
        };
        let states = [NodeState::Up, NodeState::Down, NodeState::Lost, NodeState::Retired];
        let nodes: Vec<_> = (1..).zip(states).map(|(id, state)| node(id, state)).collect();
        let of = |levels: &[u32], voters: &[u64]| {
            let levels = (1..).map(NodeId).zip(levels.iter().copied()).collect();
            attainable(&nodes, &levels, &voters.iter().copied().map(NodeId).collect())
        };
        assert_eq!(of(&[3, 2, 1, 1], &[1, 2]), 2, "a down node counts, a lost one does not");
        assert_eq!(of(&[3, 3], &[1]), 3);
        assert_eq!(of(&[3], &[1]), 1, "nothing is known of the other");
        assert_eq!(of(&[99, 99], &[1, 9]), LEVEL_FLOOR, "an initial voter without a heartbeat yet");
        assert_eq!(attainable(&[], &BTreeMap::new(), &BTreeSet::new()), 1);
    }
}
