//! `farshore import restic`: backs up each snapshot of a restic repository.
//!
//! `restic cat` supplies the index and the packs, and the blobs in them are decoded here. No other
//! restic command will do: `mount` needs FUSE, `restore` needs root and disk space, `dump` drops
//! hard links, devices and nanoseconds, and `ls` drops extended attributes and garbles names.

mod plan;
mod source;

mod blobs;

mod packs;

mod index;
mod spool;

mod restic;

mod cache;
mod failure;
pub mod format;
mod page_file;
mod relay;

use crate::args::{Global, ImportCommand};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::input::signals::run_with_progress;
use crate::output::json::{self, Id};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::{display_path, print_info, warn};
use crate::output::text::count;
use crate::output::zone;
use blobs::Blobs;
use failure::Failure;
use farshore_client::backup::{self, Parent, parent::Trust};
use farshore_client::format::path_list::summarize;
use farshore_client::list::{self, Filter};
use farshore_client::retention::GroupBy;
use farshore_client::{Error, Repository};
use farshore_core::id::SnapshotId;
use farshore_core::units::Bytes;
use format::{Hash, Snapshot};
use plan::{Job, Planner, State};
use relay::Relay;
use restic::Restic;
use schemars::JsonSchema;
use serde::Serialize;
use source::{ResticSource, Undated};
use std::sync::Arc;

/// Runs `farshore import`.
pub async fn run(ImportCommand::Restic(args): ImportCommand, global: &Global) -> Result<u8, Exit> {
    let relay = Arc::new(Relay::new(global));
    let restic = Restic::new(&args, relay.clone());
    let (snapshots, unreadable) = select(&restic, &args.snapshots).await.map_err(Exit::failure)?;
    let to = profile::open(global).await?;
    let present = to.list(&Filter::default()).await?.snapshots;
    let mut summary = Summary { dry_run: args.dry_run, ..Summary::default() };
    unreadable.iter().for_each(|id| summary.add_damaged(*id, "its snapshot file cannot be read", global));
    let jobs = match_present(snapshots, &present, &mut summary, global);
    let pending = jobs.iter().filter(|job| job.state == State::Pending);
    let pending: Vec<_> = pending.map(|job| &job.snapshot).collect();
    if !pending.is_empty() && !to.dates().await?.may_revise {
        warn(
            global,
            "only an administrator's import at feature level 11 keeps its dates; the last imported snapshot becomes `latest` until the next backup",
        );
    }
    if args.dry_run {
        summary.imported = pending.len() as u64;
        pending.iter().for_each(|snapshot| print_snapshot(snapshot, None, global));
    } else if !pending.is_empty() {
        let blobs = Arc::new(Blobs::open(restic, args.spool_size.0).await.map_err(Exit::failure)?);
        let planner = Planner::new(blobs.clone());
        Importer { to: &to, blobs, planner, relay, global }.import_all(jobs, &mut summary).await?;
    }
    summary.print(global);
    Ok(summary.exit_code())
}

/// The readable and the unreadable snapshots whose ids start with one of these prefixes, or all if
/// there is none.
async fn select(restic: &Restic, prefixes: &[String]) -> Result<(Vec<Snapshot>, Vec<Hash>), String> {
    let (mut snapshots, mut unreadable) = restic.snapshots().await?;
    let matches = |id: &Hash, prefix: &String| id.to_string().starts_with(prefix);
    for prefix in prefixes {
        let ids = snapshots.iter().map(|snapshot| &snapshot.id).chain(&unreadable);
        let found = ids.filter(|id| matches(id, prefix)).count();
        if found != 1 {
            return Err(format!(
                "{found} restic snapshots have an id that starts with {prefix:?}; see `restic snapshots`"
            ));
        }
    }
    let is_selected = |id: &Hash| prefixes.is_empty() || prefixes.iter().any(|prefix| matches(id, prefix));
    snapshots.retain(|snapshot| is_selected(&snapshot.id));
    unreadable.retain(is_selected);
    Ok((snapshots, unreadable))
}

/// Makes a job of each snapshot, and marks those that were imported before.
fn match_present(
    snapshots: Vec<Snapshot>,
    present: &[list::Snapshot],
    summary: &mut Summary,
    global: &Global,
) -> Vec<Job> {
    let mut unmatched: Vec<_> = present.iter().collect();
    let job = |snapshot| {
        let options = options(&snapshot);
        let Some(at) = unmatched.iter().position(|there| is_import(there, &options)) else {
            return Job { snapshot, state: State::Pending };
        };
        // Each import stands for one restic snapshot, even if there are two alike.
        let there = unmatched.swap_remove(at);
        summary.incomplete |= warn_if_incomplete(there.id, there.info.stats.unreadable, global);
        summary.skipped += 1;
        Job { snapshot, state: State::Present(there.id) }
    };
    snapshots.into_iter().map(job).collect()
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

struct Importer<'a> {
    to: &'a Repository,
    blobs: Arc<Blobs>,
    planner: Planner,
    relay: Arc<Relay>,
    global: &'a Global,
}

