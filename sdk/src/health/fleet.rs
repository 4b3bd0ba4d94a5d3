//! The findings of all jobs and machines, as their operator sees them.
#![expect(missing_docs, reason = "the names say it")]

use super::cause::Cause;
use super::codes::Code;
use super::finding::{Finding, NO_JOB, Subject};
use super::jobs;
use super::machine::Machine;
use crate::text::span;
use farshore_client::client::fleet::{self, Fleet, Reported};
use farshore_client::transport::jobs::KnownJob;
use farshore_core::units::DAY_MS;
use std::collections::BTreeSet;

/// The cause of a machine that has neither a job nor a backup.
pub const NO_BACKUP: &str = "no_backup";
/// The cause of one that has no job, and whose last backup is old.
pub const NO_JOB_LEFT: &str = "no_job";
/// A machine without a job promises nothing, but is overdue after this long. A weekly `farshore backup` is not.
const UNSCHEDULED_MS: u64 = 8 * DAY_MS;
/// For this long after its invitation, a machine without a backup is named but does not change the verdict.
const FIRST_BACKUP_MS: u64 = 3_600_000;

const SCHEDULE: &str = "on that machine, with sudo if it was invited so: farshore schedule PATH";

/// How a finding reaches the operator of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Route {
    /// The cluster sees it itself.
    Cluster,
    /// The machine of a job reports it.
    Reported,
    /// It keeps a machine from reporting, and the cluster raises this code for what follows.
    Instead(Code),
}

/// `None` for a code that nobody has given a route.
pub fn route(code: Code) -> Option<Route> {
    use Code::*;
    Some(match code {
        JobFailed | JobIncomplete | DrillFailed | JobStalled | JobPaused | SourceEncrypted
        | SourceCollapsed | NotifyFailed | ConfigInvalid | MachineUnconfirmed | KeyExpiring => {
            Route::Reported
        }
        TimerSilent | ClusterUnreachable => Route::Instead(RpoMissed),
        MaintenanceLate => Route::Instead(ListingLate),
        JobNew | BackupForgotten | NodeUnreachable | CertificateExpiring | CertificateExpired
        | StoresShared => Route::Cluster,
        _ if code.about().metrics.is_empty() => return None,
        _ => Route::Cluster,
    })
}

pub fn findings(fleet: &Fleet, local: &Machine) -> Vec<Finding> {
    let mut all =
        Vec::from_iter(fleet.jobs.iter().flat_map(|known| of_job(known, fleet.reported(known), local)));
    let is_encrypted = |found: &&Finding| found.code == Code::SourceEncrypted;
    let encrypted = BTreeSet::from_iter(
        all.iter().filter(is_encrypted).filter_map(|found| Some(repo_of(found)?.to_owned())),
    );
    for machine in fleet.machines.values() {
        let is_recent = machine.admitted_ago_ms.is_some_and(|ago_ms| ago_ms < FIRST_BACKUP_MS);
        all.extend(
            machine.lacks_backup.then(|| Finding { is_recent, ..without_backup(machine.name.as_str()) }),
        );
        all.extend(of_unscheduled(machine.name.as_str(), machine.unscheduled_ago_ms));
        if !encrypted.contains(machine.name.as_str()) {
            all.extend(of_snapshot(machine));
        }
    }
    all
}

/// The repository of the job or machine that a finding is about.
pub fn repo_of(finding: &Finding) -> Option<&str> {
    if let Subject::Job { repo, .. } = &finding.subject { Some(repo) } else { None }
}

/// The subject of a finding about all of a machine.
pub fn machine_subject(repo: &str) -> Subject {
    Subject::job(NO_JOB, repo)
}

/// The job's name in the cluster, or the machine's.
pub(super) fn short_name(finding: &Finding) -> &str {
    match &finding.subject {
        Subject::Job { name, repo } if name == NO_JOB => repo,
        Subject::Job { name, .. } => name,
        _ => &finding.instance,
    }
}

pub fn without_backup(machine: &str) -> Finding {
    let finding = Finding::new(Code::JobNew, format!("machine {machine} has no backup and no job"), SCHEDULE);
    finding.about(machine_subject(machine)).because(NO_BACKUP)
}

/// Otherwise a machine could end its backups unnoticed, by removing its job.
fn of_unscheduled(machine: &str, ago_ms: Option<u64>) -> Option<Finding> {
    let age = span(ago_ms.filter(|ago_ms| *ago_ms > UNSCHEDULED_MS)?);
    let finding = Finding::new(
        Code::RpoMissed,
        format!("machine {machine} has no job, and no backup for {age}"),
        SCHEDULE,
    );
    Some(finding.about(machine_subject(machine)).because(NO_JOB_LEFT))
}

/// A manual backup or an earlier release reports nothing, but its snapshot has the tag.
fn of_snapshot(machine: &fleet::Machine) -> Option<Finding> {
    let name = &machine.name;
    let text = format!(
        "much of snapshot {} of repository {name} looks encrypted",
        machine.encrypted_snapshot.as_ref()?
    );
    let finding = Finding::new(Code::SourceEncrypted, text, advice(Code::SourceEncrypted, name.as_str()));
    Some(finding.about(machine_subject(name.as_str())).because(Code::SourceEncrypted.name()))
}

fn of_job(known: &KnownJob, reported: Option<&Reported>, local: &Machine) -> Vec<Finding> {
    let repo = &known.repo_name;
    let name = known.job.name.as_str();
    let mut all = Vec::from_iter(jobs::findings(known, local).map(|found| {
        let cause = found.code.name();
        found.because(cause)
    }));
    for code in reported.iter().flat_map(|reported| &reported.codes).filter_map(|code| Code::named(code)) {
        match all.iter_mut().find(|found| found.code == code) {
            Some(found) => found.next = advice(code, repo),
            None => {
                let what = format!("reports that {}", code.headline());
                all.push(
                    Subject::job(local.job_name(name), repo)
                        .finding(code, &what, advice(code, repo))
                        .because(code.name()),
                );
            }
        }
    }
    let cause = reported.and_then(|reported| Cause::named(&reported.cause));
    let code = known.job.failed.map(|failed| failed.code);
    if let Some(cause) = cause
        && code.is_none_or(|code| jobs::is_failure(code.into()))
        && let Some(failed) = all.iter_mut().find(|found| found.code == Code::JobFailed)
    {
        failed.cause = cause.word().into();
        failed.text += &format!(": {}", cause.text());
    }
    all
}

fn advice(code: Code, repo: &str) -> String {
    match code {
        Code::SourceEncrypted => {
            "check that machine for ransomware; see docs/one-machine/ransomware.md".into()
        }
        _ => format!("read what its machine says: farshore fleet runs {repo}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_proto::wire;

    #[test]
    fn a_machine_without_a_job_is_overdue_after_more_than_a_week() {
        let found = |days| {
            let row = wire::Machine {
                repo: vec![1; 16].into(),
                name: "web".into(),
                role: "backup".into(),
                unscheduled_ago_ms: Some(days * DAY_MS),
                ..Default::default()
            };
            let page = wire::ListMachinesReply { machines: vec![row], ..Default::default() };
            let mut fleet = Fleet::default();
            fleet.add_page(&Default::default(), page).unwrap();
            Vec::from_iter(findings(&fleet, &Machine::default()).into_iter().map(|found| found.text))
        };
        assert!(found(7).is_empty());
        assert_eq!(found(9), ["machine web has no job, and no backup for 9 days"]);
    }
}
