//! Describes jobs by what the catalogue knows of them. A job's own machine knows more.

use super::codes::Code;
use super::finding::{Finding, Subject};
use super::machine::Machine;
use crate::text::{ago, period};
use farshore_client::api::LateJob;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::catalogue::job::{BACKUPS_GONE, BACKUPS_UNREADABLE};
use farshore_proto::wire::ForgottenBackup;

/// An agent reports an incomplete run as saved, and then as failed with this in place of an exit code.
pub const INCOMPLETE: u8 = 250;

const ADVICE: &str = "see its runs on its machine: farshore schedule history";

/// Whether the code that the catalogue has for a run is the exit code of a failure.
pub fn is_failure(code: u32) -> bool {
    ![0, INCOMPLETE, BACKUPS_GONE, BACKUPS_UNREADABLE].map(u32::from).contains(&code)
}

fn subject(job: &LateJob, machine: &Machine) -> Subject {
    Subject::job(machine.job_name(&job.job), &job.repo)
}

pub(crate) fn late(job: &LateJob, machine: &Machine) -> Finding {
    let failed = job.failed.filter(|code| is_failure(*code));
    let failed =
        failed.map(|code| format!("; its last run failed with exit code {code}")).unwrap_or_default();
    let what = format!("is overdue by {}{failed}", period(job.late_ms));
    subject(job, machine).finding(Code::RpoMissed, &what, ADVICE)
}

pub(crate) fn forgotten(ForgottenBackup { repo, snapshot, .. }: &ForgottenBackup) -> Finding {
    let text =
        format!("snapshot {snapshot} in repository {repo} was forgotten, and no newer one replaces it");
    let next = format!("unless that was meant, bring it back: farshore -r {repo} undelete {snapshot}");
    let code = Code::BackupForgotten;
    Finding { instance: repo.clone(), ..Finding::new(code, text, next).because(code.name()) }
}

/// The finding of a last run that failed or was incomplete.
pub(crate) fn last_run(job: &LateJob, machine: &Machine) -> Option<Finding> {
    let subject = subject(job, machine);
    let code = job.failed?;
    let (health, what) = match is_failure(code) {
        // The stores have findings of their own.
        _ if code == u32::from(BACKUPS_UNREADABLE) => return None,
        _ if code == u32::from(BACKUPS_GONE) => {
            let next = "run the job again, or bring one back with `farshore undelete`";
            return Some(subject.finding(Code::JobFailed, "has no good snapshot left", next));
        }
        true => (Code::JobFailed, format!("failed with exit code {code}")),
        false => (Code::JobIncomplete, "made an incomplete backup".into()),
    };
    Some(subject.finding(health, &what, format!("fix the cause and run it again; {ADVICE}")))
}

/// A job as a status lists it.
pub(super) fn summarize(known: &KnownJob) -> LateJob {
    let failed = known.job.failed.map(|failed| failed.code.into());
    LateJob { repo: known.repo_name.clone(), job: known.job.name.to_string(), late_ms: known.late_ms, failed }
}

/// All findings of a job. A status lists only some jobs, and no drills.
pub fn findings(known: &KnownJob, machine: &Machine) -> impl Iterator<Item = Finding> + use<> {
    let job = summarize(known);
    let subject = subject(&job, machine);
    let drill = known.job.drill.filter(|drill| !drill.passed);
    let is_new = known.job.saved.is_none() && job.failed.is_none() && job.late_ms == 0;
    let all = [
        last_run(&job, machine),
        (job.late_ms > 0).then(|| late(&job, machine)),
        drill.map(|_| subject.finding(Code::DrillFailed, "did not pass its restore drill", ADVICE)),
        is_new.then(|| subject.finding(Code::JobNew, "has no backup yet", ADVICE)),
    ];
    all.into_iter().flatten()
}

/// The job's name, repository, state, last good backup, promised interval and last drill.
pub fn row(known: &KnownJob, now: u64) -> [String; 6] {
    let job = &known.job;
    let state = match (job.run, job.failed) {
        (Some(run), _) if run.until_ms > now => "running",
        _ if known.late_ms > 0 => "LATE",
        (_, Some(failed)) if failed.code == INCOMPLETE => "incomplete",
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
