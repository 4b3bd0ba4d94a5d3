//! A node's background work, and the wiring that starts it.
//!
//! Most of it follows one pattern: the leader reads a view of the catalogue, a pure planner turns
//! the view into tasks, a worker runs them, and a command records the result. Workers coordinate
//! through the catalogue. Each receives a `NodeContext` and only the state handles that it uses.

pub(crate) mod budgets;
mod claim;
pub(crate) mod context;
pub mod denials;
pub mod export;
pub mod gc;
pub mod leases;
pub mod membership;
mod metered;
pub(crate) mod object_lock;
mod old_versions;
mod read_back;
pub mod redundancy;
pub mod repair;
pub mod scrub;

#[cfg(test)]
mod testkit;

use crate::catalogue::{CatalogueError, View};
use crate::config::{Options, Seed, Timing};
use crate::raft::Consensus;
use crate::store::ShardStore;
use crate::worker::{WorkFailed, Workers};
use context::{NodeContext, PeerHealth};
use denials::Denials;
use export::schedule::{Exporter, Exports};
use farshore_core::catalogue::{Command, Reply};
use farshore_core::health::NodeHealth;
use farshore_core::host::Host;
use farshore_core::id::ClusterId;
use farshore_core::limits::COMMAND_HEAD_START_MS;
use farshore_core::peer::ShardIo;
use farshore_core::topology::{Name, NodeRecord};
use farshore_proto::peers::Peers;
use farshore_proto::shard_client::GrpcShards;
use gc::collect::Collector;
use gc::orphans::OrphanScanner;
use gc::requests::GcRequests;
use gc::schedule::GcWorker;
use gc::sweep::Sweeper;
use leases::{LeaseWorker, Leases};
use membership::failure_detector::FailureDetector;
use membership::heartbeat::HeartbeatWorker;
use redundancy::{RedundancyCache, RedundancyScanner};
use repair::rebuild::Builder;
use repair::scheduler::RepairScheduler;
use repair::status::Repairs;
use repair::throttle::Foreground;
use repair::verify::MoveVerifier;
use scrub::catalogue::CatalogueScrubber;
use scrub::exports::ExportWatcher;
use scrub::listing::StoreLister;
use scrub::reporter::SuspectReporter;
use scrub::shards::ShardScrubber;
use scrub::suspects::Reports;
use std::sync::Arc;
use std::time::Duration;

const SHORT_SCAN_PACKS_MAX: u64 = 1_000;
const SHORT_SCAN_CHUNKS_MAX: u64 = 50_000;
/// Longer scans wait until the command that has started the nodes ends, or for this long.
const LONG_SCANS_DELAY: Duration = Duration::from_secs(600);

/// All components of a running node. Only the wiring uses this struct: `run.rs` builds it, and
/// [`Shared::start_workers`] and `rpc::routes` hand out its parts.
pub struct Shared {
    /// The cluster that this node belongs to.
    pub cluster: ClusterId,
    /// This node's own description. Its state is meaningless: the leader decides that.
    pub own: NodeRecord,
    /// The highest feature level that this node supports or is configured to allow.
    pub level: u32,
    /// The administrators in this node's configuration.
    pub admins: Vec<Name>,
    /// Recently denied client calls.
    pub refused: Arc<Denials>,
    /// The interfaces to disk, network, clock and randomness.
    pub host: Host,
    /// Intervals and timeouts.
    pub timing: Timing,
    /// Proposes commands and confirms reads.
    pub consensus: Consensus,
    /// The shards of this node.
    pub store: Arc<ShardStore>,
    /// Addresses of and channels to other nodes.
    pub peers: Arc<Peers>,
    /// The peer addresses in this node's configuration.
    pub seeds: Vec<Seed>,
    /// Reads and writes shards on any node.
    pub shards: Arc<dyn ShardIo>,
    /// Rebuilds shards for this node and computes partial sums for others.
    pub builder: Builder,
    /// The client transfers in progress, which throttle repair.
    pub foreground: Arc<Foreground>,
    /// Sends build orders to other nodes.
    pub orders: Arc<GrpcShards>,
    /// The peers that are slow or have failed recently.
    pub reached: NodeHealth,
    /// Local shards suspected to be missing or corrupt.
    pub reports: Arc<Reports>,
    /// The heartbeats of all nodes, if this node leads.
    pub health: FailureDetector,
    /// Session leases, if this node leads.
    pub leases: Leases,
    /// Redundancy statistics of the packs.
    pub surveyed: RedundancyCache,
    /// Repair status, if this node leads.
    pub repairs: Repairs,
    /// Queued requests for garbage collection.
    pub collecting: GcRequests,
    /// Requests for catalogue exports, and their status.
    pub exports: Exports,
}

