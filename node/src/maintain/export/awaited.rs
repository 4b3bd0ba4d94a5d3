//! Finds the log entries that `timing.wait_for_export` applies to. The leader and the node that
//! holds the client's call each read them from their own log, so they exchange no message.

use crate::maintain::context::NodeContext;
use crate::raft::types::{Entry, EntryPayload};
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, JobReport, RepoChange};
use farshore_core::id::SnapshotId;
use std::ops::RangeInclusive;

/// Whether the command's reply promises something that must outlast the replicas. The steps of a
/// running backup do not, nor do reports, except the one that confirms a snapshot.
pub(crate) fn is_awaited(command: &Command) -> bool {
    match command {
        // A departure promises nothing before the snapshot that follows it.
        Command::CommitSnapshot { snapshot, .. } => snapshot.label.is_backup(),
        Command::ChangeRepository { change, .. } => !matches!(change, RepoChange::MarkVerified { .. }),
        Command::ChangeMembers { versions, .. } => versions.is_some(),
        Command::CreateRepository { .. }
        | Command::CorrectTime { .. }
        | Command::ConfirmTime { .. }
        | Command::UseDefaultPolicy { .. }
        | Command::AdaptPolicy { .. }
        | Command::CommitRevision { .. }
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

/// The index of the first entry after `after` and up to `to` that reports this snapshot as saved.
pub(crate) fn first_report(
    ctx: &NodeContext,
    after: u64,
    to: u64,
    id: SnapshotId,
) -> Result<Option<u64>, WorkFailed> {
    let is_report = |entry: &Entry| {
        let EntryPayload::Normal(payload) = &entry.payload else { return false };
        payload.open().is_ok_and(|proposed| reported_snapshot(&proposed.command) == Some(id))
    };
    Ok(entries_where(ctx, after, to, is_report)?.map(|found| *found.start()))
}

/// The snapshot that a command confirms.
pub(crate) fn reported_snapshot(command: &Command) -> Option<SnapshotId> {
    match command {
        Command::ReportJob { report: JobReport::Saved { snapshot, .. }, .. } => Some(*snapshot),
        _ => None,
    }
}

/// The index of the last entry after `after` and up to `to` that `matches`.
pub(super) fn last_entry_where(
    ctx: &NodeContext,
    after: u64,
    to: u64,
    matches: fn(&Entry) -> bool,
) -> Result<Option<u64>, WorkFailed> {
    Ok(entries_where(ctx, after, to, matches)?.map(|found| *found.end()))
}

/// The indexes of the first and the last entry after `after` and up to `to` that `matches`.
fn entries_where(
    ctx: &NodeContext,
    mut after: u64,
    to: u64,
    matches: impl Fn(&Entry) -> bool,
) -> Result<Option<RangeInclusive<u64>>, WorkFailed> {
    let mut found = None::<RangeInclusive<u64>>;
    while after < to {
        // Purged entries cannot be inspected, so assume that they match.
        let entries = ctx.consensus.entries(after + 1)?.unwrap_or_default();
        let Some(end) = entries.last() else { return Ok(Some(to..=to)) };
        after = end.log_id.index;
        let mut matching = entries.iter().filter(|entry| entry.log_id.index <= to && matches(entry));
        let Some(first) = matching.next() else { continue };
        let last = matching.next_back().unwrap_or(first);
        found = Some(found.map_or(first.log_id.index, |found| *found.start())..=last.log_id.index);
    }
    Ok(found)
}

fn holds_awaited(entry: &Entry) -> bool {
    let EntryPayload::Normal(payload) = &entry.payload else { return false };
    payload.open().is_ok_and(|proposed| is_awaited(&proposed.command))
}
