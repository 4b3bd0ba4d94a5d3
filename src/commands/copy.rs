//! `farshore copy`: copies snapshots from another repository.

use crate::args::{CopyArgs, Global};
use crate::exit::{self, Exit};
use crate::input::filter::select_snapshots;
use crate::input::profile;
use crate::input::signals::run_with_progress;
use crate::output::json::{self, Id};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::warn;
use crate::output::text::count;
use farshore_client::Error;
use farshore_client::copy::Copied;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Runs `farshore copy`.
pub async fn run(args: CopyArgs, global: &Global) -> Result<u8, Exit> {
    let to = profile::open(global).await?;
    let own_passphrase = args.from_password_file.is_some() || args.from_password_command.is_some();
    let own_key = own_passphrase || args.from_key_file.is_some();
    let in_file = args.from_repository_file.as_deref().map(profile::repo_name_in).transpose()?;
    let mut source = Global { repo: in_file.or(args.from_repo.clone()), ..global.clone() };
    if let Some(profile) = &args.from_profile {
        source.profile = Some(profile.clone());
        // `--near` names a region of the destination, which the source cluster may not have.
        source.near = None;
    }
    if !args.from_stores.is_empty() {
        (source.stores, source.near) = (args.from_stores.clone(), None);
    }
    if own_key {
        // The destination's credentials do not apply to the source.
        source.key_file = args.from_key_file.clone();
        source.recovery_key_file = None;
        source.password_file = args.from_password_file.clone();
        source.password_command = args.from_password_command.clone();
        source.password = None;
    }
    let from = profile::open_for_transfer(&source).await?;
    // The stores may hold another history of the same repository.
    if from.id() == to.id() && args.from_stores.is_empty() {
        return Err(Exit::failure(
            "a repository cannot be copied into itself: --repo must name the destination",
        ));
    }
    let is_named = !args.snapshots.is_empty();
    let snapshots = select_snapshots(&from, &args.snapshots, args.filter).await?;
    let mut copied = 0;
    let mut skipped = 0;
    let mut incomplete = 0;
    let mut degraded = false;
    // The last copy in a group of host and paths becomes its `latest`. So after an incomplete copy,
    // the group's later snapshots wait until it is completed.
    let mut waiting = BTreeSet::new();
    for snapshot in &snapshots {
        let group = (snapshot.info.host.clone(), snapshot.info.paths.clone());
        if waiting.contains(&group) {
            continue;
        }
        let begun = match to.copy_of(snapshot).await? {
            Copied::Not => false,
            Copied::Whole(there) => {
                to.inherit_lock(&from, snapshot).await?;
                skipped += 1;
                if !global.json && !global.quiet {
                    println!("snapshot {} was already copied as {}", snapshot.id.short(), there.id.short());
                }
                continue;
            }
            Copied::Incomplete { id, newer: true } if !is_named => {
                incomplete += 1;
                let text = format!(
                    "{} is an incomplete copy of snapshot {}, and newer copies exist; give its id to complete it, which makes it the latest",
                    id.short(),
                    snapshot.id.short()
                );
                warn(global, &text);
                continue;
            }
            Copied::Incomplete { .. } => true,
        };
        let meter = Arc::new(Meter::new(global, Work::Copy));
        let copy = async {
            match to.copy(&from, snapshot, meter.clone()).await {
                Ok(summary) => Ok(Ok(summary)),
                Err(error @ Error::CopyIncomplete { .. }) => Ok(Err(error)),
                Err(error) => Err(error),
            }
        };
        let summary = match run_with_progress(&meter, copy).await? {
            Ok(summary) => summary,
            Err(error) => {
                incomplete += 1;
                warn(global, &error.to_string());
                if !begun {
                    waiting.insert(group);
                }
                continue;
            }
        };
        copied += 1;
        degraded |= summary.under_target > 0;
        let id = summary.snapshot.map(|id| id.to_string()).unwrap_or_default();
        if global.json {
            let stats = &summary.info.stats;
            json::print(&CopiedSnapshot {
                source_snapshot: Id::new(snapshot.id),
                snapshot_id: Id::new(id),
                bytes_read: stats.bytes_read,
                bytes_sent: stats.bytes_sent,
            });
        } else if !global.quiet {
            let read = summary.info.stats.bytes_read;
            let sent = summary.info.stats.bytes_sent;
            let short = id.get(..8).unwrap_or(&id);
            println!(
                "snapshot {} copied as {short}: read {}, sent {}",
                snapshot.id.short(),
                Bytes(read),
                Bytes(sent)
            );
        }
    }
    if global.json {
        json::print(&Summary { copied, skipped });
    } else if !global.quiet {
        println!("{} copied, {skipped} already present", count(copied, "snapshot"));
    }
    if degraded {
        warn(global, "some data has less redundancy than it should; `farshore status` says what to do");
    }
    match incomplete {
        0 if degraded => Ok(exit::UNDER_TARGET),
        0 => Ok(exit::OK),
        some => Err(Exit::failure(format!(
            "{} left incomplete (listed above); later snapshots of the same host and paths may be waiting: run copy again",
            count(some, "copy")
        ))),
    }
}

/// A snapshot that was copied.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "copied")]
struct CopiedSnapshot {
    /// The snapshot in the source repository.
    source_snapshot: Id,
    /// The copy in the destination.
    snapshot_id: Id,
    /// Bytes read from the source.
    bytes_read: u64,
    /// Bytes sent to nodes, including parity.
    bytes_sent: u64,
}

/// The last line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
struct Summary {
    /// Number of snapshots copied.
    copied: u64,
    /// Number of snapshots that had been copied before.
    skipped: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};
    use crate::output::progress::lines::BackupStatus;

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<BackupStatus>(), tagged::<CopiedSnapshot>(), tagged::<Summary>()];
        assert_lines("copy", "Progress lines, a line for each copied snapshot, then a summary.", &lines);
    }
}
