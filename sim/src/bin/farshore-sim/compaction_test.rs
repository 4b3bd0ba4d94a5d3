//! Compaction grows with the cluster, and shares the budgets of repair. These stories are here because
//! only this program can seed all randomness.

use crate::shim;
use crate::single::in_new_thread;
use farshore_client::client::purge::forget_and_purge;
use farshore_client::crypto::KdfParams;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::id::SnapshotId;
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::Policy;
use farshore_core::topology::NodeState;
use farshore_node::config::Timing;
use farshore_sdk::health::report::load_report;
use farshore_sim::agent::{Agent, PASSPHRASE, Promise};
use farshore_sim::cluster::{Cluster, packs_of};
use farshore_sim::entropy::Rng;
use farshore_sim::site::Site;
use farshore_sim::tree::{self, Tree};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A cluster in which half of the files of each repository are about to become garbage.
struct Aged {
    site: Site,
    agent: Agent,
    old: Vec<SnapshotId>,
    kept: Vec<Arc<Promise>>,
}

impl Aged {
    async fn new(nodes_per_region: usize, repositories: usize, files: usize, file_bytes: usize) -> Self {
        let timing = Timing { collect_every: Duration::from_secs(2), ..Timing::default() };
        let mut site = Site::with_capacities(&vec![2 << 30; nodes_per_region], timing).await;
        site.cluster.machines.iter().for_each(|machine| machine.disk.set_capacity(4 << 30));
        let agent = Agent::begin(&mut site.cluster, "sim", async move |client| {
            let mut made = Vec::new();
            for name in (0..repositories).map(|number| format!("aged{number}")) {
                made.push(
                    client
                        .create_repository(&name, Policy::default(), PASSPHRASE, KdfParams::CHEAPEST)
                        .await
                        .unwrap(),
                );
            }
            Ok(made)
        });
        let mut aged = Aged { agent: agent.unwrap().await.unwrap(), site, old: Vec::new(), kept: Vec::new() };
        let mut rng = Rng::new(1, 2);
        for number in 0..repositories {
            let mut tree = tree::grow(&mut rng, 0, 0);
            (0..files).for_each(|file| {
                tree::write_random(&mut tree, &format!("{file:05}"), file_bytes, &mut rng, 0)
            });
            aged.old.push(aged.back_up(number, &tree).await.id.parse().unwrap());
            tree.retain(|name, _| !name.last().is_some_and(|last| b"13579".contains(last)));
            aged.kept.push(aged.back_up(number, &tree).await.into());
        }
        aged
    }

    async fn back_up(&self, number: usize, tree: &Tree) -> Promise {
        self.agent.begin_backup(number, tree, SnapshotKind::Incremental).ended().await.unwrap().0
    }

    async fn forget(&self) {
        let forget = async |(number, id): (usize, &SnapshotId)| {
            let repository = self.agent.repository(number);
            let departures = self.agent.client().departures(repository.id()).await.unwrap();
            let ids = Vec::from_iter(departures.iter().map(|one| one.id).chain([*id]));
            forget_and_purge(&repository, &ids, false).await.unwrap()
        };
        futures_util::future::join_all(self.old.iter().enumerate().map(forget)).await;
    }

    fn sparse_packs(&self) -> usize {
        let view = self.site.cluster.furthest().unwrap();
        let uses = |repo| {
            view.pack_uses(&view.repo_use(repo).unwrap(), Default::default(), PAGE_ROWS_MAX).unwrap().rows
        };
        let all = (0..self.old.len()).flat_map(|number| uses(self.agent.repository(number).id()));
        all.filter(|pack| pack.live > 0 && pack.live * 100 < pack.chunks * 60).count()
    }

