//! Completes drains and migrations. The leader retires a draining node once it is empty, with a
//! compare-and-set on the topology epoch.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, Reply, Subject};
use farshore_core::host::random;
use farshore_core::id::{NodeId, PackNo};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::{Change, Intent, NodeState};

/// Retires at most one draining node that has no shards, no pending deletions and no vote.
pub(crate) async fn retire_drained(
    ctx: &NodeContext,
    view: &View,
    intent: &Intent,
) -> Result<(), WorkFailed> {
    let voters = ctx.consensus.status().voters;
    for node in intent.leaving.iter().filter(|node| !voters.contains(node)) {
        if !is_empty(view, *node)? {
            continue;
        }
        let request = random(ctx.host.entropy.as_ref());
        let epoch = intent.epoch;
        let changes = vec![Change::Remove(*node)];
        let reply =
            ctx.consensus.propose_leading(Command::ChangeTopology { request, epoch, changes }).await?;
        match reply {
            Reply::Refused(refusal) => tracing::debug!(%node, %refusal, "retire an empty node"),
            _ => tracing::info!(%node, "drained and retired"),
        }
        return Ok(());
    }
    Ok(())
}

/// Ends at most one migration whose nodes have all retired.
pub(crate) async fn finish_migrations(
    ctx: &NodeContext,
    view: &View,
    intent: &Intent,
) -> Result<(), WorkFailed> {
    for migration in view.migrations()? {
        // A node whose drain an operator has cancelled is not waited for.
        let mut gone = true;
        let mut keep = false;
        for node in &migration.nodes {
            let Some(state) = view.node(*node)?.map(|node| node.state) else { continue };
            let stays =
                !intent.leaving.contains(node) && !matches!(state, NodeState::Draining | NodeState::Retired);
            gone &= stays || state == NodeState::Retired;
            keep |= stays;
        }
        if !gone {
            continue;
        }
        let request = random(ctx.host.entropy.as_ref());
        let epoch = intent.epoch;
        let from = migration.from.clone();
        let command = Command::EndMigration { request, epoch, from, keep };
        match ctx.consensus.propose_leading(command).await? {
            Reply::Refused(refusal) => tracing::debug!(from = %migration.from, %refusal, "end a migration"),
            _ => tracing::info!(from = %migration.from, to = %migration.to, "migrated"),
        }
        return Ok(());
    }
    Ok(())
}

fn is_empty(view: &View, node: NodeId) -> Result<bool, CatalogueError> {
    let draining = view.node(node)?.is_some_and(|node| node.state == NodeState::Draining);
    // Moved stripes are verified before the node retires. Its copies are already deleted by then.
    let empty = view.moved(Subject::Node(node), None, 1)?.is_empty()
        && view.packs_held_by(node, PackNo(0), 1)?.rows.is_empty()
        && view.condemned(node, None, 1)?.rows.is_empty();
    Ok(draining && (empty || mutant(Mutant::RetireFull)))
}
