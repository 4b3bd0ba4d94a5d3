//! Tells the cluster about a job: its name there, its lease and its results.

use super::config::{ConfigFile, Job};
use crate::args::Global;
use crate::exit::Exit;
use crate::input::profile::{connect, read_profile, repo_name};
use crate::install::identity::Identity;
use farshore_client::client::fleet::settings;
use farshore_client::snapshot_index::machine_of;
use farshore_client::{Client, Error};
use farshore_core::catalogue::JobReport;
use farshore_core::host::{random, real::OsEntropy};
use farshore_core::id::{RepoId, hash_parts, hex};
use farshore_core::limits::NAME_BYTES_MAX;
use farshore_core::topology::Name;
use farshore_proto::tls::{Caller, identify_pem};
use farshore_sdk::{files, local_cluster};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

/// Duration of the lease on a job. When it expires, another agent may run the job.
const LEASE_MS: u64 = 300_000;
/// How often the lease is renewed.
pub(super) const RENEW_INTERVAL: Duration = Duration::from_secs(60);

/// The name by which the cluster knows a job. No part of it comes from a path.
pub(crate) fn cluster_name(job: &Job, global: &Global) -> Name {
    name_with(&job.cluster_id(), job, global)
}

/// That name with the job's id in place of an alias. It is for this machine, and for the encrypted tags.
pub(crate) fn full_name(job: &Job, global: &Global) -> Name {
    name_with(job.id(), job, global)
}

fn name_with(id: &Name, job: &Job, global: &Global) -> Name {
    match job.per_machine.then(|| client_name(global)).flatten() {
        Some(client) => qualify(&client, &host(job), id),
        None => id.clone(),
    }
}

/// The name in the profile's certificate.
pub(crate) fn client_name(global: &Global) -> Option<String> {
    let profile = read_profile(global).ok()?;
    if let Caller::Client(name) = identify_pem(&profile.cert, profile.cluster).ok()? {
        Some(name)
    } else {
        None
    }
}

/// The job's `--host`, or else the lasting name of this machine. The usual parser would also read
/// `FARSHORE_HOST`, and the job's name would then depend on who asks.
pub fn host(job: &Job) -> String {
    let flags = job.flags.iter().take_while(|flag| *flag != "--");
    let given =
        flags.zip(job.flags.iter().skip(1).map(Some).chain([None])).filter_map(
            |(flag, next)| match &**flag {
                "--host" | "-H" => next.map(String::as_str),
                flag => flag.strip_prefix("--host="),
            },
        );
    given.last().filter(|host| !host.is_empty()).map_or_else(|| Identity::machine(&job.state), String::from)
}

/// The host that all jobs have, or else the lasting name of this machine.
pub(crate) fn machine_name(config: &ConfigFile) -> String {
    let mut hosts = BTreeSet::from_iter(config.jobs.iter().map(|job| machine_of(&host(job)).to_owned()));
    hosts.pop_first().filter(|_| hosts.is_empty()).unwrap_or_else(|| Identity::machine(&config.state))
}

/// The client comes first, which makes the job its own. Machines may share a client, or a host name.
fn qualify(client: &str, host: &str, job: &Name) -> Name {
    let host = host.replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c), "-");
    let mut name = if host == client { format!("{client}.{job}") } else { format!("{client}.{host}.{job}") };
    if name.len() > NAME_BYTES_MAX {
        let hash = hex(&hash_parts(&[name.as_bytes()])[..8]);
        name.replace_range(name.floor_char_boundary(NAME_BYTES_MAX - hash.len()).., &hash);
    }
    name.parse().unwrap_or(job.clone())
}

/// One run's dealings with the cluster. It connects when it first needs to.
pub(crate) struct Lease<'a> {
    global: &'a Global,
    job: Job,
    pub name: Name,
    pub run: [u8; 16],
    promised_ms: Option<u64>,
    connection: Mutex<Option<(Client, RepoId)>>,
    is_known: AtomicBool,
}

impl<'a> Lease<'a> {
    pub(crate) fn new(job: &Job, global: &'a Global) -> Self {
        let name = cluster_name(job, global);
        let run = random(&OsEntropy);
        let promised_ms = job.promised_ms();
        Lease {
            global,
            job: job.clone(),
            name,
            run,
            promised_ms,
            connection: Mutex::default(),
            is_known: AtomicBool::default(),
        }
    }

