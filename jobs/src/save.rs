//! Creates and changes a job: in the file, in the cluster, and in the timer.

use crate::agent::config::{ConfigFile, DERIVED_NAME_BYTES_MAX, Job, backup_args};
use crate::agent::lease::{client_name, send_report};
use crate::agent::{check, open_state, shell, sources};
use crate::args::{Global, JobArgs, SettingKind, unused_backup_flags};
use crate::control::{Notes, announce};
use crate::edit::GROUP_BY;
use crate::edit::given_hooks;
use crate::exit::Exit;
use crate::file::{self, JobsFile, path_text};
use crate::input::{backup_options, disk_source, dump, paths, profile};
use crate::install::local::sheet;
use crate::monitor::notify::{Message, Target, send};
use crate::record;
use crate::{alias, credentials, edit, environment, succession, timer};
use farshore_client::bucket::ObjectUrl;
use farshore_client::nbd::NbdUrl;
use farshore_client::system::describe_mounts;
use farshore_core::catalogue::JobReport;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::os;
use farshore_core::topology::Name;
use farshore_core::units::parse_duration;
use farshore_sdk::local_cluster;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use toml_edit::DocumentMut;

const HOUR_MS: u64 = 3_600_000;
/// The daily jobs of invited machines start within this many hours after midnight.
const WINDOW_HOURS: u64 = 4;

