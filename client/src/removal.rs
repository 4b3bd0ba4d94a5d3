//! Takes the nodes of a store out of a cluster, one change at a time.

use crate::api::NodeFacts;
use crate::api::NodeStatus;
use crate::client::Client;
use crate::error::Error;
use farshore_core::id::NodeId;
use farshore_core::topology::{Change, NodeState};

/// A draining node keeps its state when it goes down, so it counts as down after this long.
const DRAINING_DOWN_MS: u64 = 10_000;

/// How far a removal is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Removal {
    /// This step has started to move the shards.
    Begun,
    /// The cluster is at work.
    Waiting,
    /// All nodes are retired.
    Done,
}

/// Applies the next change to these nodes. [`Error::Policy`] means that they must stay; after any
/// other error, call it again. With `accept_loss`, lost nodes go although packs may need them.
pub async fn step(client: &Client, nodes: &[NodeId], accept_loss: bool) -> Result<Removal, Error> {
    let (status, details) = client.detailed_status().await?;
    let cannot_delete = |node: &NodeId| details.facts.get(node).is_some_and(NodeFacts::keeps_old_copies);
    let is_own = |known: &&NodeStatus| nodes.contains(&known.node.id);
    let own = status.nodes.iter().filter(is_own).filter(|known| known.node.state != NodeState::Retired);
    let own: Vec<&NodeStatus> = own.collect();
    let changes: Vec<Change> =
        own.iter().filter_map(|known| next_change(known, cannot_delete(&known.node.id))).collect();
    if status.stale || changes.is_empty() {
        return Ok(if own.is_empty() && !status.stale { Removal::Done } else { Removal::Waiting });
    }
    // A drain moves only the shards of this history.
    if !client.histories().await?.others.is_empty() {
        return Err(Error::Policy(
            "another history may need its data; see `farshore cluster history`".into(),
        ));
    }
    let operator = client.operator()?;
    let plan = operator.plan(&changes, &[]).await?;
    if changes.iter().all(|change| matches!(change, Change::Remove(_))) {
        // A store that can still be read is never given up.
        let accept_loss = accept_loss
            && own
                .iter()
                .all(|known| !cannot_delete(&known.node.id) || is_away(known.node.state, known.silent_ms));
        // This is refused until the shards are rebuilt elsewhere, and is then tried again.
        operator.apply(plan.epoch, &changes, accept_loss, false).await?;
        return Ok(Removal::Waiting);
    }
    // With fewer stores the packs may need another code.
    match operator.apply(plan.epoch, &changes, false, !plan.refused.is_empty()).await {
        Ok(_) => Ok(Removal::Begun),
        Err(error) if plan.refused.is_empty() => Err(error),
        Err(error) if !is_settled(&status.nodes, &client.status().await?.nodes) => Err(error),
        Err(Error::Invalid(why) | Error::Refused(why)) => Err(Error::Policy(why)),
        Err(error) => Err(error),
    }
}

/// A refusal is final only if no node has missed heartbeats, or has changed its state since the changes were chosen.
fn is_settled(before: &[NodeStatus], after: &[NodeStatus]) -> bool {
    let state = |known: &NodeStatus| (known.node.id, known.node.state);
    before.iter().map(state).eq(after.iter().map(state))
        && before.iter().all(|known| known.node.state != NodeState::Suspect)
}

/// A draining node retires by itself, unless it cannot delete its old copies.
fn next_change(known: &NodeStatus, cannot_delete: bool) -> Option<Change> {
    match known.node.state {
        NodeState::Draining if !cannot_delete && !is_away(known.node.state, known.silent_ms) => None,
        NodeState::Draining | NodeState::Lost => Some(Change::Remove(known.node.id)),
        _ => Some(Change::Drain(known.node.id)),
    }
}

/// Whether a node is unreachable, given its state and the time since its last heartbeat.
pub fn is_away(state: NodeState, silent_ms: u64) -> bool {
    match state {
        NodeState::Draining => silent_ms > DRAINING_DOWN_MS,
        state => !state.answers() && state != NodeState::Retired,
    }
}
