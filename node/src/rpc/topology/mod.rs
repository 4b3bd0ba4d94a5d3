//! Topology calls: plan and apply changes, and migrate regions. Any node can serve them. It
//! validates against a linearizable view, and the command is refused if the topology epoch has
//! changed since.

mod assess;
mod refusals;

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::rpc::auth::Gate;
use crate::rpc::internal;
use assess::assess;
use farshore_core::catalogue::{Command, Refusal};
use farshore_core::limits::TOPOLOGY_CHANGES_MAX;
use farshore_core::topology::{Change, NodeRecord, Region};
use farshore_proto::convert::{exactly, list};
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire::{
    ApplyTopologyRequest, CancelMigrationRequest, MigrateRequest, PlanTopologyReply, PlanTopologyRequest,
    TopologyChange, TopologyReply,
};

/// Previews changes without applying them.
pub(crate) async fn plan_topology(
    ctx: &NodeContext,
    request: PlanTopologyRequest,
) -> Result<PlanTopologyReply, ApiError> {
    let mut changes = changes_of(request.changes)?;
    let added: Vec<NodeRecord> =
        list(request.added, TOPOLOGY_CHANGES_MAX, "hypothetical nodes", NodeRecord::try_from)?;
    let view = confirmed(ctx).await?;
    let intent = view.intent().map_err(internal)?;
    let moved = parse_regions(&request.migrate_from, &request.migrate_to)?;
    if let Some((from, _)) = &moved {
        let leaving = leaving(&view, from)?;
        changes.retain(|change| leaving.iter().all(|leaves| leaves.node() != change.node()));
        changes.extend(leaving);
    }
    let found = assess(ctx, &view, &changes, &added, moved.as_ref(), false).await?;
    Ok(found.into_wire(intent.epoch, changes))
}

/// Validates and applies changes.
pub(crate) async fn apply_topology(
    ctx: &NodeContext,
    gate: &Gate,
    caller: Caller,
    request: ApplyTopologyRequest,
) -> Result<TopologyReply, ApiError> {
    let token = token(&request.request)?;
    let epoch = request.epoch;
    let view = confirmed(ctx).await?;
    let intent = view.intent().map_err(internal)?;
    // A retry after a lost reply: the epoch has moved on, but the request id identifies it.
    let again = intent.epoch.checked_sub(1) == Some(epoch) && intent.request == token;
    let changes = changes_of(request.changes)?;
    if !again && intent.epoch != epoch {
        return Err(Refusal::StaleTopology(intent.epoch).into());
    }
    if !again {
        if changes.is_empty() {
            return Err(ApiError::Invalid("name the nodes to drain or remove".into()));
        }
        let found = assess(ctx, &view, &changes, &[], None, request.recode).await?;
        if !found.refused.is_empty() {
            return Err(ApiError::Invalid(found.refused.join("; ")));
        }
        if found.preview.given_up > 0 && !request.accept_loss {
            return Err(ApiError::Invalid(format!(
                "{} packs could be read again if the lost nodes came back, and may need these; pass --accept-loss if they \
                 are gone for good",
                found.preview.given_up
            )));
        }
    }
    submit(ctx, gate, caller, epoch, Command::ChangeTopology { request: token, epoch, changes }).await
}

/// Validates and starts the migration of one region to another.
pub(crate) async fn start_migration(
    ctx: &NodeContext,
    gate: &Gate,
    caller: Caller,
    request: MigrateRequest,
) -> Result<TopologyReply, ApiError> {
    let token = token(&request.request)?;
    let epoch = request.epoch;
    let cold = request.cold;
    let moved = parse_regions(&request.from, &request.to)?;
    let moved =
        moved.ok_or_else(|| ApiError::Invalid("a migration needs a source and a target region".into()))?;
    let view = confirmed(ctx).await?;
    let intent = view.intent().map_err(internal)?;
    let again = intent.epoch.checked_sub(1) == Some(epoch) && intent.request == token;
    if !again {
        let changes = leaving(&view, &moved.0)?;
        let found = assess(ctx, &view, &changes, &[], Some(&moved), false).await?;
        if !found.refused.is_empty() {
            return Err(ApiError::Invalid(found.refused.join("; ")));
        }
    }
    let (from, to) = moved;
    submit(ctx, gate, caller, epoch, Command::Migrate { request: token, epoch, from, to, cold }).await
}

/// Cancels a migration. Shards that have already moved stay where they are.
pub(crate) async fn abort_migration(
    ctx: &NodeContext,
    gate: &Gate,
    caller: Caller,
    request: CancelMigrationRequest,
) -> Result<TopologyReply, ApiError> {
    let token = token(&request.request)?;
    let epoch = request.epoch;
    let from = request.from.parse()?;
    submit(ctx, gate, caller, epoch, Command::EndMigration { request: token, epoch, from, keep: true }).await
}

/// Parses the source and target regions; `None` if both are empty.
fn parse_regions(from: &str, to: &str) -> Result<Option<(Region, Region)>, ApiError> {
    match (from, to) {
        ("", "") => Ok(None),
        (from, to) => Ok(Some((from.parse()?, to.parse()?))),
    }
}

/// A drain for each node of the region that is neither lost nor retired.
fn leaving(view: &View, from: &Region) -> Result<Vec<Change>, ApiError> {
    let nodes = view.nodes().map_err(internal)?.into_iter();
    let here = nodes.filter(|node| node.region == *from);
    Ok(here.filter(|node| node.state.counts()).map(|node| Change::Drain(node.id)).collect())
}

async fn submit(
    ctx: &NodeContext,
    gate: &Gate,
    caller: Caller,
    epoch: u64,
    command: Command,
) -> Result<TopologyReply, ApiError> {
    gate.submit(ctx, caller, command).await?;
    Ok(TopologyReply { epoch: epoch + 1 })
}

async fn confirmed(ctx: &NodeContext) -> Result<View, ApiError> {
    ctx.consensus.read_index().await?;
    ctx.view().map_err(internal)
}

fn token(bytes: &[u8]) -> Result<[u8; 16], ApiError> {
    let token: [u8; 16] = exactly(bytes, "a request id")?;
    match token {
        none if none == [0; 16] => Err(ApiError::Invalid("a request id must be random, not zero".into())),
        _ => Ok(token),
    }
}

fn changes_of(changes: Vec<TopologyChange>) -> Result<Vec<Change>, ApiError> {
    list(changes, TOPOLOGY_CHANGES_MAX, "changes", Change::try_from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_id_is_sixteen_bytes_and_not_zero() {
        assert!(token(&[1; 16]).is_ok() && token(&[0; 16]).is_err() && token(&[1; 15]).is_err());
    }
}