    async fn until_compacted(&self) {
        let began = Instant::now();
        while self.sparse_packs() > 0 {
            assert!(began.elapsed().as_secs() < 3_600);
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// The bytes that each machine has sent to the others and got from them.
    fn traffic(&self) -> Vec<u64> {
        let machines = &self.site.cluster.machines;
        let mut links = self.site.cluster.hub.link_bytes();
        links.retain(|(from, to), _| *from.max(to) <= machines.len() as u64);
        let of = |label| {
            links.iter().filter(|((from, to), _)| [*from, *to].contains(&label)).map(|(_, bytes)| bytes).sum()
        };
        machines.iter().map(|machine| of(machine.label)).collect()
    }

    /// The seconds of the compaction, and the leader's traffic as a multiple of the mean. Each node's
    /// line carries `rate` bytes a millisecond.
    async fn compact(self, rate: u64, is_requested: bool) -> (f64, f64) {
        let Cluster { machines, hub, .. } = &self.site.cluster;
        machines.iter().for_each(|machine| hub.set_interface_speed(machine.label, rate));
        let leader = self.site.cluster.machine_of(self.site.settle().await.leader.unwrap()).unwrap();
        self.forget().await;
        let before = self.traffic();
        let began = Instant::now();
        let prune = async {
            while is_requested && self.sparse_packs() > 0 {
                self.agent.repository(0).prune(false).await.unwrap();
            }
        };
        let timed = async {
            self.until_compacted().await;
            (began.elapsed().as_secs_f64(), self.traffic())
        };
        let ((seconds, after), ()) = tokio::join!(timed, prune);
        let moved = Vec::from_iter(after.iter().zip(before).map(|(after, before)| (after - before) as f64));
        for snapshot in &self.kept {
            self.agent.verify(snapshot).await.unwrap();
        }
        (seconds, moved[leader] * moved.len() as f64 / moved.iter().sum::<f64>())
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn many_repositories_are_compacted_without_burdening_the_leader() {
    let (_, share) = Aged::new(2, 16, 4, 1_500_000).await.compact(1_250, false).await;
    assert!(share <= 2.0, "{share}");
}

#[test]
#[ignore = "takes minutes"]
fn ci_long_compaction_on_6_and_on_24_nodes() {
    let seed = std::env::var("FARSHORE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let results = [2, 8].map(|nodes_per_region| {
        let run = move || {
            shim::activate(seed);
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
            let story =
                async { Aged::new(nodes_per_region, 1, 1_360, 1_500_000).await.compact(12_500, true).await };
            runtime.unwrap().block_on(Box::pin(story))
        };
        in_new_thread(run)
    });
    println!("seconds and the leader's share, on 6 and on 24 nodes: {results:?}");
    // The ideal is a quarter. These are only four packs for each worker, so the last ones leave most nodes idle.
    assert!(results[1].0 <= 0.4 * results[0].0, "{results:?}");
    assert!(results.iter().all(|(_, share)| *share <= 2.0), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn compaction_waits_for_a_budget_and_is_counted() {
    let aged = Aged::new(1, 1, 4, 1_500_000).await;
    aged.site.limit_links(Some(100_000)).await;
    aged.forget().await;
    sleep(Duration::from_secs(30)).await;
    let report = load_report(aged.agent.client()).await.unwrap();
    assert!(aged.sparse_packs() > 0 && report.cluster_facts().unwrap().held_compaction.is_some());

    let before: u64 = aged.traffic().iter().sum();
    aged.site.limit_links(Some(100_000_000)).await;
    aged.until_compacted().await;
    let report = load_report(aged.agent.client()).await.unwrap();
    assert_eq!(report.cluster_facts().unwrap().held_compaction, None);
    let sent = (aged.traffic().iter().sum::<u64>() - before) / 2;
    let counted: u64 = aged.site.settle().await.repair.links.iter().map(|(.., bytes)| bytes).sum();
    assert!(counted > 3_000_000 && (counted..counted + counted / 10).contains(&sent), "{counted} of {sent}");
}

#[tokio::test(start_paused = true)]
async fn only_a_pack_without_redundancy_is_repaired_beyond_a_budget() {
    let mut site = Site::new(2, Timing { grace: Duration::from_secs(15), ..Timing::default() }).await;
    site.back_up(1_000_000).await;
    site.limit_links(Some(1)).await;
    let fewest_shards = |site: &Site| {
        let view = site.cluster.furthest().unwrap();
        let counts = |id| view.node(id).unwrap().unwrap().state.counts();
        let held = |pack: &farshore_core::catalogue::PackRecord| {
            pack.stripe.shards.iter().filter(|shard| shard.node.is_some_and(counts)).count()
        };
        packs_of(&view).unwrap().iter().map(held).min().unwrap()
    };
    for lost in [1, 3] {
        site.kill(&[lost]);
        site.until_state(lost, NodeState::Lost).await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(fewest_shards(&site), 5, "without node {lost}");
    }
}
