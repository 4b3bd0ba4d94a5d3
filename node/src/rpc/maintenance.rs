//! Calls for maintenance settings (`Upkeep` on the wire) and for the verification records of moved
//! data.

use super::auth::Gate;
use super::internal;
use crate::maintain::context::NodeContext;
use farshore_core::catalogue::{Command, Subject, Verification};
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire;

/// Returns the current maintenance settings.
pub(crate) async fn get_settings(ctx: &NodeContext) -> Result<wire::Upkeep, ApiError> {
    ctx.consensus.read_index().await?;
    Ok(ctx.view().map_err(internal)?.upkeep().map_err(internal)?.into())
}

/// Replaces all maintenance settings.
pub(crate) async fn set_settings(
    ctx: &NodeContext,
    gate: &Gate,
    caller: Caller,
    request: wire::Upkeep,
) -> Result<wire::Upkeep, ApiError> {
    let command = Command::SetUpkeep { upkeep: request.try_into()? };
    gate.submit(ctx, caller, command).await?;
    get_settings(ctx).await
}

/// Lists the verification records.
pub(crate) async fn list_verifications(ctx: &NodeContext) -> Result<wire::ListVerificationsReply, ApiError> {
    ctx.consensus.read_index().await?;
    let rows = ctx.view().map_err(internal)?.verifications().map_err(internal)?;
    Ok(wire::ListVerificationsReply { records: rows.iter().map(|(_, row)| record(row)).collect() })
}

fn record(row: &Verification) -> wire::Verification {
    let node = if let Subject::Node(node) = row.subject { node.0 } else { 0 };
    wire::Verification { node, ended_ms: row.ended_ms.unwrap_or(0), stripes: row.stripes, short: row.short }
}
