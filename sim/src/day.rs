//! The scripted `day` scenario: a fixed sequence of disasters. Every acknowledged snapshot must
//! restore bit for bit at every stage. At the end all shards must be placed and intact, and all
//! replicas must agree. Each stage loses only what the policy tolerates, and starts at full
//! redundancy.

use crate::agent::{Agent, Promise};
use crate::clock::now_secs;
use crate::cluster::{Cluster, Settings, Violation};
use crate::entropy::Rng;
use crate::event;
use crate::plan::Layout;
use crate::tree::{self, Tree};
use crate::world::World;
use farshore_client::api::ClusterStatus;
use farshore_core::host::KvRole;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REGIONS: usize = 3;
const PER_REGION: usize = 2;
/// One voter per region.
const VOTERS: usize = REGIONS;
/// Entries in the tree that is backed up.
const ENTRIES: u64 = 40;
/// Timeout for a healthy cluster to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for full redundancy after a fault. It covers failure detection and the rebuild of a few
/// packs.
const HEAL_TIMEOUT: Duration = Duration::from_secs(600);
/// Longest outage of a region. It exceeds the grace period, so that some nodes are declared lost.
const OUTAGE_MS_MAX: u64 = 90_000;

/// The state of the scenario, including the snapshots acknowledged so far.
pub struct Day {
    world: World,
    rng: Rng,
    cluster: Cluster,
    agent: Agent,
    tree: Tree,
    promises: Vec<Arc<Promise>>,
}

/// Runs the scenario from bootstrap to the last check.
pub async fn day(world: &World) -> Result<(), Violation> {
    let mut day = Day::bootstrap(world).await?;
    day.back_up_twice().await?;
    day.fail_one_node().await?;
    day.kill_client().await?;
    day.skew_clocks();
    day.lose_region().await?;
    day.corrupt_shard().await?;
    day.corrupt_replica().await?;
    day.cut_all_power().await?;
    day.check_final_state().await
}

/// How a region is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Loss {
    Power,
    Killed,
    CutOff,
    /// It receives but cannot send.
    Mute,
    /// It sends but cannot receive.
    Deaf,
}

/// How a single node fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NodeFailure {
    Power,
    Killed,
    FullDisk,
}

impl Day {
    /// Bootstraps the cluster and creates a repository.
    async fn bootstrap(world: &World) -> Result<Self, Violation> {
        let mut rng = Rng::new(world.seed(), 0x5343);
        let mut cluster =
            Cluster::new(world.clone(), &Layout::of(vec![PER_REGION; REGIONS]), Settings::default())?;
        let low = rng.range(200, 20_000);
        cluster.hub.set_latency(low, low * rng.range(1, 4));
        if rng.one_in(3) {
            cluster.hub.set_loss(rng.range(100, 5_000));
        }
        (0..cluster.machines.len()).for_each(|at| cluster.start(at));
        let agent = Agent::create(&mut cluster, REGIONS * PER_REGION, READY_TIMEOUT).await?;
        let tree = tree::grow(&mut rng, ENTRIES, now_secs(world));
        if rng.one_in(2) {
            cluster.history.set_repeat(rng.range(2, 8));
        }
        Ok(Day { world: world.clone(), rng, cluster, agent, tree, promises: Vec::new() })
    }

    /// Backs up the same tree twice. The second backup must read no file contents.
    async fn back_up_twice(&mut self) -> Result<(), Violation> {
        event!(self.world, 0, "act: peace");
        self.must_back_up().await?;
        self.agent.take_bytes_read();
        self.must_back_up().await?;
        if self.agent.take_bytes_read() > 0 {
            return Err("unchanged: a second backup of an unchanged tree read file contents".into());
        }
        self.verify_all().await
    }

    /// Fails one node during a backup. The backup must succeed, because the write floor is still
    /// met.
    async fn fail_one_node(&mut self) -> Result<(), Violation> {
        let at = self.rng.below(self.cluster.machines.len() as u64) as usize;
        let kinds = [NodeFailure::Power, NodeFailure::Killed, NodeFailure::FullDisk];
        let how = kinds[self.rng.below(3) as usize];
        event!(self.world, 0, "act: machine {at} stumbles, {how:?}");
        self.edit();
        let backup = self.agent.begin_back_up(&self.tree);
        self.pause(1_000).await;
        match how {
            NodeFailure::Power | NodeFailure::Killed => self.cluster.crash(at, how == NodeFailure::Power),
            NodeFailure::FullDisk => self.cluster.machines[at].disk.fill(),
        }
        let promise = backup.acknowledged().await?;
        self.promises.push(
            promise
                .map(Arc::new)
                .map_err(|e| format!("floor: a backup with one node lost was refused: {e}"))?,
        );
        self.verify_newest().await?;
        match how {
            NodeFailure::Power | NodeFailure::Killed => self.cluster.start(at),
            NodeFailure::FullDisk => self.cluster.machines[at].disk.unfill(),
        }
        self.wait_healed().await
    }

