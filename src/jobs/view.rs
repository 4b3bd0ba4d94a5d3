//! A job with its last and next run, from the agent's state directory.

use super::file::JobsFile;
use crate::agent::config::{ConfigFile, Job};
use crate::agent::due::Due;
use crate::agent::history::{History, Kind, Run};
use crate::agent::requests::Request;
use crate::agent::schedule::local_offset_minutes as offset;
use crate::agent::state;
use crate::args::Global;
use crate::context::files;
use crate::context::profile::read_profile;
use crate::output::json::Time;
use crate::output::table::{Table, left};
use crate::output::text::{ago, period};
use crate::output::zone;
use farshore_core::host::{WallClock, real::SystemClock};
use schemars::JsonSchema;
use serde::Serialize;

/// A timer has started a due job by then.
const OVERDUE_MS: u64 = 15 * 60_000;

/// A job on this machine.
#[derive(Serialize, JsonSchema)]
pub(crate) struct JobView {
    /// Name of the job.
    pub name: String,
    /// Name of its repository.
    pub repository: String,
    /// What it backs up.
    pub paths: Vec<String>,
    /// When it runs; null if only on changes.
    pub schedule: Option<String>,
    /// When the next run or retry is due, which may be past; null if none is planned.
    next_run: Option<Time>,
    /// What a due run is waiting for; otherwise null.
    waits_for: Option<String>,
    /// Whether a run is long due, and no agent runs.
    overdue: bool,
    /// Its last backup, which may still run; null if there was none.
    pub last_run: Option<Run>,
    /// Its last drill; null if there was none.
    last_drill: Option<Run>,
    #[serde(skip)]
    next_ms: Option<u64>,
    #[serde(skip)]
    is_retry: bool,
    #[serde(skip)]
    pub is_requested: bool,
}

impl JobView {
    pub fn new(config: &ConfigFile, job: &Job, global: &Global) -> Self {
        let is_requested = Request::run(&config.state, &job.name).is_pending();
        let (now, history) = (SystemClock.now_ms(), History::of(&config.state, &job.name));
        let record = state::peek(&config.state).remove(&job.name);
        let last = |kind| history.runs().find(|run| run.kind == kind);
        let (last_run, mut served) =
            (last(Kind::Backup), record.as_ref().map_or(now, |record| record.memory.served_ms));
        let scheduled =
            job.plan().ok().flatten().and_then(|plan| match plan.next(&mut served, now, &offset) {
                Due::Now => {
                    plan.calendar.after(served, &offset).map(|at| now.min(at.saturating_add(plan.jitter_ms)))
                }
                Due::At(at) => Some(at),
                Due::Never => None,
            });
        let is_running = last_run.as_ref().is_some_and(|run| run.exit_code.is_none());
        let retry = record.as_ref().and_then(|record| record.memory.retry_ms).filter(|_| !is_running);
        let (next_ms, waits_for) =
            (scheduled.into_iter().chain(retry).min(), record.and_then(|record| record.waits_for));
        let is_late = waits_for.is_none() && next_ms.is_some_and(|at| now.saturating_sub(at) > OVERDUE_MS);
        JobView {
            name: job.name.to_string(),
            repository: config.global(global, job).repo.unwrap_or_default(),
            paths: job.paths.iter().map(|path| path.display().to_string()).collect(),
            schedule: job.schedule.clone(),
            next_run: next_ms.map(Time::from_ms),
            waits_for,
            overdue: is_late && !files::is_locked(&config.state.join("lock")),
            last_run,
            last_drill: job.drill.as_ref().and_then(|_| last(Kind::Drill)),
            next_ms,
            is_retry: retry == next_ms,
            is_requested,
        }
    }

    pub fn all(file: &JobsFile, global: &Global) -> Vec<Self> {
        file.config.jobs.iter().map(|job| JobView::new(&file.config, job, global)).collect()
    }

    /// Like [`JobView::all`], but none if the jobs use another cluster than `global` names.
    pub fn of_cluster(file: &JobsFile, global: &Global) -> Vec<Self> {
        let cluster = |global: &Global| read_profile(global).ok().map(|profile| profile.cluster);
        let theirs = file.config.jobs.first().and_then(|job| cluster(&file.config.global(global, job)));
        if global.stores.is_empty() && (theirs.is_none() || theirs == cluster(global)) {
            Self::all(file, global)
        } else {
            Vec::new()
        }
    }

    pub fn when(&self) -> &str {
        self.schedule.as_deref().unwrap_or("on changes")
    }

    pub fn last(&self) -> String {
        let since = |run: &Run| SystemClock.now_ms().saturating_sub(run.started_ms);
        match &self.last_run {
            None => "never".into(),
            Some(run) if run.exit_code.is_none() => format!("running for {}", period(since(run))),
            Some(run) => format!("{}, {}", run.result(), ago(since(run))),
        }
    }

    pub fn next(&self) -> String {
        match (&self.waits_for, self.next_ms) {
            (Some(what), _) => format!("waits for {what}"),
            _ if self.overdue => "OVERDUE".into(),
            (_, Some(at)) if at > SystemClock.now_ms() => {
                zone::time(at).rsplit_once(':').unwrap_or_default().0.to_owned()
                    + if self.is_retry { " (retry)" } else { "" }
            }
            (_, Some(_)) => "due now".into(),
            (_, None) => "-".into(),
        }
    }

    /// Whether recent changes are not backed up because of this job.
    pub fn is_behind(&self) -> bool {
        self.overdue || self.last_run.as_ref().is_some_and(Run::has_failed)
    }

    /// What needs attention, each with the next step.
    pub fn problems(&self) -> Vec<(String, String)> {
        let name = &self.name;
        let of_run = |run: &Run| {
            let what = match (run.kind, run.has_failed()) {
                (Kind::Drill, _) => format!("the drill of job {name} failed"),
                (Kind::Backup, true) => format!("job {name} failed"),
                (Kind::Backup, false) => format!("job {name} has a warning"),
            };
            Some((
                format!("{what}: {}", run.cause.as_ref()?),
                format!("read its log: farshore schedule log {name} {}", run.number),
            ))
        };
        let overdue = self.next_ms.filter(|_| self.overdue).map(|at| {
            let text = format!(
                "job {name} was due {}, and no timer has started it",
                ago(SystemClock.now_ms().saturating_sub(at))
            );
            (text, format!("install the timer again: farshore schedule --name {name}"))
        });
        self.last_run.iter().chain(&self.last_drill).filter_map(of_run).chain(overdue).collect()
    }
}

/// A row for each job, after this indentation.
pub(crate) fn table(jobs: &[JobView], indent: &str) -> Table {
    let mut table = Table::new([&format!("{indent}JOB"), "WHEN", "LAST RUN", "NEXT RUN", "PATHS"].map(left));
    jobs.iter().for_each(|job| {
        table.row([
            &format!("{indent}{}", job.name),
            job.when(),
            &job.last(),
            &job.next(),
            &job.paths.join(" "),
        ])
    });
    table
}
