//! Releases recovered jobs once their files are back.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::lease;
use crate::agent::shared::is_shared;
use crate::agent::state::{Hold, Survivors};
use crate::args::Global;
use crate::exit::Exit;
use crate::file::JobsFile;
use crate::input::profile;
use crate::install::identity;
use crate::output::terminal::typed_advice;
use crate::record::has_saved;
use crate::{control, timer};
use farshore_client::Repository;
use farshore_client::builders::MachinePlan;
use farshore_client::format::Node;
use farshore_client::list::ListedEntry;
use farshore_client::paths::overlap;
use farshore_client::snapshot_index::{LastState, Saved, Wanted, machine_of};
use farshore_core::catalogue::JobSaved;
use farshore_core::os::{self, MetadataExt};
use farshore_sdk::home::Defaults;
use std::collections::BTreeMap;
use std::path::PathBuf;
use tokio::sync::Notify;

/// A source that lacks this many more files than it has kept is not examined further.
const MISSING_LEAD_MAX: u64 = 10_000;

/// What is at a job's paths before any restore.
enum Found {
    LastState,
    /// Most files are the very ones that were saved, and none is older than its backup.
    Survived(Survivors),
    Other,
}

/// The jobs that wait for their source, and back up to this repository.
fn held<'a>(config: &'a ConfigFile, repository: &Repository, global: &Global) -> Vec<&'a Job> {
    let is_its = |job: &&Job| config.global(global, job).repo.as_deref() == Some(repository.name().as_str());
    config.jobs.iter().filter(|job| config.state_of(job).has(Hold::Source)).filter(is_its).collect()
}

/// Whether a job's source is back once its files are. A single file after a hook is most likely a dump, which the
/// next run would replace with one of an empty database.
fn is_back_with_files(job: &Job) -> bool {
    job.has_files() && (job.hooks.before.is_none() || !job.paths.iter().any(|path| path.is_file()))
}

/// Holds the jobs whose state does not know of their last backup, as on an old image of the machine.
pub(super) async fn hold_outdated(config: &ConfigFile, global: &Global) -> Result<(), Exit> {
    for job in &config.jobs {
        let global = &Global { profile: global.profile.clone(), ..config.global(global, job) };
        if is_shared(job, global) || !has_saved(config, job) {
            continue;
        }
        let client = profile::connect(global).await?;
        let repo = client.find_repository(profile::repo_name(global)?).await?.id();
        let known = client.operator()?.jobs(Some(repo)).await?;
        let names = [lease::cluster_name(job, global), lease::full_name(job, global)];
        let last =
            known.iter().filter(|known| names.contains(&known.job.name)).find_map(|known| known.job.saved);
        let is_known = |last: JobSaved| {
            config
                .state_of(job)
                .run_records()
                .runs()
                .any(|run| run.snapshot_id == Some(last.snapshot.to_string()))
        };
        if !last.is_none_or(is_known) {
            config.state_of(job).place(Hold::Source)?;
        }
    }
    Ok(())
}

/// Releases the jobs that have no backup to displace, and those whose files were restored before the recovery.
pub(super) async fn release_present(
    file: &JobsFile,
    repository: &Repository,
    index: &farshore_client::snapshot_index::SnapshotIndex,
    global: &Global,
) -> Result<(), Exit> {
    for job in held(&file.config, repository, global) {
        let mut wanted = Wanted::default();
        wanted.filter.hosts = vec![machine_of(&lease::host(job)).into()];
        wanted.moves = identity::Identity::moves(&file.config.state);
        let displaces = |one: &Saved| {
            let overlaps = |path: &PathBuf| {
                one.snapshot.info.paths.iter().any(|saved| overlap(saved, &os::stored_path(path)))
            };
            one.job() == Some(job.id().as_str())
                || wanted.filter.hosts.contains(&one.machine) && job.paths.iter().any(overlaps)
        };
        let found = if !index.saved.iter().any(displaces) {
            Found::LastState
        } else {
            match MachinePlan::new(repository, index.clone(), wanted, Default::default()).await {
                Ok(plan) if is_back_with_files(job) => examine(&plan, job, &settings_files(file)).await,
                _ => Found::Other,
            }
        };
        match found {
            Found::LastState => control::lift(&file.config, job, Hold::Source)?,
            Found::Survived(survivors) => file.config.state_of(job).note_survivors(&survivors)?,
            Found::Other => {}
        }
    }
    Ok(())
}

