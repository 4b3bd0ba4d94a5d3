//! `farshore check --against`: compares a local path with its newest backup.

use crate::exit::Exit;
use crate::input::paths::absolute;
use crate::input::signals::run_with_progress;
use crate::output::json::Id;
use crate::output::progress::Meter;
use crate::output::text::count;
use crate::output::{terminal, zone};
use farshore_client::Repository;
use farshore_client::files::{RealTarget, WriteMode};
use farshore_client::list::{Filter, Snapshot};
use farshore_client::restore::{Compared, Options};
use farshore_core::os;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::path::Path;

/// The result of comparing a path with a snapshot.
pub struct Comparison {
    path: Vec<u8>,
    snapshot: Snapshot,
    found: Compared,
}

impl Comparison {
    /// Compares a path with the host's newest snapshot that contains it.
    pub async fn run(
        repository: &Repository,
        host: String,
        path: &Path,
        meter: &Meter,
    ) -> Result<Self, Exit> {
        let path = absolute(path.as_os_str())?;
        let unusable = |e| {
            Exit::failure(format!("cannot compare {} with its backup: {e}", terminal::display_path(&path)))
        };
        let here = &*os::local_path(&path);
        let is_dir = here.symlink_metadata().map_err(unusable)?.is_dir();
        let of_host = Filter { hosts: vec![host.clone()], ..Filter::default() };
        let snapshots = repository.snapshots(&of_host).await?;
        let has = |snapshot: &&Snapshot| {
            snapshot.info.paths.iter().any(|saved| here.starts_with(os::local_path(saved)))
        };
        let Some(snapshot) = snapshots.iter().rev().find(has).cloned() else {
            let path = terminal::display_path(&path);
            return Err(Exit::failure(format!(
                "no snapshot of {host} has {path}: back it up, or choose another host with --host"
            )));
        };
        // A directory is compared by its contents, and any other entry through its parent
        // directory.
        let around = if is_dir { here } else { here.parent().unwrap_or(here) };
        let target =
            RealTarget::open(repository.host(), around, WriteMode::default()).await.map_err(unusable)?;
        let options = Options { root: Some(path.clone()), ..Options::default() };
        let found = run_with_progress(meter, repository.compare(&snapshot, &options, &target, meter)).await?;
        Ok(Comparison { path, snapshot, found })
    }

    /// The number of paths whose contents differ although their metadata is unchanged.
    pub fn wrong(&self) -> u64 {
        self.found.wrong
    }

    /// The result as part of the check's JSON summary.
    pub fn json(&self) -> ComparisonJson {
        let Compared { files, bytes, changed, gone, new, wrong } = self.found;
        let path = terminal::display_path(&self.path);
        let snapshot_id = Id::new(self.snapshot.id);
        ComparisonJson { path, snapshot_id, files, bytes, changed, gone, new, wrong }
    }

    /// The result as text.
    pub fn text(&self) -> String {
        let Compared { files, bytes, changed, gone, new, wrong } = self.found;
        format!(
            "{} against snapshot {} of {}: {} ({}) match\n  {changed} changed, {gone} deleted, {new} new or excluded; \
             {wrong} differ with unchanged metadata\n",
            terminal::display_path(&self.path),
            self.snapshot.id.short(),
            zone::time(self.snapshot.info.time_ms),
            count(files, "file"),
            Bytes(bytes),
        )
    }
}

/// The result of `--against`.
#[derive(Serialize, JsonSchema)]
pub struct ComparisonJson {
    /// The path that was compared.
    path: String,
    /// The snapshot that it was compared with.
    snapshot_id: Id,
    /// Number of files that match the snapshot.
    files: u64,
    /// Bytes in the matching files.
    bytes: u64,
    /// Number of files whose size or time has changed.
    changed: u64,
    /// Number of paths that no longer exist.
    gone: u64,
    /// Number of paths that are not in the snapshot.
    new: u64,
    /// Number of paths that differ although their metadata is unchanged.
    wrong: u64,
}
