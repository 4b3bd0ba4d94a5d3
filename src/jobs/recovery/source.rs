//! Releases recovered jobs once their files are back.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::hold::Hold;
use crate::agent::lease;
use crate::args::Global;
use crate::context::series::{self, job_of, machine_of};
use crate::exit::Exit;
use crate::jobs::file::JobsFile;
use crate::jobs::{control, timer};
use farshore_client::format::Node;
use farshore_client::list::{Filter, ListedEntry};
use farshore_client::{Repository, Snapshot};
use farshore_sdk::home::Defaults;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use tokio::sync::Notify;

/// The jobs that wait for their source, and back up to this repository.
fn held<'a>(config: &'a ConfigFile, repository: &Repository, global: &Global) -> Vec<&'a Job> {
    let is_its = |job: &&Job| config.global(global, job).repo.as_deref() == Some(repository.name().as_str());
    config.jobs.iter().filter(|job| Hold::Source.is_on(&config.state, &job.name)).filter(is_its).collect()
}

fn has_made(job: &Job, snapshot: &Snapshot) -> bool {
    job_of(&snapshot.info) == Some(job.name.as_str())
        && machine_of(&snapshot.info.host) == machine_of(&lease::host(job))
}

/// Releases the jobs that have no backup to displace, and those whose files are all there.
pub(super) async fn release_present(
    config: &ConfigFile,
    repository: &Repository,
    global: &Global,
) -> Result<(), Exit> {
    let snapshots = repository.snapshots(&Filter::default()).await?;
    let all = series::split(&snapshots);
    for job in held(config, repository, global) {
        let is_back = match all.iter().map(series::Series::best).find(|snapshot| has_made(job, snapshot)) {
            Some(snapshot) => job.has_files() && is_present(repository, snapshot).await,
            // Its snapshots may have another host name, if no record tells it.
            None => snapshots.iter().all(|snapshot| job_of(&snapshot.info) != Some(job.name.as_str())),
        };
        if is_back {
            control::lift(config, job, Hold::Source)?;
        }
    }
    Ok(())
}

/// Whether every file of a snapshot exists in its place. It stops at the first that does not.
async fn is_present(repository: &Repository, snapshot: &Snapshot) -> bool {
    let (mut lacks_file, stop) = (false, Notify::new());
    let mut each = |entry: ListedEntry| {
        if !lacks_file && matches!(entry.node, Node::File { .. }) {
            lacks_file = Path::new(OsStr::from_bytes(&entry.path)).symlink_metadata().is_err();
            lacks_file.then(|| stop.notify_one());
        }
    };
    let is_listed = tokio::select! {
        biased;
        () = stop.notified() => false,
        listed = repository.ls(snapshot, b"/", true, &mut each) => listed.is_ok(),
    };
    is_listed && !lacks_file
}

/// Releases the jobs of the snapshots that were restored whole and in place. Returns what the user should know.
pub(crate) fn release_restored(
    config: &ConfigFile,
    repository: &Repository,
    restored: &[&Snapshot],
    global: &Global,
) -> Result<Vec<String>, Exit> {
    let mut released = Vec::new();
    for job in held(config, repository, global) {
        if job.has_files() && restored.iter().any(|snapshot| has_made(job, snapshot)) {
            control::lift(config, job, Hold::Source)?;
            released.extend((!job.paused && job.hold(&config.state).is_none()).then(|| job.name.as_str()));
        }
    }
    let released = (!released.is_empty()).then(|| {
        format!("These jobs are resumed, and back up at the timer's next call: {}", released.join(", "))
    });
    Ok(released.into_iter().chain(describe_holds(config)).collect())
}

/// What the held jobs wait for. Those that wait for their files share one text.
pub(super) fn describe_holds(config: &ConfigFile) -> Vec<String> {
    let mut waiting = BTreeMap::<_, Vec<&str>>::new();
    for job in &config.jobs {
        let Some((what, next)) = job.hold(&config.state) else { continue };
        let is_shared = job.has_files() && Hold::of(&config.state, &job.name) == Some(Hold::Source);
        waiting.entry((!is_shared).then_some((what, next, &job.name))).or_default().push(job.name.as_str());
    }
    let describe = |(own, names): (_, Vec<&str>)| match own {
        Some((what, next, name)) => format!("Job {name} {what}; {next}"),
        None => format!(
            "These jobs are paused until their files are back: {}\nNext: farshore restore --all --target /",
            names.join(", ")
        ),
    };
    waiting.into_iter().rev().map(describe).collect()
}

/// The files that make this machine's backups work. Old copies would undo a recovery.
pub(crate) fn settings_files(file: &JobsFile) -> Vec<PathBuf> {
    let units = timer::unit_files(&file.path).into_iter().flatten();
    units.chain([file.path.clone()]).chain(Defaults::path()).filter(|path| path.exists()).collect()
}
