//! Describes a job against its promise.

use crate::output::text::{ago, period};
use farshore_client::transport::jobs::KnownJob;

/// The job's name, repository, state, last good backup, promised interval and last drill.
pub fn row(known: &KnownJob, now: u64) -> [String; 6] {
    let job = &known.job;
    let state = match (job.run, job.failed) {
        (Some(run), _) if run.until_ms > now => "running",
        _ if known.late_ms > 0 => "LATE",
        (_, Some(_)) => "failed",
        _ if job.saved.is_none() => "waiting",
        _ => "ok",
    };
    let since = |at: u64| ago(now.saturating_sub(at));
    let saved = job.saved.map_or_else(|| "never".into(), |saved| since(saved.at_ms));
    let promised = job.promised_ms.map_or_else(|| "-".into(), period);
    let drill = job.drill.map_or_else(
        || "never".into(),
        |drill| format!("{} {}", if drill.passed { "passed" } else { "FAILED" }, since(drill.at_ms)),
    );
    [job.name.to_string(), known.repo_name.clone(), state.into(), saved, promised, drill]
}
