//! A scripted cluster on virtual time, as `farshore setup` makes it. Each command of a [`Home`] starts the
//! nodes, and returns once they have done their maintenance and stopped. Nodes that keep running on
//! machines of their own are a [`Site`](crate::site::Site). The stories of both are in the `*_test` files.

mod absences;
mod bucket;
mod line;
mod process;
mod refusals;

#[cfg(test)]
mod away_test;
#[cfg(test)]
mod exports_test;
#[cfg(test)]
mod growth_test;
#[cfg(test)]
mod guests_test;
#[cfg(test)]
mod line_test;
#[cfg(test)]
mod outages_test;
#[cfg(test)]
mod pace_test;
#[cfg(test)]
mod patches_test;
#[cfg(test)]
mod read_back_test;
#[cfg(test)]
mod refusals_test;
#[cfg(test)]
mod repair_test;
#[cfg(test)]
mod short_runs_test;
#[cfg(test)]
mod status_test;
#[cfg(test)]
mod sweep_test;
#[cfg(test)]
mod years_test;

use crate::agent::{Agent, PASSPHRASE, Promise};
use crate::clock::now_secs;
use crate::cluster::{Cluster, Settings, Violation, is_shard};
use crate::disk::DiskImage;
use crate::entropy::Rng;
use crate::plan::{Layout, repository_name};
use crate::stores_alone;
use crate::tree::{self, Tree};
use crate::world::World;
use bucket::{Refusal, SimBucket};
use farshore_client::api::ClusterStatus;
use farshore_client::crypto::KdfParams;
use farshore_client::removal::{self, Removal};
use farshore_client::{Error, Repository};
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::host::Disk;
use farshore_core::host::task::set_strict;
use farshore_core::id::SnapshotId;
use farshore_core::limits::BUCKET_CONNECTIONS;
use farshore_core::policy::widest_default;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader};
use farshore_core::transfer::{Direction, Scheduler};
use farshore_node::cohort::default_settings;
use farshore_node::config::parse_timing;
use futures_util::FutureExt;
use line::Line;
use process::SimNode;
use std::cell::{Cell, RefCell};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const NODES_PER_STORE: usize = 2;
/// Up to this many stores each have their own provider.
const STORES_MAX: usize = 16;
/// A command that takes longer hangs.
const COMMAND_MAX: Duration = Duration::from_secs(1_800);
/// No shard of a tree is this large.
const DATA_SHARD_BYTES_MIN: usize = 100_000;

/// Runs the story that the seed draws.
pub(crate) async fn run(world: &World) -> Result<(), Violation> {
    // The supervisor belongs to no node's scope.
    set_strict(false);
    let story = if world.seed() % 3 == 2 {
        refusals::run(world).boxed_local()
    } else {
        absences::run(world).boxed_local()
    };
    AssertUnwindSafe(story).catch_unwind().await.unwrap_or_else(|panic| {
        Err(format!(
            "live: a command has failed: {}",
            panic.downcast_ref::<String>().map_or("", String::as_str)
        ))
    })
}

/// One machine with its stores, which are numbered from 0, and the files that it backs up. A command
/// that fails panics.
struct Home {
    cluster: RefCell<Cluster>,
    /// Without it the stores are directories.
    line: Option<Arc<Line>>,
    /// One for each node.
    buckets: RefCell<Vec<SimBucket>>,
    files: RefCell<Tree>,
    rng: RefCell<Rng>,
    is_running: Cell<bool>,
    /// Aborts the running nodes, which the supervisor then starts again.
    kill: Arc<Notify>,
    /// How long the cluster waits for another command.
    linger: Duration,
    /// The `away` option of every store.
    away: Option<Duration>,
    /// The saved limit of both directions, in bytes a second.
    limit: Option<u64>,
}

/// A backup that has succeeded.
struct Saved {
    snapshot: Arc<Promise>,
    /// Unless it is 0, the command exits with 14.
    degraded_packs: u32,
}

