//! `ReportJob` and `ReportFindings`: the status that agents report for their jobs.

use super::super::grants;
use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop};
use farshore_core::catalogue::job_snapshots::confirm;
use farshore_core::catalogue::{
    Actor, Command, JobDrill, JobFailed, JobRecord, JobReport, JobRun, JobSaved, Refusal, Reply,
};
use farshore_core::id::RepoId;
use farshore_core::level::{LEVEL_CONFIRMED_RUNS, LEVEL_MEMBERS};
use farshore_core::limits::{
    JOB_CODES_MAX, JOB_DETAILS_BYTES_MAX, JOB_RUN_MS_MAX, JOB_WORD_BYTES_MAX, JOBS_FORMER_MAX, JOBS_MAX,
    JOBS_PER_REPO_MAX,
};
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
            store::<Findings>(tx, &key, None)?;
            store::<JobDetails>(tx, &key, None)?;
        }
        return Ok(Reply::Done);
    }
    let limit = if tx.state.level >= LEVEL_MEMBERS { JOBS_MAX } else { JOBS_FORMER_MAX };
    if known.is_none() && tx.state.rows_of(Jobs::TABLE) >= limit as u64 {
        let what = format!("a cluster knows at most {limit} jobs; `farshore agent forget` removes one");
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

/// It needs the same rights as the report of a run.
pub(super) fn report_findings(
    tx: &mut Tx,
    actor: &Actor,
    (repo, job): (RepoId, &Name),
    findings: JobFindings,
    details: &Vec<u8>,
) -> Result<(), Stop> {
    let like = Command::ReportJob { repo, job: job.clone(), report: JobReport::Gone };
    if let Some(refusal) = grants::refused(tx, &tx.state, actor, &like)? {
        return Err(refusal.into());
    }
    let key = JobKey { repo, name: job.to_string() };
    if !tx.has::<Jobs>(&key)? {
        return Err(Refusal::Malformed(format!("the cluster knows no job {job}")).into());
    }
    let is_word = |word: &String| {
        word.len() <= JOB_WORD_BYTES_MAX
            && word.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
    };
    let are_words = findings.codes.iter().chain([&findings.cause]).all(is_word);
    if !are_words || findings.codes.len() > JOB_CODES_MAX || details.len() > JOB_DETAILS_BYTES_MAX {
        return Err(Refusal::Malformed(
            "the findings of a job are too large, or are not single words".into(),
        )
        .into());
    }
    store::<Findings>(tx, &key, (findings != JobFindings::default()).then_some(&findings))?;
    store::<JobDetails>(tx, &key, (!details.is_empty()).then_some(details))
}

fn store<R: Rows>(tx: &mut Tx, key: &R::Key, value: Option<&R::Value>) -> Result<(), Stop> {
    match value {
        Some(value) => tx.put::<R>(key, value)?,
        None if tx.has::<R>(key)? => tx.remove::<R>(key)?,
        None => {}
    }
    Ok(())
}
