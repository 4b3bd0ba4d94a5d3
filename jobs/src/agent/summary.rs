//! The periodic summary, by which silence can be told from a dead machine.

use super::config::{ConfigFile, Job};
use super::shared::Agent;
use super::state::{Kind, Run};
use crate::output::text::{ago, count};
use farshore_client::time_zone::time_zone;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::units::Bytes;
use std::time::Duration;

/// Owes the targets a summary if one has been due for this long.
pub(super) fn prepare(agent: &Agent, delay: Duration) {
    let config = agent.config();
    let now = SystemClock.now_ms();
    let Ok(Some(schedule)) = config.summary_schedule() else { return };
    let is_due = |last| {
        schedule
            .after(last, &time_zone())
            .is_some_and(|at| at.saturating_add(delay.as_millis() as u64) <= now)
    };
    agent.notifier.summarize(is_due, || config.jobs.iter().map(|job| describe(&config, job, now)).collect());
}

fn describe(config: &ConfigFile, job: &Job, now_ms: u64) -> String {
    let records = config.state_of(job).run_records();
    let since = |run: &Run| ago(now_ms.saturating_sub(run.started_ms));
    let backup = records.last(Kind::Backup).map_or("none yet".into(), |run| {
        format!("{}, {}, {}, {}", run.result(), since(&run), count(run.files, "file"), Bytes(run.bytes))
    });
    let test = match records.last(Kind::Drill) {
        None => "none yet".into(),
        Some(run) if run.exit_code.is_none() => "running".into(),
        Some(run) if run.has_failed() => {
            format!("NOT passed, {}: {}", since(&run), run.cause.as_deref().unwrap_or_default())
        }
        Some(run) => format!("passed, {}", since(&run)),
    };
    format!(
        "Job {}{}: last backup: {backup}. Restore test: {test}.",
        job.name,
        if job.paused { " (paused)" } else { "" }
    )
}
