//! `farshore fleet runs`: what a machine has said of its jobs, opened with the operator's passphrase.

use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::jobs::agent::publish::{Details, NO_DETAILS};
use crate::jobs::agent::state::Run;
use crate::jobs::view::run_table;
use crate::output::json::{self, Time};
use crate::output::terminal::sanitize_for_stdout;
use crate::output::zone;
use farshore_core::topology::Name;
use schemars::JsonSchema;
use serde::Serialize;

pub(super) async fn run(machine: &Name, global: &Global) -> Result<(), Exit> {
    let opened = profile::open(&Global { repo: Some(machine.to_string()), ..global.clone() }).await;
    let repository = opened.map_err(|exit| match exit.code {
        exit::NO_REPOSITORY => {
            Exit::code(exit.code, format!("there is no machine {machine}; `farshore status` lists them"))
        }
        _ => exit,
    })?;
    let all = Details::of_jobs(&repository).await?;
    if global.json {
        json::print(&Output(all.into_iter().map(|(job, details)| Job::new(&job, details)).collect()));
    } else if all.is_empty() {
        println!("{machine} has no job. On that machine, `farshore schedule PATH` creates one.");
    } else {
        let text = Vec::from_iter(all.iter().map(|(job, details)| text(job, details.as_ref()))).join("\n");
        // Another machine has written it.
        text.lines().for_each(|line| println!("{}", sanitize_for_stdout(line)));
    }
    Ok(())
}

fn text(job: &Name, details: Option<&Details>) -> String {
    let Some(Details { at_ms, findings, runs, log, .. }) = details else {
        return format!("Job {job}: {NO_DETAILS}\n");
    };
    let mut out = format!("Job {job}, as its machine reported at {}\n", zone::time(*at_ms));
    out.extend(findings.iter().map(|(code, text)| format!("  - {code}: {text}\n")));
    let oldest_first = Vec::from_iter(runs.iter().rev().cloned());
    out += &if runs.is_empty() {
        "Nothing has run yet.\n".into()
    } else {
        format!("\n{}\n", run_table(&oldest_first))
    };
    out.extend(log.as_ref().map(|(number, log)| format!("\nThe end of the log of run {number}\n{log}")));
    out
}

/// The output of `farshore fleet runs --json`: the machine's jobs.
#[derive(Serialize, JsonSchema)]
pub(super) struct Output(Vec<Job>);

#[derive(Serialize, JsonSchema)]
struct Job {
    /// The name by which the cluster knows the job.
    job: String,
    /// When its machine has last reported; null if it never has, and the rest is then empty.
    reported: Option<Time>,
    /// What needed attention then.
    problems: Vec<Problem>,
    /// Its last runs, oldest first.
    runs: Vec<Run>,
    /// The end of the log of the newest of those runs that was not good; null if there is none.
    log: Option<String>,
}

#[derive(Serialize, JsonSchema)]
struct Problem {
    /// Its health code.
    code: String,
    /// What is wrong, and its cause.
    text: String,
}

impl Job {
    fn new(job: &Name, details: Option<Details>) -> Self {
        let reported = details.as_ref().map(|details| Time::from_ms(details.at_ms));
        let Details { findings, runs, log, .. } = details.unwrap_or_default();
        Job {
            job: job.to_string(),
            reported,
            problems: findings.into_iter().map(|(code, text)| Problem { code, text }).collect(),
            runs: runs.into_iter().rev().collect(),
            log: log.map(|(_, log)| log),
        }
    }
}
