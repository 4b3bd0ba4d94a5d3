//! Tells the cluster what this machine knows of its jobs, whenever that changes, and once a day.
//!
//! Nodes get health codes and one word for the cause of a failure. All that may hold a path is sealed with the
//! repository's key, for the operator to read.

use super::config::{ConfigFile, Job};
use super::lease::{Lease, cluster_name};
use super::shared::{is_shared, subject, undelivered_by};
use super::state::{PUBLISHED_FILE, Results, Run, RunResult};
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::{profile, secret};
use crate::install::identity::Identity;
use crate::output::json::to_value;
use farshore_client::client::fleet::reports::DETAILS_BYTES_MAX;
use farshore_client::client::fleet::{Reported, reports};
use farshore_client::{Client, Repository};
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::id::{hash_parts, hex};
use farshore_core::topology::Name;
use farshore_core::units::DAY_MS;
use farshore_sdk::health::{Code, Finding};
use farshore_sdk::local_cluster::keys::expiring_keys;
use farshore_sdk::up::state::State;
use farshore_sdk::{files, local_cluster};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Why a job may have no [`Details`].
pub const NO_DETAILS: &str = "its machine has sent no details. It may have an earlier release, a passphrase command, \
                              or a key that does not work. There, `farshore schedule history` shows the runs.";

const TIMEOUT: Duration = Duration::from_secs(10);
const RUNS_MAX: usize = 10;
/// Longest text of a finding or of a run's cause.
const TEXT_BYTES_MAX: usize = 600;
/// Longest end of a log.
const LOG_BYTES_MAX: usize = 4 << 10;

/// What only holders of the repository's key can read. It is stored as JSON, and later releases may add fields.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
pub struct Details {
    /// By the machine's clock.
    pub at_ms: u64,
    /// Each with its health code.
    pub findings: Vec<(String, String)>,
    /// Newest first.
    pub runs: Vec<Run>,
    /// The number of the newest of those runs that was not good, and the end of its log.
    pub log: Option<(u64, String)>,
}

impl Details {
    /// Each job of a repository, with what its machine has sent, if anything.
    pub async fn of_jobs(repository: &Repository) -> Result<Vec<(Name, Option<Self>)>, Exit> {
        let mut all = Vec::new();
        for known in repository.client().operator()?.jobs(Some(repository.id())).await? {
            let details = Self::read(repository, &known.job.name).await?;
            all.push((known.job.name, details));
        }
        Ok(all)
    }

    async fn read(repository: &Repository, job: &Name) -> Result<Option<Self>, Exit> {
        let decode = |json: Vec<u8>| serde_json::from_slice(&json);
        let details = reports::read_details(repository, job).await?.map(decode).transpose();
        details.map_err(|why| Exit::failure(format!("the report of job {job}: {why}")))
    }

    fn of(config: &ConfigFile, job: &Job, findings: &[Finding]) -> Self {
        let records = config.state_of(job).run_records();
        let shorten = |text: &str| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
        let runs =
            records.runs().take(RUNS_MAX).map(|run| Run { cause: run.cause.as_deref().map(shorten), ..run });
        let runs = Vec::from_iter(runs);
        let log = runs.iter().find(|run| run.result != RunResult::Good).and_then(|run| {
            let log = records.log(run.number).ok()?;
            Some((
                run.number,
                log[log.ceil_char_boundary(log.len().saturating_sub(LOG_BYTES_MAX))..].to_owned(),
            ))
        });
        let findings =
            findings.iter().map(|found| (found.code.name().into(), shorten(&found.text))).collect();
        Details { at_ms: SystemClock.now_ms(), findings, runs, log }
    }

    /// Drops the oldest runs, and then the last findings, until it fits.
    fn into_json(mut self) -> String {
        loop {
            let json = to_value(&self).to_string();
            if json.len() <= DETAILS_BYTES_MAX {
                return json;
            } else if self.runs.len() > 1 {
                self.runs.pop();
            } else if self.findings.pop().is_none() {
                self.log = None;
            }
        }
    }
}

/// Publishes the jobs of one file.
pub(crate) struct Publisher<'a> {
    config: &'a ConfigFile,
    /// The findings that belong to no job. The first job carries them.
    of_machine: Vec<Finding>,
}

impl<'a> Publisher<'a> {
    pub(crate) fn new(config: &'a ConfigFile, mut of_machine: Vec<Finding>) -> Self {
        of_machine.extend(Identity::question(&config.state));
        of_machine.extend(undelivered_by(config, ""));
        Publisher { config, of_machine }
    }

