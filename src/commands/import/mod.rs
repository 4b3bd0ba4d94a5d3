//! `farshore import restic`: backs up each snapshot of a restic repository.
//!
//! `restic cat` supplies the index and the packs, and the blobs in them are decoded here. No other
//! restic command will do: `mount` needs FUSE, `restore` needs root and disk space, `dump` drops
//! hard links, devices and nanoseconds, and `ls` drops extended attributes and garbles names.

mod source;

mod blobs;

mod restic;

mod cache;
pub mod format;
mod relay;

use crate::args::{Global, ImportCommand};
use crate::context::profile;
use crate::context::signals::run_with_progress;
use crate::exit::{self, Exit};
use crate::output::json::{self, Id};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use crate::output::zone;
use blobs::Blobs;
use farshore_client::backup::{self, parent::Trust};
use farshore_client::client::Repository;
use farshore_client::format::path_list::summarize;
use farshore_client::list::{self, Filter};
use farshore_core::id::SnapshotId;
use farshore_core::units::Bytes;
use format::Snapshot;
use relay::Relay;
use restic::Restic;
use schemars::JsonSchema;
use serde::Serialize;
use source::ResticSource;
use std::sync::Arc;

/// Runs `farshore import`.
pub async fn run(ImportCommand::Restic(args): ImportCommand, global: &Global) -> Result<u8, Exit> {
    let relay = Arc::new(Relay::new(global));
    let restic = Restic::new(&args, relay.clone());
    let snapshots = restic.snapshots(args.snapshots.is_empty()).await.map_err(Exit::failure)?;
    let snapshots = select(snapshots, &args.snapshots)?;
    let to = profile::open(global).await?;
    let present = to.list(&Filter::default()).await?.snapshots;
    let mut unmatched: Vec<_> = present.iter().collect();
    let (mut summary, mut pending) = (Summary { dry_run: args.dry_run, ..Summary::default() }, Vec::new());
    let (mut incomplete, mut degraded) = (false, false);
    for snapshot in snapshots {
        let options = options(&snapshot);
        let Some(at) = unmatched.iter().position(|there| is_import(there, &options)) else {
            pending.push((snapshot, options));
            continue;
        };
        // Each import stands for one restic snapshot, even if there are two alike.
        let there = unmatched.swap_remove(at);
        incomplete |= warn_if_incomplete(there.id, there.info.stats.unreadable, global);
        summary.skipped += 1;
    }
    if pending.iter().any(|(_, options)| present.iter().any(|there| supersedes(there, options))) {
        warn(
            global,
            "newer snapshots of the same host and paths exist; an imported one becomes `latest` until the next backup",
        );
    }
    summary.imported = pending.len() as u64;
    if args.dry_run {
        pending.iter().for_each(|(snapshot, _)| print_snapshot(snapshot, None, global));
    } else if !pending.is_empty() {
        let blobs = Arc::new(Blobs::open(restic).await.map_err(Exit::failure)?);
        for (snapshot, options) in &pending {
            let saved = import(&to, &blobs, &relay, snapshot, options, global).await?;
            print_snapshot(snapshot, Some(&saved), global);
            let unreadable = saved.info.stats.unreadable;
            incomplete |= saved.snapshot.is_some_and(|id| warn_if_incomplete(id, unreadable, global));
            degraded |= saved.under_target > 0;
        }
    }
    summary.print(global);
    if degraded {
        warn(global, "some packs are degraded; repair will add the missing shards");
    }
    Ok(match (incomplete, degraded) {
        (true, _) => exit::SOURCE_UNREADABLE,
        (false, true) => exit::UNDER_TARGET,
        (false, false) => exit::OK,
    })
}

/// Keeps the snapshots whose ids start with one of these prefixes, or all if there is none.
fn select(mut all: Vec<Snapshot>, prefixes: &[String]) -> Result<Vec<Snapshot>, Exit> {
    let matches = |snapshot: &Snapshot, prefix: &String| snapshot.id.to_string().starts_with(prefix);
    for prefix in prefixes {
        let found = all.iter().filter(|snapshot| matches(snapshot, prefix)).count();
        if found != 1 {
            return Err(Exit::failure(format!(
                "{found} restic snapshots have an id that starts with {prefix:?}; see `restic snapshots`"
            )));
        }
    }
    all.retain(|snapshot| prefixes.is_empty() || prefixes.iter().any(|prefix| matches(snapshot, prefix)));
    Ok(all)
}

