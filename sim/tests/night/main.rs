//! A fleet's night, in which a provider is lost. It is a program of its own, because it counts the heap.

mod heap;

use farshore_client::client::fleet::{Fleet, admission, reports};
use farshore_client::crypto::KdfParams;
use farshore_client::progress::Silent;
use farshore_client::{Client, CreateOptions, backup};
use farshore_core::catalogue::{JobReport, Role};
use farshore_core::host::task::Scope;
use farshore_core::id::RepoId;
use farshore_core::topology::Name;
use farshore_node::config::Timing;
use farshore_sim::agent::PASSPHRASE;
use farshore_sim::cluster::connect;
use farshore_sim::entropy::Rng;
use farshore_sim::site::Site;
use farshore_sim::tree::{self, SimSource};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Most that a leader may hold besides its disks, whatever the number of machines.
const LEADER_BYTES_MAX: isize = 32 << 20;

fn names(machine: usize) -> (Name, Name) {
    (format!("m{machine}").parse().unwrap(), format!("m{machine}.job").parse().unwrap())
}

async fn enrol(site: &Site, machines: usize) -> Vec<RepoId> {
    let client = site.agent.client();
    let operator = client.operator().unwrap();
    operator.grant(&"sim".parse().unwrap(), Role::Admin, None).await.unwrap();
    let one = async |machine| {
        let (name, job) = names(machine);
        let options = CreateOptions::default().kdf(KdfParams::CHEAPEST);
        let repo = client.create(name.as_str(), PASSPHRASE, options).await.unwrap().id();
        admission::admit(client, &name, repo, None).await.unwrap();
        operator.report_job(repo, &job, JobReport::Planned { promised_ms: None }).await.unwrap();
        repo
    };
    let mut repos = Vec::new();
    for first in (0..machines).step_by(50) {
        repos.extend(futures_util::future::join_all((first..machines.min(first + 50)).map(&one)).await);
    }
    repos
}

/// What an agent does. Returns whether the cluster was told of a good backup.
async fn run_job(client: Client, machine: usize, repo: RepoId) -> farshore_client::Result<bool> {
    let (name, job) = names(machine);
    let run = [1; 16];
    let files = tree::grow(&mut Rng::new(machine as u64, 1), 1, 0);
    let save = async {
        let repository = client.open_repository(name.as_str(), PASSPHRASE).await?;
        client
            .operator()?
            .report_job(repo, &job, JobReport::Begin { run, for_ms: 300_000, promised_ms: None })
            .await?;
        let options = backup::Options { paths: vec![b"/src".to_vec()], ..Default::default() };
        repository.backup(&options, Arc::new(SimSource::new(files)), Arc::new(Silent)).await
    };
    let report = match save.await {
        Ok(summary) => JobReport::Saved { run, snapshot: summary.snapshot.unwrap() },
        Err(error) => JobReport::Failed { run, code: error.exit_code() },
    };
    let is_saved = matches!(report, JobReport::Saved { .. });
    client.operator()?.report_job(repo, &job, report).await?;
    reports::report(&client, repo, &job, Default::default(), vec![0; 3 << 10]).await.map(|()| is_saved)
}

/// Kills the leader's machine, and returns it. What that frees was the memory of its process.
async fn kill_leader(site: &mut Site) -> usize {
    let leader = site.cluster.machine_of(site.until(|_| true).await.leader.unwrap()).unwrap();
    let before = heap::held();
    site.kill(&[leader]);
    sleep(Duration::from_millis(1)).await;
    let bytes = before - heap::held();
    println!("the leader held {} KiB", bytes >> 10);
    assert!((1..LEADER_BYTES_MAX).contains(&bytes), "{bytes} bytes");
    leader
}

/// A tenth starts at midnight, and the others one a second. The leader's provider is lost when a third have started.
async fn night(site: &mut Site, repos: &[RepoId]) -> Vec<bool> {
    let mut runs = Vec::new();
    for (machine, repo) in repos.iter().copied().enumerate() {
        let profile = site.cluster.profile(names(machine).0.as_str()).unwrap();
        let (_, _, seed, host) = site.cluster.client_host();
        let scope = Scope::named("client");
        let run = scope.spawn(seed, async move {
            let Ok(client) = connect(host, profile).await else { return false };
            run_job(client, machine, repo).await.unwrap_or(false)
        });
        runs.push(run);
        if machine == repos.len() / 3 {
            let neighbour = kill_leader(site).await ^ 1;
            site.kill(&[neighbour]);
        }
        if machine >= repos.len() / 10 {
            sleep(Duration::from_secs(1)).await;
        }
    }
    let mut saved = Vec::new();
    for run in runs {
        saved.push(run.await.unwrap());
    }
    saved
}

async fn all_succeed_or_are_reported(machines: usize) {
    let mut site = Site::new(2, Timing::default()).await;
    let repos = enrol(&site, machines).await;
    let saved = night(&mut site, &repos).await;
    let fleet = Fleet::load(site.agent.client()).await.unwrap();
    let findings = farshore_sdk::health::fleet::findings(&fleet, &Default::default());
    for (machine, is_saved) in saved.iter().enumerate() {
        let (name, job) = names(machine);
        let subject = farshore_sdk::health::Subject::job(job.as_str(), name.as_str());
        let has_backup =
            fleet.jobs.iter().any(|known| known.repo == repos[machine] && known.job.saved.is_some());
        assert!(
            has_backup || !is_saved && findings.iter().any(|found| found.subject == subject),
            "{subject}"
        );
    }
    let succeeded = saved.iter().filter(|is_saved| **is_saved).count();
    println!("{succeeded} of {machines} succeeded");
    assert!(fleet.machines.len() == machines && succeeded * 100 >= machines * 95, "{succeeded}");
    kill_leader(&mut site).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_hundred_machines_back_up_while_a_provider_is_lost() {
    all_succeed_or_are_reported(100).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes: .ci/long slow"]
async fn ci_long_two_thousand_machines_back_up_while_a_provider_is_lost() {
    all_succeed_or_are_reported(2_000).await;
}