impl Saved {
    /// Its id, and those of the departures, which would keep its deleted files.
    async fn with_departures(&self, agent: &Agent) -> Vec<SnapshotId> {
        let departures = agent.client().departures(agent.repository(0).id()).await.unwrap();
        departures.iter().map(|one| one.id).chain([self.snapshot.id.parse().unwrap()]).collect()
    }
}

impl Home {
    async fn with_directories(stores: usize) -> Self {
        Home::set_up(World::new(1, None), stores, None).await
    }

    async fn with_buckets(stores: usize, line: &Arc<Line>) -> Self {
        Home::set_up(World::new(1, None), stores, Some(line.clone())).await
    }

    async fn set_up(world: World, stores: usize, line: Option<Arc<Line>>) -> Self {
        let home = Home::before_first_start(world, stores, line);
        home.keep_running(home.create_repository()).await.unwrap();
        home.cluster.borrow_mut().machines[0].config.bootstrap = None;
        home
    }

    fn before_first_start(world: World, stores: usize, line: Option<Arc<Line>>) -> Self {
        let mut rng = Rng::new(world.seed(), 1);
        let timing = parse_timing(&default_settings(line.is_some(), line.is_some()).to_string()).unwrap();
        let files = tree::grow(&mut rng, 0, now_secs(&world));
        let layout = Layout { regions: vec![NODES_PER_STORE; stores], providers: (0..STORES_MAX).collect() };
        let settings = Settings { timing, ..Settings::default() };
        let cluster =
            Cluster::with_addresses(world, &layout, settings, |label| format!("home:{label}")).unwrap();
        cluster.hub.set_latency(20, 60);
        Home {
            cluster: cluster.into(),
            line,
            buckets: RefCell::default(),
            files: files.into(),
            rng: rng.into(),
            is_running: false.into(),
            kill: Arc::default(),
            linger: Duration::ZERO,
            away: None,
            limit: None,
        }
    }

    async fn create_repository(&self) {
        let agent = self.connect(0).await;
        let client = agent.client();
        let name = repository_name(0);
        let policy = widest_default(&client.topology().await.unwrap().nodes);
        let repository =
            client.create_repository(&name, policy, PASSPHRASE, KdfParams::CHEAPEST).await.unwrap();
        client.operator().unwrap().use_default_policy(repository.id()).await.unwrap();
    }

    /// Starts a client process, which opens this many repositories.
    async fn connect(&self, repositories: usize) -> Agent {
        let agent = Agent::begin(&mut self.cluster.borrow_mut(), "home", async move |client| {
            let mut opened = Vec::new();
            for name in (0..repositories).map(repository_name) {
                opened.push(client.open_repository(&name, PASSPHRASE).await.map_err(|why| why.to_string())?);
            }
            Ok(opened)
        });
        agent.unwrap().await.unwrap()
    }

    /// Keeps the cluster running during `work`, so that its commands share one start. The error says why
    /// it did not start.
    async fn keep_running<T>(&self, work: impl Future<Output = T>) -> Result<T, String> {
        if self.is_running.replace(true) {
            return Ok(work.await);
        }
        let (nodes, operator) = {
            let cluster = &mut *self.cluster.borrow_mut();
            let scheduler = self.new_scheduler();
            let queue = |at: usize| scheduler.queue(&(at / NODES_PER_STORE).to_string(), BUCKET_CONNECTIONS);
            let nodes = Vec::from_iter(cluster.in_service()).into_iter().map(|at| {
                SimNode::of(
                    cluster,
                    at,
                    self.bucket(at).map(|bucket| (bucket, queue(at))),
                    self.away,
                    self.kill.clone(),
                )
            });
            (nodes.collect(), (cluster.client_host().3, cluster.profile("sim")?))
        };
        let done = timeout(COMMAND_MAX, Box::pin(process::run(nodes, operator, self.linger, work))).await;
        self.is_running.set(false);
        done.expect("the cluster stops")
    }

    fn new_scheduler(&self) -> Arc<Scheduler> {
        let scheduler = Arc::<Scheduler>::default();
        let limit = self.limit;
        scheduler.outlast_outages();
        for direction in [Direction::Up, Direction::Down] {
            scheduler.set_limit(direction, Box::new(move || limit));
        }
        scheduler
    }

