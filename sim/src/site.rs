//! A scripted cluster on virtual time whose nodes keep running, each on its own machine. It serves this
//! project's tests, so a step that fails panics.
#![expect(missing_docs, reason = "the names say it")]

use crate::agent::{Agent, Promise};
use crate::clock::now_secs;
use crate::cluster::{CAPACITY, Cluster, Settings};
use crate::entropy::Rng;
use crate::plan::Layout;
use crate::tree::{self, Tree};
use crate::world::World;
use farshore_client::api::{ClusterStatus, NodeStatus};
use farshore_core::topology::NodeState;
use farshore_node::config::Timing;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(300);

/// Three regions with a provider each, and a client. Machines are numbered from 0, region by region.
pub struct Site {
    pub cluster: Cluster,
    pub agent: Agent,
    files: Tree,
    rng: Rng,
    pub(crate) saved: Vec<Arc<Promise>>,
}

impl Site {
    /// Starts the nodes and creates a repository.
    pub async fn new(nodes_per_region: usize, timing: Timing) -> Self {
        Site::with_capacities(&vec![CAPACITY; nodes_per_region], timing).await
    }

    /// Each region gets a node of each capacity.
    pub async fn with_capacities(capacities: &[u64], timing: Timing) -> Self {
        let world = World::new(1, None);
        let mut rng = Rng::new(1, 1);
        let files = tree::grow(&mut rng, 0, now_secs(&world));
        let layout = Layout { regions: vec![capacities.len(); 3], providers: vec![0, 1, 2, 3] };
        let mut cluster = Cluster::new(world, &layout, Settings { timing, ..Settings::default() }).unwrap();
        for (at, capacity) in (0..layout.nodes()).zip(capacities.iter().cycle()) {
            cluster.machines[at].config.capacity = *capacity;
            cluster.start(at);
        }
        let agent = Agent::create(&mut cluster, layout.nodes(), WAIT_MAX).await.unwrap();
        let site = Site { cluster, agent, files, rng, saved: Vec::new() };
        site.settle().await;
        site
    }

    /// Backs up a file of new data, and returns the number of degraded packs.
    pub async fn back_up(&mut self, len: usize) -> u32 {
        tree::write_random(&mut self.files, "file", len, &mut self.rng, now_secs(&self.cluster.world));
        let (snapshot, degraded_packs) = self.agent.begin_back_up(&self.files).ended().await.unwrap();
        self.saved.push(snapshot.into());
        degraded_packs
    }

    /// Restores every snapshot, and compares it with the files of its time.
    pub async fn restore_all(&self) {
        for snapshot in &self.saved {
            self.agent.verify(snapshot).await.unwrap();
        }
    }

    /// Sets the daily budget of every link between two regions.
    pub async fn limit_links(&self, bytes_day: Option<u64>) {
        let upkeep = self.cluster.daily_budget(bytes_day);
        self.agent.client().operator().unwrap().set_upkeep(upkeep).await.unwrap();
    }

    /// Adds a machine of a fourth provider, without starting it.
    #[cfg(test)]
    pub(crate) fn add_provider(&mut self) -> usize {
        self.cluster.add(3).unwrap()
    }

    pub fn kill(&mut self, machines: &[usize]) {
        machines.iter().for_each(|at| self.cluster.crash(*at, false));
    }

    pub fn start(&mut self, machines: &[usize]) {
        machines.iter().for_each(|at| self.cluster.start(*at));
    }

    /// Waits for a confirmed status that meets the condition.
    pub async fn until(&self, condition: impl Fn(&ClusterStatus) -> bool) -> ClusterStatus {
        let began = Instant::now();
        loop {
            match self.agent.client().status().await {
                Ok(status) if !status.stale && condition(&status) => return status,
                last => assert!(began.elapsed() < WAIT_MAX, "{last:#?}"),
            }
            sleep(POLL).await;
        }
    }

    /// Waits until a machine's node is in this state.
    pub async fn until_state(&self, at: usize, state: NodeState) -> NodeStatus {
        let is_it =
            |known: &NodeStatus| known.node.id == self.cluster.machines[at].id && known.node.state == state;
        self.until(|status| status.nodes.iter().any(is_it)).await.nodes.into_iter().find(is_it).unwrap()
    }

    /// Waits until all nodes are up, and nothing is left to repair.
    pub async fn settle(&self) -> ClusterStatus {
        let is_up = |known: &NodeStatus| known.heard && known.node.state == NodeState::Up;
        self.until(|status| {
            status.nodes.iter().all(is_up) && status.under_target + status.repair.pending() == 0
        })
        .await
    }
}
