//! Polls a cluster for problems with its health and its jobs.

use super::state::State;
use crate::args::Global;
use crate::exit::{self, Exit};
use crate::input::profile::connect;
use farshore_client::Client;
use farshore_client::client::fleet::Fleet;
use farshore_sdk::health::plain::in_plain_words;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::{Code, Finding, Subject, fleet};
use farshore_sdk::local_cluster;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Bounds of the time limit for a call, which is a quarter of the hold time.
const TIMEOUT_MIN: Duration = Duration::from_secs(7);
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// The cluster to poll.
pub struct Cluster {
    /// Names the profile, which is read again after an error.
    global: Global,
    client: Option<Client>,
}

/// The jobs to report from the catalogue.
#[derive(Clone)]
pub enum Jobs {
    /// All jobs, with the results of their backups and drills.
    All,
    /// Only the missed promises of these jobs, by repository. Their agent knows the results.
    Own(BTreeMap<String, BTreeSet<String>>),
}

/// The result of one poll.
pub(crate) struct View {
    pub(super) report: Result<Report, Exit>,
    /// `None` if the jobs could not be listed.
    pub(super) jobs: Option<Fleet>,
    pub(super) scope: Jobs,
}

impl Jobs {
    fn covers(&self, finding: &Finding) -> bool {
        match (self, &finding.subject) {
            (Jobs::All, _) => finding.is_of_job(),
            (Jobs::Own(repos), Subject::Job { name, repo }) => {
                finding.code == Code::RpoMissed && repos.get(repo).is_some_and(|names| names.contains(name))
            }
            _ => false,
        }
    }
}

impl Cluster {
    /// The cluster whose profile these flags name.
    pub fn of_profile(global: Global) -> Self {
        Cluster { global: Global { quiet: true, ..global }, client: None }
    }

    pub(super) async fn view(&mut self, jobs: &Jobs, hold: Duration) -> View {
        let limit = (hold / 4).clamp(TIMEOUT_MIN, TIMEOUT_MAX);
        let report = within(limit, async {
            local_cluster::report(&self.client().await?, self.global.profile()).await.map(in_plain_words)
        })
        .await;
        let mut view = View { report, jobs: None, scope: jobs.clone() };
        match &view.report {
            Err(_) => self.client = None,
            Ok(report) if !report.status().stale => {
                let listed = within(limit, async { list(&self.client().await?, jobs).await }).await;
                let warn = |exit: &Exit| tracing::warn!(error = %exit.message, "cannot check the jobs");
                view.jobs = listed.inspect_err(warn).ok();
            }
            _ => {}
        }
        view
    }

    async fn client(&mut self) -> Result<Client, Exit> {
        match &self.client {
            Some(client) => Ok(client.clone()),
            None => Ok(self.client.insert(connect(&self.global).await?).clone()),
        }
    }
}

pub(super) async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Exit>>,
) -> Result<T, Exit> {
    let late = |_| Exit::failure(format!("no answer within {} s", limit.as_secs()));
    tokio::time::timeout(limit, call).await.map_err(late)?
}

async fn list(client: &Client, jobs: &Jobs) -> Result<Fleet, Exit> {
    let Jobs::Own(repos) = jobs else { return Ok(Fleet::load(client).await?) };
    let mut own = Vec::new();
    // An agent may have no right to list the jobs of the whole cluster.
    for (repo, names) in repos {
        let repo = match client.find_repository(repo).await {
            Ok(repo) => repo.id(),
            // Its backups fail and say so. The other repositories must still be checked.
            Err(error) if error.exit_code() != exit::UNAVAILABLE => continue,
            Err(error) => return Err(error.into()),
        };
        let all = client.operator()?.jobs(Some(repo)).await?;
        own.extend(all.into_iter().filter(|known| names.contains(known.job.name.as_str())));
    }
    Ok(Fleet::of_jobs(own))
}

