//! Joins the cluster's health and this machine's jobs into one verdict, for `status`, `doctor` and the console.

use super::file::JobsFile;
use super::machines::MachineBackup;
use super::view::{self, JobView};
use crate::agent::shared::invalid_config;
use crate::args::Global;
use crate::context::files::shell_word;
use crate::context::{local_cluster, on_demand, profile};
use crate::exit::Exit;
use crate::health::codes::{Code, Severity};
use crate::health::finding::{Finding, Subject};
use crate::health::jobs;
use crate::health::report::Report;
use crate::notify::{STATE_FILE, undelivered};
use crate::output::text::span;
use crate::provision::roster;
use crate::up::local;
use farshore_client::Client;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::units::DAY_MS;
use farshore_proto::wire::LastBackup;

/// Short runs that have not finished the maintenance for this long do not keep up with it.
const MAINTENANCE_LATE_MS: u64 = 7 * DAY_MS;

pub(crate) struct Assessment {
    pub report: Report,
    pub severity: Severity,
    pub verdict: String,
    pub findings: Vec<Finding>,
    /// When the repository's newest snapshot was saved.
    pub last_backup_ms: Result<Option<u64>, Exit>,
    pub own_jobs: Vec<JobView>,
    pub timer_called_ms: Option<u64>,
    /// All jobs that the cluster has heard of, as far as this client may list them.
    pub known_jobs: Result<Vec<KnownJob>, Exit>,
    pub machines: Vec<MachineBackup>,
    /// Whether this machine runs `setup` for others, and has no backup of its own.
    pub only_operates: bool,
}

impl Assessment {
    pub async fn load(client: &Client, global: &Global) -> Result<Self, Exit> {
        let report = local_cluster::report(client, global).await?;
        let listed = match report.status().stale {
            true => Err(Exit::failure("jobs cannot be listed without a quorum")),
            false => known_jobs(client, global).await,
        };
        // Catalogue time stands still while nothing is written.
        let now_ms = report.status().catalogue_ms.max(SystemClock.now_ms());
        let mut machines =
            listed.as_ref().map_or(Vec::new(), |(jobs, backups)| MachineBackup::list(jobs, backups, now_ms));
        let known_jobs = listed.map(|(jobs, _)| jobs);
        let last_backup_ms = last_backup_ms(client, global).await;
        let file = JobsFile::read(None);
        let own_jobs = file.as_ref().map(|file| JobView::of_cluster(file, global)).unwrap_or_default();
        let own = file
            .as_ref()
            .map_or_else(|error| vec![invalid_config(error)], |file| view::findings(file, &own_jobs));
        let mut findings = merge(&report, known_jobs.as_deref().unwrap_or_default(), &own_jobs, own);
        findings.extend(of_local_cluster(&report, global));
        let has_roster =
            local_cluster::with_authority(global).is_some_and(|dir| dir.join(roster::FILE).exists());
        let only_operates = has_roster && own_jobs.is_empty() && matches!(last_backup_ms, Ok(None));
        if only_operates {
            machines
                .retain(|backup| backup.job.is_some() || Some(&backup.repository) != global.repo.as_ref());
            findings.extend(machines.iter().filter_map(MachineBackup::never_begun));
        }
        let (mut severity, mut verdict) = report.verdict_with(&findings);
        // Other repositories may have data.
        if matches!(last_backup_ms, Ok(None)) && !only_operates && severity < Severity::Error {
            (severity, verdict) = (Severity::Warn, "Nothing is backed up yet.".into());
        }
        let timer_called_ms = file.as_ref().ok().and_then(view::timer_called_ms);
        Ok(Assessment {
            report,
            severity,
            verdict,
            findings,
            last_backup_ms,
            own_jobs,
            timer_called_ms,
            known_jobs,
            machines,
            only_operates,
        })
    }

    /// Whether there is more to list than this machine's own jobs and repository.
    pub fn has_other_machines(&self, global: &Global) -> bool {
        self.machines.iter().any(|backup| match &backup.known {
            Some(known) => !self.own_jobs.iter().any(|own| is_same(own, known)),
            None => Some(&backup.repository) != global.repo.as_ref(),
        })
    }
}

fn is_same(own: &JobView, known: &KnownJob) -> bool {
    own.repository == known.repo_name && own.cluster_name == known.job.name.as_str()
}

/// The findings of the cluster and of this machine. A job's own machine describes a problem better.
fn merge(report: &Report, known: &[KnownJob], own_jobs: &[JobView], mut own: Vec<Finding>) -> Vec<Finding> {
    let mut all = report.problems();
    let unlisted = known.iter().flat_map(|known| jobs::findings(known, report.machine()));
    all.extend(unlisted.filter(|found| matches!(found.code, Code::DrillFailed | Code::JobNew)));
    for job in own_jobs {
        let [theirs, ours] = [&job.cluster_name, &job.name].map(|name| Subject::job(name, &job.repository));
        let is_described = |found: &Finding| {
            found.code == Code::JobNew || job.findings.iter().any(|own| own.code == found.code)
        };
        all.retain(|found| found.subject != theirs || !is_described(found));
        // Another machine may have run a job that it shares.
        if known.iter().any(|known| is_same(job, known) && known.job.saved.is_some()) {
            own.retain(|found| found.code != Code::JobNew || found.subject != ours);
        }
    }
    [all, own].concat()
}

/// What only the machine of a cluster can find.
fn of_local_cluster(report: &Report, global: &Global) -> Vec<Finding> {
    let Some(dir) = local_cluster::dir(global) else { return Vec::new() };
    let test = format!("correct that, and test it: farshore notify test --dir {}", shell_word(&dir));
    let mut found = undelivered(&dir.join(STATE_FILE), &test);
    let age = on_demand::maintained_ms(&dir).map(|at| SystemClock.now_ms().saturating_sub(at));
    found.extend(age.filter(|age| *age > MAINTENANCE_LATE_MS).map(|age| {
        Finding::new(
            Code::MaintenanceLate,
            format!("maintenance has not finished for {}", span(age)),
            "farshore maintain",
        )
    }));
    let command = report.machine().change_command("LABEL=NEW-PLACE");
    let next = format!("move one to a disk or bucket of its own, then give its new place{command}");
    let shared = if report.has_store_down() { Vec::new() } else { local::warnings(global) };
    found.extend(shared.into_iter().map(|text| Finding::new(Code::StoresShared, text, &next)));
    found
}

async fn last_backup_ms(client: &Client, global: &Global) -> Result<Option<u64>, Exit> {
    let repo = client.find_repository(profile::repo_name(global)?).await?.id();
    Ok(client.last_commit_ms(repo).await?)
}

/// A client may have the right to list only the jobs of its repository.
async fn known_jobs(client: &Client, global: &Global) -> Result<(Vec<KnownJob>, Vec<LastBackup>), Exit> {
    let operator = client.operator()?;
    match (operator.jobs(None).await, &global.repo) {
        (Err(_), Some(name)) => {
            Ok((operator.jobs(Some(client.find_repository(name).await?.id())).await?, Vec::new()))
        }
        (all, _) => Ok((all?, operator.last_backups().await?.unwrap_or_default())),
    }
}
