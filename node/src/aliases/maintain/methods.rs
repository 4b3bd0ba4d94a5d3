//! Released constructors and methods of the workers, their state and `Shared`.

use crate::catalogue::{CatalogueError, Safety, View};
use crate::maintain::Shared;
use crate::maintain::denials::Denials;
use crate::maintain::export::schedule::{ExportStatus, Exporter, Exports};
use crate::maintain::gc::orphans::OrphanScanner;
use crate::maintain::gc::requests::GcRequests;
use crate::maintain::gc::retention::RetentionEnforcer;
use crate::maintain::gc::schedule::GcWorker;
use crate::maintain::gc::sweep::Sweeper;
use crate::maintain::leases::LeaseWorker;
use crate::maintain::membership::failure_detector::{FailureDetector, Known, Load};
use crate::maintain::membership::heartbeat::HeartbeatWorker;
use crate::maintain::membership::slow_nodes::Latency;
use crate::maintain::redundancy::{RedundancyCache, RedundancyScanner};
use crate::maintain::repair::scheduler::RepairScheduler;
use crate::maintain::repair::throttle::Foreground;
use crate::maintain::repair::verify::MoveVerifier;
use crate::maintain::scrub::catalogue::CatalogueScrubber;
use crate::maintain::scrub::reporter::SuspectReporter;
use crate::maintain::scrub::shards::ShardScrubber;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{Command, Reply};
use farshore_core::id::{NodeId, RepoId};
use farshore_core::topology::{Name, NodeRecord};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

impl Shared {
    #[doc(hidden)]
    pub fn nodes_as_heard(&self, view: &View) -> Result<Vec<NodeRecord>, CatalogueError> {
        self.health.observed_nodes(&self.context(), view)
    }

    #[doc(hidden)]
    pub fn room(&self, now: Instant) -> Result<BTreeMap<NodeId, u64>, CatalogueError> {
        self.health.free_space(&self.context(), now)
    }

    #[doc(hidden)]
    pub fn rests_after_recovery(&self) -> bool {
        self.context().is_deletion_paused()
    }

    #[doc(hidden)]
    pub fn scrub_period(&self) -> Result<Duration, CatalogueError> {
        self.context().scrub_period()
    }

    #[doc(hidden)]
    pub async fn confirmed_view(&self) -> Result<View, WorkFailed> {
        self.context().confirmed_view().await
    }

    #[doc(hidden)]
    pub async fn propose_leading(&self, command: Command) -> Result<Reply, WorkFailed> {
        self.context().propose_leading(command).await
    }

    #[doc(hidden)]
    pub fn leading(&self) -> Option<u64> {
        self.context().leading()
    }
}

impl HeartbeatWorker {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        shared.heartbeat_worker()
    }
}

impl LeaseWorker {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context(), shared.leases.clone())
    }
}

impl RepairScheduler {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        shared.repair_scheduler()
    }
}

impl MoveVerifier {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context())
    }
}

impl GcWorker {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        shared.gc_worker()
    }
}

impl OrphanScanner {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context())
    }
}

impl SuspectReporter {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context(), shared.reports.clone())
    }
}

impl ShardScrubber {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context(), shared.reports.clone())
    }
}

impl RedundancyScanner {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context(), shared.health.clone(), shared.surveyed.clone())
    }
}

impl Sweeper {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context())
    }
}

impl Exporter {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context(), shared.peer_health(), shared.exports.clone())
    }
}

impl CatalogueScrubber {
    #[doc(hidden)]
    pub fn new(shared: Arc<Shared>) -> Self {
        Self::from_parts(shared.context())
    }
}

impl Denials {
    #[doc(hidden)]
    pub fn is_tedious(&self, client: &Name) -> bool {
        self.is_rate_limited(client)
    }
}

impl Exports {
    #[doc(hidden)]
    pub fn standing(&self) -> ExportStatus {
        self.status()
    }
}

impl GcRequests {
    #[doc(hidden)]
    pub fn is_asked(&self) -> bool {
        self.has_waiting()
    }
}

impl RetentionEnforcer {
    #[doc(hidden)]
    pub async fn forget_due(&mut self, shared: &Shared, repo: RepoId) -> Result<(), WorkFailed> {
        self.enforce(&shared.context(), repo).await
    }
}

impl FailureDetector {
    #[doc(hidden)]
    pub fn is_of(&self, term: u64) -> bool {
        self.tracks_term(term)
    }

    #[doc(hidden)]
    pub fn hear(&self, record: NodeRecord, incarnation: u64, level: u32, load: Load, now: Instant) {
        self.record_heartbeat(record, incarnation, level, load, now);
    }

    #[doc(hidden)]
    pub fn judge(&self, known: &Known, now: Instant) -> Vec<Command> {
        self.decide(known, now)
    }
}

impl Latency {
    #[doc(hidden)]
    pub fn told(&self) -> (u64, u64) {
        self.to_micros()
    }

    #[doc(hidden)]
    pub fn from_told(rtt_us: u64, disk_us: u64) -> Self {
        Self::from_micros(rtt_us, disk_us)
    }
}

impl RedundancyCache {
    #[doc(hidden)]
    pub async fn get(&self, shared: &Shared) -> Result<(Option<Safety>, bool), CatalogueError> {
        self.current(&shared.context(), &shared.health).await
    }
}

impl Foreground {
    #[doc(hidden)]
    pub async fn give_way(&self, took: Duration) {
        self.yield_to_clients(took).await;
    }
}
