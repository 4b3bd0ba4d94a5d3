//! Moves the shards out of the stores that are being removed, and forgets each once it is empty.

use super::state::{Member, State};
use super::supervisor::Supervisor;
use super::{layout, sheet};
use crate::exit::Exit;
use crate::health::status::is_away;
use farshore_client::api::NodeStatus;
use farshore_client::{Client, Error};
use farshore_core::topology::{Change, NodeState};
use std::path::Path;
use std::time::Duration;

const POLL: Duration = Duration::from_secs(1);
/// Polls in a row without repair work, after which a removal is reported as stuck.
const STUCK_POLLS: u32 = 30;

/// Returns once no store is leaving. A removal that the cluster refuses is reported and dropped.
pub async fn remove_leaving(
    dir: &Path,
    state: &mut State,
    client: &Client,
    supervisor: &Supervisor,
) -> Result<(), Exit> {
    let mut idle_polls = 0;
    while let Some(at) = state.stores.iter().position(|member| member.leaving) {
        let Member { label, store, nodes, .. } = state.stores[at].clone();
        match step(&state.stores[at], client).await {
            Ok(true) => {
                state.stores.remove(at);
                save_stores(dir, state)?;
                for node in &nodes {
                    supervisor.dismiss(&node.name).await;
                    layout::clear_node_dir(dir, &node.name)?;
                }
                println!("Store {label} is removed. You can delete {store}.");
            }
            Err(Error::Policy(why)) => {
                eprintln!("warning: store {label} stays, because it cannot be removed: {why}");
                state.stores[at].leaving = false;
                save_stores(dir, state)?;
            }
            Ok(false) => tokio::time::sleep(POLL).await,
            Err(error) => {
                tracing::info!(%error, %label, "removing a store");
                let is_idle = client.status().await.is_ok_and(|status| status.repair.running == 0);
                idle_polls = if is_idle { idle_polls + 1 } else { 0 };
                if idle_polls == STUCK_POLLS {
                    eprintln!(
                        "warning: store {label} is not removed yet: {error}; if `farshore check` finds unreadable \
                         packs, see docs/runbooks/damaged-snapshots.md"
                    );
                }
                tokio::time::sleep(POLL).await;
            }
        }
    }
    Ok(())
}

/// The targets of notifications may have changed meanwhile.
fn save_stores(dir: &Path, state: &State) -> Result<(), Exit> {
    let saved = State::change(dir, |saved| saved.stores.clone_from(&state.stores))?;
    sheet::refresh(dir, &saved)
}

/// Applies the next change to the store's nodes. Returns true once all are retired.
async fn step(member: &Member, client: &Client) -> Result<bool, Error> {
    let status = client.status().await?;
    let is_own =
        |known: &&NodeStatus| member.nodes.iter().any(|node| node.id == Some(known.node.id.to_string()));
    let own = status.nodes.iter().filter(is_own).filter(|known| known.node.state != NodeState::Retired);
    let own: Vec<&NodeStatus> = own.collect();
    let changes: Vec<Change> = own.iter().copied().filter_map(next_change).collect();
    if status.stale || changes.is_empty() {
        return Ok(own.is_empty() && !status.stale);
    }
    // A drain moves only the shards of this history.
    if !client.histories().await?.others.is_empty() {
        return Err(Error::Policy(
            "another history may need its shards; see `farshore cluster history`".into(),
        ));
    }
    let operator = client.operator()?;
    let plan = operator.plan(&changes, true, &[]).await?;
    if changes.iter().all(|change| matches!(change, Change::Remove(_))) {
        // This is refused until the shards are rebuilt elsewhere, and is then tried again.
        operator.apply(plan.epoch, Some(&changes), false, false).await?;
        return Ok(false);
    }
    // With fewer stores the packs may need another code.
    match operator.apply(plan.epoch, Some(&changes), false, !plan.refused.is_empty()).await {
        Ok(_) => println!("Moving the shards out of store {}; backups go on.", member.label),
        Err(error) if plan.refused.is_empty() => return Err(error),
        // A node that missed a few heartbeats is no reason to give the removal up.
        Err(error) if has_suspect(&status.nodes) || has_suspect(&client.status().await?.nodes) => {
            return Err(error);
        }
        Err(Error::Invalid(why) | Error::Refused(why)) => return Err(Error::Policy(why)),
        Err(error) => return Err(error),
    }
    Ok(false)
}

fn has_suspect(nodes: &[NodeStatus]) -> bool {
    nodes.iter().any(|known| known.node.state == NodeState::Suspect)
}

/// A draining node retires by itself, unless it cannot run to delete its old copies.
fn next_change(known: &NodeStatus) -> Option<Change> {
    match known.node.state {
        NodeState::Draining if !is_away(known.node.state, known.silent_ms) => None,
        NodeState::Draining | NodeState::Lost => Some(Change::Remove(known.node.id)),
        _ => Some(Change::Drain(known.node.id)),
    }
}
