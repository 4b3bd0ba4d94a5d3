//! Explains the state of a node, and what repair does about it.

use crate::monitor::report::json::{Margin, node_states};
use crate::output::table::{Table, left, wrapped};
use crate::output::text::{self, count, period};
use farshore_core::id::NodeId;
use farshore_core::limits::FLAP_WINDOW_MS;
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, rfc3339};
use farshore_proto::wire::{Node, NodeExplained, NodeStatus};
use farshore_sdk::health::checks::{DRAINING_DOWN_ADVICE, NODE_DOWN_ADVICE, SLOW_ADVICE, STORE_DOWN_ADVICE};
use farshore_sdk::health::status::{break_before_command, describe_latency, is_away, latency_ms};
use schemars::JsonSchema;
use serde::Serialize;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Json {
    /// Node id, in hexadecimal.
    id: String,
    /// The node's name.
    name: String,
    /// The node's region, as PROVIDER/REGION.
    region: String,
    /// The advertised address, as HOST:PORT.
    addr: String,
    /// The node's state.
    #[schemars(extend("enum" = node_states()))]
    state: String,
    /// When the node entered this state, RFC 3339 in UTC; null if that was not recorded.
    since: Option<String>,
    /// The previous state.
    state_before: String,
    /// True if no leader confirmed this answer, so it may be out of date.
    stale: bool,
    /// Milliseconds since the last heartbeat.
    silent_ms: u64,
    /// Milliseconds until the node is declared lost.
    grace_left_ms: u64,
    /// Whether the node is a Raft voter.
    voter: bool,
    /// Whether the node is the leader.
    leader: bool,
    /// Whether the node is leaving the cluster.
    leaving: bool,
    /// Number of shards that the catalogue places on the node.
    shards: u64,
    /// Bytes of those shards.
    bytes: u64,
    /// Number of shards that the node reports on its disk.
    stored_shards: u64,
    /// Bytes of those shards.
    stored_bytes: u64,
    /// Bytes free on the node's disk.
    free: u64,
    /// Configured capacity, in bytes.
    capacity: u64,
    /// Number of shards that the node has yet to delete.
    condemned: u64,
    /// The packs with a shard on this node, by redundancy margin.
    spare: Vec<Margin>,
    /// The repair that this node causes.
    repair: Repair,
    /// The highest feature level that the node supports.
    feature_level: u32,
    /// The feature level that the cluster uses.
    cluster_feature_level: u32,
    /// Milliseconds that the node's clock is ahead of catalogue time.
    clock_offset_ms: i64,
    /// Whether the node is slow, and therefore read from last.
    slow: bool,
    /// Round-trip time of a heartbeat, in milliseconds; null if unknown.
    rtt_ms: Option<f64>,
    /// Disk time per MiB, in milliseconds; null if unknown.
    disk_ms: Option<f64>,
    /// How often the node recently went down and returned.
    flaps: u32,
    /// Milliseconds that a flapping node must stay reachable before it counts as up; otherwise 0.
    held_ms: u64,
    /// Why the node is in this state, for people.
    why: String,
    /// The next step, for people.
    next: String,
}

#[derive(Serialize, JsonSchema)]
struct Repair {
    /// Number of the node's shards that repair is rebuilding elsewhere now.
    now_shards: u64,
    /// Bytes of those shards.
    now_bytes: u64,
    /// Number of shards that would be rebuilt if the node were lost.
    if_lost_shards: u64,
    /// Bytes of those shards.
    if_lost_bytes: u64,
    /// The same, for people.
    text: String,
}

/// The cluster's answer, with its optional parts unwrapped.
pub(crate) struct Explanation {
    reply: NodeExplained,
    status: NodeStatus,
    node: Node,
    /// `None` for a state of a newer release.
    state: Option<NodeState>,
}

impl Explanation {
    pub(crate) fn new(reply: NodeExplained) -> Self {
        let status = reply.status.clone().unwrap_or_default();
        let node = status.node.clone().unwrap_or_default();
        let state = NodeState::ALL.into_iter().find(|state| state.as_str() == node.state);
        Explanation { reply, status, node, state }
    }

