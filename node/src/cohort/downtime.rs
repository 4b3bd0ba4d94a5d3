//! The timeouts that a cluster which runs only for seconds would never reach: grace periods and
//! session leases.

use super::Cohort;
use crate::maintain::Shared;
use crate::worker::WorkFailed;
use farshore_core::catalogue::Command;
use farshore_core::id::NodeId;
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::NodeState;
use std::time::Duration;
use tokio::time::Instant;

/// One pause uses at most this fraction of a grace period. So neither a wrong clock nor a long holiday
/// can have a store rebuilt that few runs have missed.
const PAUSES_PER_GRACE_MIN: u32 = 3;

/// The end of the previous run, according to the newest replica.
#[derive(Default)]
pub(super) struct LastRun {
    applied: u64,
    /// The time from its last log entry to this start.
    pause: Duration,
    down: Vec<NodeId>,
}

impl LastRun {
    /// Reads the replica of a node that has just started.
    pub(crate) fn observe(&mut self, node: &Shared) {
        let Some(view) = node.view().ok().filter(|view| view.applied() > self.applied) else { return };
        let mut nodes = view.nodes().unwrap_or_default();
        nodes.retain(|node| node.state == NodeState::Down);
        *self = LastRun {
            applied: view.applied(),
            pause: Duration::from_millis(node.host.clock.now_ms().saturating_sub(view.time_ms())),
            down: nodes.iter().map(|node| node.id).collect(),
        };
    }
}

impl Cohort {
    /// Counts the time since the previous run towards the grace period of each node that was down then,
    /// and whose store fails now. `failed` are the nodes that could not start. Only the first call counts.
    pub(crate) fn count_downtime(&self, failed: &[NodeId]) {
        let Some(leader) = self.leader().map(|leader| leader.node) else { return };
        let counted = LastRun { applied: u64::MAX, ..LastRun::default() };
        let last = std::mem::replace(&mut *self.last_run.lock().expect("lock poisoned"), counted);
        for node in last.down {
            if failed.contains(&node) || leader.health.store_error(node, Instant::now()).is_some() {
                leader
                    .health
                    .use_grace(node, last.pause.min(leader.health.whole_grace(node) / PAUSES_PER_GRACE_MIN));
            }
        }
    }

    /// Ends the grace period of nodes that have not worked since the start, so that they become lost.
    pub fn give_up(&self, nodes: &[NodeId]) {
        let Some(leader) = self.leader().map(|leader| leader.node) else { return };
        nodes.iter().for_each(|node| leader.health.use_grace(*node, leader.health.whole_grace(*node)));
    }

    /// Whether a client has an open session, which holds back garbage collection.
    pub(crate) fn has_sessions(&self) -> bool {
        self.leader().is_some_and(|leader| leader.node.view().is_ok_and(|view| view.counts().sessions > 0))
    }

    /// Ends the open sessions, as the expiry of their leases would. The caller knows that no client is left.
    pub(crate) async fn end_sessions(&self) -> Result<(), WorkFailed> {
        let Some(leader) = self.leader().map(|leader| leader.node.ctx.clone()) else { return Ok(()) };
        let open = leader.view()?.sessions(None, PAGE_ROWS_MAX)?.rows;
        let sessions = open.iter().map(|session| session.id).collect();
        leader.propose_leading(Command::EndSessions { sessions }).await.map(drop)
    }
}