    /// Runs any command. Its process ends when it returns.
    async fn command<T>(&self, command: impl AsyncFnOnce(&Agent) -> T) -> T {
        let work = async {
            let agent = self.connect(1).await;
            let done = command(&agent).await;
            agent.die(&self.cluster.borrow().hub, false);
            done
        };
        self.keep_running(Box::pin(work)).await.unwrap()
    }

    /// Fills a file with random bytes.
    fn write(&self, name: &str, len: usize) {
        let now = now_secs(&self.cluster.borrow().world);
        tree::write_random(&mut self.files.borrow_mut(), name, len, &mut self.rng.borrow_mut(), now);
    }

    async fn back_up(&self) -> Saved {
        let files = self.files.borrow().clone();
        let (snapshot, degraded_packs) =
            self.command(async |agent| agent.begin_back_up(&files).ended().await.unwrap()).await;
        Saved { snapshot: snapshot.into(), degraded_packs }
    }

    /// Like [`Home::back_up`], if the snapshot may need an absent store. Also returns the error that says so.
    async fn save(&self) -> (Saved, Option<String>) {
        let tree = self.files.borrow().clone();
        self.command(async |agent| {
            let before = agent.begin_list(0).await.unwrap();
            match agent.begin_back_up(&tree).ended().await {
                Ok((snapshot, degraded_packs)) => (Saved { snapshot: snapshot.into(), degraded_packs }, None),
                Err(why) => {
                    let why = format!("{why:?}");
                    let id = agent
                        .begin_list(0)
                        .await
                        .unwrap()
                        .into_iter()
                        .find(|id| !before.contains(id))
                        .expect(&why);
                    (
                        Saved { snapshot: Promise { repository: 0, id, tree }.into(), degraded_packs: 1 },
                        Some(why),
                    )
                }
            }
        })
        .await
    }

    async fn retain(&self, policy: &str) {
        self.command(async |agent| agent.repository(0).set_retention(Some(policy.into())).await.unwrap())
            .await;
    }

    /// Restores a snapshot, and compares it with the files of its time.
    async fn restore(&self, saved: &Saved) {
        self.command(async |agent| agent.verify(&saved.snapshot).await.unwrap()).await;
    }

    /// Like [`Home::restore`], from these stores and without the cluster.
    async fn restore_from(&self, stores: &[usize], saved: &Saved) -> anyhow::Result<()> {
        stores_alone::compare(&self.open_stores(stores).await?, &saved.snapshot).await
    }

    async fn open_stores(&self, stores: &[usize]) -> anyhow::Result<Repository> {
        let mut images = Vec::new();
        for node in stores.iter().flat_map(|store| nodes_of(*store)) {
            images.push(self.shards(node).await);
        }
        let host = self.cluster.borrow_mut().client_host().3;
        stores_alone::open(host, images, 0).await
    }

    async fn forget(&self, saved: &Saved) {
        self.command(async |agent| {
            agent.repository(0).forget(&saved.with_departures(agent).await, false).await.unwrap()
        })
        .await;
    }

    async fn status(&self) -> ClusterStatus {
        self.command(async |agent| agent.client().status().await.unwrap()).await
    }

    /// Lets time pass with no command.
    fn pass_days(&self, days: u64) {
        assert!(!self.is_running.get(), "while the cluster runs, time passes by `sleep`");
        self.cluster.borrow().world.sleep_through(days * 86_400_000);
    }

    /// Backs up once a day, and returns the last backup.
    async fn nights(&self, count: u32) -> Saved {
        for _ in 1..count {
            self.pass_days(1);
            self.back_up().await;
        }
        self.pass_days(1);
        self.back_up().await
    }

    /// Unmounts a directory, or makes a bucket unreachable.
    fn unplug(&self, store: usize) {
        nodes_of(store).for_each(|node| match self.bucket(node) {
            Some(bucket) => bucket.set_away(true),
            None => self.cluster.borrow().machines[node].disk.detach(false),
        });
    }

