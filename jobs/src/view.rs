//! A job with its last and next run, from the agent's state directory.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::due::Due;
use crate::agent::lease::{cluster_name, full_name};
use crate::agent::shared::{is_shared, subject, undelivered_by};
use crate::agent::state::{self, Asked, Heartbeat, Kind, Largest, Run};
use crate::args::Global;
use crate::file::JobsFile;
use crate::input::profile::read_profile;
use crate::install::identity::Identity;
use crate::output::json::Time;
use crate::output::table::{Table, left, right};
use crate::output::text::{ago, period};
use crate::output::zone;
use farshore_client::time_zone::time_zone;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::units::Bytes;
use farshore_sdk::files::shell_word;
use farshore_sdk::health::{Code, Finding, Subject};
use schemars::JsonSchema;
use serde::Serialize;

/// A timer has called by then.
const OVERDUE_MS: u64 = 15 * 60_000;

/// A job on this machine.
#[derive(Serialize, JsonSchema)]
pub struct JobView {
    /// Name of the job.
    pub name: String,
    /// The name by which the cluster and other machines know it.
    pub cluster_name: String,
    /// That name with its id in place of an alias.
    #[serde(skip)]
    pub full_name: String,
    /// Name of its repository.
    pub repository: String,
    /// The paths that it backs up.
    pub paths: Vec<String>,
    /// When it runs; null if only on changes.
    pub schedule: Option<String>,
    /// When the next run or retry is due, which may be past; null if none is planned.
    next_run: Option<Time>,
    /// What a due run is waiting for; otherwise null.
    waits_for: Option<String>,
    /// Whether it is paused.
    pub paused: bool,
    /// Whether a run is long due, and no agent runs.
    overdue: bool,
    /// Its last backup, which may still run; null if there was none.
    pub last_run: Option<Run>,
    /// Its last drill; null if there was none.
    pub last_drill: Option<Run>,
    #[serde(skip)]
    next_ms: Option<u64>,
    #[serde(skip)]
    is_retry: bool,
    #[serde(skip)]
    pub is_requested: bool,
    /// Whether a recovery keeps it from running.
    #[serde(skip)]
    pub is_held: bool,
    /// Whether the user has yet to read its commands, on a terminal.
    #[serde(skip)]
    pub needs_consent: bool,
    /// Its source, in words.
    #[serde(skip)]
    pub source: String,
    /// What needs attention.
    #[serde(skip)]
    pub findings: Vec<Finding>,
    #[serde(skip)]
    pub questions: Vec<Asked>,
    #[serde(skip)]
    pub departures: Vec<Largest>,
}