    fn connection(&self) -> MutexGuard<'_, Option<(Client, RepoId)>> {
        self.connection.lock().expect("lock poisoned")
    }

    pub(crate) async fn connect(&self) -> Result<(Client, RepoId), Exit> {
        if let Some(connection) = self.connection().clone() {
            return Ok(connection);
        }
        let client = connect(self.global).await?;
        let repo = client.find_repository(repo_name(self.global)?).await?.id();
        Ok(self.connection().insert((client, repo)).clone())
    }

    /// Also ends the renewal of the lease.
    pub(crate) fn disconnect(&self) {
        self.connection().take();
    }

    /// Returns whether another run holds the lease.
    pub(crate) async fn report(&self, report: JobReport) -> Result<bool, Exit> {
        let (client, repo) = self.connect().await?;
        let taken_until = client.operator()?.report_job(repo, &self.name, report).await?;
        if !self.is_known.swap(true, Ordering::Relaxed)
            && let Err(exit) = self.drop_former_names(&client, repo).await
        {
            tracing::warn!(job = %self.job.name, error = %exit.message, "cannot remove the job's former name");
        }
        Ok(taken_until.is_some())
    }

    /// Removes what the cluster knows under an earlier name of the job, which would become overdue. A name is
    /// sent only if the cluster has it already.
    async fn drop_former_names(&self, client: &Client, repo: RepoId) -> Result<(), Exit> {
        let Lease { job, global, .. } = self;
        let full = full_name(job, global);
        if full != self.name {
            local_cluster::note_alias(global.profile(), &self.name, &full);
        }
        let hashed = name_with(&job.hashed_id(), job, global);
        let done = job.state.join(format!("alias-{}", job.id()));
        let operator = client.operator()?;
        match operator.jobs(Some(repo)).await {
            Ok(known) => {
                for name in [full, hashed] {
                    if name != self.name && known.iter().any(|known| known.job.name == name) {
                        operator.report_job(repo, &name, JobReport::Gone).await?;
                    }
                }
            }
            // The role `put` cannot list jobs. With this alias, an earlier release has sent the full name.
            Err(Error::Refused(_)) if self.name == hashed && !done.exists() => {
                operator.report_job(repo, &full, JobReport::Gone).await?;
                files::write(&done, "", false)?;
            }
            Err(Error::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Whether the cluster is known to apply retention to the job's repository.
    pub(crate) async fn has_retention(&self) -> bool {
        let Ok((client, repo)) = self.connect().await else { return false };
        settings::has_retention(&client, repo).await.unwrap_or(false)
    }

    /// Whether the cluster takes reports on this job. It refuses another client's, and too many.
    pub(crate) fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }

    /// Returns whether another run holds the lease. Fails only if the cluster cannot be reached.
    pub(crate) async fn acquire(&self) -> Result<bool, Exit> {
        self.connect().await?;
        let begin = JobReport::Begin { run: self.run, for_ms: LEASE_MS, promised_ms: self.promised_ms };
        let warn = |exit: &Exit| tracing::warn!(job = %self.name, error = %exit.message, "cannot acquire the job's lease");
        Ok(self.report(begin).await.inspect_err(warn).unwrap_or(false))
    }

    /// Runs `work`, and meanwhile renews the lease whenever there is a connection.
    pub(crate) async fn renew_during<T>(&self, work: impl Future<Output = T>) -> T {
        let renewed = async {
            loop {
                tokio::time::sleep(RENEW_INTERVAL).await;
                if self.connection().is_some() {
                    let _ = self.acquire().await;
                }
            }
        };
        tokio::select! {
            biased;
            done = work => done,
            () = renewed => unreachable!("the renewal loop never ends"),
        }
    }
}

/// Connects with a job's global flags, and tells the cluster about the job.
pub(crate) async fn send_report(global: &Global, job: &Job, report: JobReport) -> Result<(), Exit> {
    Lease::new(job, global).report(report).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_that_differ_in_client_or_host_have_different_jobs() {
        let name = |client, host: &str, job: &str| qualify(client, host, &job.parse().unwrap()).to_string();
        assert_eq!(
            [name("web", "web", "etc"), name("admin", "my pc", "etc")],
            ["web.etc", "admin.my-pc.etc"]
        );
        let long = |end: &str| name("admin", &"h".repeat(64), &format!("{}{end}", "j".repeat(100)));
        assert!(long("1") != long("2") && long("1").starts_with("admin.h"));
    }
}
