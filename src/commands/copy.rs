//! `farshore copy`: copies snapshots from another repository.

use crate::args::{CopyArgs, Global};
use crate::context::filter::select_snapshots;
use crate::context::profile;
use crate::context::signals::run_with_progress;
use crate::exit::{self, Exit};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::warn;
use crate::output::text::count;
use farshore_client::Error;
use farshore_client::copy::Copied;
use farshore_core::units::Bytes;
use serde_json::json;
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
    if own_key {
        // The destination's credentials do not apply to the source.
        source.key_file = args.from_key_file.clone();
        source.recovery_key_file = None;
        source.password_file = args.from_password_file.clone();
        source.password_command = args.from_password_command.clone();
        source.password = None;
    }
    let from = profile::open(&source).await?;
    if from.id() == to.id() {
        return Err(Exit::failure(
            "a repository cannot be copied into itself: --repo is where the copies go",
        ));
    }
    let is_named = !args.snapshots.is_empty();
    let snapshots = select_snapshots(&from, &args.snapshots, args.filter).await?;
    let (mut copied, mut skipped, mut incomplete) = (0, 0, 0);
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
                skipped += 1;
                if !global.json && !global.quiet {
                    println!("snapshot {} is there already as {}", snapshot.id.short(), there.id.short());
                }
                continue;
            }
            Copied::Incomplete { id, newer: true } if !is_named => {
                incomplete += 1;
                let text = format!(
                    "{} lacks paths of snapshot {}. Newer ones are there: name it to have it completed, and be the latest",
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
        let id = summary.snapshot.map(|id| id.to_string()).unwrap_or_default();
        if global.json {
            let line = json!({
                "message_type": "copied", "source_snapshot": snapshot.id.to_string(), "snapshot_id": id,
                "bytes_read": summary.info.stats.bytes_read, "bytes_sent": summary.info.stats.bytes_sent,
            });
            println!("{line}");
        } else if !global.quiet {
            let (read, sent) = (summary.info.stats.bytes_read, summary.info.stats.bytes_sent);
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
        println!("{}", json!({"message_type": "summary", "copied": copied, "skipped": skipped}));
    } else if !global.quiet {
        println!("{} copied, {skipped} there already", count(copied, "snapshot"));
    }
    match incomplete {
        0 => Ok(exit::OK),
        some => Err(Exit::failure(format!(
            "{} left incomplete, each named above; later ones of their hosts and paths may wait for them: copy again",
            count(some, "copy")
        ))),
    }
}
