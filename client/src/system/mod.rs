//! Prepares the backup of a running system: plans its mounts, takes file system snapshots, and records the
//! layout of its disks.
#![expect(clippy::disallowed_methods, reason = "this module wraps the local system, which is not simulated")]

mod btrfs;
mod journal;
mod layout;
mod lvm;
mod mount_plan;
mod program;
mod snapshots;

use crate::error::{Error, Result};
use crate::files::RealSource;
use crate::files::accounts::{AccountNames, Accounts};
use crate::files::real_source::view::Redirects;
use crate::progress::{Event, Progress};
use crate::sources::Sources;
use crate::wording::{name_some, shell_quoted};
use farshore_core::host::real::Processors;
use farshore_core::host::{Host, random, waiting};
use farshore_core::id::hex;
use mount_plan::{Fate, MountPlan};
use snapshots::{Method, Snapshots};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

/// What a backup of local files knows of the system. Dropping it removes the snapshots.
#[derive(Default)]
pub(crate) struct System {
    /// The local disks below the sources that are neither saved nor excluded.
    pub skipped: Vec<Vec<u8>>,
    pub accounts: AccountNames,
    /// Only a backup of `/` has one.
    pub layout: BTreeMap<String, String>,
    /// A time before the first snapshot, in Unix milliseconds.
    pub frozen_ms: Option<u64>,
    /// The recorded paths that are read live although the user has not accepted that.
    live: Mutex<Vec<Vec<u8>>>,
    snapshots: Option<Arc<Snapshots>>,
}

impl System {
    /// Also tells `source` of the mounts and the snapshots.
    pub(crate) async fn prepare(
        host: &Host,
        source: Arc<RealSource>,
        sources: Sources,
        progress: Arc<dyn Progress>,
    ) -> Result<Self> {
        let is_whole = sources.paths.iter().any(|path| path == b"/");
        let layout = if is_whole { layout::record(&*progress).await } else { BTreeMap::new() };
        let frozen_ms = sources.uses_snapshots.then(|| host.clock.now_ms());
        let id = hex(&random::<8>(&*host.entropy));
        let prepare = move || {
            journal::sweep(&*progress);
            let plan = MountPlan::read(&source, sources);
            let accounts = Accounts::read("/").names;
            let mut system =
                System { skipped: plan.skipped_disks(), accounts, layout, frozen_ms, ..System::default() };
            let mut redirects = Redirects::default();
            if frozen_ms.is_some() {
                let taken = Snapshots::take(&plan, &id, &mut redirects, progress.clone());
                system.snapshots = Some(Arc::new(taken.map_err(cannot_snapshot)?));
                let plan = &plan;
                let live = |method| plan.regions().filter(move |path| Method::of(plan, path) == method);
                if let Some(paths) = name_some(live(Method::AcceptedLive).map(Path::display)) {
                    progress.event(Event::Notice {
                        text: &format!("read live, without a file system snapshot: {paths}"),
                    });
                }
                system.live().extend(live(Method::Live).filter_map(|path| plan.recorded(path)));
            }
            if let Some(why) = &plan.table_error {
                let text = &format!("{why}; kernel file systems and skipped disks go unnoticed");
                progress.event(Event::Notice { text });
            }
            source.set_mounts(plan.table, redirects);
            Ok(system)
        };
        waiting(&*host.compute, prepare).await
    }

    pub(crate) fn live(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.live.lock().expect("lock poisoned")
    }

    pub(crate) fn describe_live(&self) -> Option<String> {
        let paths = name_some(self.live().iter().map(|path| String::from_utf8_lossy(path)))?;
        Some(format!(
            "read live, because no file system snapshot is possible: {paths}; give it to --exclude or --accept"
        ))
    }

    /// Fails if a snapshot has not lasted, so that what was read from it may be wrong.
    pub(crate) async fn verify(&self, host: &Host) -> Result<()> {
        let Some(snapshots) = self.snapshots.clone() else { return Ok(()) };
        waiting(&*host.compute, move || snapshots.verify())
            .await
            .map_err(|error| Error::local("nothing is saved", error))
    }

    /// Removes the snapshots without blocking the runtime.
    pub(crate) async fn release(self, host: &Host) {
        if let Some(snapshots) = self.snapshots {
            waiting(&*host.compute, move || drop(snapshots)).await;
        }
    }
}

fn cannot_snapshot(error: std::io::Error) -> Error {
    Error::local("cannot take a file system snapshot", error)
}

fn plan_mounts(sources: Sources) -> MountPlan {
    MountPlan::read(&RealSource::new(Arc::new(Processors::new())).leading_to(&sources.paths), sources)
}

/// Whether a backup of this absolute path could read all of it from file system snapshots. It blocks.
pub fn can_snapshot(path: &[u8]) -> bool {
    let plan = plan_mounts(Sources { paths: vec![path.into()], ..Sources::default() });
    snapshots::check(&plan).is_ok() && plan.regions().all(|path| Method::of(&plan, path) != Method::Live)
}

/// A line for each mount below the paths, which says whether a backup saves it. Fails if it needs file system
/// snapshots and cannot have any. It blocks.
pub fn describe_mounts(sources: Sources) -> Result<Vec<String>> {
    let plan = plan_mounts(sources);
    let uses_snapshots = plan.sources.uses_snapshots;
    if uses_snapshots {
        snapshots::check(&plan).map_err(cannot_snapshot)?;
    }
    let lines = plan.notable().map(|(mount, fate)| {
        let verdict = match (fate, uses_snapshots.then(|| Method::of(&plan, &mount.point))) {
            (Fate::Saved, None) => "saved",
            (Fate::Saved, Some(Method::Btrfs | Method::Lvm)) => "saved from a snapshot",
            (Fate::Saved, Some(Method::AcceptedLive)) => "saved live",
            (Fate::Saved, Some(Method::Live)) => {
                "saved live, so its files make each run incomplete; see --exclude and --accept"
            }
            (Fate::Excluded, _) => "not saved: excluded",
            (Fate::Kernel, _) => "not saved: a kernel file system",
            (Fate::Beyond | Fate::BelowKernel, _) => "NOT saved; to save it, add it to the paths",
        };
        format!("{} ({}): {verdict}", mount.point.display(), mount.fs_type)
    });
    let is_btrfs = |path: &&Path| plan.table.holder(path).is_some_and(|mount| mount.fs_type == "btrfs");
    let nested = plan.regions().filter(|_| plan.sources.one_file_system).find(is_btrfs).map(|path| {
        format!(
            "Nested subvolumes are NOT saved unless they are among the paths; see btrfs subvolume list {}",
            shell_quoted(path)
        )
    });
    Ok(lines.chain(nested).chain(plan.table_error.clone()).collect())
}

/// The mount points below the paths that a backup does not enter. It blocks.
pub fn unread_mounts(sources: Sources) -> Vec<PathBuf> {
    plan_mounts(sources)
        .fates
        .into_iter()
        .filter(|(_, fate)| *fate != Fate::Saved)
        .map(|(point, _)| point)
        .collect()
}
