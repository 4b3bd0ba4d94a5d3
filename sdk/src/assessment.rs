//! Gathers what the cluster and its machine know, and comes to one verdict.
#![expect(missing_docs, reason = "the names say it")]

use crate::error::{Error, ErrorKind, Result};
use crate::health::report::{Report, with_listing};
use crate::health::{Code, Finding, Health, Severity, Verdict, fleet::machine_subject, questions};
use crate::text::span;
use crate::{home, local_cluster, on_demand};
use farshore_client::Client;
use farshore_client::client::fleet::Fleet;
use farshore_client::client::last_good::GoodBackups;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::catalogue::JobSaved;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::retention::Departure;
use farshore_core::units::DAY_MS;
use farshore_proto::wire::LastBackup;
use std::path::Path;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Short runs that have not finished the maintenance for this long do not keep up with it.
const MAINTENANCE_LATE_MS: u64 = 7 * DAY_MS;
/// After damage, the search for the last good backup probes one snapshot after another.
const PROBES_TIMEOUT: Duration = Duration::from_secs(60);

pub struct Assessment {
    pub report: Report,
    /// What the cluster has found, and what follows from its jobs.
    pub of_cluster: Vec<Finding>,
    /// What only the machine of a cluster can find.
    pub of_machine: Vec<Finding>,
    /// The repository's questions that have no answer.
    pub questions: Vec<Finding>,
    /// The files that have left the repository's jobs, as far as this client may list them.
    pub departures: Vec<Departure>,
    /// All jobs and last backups that the cluster has heard of, as far as this client may list them.
    pub listed: Result<(Vec<KnownJob>, Vec<LastBackup>)>,
    /// When the repository's newest snapshot was saved that has not failed and can be read.
    pub last_backup_ms: Result<Option<u64>>,
}

impl Assessment {
    pub async fn load(client: &Client, profile: Option<&Path>, repository: Option<&str>) -> Result<Self> {
        Ok(Self::of_report(local_cluster::report(client, profile).await?, client, profile, repository)
            .await
            .0)
    }

    /// Also returns the fleet, which is empty if it could not be listed.
    pub async fn of_report(
        report: Report,
        client: &Client,
        profile: Option<&Path>,
        repository: Option<&str>,
    ) -> (Self, Fleet) {
        let listed = match report.status().stale {
            true if report.is_plain => Err(Error::failure("jobs cannot be listed while too few stores work")),
            true => Err(Error::failure("jobs cannot be listed without a quorum")),
            false => list_jobs(client, repository).await,
        };
        let report = match &listed {
            // The stores alone have no jobs, and a missing repository has its own error.
            Err(error) if client.operator().is_err() || error.kind() == ErrorKind::RepositoryMissing => {
                report
            }
            listed => with_listing(report, listed.as_ref().map(|(fleet, _)| fleet)),
        };
        let (fleet, mut listed) = match listed {
            Ok((fleet, backups)) => {
                let jobs = fleet.jobs.clone();
                (fleet, Ok((jobs, backups)))
            }
            Err(error) => (Fleet::default(), Err(error)),
        };
        let mut of_cluster = report.problems();
        let of_machine =
            local_cluster::dir(profile).map(|dir| inspect(&dir, profile, &report)).unwrap_or_default();
        // Without a quorum this call would wait for a leader, and delay the report that there is none.
        let mut departures = Vec::new();
        let last = match report.status().stale {
            true if report.is_plain => Err(Error::unavailable("too few stores work")),
            true => Err(Error::unavailable("there is no quorum")),
            false => last_backup(client, repository, &report, &mut listed, &mut departures).await,
        };
        if let Ok(Some(saved)) = &last
            && let Some(found) = of_cluster.iter_mut().find(|found| found.code == Code::DataUnreadable)
        {
            found.text += &format!("; the newest snapshot that can be read is {}", saved.snapshot.short());
        }
        let last_backup_ms = last.map(|last| last.map(|saved| saved.at_ms));
        let name = repository.unwrap_or_default();
        let of_label = |one| questions::of_label(one, name, &fleet.jobs, report.machine());
        let questions = Vec::from_iter(departures.iter().filter_map(of_label));
        // The cluster says the same without the id.
        let is_asked = |found: &Finding| questions.iter().any(|asked| asked.code == found.code);
        of_cluster.retain(|found| found.subject != machine_subject(name) || !is_asked(found));
        questions::add_cost(&mut of_cluster, &departures);
        (Assessment { report, of_cluster, of_machine, questions, departures, listed, last_backup_ms }, fleet)
    }

    /// The verdict, given all `findings`. If the repository `needs_backup`, the data of others is not enough.
    pub fn judge(&self, findings: Vec<Finding>, needs_backup: bool) -> Health {
        let (mut verdict, mut severity, mut summary) = self.report.verdict_with(&findings);
        if needs_backup && matches!(self.last_backup_ms, Ok(None)) && severity < Severity::Error {
            summary = match verdict {
                _ if self.report.status().packs == 0 => "Nothing is backed up yet.".into(),
                Verdict::Safe => "Nothing is backed up yet in this repository.".into(),
                _ => format!("Nothing is backed up yet in this repository. {summary}"),
            };
            verdict = Verdict::Empty;
            severity = Severity::Warn;
        }
        Health {
            verdict,
            severity,
            summary,
            findings,
            last_backup_ms: self.last_backup_ms.clone().ok().flatten(),
        }
    }
}

