//! `ReportJob`: the status that agents report for their jobs.

use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::Outcome;
use farshore_core::__private::confirm;
use farshore_core::catalogue::{JobDrill, JobFailed, JobRecord, JobReport, JobRun, JobSaved, Refusal, Reply};
use farshore_core::id::RepoId;
use farshore_core::level::LEVEL_CONFIRMED_RUNS;
use farshore_core::limits::{JOB_RUN_MS_MAX, JOBS_MAX, JOBS_PER_REPO_MAX};
use farshore_core::topology::Name;

pub(super) fn report(tx: &mut Tx, repo: RepoId, name: &Name, report: &JobReport) -> Outcome {
    if !tx.has::<Repos>(&repo)? {
        return Err(Refusal::NoRepo.into());
    }
    let key = JobKey { repo, name: name.to_string() };
    let now = tx.state.time_ms;
    let known = tx.get::<Jobs>(&key)?;
    if *report == JobReport::Gone {
        if known.is_some() {
            tx.remove::<Jobs>(&key)?;
        }
        return Ok(Reply::Done);
    }
    if known.is_none() && tx.state.rows_of(Jobs::TABLE) >= JOBS_MAX as u64 {
        let what = format!("a cluster knows at most {JOBS_MAX} jobs; `farshore agent forget` removes one");
        return Err(Refusal::Malformed(what).into());
    }
    // The per-repository limit keeps one tenant from exhausting the table.
    if known.is_none() && tx.scan::<Jobs>(&Span::within(&repo), JOBS_PER_REPO_MAX)?.len() >= JOBS_PER_REPO_MAX
    {
        let what =
            format!("a repository has at most {JOBS_PER_REPO_MAX} jobs; `farshore agent forget` removes one");
        return Err(Refusal::Malformed(what).into());
    }
    let mut job = known.unwrap_or_else(|| JobRecord::new(name.clone(), now));
    let other = |run: &[u8; 16]| job.run.filter(|open| open.id != *run && open.until_ms > now);
    match *report {
        JobReport::Begin { run, for_ms, promised_ms } => {
            if let Some(open) = other(&run) {
                return Err(Refusal::JobRuns(name.clone(), open.until_ms).into());
            }
            job.run = Some(JobRun { id: run, until_ms: now.saturating_add(for_ms.min(JOB_RUN_MS_MAX)) });
            job.promised_ms = promised_ms;
        }
        // Record the snapshot even if another run has started since. That run stays open.
        JobReport::Saved { run, snapshot } => {
            (job.run, job.failed) = (other(&run), None);
            job.saved = Some(JobSaved { at_ms: now, snapshot });
            if tx.state.level >= LEVEL_CONFIRMED_RUNS
                && let Some(mut row) = tx.get::<Snapshots>(&(repo, snapshot))?
                && confirm(&mut row, name.as_str())
            {
                tx.put::<Snapshots>(&(repo, snapshot), &row)?;
            }
        }
        JobReport::Failed { run, code } => {
            job.run = other(&run);
            job.failed = Some(JobFailed { at_ms: now, code });
        }
        JobReport::Drilled { passed, took_ms } => job.drill = Some(JobDrill { at_ms: now, passed, took_ms }),
        JobReport::Planned { promised_ms } => job.promised_ms = promised_ms,
        JobReport::Gone => {}
    }
    tx.put::<Jobs>(&key, &job)?;
    Ok(Reply::Done)
}
