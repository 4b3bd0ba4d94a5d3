//! Creates, changes and removes a job: in the file, in the cluster, and in the timer.

use super::file::{self, JobsFile, path_text};
use super::{credentials, edit, timer};
use crate::agent::config::{ConfigFile, Job};
use crate::agent::requests::Request;
use crate::agent::run::send_report;
use crate::agent::{self, check, sources};
use crate::args::{Global, JobArgs};
use crate::context::{paths, profile};
use crate::exit::Exit;
use crate::notify::{Message, Target, send};
use farshore_client::bucket::ObjectUrl;
use farshore_core::catalogue::JobReport;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::topology::Name;
use farshore_core::units::parse_duration;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use toml_edit::DocumentMut;

const HOUR_MS: u64 = 3_600_000;
const DERIVED_NAME_BYTES_MAX: usize = 40;

/// What the user should know about a change.
#[derive(Default)]
pub(crate) struct Notes {
    pub info: Vec<String>,
    pub warnings: Vec<String>,
}

/// Creates or changes a job, and returns its name. Nothing is written unless the job can work.
pub(crate) async fn save(
    file: &mut JobsFile,
    mut args: JobArgs,
    global: &Global,
    may_prompt: bool,
) -> Result<(Name, Notes), Exit> {
    args.paths = args.paths.iter().map(|path| absolute(path)).collect::<Result<_, _>>()?;
    let name = name_of(&file.config, &args)?;
    let old = file.config.job(name.as_str()).ok().cloned();
    fill_in_times(&mut args, old.as_ref())?;
    let mut document = file.document()?;
    edit::apply(&mut document, name.as_str(), &args)?;
    set_cluster(&mut document, file, &name, old.is_none(), global)?;
    let mut targets = Target::from_arguments(&args.notify)?;
    if !args.notify.is_empty() {
        edit::set_list(&mut document, "notify", &Vec::from_iter(targets.iter().map(Target::secret_text)));
        targets.retain(|target| !file.config.notify.contains(target));
    }
    let (config, mut notes) = (file::parse(&document)?, Notes::default());
    let job = config.job(name.as_str())?;
    check_paths(job, old.as_ref())?;
    notes.info.extend(Box::pin(credentials::ensure(&mut document, &config, job, global, may_prompt)).await?);
    file.write(&document)?;

    notes.warnings.extend(check::warnings(&file.config, global, SystemClock.now_ms()));
    let planned = JobReport::Planned { promised_ms: job.promised_ms() };
    let registered = send_report(&file.config.global(global, job), job, planned).await;
    notes.warnings.extend(
        registered.err().map(|exit| format!("the cluster does not know of the job yet: {}", exit.message)),
    );
    for target in targets {
        match send(&target, &Message::test()).await {
            Ok(()) => notes.info.push(format!("Sent a test message to {target}.")),
            Err(why) => notes
                .warnings
                .push(format!("you will NOT be notified: the test message to {target} failed: {why}")),
        }
    }
    announce(&file.config)?;
    if !args.no_timer {
        let failed =
            |exit: Exit| Exit::failure(format!("the job is saved, but nothing runs it: {}", exit.message));
        notes.info.extend(timer::install(&file.path, &file.config).await.map_err(failed)?);
    }
    Ok((name, notes))
}

/// Removes a job, and the timer with the last one.
pub(crate) async fn remove(file: &mut JobsFile, name: &str, global: &Global) -> Result<Notes, Exit> {
    let (job, mut document, mut notes) = (file.config.job(name)?.clone(), file.document()?, Notes::default());
    if agent::state::peek(&file.config.state).get(&job.name).is_some_and(|record| record.memory.running)
        && job.hooks.finally.is_some()
    {
        notes.warnings.push("its last run has not finished; check that its finally hook has run".into());
    }
    edit::remove(&mut document, name)?;
    file.write(&document)?;
    Request::run(&file.config.state, &job.name).take();
    announce(&file.config)?;
    if let Err(exit) = send_report(&file.config.global(global, &job), &job, JobReport::Gone).await {
        notes.warnings.push(format!(
            "the cluster still expects the job ({}); run `farshore agent forget {name}`",
            exit.message
        ));
    }
    if file.config.jobs.is_empty() {
        notes.info.push(timer::remove(&file.path).await?);
    }
    Ok(notes)
}

/// Starts the clock of a new job now, or has a running agent do that.
fn announce(config: &ConfigFile) -> Result<(), Exit> {
    agent::open_state(config)?.map_or_else(|| Request::reload(&config.state).submit(), |_| Ok(()))
}

fn absolute(path: &Path) -> Result<PathBuf, Exit> {
    if ObjectUrl::is_url(path) {
        Ok(path.into())
    } else {
        Ok(OsString::from_vec(paths::absolute(path.as_os_str())?).into())
    }
}

