//! The modules that `maintain` offered before it was divided into folders.

use crate::catalogue::{CatalogueError, PackUse, RepoUse, View};
use crate::maintain::membership::{feature_level, retire};
use crate::maintain::repair::executor;
use crate::maintain::{Shared, gc};
use crate::plan::Rebuild;
use crate::worker::WorkFailed;
use farshore_core::catalogue::{ExportRecord, PackRecord};
use farshore_core::id::{RepoId, ShardId};
use farshore_core::topology::Intent;
use std::sync::atomic::AtomicU64;
use tokio::time::Instant;

#[doc(hidden)]
pub use crate::maintain::repair::rebuild as build;
#[doc(hidden)]
pub use crate::maintain::repair::throttle as foreground;
#[doc(hidden)]
pub use crate::maintain::scrub::suspects as report;

#[doc(hidden)]
pub mod budget {
    pub use crate::maintain::budgets::BudgetExceeded as Held;
    pub use crate::maintain::budgets::Traffic as Load;
    pub use crate::maintain::budgets::*;
}

#[doc(hidden)]
pub mod collect {
    use super::*;
    pub use crate::maintain::gc::collect::dry_run as look;
    pub use crate::maintain::gc::collect::*;
    pub use crate::maintain::gc::report::GcReport as Collected;
    pub use crate::maintain::gc::requests::GcRequests as Collecting;
    pub use crate::maintain::gc::schedule::GcWorker as Collect;

    pub async fn collect_now(shared: &Shared, repo: RepoId) -> Result<Collected, WorkFailed> {
        gc::collect::request_collection(
            &shared.context(),
            &shared.collecting,
            repo,
            shared.timing.compact_below.into(),
        )
        .await
    }
}

#[doc(hidden)]
pub mod compact {
    use super::*;
    pub use crate::maintain::gc::compact::STORE_TIMEOUT_PASSES as MADE_PASSES;
    pub use crate::maintain::gc::compact::*;

    pub async fn compact(
        shared: &Shared,
        of: &RepoUse,
        sparse: &[PackUse],
        earned: Instant,
        until: Instant,
    ) -> Result<u64, WorkFailed> {
        let health = &shared.health;
        let peer_health = &crate::maintain::context::PeerHealth::unshared();
        let requests = &shared.collecting;
        let ctx = shared.context();
        gc::compact::Compactor {
            is_requested: true,
            ctx: &ctx,
            health,
            peer_health,
            requests,
            repairs: &shared.repairs,
            is_widening: false,
        }
        .run(&mut Default::default(), of, sparse, earned, until)
        .await
    }
}

#[doc(hidden)]
pub mod execute {
    use super::*;
    pub use crate::maintain::repair::executor::*;

    pub fn expected(shared: &Shared, task: &Rebuild) -> Result<budget::Load, WorkFailed> {
        executor::expected_traffic(&shared.context(), &shared.reached, task)
    }

    pub async fn rebuild(shared: &Shared, task: &Rebuild, made: &AtomicU64) -> Result<Moved, WorkFailed> {
        executor::execute(&shared.context(), &shared.reached, &shared.orders, task, made).await
    }
}

#[doc(hidden)]
pub mod exporter {
    use super::*;
    pub use crate::maintain::export::schedule::ExportStatus as ExportStanding;
    pub use crate::maintain::export::schedule::*;

    pub async fn export_now(shared: &Shared) -> Result<ExportRecord, WorkFailed> {
        shared.exports.export_now().await
    }

    pub async fn reach(shared: &Shared, index: u64) -> Result<(), WorkFailed> {
        shared.exports.wait_for_index(&shared.context(), index).await
    }
}

#[doc(hidden)]
pub mod health {
    pub use crate::maintain::membership::failure_detector::FailureDetector as Health;
    pub use crate::maintain::membership::failure_detector::*;
}

#[doc(hidden)]
pub mod lead {
    pub use crate::maintain::repair::scheduler::RepairScheduler as Repair;
    pub use crate::maintain::repair::status::TaskSummary as Urgent;
    pub use crate::maintain::repair::status::*;
}

#[doc(hidden)]
pub mod lease {
    pub use crate::maintain::leases::LeaseWorker as EndStale;
    pub use crate::maintain::leases::*;
}

#[doc(hidden)]
pub mod leave {
    use super::*;

    pub async fn retire_empty(shared: &Shared, view: &View, intent: &Intent) -> Result<(), WorkFailed> {
        retire::retire_drained(&shared.context(), view, intent).await
    }

    pub async fn end_migrations(shared: &Shared, view: &View, intent: &Intent) -> Result<(), WorkFailed> {
        retire::finish_migrations(&shared.context(), view, intent).await
    }
}

#[doc(hidden)]
pub mod near {
    pub use crate::maintain::repair::local_io::LocalShardIo as Near;
    pub use crate::maintain::repair::local_io::*;
}

#[doc(hidden)]
pub mod orphans {
    use super::*;
    pub use crate::maintain::gc::orphans::OrphanScanner as Orphans;
    pub use crate::maintain::gc::orphans::*;

    pub fn is_orphan(shared: &Shared, view: &View, shard: ShardId) -> Result<bool, WorkFailed> {
        gc::orphans::is_local_orphan(&shared.context(), view, shard)
    }
}

#[doc(hidden)]
pub mod proof {
    pub use crate::maintain::scrub::catalogue::CatalogueScrubber as Proof;
    pub use crate::maintain::scrub::catalogue::*;
}

#[doc(hidden)]
pub mod pulse {
    pub use crate::maintain::membership::heartbeat::HeartbeatWorker as Pulse;
    pub use crate::maintain::membership::heartbeat::*;
}

#[doc(hidden)]
pub mod raise {
    use super::*;

    pub async fn raise_level(shared: &Shared) -> Result<(), WorkFailed> {
        feature_level::raise_feature_level(&shared.context()).await
    }

    pub async fn appoint_admins(shared: &Shared) -> Result<(), WorkFailed> {
        feature_level::grant_admins(&shared.context()).await
    }
}

#[doc(hidden)]
pub mod refused {
    pub use crate::maintain::denials::Denials as Refused;
    pub use crate::maintain::denials::*;
}

#[doc(hidden)]
pub mod retain {
    pub use crate::maintain::gc::retention::RetentionEnforcer as Retain;
    pub use crate::maintain::gc::retention::*;
}

#[doc(hidden)]
pub mod slow {
    pub use crate::maintain::membership::slow_nodes::Latency as Pace;
    pub use crate::maintain::membership::slow_nodes::find_slow_nodes as slow_ones;
    pub use crate::maintain::membership::slow_nodes::*;
}

#[doc(hidden)]
pub mod speed {
    pub use crate::maintain::repair::throughput::Throughput as Speed;
    pub use crate::maintain::repair::throughput::*;
}

#[doc(hidden)]
pub mod survey {
    pub use crate::maintain::redundancy::RedundancyCache as Surveyed;
    pub use crate::maintain::redundancy::RedundancyScanner as Survey;
    pub use crate::maintain::redundancy::*;
}

#[doc(hidden)]
pub mod sweep {
    pub use crate::maintain::gc::sweep::Sweeper as Sweep;
    pub use crate::maintain::gc::sweep::*;
}

#[doc(hidden)]
pub mod verify {
    use super::*;
    pub use crate::maintain::repair::verify::MoveVerifier as VerifyMoved;
    pub use crate::maintain::repair::verify::*;

    pub async fn good_shards(shared: &Shared, _: &View, pack: &PackRecord) -> Result<u32, CatalogueError> {
        crate::maintain::repair::verify::verify_shards(&shared.context(), pack).await
    }
}
