//! Records the job reports of agents, and lists jobs with their status.

use super::auth::Gate;
use super::internal;
use crate::catalogue::{LiveSet, View};
use crate::maintain::context::NodeContext;
use farshore_core::catalogue::{Command, Refusal, Right};
use farshore_core::id::RepoId;
use farshore_proto::convert::jobs::from_report_request;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire;
use std::collections::BTreeMap;

/// Records a report. If another agent is running the job, the reply says so; that is no error.
pub(crate) async fn report(
    ctx: &NodeContext,
    gate: &Gate,
    caller: Caller,
    request: wire::ReportJobRequest,
) -> Result<wire::ReportJobReply, ApiError> {
    let (repo, job, report) = from_report_request(request)?;
    let command = Command::ReportJob { repo: RepoId::from_slice(&repo)?, job: job.clone(), report };
    let taken_until_ms = match gate.try_submit(ctx, caller, command).await? {
        Ok(_) => 0,
        Err(Refusal::JobRuns(_, until_ms)) => until_ms,
        // Only another client's job needs more than the right to add. The default message would
        // wrongly advise making the client an administrator.
        Err(Refusal::NotGranted { client, right: Right::Govern, .. }) => {
            return Err(ApiError::Denied(format!(
                "job {job} is another client's, by its name: those of {client} are named like {client}.data"
            )));
        }
        Err(refusal) => return Err(refusal.into()),
    };
    Ok(wire::ReportJobReply { taken_until_ms })
}

/// Lists all jobs, or those of one repository. In the repositories of `readable`, a last good backup needs no
/// other chunks.
pub(crate) fn list(
    ctx: &NodeContext,
    view: &View,
    repo: Option<RepoId>,
    readable: &BTreeMap<RepoId, LiveSet>,
) -> Result<Vec<wire::KnownJob>, ApiError> {
    // Catalogue time stops while nothing is committed, which is just when jobs become overdue.
    let now = view.time_ms().max(ctx.consensus.time_ms().unwrap_or(0));
    let mut known = Vec::new();
    let jobs = match repo {
        Some(repo) => view.jobs_of(repo).map(|jobs| jobs.into_iter().map(|job| (repo, job)).collect()),
        None => view.jobs(),
    };
    for (id, job) in jobs.map_err(internal)? {
        let repo_name = view.repo(id).map_err(internal)?.map_or_else(String::new, |repo| repo.name.into());
        let mut job = view.with_last_good(id, job, None).map_err(internal)?;
        // An absent store has findings of its own, and makes no job late.
        let late_ms = job.late_ms(now).unwrap_or(0);
        if readable.contains_key(&id) {
            job = view.with_last_good(id, job, readable.get(&id)).map_err(internal)?;
        }
        let repo = bytes::Bytes::copy_from_slice(id.as_bytes());
        known.push(wire::KnownJob { repo, repo_name, job: Some(job.into()), late_ms });
    }
    Ok(known)
}

/// Maximum number of late or failed jobs listed in a status. A caller that counts them lists all jobs.
const LATE_NAMED: usize = 50;

/// The overdue jobs, most overdue first.
pub(crate) fn late(known: &[wire::KnownJob]) -> Vec<wire::LateJob> {
    let mut late: Vec<&wire::KnownJob> = known.iter().filter(|known| known.late_ms > 0).collect();
    late.sort_by_key(|known| std::cmp::Reverse(known.late_ms));
    late.into_iter().take(LATE_NAMED).map(summarize).collect()
}

/// The jobs whose last run failed.
pub(crate) fn failed(known: &[wire::KnownJob]) -> Vec<wire::LateJob> {
    known.iter().map(summarize).filter(|job| job.failed_code > 0).take(LATE_NAMED).collect()
}

fn summarize(known: &wire::KnownJob) -> wire::LateJob {
    let job = known.job.clone().unwrap_or_default();
    wire::LateJob {
        repo: known.repo_name.clone(),
        job: job.name,
        late_ms: known.late_ms,
        failed_code: job.failed_code,
    }
}

/// When the last drill passed; 0 if none did.
pub(crate) fn drilled_ms(known: &[wire::KnownJob]) -> u64 {
    let drills = known.iter().filter_map(|known| known.job.as_ref()?.drill);
    drills.filter(|drill| drill.passed).map(|drill| drill.at_ms).max().unwrap_or(0)
}
