//! Finds the log entries that `timing.wait_for_export` applies to. The leader and the node that
//! holds the client's call each read them from their own log, so they exchange no message.

use crate::maintain::context::NodeContext;
use crate::raft::types::{Entry, EntryPayload};
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, JobReport, RepoChange};

/// Whether the command's reply promises something that must outlast the replicas. The steps of a
/// running backup do not, nor do reports, except the one that confirms a snapshot.
pub(crate) fn is_awaited(command: &Command) -> bool {
    match command {
        Command::CommitSnapshot { snapshot, .. } => !snapshot.label.partial,
        Command::ChangeRepository { change, .. } => !matches!(change, RepoChange::MarkVerified { .. }),
        Command::CreateRepository { .. }
        | Command::ChangeTopology { .. }
        | Command::Migrate { .. }
        | Command::EndMigration { .. }
        | Command::SetUpkeep { .. }
        | Command::Grant { .. }
        | Command::Revoke { .. }
        | Command::ReportJob { report: JobReport::Saved { .. }, .. } => true,
        _ => false,
    }
}

/// The index of the last awaited entry after `after` and up to `to`.
pub(crate) fn last_awaited(ctx: &NodeContext, after: u64, to: u64) -> Result<Option<u64>, WorkFailed> {
    last_entry_where(ctx, after, to, holds_awaited)
}

/// The index of the last entry after `after` and up to `to` that `matches`.
pub(super) fn last_entry_where(
    ctx: &NodeContext,
    mut after: u64,
    to: u64,
    matches: fn(&Entry) -> bool,
) -> Result<Option<u64>, WorkFailed> {
    let mut last = None;
    while after < to {
        // Purged entries cannot be inspected, so assume that they match.
        let entries = ctx.consensus.entries(after + 1)?.unwrap_or_default();
        let Some(end) = entries.last() else { return Ok(Some(to)) };
        after = end.log_id.index;
        let found = entries.iter().rfind(|entry| entry.log_id.index <= to && matches(entry));
        last = found.map(|entry| entry.log_id.index).or(last);
    }
    Ok(last)
}

fn holds_awaited(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    payload.open().is_ok_and(|proposed| is_awaited(&proposed.command))
        || payload.operation().is_some_and(|operation| operation.is_awaited())
}