impl JobView {
    pub fn new(config: &ConfigFile, job: &Job, global: &Global) -> Self {
        let is_requested = config.state_of(job).run_request().is_pending();
        let now = SystemClock.now_ms();
        let records = config.state_of(job).run_records();
        let record = config.state_of(job).record();
        let last_run = records.last(Kind::Backup);
        let mut served = record.served_ms(job, now);
        let scheduled =
            job.plan().ok().flatten().and_then(|plan| match plan.next(&mut served, now, &time_zone()) {
                Due::Now => plan
                    .calendar
                    .after(served, &time_zone())
                    .map(|at| now.min(at.saturating_add(plan.jitter_ms))),
                Due::At(at) => Some(at),
                Due::Never => None,
            });
        let is_running = last_run.as_ref().is_some_and(|run| run.exit_code.is_none());
        let retry = if is_running { None } else { record.memory.retry_ms };
        let hold = config.state_of(job).describe_hold();
        let paused = job.paused || hold.is_some();
        let next_ms = if paused { None } else { scheduled.into_iter().chain(retry).min() };
        let global = config.global(global, job);
        let has_agent = state::is_claimed(&config.state);
        let overdue = next_ms
            .filter(|at| !has_agent && record.waits_for.is_none() && now.saturating_sub(*at) > OVERDUE_MS);
        let mut results = record.results.clone();
        let subject = subject(job, &global);
        if record.memory.running && !has_agent {
            results.note_killed();
        }
        let mut findings = config.state_of(job).findings(&results, &subject, now);
        findings.retain(|finding| finding.code != Code::RpoMissed || !is_shared(job, &global));
        for finding in findings.iter_mut().filter(|finding| is_running && finding.code == Code::JobNew) {
            *finding = subject.finding(Code::JobNew, "is making its first backup", "wait for it to end");
        }
        findings.extend(overdue.map(|at| {
            let what = format!("was due {}, and no timer has started it", ago(now.saturating_sub(at)));
            subject.finding(Code::TimerSilent, &what, install_timer(job))
        }));
        JobView {
            name: job.name.to_string(),
            is_held: config.state_of(job).hold().is_some(),
            needs_consent: config.state_of(job).has(state::Hold::Commands),
            cluster_name: cluster_name(job, &global).into(),
            full_name: full_name(job, &global).into(),
            repository: global.repo.unwrap_or_default(),
            paths: job.paths.iter().map(|path| path.display().to_string()).collect(),
            schedule: job.schedule.clone(),
            next_run: next_ms.map(Time::from_ms),
            waits_for: record.waits_for,
            paused,
            overdue: overdue.is_some(),
            last_run,
            last_drill: job.drill.as_ref().and_then(|_| records.last(Kind::Drill)),
            next_ms,
            is_retry: retry == next_ms,
            is_requested,
            source: describe_source(job),
            findings,
            questions: config.state_of(job).open_questions(&results),
            departures: results.departures,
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

    /// Whether this is what the cluster, or one of its findings, calls the job.
    pub(crate) fn is_known_as(&self, name: &str, repository: &str) -> bool {
        self.repository == repository && (self.cluster_name == name || self.full_name == name)
    }

    /// Whether a finding of the cluster is about this job.
    pub fn is_subject_of(&self, finding: &Finding) -> bool {
        matches!(&finding.subject, Subject::Job { name, repo } if self.is_known_as(name, repo))
    }

    pub fn when(&self) -> &str {
        self.schedule.as_deref().unwrap_or("on changes")
    }

    pub fn last(&self) -> String {
        let since = |run: &Run| SystemClock.now_ms().saturating_sub(run.started_ms);
        match &self.last_run {
            None => "none on this machine".into(),
            Some(run) if run.exit_code.is_none() => format!("running for {}", period(since(run))),
            Some(run) => format!("{}, {}", run.result(), ago(since(run))),
        }
    }

    pub fn next(&self) -> String {
        match (&self.waits_for, self.next_ms) {
            _ if self.paused => "paused".into(),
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
}

fn install_timer(job: &Job) -> String {
    format!("install and test it again: farshore schedule --name {}", job.name)
}

pub(crate) fn describe_source(job: &Job) -> String {
    let dump = job.dump_command();
    let backup = if job.paths.is_empty() { job.backup() } else { None };
    match backup.map(|backup| backup.disks.qmp) {
        _ if !dump.is_empty() => format!("the output of {}", dump[0]),
        Some(Some(socket)) => format!("the machine at {}", socket.display()),
        Some(None) => "the paths in its lists".into(),
        None => Vec::from_iter(job.paths.iter().map(|path| path.to_string_lossy())).join(" "),
    }
}

/// The findings of these jobs of a file, of their timer and of their notifications.
pub fn findings(file: &JobsFile, jobs: &[JobView]) -> Vec<Finding> {
    let (state, Some(first)) = (&file.config.state, file.config.jobs.first().filter(|_| !jobs.is_empty()))
    else {
        return Vec::new();
    };
    let silence = match Heartbeat::read(state) {
        _ if state::is_claimed(state) || jobs.iter().any(|job| job.overdue) => None,
        Heartbeat::None => None,
        Heartbeat::Expected => {
            Some("has never called; it calls every five minutes once systemd or your crontab has it".into())
        }
        Heartbeat::At(at) => Some(SystemClock.now_ms().saturating_sub(at))
            .filter(|age| *age > OVERDUE_MS)
            .map(|age| format!("has stopped calling; it last called {}", ago(age))),
    };
    let timer = silence.map(|what: String| {
        Subject::Local("the timer".into()).finding(Code::TimerSilent, &what, install_timer(first))
    });
    let test = format!("correct that, and test it: farshore notify test --config {}", shell_word(&file.path));
    let refused = undelivered_by(&file.config, &test);
    jobs.iter()
        .flat_map(|job| job.findings.clone())
        .chain(Identity::question(state))
        .chain(timer)
        .chain(refused)
        .collect()
}

/// When the timer last called, in Unix milliseconds.
pub(crate) fn timer_called_ms(file: &JobsFile) -> Option<u64> {
    if let Heartbeat::At(at) = Heartbeat::read(&file.config.state) { Some(at) } else { None }
}

/// A row for each job, after this indentation.
pub fn table(jobs: &[JobView], indent: &str) -> Table {
    let mut table = Table::new([&format!("{indent}JOB"), "WHEN", "LAST RUN", "NEXT RUN", "SOURCE"].map(left));
    jobs.iter().for_each(|job| {
        table.row([&format!("{indent}{}", job.name), job.when(), &job.last(), &job.next(), &job.source])
    });
    table
}

/// A row for each run.
pub fn run_table(runs: &[Run]) -> Table {
    let mut table = Table::new([
        left("JOB"),
        right("RUN"),
        left("STARTED"),
        right("TOOK"),
        right("SIZE"),
        right("ADDED"),
        left("RESULT"),
    ]);
    for run in runs {
        let size = |bytes| if run.snapshot_id.is_some() { Bytes(bytes).to_string() } else { "-".into() };
        let result =
            run.cause.as_ref().map_or(run.result().into(), |cause| format!("{}: {cause}", run.result()));
        let started = zone::time(run.started_ms);
        let took = period(run.duration_ms);
        table.row([
            run.job.clone(),
            run.number.to_string(),
            started,
            took,
            size(run.bytes),
            size(run.bytes_added),
            result,
        ]);
    }
    table
}