impl Shared {
    /// Starts all background workers, with the default options.
    pub fn start_workers(self: &Arc<Self>, workers: &mut Workers) {
        self.start_workers_with(workers, Options::default());
    }

    /// The simulator's pinned scenarios depend on this order.
    pub(crate) fn start_workers_with(self: &Arc<Self>, workers: &mut Workers, options: Options) {
        let ctx = self.context();
        // The command that has started these nodes gets the line first.
        let head_start =
            options.store_poll.unwrap_or_default().min(Duration::from_millis(COMMAND_HEAD_START_MS));
        let delay = if self.store.is_in_bucket() { head_start } else { Duration::ZERO };
        let is_deferred = options.starts_with_peers && self.has_long_scans();
        let delay = if is_deferred { Duration::from_millis(COMMAND_HEAD_START_MS) } else { delay };
        let scan_delay = if is_deferred { LONG_SCANS_DELAY } else { Duration::ZERO };
        workers.start(self.heartbeat_worker().with_store_poll(options.store_poll));
        workers.start(LeaseWorker::from_parts(ctx.clone(), self.leases.clone()));
        workers.start(self.repair_scheduler());
        workers.start(MoveVerifier::from_parts(ctx.clone()));
        workers.start(self.gc_worker());
        workers.start_after(delay.max(scan_delay), OrphanScanner::from_parts(ctx.clone()));
        workers.start(SuspectReporter::from_parts(ctx.clone(), self.reports.clone()));
        workers
            .start_after(delay.max(scan_delay), ShardScrubber::from_parts(ctx.clone(), self.reports.clone()));
        workers.start(RedundancyScanner::from_parts(ctx.clone(), self.health.clone(), self.surveyed.clone()));
        workers.start(Sweeper::from_parts(ctx.clone()).with_store_poll(options.store_poll));
        workers.start(
            Exporter::from_parts(ctx.clone(), self.peer_health(), self.exports.clone())
                .with_head_start(head_start.max(delay)),
        );
        workers.start_after(delay, StoreLister::new(ctx.clone(), self.reports.clone(), workers.stop_token()));
        workers.start_after(delay, ExportWatcher::new(ctx.clone()));
        if !self.consensus.is_guest() {
            workers.start_after(scan_delay, CatalogueScrubber::from_parts(ctx));
        }
    }

    /// Whether a command would notice the scans of the index and the catalogue.
    pub(crate) fn has_long_scans(&self) -> bool {
        self.view().is_ok_and(|view| {
            view.counts().packs > SHORT_SCAN_PACKS_MAX || view.counts().chunks > SHORT_SCAN_CHUNKS_MAX
        })
    }

    /// A view of what this replica has applied, which may be stale.
    pub fn view(&self) -> Result<View, CatalogueError> {
        self.consensus.catalogue().view()
    }

    /// Proposes a command. A refusal is an error.
    pub async fn propose(&self, command: Command) -> Result<Reply, WorkFailed> {
        self.context().propose(command).await
    }

    pub(crate) fn context(&self) -> Arc<NodeContext> {
        let health = self.health.clone();
        Arc::new(NodeContext {
            cluster: self.cluster,
            own: self.own.clone(),
            level: self.level,
            admins: self.admins.clone(),
            seeds: self.seeds.clone(),
            timing: self.timing,
            waits_for_export: self.exports.clients_wait(),
            host: self.host.clone(),
            consensus: self.consensus.clone(),
            store: self.store.clone(),
            peers: self.peers.clone(),
            is_unwritable: Box::new(move |node| health.is_unwritable(node)),
            shards: self.shards.clone(),
            budgets: self.repairs.budgets(),
        })
    }

    pub(crate) fn peer_health(self: &Arc<Self>) -> PeerHealth {
        PeerHealth::new(self.clone())
    }

    pub(crate) fn heartbeat_worker(self: &Arc<Self>) -> HeartbeatWorker {
        HeartbeatWorker::from_parts(
            self.context(),
            self.health.clone(),
            self.peer_health(),
            self.reports.clone(),
        )
    }

    pub(crate) fn repair_scheduler(self: &Arc<Self>) -> RepairScheduler {
        let health = self.health.clone();
        let orders = self.orders.clone();
        let status = self.repairs.clone();
        RepairScheduler::from_parts(self.context(), health, self.peer_health(), orders, status)
    }

    pub(crate) fn gc_worker(self: &Arc<Self>) -> GcWorker {
        GcWorker::from_parts(Collector {
            ctx: self.context(),
            health: self.health.clone(),
            peer_health: self.peer_health(),
            requests: self.collecting.clone(),
            repairs: self.repairs.clone(),
            exports: self.exports.clone(),
        })
    }
}

impl AsRef<NodeHealth> for Shared {
    fn as_ref(&self) -> &NodeHealth {
        &self.reached
    }
}