    /// Kills the client during a backup. A new client must be able to back up.
    async fn kill_client(&mut self) -> Result<(), Violation> {
        event!(self.world, 0, "act: the client dies");
        self.edit();
        let backup = self.agent.begin_back_up(&self.tree);
        self.pause(600).await;
        let power = self.rng.one_in(2);
        self.agent.die(&self.cluster.hub, power);
        self.promises.extend(backup.acknowledged_before_death().await.map(Arc::new));
        self.agent = Agent::open(&mut self.cluster).await?;
        self.must_back_up().await?;
        self.verify_all().await
    }

    /// Skews every clock by minutes, and one by days.
    fn skew_clocks(&mut self) {
        let outlier = self.rng.below(self.cluster.machines.len() as u64) as usize;
        for at in 0..self.cluster.machines.len() {
            let most = if at == outlier { 3 * 86_400_000 } else { 120_000 };
            let skew = self.rng.range(0, 2 * most) as i64 - most as i64;
            event!(self.world, self.cluster.machines[at].label, "clock is wrong by {skew} ms");
            self.cluster.set_clock(at, skew);
        }
    }

    /// Loses a region during a backup, and brings it back later.
    async fn lose_region(&mut self) -> Result<(), Violation> {
        let region = self.rng.below(REGIONS as u64) as usize;
        let lost = region * PER_REGION..(region + 1) * PER_REGION;
        let kinds = [Loss::Power, Loss::Power, Loss::Killed, Loss::CutOff, Loss::Mute, Loss::Deaf];
        let how = kinds[self.rng.below(kinds.len() as u64) as usize];
        event!(self.world, 0, "act: region {region} is lost, {how:?}");
        self.edit();
        let backup = self.agent.begin_back_up(&self.tree);
        self.pause(1_500).await;
        self.lose(lost.clone(), how);
        // This backup may fail. If it is acknowledged, it must restore.
        self.promises.extend(backup.acknowledged().await?.map(Arc::new));
        self.verify_all().await?;

        // A backup during the outage must be accepted.
        self.edit();
        self.must_back_up().await?;
        if self.rng.one_in(2) {
            self.pause(OUTAGE_MS_MAX).await;
        }
        self.verify_newest().await?;
        event!(self.world, 0, "region {region} comes back");
        match how {
            Loss::Power | Loss::Killed => lost.for_each(|at| self.cluster.start(at)),
            Loss::CutOff | Loss::Mute | Loss::Deaf => self.cluster.hub.heal(),
        }
        self.wait_healed().await
    }

    fn lose(&mut self, lost: Range<usize>, how: Loss) {
        if matches!(how, Loss::Power | Loss::Killed) {
            return lost.for_each(|at| self.cluster.crash(at, how == Loss::Power));
        }
        let inside: Vec<_> = self.cluster.machines[lost].iter().map(|m| m.label).collect();
        let outside = self.cluster.machines.iter().map(|m| m.label).filter(|l| !inside.contains(l));
        for other in outside.chain([self.agent.label()]) {
            for own in &inside {
                if how != Loss::Deaf {
                    self.cluster.hub.cut(*own, other);
                }
                if how != Loss::Mute {
                    self.cluster.hub.cut(other, *own);
                }
            }
        }
    }

    /// Flips a bit in a shard. Restores must stay correct, a scrub must find it, and repair must
    /// replace it.
    async fn corrupt_shard(&mut self) -> Result<(), Violation> {
        let at = self.rng.below(self.cluster.machines.len() as u64) as usize;
        event!(self.world, 0, "act: machine {at} rots");
        self.cluster.rot(at)?;
        self.verify_all().await?;
        self.scrub_until_clean().await
    }

    /// Flips a bit in a node's catalogue store. The node must notice by its next start, discard its
    /// replica and resync it.
    async fn corrupt_replica(&mut self) -> Result<(), Violation> {
        let at = self.rng.below(self.cluster.machines.len() as u64) as usize;
        event!(self.world, 0, "act: the replica of machine {at} rots");
        self.cluster.crash(at, false);
        let corrupted = self.cluster.machines[at].stores.rot(KvRole::Catalogue);
        corrupted.ok_or("setup: a replica without a row")?;
        self.cluster.start(at);
        self.edit();
        self.must_back_up().await?;
        let deadline = Instant::now() + READY_TIMEOUT;
        while self.cluster.machines[at].stores.given_up() == 0 || self.cluster.voters().len() < VOTERS {
            if Instant::now() > deadline {
                return Err(format!(
                    "heals: the corrupt replica of machine {at} was not discarded and resynced"
                ));
            }
            self.pause(500).await;
        }
        self.wait_healed().await?;
        self.verify_all().await
    }