impl Importer<'_> {
    async fn import_all(mut self, mut jobs: Vec<Job>, summary: &mut Summary) -> Result<(), Exit> {
        while let Some(at) = jobs.iter().position(|job| job.state == State::Pending) {
            let snapshot = &jobs[at].snapshot;
            jobs[at].state = match self.import(&jobs, at).await? {
                Ok((saved, undated)) => {
                    print_snapshot(snapshot, Some(&saved), self.global);
                    summary.add_imported(&saved, undated, self.global);
                    saved.snapshot.map_or(State::Skipped, State::Present)
                }
                Err(Failure::Damaged(why)) => {
                    summary.add_damaged(snapshot.id, &why, self.global);
                    State::Skipped
                }
                Err(Failure::Unavailable(why)) => {
                    let id = snapshot.id.short();
                    return Err(Exit::failure(format!(
                        "restic snapshot {id} was not imported: {why}; run import again to resume"
                    )));
                }
            };
        }
        Ok(())
    }

    /// Imports one snapshot. Saves nothing unless restic supplies all of it.
    async fn import(
        &mut self,
        jobs: &[Job],
        at: usize,
    ) -> Result<Result<(backup::Summary, Option<Undated>), Failure>, Exit> {
        let to = self.to;
        let options = options_with_parent(jobs, at);
        let (source, mut failures) = ResticSource::new(self.blobs.clone(), jobs[at].snapshot.tree);
        let listed = source.clone();
        let meter = Arc::new(Meter::new(self.global, Work::Copy));
        self.relay.attach(&meter);
        let work = async {
            if let Err(failure) = self.planner.prepare(jobs, at).await {
                return Ok(Err(failure));
            }
            tokio::select! {
                saved = save(to, jobs[at].snapshot.time_ms, options, Arc::new(source), meter.clone()) => saved.map(Ok),
                Some(failure) = failures.recv() => {
                    self.planner.discard();
                    Ok(Err(failure))
                }
            }
        };
        Ok(run_with_progress(&meter, work).await?.map(|saved| (saved, listed.undated().take())))
    }
}

/// A stored retention policy may have forgotten the planned parent, which costs only more reads.
async fn save(
    to: &Repository,
    date_ms: u64,
    mut options: backup::Options,
    source: Arc<ResticSource>,
    meter: Arc<Meter>,
) -> Result<backup::Summary, Error> {
    loop {
        match (to.backup_dated(date_ms, &options, source.clone(), meter.clone()).await, options.parent) {
            (Err(Error::SnapshotMissing(_)), Parent::Snapshot(_)) => {
                options.parent = Parent::Newest(GroupBy::default())
            }
            (saved, _) => return saved,
        }
    }
}

/// Names the parent that the plan assumes. With another one, the backup would read other files.
fn options_with_parent(jobs: &[Job], at: usize) -> backup::Options {
    let mut options = options(&jobs[at].snapshot);
    if let Some(State::Present(id)) = plan::ancestors(jobs, at).next().map(|parent| jobs[parent].state) {
        options.parent = Parent::Snapshot(id);
    }
    options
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
    let read = Bytes(stats.bytes_read);
    let sent = Bytes(stats.bytes_sent);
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
    /// Number of snapshots that were left out because they are damaged in the restic repository.
    damaged: u64,
    /// Whether this was a dry run.
    dry_run: bool,
    /// Whether a snapshot lacks an entry or a time.
    #[serde(skip)]
    incomplete: bool,
    #[serde(skip)]
    degraded: bool,
}

impl Summary {
    fn add_imported(&mut self, saved: &backup::Summary, undated: Option<Undated>, global: &Global) {
        let Some(id) = saved.snapshot else { return };
        self.imported += 1;
        self.degraded |= saved.under_target > 0;
        self.incomplete |= warn_if_incomplete(id, saved.info.stats.unreadable, global) || undated.is_some();
        if let Some(undated) = undated {
            let id = id.short();
            let paths = count(undated.count, "path");
            let first = display_path(&undated.first_path);
            let what = format!("snapshot {id} has {paths} without a valid mtime, such as {first}");
            warn(global, &format!("{what}; the ctime or 1970-01-01 is used instead"));
        }
    }

    fn add_damaged(&mut self, id: Hash, why: &str, global: &Global) {
        self.damaged += 1;
        warn(global, &format!("restic snapshot {} was not imported: {why}; see `restic check`", id.short()));
    }

    fn exit_code(&self) -> u8 {
        match (self.incomplete || self.damaged > 0, self.degraded) {
            (true, _) => exit::SOURCE_UNREADABLE,
            (false, true) => exit::UNDER_TARGET,
            (false, false) => exit::OK,
        }
    }

    fn print(&self, global: &Global) {
        if self.degraded {
            warn(global, "some data has less redundancy than it should; `farshore status` says what to do");
        }
        if global.json {
            return json::print(self);
        }
        let imported = count(self.imported, "snapshot");
        let skipped = self.skipped;
        let verb = if self.dry_run { "would be imported" } else { "imported" };
        let damaged = if self.damaged > 0 { format!(", {} damaged", self.damaged) } else { String::new() };
        print_info(global, &format!("{imported} {verb}, {skipped} already present{damaged}"));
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
