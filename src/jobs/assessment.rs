//! Joins the cluster's health and this machine's jobs into one answer, for `status` and the console.

use super::file::JobsFile;
use super::view::JobView;
use crate::args::Global;
use crate::context::{local_cluster, on_demand};
use crate::exit::Exit;
use crate::health::codes::{Code, Severity};
use crate::health::report::Report;
use crate::output::text::span;
use crate::up::local;
use farshore_client::Client;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::units::DAY_MS;
use schemars::JsonSchema;
use serde::Serialize;

/// Short runs that have not finished the maintenance for this long do not keep up with it.
const MAINTENANCE_LATE_MS: u64 = 7 * DAY_MS;

/// Something that needs attention.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Problem {
    /// Its health code; null if only this machine knows of it.
    #[serde(rename = "code")]
    code_name: Option<&'static str>,
    #[serde(skip)]
    pub code: Option<Code>,
    /// What is wrong.
    pub text: String,
    /// The next step; empty if that of an earlier problem covers it.
    pub next: String,
}

impl Problem {
    fn new(code: Option<Code>, (text, next): (String, String)) -> Self {
        Problem { code_name: code.map(|code| code.about().name), code, text, next }
    }
}

pub(crate) struct Assessment {
    pub report: Report,
    pub severity: Severity,
    pub verdict: String,
    pub problems: Vec<Problem>,
    pub own_jobs: Vec<JobView>,
    /// All jobs that the cluster has heard of, as far as this client may list them.
    pub known_jobs: Result<Vec<KnownJob>, Exit>,
}

impl Assessment {
    pub async fn load(client: &Client, global: &Global) -> Result<Self, Exit> {
        let report = local_cluster::report(client, global).await?;
        let known_jobs = match report.status().stale {
            true => Err(Exit::failure("jobs cannot be listed without a quorum")),
            false => known_jobs(client, global).await,
        };
        let file = JobsFile::read(None);
        let own_jobs = file.as_ref().map(|file| JobView::of_cluster(file, global)).unwrap_or_default();
        let (severity, verdict) = report.verdict();
        let mut all = Assessment { report, severity, verdict, problems: Vec::new(), own_jobs, known_jobs };
        all.problems = all.health_problems();
        let unreadable =
            file.err().map(|exit| (format!("no job can run: {}", exit.message), "correct that file".into()));
        let is_behind = unreadable.is_some() || all.own_jobs.iter().any(JobView::is_behind);
        let shared = if all.report.has_store_down() { Vec::new() } else { local::warnings(global) };
        let caveat = match all.severity {
            Severity::Ok if is_behind => {
                Some("Stored data is safe, but recent changes are not: a backup is late or failed.")
            }
            Severity::Ok if !shared.is_empty() => {
                Some("Your data survives the loss of any one store, but some stores can fail together.")
            }
            _ => None,
        };
        caveat.into_iter().for_each(|sentence| all.verdict = sentence.into());
        let command = all.report.machine().change_command("LABEL=NEW-PLACE");
        let shared = shared.into_iter().map(|text| {
            (text, format!("move one to a disk or bucket of its own, then give its new place{command}"))
        });
        let local: Vec<_> =
            all.job_problems().chain(unreadable).chain(late_maintenance(global)).chain(shared).collect();
        all.problems.extend(local.into_iter().map(|problem| Problem::new(None, problem)));
        all.severity = all.severity.max(if all.problems.is_empty() { Severity::Ok } else { Severity::Warn });
        Ok(all)
    }

    fn own(&self, repository: &str, name: &str) -> Option<&JobView> {
        self.own_jobs.iter().find(|own| own.repository == repository && own.name == name)
    }

    /// The jobs of other machines and other files.
    pub fn other_jobs(&self) -> Vec<KnownJob> {
        self.known_jobs
            .iter()
            .flatten()
            .filter(|known| self.own(&known.repo_name, known.job.name.as_str()).is_none())
            .cloned()
            .collect()
    }

    /// Without the failures that this machine's history describes better.
    fn health_problems(&self) -> Vec<Problem> {
        // The findings of failed jobs are in the order of these.
        let mut last_runs =
            self.report.failed_jobs().iter().map(|job| self.own(&job.repo, &job.job)?.last_run.as_ref());
        let mut problems = self.report.problems();
        problems.retain(|found| {
            found.code != Code::JobFailed || !last_runs.next().flatten().is_some_and(|run| run.has_failed())
        });
        problems.into_iter().map(|found| Problem::new(Some(found.code), (found.text, found.next))).collect()
    }

    fn job_problems(&self) -> impl Iterator<Item = (String, String)> {
        let drills =
            self.other_jobs().into_iter().filter(|known| known.job.drill.is_some_and(|drill| !drill.passed));
        let drills = drills.map(|known| {
            (
                format!("the drill of job {} failed or could not run", known.job.name),
                "see its runs on its machine: farshore schedule history".into(),
            )
        });
        self.own_jobs.iter().flat_map(JobView::problems).chain(drills)
    }
}

/// A client may have the right to list only the jobs of its repository.
async fn known_jobs(client: &Client, global: &Global) -> Result<Vec<KnownJob>, Exit> {
    match (client.operator()?.jobs(None).await, &global.repo) {
        (Err(_), Some(name)) => {
            Ok(client.operator()?.jobs(Some(client.find_repository(name).await?.id())).await?)
        }
        (all, _) => Ok(all?),
    }
}

fn late_maintenance(global: &Global) -> Option<(String, String)> {
    let age = SystemClock.now_ms().saturating_sub(on_demand::maintained_ms(&local_cluster::up(global)?)?);
    (age > MAINTENANCE_LATE_MS)
        .then(|| (format!("maintenance has not finished for {}", span(age)), "farshore maintain".into()))
}