fn inspect(dir: &Path, profile: Option<&Path>, report: &Report) -> Vec<Finding> {
    let age = on_demand::maintained_ms(dir).map(|at| SystemClock.now_ms().saturating_sub(at));
    let late = age.filter(|age| *age > MAINTENANCE_LATE_MS).map(|age| {
        let text = format!("maintenance has not finished for {}", span(age));
        Finding::new(Code::MaintenanceLate, text, "farshore maintain")
    });
    let command = report.machine().change_command("LABEL=NEW-PLACE");
    let next = format!("move one to a disk or bucket of its own, then give its new place{command}");
    let shared = if report.has_store_down() { Vec::new() } else { local_cluster::shared_devices(profile) };
    let shared = shared.into_iter().map(|text| Finding::new(Code::StoresShared, text, &next));
    late.into_iter().chain(shared).collect()
}

/// The repository's last good backup. While the catalogue's figures lag, it also corrects those that are `listed`.
async fn last_backup(
    client: &Client,
    repository: Option<&str>,
    report: &Report,
    listed: &mut Result<(Vec<KnownJob>, Vec<LastBackup>)>,
    departures: &mut Vec<Departure>,
) -> Result<Option<JobSaved>> {
    let name = home::require_repository(repository)?;
    let load = async { Ok(GoodBackups::load(client, client.find_repository(name).await?.id()).await?) };
    let all = load.await;
    departures.extend(all.iter().flat_map(|all| all.departures.clone()));
    let deadline = Instant::now() + PROBES_TIMEOUT;
    let late = |_| Error::unavailable("the search for readable snapshots has timed out");
    if may_hide_damage(report)
        && let Ok((jobs, backups)) = listed
        && let Err(why) =
            timeout_at(deadline, correct_jobs(&all, name, jobs, backups)).await.map_err(late).flatten()
    {
        // The jobs may name snapshots that were not probed.
        *listed = Err(why.clone());
        return Err(why);
    }
    let all = all?;
    if all.newest().is_none() || report.status().unreadable == 0 && !may_hide_damage(report) {
        return Ok(all.newest());
    }
    let last = timeout_at(deadline, all.newest_readable(None)).await.map_err(late)??;
    Ok(Some(last.ok_or_else(|| Error::failure("no recent snapshot can be read in full"))?.0))
}

/// Whether a node is still rechecking bad shards, or a large catalogue has not been scanned since a loss.
fn may_hide_damage(report: &Report) -> bool {
    let status = report.status();
    report.has(Code::ShardsMissing)
        || status.promised_fatal.is_none() && (status.under_target > 0 || report.has_store_down())
}

/// Fails if the repository has a row, and its snapshots could not be listed.
async fn correct_jobs(
    all: &Result<GoodBackups<'_>>,
    repository: &str,
    jobs: &mut [KnownJob],
    backups: &mut [LastBackup],
) -> Result<()> {
    let all = || all.as_ref().map_err(Error::clone);
    for KnownJob { repo_name, job, .. } in jobs {
        if repo_name == repository {
            let last = all()?.newest_readable(Some(job)).await?;
            job.saved = last.map(|(saved, _)| saved);
            correct(backups, repository, job.name.as_str(), last);
        }
    }
    if backups.iter().any(|row| row.repo == repository && row.job.is_empty()) {
        correct(backups, repository, "", all()?.newest_readable(None).await?);
    }
    Ok(())
}

fn correct(backups: &mut [LastBackup], repository: &str, job: &str, last: Option<(JobSaved, u64)>) {
    if let Some(row) = backups.iter_mut().find(|row| row.repo == repository && row.job == job) {
        row.at_ms = last.map(|(saved, _)| saved.at_ms);
        row.bytes = last.map(|(_, bytes)| bytes);
    }
}

/// A client may have the right to list only the jobs of its repository.
async fn list_jobs(client: &Client, repository: Option<&str>) -> Result<(Fleet, Vec<LastBackup>)> {
    let operator = client.operator()?;
    match (Fleet::load(client).await, repository) {
        (Err(farshore_client::Error::Refused(_)), Some(name)) => {
            let own = operator.jobs(Some(client.find_repository(name).await?.id())).await?;
            Ok((Fleet::of_jobs(own), Vec::new()))
        }
        (fleet, _) => Ok((fleet?, operator.last_backups().await?)),
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_failed_listing_confirms_no_backup_of_its_repository() {
    let mut rows = [LastBackup::default()];
    rows[0].repo = "main".into();
    let unlisted = Err(Error::unavailable("the line is down"));
    assert!(correct_jobs(&unlisted, "main", &mut [], &mut rows).await.is_err());
    assert!(correct_jobs(&unlisted, "mistyped", &mut [], &mut rows).await.is_ok());
}
