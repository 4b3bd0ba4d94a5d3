//! What an agent does beside its jobs: it registers them, watches the cluster, and sends notifications.

use super::run::{Runner, send_report};
use super::scheduler::{Scheduler, Scope};
use super::state::CHECKED_FILE;
use crate::context::{local_cluster, on_demand};
use crate::exit::Exit;
use crate::notify::{Cluster, Jobs};
use farshore_core::catalogue::JobReport;
use futures_util::future::{join, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A timer checks the cluster this often even if no job is due. It is a little more than a day, so that
/// a daily job does the check.
const CHECK_EVERY: Duration = Duration::from_secs(26 * 3_600);
/// How long a timer keeps a cluster running for its maintenance. Large stores need more than the seconds
/// that follow any command.
const MAINTENANCE_MAX: Duration = Duration::from_secs(30 * 60);

/// Returns the last failure once nothing is due. A service never returns.
pub(super) async fn run(scheduler: &Scheduler) -> Option<Exit> {
    let runner = &scheduler.runner;
    let jobs = &runner.config.jobs;
    runner.notifier.end_job_problems(|problem| {
        let job = jobs.iter().find(|job| runner.subject(job) == problem.subject);
        job.is_none_or(|job| problem.is_drill() && job.drill.is_none())
    });
    if scheduler.scope == Scope::Service {
        let (cluster, own) = watched(runner);
        join(join_all(jobs.iter().map(|job| runner.register(job))), runner.notifier.run(cluster, own)).await;
    }
    let (mut activity, mut checked_after) = (scheduler.activity.subscribe(), 0);
    let mut is_check_due = scheduler.scope == Scope::Due && is_check_due(runner).await;
    loop {
        let runs = activity.borrow().runs;
        let undelivered = runner.notifier.flush().await.pop().map(Exit::failure);
        let now = activity.wait_for(|now| now.runs > runs || now.waiting == jobs.len()).await.ok()?.clone();
        if now.runs > runs {
            continue;
        }
        if runs == checked_after && !is_check_due {
            return undelivered.or(now.last_failure.filter(|_| scheduler.scope == Scope::Due));
        }
        if scheduler.scope == Scope::Due {
            look_after_cluster(runner, runs > 0).await;
        }
        let (mut cluster, own) = watched(runner);
        runner.notifier.poll_once(&mut cluster, &own).await;
        (checked_after, is_check_due) = (runs, false);
    }
}

/// The cluster, which all jobs share, and the jobs by repository.
fn watched(runner: &Runner) -> (Cluster, Jobs) {
    let (jobs, mut own) = (&runner.config.jobs, BTreeMap::<String, BTreeSet<String>>::new());
    for job in jobs {
        own.entry(runner.global(job).repo.unwrap_or_default()).or_default().insert(job.name.to_string());
    }
    (
        Cluster::of_profile(jobs.first().map_or_else(|| runner.global.clone(), |job| runner.global(job))),
        Jobs::Own(own),
    )
}

async fn is_check_due(runner: &Runner) -> bool {
    let Some(job) = runner.config.jobs.first() else { return false };
    let checked = runner.config.state.join(CHECKED_FILE).metadata().and_then(|file| file.modified());
    checked.ok().and_then(|at| at.elapsed().ok()).is_none_or(|age| age >= CHECK_EVERY)
        || local_cluster::has_returned_store(&runner.global(job)).await
}

/// Registers the jobs, which starts a cluster that runs on demand, and gives that its maintenance. A run
/// shows that the jobs' conditions hold. Without one they are tested.
async fn look_after_cluster(runner: &Runner, has_run: bool) {
    let _ = std::fs::write(runner.config.state.join(CHECKED_FILE), "\n");
    let (mut dir, mut may_maintain) = (None, has_run);
    for job in &runner.config.jobs {
        let global = runner.global(job);
        match send_report(&global, job, JobReport::Planned { promised_ms: job.promised_ms() }).await {
            Ok(()) => dir = local_cluster::up(&global).filter(|dir| on_demand::maintained_ms(dir).is_some()),
            Err(exit) => {
                tracing::warn!(job = %job.name, error = %exit.message, "cannot register the job with the cluster")
            }
        }
        may_maintain = may_maintain || dir.is_some() && matches!(runner.waits_for(job).await, Ok(None));
    }
    if let Some(dir) = dir.filter(|_| may_maintain)
        && let Ok(done) = tokio::time::timeout(MAINTENANCE_MAX, on_demand::maintain(&dir, |_| {})).await
    {
        let errors = done.map_or_else(|exit| vec![exit.message], |done| done.errors);
        errors.iter().for_each(|error| tracing::warn!(error, "maintenance is incomplete"));
    }
}