/// Compares the sizes and times of a job's files with the last state.
async fn examine(plan: &MachinePlan, job: &Job, settings: &[PathBuf]) -> Found {
    let Some(files) = &plan.state.files else { return Found::Other };
    if !is_settled(&plan.state, job) {
        return Found::Other;
    }
    let repository = plan.repository();
    let stop = Notify::new();
    let mut changes = Survivors::default();
    let mut all = 0;
    let mut same_inodes = 0;
    let mut is_other = false;
    let mut each = |entry: ListedEntry| {
        let path = &*os::local_path(&entry.path);
        let is_its = job.paths.is_empty() || job.paths.iter().any(|dir| path.starts_with(dir));
        let Node::File { size, .. } = entry.node else { return };
        if !is_its || is_other || settings.iter().any(|own| own == path) {
            return;
        }
        all += 1;
        match path.symlink_metadata() {
            Ok(now) => {
                let order = (now.mtime(), now.mtime_nsec())
                    .cmp(&(entry.meta.mtime.secs, entry.meta.mtime.nanos.into()));
                // Windows does not tell the number here.
                let is_same_inode = now.ino() == 0 || now.ino() == entry.meta.ino;
                let differs = order.is_ne() || now.len() != size;
                // A copy or an archive can give a changed file an old mtime.
                let has_changed =
                    order.is_gt() || differs && is_same_inode && now.ctime() > entry.meta.ctime.secs;
                same_inodes += u64::from(is_same_inode);
                changes.newer += u64::from(has_changed);
                is_other = differs && !has_changed;
            }
            Err(_) => changes.missing += 1,
        }
        is_other |= changes.missing > same_inodes + MISSING_LEAD_MAX;
        if is_other {
            stop.notify_one();
        }
    };
    let is_listed = tokio::select! {
        biased;
        () = stop.notified() => false,
        listed = repository.ls(files, b"/", true, &mut each) => listed.is_ok(),
    };
    match changes {
        _ if !is_listed || is_other => Found::Other,
        Survivors { newer: 0, missing: 0 } => Found::LastState,
        // An emptied or partly restored source has nothing newer.
        Survivors { newer: 1.., .. } if 2 * same_inodes >= all => Found::Survived(changes),
        _ => Found::Other,
    }
}

/// Whether a state has all of a job that any restore could give.
fn is_settled(state: &LastState, job: &Job) -> bool {
    let paths = Vec::from_iter(job.paths.iter().map(|path| os::stored_path(path).to_vec()));
    state.is_settled(machine_of(&lease::host(job)), job.id().as_str(), &paths)
}

/// Releases the jobs whose last state was restored in place, if one was. Returns what the user should know.
pub fn release_restored(
    config: &ConfigFile,
    repository: &Repository,
    restored: Option<&LastState>,
    global: &Global,
) -> Result<Vec<String>, Exit> {
    let mut released = Vec::new();
    for job in held(config, repository, global) {
        if is_back_with_files(job) && restored.is_some_and(|state| is_settled(state, job)) {
            control::lift(config, job, Hold::Source)?;
            released.extend(
                (!job.paused && config.state_of(job).describe_hold().is_none()).then(|| job.name.as_str()),
            );
        }
    }
    let released = (!released.is_empty()).then(|| {
        format!("These jobs are resumed, and back up at the timer's next call: {}", released.join(", "))
    });
    let left = held(config, repository, global);
    let advice = |job: &Job| match config.state_of(job).describe_hold()? {
        _ if job.has_files()
            && left.iter().any(|own| own.name == job.name)
            && config.state_of(job).hold() == Some(Hold::Source) =>
        {
            Some(format!(
                "Job {0} stays paused, because {1}: farshore schedule resume {0}",
                job.name,
                match is_back_with_files(job) {
                    true => "this may not be its last state. To go on from it",
                    false => "its hook may replace the restored file. If that is a dump, load it first. Then",
                }
            ))
        }
        (what, next) => Some(format!("Job {} {what}; {next}", job.name)),
    };
    Ok(released.into_iter().chain(config.jobs.iter().filter_map(advice)).collect())
}

/// What the held jobs wait for. Those that wait for the same restore share one text.
pub(super) fn describe_holds(config: &ConfigFile) -> Vec<String> {
    let mut waiting = BTreeMap::<_, Vec<&str>>::new();
    for job in &config.jobs {
        let Some((what, next)) = config.state_of(job).describe_hold() else { continue };
        let key = match config.state_of(job).waits_for_files() {
            true => (None, config.state_of(job).restore_command()),
            false => (Some((what, &job.name)), next),
        };
        waiting.entry(key).or_default().push(job.name.as_str());
    }
    let describe = |((own, next), names): (_, Vec<&str>)| match own {
        Some((what, name)) => format!("Job {name} {what}; {next}"),
        None => {
            let next = typed_advice(format!("\nNext: {next}"));
            format!("These jobs are paused until their files are back: {}{next}", names.join(", "))
        }
    };
    waiting.into_iter().rev().map(describe).collect()
}

/// The files that make this machine's backups work. Old copies would undo a recovery.
pub fn settings_files(file: &JobsFile) -> Vec<PathBuf> {
    let units = timer::unit_files(&file.path).into_iter().flatten();
    units
        .chain([file.path.clone(), file.config.state.join(identity::FILE)])
        .chain(Defaults::path())
        .filter(|path| path.exists())
        .collect()
}
