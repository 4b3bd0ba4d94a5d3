//! Runs a job's restore drill, or the small restore test of the summary.

use super::config::{Drill, Hook, drill_args};
use super::lease::{full_name, send_report};
use super::run::finish;
use super::runner::{Active, Runner};
use super::state::{Failure, Kind, Run};
use super::steps::Outcome;
use super::turns::Turn;
use crate::exit::{self, Exit};
use farshore_core::catalogue::JobReport;
use serde::Deserialize;
use tokio::sync::Notify;

/// A restore test ends once it has restored this much, so that one large file does not make it large.
const TEST_BYTES: u64 = 64 << 20;
/// The least number of files that its sample is expected to have.
const TEST_FILES: u64 = 20;

/// What the agent reads of the lines of `drill --json`.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Line {
    files_restored: u64,
    bytes_restored: u64,
    rto_seconds: Option<f64>,
}

/// Runs a drill and reports the result to the cluster. One that cannot run has not passed. `None` if there is
/// nothing that a restore test could test.
pub(super) async fn run<'a>(runner: &Runner<'a>, turn: Turn<'a>, drill: &Drill) -> Option<Outcome> {
    let job = runner.job;
    let flags = match drill.is_small {
        true => vec![sample(&runner.config.state_of(job).run_records().last(Kind::Backup)?)?],
        false => drill.flags.clone(),
    };
    let run = runner.begin(Kind::Drill, turn);
    let has_hooks = runner.attaches_stores();
    let mut result = if has_hooks { runner.hook(Hook::Before, &[], Some(&run)).await } else { Ok(()) };
    if result.is_ok() {
        result = restore(runner, &run, drill, &flags).await;
    }
    if has_hooks {
        let code = result.as_ref().map_or_else(|exit| exit.code, |()| exit::OK);
        result = result.and(finish(runner, Some(&run), code).await);
    }
    let is_verdict = !runner.was_stopped(&run) && !result.as_ref().is_err_and(|exit| is_refused(drill, exit));
    if is_verdict {
        let failure = result.as_ref().err().map(|exit| Failure::new(run.log.number(), exit, false));
        runner.agent.store.update_results(&job.name, |results| results.drill_failure = failure);
    }
    let outcome = match result {
        Ok(()) => Outcome::Saved,
        Err(_) if run.was_cancelled() => Outcome::Cancelled,
        Err(exit) => Outcome::Failed(exit),
    };
    tracing::info!(job = %job.name, ?outcome, "restore drill");
    run.log.finish(outcome.error().as_ref().map_or(Ok(None), Err));
    Some(outcome).filter(|outcome| !outcome.failure().is_some_and(|exit| is_refused(drill, exit)))
}

/// A put-only key is meant not to read, and the summary says that nothing was tested.
fn is_refused(drill: &Drill, exit: &Exit) -> bool {
    drill.is_small && exit.code == exit::REFUSED
}

/// The flag for a small sample of what this run has saved.
fn sample(backup: &Run) -> Option<String> {
    let share = (TEST_BYTES as f64 / 2.0 / backup.bytes as f64).max(TEST_FILES as f64 / backup.files as f64);
    (backup.exit_code == Some(exit::OK) && backup.files > 0)
        .then(|| format!("--sample={}%", 100.0 * share.min(1.0)))
}

async fn restore(runner: &Runner<'_>, run: &Active<'_>, drill: &Drill, flags: &[String]) -> Result<(), Exit> {
    let job = runner.job;
    let enough = Notify::new();
    let mut last = (0, 0);
    let mut seconds = 0.0;
    let mut on_line = |line: String| {
        let line: Line = serde_json::from_str(&line).unwrap_or_default();
        seconds = line.rto_seconds.unwrap_or(seconds);
        if (line.files_restored, line.bytes_restored) > last {
            last = (line.files_restored, line.bytes_restored);
            run.turn.progress(false);
        }
        if drill.is_small && line.bytes_restored >= TEST_BYTES {
            enough.notify_one();
        }
    };
    let args = drill_args(job, &full_name(job, &runner.global), flags);
    let ended = runner.farshore(args, run, enough.notified(), &mut on_line).await?;
    let result = match ended.code {
        exit::OK => Ok(()),
        _ if !ended.was_stopped || runner.was_stopped(run) => Err(ended.because("no restore was proven")),
        _ if ended.path_errors > 0 => {
            Err(Exit::code(exit::CHECK_FAILED, ended.because("no restore was proven")))
        }
        _ => Ok(()),
    };
    let drilled = JobReport::Drilled { passed: result.is_ok(), took_ms: (seconds * 1_000.0) as u64 };
    // The cluster would keep the failure of a test after the summary is turned off.
    if !drill.is_small
        && !runner.was_stopped(run)
        && let Err(exit) = send_report(&runner.global, job, drilled).await
    {
        tracing::warn!(job = %job.name, error = %exit.message, "cannot report the drill's result");
    }
    result
}
