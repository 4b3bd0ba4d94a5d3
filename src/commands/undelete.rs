//! `farshore undelete`: lists the trash, and recovers snapshots from it.

use crate::args::{Global, UndeleteArgs};
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::output::snapshot::{count_snapshots, snapshot_json};
use crate::output::terminal::print_info;
use crate::output::terminal::{self, display_path};
use crate::output::zone;
use farshore_client::Repository;
use farshore_client::error::Error;
use farshore_client::list::{Filter, Listing, Snapshot};
use farshore_core::catalogue::SnapshotMarks;
use farshore_core::id::SnapshotId;
use farshore_core::units::rfc3339;
use serde_json::{Value, json};

/// Runs `farshore undelete`.
pub async fn run(args: UndeleteArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let trash = repository.trash(&Filter::default()).await?;
    if args.snapshots.is_empty() {
        return show_trash(&repository, &trash, global).await;
    }
    let ids = args.snapshots.iter().map(|name| match trash.id_of(name) {
        Err(Error::SnapshotMissing(name)) => Err(Exit::failure(format!(
            "no snapshot in the trash matches {name:?}; farshore undelete lists those that are there"
        ))),
        found => found.map_err(Exit::from),
    });
    let ids: Vec<SnapshotId> = ids.collect::<Result<_, Exit>>()?;
    let count = repository.undelete(&ids).await?;
    if global.json {
        println!("{}", json!({"message_type": "summary", "undeleted": count}));
    } else {
        print_info(global, &format!("brought back: {}", count_snapshots(count.into())));
    }
    Ok(exit::OK)
}

async fn show_trash(repository: &Repository, trash: &Listing, global: &Global) -> Result<u8, Exit> {
    let trash_ms = repository.settings().await?.0.trash_ms();
    let gone = |marks: &SnapshotMarks| marks.forgotten_ms.unwrap_or_default().saturating_add(trash_ms);
    if global.json {
        if let Some(notice) = trash.notice() {
            terminal::warn(global, &notice);
        }
        let row = |s: &Snapshot| {
            let mut value = snapshot_json(s);
            value["forgotten"] = s.marks.forgotten_ms.map(rfc3339).into();
            value["gone_after"] = rfc3339(gone(&s.marks)).into();
            value
        };
        println!("{}", Value::from(trash.snapshots.iter().map(row).collect::<Vec<_>>()));
        return Ok(exit::OK);
    }
    println!("{:<10} {:<20} {:<20} {:<16} Paths", "ID", "Time", "For good after", "Host");
    for s in &trash.snapshots {
        let paths: Vec<String> = s.info.paths.iter().map(|p| display_path(p)).collect();
        let (time, gone) = (zone::time(s.info.time_ms), zone::time(gone(&s.marks)));
        println!("{:<10} {time:<20} {gone:<20} {:<16} {}", s.id.short(), s.info.host, paths.join(" "));
    }
    for s in &trash.unreadable {
        let (time, gone) = (zone::time(s.committed_ms), zone::time(gone(&s.marks)));
        println!("{:<10} {:<20} {gone:<20} NOT READABLE (committed {time}): {}", s.id.short(), "-", s.why);
    }
    println!("{} in the trash", count_snapshots((trash.snapshots.len() + trash.unreadable.len()) as u64));
    Ok(exit::OK)
}
