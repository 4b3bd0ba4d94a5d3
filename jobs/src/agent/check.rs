//! Finds what is valid in a configuration but cannot work on this machine.

use super::config::{ConfigFile, Job};
use super::schedule::Schedule;
use super::sources;
use super::variables::saved_environment;
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::{profile, secret};
use crate::output::text::span;
use farshore_client::bucket::ObjectUrl;
use farshore_client::nbd::NbdUrl;
use farshore_client::time_zone::time_zone;
use farshore_core::os;
use std::collections::BTreeSet;
use std::path::Path;

/// How many scheduled runs to search for the longest gap: about a week of an hourly schedule.
const RUNS_AHEAD: usize = 200;

/// Returns all warnings, without duplicates.
pub fn warnings(config: &ConfigFile, global: &Global, now_ms: u64) -> BTreeSet<String> {
    let mut found = BTreeSet::from_iter(state_warning(&config.state));
    for job in &config.jobs {
        found.extend(credential_warnings(&config.global(global, job)));
        let own = source_warnings(job)
            .into_iter()
            .chain(sources::check_kinds(job).err())
            .chain(saved_environment(job).err().map(|exit| exit.message))
            .chain(schedule_warnings(job, now_ms));
        found.extend(own.map(|warning| format!("job {}: {warning}", job.name)));
    }
    found
}

/// Opens each repository. A refusal by the cluster is an error. Anything else is a warning, since the
/// service may have another environment than this shell.
pub async fn open_repositories(config: &ConfigFile, typed: &Global) -> Result<BTreeSet<String>, Exit> {
    let mut tried = BTreeSet::new();
    let mut warnings = BTreeSet::new();
    for job in &config.jobs {
        let global = config.global(typed, job);
        if !tried.insert(global.repo.clone()) || !credential_warnings(&global).is_empty() {
            continue;
        }
        let opened = match secret::is_given(&global) {
            true => profile::open_any_key(&global).await.map(drop),
            false => Err(Exit::failure("it has no passphrase; set password_file")),
        };
        let Err(Exit { code, message, .. }) = opened else { continue };
        let message = format!("job {} cannot open its repository: {message}", job.name);
        if !matches!(code, exit::FAILURE | exit::UNAVAILABLE) {
            return Err(Exit::code(code, message));
        }
        warnings.insert(message);
    }
    Ok(warnings)
}

fn unreadable(what: &str, path: &Path) -> Option<String> {
    os::check_readable(path).err().map(|error| format!("cannot read {what} {}: {error}", path.display()))
}

fn state_warning(state: &Path) -> Option<String> {
    let existing = state.ancestors().find(|dir| dir.exists())?;
    let why = if existing.is_dir() {
        os::check_writable(existing).err()?.to_string()
    } else {
        format!("{} is not a directory", existing.display())
    };
    Some(format!("cannot write to the state directory {}: {why}", state.display()))
}

fn credential_warnings(global: &Global) -> Vec<String> {
    let files = [
        ("profile", &global.profile),
        ("password_file", &global.password_file),
        ("key_file", &global.key_file),
    ];
    files.into_iter().filter_map(|(what, path)| unreadable(what, path.as_ref()?)).collect()
}

fn source_warnings(job: &Job) -> Vec<String> {
    let paths = job
        .paths
        .iter()
        .filter(|path| !ObjectUrl::is_url(path) && !NbdUrl::is_url(path))
        .filter_map(|path| unreadable("path", path));
    let lists = job.backup().map(|backup| backup.input_files()).unwrap_or_default();
    let all = paths.chain(lists.iter().filter_map(|list| unreadable("list", list)));
    let hook = if job.hooks.before.is_some() { "; that is fine if the before hook creates it" } else { "" };
    all.map(|warning| warning + hook).collect()
}

fn schedule_warnings(job: &Job, now_ms: u64) -> Vec<String> {
    let never = |what: &str, text: &str| {
        let is_due = text.parse::<Schedule>().ok()?.after(now_ms, &time_zone()).is_some();
        (!is_due).then(|| format!("{what} {text:?} is never due"))
    };
    let backup = job.schedule.as_deref().and_then(|text| never("the schedule", text));
    let drill = job.drill.as_ref().and_then(|drill| never("the drill's schedule", &drill.schedule));
    [backup, drill, promise_warning(job, now_ms)].into_iter().flatten().collect()
}

/// The next scheduled times.
pub(crate) fn upcoming(calendar: &Schedule, now_ms: u64) -> Vec<u64> {
    let next = |at: &u64| calendar.after(*at, &time_zone());
    std::iter::successors(next(&now_ms), next).take(RUNS_AHEAD).collect()
}

pub(crate) fn longest_gap_ms(calendar: &Schedule, now_ms: u64) -> Option<u64> {
    upcoming(calendar, now_ms).windows(2).map(|pair| pair[1] - pair[0]).max()
}

fn promise_warning(job: &Job, now_ms: u64) -> Option<String> {
    if job.watch.is_some() {
        return None;
    }
    let promised = job.promised_ms()?;
    let plan = job.plan().ok()??;
    let gap = longest_gap_ms(&plan.calendar, now_ms).filter(|gap| *gap > promised)?;
    Some(format!("a backup is promised every {}, but runs are up to {} apart", span(promised), span(gap)))
}