impl View {
    /// Updates the state. A problem that could not be checked stays as it was.
    pub(crate) fn record(&self, state: &mut State, now: u64) {
        let report = match &self.report {
            Ok(report) => report,
            Err(exit) => {
                let text = format!("cannot get the cluster's status: {}", exit.message);
                return state.observe(
                    [Finding::new(Code::ClusterUnreachable, text, "farshore doctor")],
                    |_| false,
                    now,
                );
            }
        };
        // Without a leader, the status omits most problems.
        let is_checked = |old: &Finding| {
            !report.status().stale && !old.is_of_job() && !matches!(old.subject, Subject::Local(_))
        };
        let found = report.problems().into_iter().filter(|found| !found.is_of_job());
        state.observe(found, |old| old.code == Code::ClusterUnreachable || is_checked(old), now);
        let Some(known) = &self.jobs else { return };
        let found = fleet::findings(known, report.machine()).into_iter();
        state.observe(found.filter(|found| self.scope.covers(found)), |old| self.scope.covers(old), now);
        let newest = known.jobs.iter().filter_map(|known| Some(known.job.saved?.at_ms)).max();
        if let (Some(saved_ms), Jobs::All) = (newest, &self.scope) {
            state.observe_good_backup(saved_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::Next;
    use super::super::target::Target;
    use super::*;
    use farshore_client::api::ClusterStatus;
    use farshore_client::transport::jobs::KnownJob;
    use farshore_core::catalogue::{JobDrill, JobFailed, JobRecord, JobSaved};
    use farshore_core::id::{RepoId, SnapshotId};
    use farshore_sdk::health::report::{report, sample};

    /// Records each view and returns the changes that it causes, or `ping` for a mere good backup.
    fn changes<const N: usize>(views: [View; N]) -> [String; N] {
        let target: Target = "healthchecks=http://127.0.0.1/t".parse().unwrap();
        let mut state = State::default();
        let mut now = 0;
        state.resume(std::slice::from_ref(&target), Duration::ZERO);
        views.map(|view| {
            now += 86_400_000;
            view.record(&mut state, now);
            let Next::Send(message) = state.next(&target, now) else { return String::new() };
            state.delivered(&target, &message, now);
            let all =
                message.entries.iter().map(|entry| format!("{:?} {}", entry.phase, entry.problem.key()));
            let changed: Vec<String> = all.filter(|line| !line.starts_with("Open")).collect();
            if changed.is_empty() { "ping".into() } else { changed.join(", ") }
        })
    }

    fn view(status: ClusterStatus, jobs: Option<Vec<KnownJob>>) -> View {
        View { report: Ok(report(status)), jobs: jobs.map(Fleet::of_jobs), scope: Jobs::All }
    }

    #[test]
    fn every_code_that_a_machine_reports_is_sent() {
        for code in Code::ALL.into_iter().filter(|code| fleet::route(*code) == Some(fleet::Route::Reported)) {
            let reported = View { jobs: Some(crate::testing::reporting(code)), ..view(sample(), None) };
            let [_, changed] = changes([view(sample(), None), reported]);
            assert_eq!(changed, format!("New {} job web.etc of repository web", code.name()));
        }
    }

    #[test]
    fn what_cannot_be_checked_does_not_end() {
        let mut worse = sample();
        worse.nodes[0].slow = true;
        let [first, again, second_node, silent, stale] = changes([
            view(sample(), None),
            view(ClusterStatus { under_target: 5, ..sample() }, None),
            view(worse, None),
            View { report: Err(Exit::failure("refused")), jobs: None, scope: Jobs::All },
            view(ClusterStatus { stale: true, nodes: vec![], ..sample() }, None),
        ]);
        assert!(first.contains("New NODE_DOWN node n2") && !first.contains("RPO_MISSED"), "{first}");
        assert_eq!([again, second_node, silent], ["", "New NODE_SLOW node n1", "New CLUSTER_UNREACHABLE "]);
        assert_eq!(stale, "New NO_QUORUM , Resolved CLUSTER_UNREACHABLE ");
    }

    #[test]
    fn jobs_are_reported_from_the_catalogue() {
        let new = JobRecord::new("home".parse().unwrap(), 0);
        let failed = Some(JobFailed { at_ms: 1, code: 3 });
        let bad = JobRecord {
            failed,
            drill: Some(JobDrill { at_ms: 1, passed: false, took_ms: 1 }),
            ..new.clone()
        };
        let good = |at_ms| JobRecord {
            saved: Some(JobSaved { at_ms, snapshot: SnapshotId([1; 32]) }),
            ..new.clone()
        };
        let with = |job, late_ms| {
            view(
                sample(),
                Some(vec![KnownJob { repo: RepoId([1; 16]), repo_name: "r".into(), job, late_ms }]),
            )
        };
        let [_, bad, unknown, good, same, next] = changes([
            with(new.clone(), 0),
            with(bad, 1),
            view(sample(), None),
            with(good(2), 0),
            with(good(2), 0),
            with(good(3), 0),
        ]);
        let all = |phase| {
            let line = |code| format!("{phase} {code} job home of repository r");
            ["DRILL_FAILED", "JOB_FAILED", "RPO_MISSED"].map(line).join(", ")
        };
        assert_eq!([bad, good], [all("New"), all("Resolved")]);
        assert_eq!([unknown, same, next], ["", "", "ping"]);
    }
}
