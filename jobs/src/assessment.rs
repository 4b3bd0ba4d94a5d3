//! Joins the cluster's health and this machine's jobs into one verdict, for `status`, `doctor` and the console.

use crate::agent::shared::invalid_config;
use crate::args::Global;
use crate::exit::Exit;
use crate::file::JobsFile;
use crate::install::node::roster;
use crate::machines::{MachineBackup, MachineVersion};
use crate::monitor::notify::{STATE_FILE, undelivered};
use crate::view::{self, JobView};
use farshore_client::Client;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_sdk::__private::{assess, in_plain_words};
use farshore_sdk::files::shell_word;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::{Code, Finding, Health, Severity, Subject};
use farshore_sdk::local_cluster;

pub struct Assessment {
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
    pub versions: Vec<MachineVersion>,
    /// Whether this machine runs `setup` for others, and has no backup of its own.
    pub only_operates: bool,
}

impl Assessment {
    pub async fn load(client: &Client, global: &Global) -> Result<Self, Exit> {
        let report = local_cluster::report(client, global.profile()).await?;
        let report = if global.json || global.verbose > 0 { report } else { in_plain_words(report) };
        let all = assess(report, client, global.profile(), global.repo.as_deref()).await?;
        let report = &all.report;
        let listed = &all.listed;
        // Catalogue time stands still while nothing is written.
        let now_ms = report.status().catalogue_ms.max(SystemClock.now_ms());
        let mut machines =
            listed.as_ref().map_or(Vec::new(), |(jobs, backups)| MachineBackup::list(jobs, backups, now_ms));
        let known_jobs = listed.clone().map(|(jobs, _)| jobs);
        let file = JobsFile::read(None);
        let own_jobs = file.as_ref().map(|file| JobView::of_cluster(file, global)).unwrap_or_default();
        let own = file
            .as_ref()
            .map_or_else(|error| vec![invalid_config(error)], |file| view::findings(file, &own_jobs));
        let mut findings =
            merge(all.of_cluster.clone(), known_jobs.as_deref().unwrap_or_default(), &own_jobs, own);
        findings.extend(undelivered_by_cluster(global).into_iter().chain(all.of_machine.clone()));
        let authority = local_cluster::with_authority(global.profile());
        // Other machines may have no right to ask.
        let clients = match authority.is_some() && listed.is_ok() {
            true => client.operator()?.clients().await.ok(),
            false => None,
        };
        // If the clients cannot be listed, any repository may be that of an invited machine.
        let are_unknown = clients.is_none();
        let clients = clients.unwrap_or_default();
        let versions = MachineVersion::list(report, clients.iter().map(|known| known.name.to_string()));
        let has_roster = authority.is_some_and(|dir| dir.join(roster::FILE).exists());
        let only_operates = has_roster && own_jobs.is_empty() && matches!(all.last_backup_ms, Ok(None));
        if only_operates {
            machines
                .retain(|backup| backup.job.is_some() || Some(&backup.repository) != global.repo.as_ref());
            let is_invited = |backup: &&MachineBackup| {
                are_unknown
                    || clients
                        .iter()
                        .flat_map(|known| known.names.values())
                        .any(|name| *name == backup.repository)
            };
            findings.extend(machines.iter().filter(is_invited).filter_map(MachineBackup::never_begun));
        }
        let Health { severity, summary: verdict, findings, .. } = all.judge(findings, !only_operates);
        let timer_called_ms = file.as_ref().ok().and_then(view::timer_called_ms);
        Ok(Assessment {
            report: all.report,
            severity,
            verdict,
            findings,
            last_backup_ms: all.last_backup_ms,
            own_jobs,
            timer_called_ms,
            known_jobs,
            machines,
            versions,
            only_operates,
        })
    }

    /// Whether there is more to list than this machine's own jobs and repository.
    pub fn has_other_machines(&self, global: &Global) -> bool {
        let mut unscheduled = self.machines.iter().filter(|backup| backup.known.is_none());
        self.has_other_jobs() || unscheduled.any(|backup| Some(&backup.repository) != global.repo.as_ref())
    }

    pub fn has_other_jobs(&self) -> bool {
        let mut known = self.machines.iter().filter_map(|backup| backup.known.as_ref());
        known.any(|known| !self.own_jobs.iter().any(|own| is_same(own, known)))
    }
}

fn is_same(own: &JobView, known: &KnownJob) -> bool {
    own.repository == known.repo_name && own.cluster_name == known.job.name.as_str()
}

/// The findings of the cluster and of this machine. A job's own machine describes a problem better.
fn merge(
    mut all: Vec<Finding>,
    known: &[KnownJob],
    own_jobs: &[JobView],
    mut own: Vec<Finding>,
) -> Vec<Finding> {
    for job in own_jobs {
        let [theirs, ours] = [&job.cluster_name, &job.name].map(|name| Subject::job(name, &job.repository));
        let is_described = |found: &Finding| {
            found.code == Code::JobNew
                || job.findings.iter().any(|own| {
                    own.code == found.code
                        || (own.code, found.code) == (Code::SourceCollapsed, Code::JobIncomplete)
                })
        };
        all.retain(|found| found.subject != theirs || !is_described(found));
        // Another machine may have run a job that it shares.
        if known.iter().any(|known| is_same(job, known) && known.job.saved.is_some()) {
            own.retain(|found| found.code != Code::JobNew || found.subject != ours);
        }
    }
    [all, own].concat()
}

fn undelivered_by_cluster(global: &Global) -> Vec<Finding> {
    let Some(dir) = local_cluster::dir(global.profile()) else { return Vec::new() };
    let test = format!("correct that, and test it: farshore notify test --dir {}", shell_word(&dir));
    undelivered(&dir.join(STATE_FILE), &test)
}
