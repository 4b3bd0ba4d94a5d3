//! `farshore agent`: runs the agent, lists the jobs of all agents, or forgets one.

use crate::admin::grants::scope;
use crate::args::{AgentCommand, Global};
use crate::context::profile::{connect, repo_name};
use crate::exit::{self, Exit};
use crate::output::text::ago;
use farshore_core::catalogue::JobReport;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::units::{clock, rfc3339};
use serde_json::{Value, json};

/// Runs the sub-command.
pub async fn run(command: AgentCommand, global: &Global) -> Result<u8, Exit> {
    match command {
        AgentCommand::Run(args) => crate::agent::serve(args, global).await,
        AgentCommand::Status => status(global).await,
        AgentCommand::Forget { job } => forget(&job, global).await,
    }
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
    let jobs = client.operator()?.jobs(repo).await?;
    // Catalogue time stands still while nothing is written.
    let now = client.status().await?.catalogue_ms.max(SystemClock.now_ms());
    if global.json {
        let job = |known: &farshore_client::session::jobs::KnownJob| {
            let job = &known.job;
            json!({
                "job": job.name.as_str(), "repo": known.repo_name, "promised_seconds": job.promised_ms.map(|ms| ms / 1_000),
                "late_seconds": known.late_ms / 1_000, "running": job.run.is_some_and(|run| run.until_ms > now),
                "saved": job.saved.map(|saved| json!({"time": rfc3339(saved.at_ms), "snapshot_id": saved.snapshot.to_string()})),
                "failed": job.failed.map(|failed| json!({"time": rfc3339(failed.at_ms), "exit_code": failed.code})),
                "drill": job.drill.map(|drill| json!({
                    "time": rfc3339(drill.at_ms), "passed": drill.passed, "seconds": drill.took_ms as f64 / 1e3,
                })),
            })
        };
        println!("{}", Value::from(jobs.iter().map(job).collect::<Vec<_>>()));
        return Ok(exit::OK);
    }
    if jobs.is_empty() {
        println!(
            "No agent has reported a job yet: farshore agent run --config agent.toml (docs/operations.md, Agent)"
        );
        return Ok(exit::OK);
    }
    println!(
        "{:<20} {:<16} {:<10} {:<18} {:<18} LAST DRILL",
        "JOB", "REPOSITORY", "STATE", "LAST GOOD BACKUP", "PROMISED EVERY"
    );
    for known in &jobs {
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
        let promised = job.promised_ms.map_or_else(|| "-".into(), |ms| clock(ms / 1_000));
        let drill = job.drill.map_or_else(
            || "never".into(),
            |drill| format!("{} {}", if drill.passed { "passed" } else { "FAILED" }, since(drill.at_ms)),
        );
        println!(
            "{:<20} {:<16} {state:<10} {saved:<18} {promised:<18} {drill}",
            job.name.as_str(),
            known.repo_name
        );
    }
    Ok(exit::OK)
}
