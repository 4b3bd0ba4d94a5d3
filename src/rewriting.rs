//! Rewrites snapshots one by one and reports the results, for `rewrite` and `repair snapshots`.

use crate::args::{Global, Originals};
use crate::exit::Exit;
use crate::input::filter::filter_with_default_host;
use crate::input::signals::run_with_progress;
use crate::output::json::{self, Id};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::{display_path, print_info, warn};
use crate::output::text::count;
use crate::output::zone;
use farshore_client::list::{LATEST, pick};
use farshore_client::progress::{Event, Progress};
use farshore_client::repair::Damage;
use farshore_client::rewrite::{Options, Rewritten};
use farshore_client::{Error, Repository, Snapshot, SnapshotId};
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The selected snapshots and departures, each once, and the options that concern them.
pub(crate) async fn select(
    repository: &Repository,
    args: Originals,
    global: &Global,
) -> Result<(Vec<Snapshot>, Options), Exit> {
    if !args.dry_run {
        repository.check_may_revise().await?;
    }
    let listing = repository.list(&filter_with_default_host(args.filter, &args.snapshots)?).await?;
    listing.notice().inspect(|text| warn(global, text));
    let mut snapshots = listing.clone().with_departures();
    if !args.snapshots.is_empty() {
        let named =
            |name: &String| pick(if name == LATEST { &listing.snapshots } else { &snapshots }, name).cloned();
        snapshots = args.snapshots.iter().map(named).collect::<Result<_, _>>()?;
    }
    let mut seen = BTreeSet::new();
    snapshots.retain(|snapshot| seen.insert(snapshot.id));
    let mut options = Options::default();
    (options.forget, options.dry_run) = (args.forget, args.dry_run);
    Ok((snapshots, options))
}

/// Rewrites the snapshots, or repairs them if there is `damage`. One that is refused does not stop the
/// others.
pub(crate) async fn run(
    repository: &Repository,
    snapshots: &[Snapshot],
    options: &Options,
    damage: Option<&Damage>,
    global: &Global,
) -> Result<Summary, Exit> {
    let mut summary = Summary { dry_run: options.dry_run, ..Summary::default() };
    let mut code = 0;
    for snapshot in snapshots {
        let paths = Arc::new(PathLog {
            meter: Meter::new(global, Work::Rewrite),
            id: snapshot.id,
            global: global.clone(),
        });
        let work = async {
            Ok(match damage {
                Some(damage) => repository.repair_snapshot(snapshot, damage, options, paths.clone()).await,
                None => repository.rewrite(snapshot, options, paths.clone()).await,
            })
        };
        match run_with_progress(&paths.meter, Box::pin(work)).await? {
            Ok(done) if done.is_changed => {
                print_result(snapshot, &done, global);
                summary.changed_snapshots += 1;
                summary.files_removed += done.files_removed;
            }
            Ok(_) => summary.unchanged_snapshots += 1,
            Err(refusal @ (Error::Invalid(_) | Error::Refused(_))) => {
                warn(global, &refusal.to_string());
                summary.refused_snapshots += 1;
                code = refusal.exit_code().max(code);
            }
            Err(error) => return Err(error.into()),
        }
    }
    summary.print(options.forget, global);
    match summary.refused_snapshots {
        0 => Ok(summary),
        refused => Err(Exit::code(
            code,
            format!("{} could not be changed (listed above)", count(refused, "snapshot")),
        )),
    }
}

fn print_result(original: &Snapshot, done: &Rewritten, global: &Global) {
    let Rewritten { snapshot, files_removed, bytes_removed, bytes_read, .. } = *done;
    if global.json {
        let old_snapshot_id = Id::new(original.id);
        let new_snapshot_id = snapshot.map(Id::new);
        return json::print(&Changed {
            old_snapshot_id,
            new_snapshot_id,
            files_removed,
            bytes_removed,
            bytes_read,
        });
    }
    let mut outcome = match snapshot {
        _ if done.is_lost => "has nothing left to save".into(),
        Some(id) => format!("saved as {}", id.short()),
        None => "would be saved anew".into(),
    };
    if files_removed > 0 && !done.is_lost {
        outcome += &format!(" without {}, {}", count(files_removed, "file"), Bytes(bytes_removed));
    }
    print_info(
        global,
        &format!("snapshot {} of {} {outcome}", original.id.short(), zone::time(original.info.time_ms)),
    );
}

/// Prints each path that a snapshot loses, and passes the other events to the meter.
struct PathLog {
    meter: Meter,
    id: SnapshotId,
    global: Global,
}

impl Progress for PathLog {
    fn event(&self, event: Event<'_>) {
        let (path, error) = match event {
            Event::Removed { path } => (display_path(path), None),
            Event::Problem { path, why } => (display_path(path), Some(why.to_owned())),
            other => return self.meter.event(other),
        };
        if self.global.json {
            return json::print(&Removed { snapshot_id: Id::new(self.id), path, error });
        }
        let word = if error.is_some() { "lost" } else { "excluded" };
        self.meter.suspend(|| print_info(&self.global, &format!("{word}: {}:{path}", self.id.short())));
    }
}

/// A path that the new snapshot lacks. A directory stands for its entries.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "removed")]
struct Removed {
    /// The original snapshot.
    snapshot_id: Id,
    /// The absolute path.
    path: String,
    /// Why it cannot be read; null if it was excluded.
    error: Option<String>,
}

/// A snapshot that was changed, or would be.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "changed")]
struct Changed {
    /// The original snapshot.
    old_snapshot_id: Id,
    /// The new snapshot; null in a dry run, or if nothing was left to save.
    new_snapshot_id: Option<Id>,
    /// Number of files that the new snapshot lacks.
    files_removed: u64,
    /// Bytes of those files.
    bytes_removed: u64,
    /// Bytes of files that were read to save them from lost packs.
    bytes_read: u64,
}

/// The last line.
#[derive(Serialize, JsonSchema, Default)]
#[serde(tag = "message_type", rename = "summary")]
pub(crate) struct Summary {
    /// Number of snapshots that were changed, or would be.
    pub changed_snapshots: u64,
    /// Number of snapshots that needed no change.
    unchanged_snapshots: u64,
    /// Number of snapshots that could not be changed.
    refused_snapshots: u64,
    /// Number of files removed, summed over the snapshots.
    pub files_removed: u64,
    /// Whether this was a dry run.
    dry_run: bool,
}

impl Summary {
    fn print(&self, forget: bool, global: &Global) {
        if global.json {
            return json::print(self);
        }
        let (verb, originals) = match (self.dry_run, self.changed_snapshots, forget) {
            (true, ..) => ("would change", ""),
            (false, 0, _) => ("changed", ""),
            (false, _, true) => ("changed", "; the originals are in the trash"),
            (false, _, false) => ("changed", "; the originals stay until you repeat this with --forget"),
        };
        let changed = count(self.changed_snapshots, "snapshot");
        let unchanged = self.unchanged_snapshots;
        print_info(global, &format!("{changed} {verb}, {unchanged} unchanged{originals}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        for command in ["rewrite", "repair-snapshots"] {
            let lines = [tagged::<Removed>(), tagged::<Changed>(), tagged::<Summary>()];
            assert_lines(
                command,
                "A line for each removed path and each changed snapshot, then a summary.",
                &lines,
            );
        }
    }
}
