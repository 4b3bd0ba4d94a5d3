//! What a node does by itself. One spine: a trigger makes the leader read a view, a pure planner turns it into tasks,
//! one executor does them, and a command records what was done. `gc/sweep.rs` deletes condemned shards.
//!
//! Each worker has its file; they share nothing but [`Shared`] and speak to each other through the catalogue.

pub mod denials;
pub mod export;
pub mod gc;
pub mod leases;
pub mod membership;
pub mod redundancy;
pub mod repair;
pub mod scrub;

mod aliases;
pub use aliases::*;

use crate::catalogue::{CatalogueError, View};
use crate::config::{Seed, Timing};
use crate::raft::Consensus;
use crate::store::ShardStore;
use crate::worker::{WorkFailed, Workers};
use farshore_core::catalogue::{Command, Reply};
use farshore_core::health::NodeHealth;
use farshore_core::host::Host;
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::limits::{DISK_RESERVE_BYTES, RECOVERY_REST_MS};
use farshore_core::peer::ShardIo;
use farshore_core::topology::{Name, NodeRecord, NodeState};
use farshore_proto::peers::Peers;
use farshore_proto::shard_client::GrpcShards;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// What the services and workers of one node work with.
pub struct Shared {
    /// Cluster this node belongs to.
    pub cluster: ClusterId,
    /// This node as it describes itself; the state in it means nothing.
    pub own: NodeRecord,
    /// Feature level that this node can do, or is held back to.
    pub level: u32,
    /// Clients that this node's configuration calls administrators.
    pub admins: Vec<Name>,
    /// Calls of clients that were refused lately.
    pub refused: Arc<refused::Refused>,
    /// The seams.
    pub host: Host,
    /// Paces and patience.
    pub timing: Timing,
    /// The way to change the catalogue, and to read it confirmed.
    pub consensus: Consensus,
    /// Shards of this node.
    pub store: Arc<ShardStore>,
    /// Other nodes.
    pub peers: Arc<Peers>,
    /// Where the operator says that other nodes are.
    pub seeds: Vec<Seed>,
    /// Shards, wherever they are.
    pub shards: Arc<dyn ShardIo>,
    /// Makes shards for this node, and sums for others.
    pub builder: build::Builder,
    /// Clients that are being served.
    pub foreground: Arc<foreground::Foreground>,
    /// Has other nodes make shards.
    pub orders: Arc<GrpcShards>,
    /// Which other nodes failed a moment ago, or are slow.
    pub reached: NodeHealth,
    /// Suspects of this node.
    pub reports: Arc<report::Reports>,
    /// Heartbeats, if this node leads.
    pub health: health::Health,
    /// Session leases, if this node leads.
    pub leases: lease::Leases,
    /// How safe the packs are.
    pub surveyed: survey::Surveyed,
    /// What repair has been doing, if this node leads.
    pub repairs: lead::Repairs,
    /// What operators want collected.
    pub collecting: collect::Collecting,
    /// What is wanted of exports of the catalogue, and how they stand.
    pub exports: exporter::Exports,
}

impl Shared {
    /// The nodes as whoever leads hears them: one that is being emptied and has fallen silent counts as down, which its record
    /// cannot say.
    pub fn nodes_as_heard(&self, view: &View) -> Result<Vec<NodeRecord>, CatalogueError> {
        let (mut nodes, now) = (view.nodes()?, Instant::now());
        let listens = self.leading().is_some_and(|term| self.health.is_of(term));
        for node in nodes.iter_mut().filter(|node| node.state == NodeState::Draining) {
            if listens && self.health.of(node.id, node.state, now).silent >= self.timing.down_after {
                node.state = NodeState::Down;
            }
        }
        Ok(nodes)
    }

    /// What nodes can still take, if this node leads: placement goes by what they offer, and a full one would be chosen again and
    /// again.
    pub fn room(&self, now: Instant) -> Result<BTreeMap<NodeId, u64>, CatalogueError> {
        let room = |node: NodeRecord| {
            let load = self.health.of(node.id, node.state, now).load?;
            let on_disk = load.free.saturating_sub(DISK_RESERVE_BYTES);
            Some((node.id, node.capacity.saturating_sub(load.used).min(on_disk)))
        };
        Ok(self.view()?.nodes()?.into_iter().filter_map(room).collect())
    }

    /// Whether the catalogue was recovered so lately that nothing is deleted by itself.
    pub fn rests_after_recovery(&self) -> bool {
        self.consensus.was_recovered_within(RECOVERY_REST_MS)
    }

    /// Every shard is re-read within this time.
    pub fn scrub_period(&self) -> Result<std::time::Duration, CatalogueError> {
        let every_ms = self.view()?.upkeep()?.scrub_every_ms;
        Ok(every_ms.map_or(self.timing.scrub_period, std::time::Duration::from_millis))
    }

    /// What this replica has applied so far.
    pub fn view(&self) -> Result<View, CatalogueError> {
        self.consensus.catalogue().view()
    }

    /// Everything that was acknowledged before this call.
    pub async fn confirmed_view(&self) -> Result<View, WorkFailed> {
        self.consensus.read_index().await?;
        Ok(self.view()?)
    }

    /// Changes the catalogue. A refusal is a failure here: workers propose what they have just looked up.
    pub async fn propose(&self, command: Command) -> Result<Reply, WorkFailed> {
        match self.consensus.propose(command).await? {
            Reply::Refused(refusal) => Err(refusal.into()),
            reply => Ok(reply),
        }
    }

    /// Changes the catalogue only if this node leads. What a leader has judged by itself must not be passed on to its
    /// successor, who may know better.
    pub async fn propose_leading(&self, command: Command) -> Result<Reply, WorkFailed> {
        match self.consensus.propose_leading(command).await? {
            Reply::Refused(refusal) => Err(refusal.into()),
            reply => Ok(reply),
        }
    }

    /// The term in which this node leads, if it does.
    pub fn leading(&self) -> Option<u64> {
        let leadership = *self.consensus.leadership().borrow();
        leadership.own.then_some(leadership.term)
    }

    /// Starts everything this node does by itself.
    pub fn start_workers(self: &Arc<Self>, workers: &mut Workers) {
        workers.start(pulse::Pulse::new(self.clone()));
        workers.start(lease::EndStale::new(self.clone()));
        workers.start(lead::Repair::new(self.clone()));
        workers.start(verify::VerifyMoved::new(self.clone()));
        workers.start(collect::Collect::new(self.clone()));
        workers.start(orphans::Orphans::new(self.clone()));
        workers.start(scrub::Report::new(self.clone()));
        workers.start(scrub::Scrub::new(self.clone()));
        workers.start(survey::Survey::new(self.clone()));
        workers.start(sweep::Sweep::new(self.clone()));
        workers.start(exporter::Exporter::new(self.clone()));
        workers.start(proof::Proof::new(self.clone()));
    }
}