    /// Returns false if the cluster has not answered. A cluster that runs on demand has no other operator.
    pub(crate) async fn publish(&self, job: &Job, global: &Global, results: &Results) -> bool {
        if local_cluster::on_demand(global.profile()).is_some() {
            return true;
        }
        let findings = self.findings(job, global, results);
        let reported = Reported {
            codes: BTreeSet::from_iter(findings.iter().map(|found| found.code.name().into()))
                .into_iter()
                .collect(),
            cause: results.failure.as_ref().map(|failure| failure.kind.clone()).unwrap_or_default(),
        };
        let digest = self.digest(job, global, &reported);
        if self.published().get(job.name.as_str()) == Some(&digest) {
            return true;
        }
        let sent = tokio::time::timeout(TIMEOUT, Box::pin(self.send(job, global, reported, &findings))).await;
        match sent.unwrap_or_else(|_| Err(Exit::code(exit::UNAVAILABLE, "no answer"))) {
            Err(exit) if exit.code == exit::UNAVAILABLE => return false,
            // Trying again before the next change would not help.
            Err(exit) => {
                tracing::info!(job = %job.name, error = %exit.message, "cannot report the job's findings")
            }
            Ok(()) => {}
        }
        let mut all = self.published();
        all.insert(job.name.to_string(), digest);
        all.retain(|name, _| self.config.job(name).is_ok());
        // Without the file, the findings are only sent again.
        let _ = files::write(&self.config.state.join(PUBLISHED_FILE), &to_value(&all).to_string(), true);
        true
    }

    fn findings(&self, job: &Job, global: &Global, results: &Results) -> Vec<Finding> {
        let mut findings =
            self.config.state_of(job).findings(results, &subject(job, global), SystemClock.now_ms());
        // The cluster judges promises itself, and another machine may have run a shared job since.
        findings.retain(|found| match found.code {
            Code::RpoMissed | Code::JobNew => false,
            Code::JobFailed if results.failure.as_ref().is_some_and(|failure| failure.was_stopped) => false,
            Code::JobFailed | Code::JobIncomplete | Code::DrillFailed => !is_shared(job, global),
            _ => true,
        });
        if self.config.jobs.first().is_some_and(|first| first.name == job.name) {
            findings.extend(self.of_machine.iter().cloned());
            let up =
                local_cluster::up(global.profile()).and_then(|dir| Some((State::load(&dir).ok()??, dir)));
            findings.extend(up.into_iter().flat_map(|(state, dir)| expiring_keys(&dir, &state)));
        }
        findings
    }

    /// Leaves out the texts, which change as time passes. The day is in it, for a catalogue that was recovered.
    fn digest(&self, job: &Job, global: &Global, reported: &Reported) -> String {
        let last =
            self.config.state_of(job).run_records().runs().next().map(|run| (run.number, run.exit_code));
        let all = (cluster_name(job, global), &global.repo, &reported.codes, &reported.cause, last);
        let day = SystemClock.now_ms() / DAY_MS;
        hex(&hash_parts(&[to_value(&all).to_string().as_bytes(), &day.to_be_bytes()])[..8])
    }

    fn published(&self) -> BTreeMap<String, String> {
        let text = files::read(&self.config.state.join(PUBLISHED_FILE)).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    async fn send(
        &self,
        job: &Job,
        global: &Global,
        reported: Reported,
        findings: &[Finding],
    ) -> Result<(), Exit> {
        let global = &Global { quiet: true, ..global.clone() };
        let lease = Lease::new(job, global);
        let (client, repo) = lease.connect().await?;
        let details = seal(&client, &lease.name, Details::of(self.config, job, findings), global).await;
        Ok(reports::report(&client, repo, &lease.name, reported, details.unwrap_or_default()).await?)
    }
}

/// `None` if the key cannot be had without asking: a passphrase command may wait for the user.
async fn seal(client: &Client, job: &Name, details: Details, global: &Global) -> Option<Vec<u8>> {
    if !secret::is_given(global) || global.password_command.is_some() {
        return None;
    }
    let sealed = client.find_repository(profile::repo_name(global).ok()?).await.ok()?;
    let access = profile::unlock_any_key(global, client, &sealed).await.ok()?;
    reports::seal_details(&access, job, &details.into_json()).ok()
}

/// Publishes what a command has changed, without waiting for an agent. `of_machine` is what else it has found.
pub async fn after_change(config: &ConfigFile, of_machine: Vec<Finding>, typed: &Global) {
    let publisher = Publisher::new(config, of_machine);
    for job in &config.jobs {
        if !publisher.publish(job, &config.global(typed, job), &config.state_of(job).results()).await {
            break;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_always_fit() {
        let text = |bytes| "\u{1}".repeat(bytes);
        let run = Run { cause: Some(text(TEXT_BYTES_MAX)), ..Run::default() };
        let details = Details {
            at_ms: 1,
            findings: vec![("JOB_FAILED".into(), text(TEXT_BYTES_MAX)); 50],
            runs: vec![run; RUNS_MAX],
            log: Some((1, text(LOG_BYTES_MAX))),
        };
        let json = details.into_json();
        assert!(json.len() <= DETAILS_BYTES_MAX);
        assert_eq!(serde_json::from_str::<Details>(&json).unwrap().runs.len(), 1);
    }
}
