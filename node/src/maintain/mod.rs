//! A node's background work, and the wiring that starts it.
//!
//! Most of it follows one pattern: the leader reads a view of the catalogue, a pure planner turns
//! the view into tasks, a worker runs them, and a command records the result. Workers coordinate
//! through the catalogue. Each receives a `NodeContext` and only the state handles that it uses.

pub(crate) mod budgets;
mod claim;
pub mod context;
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

use crate::worker::Workers;
use context::NodeContext;
use export::schedule::{Exporter, Exports};
use farshore_core::limits::COMMAND_HEAD_START_MS;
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
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

const SHORT_SCAN_PACKS_MAX: u64 = 1_000;
const SHORT_SCAN_CHUNKS_MAX: u64 = 50_000;
/// Longer scans wait until the command that has started the nodes ends, or for this long.
const LONG_SCANS_DELAY: Duration = Duration::from_secs(600);

/// A node's context, and the state that only some of its parts use. Only the wiring uses this struct: `run.rs` builds it, and
/// [`Shared::start_workers`] and `rpc::routes` hand out its parts.
pub struct Shared {
    /// What nearly all workers and services use.
    pub ctx: Arc<NodeContext>,
    /// Rebuilds shards for this node and computes partial sums for others.
    pub builder: Builder,
    /// The client transfers in progress, which throttle repair.
    pub foreground: Arc<Foreground>,
    /// Sends build orders to other nodes.
    pub orders: Arc<GrpcShards>,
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
    /// Starts all background workers. The simulator's pinned scenarios depend on their order.
    pub(crate) fn start_workers(&self, workers: &mut Workers, starts_with_peers: bool) {
        let ctx = self.ctx.clone();
        // The command that has started these nodes gets the line first.
        let head_start =
            self.timing.store_poll.unwrap_or_default().min(Duration::from_millis(COMMAND_HEAD_START_MS));
        let delay = if self.store.is_in_bucket() { head_start } else { Duration::ZERO };
        let is_deferred = starts_with_peers && self.has_long_scans();
        let delay = if is_deferred { Duration::from_millis(COMMAND_HEAD_START_MS) } else { delay };
        let scan_delay = if is_deferred { LONG_SCANS_DELAY } else { Duration::ZERO };
        workers.start(HeartbeatWorker::new(ctx.clone(), self.health.clone(), self.reports.clone()));
        workers.start(LeaseWorker::new(ctx.clone(), self.leases.clone()));
        workers.start(RepairScheduler::new(
            ctx.clone(),
            self.health.clone(),
            self.orders.clone(),
            self.repairs.clone(),
        ));
        workers.start(MoveVerifier::new(ctx.clone()));
        workers.start(GcWorker::new(Collector {
            ctx: ctx.clone(),
            health: self.health.clone(),
            requests: self.collecting.clone(),
            repairs: self.repairs.clone(),
            exports: self.exports.clone(),
        }));
        workers.start_after(delay.max(scan_delay), OrphanScanner::new(ctx.clone()));
        workers.start(SuspectReporter::new(ctx.clone(), self.reports.clone()));
        workers.start_after(delay.max(scan_delay), ShardScrubber::new(ctx.clone(), self.reports.clone()));
        workers.start(RedundancyScanner::new(ctx.clone(), self.health.clone(), self.surveyed.clone()));
        workers.start(Sweeper::new(ctx.clone()));
        workers
            .start(Exporter::new(ctx.clone(), self.exports.clone()).with_head_start(head_start.max(delay)));
        workers.start_after(delay, StoreLister::new(ctx.clone(), self.reports.clone(), workers.stop_token()));
        workers.start_after(delay, ExportWatcher::new(ctx.clone()));
        if !self.consensus.is_guest() {
            workers.start_after(scan_delay, CatalogueScrubber::new(ctx));
        }
    }

    /// Whether a command would notice the scans of the index and the catalogue.
    pub(crate) fn has_long_scans(&self) -> bool {
        self.view().is_ok_and(|view| {
            view.counts().packs > SHORT_SCAN_PACKS_MAX || view.counts().chunks > SHORT_SCAN_CHUNKS_MAX
        })
    }
}

impl Deref for Shared {
    type Target = NodeContext;

    fn deref(&self) -> &NodeContext {
        &self.ctx
    }
}
