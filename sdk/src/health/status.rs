//! Small facts derived from a cluster's status.

use crate::text::period;
use farshore_client::api::{ClusterStatus, NodeStatus};
pub use farshore_client::removal::is_away;
use farshore_core::id::NodeId;
use farshore_core::limits::{DISK_RESERVE_BYTES, SHARD_BYTES_MAX};
use farshore_core::topology::NodeState;

/// A node without a heartbeat for this long is probably unreachable, even if its state has not
/// changed yet or cannot change without a quorum.
pub const HEARTBEAT_OVERDUE_MS: u64 = 3_000;

/// A node is reported as full when less than an eighth of its capacity is free, within these bounds. One
/// large shard would fill the upper.
const FULL_BELOW_BYTES: (u64, u64) = (1 << 20, SHARD_BYTES_MAX as u64);

/// Advice on how degraded packs can regain full redundancy.
pub fn until_full(status: &ClusterStatus) -> String {
    let unreachable = || status.nodes.iter().filter(|n| is_away(n.node.state, n.silent_ms));
    let wait = "wait for repair (farshore cluster status --wait 10m)";
    if status.repair.pending() > 0 {
        return wait.into();
    }
    match unreachable().map(|n| n.grace_left_ms).max() {
        Some(0) => "bring the unreachable nodes back, or add nodes: repair can do no more".into(),
        Some(grace_ms) => format!(
            "bring the unreachable nodes back; in {} repair continues without them, if space allows",
            period(grace_ms)
        ),
        None if status.nodes.iter().any(is_full) => {
            "free space on the full nodes, or add nodes: repair has nowhere to put shards".into()
        }
        // An empty queue may mean that repair has not scanned yet, or that it found no target.
        None if status.nodes.iter().any(|n| n.node.state == NodeState::Retired) => {
            "wait a minute for repair; if it stays idle, these packs are coded for more nodes than \
             remain: add a node or a store, or re-encode with farshore policy --survive"
                .into()
        }
        None => wait.into(),
    }
}

/// Whether a node lacks space for another large shard, by its capacity or on its disk.
pub fn is_full(n: &NodeStatus) -> bool {
    is_full_with(n, n.free)
}

/// Like [`is_full`], with this many `free` bytes on the disk.
pub(crate) fn is_full_with(n: &NodeStatus, free: u64) -> bool {
    let below_capacity = n.node.capacity.saturating_sub(n.used);
    let space = below_capacity.min(free.saturating_sub(DISK_RESERVE_BYTES));
    let least = (n.node.capacity / 8).clamp(FULL_BELOW_BYTES.0, FULL_BELOW_BYTES.1);
    n.heard && n.node.state.answers() && n.node.capacity > 0 && space < least
}

/// Converts a latency in microseconds to milliseconds. Zero means that it is unknown.
pub fn latency_ms(us: u64) -> Option<f64> {
    (us > 0).then(|| us as f64 / 1_000.0)
}

/// Describes a node's network and disk latency, both given in microseconds.
pub fn describe_latency(rtt_us: u64, disk_us: u64) -> String {
    let show = |us, unit| latency_ms(us).map_or("unknown".into(), |ms| format!("{ms:.1} {unit}"));
    format!("heartbeat round trip {}, disk {}", show(rtt_us, "ms"), show(disk_us, "ms per MiB"))
}

/// Starts a new line before the command in a piece of advice, so that wrapping does not split it.
pub fn break_before_command(advice: &str) -> String {
    advice.replace(": farshore ", ":\nfarshore ")
}

/// The name of a node, or its id if it is not listed.
pub fn name_of(status: &ClusterStatus, id: NodeId) -> String {
    let node = status.nodes.iter().find(|n| n.node.id == id);
    node.map_or_else(|| id.to_string(), |n| n.node.name.as_str().into())
}
