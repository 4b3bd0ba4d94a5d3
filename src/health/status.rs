//! Small facts derived from a cluster's status.

use farshore_client::api::{ClusterStatus, NodeStatus};
use farshore_core::id::NodeId;
use farshore_core::limits::{DISK_RESERVE_BYTES, SHARD_BYTES_MAX};
use farshore_core::topology::NodeState;
use farshore_core::units::clock;
use farshore_proto::wire::SpareCount;
use serde_json::{Value, json};

/// How many packs could lose how many shards, as the JSON forms give it.
pub fn spare_json(rows: &[SpareCount]) -> Vec<Value> {
    rows.iter().map(|row| json!({"spare": row.spare, "packs": row.packs, "bytes": row.bytes})).collect()
}

/// What a cluster waits for whose packs are not at full strength.
pub fn until_full(status: &ClusterStatus) -> String {
    let silent = || status.nodes.iter().filter(|n| is_away(n.node.state, n.silent_ms));
    let is_busy = status.repair.pending() > 0;
    if is_busy || (silent().next().is_none() && !status.nodes.iter().any(is_full)) {
        // Repair may not have looked yet, or have looked in vain.
        let is_gone = |n: &NodeStatus| n.node.state == NodeState::Retired;
        return match !is_busy && status.nodes.iter().any(is_gone) {
            true => "wait a minute for repair; if it finds nothing to do, these packs are coded for more nodes than there are: \
                     add one, or have everything coded anew: farshore policy --survive"
                .into(),
            false => "wait: repair is on it (farshore cluster status --wait 10m)".into(),
        };
    }
    if silent().next().is_none() {
        return "free room on the nodes that are full, or add nodes: repair has nowhere to put what is missing".into();
    }
    match silent().map(|n| n.grace_left_ms).max() {
        Some(grace @ 1..) => {
            let grace = clock(grace / 1_000);
            format!(
                "bring the silent nodes back; in {grace} repair goes on without them, as far as the rest has room"
            )
        }
        _ => "bring the silent nodes back, or add nodes: repair has done what it can with the rest".into(),
    }
}

/// A node that is being emptied has no state that says that it is down; it is after so long.
const DRAINING_SILENT_MS: u64 = 10_000;

/// A node in this state, and silent for so long, does not answer, and what it holds is out of reach.
pub fn is_away(state: NodeState, silent_ms: u64) -> bool {
    match state {
        NodeState::Draining => silent_ms > DRAINING_SILENT_MS,
        state => !state.answers() && state != NodeState::Retired,
    }
}

/// How long its heartbeats and its disk take, as far as that is known.
pub fn paces(n: &NodeStatus) -> String {
    let time = |us: u64| match us {
        0 => "an unknown time".to_string(),
        us => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
    };
    format!("a heartbeat takes {} there and back, its disk {} for a MiB", time(n.rtt_us), time(n.disk_us))
}

/// What is held against a node that is heard again, as a clause.
pub fn held(n: &NodeStatus) -> String {
    match n.held_ms {
        0 => String::new(),
        ms => format!("; it counts as up again if it stays for {} more", clock(ms.div_ceil(1_000))),
    }
}

/// Milliseconds from microseconds that may not be known.
pub fn ms(us: u64) -> Value {
    if us == 0 { Value::Null } else { json!(us as f64 / 1_000.0) }
}

/// The name of a node, or its id if it is not listed.
pub fn name_of(status: &ClusterStatus, id: NodeId) -> String {
    let node = status.nodes.iter().find(|n| n.node.id == id);
    node.map_or_else(|| id.to_string(), |n| n.node.name.as_str().into())
}

/// Links as the JSON forms give them.
pub fn links(links: &[(String, String, u64)]) -> Vec<Value> {
    links.iter().map(|(from, to, bytes)| json!({"from": from, "to": to, "bytes": bytes})).collect()
}

/// A node with less room than this is called full: one large shard and it is.
const FULL_BELOW_BYTES: u64 = SHARD_BYTES_MAX as u64;

/// It has no room for some large shards more: neither as it is configured nor on its disk.
pub fn is_full(n: &NodeStatus) -> bool {
    let offered = n.node.capacity.saturating_sub(n.used);
    let room = offered.min(n.free.saturating_sub(DISK_RESERVE_BYTES));
    n.heard && n.node.state.answers() && n.node.capacity > 0 && room < FULL_BELOW_BYTES
}
