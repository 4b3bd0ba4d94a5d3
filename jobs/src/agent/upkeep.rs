//! What an agent that does not stay connected does for the cluster: it registers the jobs, gives a cluster that
//! runs on demand its maintenance, and passes the cluster's health to the notifier.

use super::config::ConfigFile;
use super::lease::send_report;
use super::runner::Runner;
use super::shared::{Agent, Scope, is_shared};
use super::state::CHECKED_FILE;
use crate::args::Global;
use crate::install::local::sheet;
use crate::monitor::notify::{Cluster, Jobs};
use farshore_core::catalogue::JobReport;
use farshore_sdk::{local_cluster, on_demand};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The cluster is checked this often even if no job is due. It is a little more than a day, so that a daily
/// job does the check.
const CHECK_EVERY: Duration = Duration::from_secs(26 * 3_600);
/// How long a timer keeps a cluster running for its maintenance. Large stores need more than the seconds
/// that follow any command.
pub(super) const MAINTENANCE_MAX: Duration = Duration::from_secs(30 * 60);

/// The global flags for the cluster, which all jobs share.
fn global(agent: &Agent, config: &ConfigFile) -> Global {
    config.jobs.first().map_or_else(|| agent.global.clone(), |job| Runner::new(agent, config, job).global)
}

/// The cluster, and the jobs whose promises only it can judge.
pub(super) fn watched(agent: &Agent) -> (Cluster, Jobs) {
    let config = agent.config();
    let mut shared = BTreeMap::<String, BTreeSet<String>>::new();
    for job in &config.jobs {
        let global = config.global(&agent.global, job);
        if is_shared(job, &global) {
            // The cluster lists it by the first name, and findings have the second.
            let names = [job.cluster_id().to_string(), job.id().to_string()];
            shared.entry(global.repo.unwrap_or_default()).or_default().extend(names);
        }
    }
    (Cluster::of_profile(global(agent, &config)), Jobs::Own(shared))
}

pub(super) async fn poll(agent: &Agent) {
    let (mut cluster, jobs) = watched(agent);
    agent.notifier.poll_once(&mut cluster, &jobs).await;
}

/// Stores that a job's hooks attach are checked only during its runs.
pub(super) async fn is_due(agent: &Agent) -> bool {
    let config = agent.config();
    let attaches = |job| Runner::new(agent, &config, job).attaches_stores();
    if agent.scope == Scope::Requested || config.jobs.is_empty() || config.jobs.iter().any(attaches) {
        return false;
    }
    let checked = config.state.join(CHECKED_FILE).metadata().and_then(|file| file.modified());
    checked.ok().and_then(|at| at.elapsed().ok()).is_none_or(|age| age >= CHECK_EVERY)
        || local_cluster::has_returned_store(global(agent, &config).profile()).await
}

/// Does all of the upkeep. A run shows that the jobs' conditions hold; without one they are tested.
pub(super) async fn check(agent: &Agent, has_run: bool, maintenance_max: Duration) {
    if agent.scope != Scope::Requested {
        let checked = agent.config().state.join(CHECKED_FILE);
        let _ = std::fs::write(&checked, "\n");
        let is_done = register_and_maintain(agent, has_run, maintenance_max).await;
        if !is_done && maintenance_max < MAINTENANCE_MAX {
            let _ = std::fs::remove_file(checked);
        }
    }
    poll(agent).await;
}

/// Returns false if the time did not suffice.
async fn register_and_maintain(agent: &Agent, has_run: bool, maintenance_max: Duration) -> bool {
    let config = agent.config();
    let mut dir = None;
    let mut may_maintain = has_run;
    for job in &config.jobs {
        let runner = Runner::new(agent, &config, job);
        match send_report(&runner.global, job, JobReport::Planned { promised_ms: job.promised_ms() }).await {
            Ok(()) => dir = local_cluster::on_demand(runner.global.profile()),
            Err(exit) => {
                tracing::warn!(job = %job.name, error = %exit.message, "cannot register the job with the cluster")
            }
        }
        may_maintain = may_maintain || dir.is_some() && matches!(runner.waits_for().await, Ok(None));
    }
    if dir.is_some() {
        sheet::update(&global(agent, &config)).await;
    }
    if !may_maintain {
        return true;
    }
    let Some(dir) = dir else { return true };
    let Ok(done) = tokio::time::timeout(maintenance_max, on_demand::maintain(&dir, |_| {})).await else {
        return false;
    };
    let errors = done.map_or_else(|exit| vec![exit.message], |done| done.errors);
    errors.iter().for_each(|error| tracing::warn!(error, "maintenance is incomplete"));
    true
}