fn options(snapshot: &Snapshot) -> backup::Options {
    // A description has no field for its origin. The scan is widened by under a second at each end,
    // by amounts from the tree's id, to tell apart snapshots that differ only in their contents.
    // The snapshot's id will not do, because `restic tag` changes it.
    let [a, b, c, d, ..] = snapshot.tree.0;
    let margin = |bytes| u64::from(u16::from_le_bytes(bytes) % 1_000);
    let (start_ms, end_ms) = snapshot.scanned_ms;
    backup::Options {
        paths: snapshot.paths.clone(),
        host_name: snapshot.host.clone(),
        user: snapshot.user.clone(),
        tags: snapshot.tags.clone(),
        time_ms: Some(snapshot.time_ms),
        utc_offset_min: Some(snapshot.utc_offset_min),
        scanned_ms: Some((start_ms.saturating_sub(margin([a, b])), end_ms + margin([c, d]))),
        // The inode number stands for the contents; see `format::Node`.
        trust: Trust { ctime: false, inode: true },
        ..backup::Options::default()
    }
}

fn is_same_group(there: &list::Snapshot, options: &backup::Options) -> bool {
    let paths = &there.info.paths;
    there.info.host == options.host_name
        && (*paths == options.paths || summarize(&options.paths).is_some_and(|all| *paths == [all]))
}

/// Whether a snapshot was saved with these options. Tags may have changed since, on either side.
fn is_import(there: &list::Snapshot, options: &backup::Options) -> bool {
    let info = &there.info;
    Some(info.time_ms) == options.time_ms
        && Some((info.scan_start_ms, info.scan_end_ms)) == options.scanned_ms
        && info.user == options.user
        && is_same_group(there, options)
}

fn supersedes(there: &list::Snapshot, options: &backup::Options) -> bool {
    Some(there.info.time_ms) > options.time_ms && is_same_group(there, options)
}

/// Imports one snapshot. Saves nothing unless restic supplies all of it.
async fn import(
    to: &Repository,
    blobs: &Arc<Blobs>,
    relay: &Relay,
    snapshot: &Snapshot,
    options: &backup::Options,
    global: &Global,
) -> Result<backup::Summary, Exit> {
    let (source, mut failures) = ResticSource::new(blobs.clone(), snapshot.tree);
    let meter = Arc::new(Meter::new(global, Work::Copy));
    relay.attach(&meter);
    let work = async {
        tokio::select! {
            saved = to.backup(options, Arc::new(source), meter.clone()) => saved.map(Ok),
            Some(why) = failures.recv() => Ok(Err(why)),
        }
    };
    run_with_progress(&meter, work).await?.map_err(|why| {
        let id = snapshot.id.short();
        Exit::failure(format!("restic snapshot {id} was not imported: {why}; run import again to resume"))
    })
}

/// Reports entries that a snapshot cannot hold, such as directories that are nested too deeply.
fn warn_if_incomplete(id: SnapshotId, unreadable: u64, global: &Global) -> bool {
    if unreadable > 0 {
        let paths = count(unreadable, "path");
        warn(global, &format!("snapshot {} lacks {paths} that it cannot store", id.short()));
    }
    unreadable > 0
}

fn print_snapshot(snapshot: &Snapshot, saved: Option<&backup::Summary>, global: &Global) {
    let id = saved.and_then(|saved| saved.snapshot);
    let stats = saved.map(|saved| saved.info.stats).unwrap_or_default();
    if global.json {
        return json::print(&Imported {
            source_snapshot: Id::new(snapshot.id),
            snapshot_id: id.map(Id::new),
            bytes_read: stats.bytes_read,
            bytes_sent: stats.bytes_sent,
        });
    }
    let (read, sent) = (Bytes(stats.bytes_read), Bytes(stats.bytes_sent));
    let outcome = match id {
        Some(id) => format!("imported as {}: read {read}, sent {sent}", id.short()),
        None => "would be imported".into(),
    };
    let time = zone::time(snapshot.time_ms);
    print_info(global, &format!("restic snapshot {} of {time} {outcome}", snapshot.id.short()));
}

/// A snapshot that was imported, or would be.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "imported")]
struct Imported {
    /// The snapshot in the restic repository.
    source_snapshot: Id,
    /// The new snapshot; null in a dry run.
    snapshot_id: Option<Id>,
    /// Bytes of the files that were read.
    bytes_read: u64,
    /// Bytes sent to nodes, including parity.
    bytes_sent: u64,
}

/// The last line.
#[derive(Serialize, JsonSchema, Default)]
#[serde(tag = "message_type", rename = "summary")]
struct Summary {
    /// Number of snapshots that were imported, or would be.
    imported: u64,
    /// Number of snapshots that had been imported before.
    skipped: u64,
    /// Whether this was a dry run.
    dry_run: bool,
}

impl Summary {
    fn print(&self, global: &Global) {
        if global.json {
            return json::print(self);
        }
        let (imported, skipped) = (count(self.imported, "snapshot"), self.skipped);
        let verb = if self.dry_run { "would be imported" } else { "imported" };
        print_info(global, &format!("{imported} {verb}, {skipped} already present"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};
    use crate::output::progress::lines::BackupStatus;

    #[test]
    fn schema_is_current() {
        let lines = [tagged::<BackupStatus>(), tagged::<Imported>(), tagged::<Summary>()];
        let about = "Progress lines, a line for each imported snapshot, then a summary.";
        assert_lines("import-restic", about, &lines);
    }
}