    fn plug_in(&self, store: usize) {
        nodes_of(store).for_each(|node| match self.bucket(node) {
            Some(bucket) => bucket.set_away(false),
            None => self.cluster.borrow().machines[node].disk.attach(),
        });
    }

    fn set_refusal(&self, store: usize, refusal: Option<Refusal>) {
        nodes_of(store).for_each(|node| self.bucket(node).unwrap().set_refusal(refusal));
    }

    /// Plugs in these stores, and unplugs the others.
    fn plug_only(&self, present: &[usize]) {
        let stores = self.cluster.borrow().machines.len() / NODES_PER_STORE;
        (0..stores).for_each(
            |store| if present.contains(&store) { self.plug_in(store) } else { self.unplug(store) },
        );
    }

    /// Adds a store for the next start, and returns its number.
    fn add_store(&self) -> usize {
        let mut cluster = self.cluster.borrow_mut();
        let store = cluster.machines.len() / NODES_PER_STORE;
        nodes_of(store).for_each(|_| _ = cluster.add(store).unwrap());
        store
    }

    /// Does what `setup --remove` does.
    async fn remove_store(&self, store: usize) {
        let ids = Vec::from_iter(nodes_of(store).map(|node| self.cluster.borrow().machines[node].id));
        self.command(async |agent| {
            loop {
                match removal::step(agent.client(), &ids, false).await {
                    Ok(Removal::Done) => return,
                    Err(Error::Policy(why)) => panic!("the store stays: {why}"),
                    _ => sleep(Duration::from_secs(1)).await,
                }
            }
        })
        .await;
        nodes_of(store).for_each(|node| self.cluster.borrow_mut().decommission(node));
    }

    fn bucket(&self, node: usize) -> Option<SimBucket> {
        let line = self.line.as_ref()?;
        let mut buckets = self.buckets.borrow_mut();
        let len = buckets.len().max(node + 1);
        buckets.resize_with(len, || SimBucket::behind(line.clone()));
        Some(buckets[node].clone())
    }

    /// The files of a node's part of its store.
    fn disk(&self, node: usize) -> Box<dyn Disk> {
        match self.bucket(node) {
            Some(bucket) => Box::new(bucket.direct()),
            None => Box::new(self.cluster.borrow().machines[node].disk.clone()),
        }
    }

    async fn shards(&self, node: usize) -> DiskImage {
        if self.line.is_none() {
            return self.cluster.borrow().machines[node].disk.image(is_shard);
        }
        let disk = self.disk(node);
        let mut image = DiskImage::default();
        for dir in disk.list("shards").await.unwrap().iter().filter_map(|name| name.strip_suffix('/')) {
            let names = disk.list(&format!("shards/{dir}")).await.unwrap().into_iter();
            for name in names.map(|name| format!("shards/{dir}/{name}")).filter(|name| is_shard(name)) {
                image.0.insert(name.clone(), disk.read(&name, 0, 1 << 30).await.unwrap());
            }
        }
        image
    }

    /// The names and the bytes of a node's large shards.
    async fn data_shards(&self, node: usize) -> Vec<(String, bytes::Bytes)> {
        self.shards(node)
            .await
            .0
            .into_iter()
            .filter(|(_, bytes)| bytes.len() > DATA_SHARD_BYTES_MIN && !is_export(bytes))
            .collect()
    }
}

fn is_export(shard: &[u8]) -> bool {
    ShardHeader::decode(&shard[..SHARD_HEADER_BYTES]).is_ok_and(|header| header.repo == EXPORT_REPO)
}

fn nodes_of(store: usize) -> std::ops::Range<usize> {
    store * NODES_PER_STORE..(store + 1) * NODES_PER_STORE
}

fn office_line() -> Arc<Line> {
    Line::new(50, Duration::from_millis(30)).into()
}

async fn with_data(home: Home) -> (Home, Saved) {
    home.write("large", 600_000);
    let saved = home.back_up().await;
    assert_eq!(saved.degraded_packs, 0);
    (home, saved)
}
