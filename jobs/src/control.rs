//! Pauses, resumes, cancels and removes a job, and accepts its incomplete paths.

use crate::agent;
use crate::agent::config::{ConfigFile, Job};
use crate::agent::lease::{cluster_name, send_report};
use crate::agent::state::{Hold, Memory, Request};
use crate::args::{BackupFlags, Global, JobArgs};
use crate::edit::{self, ACCEPT};
use crate::exit::Exit;
use crate::file::{JobsFile, path_text};
use crate::input::paths;
use crate::install::local::sheet;
use crate::output::terminal::warn;
use crate::record;
use crate::{environment, timer};
use farshore_core::catalogue::JobReport;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::os;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

const POLL: Duration = Duration::from_millis(100);
/// An agent takes a request within this time. The last hook may then take as long as it needs.
const CANCEL_WAIT: Duration = Duration::from_secs(30);

/// What the user should know about a change.
#[derive(Default)]
pub struct Notes {
    pub info: Vec<String>,
    pub warnings: Vec<String>,
    /// Whether the job's repository is known to have a retention policy.
    pub has_policy: bool,
}

impl Notes {
    /// A crontab line must be seen, also with `--json` and `--quiet`.
    pub fn print(&self, global: &Global) {
        for text in &self.info {
            if global.json || global.quiet { warn(global, text) } else { println!("{text}") }
        }
        self.warnings.iter().for_each(|text| warn(global, text));
    }
}

/// Starts the clock of a new job now, or has a running agent do that.
pub(crate) fn announce(config: &ConfigFile) -> Result<(), Exit> {
    agent::open_state(config)?.map_or_else(|| Request::reload(&config.state).submit(), |_| Ok(()))
}

pub fn is_running(config: &ConfigFile, job: &Job) -> bool {
    running(config, job).is_some()
}

/// The number of the job's current run.
fn running(config: &ConfigFile, job: &Job) -> Option<u64> {
    config
        .state_of(job)
        .run_records()
        .runs()
        .next()
        .filter(|run| run.exit_code.is_none())
        .map(|run| run.number)
}

/// Lifts a hold. A job that has no other then backs up at the timer's next call.
pub(crate) fn lift(config: &ConfigFile, job: &Job, hold: Hold) -> Result<(), Exit> {
    if config.state_of(job).has(hold) {
        config.state_of(job).lift(hold)?;
        make_due(config, job)?;
    }
    Ok(())
}

/// Has a job that is neither held nor paused back up at the timer's next call.
pub(crate) fn make_due(config: &ConfigFile, job: &Job) -> Result<(), Exit> {
    if job.paused || config.state_of(job).hold().is_some() {
        return Ok(());
    }
    let Some(store) = agent::open_state(config)? else {
        return config.state_of(job).run_request().submit();
    };
    store.put(&job.name, Memory { retry_ms: Some(SystemClock.now_ms()), ..store.get(&job.name) });
    Ok(())
}

/// Resuming a recovered job says that its source is back. It is no agreement to its commands.
pub fn set_paused(file: &mut JobsFile, name: &str, is_paused: bool) -> Result<(), Exit> {
    let mut document = file.document()?;
    let job = file.config.job(name)?;
    if !is_paused {
        if file.config.state_of(job).has(Hold::Commands) {
            file.config.state_of(job).refuse_if_held()?;
        }
        lift(&file.config, job, Hold::Source)?;
    }
    edit::set_switch(edit::job(&mut document, name)?, "paused", is_paused);
    file.write(&document).and_then(|()| announce(&file.config))
}

/// Ends a job's run, and waits for its last hook. Returns whether it was running or about to.
pub async fn cancel(config: &ConfigFile, job: &Job) -> Result<bool, Exit> {
    let was_requested = config.state_of(job).run_request().take();
    let Some(number) = running(config, job) else { return Ok(was_requested) };
    let request = config.state_of(job).cancel_request();
    let began = Instant::now();
    request.submit()?;
    while running(config, job) == Some(number) {
        if request.is_pending() && began.elapsed() > CANCEL_WAIT {
            return Err(Exit::failure(format!(
                "the agent that runs job {} does not answer; it may be stopped. The run ends when it continues",
                job.name
            )));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(true)
}

/// Adds paths to a job's `--accept`, by default those that its last backup found unreadable or changing. Returns them.
pub(crate) fn accept(file: &mut JobsFile, job: &Job, given: &[PathBuf]) -> Result<Vec<String>, Exit> {
    let stored = |path: &PathBuf| path_text(&os::from_bytes(&paths::in_snapshot(path.as_os_str())?));
    let mut new: Vec<String> = given.iter().map(stored).collect::<Result<_, _>>()?;
    if given.is_empty() {
        new.extend(file.config.state_of(job).results().gaps.paths().cloned());
    }
    if new.is_empty() {
        return Ok(new);
    }
    let mut all = ACCEPT.values(&job.flags);
    let patterns =
        Vec::from_iter(new.iter().map(|path| literal(path)).filter(|pattern| !all.contains(pattern)));
    all.extend(patterns);
    let mut document = file.document()?;
    edit::apply(
        &mut document,
        job.name.as_str(),
        &JobArgs { backup: BackupFlags::only("accept", all), ..JobArgs::default() },
    )?;
    file.write(&document).and_then(|()| announce(&file.config))?;
    Ok(new)
}

/// The pattern for a path. Bytes that were not UTF-8 are known only as U+FFFD.
fn literal(path: &str) -> String {
    let escaped = path.chars().flat_map(|c| "*?[\\".contains(c).then_some('\\').into_iter().chain([c]));
    let escaped: String = escaped.collect();
    Vec::from_iter(escaped.split(char::REPLACEMENT_CHARACTER)).join("?*")
}

/// Removes a job, and the timer with the last one.
pub async fn remove(file: &mut JobsFile, name: &str, global: &Global) -> Result<Notes, Exit> {
    let job = file.config.job(name)?.clone();
    let mut document = file.document()?;
    let mut notes = Notes::default();
    let was_killed = file.config.state_of(&job).record().memory.running;
    if !cancel(&file.config, &job).await? && was_killed && job.hooks.finally.is_some() {
        notes.warnings.push("its last run has not finished; check that its finally hook has run".into());
    }
    edit::remove(&mut document, name)?;
    file.write(&document)?;
    announce(&file.config)?;
    Hold::ALL.into_iter().try_for_each(|hold| file.config.state_of(&job).lift(hold))?;
    notes.warnings.extend(environment::remove(file, &job).err().map(|exit| exit.message));
    let global = file.config.global(global, &job);
    let name = cluster_name(&job, &global);
    if let Err(exit) = send_report(&global, &job, JobReport::Gone).await {
        notes.warnings.push(format!(
            "the cluster was not told ({}); if its status still lists the job, run `farshore agent forget {name}`",
            exit.message
        ));
    } else {
        record::update(file, &global).await;
        sheet::update(&global).await;
    }
    if file.config.jobs.is_empty() {
        notes.info.push(timer::remove(&file.path).await?);
    }
    Ok(notes)
}