    pub(crate) fn json(&self) -> Json {
        let Explanation { reply, status, node, .. } = self;
        Json {
            id: NodeId(node.id).to_string(),
            name: node.name.clone(),
            region: node.region.clone(),
            addr: node.addr.clone(),
            state: node.state.clone(),
            since: (reply.since_ms > 0).then(|| rfc3339(reply.since_ms)),
            state_before: reply.since_from.clone(),
            stale: reply.stale,
            silent_ms: status.silent_ms,
            grace_left_ms: status.grace_left_ms,
            voter: status.voter,
            leader: reply.leader,
            leaving: reply.leaving,
            shards: reply.shards,
            bytes: reply.bytes,
            stored_shards: status.shards,
            stored_bytes: status.used,
            free: status.free,
            capacity: node.capacity,
            condemned: reply.condemned,
            spare: Margin::all(&reply.spare),
            repair: Repair {
                now_shards: reply.now_shards,
                now_bytes: reply.now_bytes,
                if_lost_shards: reply.lost_shards,
                if_lost_bytes: reply.lost_bytes,
                text: self.repair(),
            },
            feature_level: status.feature_level,
            cluster_feature_level: reply.cluster_level,
            clock_offset_ms: status.clock_offset_ms,
            slow: status.slow,
            rtt_ms: latency_ms(status.rtt_us),
            disk_ms: latency_ms(status.disk_us),
            flaps: status.flaps,
            held_ms: status.held_ms,
            why: self.reason(),
            next: self.next_step(),
        }
    }

    pub(crate) fn text(&self) -> String {
        let Explanation { reply, status, node, .. } = self;
        let mut table = Table::new([left(""), wrapped("")]);
        if reply.stale {
            table.row([
                "warning",
                "no leader confirmed this: heartbeat and disk are unknown, the rest may be old",
            ]);
        }
        table.row(["state", &self.state_since()]);
        table.row(["reason", &self.reason()]);
        table.row(["raft", self.raft_role()]);
        table.row(["storage", &self.storage()]);
        for (index, row) in reply.spare.iter().enumerate() {
            let margin = match row.spare {
                ..0 => "unreadable".into(),
                0 => "no redundancy left".into(),
                spare => format!("can lose {}", count(spare as u64, "more shard")),
            };
            table.row([
                if index == 0 { "packs" } else { "" },
                &format!("{}: {margin}", count(row.packs, "pack")),
            ]);
        }
        table.row(["repair", &self.repair()]);
        let own = status.feature_level;
        let cluster = reply.cluster_level;
        table.row(["level", &format!("supports feature level {own}; the cluster uses {cluster}")]);
        table.row(["clock", &self.clock_offset()]);
        let slow = if status.slow { "; slow, so it is read from last" } else { "" };
        table.row(["latency", &(describe_latency(status.rtt_us, status.disk_us) + slow)]);
        table.row(["next", &break_before_command(&self.next_step())]);
        format!("node {} ({}) in {}, at {}\n{table}\n", node.name, NodeId(node.id), node.region, node.addr)
    }

    fn state_since(&self) -> String {
        let reply = &self.reply;
        let state = &self.node.state;
        if reply.since_ms == 0 {
            return format!("{state} (no change recorded)");
        }
        let ago = text::ago(reply.catalogue_ms.saturating_sub(reply.since_ms));
        let since = format!("{state} since {} UTC, {ago}", text::time(reply.since_ms));
        if reply.since_from == "unknown" { since } else { format!("{since}; was {}", reply.since_from) }
    }

