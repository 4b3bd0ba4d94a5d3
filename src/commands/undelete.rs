//! `farshore undelete`: lists the trash, and recovers snapshots from it.

use crate::args::{Global, UndeleteArgs};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::output::json::{self, Time};
use crate::output::snapshot::SnapshotJson;
use crate::output::table::{Table, left};
use crate::output::terminal::{self, display_paths, print_info};
use crate::output::text::count;
use crate::output::zone;
use farshore_client::Repository;
use farshore_client::error::Error;
use farshore_client::list::{Filter, Listing, Snapshot};
use farshore_core::catalogue::SnapshotMarks;
use farshore_core::id::SnapshotId;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;

/// Runs `farshore undelete`.
pub async fn run(args: UndeleteArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let trash = repository.trash(&Filter::default()).await?;
    if args.snapshots.is_empty() {
        return show_trash(&repository, &trash, global).await;
    }
    let ids = args.snapshots.iter().map(|name| match trash.id_of(name) {
        Err(Error::SnapshotMissing(name)) => Err(Exit::failure(format!(
            "no snapshot in the trash matches {name:?}; farshore undelete lists the trash"
        ))),
        found => found.map_err(Exit::from),
    });
    let ids = Vec::from_iter(ids.collect::<Result<BTreeSet<SnapshotId>, Exit>>()?);
    // The cluster's count leaves out what an attempt has done whose answer was lost.
    repository.undelete(&ids).await?;
    let undeleted = ids.len() as u32;
    if global.json {
        json::print(&Summary { undeleted });
    } else {
        print_info(global, &format!("{} recovered", count(undeleted.into(), "snapshot")));
        print_info(
            global,
            "retention rules that have removed one will do so again at their next run, unless it is locked",
        );
    }
    Ok(exit::OK)
}

async fn show_trash(repository: &Repository, trash: &Listing, global: &Global) -> Result<u8, Exit> {
    let trash_ms = repository.settings().await?.0.trash_ms();
    let expiry = |marks: &SnapshotMarks| marks.forgotten_ms.unwrap_or_default().saturating_add(trash_ms);
    if global.json {
        if let Some(notice) = trash.notice() {
            terminal::warn(global, &notice);
        }
        let row = |s: &Snapshot| TrashedSnapshot {
            snapshot: s.into(),
            forgotten: s.marks.forgotten_ms.map(Time::from_ms),
            gone_after: Time::from_ms(expiry(&s.marks)),
        };
        json::print(&trash.snapshots.iter().map(row).collect::<Vec<_>>());
        return Ok(exit::OK);
    }
    let mut table = Table::new(["ID", "Time", "Expires", "Host", "Paths"].map(left));
    for s in &trash.snapshots {
        let time = zone::time(s.info.time_ms);
        let expires = zone::time(expiry(&s.marks));
        table.row([s.id.short(), time, expires, s.info.host.clone(), display_paths(&s.info.paths).join(" ")]);
    }
    for s in &trash.unreadable {
        let note = format!("NOT READABLE (committed {}): {}", zone::time(s.committed_ms), s.why);
        table.row([s.id.short(), "-".into(), zone::time(expiry(&s.marks)), "-".into(), note]);
    }
    println!("{table}");
    println!("{} in the trash", count((trash.snapshots.len() + trash.unreadable.len()) as u64, "snapshot"));
    Ok(exit::OK)
}

/// A snapshot in the trash.
#[derive(Serialize, JsonSchema)]
struct TrashedSnapshot {
    #[serde(flatten)]
    snapshot: SnapshotJson,
    /// When the snapshot was moved to the trash.
    forgotten: Option<Time>,
    /// When the snapshot is deleted permanently.
    gone_after: Time,
}

/// The result of recovering snapshots.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
struct Summary {
    /// Number of snapshots recovered.
    undeleted: u32,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged, untagged};

    #[test]
    fn schema_is_current() {
        let lines = [untagged::<Vec<TrashedSnapshot>>(), tagged::<Summary>()];
        assert_lines("undelete", "One array of the snapshots in the trash, or a summary.", &lines);
    }
}
