//! The state of repair, as JSON, and whether it is failing.

use crate::health::status::{links, name_of};
use farshore_client::api::{ClusterStatus, RepairStatus};
use farshore_core::limits::REBUILD_PAUSE_MAX_MS;
use farshore_core::topology::NodeState;
use serde_json::{Value, json};

/// Bytes a second over the last minute; nothing if nothing was rebuilt.
pub fn rate(repair: &RepairStatus) -> Option<u64> {
    let rate = repair.recent_bytes.saturating_mul(1_000).checked_div(repair.recent_ms)?;
    Some(rate).filter(|rate| *rate > 0)
}

/// Seconds until what is queued is done, at least, at the rate of the last minute.
pub fn eta(repair: &RepairStatus) -> Option<u64> {
    let left = repair.queued_bytes;
    rate(repair).filter(|_| left > 0).map(|rate| left.div_ceil(rate))
}

/// The object `repair` of a status.
pub fn json(status: &ClusterStatus) -> Value {
    let repair = &status.repair;
    let urgent: Vec<Value> = repair
        .urgent
        .iter()
        .map(|task| {
            json!({
                "stripe": task.stripe.to_string(), "shard": task.index, "to": task.to.to_string(),
                "to_name": name_of(status, task.to), "spare": task.spare,
                "spare_after_region": task.spare_after_region, "running": task.running,
            })
        })
        .collect();
    json!({
        "queued": repair.queued, "running": repair.running, "rebuilt": repair.rebuilt, "kept": repair.kept, "failed": repair.failed,
        "last_error": repair.last_error, "failed_ago_ms": repair.failed_ago_ms, "bytes_left": repair.queued_bytes,
        "more_than_queued": repair.queue_full, "recent_shards": repair.recent_shards,
        "recent_bytes": repair.recent_bytes, "recent_ms": repair.recent_ms,
        "bytes_per_second": rate(repair).unwrap_or(0), "eta_seconds": eta(repair), "urgent": urgent,
        "links": links(&repair.links), "singly_bytes": repair.singly_bytes, "held": repair.held,
        "spent_micros": repair.spent_micros,
        "liars": repair.liars.iter().map(|id| name_of(status, *id)).collect::<Vec<_>>(),
    })
}

/// Repair has work to do, and what it tried lately has failed. Between its tries nothing is queued.
pub fn fails(status: &ClusterStatus) -> bool {
    let repair = &status.repair;
    let owes = status.under_target > 0
        || repair.pending() > 0
        || status.nodes.iter().any(|node| node.node.state == NodeState::Draining);
    owes && !repair.last_error.is_empty() && repair.failed_ago_ms < 2 * REBUILD_PAUSE_MAX_MS
}
