//! `farshore agent`: runs the agent, lists the jobs of all agents, or forgets one.

use crate::args::{AgentCommand, Global};
use crate::exit::{self, Exit};
use crate::input::profile::{connect, repo_name};
use crate::install::membership::grants::scope;
use crate::jobs::agent::config::ConfigFile;
use crate::jobs::agent::config_source::Loaded;
use crate::jobs::agent::{self, Ended, Scope};
use crate::monitor::http::json::Drill;
use crate::output::json;
use crate::output::table::{Table, left};
use crate::output::terminal::warn;
use crate::output::text::count;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::catalogue::JobReport;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::units::rfc3339;
use farshore_sdk::health::jobs::{INCOMPLETE, row};
use schemars::JsonSchema;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

/// How long a starting agent waits for the checks of its configuration.
const CHECKS_WAIT: Duration = Duration::from_secs(10);

/// Runs the sub-command.
pub async fn run(command: AgentCommand, global: &Global) -> Result<u8, Exit> {
    match command {
        AgentCommand::Run(args) if args.check => check(&args.config, global).await,
        AgentCommand::Run(args) if args.once => run_due(&args.config, global).await,
        AgentCommand::Run(args) => serve(&args.config, global).await,
        AgentCommand::Status => status(global).await,
        AgentCommand::Forget { job } => forget(&job, global).await,
    }
}

async fn check(path: &Path, global: &Global) -> Result<u8, Exit> {
    let config = ConfigFile::read(path)?;
    let local = agent::check::warnings(&config, global, SystemClock.now_ms());
    local.iter().for_each(|warning| warn(global, warning));
    let remote = agent::check::open_repositories(&config, global).await?;
    remote.iter().for_each(|warning| warn(global, warning));
    let file = path.display();
    let jobs = count(config.jobs.len() as u64, "job");
    match local.len() + remote.len() {
        0 => println!("{file} is right: {jobs}"),
        some => println!("{file} is valid: {jobs}, {}", count(some as u64, "warning")),
    }
    Ok(exit::OK)
}

/// An agent that is still at work also runs what has become due.
async fn run_due(path: &Path, global: &Global) -> Result<u8, Exit> {
    match agent::serve(path, Scope::Due, global).await? {
        Ended::Finished(Some(failure)) => Err(failure),
        _ => Ok(exit::OK),
    }
}

async fn serve(path: &Path, global: &Global) -> Result<u8, Exit> {
    let config = match Loaded::read(path)? {
        Loaded { config, error: Some(exit), .. } => {
            tracing::error!("{}; running the jobs as they last were", exit.message);
            config
        }
        _ => ConfigFile::read(path)?,
    };
    log_warnings(config.clone(), global.clone()).await;
    tracing::info!(jobs = config.jobs.len(), "agent started");
    for job in config.jobs.iter().filter(|job| job.keep.is_empty()) {
        tracing::warn!(job = %job.name, "no `keep`: only the repository's retention policy removes snapshots");
    }
    if let Ended::Busy = agent::serve(path, Scope::Service, global).await? {
        return Err(Exit::failure(format!(
            "another agent is using the state directory {}",
            config.state.display()
        )));
    }
    tracing::info!("agent stopped");
    Ok(exit::OK)
}

/// The checks look at the jobs' paths, and a hung mount must not keep the agent from starting.
async fn log_warnings(config: ConfigFile, global: Global) {
    let checks = tokio::task::spawn_blocking(move || {
        for warning in agent::check::warnings(&config, &global, SystemClock.now_ms()) {
            tracing::warn!("{warning}");
        }
    });
    let _ = tokio::time::timeout(CHECKS_WAIT, checks).await;
}

async fn forget(job: &str, global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let repo = client.find_repository(repo_name(global)?).await?.id();
    let operator = client.operator()?;
    let jobs = operator.jobs(Some(repo)).await?;
    let Some(known) = jobs.iter().find(|known| known.job.name.as_str() == job) else {
        return Err(Exit::failure(format!("no agent has reported a job {job:?}; see farshore agent status")));
    };
    operator.report_job(repo, &known.job.name, JobReport::Gone).await?;
    Ok(exit::OK)
}

/// Lists all jobs that agents have reported.
async fn status(global: &Global) -> Result<u8, Exit> {
    let client = connect(global).await?;
    let repo = scope(&client, global).await?;
    let jobs = match (client.operator()?.jobs(repo).await, &global.repo) {
        // A client may list only the jobs of its own repository.
        (Err(farshore_client::Error::Refused(_)), Some(own)) if repo.is_none() => {
            client.operator()?.jobs(Some(client.find_repository(own).await?.id())).await?
        }
        (jobs, _) => jobs?,
    };
    // Catalogue time stands still while nothing is written.
    let now = client.status().await?.catalogue_ms.max(SystemClock.now_ms());
    if global.json {
        json::print(&Output(jobs.iter().map(|known| Job::new(known, now)).collect()));
    } else if jobs.is_empty() {
        println!("No agent has reported a job yet; `farshore schedule PATH` creates one.");
    } else {
        let mut table =
            Table::new(["JOB", "REPOSITORY", "STATE", "LAST GOOD", "PROMISED", "LAST DRILL"].map(left));
        jobs.iter().for_each(|known| table.row(row(known, now)));
        println!("{table}");
    }
    Ok(exit::OK)
}

/// The output of `farshore agent status --json`: all reported jobs, by repository and name.
#[derive(Serialize, JsonSchema)]
struct Output(Vec<Job>);

#[derive(Serialize, JsonSchema)]
struct Job {
    /// Name of the job.
    job: String,
    /// Name of the repository.
    repo: String,
    /// Promised longest time between good backups, in seconds; null if there is no promise.
    promised_seconds: Option<u64>,
    /// Seconds by which the promised backup is overdue; 0 if it is not.
    late_seconds: u64,
    /// Whether an agent is running the job now.
    running: bool,
    /// The last good or incomplete backup; null if there was none.
    saved: Option<Saved>,
    /// The last run, if it failed; otherwise null.
    failed: Option<Failed>,
    /// Whether the last run saved an incomplete snapshot.
    incomplete: bool,
    /// The last restore drill; null if there was none.
    drill: Option<Drill>,
}

#[derive(Serialize, JsonSchema)]
struct Saved {
    /// When the backup was reported, RFC 3339 in UTC.
    time: String,
    /// Snapshot id, in hexadecimal.
    snapshot_id: String,
}

#[derive(Serialize, JsonSchema)]
struct Failed {
    /// When the failure was reported, RFC 3339 in UTC.
    time: String,
    /// Exit code of the backup or of a hook.
    exit_code: u8,
}

impl Job {
    fn new(known: &KnownJob, now: u64) -> Self {
        let job = &known.job;
        Job {
            job: job.name.to_string(),
            repo: known.repo_name.clone(),
            promised_seconds: job.promised_ms.map(|ms| ms / 1_000),
            late_seconds: known.late_ms / 1_000,
            running: job.run.is_some_and(|run| run.until_ms > now),
            saved: job
                .saved
                .map(|saved| Saved { time: rfc3339(saved.at_ms), snapshot_id: saved.snapshot.to_string() }),
            incomplete: job.failed.is_some_and(|failed| failed.code == INCOMPLETE),
            failed: job
                .failed
                .filter(|failed| failed.code != INCOMPLETE)
                .map(|failed| Failed { time: rfc3339(failed.at_ms), exit_code: failed.code }),
            drill: job.drill.map(|drill| Drill::new(drill.at_ms, drill.passed, drill.took_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("agent-status");
    }
}