    fn raft_role(&self) -> &'static str {
        match (self.reply.leader, self.status.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner: has a catalogue replica, but no vote",
        }
    }

    fn storage(&self) -> String {
        let Explanation { reply, status, node, .. } = self;
        let shards = shards_of(reply.shards, reply.bytes);
        let capacity = Bytes(node.capacity);
        let mut text = format!("{shards} in the catalogue; capacity {capacity}");
        if status.heard {
            text += &format!("; {} on disk, {} free", Bytes(status.used), Bytes(status.free));
        }
        if reply.condemned > 0 {
            text += &format!("; {} awaiting deletion", count(reply.condemned, "shard"));
        }
        text
    }

    fn clock_offset(&self) -> String {
        let offset = self.status.clock_offset_ms;
        let side = match offset {
            _ if self.reply.stale => return "unknown".into(),
            0 => return "no offset measured".into(),
            1.. => "ahead of",
            _ => "behind",
        };
        format!("{:.3} s {side} catalogue time", offset.unsigned_abs() as f64 / 1e3)
    }

    fn is_unreachable(&self) -> bool {
        self.state.is_some_and(|state| is_away(state, self.status.silent_ms))
    }

    fn reason(&self) -> String {
        use NodeState::{Down, Draining, Lost, Retired, Suspect, Up};
        let Explanation { reply, status, .. } = self;
        let elapsed = period(status.silent_ms);
        let left = period(status.grace_left_ms);
        let suspect = reply.suspect_after_ms / 1_000;
        let down = reply.down_after_ms / 1_000;
        let grace = period(reply.grace_ms);
        match self.state {
            Some(Up | Suspect | Down) if reply.stale => {
                "this is the last state that a leader recorded".into()
            }
            _ if !status.store_error.is_empty() => {
                format!("it is running, but cannot store shards: {}", status.store_error)
            }
            Some(Suspect | Down | Lost) if status.held_ms > 0 => format!(
                "it is reachable again, but went down {} times within {}; it counts as up in {} if it stays",
                status.flaps,
                period(FLAP_WINDOW_MS),
                period(status.held_ms)
            ),
            Some(Up) => format!("last heartbeat {elapsed} ago"),
            Some(Suspect) => {
                format!("no heartbeat for {elapsed}: suspect after {suspect} s, down after {down} s")
            }
            Some(Down) => format!("no heartbeat for {elapsed}; {left} of its {grace} grace period remains"),
            Some(Lost) => format!("no heartbeat for longer than its grace period of {grace}"),
            Some(Draining) if self.is_unreachable() => {
                format!("an operator is draining it, and it has been unreachable for {elapsed}")
            }
            Some(Draining) => "an operator is draining it".into(),
            Some(Retired) => "it was drained or removed, and cannot return under this id".into(),
            None => "this version of farshore does not know its state".into(),
        }
    }

    fn repair(&self) -> String {
        let reply = &self.reply;
        let rebuilt = |shards: u64, bytes: u64| match reply.shards.saturating_sub(shards) {
            0 => format!("{} elsewhere", shards_of(shards, bytes)),
            stuck => format!("{} elsewhere; {stuck} more lack sources or a target", shards_of(shards, bytes)),
        };
        let if_lost = rebuilt(reply.lost_shards, reply.lost_bytes);
        match self.state {
            _ if reply.shards == 0 => "none: the catalogue places no shard on it".into(),
            Some(NodeState::Suspect | NodeState::Down) => {
                let left = period(self.status.grace_left_ms);
                format!("waits {left} more for the node to return, then rebuilds {if_lost}")
            }
            Some(NodeState::Lost | NodeState::Draining) => {
                format!("rebuilding {}", rebuilt(reply.now_shards, reply.now_bytes))
            }
            Some(NodeState::Retired) => "none".into(),
            _ => format!("none needed; if it were lost, repair would rebuild {if_lost}"),
        }
    }

    fn next_step(&self) -> String {
        let name = &self.node.name;
        match self.state {
            _ if !self.status.store_error.is_empty() => STORE_DOWN_ADVICE.into(),
            Some(NodeState::Suspect | NodeState::Down) => {
                format!("{NODE_DOWN_ADVICE}; for the impact: farshore cluster what-if --node {name}")
            }
            Some(NodeState::Lost) => {
                format!("start the node; if it will not return: farshore cluster remove {name}")
            }
            Some(NodeState::Draining) if self.is_unreachable() => DRAINING_DOWN_ADVICE.into(),
            Some(NodeState::Draining) => {
                format!("wait for the drain; to keep the node: farshore cluster drain {name} --cancel")
            }
            _ if self.status.slow => SLOW_ADVICE.into(),
            _ => "no action needed".into(),
        }
    }
}

fn shards_of(shards: u64, bytes: u64) -> String {
    format!("{} ({})", count(shards, "shard"), Bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_draining_node_should_be_started() {
        let node = Some(Node { state: NodeState::Draining.as_str().into(), ..Node::default() });
        let status = Some(NodeStatus { node, silent_ms: 90_000, ..NodeStatus::default() });
        let node = Explanation::new(NodeExplained { status, ..NodeExplained::default() });
        assert!(node.reason().contains("unreachable") && node.next_step().starts_with("start the node"));
    }
}