    /// Cuts power to all machines at once, then starts them in random order.
    async fn cut_all_power(&mut self) -> Result<(), Violation> {
        event!(self.world, 0, "act: power fails everywhere");
        self.edit();
        let backup = self.agent.begin_back_up(&self.tree);
        self.pause(1_000).await;
        (0..self.cluster.machines.len()).for_each(|at| self.cluster.crash(at, true));
        let mut order: Vec<usize> = (0..self.cluster.machines.len()).collect();
        while !order.is_empty() {
            self.pause(2_000).await;
            let next = self.rng.below(order.len() as u64) as usize;
            self.cluster.start(order.swap_remove(next));
        }
        self.promises.extend(backup.acknowledged().await?.map(Arc::new));
        self.wait_healed().await?;
        self.verify_all().await
    }

    /// Checks shard placement, linearizability and replica agreement in the quiescent cluster.
    async fn check_final_state(&mut self) -> Result<(), Violation> {
        event!(self.world, 0, "act: evening");
        self.must_back_up().await?;
        self.scrub_until_clean().await?;
        self.agent.check().await?;
        self.cluster.check_places()?;
        let linear = self.cluster.history.check()?;
        event!(self.world, 0, "{linear:?} {:?}", self.cluster.history.repeated());
        let deadline = Instant::now() + READY_TIMEOUT;
        while self.cluster.check_agreement()? != 1 {
            if Instant::now() > deadline {
                return Err("agree: replicas do not reach the same index in a quiet cluster".into());
            }
            self.pause(500).await;
        }
        Ok(())
    }

    /// Scrubs until a scrub is clean. A crash may lose a damage report, but the next scrub finds
    /// the damage again.
    async fn scrub_until_clean(&mut self) -> Result<(), Violation> {
        let deadline = Instant::now() + HEAL_TIMEOUT;
        loop {
            let found = self.agent.scrub().await?;
            self.wait_healed().await?;
            if found.bad + found.missing == 0 && found.failed.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(format!("heals: {} shards stay bad, {} missing", found.bad, found.missing));
            }
            self.pause(5_000).await;
        }
    }

    async fn must_back_up(&mut self) -> Result<(), Violation> {
        let promise = self.agent.begin_back_up(&self.tree).acknowledged().await?;
        self.promises.push(promise.map(Arc::new).map_err(|e| format!("live: a backup was refused: {e}"))?);
        Ok(())
    }

    async fn verify_newest(&self) -> Result<(), Violation> {
        match self.promises.last() {
            Some(promise) => self.agent.verify(promise).await,
            None => Ok(()),
        }
    }

    async fn verify_all(&self) -> Result<(), Violation> {
        for promise in &self.promises {
            self.agent.verify(promise).await?;
        }
        Ok(())
    }

    /// Changes the tree.
    fn edit(&mut self) {
        tree::edit(&mut self.rng, &mut self.tree, now_secs(&self.world));
    }

    /// Sleeps for a random time of at most `most_ms`.
    async fn pause(&mut self, most_ms: u64) {
        sleep(Duration::from_millis(self.rng.range(1, most_ms))).await;
    }

    /// Waits until every node is up, every stripe is fully redundant and nothing is queued. Then
    /// checks that the replicas agree.
    async fn wait_healed(&mut self) -> Result<(), Violation> {
        let deadline = Instant::now() + READY_TIMEOUT;
        // The cluster may not notice a short outage, so its status alone is not enough.
        while (0..self.cluster.machines.len()).any(|at| self.cluster.node(at).is_none()) {
            if Instant::now() > deadline {
                return Err("live: a node does not start".into());
            }
            self.pause(500).await;
        }
        let up = |s: &ClusterStatus| !s.stale && s.nodes.iter().all(|n| n.node.state.takes_shards());
        self.agent.until(READY_TIMEOUT, "live: the cluster does not come back", up).await?;
        let whole = move |s: &ClusterStatus| {
            up(s) && s.under_target == 0 && s.unreadable == 0 && s.repair.queued + s.repair.running == 0
        };
        self.agent.until(HEAL_TIMEOUT, "heals: not fully redundant in time", whole).await?;
        self.cluster.check_agreement().map(|_| ())
    }
}