/// Creates or changes a job, and returns its name. Nothing is written unless the job can work.
pub async fn save(
    file: &mut JobsFile,
    mut args: JobArgs,
    global: &Global,
    may_prompt: bool,
) -> Result<(Name, Notes), Exit> {
    let name = resolve(&file.config, &mut args, global)?;
    let old = file.config.job(name.as_str()).ok().cloned();
    let mut document = file.document()?;
    let mut notes = Notes::default();
    let table = edit::apply(&mut document, name.as_str(), &args)?;
    let is_taken = |id: &str| file.config.jobs.iter().any(|job| job.id().as_str() == id);
    let id = old.as_ref().map_or_else(|| unused(name.as_str(), is_taken), |old| old.id().to_string());
    edit::set(table, "id", Some(id.into()));
    // The cluster of `setup` is this user's own, and every other user's jobs have their client in their name.
    if old.is_none() && !(global.is_default_profile && local_cluster::up(global.profile()).is_some()) {
        edit::set_switch(table, "per_machine", true);
    }
    set_cluster(&mut document, file, Some((&name, old.is_none())), global)?;
    let targets = set_notifications(&mut document, &file.config, &args)?;
    let config = file::parse(&document)?;
    let job = config.job(name.as_str())?;
    check_source(job, old.as_ref(), global, &mut notes)?;
    let ensured = credentials::ensure(&mut document, file, (&config, job), global, may_prompt);
    notes.info.extend(Box::pin(ensured).await?);
    if old.is_none() {
        let config = file::parse(&document)?;
        let others = succession::ids_of_others(&config, job, &config.global(global, job)).await;
        let id = unused(name.as_str(), |id| is_taken(id) || others.contains(id));
        edit::set(edit::job(&mut document, name.as_str())?, "id", Some(id.into()));
    }
    let config = file::parse(&document)?;
    let job = config.job(name.as_str())?;
    match &old {
        Some(old) => alias::keep(&mut document, old)?,
        None => Box::pin(alias::assign(&mut document, (&config, job), global)).await?,
    }
    if let Some(saved) =
        environment::pin(&mut document, file, (&config, job), &args, global, &mut notes.warnings)?
    {
        saved.write()?;
        notes.info.extend(saved.describe(environment::runs_commands(&config, job)));
    }
    file.write(&document)?;
    let job = &file.config.job(name.as_str())?.clone();
    // A running agent does this itself.
    if let Some(store) = open_state(&file.config)? {
        old.iter().chain([job]).for_each(|job| store.follow_schedule(job, SystemClock.now_ms()));
    }

    notes.info.extend(old.iter().flat_map(|old| path_notes(&file.config, old, job)));
    notes.info.extend(succession::describe_change(old.as_ref(), job, &file.config.global(global, job)).await);
    notes.warnings.extend(command_warnings(job, &args));
    notes.warnings.extend(check::warnings(&file.config, global, SystemClock.now_ms()));
    let planned = JobReport::Planned { promised_ms: job.promised_ms() };
    let registered = send_report(&file.config.global(global, job), job, planned).await;
    if registered.is_ok() {
        record::update(file, &file.config.global(global, job)).await;
        sheet::update(&file.config.global(global, job)).await;
        Box::pin(check_retention(job, &file.config.global(global, job), &mut notes)).await;
    }
    notes.warnings.extend(
        registered.err().map(|exit| format!("the cluster does not know of the job yet: {}", exit.message)),
    );
    if args.summary.is_some() && file.config.summary.is_some() && file.config.notify.is_empty() {
        notes.warnings.push("nobody gets the summary; see --notify".into());
    }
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

/// The job as these arguments would leave it, and what is doubtful about its source. Nothing is written.
pub fn draft(file: &JobsFile, mut args: JobArgs, global: &Global) -> Result<(Job, Notes), Exit> {
    let name = resolve(&file.config, &mut args, global)?;
    let mut document = file.document()?;
    edit::apply(&mut document, name.as_str(), &args)?;
    let job = file::parse(&document)?.job(name.as_str())?.clone();
    let mut notes = Notes::default();
    check_source(&job, None, global, &mut notes).map(|()| (job, notes))
}

/// Notes what overrides the job's own rules. The job is saved, so a failure here is only logged.
async fn check_retention(job: &Job, global: &Global, notes: &mut Notes) {
    let checked = async {
        let access = profile::open_any_key(global).await?;
        let Ok(repository) = access.whole() else {
            return Ok(Some(
                "a put-only key cannot remove snapshots, so --keep-… fails every run; use --keep-last 0 and forget --set-policy instead".into(),
            ));
        };
        notes.has_policy = repository.settings().await?.0.retention.is_some();
        Ok::<_, Exit>(if notes.has_policy {
            Some("the retention policy also removes snapshots that this job would keep; see farshore forget --show-policy".into())
        } else {
            succession::describe_unreached(&repository.snapshot_index().await?, job)
        })
    };
    match checked.await {
        Ok(warning) => notes.warnings.extend(if job.keep.is_empty() { None } else { warning }),
        Err(exit) => tracing::info!(error = %exit.message, "cannot read the retention policy"),
    }
}

/// Completes the arguments as a timer needs them, and returns the job's name.
fn resolve(config: &ConfigFile, args: &mut JobArgs, global: &Global) -> Result<Name, Exit> {
    let named = args.name.as_ref().and_then(|name| config.job(name).ok());
    let was_command = named.is_some_and(|job| !job.dump_command().is_empty());
    let switched = args.backup.get("--stdin-from-command").map(|values| !values.is_empty());
    let is_command = switched.unwrap_or(was_command);
    if is_command != was_command && args.paths.is_empty() {
        return Err(Exit::failure("give the command or the paths together with --stdin-from-command"));
    }
    if !is_command {
        args.paths = args.paths.iter().map(|path| absolute(path)).collect::<Result<_, _>>()?;
    } else if let Some(program) = args.paths.first() {
        dump::check_program(program, args.directory.as_deref().unwrap_or(Path::new(".")))?;
    }
    make_flags_absolute(args)?;
    let name = name_of(config, args, is_command)?;
    let old = config.job(name.as_str()).ok();
    args.backup.add_global(global, old.is_none());
    make_flags_absolute(args)?;
    fill_in_times(args, old)?;
    fill_in_jitter(args, old, global)?;
    Ok(name)
}

fn make_flags_absolute(args: &mut JobArgs) -> Result<(), Exit> {
    for setting in args.backup.0.iter_mut().filter(|setting| setting.kind == SettingKind::Path) {
        for value in &mut setting.values {
            // `<(…)` gives a name below /dev/fd or /proc.
            if value == "-"
                || ["/dev/stdin", "/dev/fd", "/proc/self"].iter().any(|dir| Path::new(value).starts_with(dir))
            {
                return Err(Exit::failure(format!(
                    "{} {value}: a job cannot read from this shell; give a file",
                    setting.long
                )));
            }
            *value = path_text(&absolute(Path::new(value))?)?;
        }
    }
    Ok(())
}

/// Replaces whom the jobs notify.
pub async fn set_targets(file: &mut JobsFile, targets: &[Target], global: &Global) -> Result<(), Exit> {
    let job = file
        .config
        .jobs
        .first()
        .ok_or_else(|| Exit::failure("jobs send the notifications, so create one first"))?;
    let global = file.config.global(global, job);
    let mut document = file.document()?;
    edit::set_list(&mut document, "notify", &Vec::from_iter(targets.iter().map(Target::secret_text)));
    file.write(&document)?;
    record::update(file, &global).await;
    announce(&file.config)
}

/// Returns the new targets.
fn set_notifications(
    document: &mut DocumentMut,
    old: &ConfigFile,
    args: &JobArgs,
) -> Result<Vec<Target>, Exit> {
    if let Some(when) = args.summary.as_deref() {
        edit::set(document.as_table_mut(), "summary", (!matches!(when, "" | "none")).then(|| when.into()));
    }
    let mut targets = Target::from_arguments(&args.notify)?;
    if !args.notify.is_empty() {
        edit::set_list(document, "notify", &Vec::from_iter(targets.iter().map(Target::secret_text)));
    }
    targets.retain(|target| !old.notify.contains(target));
    Ok(Target::recipients(targets))
}

/// What a change of paths means for the job's snapshots.
fn path_notes(config: &ConfigFile, old: &Job, new: &Job) -> Vec<String> {
    if config.state_of(old).results().saved_ms.is_none() || old.paths == new.paths {
        return Vec::new();
    }
    if !GROUP_BY.values(&new.keep).is_empty() {
        return vec![
            "Its --group-by may let retention forget the last snapshots of its earlier paths.".into(),
        ];
    }
    let dropped = old.paths.iter().filter(|path| !new.paths.iter().any(|new| path.starts_with(new)));
    let note = |path: &PathBuf| {
        format!(
            "{} is no longer backed up. Of its snapshots, the last stays until you forget it.",
            path.display()
        )
    };
    dropped.map(note).collect()
}

fn command_warnings(job: &Job, args: &JobArgs) -> Vec<String> {
    let mut warnings = unused_backup_flags(backup_args(job, &[]));
    warnings.extend(given_hooks(args).find_map(|(_, text)| shell::warning(text)).map(String::from));
    warnings
}

fn absolute(path: &Path) -> Result<PathBuf, Exit> {
    if ObjectUrl::is_url(path) || NbdUrl::is_url(path) {
        Ok(path.into())
    } else {
        Ok(os::local_path(&paths::absolute(path.as_os_str())?).into())
    }
}

/// The given name, that of the job with this source, or a new one.
fn name_of(config: &ConfigFile, args: &JobArgs, is_command: bool) -> Result<Name, Exit> {
    let files = ["--qmp", "--files-from", "--files-from-verbatim", "--files-from-raw"];
    let files = files.iter().filter_map(|flag| args.backup.get(flag)).flatten().map(PathBuf::from);
    let source: Vec<PathBuf> = if args.paths.is_empty() { files.collect() } else { args.paths.clone() };
    let has_source = |job: &&Job| match job.backup() {
        _ if source.is_empty() => true,
        _ if is_command => job.dump_command().iter().map(Path::new).eq(&source),
        Some(backup) if args.paths.is_empty() => source
            .iter()
            .all(|file| backup.disks.qmp.as_ref() == Some(file) || backup.input_files().contains(file)),
        _ => BTreeSet::from_iter(&job.paths) == BTreeSet::from_iter(&source),
    };
    let only_notifies = *args
        == JobArgs {
            notify: args.notify.clone(),
            summary: args.summary.clone(),
            no_timer: args.no_timer,
            ..JobArgs::default()
        };
    match (&args.name, &Vec::from_iter(config.jobs.iter().filter(has_source))[..]) {
        (Some(name), _) if source.is_empty() => Ok(config.job(name)?.name.clone()),
        (Some(name), _) => name.parse().map_err(Exit::failure),
        (None, [job, others @ ..]) if others.is_empty() || only_notifies => Ok(job.name.clone()),
        (None, [_, ..]) => Err(Exit::failure("several jobs fit; choose one with --name")),
        (None, []) if source.is_empty() => Err(Exit::failure("give the paths to back up")),
        // A command's arguments may hold a password, and notifications show the name.
        (None, []) => new_name(config, if is_command { &source[..1] } else { &source }),
    }
}

/// `home-etc` for `/home /etc`, with a number if that is taken.
pub fn new_name(config: &ConfigFile, paths: &[PathBuf]) -> Result<Name, Exit> {
    let lasts: Vec<_> =
        paths.iter().map(|path| path.file_name().unwrap_or_default().to_string_lossy()).collect();
    let words = lasts.iter().flat_map(|last| last.split(|c: char| !c.is_ascii_alphanumeric()));
    let stem = Vec::from_iter(words.filter(|word| !word.is_empty())).join("-").to_lowercase();
    let stem = if stem.is_empty() { "files" } else { &stem[..stem.len().min(DERIVED_NAME_BYTES_MAX)] };
    unused(stem, |name| config.job(name).is_ok()).parse().map_err(Exit::failure)
}

fn unused(stem: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let mut names = std::iter::once(stem.to_owned()).chain((2..).map(|number| format!("{stem}-{number}")));
    names.find(|name| !is_taken(name)).unwrap_or_default()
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
    if let Some(at) = args.at.as_ref()
        && follows
        && args.promised.is_none()
    {
        args.promised = Some(promised_hours(at).map(|hours| format!("{hours}h")).unwrap_or_default());
    }
    Ok(())
}

/// Spreads the daily jobs of invited machines. A time that the user chooses later ends that.
fn fill_in_jitter(args: &mut JobArgs, old: Option<&Job>, global: &Global) -> Result<(), Exit> {
    if let Some(text) = args.jitter.as_ref().filter(|text| !text.is_empty()) {
        parse_duration(text).map_err(|why| Exit::failure(format!("--jitter: {why}")))?;
    }
    let is_daily = |at: &str| matches!(at.trim(), "daily" | "@daily");
    let has_window = |old: &Job| {
        old.schedule.as_deref().is_some_and(is_daily) && old.jitter.as_secs() == WINDOW_HOURS * 3_600
    };
    let (Some(at), None) = (args.at.as_deref(), &args.jitter) else { return Ok(()) };
    args.jitter = match old {
        None if is_daily(at) && global.repo.is_some() && client_name(global) == global.repo => {
            Some(format!("{WINDOW_HOURS}h"))
        }
        Some(old) if has_window(old) && !is_daily(at) => Some(String::new()),
        _ => None,
    };
    Ok(())
}

/// Allows for one missed run. Whole days keep it the same before and after daylight saving.
fn promised_hours(schedule: &str) -> Option<u64> {
    let gap = check::longest_gap_ms(&schedule.parse().ok()?, SystemClock.now_ms())?.div_ceil(HOUR_MS);
    Some(2 * if gap < 24 { gap } else { (gap + 12) / 24 * 24 } + 2)
}

/// Names the profile and the repository, which a timer has in no environment. `job` is the one that is saved,
/// and whether it is new.
pub(crate) fn set_cluster(
    document: &mut DocumentMut,
    file: &JobsFile,
    job: Option<(&Name, bool)>,
    global: &Global,
) -> Result<(), Exit> {
    let is_new = job.is_none_or(|(_, is_new)| is_new);
    let config = &file.config;
    let cluster_of = |path: &Path| farshore_client::local::profile(path).ok().map(|profile| profile.cluster);
    let is_replaceable = |saved: &PathBuf| config.jobs.is_empty() || matches!(saved.try_exists(), Ok(false));
    match (&config.profile, &global.profile) {
        (None, None) => drop(profile::read_profile(global)?),
        (saved, Some(given)) if saved.as_ref().is_none_or(is_replaceable) => {
            edit::set(document.as_table_mut(), "profile", Some(path_text(&absolute(given)?)?.into()));
        }
        (Some(saved), Some(given))
            if (is_new || global.typed(&["profile"]).is_some()) && cluster_of(saved) != cluster_of(given) =>
        {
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
    } else if let Some((name, _)) = job
        && (is_new || global.repo_typed)
    {
        let own = (config.repository.as_ref() != Some(repo)).then(|| repo.into());
        edit::set(edit::job(document, name.as_str())?, "repository", own);
    }
    Ok(())
}

/// Refuses a mistyped flag or path, unless a hook may create the path or the job waits for it. Notes its
/// mounts and its doubtful patterns, if those may have changed.
fn check_source(job: &Job, old: Option<&Job>, global: &Global, notes: &mut Notes) -> Result<(), Exit> {
    let mut new =
        job.paths.iter().filter(|path| path.is_absolute() && old.is_none_or(|old| !old.paths.contains(path)));
    let may_appear = job.hooks.before.is_some() || job.hooks.condition.is_some();
    let is_mistyped = |path: &Path| match path.try_exists() {
        Ok(exists) => !exists && !may_appear,
        Err(error) => error.kind() == std::io::ErrorKind::InvalidFilename,
    };
    if let Some(path) = new.find(|path| is_mistyped(path)) {
        return Err(Exit::failure(format!("{} does not exist", path.display())));
    }
    let mut mounts = Vec::new();
    if let Some(mut backup) = job.backup()
        && old.is_none_or(|old| old.flags != job.flags || old.paths != job.paths)
    {
        let excludes = &mut backup.exclusions.excludes;
        [&mut excludes.exclude_file, &mut excludes.iexclude_file]
            .into_iter()
            .for_each(|files| files.retain(|file| !may_appear || file.exists()));
        let options =
            backup_options::options_with(&backup, false, global, &mut |text| notes.warnings.push(text))?;
        let sources = backup_options::sources(&backup, &options, global)?;
        disk_source::parse(&backup)?;
        if !sources.paths.is_empty() {
            mounts = describe_mounts(sources)
                .or_else(|why| if may_appear { Ok(vec![why.to_string()]) } else { Err(why) })?;
        }
    }
    sources::check_kinds(job).map_err(Exit::failure)?;
    notes
        .info
        .extend((!mounts.is_empty()).then(|| format!("Mounted file systems:\n  {}", mounts.join("\n  "))));
    Ok(())
}
