//! The rate of repair, and whether it is failing.

use farshore_client::api::{ClusterStatus, RepairStatus};
use farshore_core::limits::REBUILD_PAUSE_MAX_MS;
use farshore_core::topology::NodeState;

/// Bytes rebuilt per second over the last minute. `None` if nothing was rebuilt.
pub fn rate(repair: &RepairStatus) -> Option<u64> {
    let rate = repair.recent_bytes.saturating_mul(1_000).checked_div(repair.recent_ms)?;
    Some(rate).filter(|rate| *rate > 0)
}

/// Seconds to finish the current queue at that rate. A lower bound, since more may be queued later.
pub fn eta(repair: &RepairStatus) -> Option<u64> {
    let left = repair.queued_bytes;
    rate(repair).filter(|_| left > 0).map(|rate| left.div_ceil(rate))
}

/// Whether repair has work and failed recently. The queue is no guide: it is empty during backoff.
pub fn is_failing(status: &ClusterStatus) -> bool {
    let repair = &status.repair;
    let has_work = status.under_target > 0
        || repair.pending() > 0
        || status.nodes.iter().any(|node| node.node.state == NodeState::Draining);
    has_work && !repair.last_error.is_empty() && repair.failed_ago_ms < 2 * REBUILD_PAUSE_MAX_MS
}
