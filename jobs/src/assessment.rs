//! Joins the cluster's health and this machine's jobs into one verdict, for `status`, `doctor` and the console.

use crate::agent::shared::invalid_config;
use crate::agent::state::RunResult;
use crate::args::Global;
use crate::exit::Exit;
use crate::file::JobsFile;
use crate::install::node::roster;
use crate::machines::{Filter, MachineBackup, MachineVersion};
use crate::monitor::notify::{STATE_FILE, undelivered};
use crate::view::{self, JobView};
use farshore_client::Client;
use farshore_client::client::fleet::Fleet;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::retention::Departure;
use farshore_sdk::files::shell_word;
use farshore_sdk::health::fleet::{NO_BACKUP, without_backup};
use farshore_sdk::health::groups::grouped;
use farshore_sdk::health::plain::in_plain_words;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::{Code, Finding, Health, Severity, Subject};
use farshore_sdk::local_cluster;
use std::collections::BTreeSet;

pub struct Assessment {
    pub report: Report,
    pub severity: Severity,
    pub verdict: String,
    pub findings: Vec<Finding>,
    /// When the repository's newest snapshot was saved.
    pub last_backup_ms: Result<Option<u64>, Exit>,
    /// The files that have left the repository's jobs.
    pub departures: Vec<Departure>,
    pub own_jobs: Vec<JobView>,
    pub timer_called_ms: Option<u64>,
    /// All jobs that the cluster has heard of, as far as this client may list them.
    pub known_jobs: Result<Vec<KnownJob>, Exit>,
    pub machines: Vec<MachineBackup>,
    pub versions: Vec<MachineVersion>,
    /// Empty unless this client may list it.
    pub fleet: Fleet,
    /// Whether this machine runs `setup` for others, and has no backup of its own.
    pub only_operates: bool,
}

impl Assessment {
    pub async fn load(client: &Client, global: &Global) -> Result<Self, Exit> {
        let report = local_cluster::report(client, global.profile()).await?;
        let report = if global.json || global.verbose > 0 { report } else { in_plain_words(report) };
        let (all, fleet) = farshore_sdk::assessment::Assessment::of_report(
            report,
            client,
            global.profile(),
            global.repo.as_deref(),
        )
        .await;
        let report = &all.report;
        let listed = &all.listed;
        // Catalogue time stands still while nothing is written.
        let now_ms = report.status().catalogue_ms.max(SystemClock.now_ms());
        let mut machines =
            listed.as_ref().map_or(Vec::new(), |(jobs, backups)| MachineBackup::list(jobs, backups, now_ms));
        let known_jobs = listed.clone().map(|(jobs, _)| jobs);
        let file = JobsFile::read(None);
        let own_jobs = file.as_ref().map(|file| JobView::of_cluster(file, global)).unwrap_or_default();
        let mut own = file
            .as_ref()
            .map_or_else(|error| vec![invalid_config(error)], |file| view::findings(file, &own_jobs));
        // A question may have got its answer elsewhere.
        let answered = Vec::from_iter(
            all.departures.iter().filter(|one| one.answer.is_some()).map(|one| one.id.short()),
        );
        own.retain(|found| !answered.contains(&found.instance));
        let asked = Vec::from_iter(own_jobs.iter().flat_map(|job| &job.questions).map(|one| one.short_id()));
        own.extend(all.questions.iter().filter(|found| !asked.contains(&found.instance)).cloned());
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
        }
        // A cluster of `setup` needs no feature level for this, and gives a new machine no time.
        if has_roster {
            let invited = BTreeSet::from_iter(clients.iter().flat_map(|known| known.names.values()));
            let is_invited =
                |repo: &String| invited.contains(repo) || are_unknown && Some(repo) != global.repo.as_ref();
            let idle = machines.iter().filter(|backup| backup.is_empty() && is_invited(&backup.repository));
            findings.retain(|found| found.cause != NO_BACKUP);
            findings.extend(idle.map(|backup| without_backup(&backup.repository)));
        }
        MachineBackup::add_fleet(&mut machines, &fleet, &findings, &own_jobs);
        let Health { severity, summary: verdict, findings, .. } = all.judge(findings, !only_operates);
        let timer_called_ms = file.as_ref().ok().and_then(view::timer_called_ms);
        Ok(Assessment {
            report: all.report,
            severity,
            verdict,
            findings,
            last_backup_ms: all.last_backup_ms,
            departures: all.departures,
            own_jobs,
            timer_called_ms,
            known_jobs,
            machines,
            versions,
            fleet,
            only_operates,
        })
    }

    /// For people: if all that the findings say is that running jobs have no backup yet, the verdict says so
    /// in their place. Returns whether it does.
    pub fn set_first_backups_aside(&mut self) -> bool {
        let is_running = |job: &&JobView| job.last_run.as_ref().is_some_and(|run| run.exit_code.is_none());
        let running = Vec::from_iter(self.own_jobs.iter().filter(is_running).flat_map(|job| &job.findings));
        let is_first = |found: &Finding| found.code == Code::JobNew && running.contains(&found);
        let are_all = !self.findings.is_empty()
            && self.findings.iter().all(is_first)
            && self.severity < Severity::Error;
        if are_all {
            self.findings.clear();
            self.verdict = "A first backup is running.".into();
        }
        are_all
    }

    /// The rows that `filter` selects. An empty repository that is no machine's is left out among machines.
    pub fn rows<'a>(&'a self, filter: &'a Filter) -> impl Iterator<Item = &'a MachineBackup> {
        let is_stray =
            |row: &MachineBackup| row.is_empty() && !row.is_invited && !self.fleet.machines.is_empty();
        self.machines.iter().filter(move |row| !is_stray(row) && filter.selects(row))
    }

    /// The findings of the selected rows, or all findings with the large groups folded.
    pub fn shown_findings(&self, filter: &Filter) -> Vec<Finding> {
        if filter.is_empty() { grouped(&self.findings) } else { self.selected_findings(filter) }
    }

    pub fn selected_findings(&self, filter: &Filter) -> Vec<Finding> {
        let selected = BTreeSet::from_iter(self.rows(filter).flat_map(|row| &row.findings).map(Finding::key));
        let is_selected = |found: &&Finding| filter.is_empty() || selected.contains(&found.key());
        self.findings.iter().filter(is_selected).cloned().collect()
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
    own.is_known_as(known.job.name.as_str(), &known.repo_name)
}

/// The findings of the cluster and of this machine. A job's own machine describes a problem better.
fn merge(
    mut all: Vec<Finding>,
    known: &[KnownJob],
    own_jobs: &[JobView],
    mut own: Vec<Finding>,
) -> Vec<Finding> {
    for job in own_jobs {
        let ours = Subject::job(&job.name, &job.repository);
        let was_incomplete = job.last_run.as_ref().is_some_and(|run| run.result == RunResult::Incomplete);
        let is_described = |found: &Finding| match found.code {
            Code::JobIncomplete if was_incomplete => true,
            Code::JobFailed | Code::JobIncomplete | Code::RpoMissed | Code::DrillFailed => {
                job.findings.iter().any(|own| own.code == found.code)
            }
            // The cluster has the other codes only from this machine, which may know better by now.
            _ => true,
        };
        all.retain(|found| !job.is_subject_of(found) || !is_described(found));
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
