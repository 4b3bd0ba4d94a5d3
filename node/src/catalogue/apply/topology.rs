//! Cluster membership: admits nodes under their incarnation, and stages and applies topology
//! changes by compare-and-set on the topology epoch.

use super::super::error::CatalogueError;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop, put_node, set_node_state};
use farshore_core::catalogue::{Refusal, Reply};
use farshore_core::limits::TOPOLOGY_CHANGES_MAX;
use farshore_core::topology::{Change, Intent, NodeRecord, NodeState};
use std::collections::BTreeSet;

pub(super) fn admit(tx: &mut Tx, node: &NodeRecord, incarnation: u64, level: u32) -> Outcome {
    if tx.get::<Incarnations>(&node.id)?.is_some_and(|known| known != incarnation) {
        return Err(Refusal::Emptied(node.id).into());
    }
    if level < tx.state.level {
        return Err(Refusal::LevelBehind { node: node.id, level, cluster: tx.state.level }.into());
    }
    let place = |node: &NodeRecord| (node.region.clone(), node.zone.clone(), node.capacity);
    let before = tx.get::<Nodes>(&node.id)?;
    let reply = put_node(tx, node)?;
    tx.put::<Incarnations>(&node.id, &incarnation)?;
    tx.put::<NodeLevels>(&node.id, &level)?;
    if before.as_ref().map(place) != Some(place(node)) {
        let mut intent = intent(tx)?;
        intent.epoch += 1;
        intent.request = [0; 16];
        tx.put::<Intents>(&IntentKey, &intent)?;
    }
    Ok(reply)
}

pub(super) fn stage(tx: &mut Tx, request: [u8; 16], epoch: u64, changes: &[Change]) -> Outcome {
    let Some(mut intent) = at_epoch(tx, request, epoch)? else { return Ok(Reply::Done) };
    check(tx, changes)?;
    intent.staged = changes.to_vec();
    advance_epoch(tx, intent, request)
}

/// Applies all changes or none: the caller rolls back a refused command.
pub(super) fn change(tx: &mut Tx, request: [u8; 16], epoch: u64, changes: &[Change]) -> Outcome {
    let Some(mut intent) = at_epoch(tx, request, epoch)? else { return Ok(Reply::Done) };
    check(tx, changes)?;
    for change in changes {
        apply_change(tx, *change, intent.leaving.contains(&change.node()))?;
        match change {
            Change::Drain(node) => intent.leaving.insert(*node),
            Change::Keep(node) | Change::Remove(node) => intent.leaving.remove(node),
        };
    }
    // Discard the staged changes for these nodes.
    intent.staged.retain(|staged| changes.iter().all(|change| change.node() != staged.node()));
    advance_epoch(tx, intent, request)
}

fn intent(tx: &Tx) -> Result<Intent, CatalogueError> {
    Ok(tx.get::<Intents>(&IntentKey)?.unwrap_or_default())
}

/// Returns the intent if it is at `epoch`, or `None` if this request was already applied.
pub(super) fn at_epoch(tx: &Tx, request: [u8; 16], epoch: u64) -> Result<Option<Intent>, Stop> {
    let intent = intent(tx)?;
    if intent.epoch == epoch {
        return Ok(Some(intent));
    }
    if request != [0; 16] && intent.request == request && Some(intent.epoch) == epoch.checked_add(1) {
        Ok(None)
    } else {
        Err(Refusal::StaleTopology(intent.epoch).into())
    }
}

pub(super) fn advance_epoch(tx: &mut Tx, mut intent: Intent, request: [u8; 16]) -> Outcome {
    intent.epoch += 1;
    intent.request = request;
    tx.put::<Intents>(&IntentKey, &intent)?;
    Ok(Reply::Done)
}

fn check(tx: &Tx, changes: &[Change]) -> Result<(), Stop> {
    if changes.len() > TOPOLOGY_CHANGES_MAX {
        return Err(Refusal::Malformed(format!("at most {TOPOLOGY_CHANGES_MAX} changes in one plan")).into());
    }
    let mut seen = BTreeSet::new();
    for node in changes.iter().map(|change| change.node()) {
        if !tx.has::<Nodes>(&node)? {
            return Err(Refusal::NoNode(node).into());
        }
        if !seen.insert(node) {
            return Err(Refusal::Malformed(format!("two changes for node {node} in one plan")).into());
        }
    }
    Ok(())
}

pub(super) fn apply_change(tx: &mut Tx, change: Change, leaving: bool) -> Result<(), Stop> {
    use NodeState::*;
    let id = change.node();
    let state = tx.get::<Nodes>(&id)?.ok_or(Refusal::NoNode(id))?.state;
    let way: &[NodeState] = match (change, state) {
        (Change::Drain(_), Draining) | (Change::Remove(_), Retired) => &[],
        // A lost node's shards must not count again until it returns.
        (Change::Drain(_), Lost) => return Err(Refusal::BadTransition(id, state).into()),
        (Change::Drain(_), _) => &[Draining],
        (Change::Keep(_), Draining) => &[Up],
        // The node was lost while draining.
        (Change::Keep(_), Lost) if leaving => &[],
        (Change::Keep(_), _) => return Err(Refusal::BadTransition(id, state).into()),
        // An empty node retires immediately. A node that holds shards must be drained first, or be
        // lost.
        (Change::Remove(_), Lost | Draining) => &[Retired],
        (Change::Remove(_), _) => &[Draining, Retired],
    };
    let mut from = state;
    for to in way {
        set_node_state(tx, id, from, *to)?;
        from = *to;
    }
    Ok(())
}