/// The given name, that of the job with these paths, or a new one.
fn name_of(config: &ConfigFile, args: &JobArgs) -> Result<Name, Exit> {
    let has_paths = |job: &&Job| {
        args.paths.is_empty() || BTreeSet::from_iter(&job.paths) == BTreeSet::from_iter(&args.paths)
    };
    let only_notifies =
        *args == JobArgs { notify: args.notify.clone(), no_timer: args.no_timer, ..JobArgs::default() };
    match (&args.name, &Vec::from_iter(config.jobs.iter().filter(has_paths))[..]) {
        (Some(name), _) if args.paths.is_empty() => Ok(config.job(name)?.name.clone()),
        (Some(name), _) => name.parse().map_err(Exit::failure),
        (None, [job, others @ ..]) if others.is_empty() || only_notifies => Ok(job.name.clone()),
        (None, [_, ..]) => Err(Exit::failure("several jobs fit; choose one with --name")),
        (None, []) if args.paths.is_empty() => Err(Exit::failure("give the paths to back up")),
        (None, []) => new_name(config, &args.paths),
    }
}

/// `home-etc` for `/home /etc`, with a number if that is taken.
pub(crate) fn new_name(config: &ConfigFile, paths: &[PathBuf]) -> Result<Name, Exit> {
    let lasts: Vec<_> =
        paths.iter().map(|path| path.file_name().unwrap_or_default().to_string_lossy()).collect();
    let words = lasts.iter().flat_map(|last| last.split(|c: char| !c.is_ascii_alphanumeric()));
    let stem = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-").to_lowercase();
    let stem = if stem.is_empty() { "files" } else { &stem[..stem.len().min(DERIVED_NAME_BYTES_MAX)] };
    let mut names = std::iter::once(stem.to_owned()).chain((2..).map(|number| format!("{stem}-{number}")));
    names.find(|name| config.job(name).is_err()).unwrap_or_default().parse().map_err(Exit::failure)
}

/// A new job runs daily. Its promise follows its schedule, unless the user has chosen one.
fn fill_in_times(args: &mut JobArgs, old: Option<&Job>) -> Result<(), Exit> {
    if let Some(text) = args.promised.as_ref().filter(|text| !text.is_empty()) {
        parse_duration(text).map_err(|why| Exit::failure(format!("--promised: {why}")))?;
    }
    if old.is_none() {
        args.at.get_or_insert_with(|| "daily".into());
    }
    let follows = old.is_none_or(|old| {
        old.promised_ms() == old.schedule.as_deref().and_then(promised_hours).map(|hours| hours * HOUR_MS)
    });
    if let Some(at) = args.at.as_ref().filter(|_| follows && args.promised.is_none()) {
        args.promised = Some(promised_hours(at).map(|hours| format!("{hours}h")).unwrap_or_default());
    }
    Ok(())
}

/// Allows for one missed run. Whole days keep it the same before and after daylight saving.
fn promised_hours(schedule: &str) -> Option<u64> {
    let gap = check::longest_gap_ms(&schedule.parse().ok()?, SystemClock.now_ms())?.div_ceil(HOUR_MS);
    Some(2 * if gap < 24 { gap } else { (gap + 12) / 24 * 24 } + 2)
}

/// Names the profile and the repository, which a timer has in no environment.
fn set_cluster(
    document: &mut DocumentMut,
    file: &JobsFile,
    name: &Name,
    is_new: bool,
    global: &Global,
) -> Result<(), Exit> {
    let (config, cluster_of) = (&file.config, |path: &Path| {
        farshore_client::local::profile(path).ok().map(|profile| profile.cluster)
    });
    let is_replaceable = |saved: &PathBuf| config.jobs.is_empty() || matches!(saved.try_exists(), Ok(false));
    match (&config.profile, &global.profile) {
        (None, None) => drop(profile::read_profile(global)?),
        (saved, Some(given)) if saved.as_ref().is_none_or(is_replaceable) => {
            edit::set(document.as_table_mut(), "profile", Some(path_text(&absolute(given)?)?.into()));
        }
        (Some(saved), Some(given)) if is_new && cluster_of(saved) != cluster_of(given) => {
            return Err(Exit::failure(format!(
                "the jobs in {} back up to another cluster, {}; give that as --profile, or give another --config",
                file.path.display(),
                saved.display()
            )));
        }
        _ => {}
    }
    let Some(repo) = global.repo.as_ref() else { return Ok(()) };
    if config.jobs.is_empty() || config.repository.is_none() && !global.repo_typed {
        edit::set(document.as_table_mut(), "repository", Some(repo.into()));
    } else if is_new || global.repo_typed {
        let own = (config.repository.as_ref() != Some(repo)).then(|| repo.into());
        edit::set(edit::apply(document, name.as_str(), &JobArgs::default())?, "repository", own);
    }
    Ok(())
}

/// Refuses a mistyped path, unless a hook may create it or the job waits for it.
fn check_paths(job: &Job, old: Option<&Job>) -> Result<(), Exit> {
    let mut new =
        job.paths.iter().filter(|path| path.is_absolute() && old.is_none_or(|old| !old.paths.contains(path)));
    let may_appear = job.hooks.before.is_some() || job.hooks.condition.is_some();
    if let Some(path) = new.find(|path| !may_appear && matches!(path.try_exists(), Ok(false))) {
        return Err(Exit::failure(format!("{} does not exist", path.display())));
    }
    sources::check_kinds(job).map_err(Exit::failure)
}
