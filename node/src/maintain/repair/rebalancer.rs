//! Rebalancing: while nothing needs repair, moves shards from fuller to emptier nodes of a region.

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::plan::rebalance::{Fill, Fills, plan_rebalance};
use crate::plan::{Rebuild, leaves, packs_of};
use crate::worker::WorkFailed;
use farshore_core::id::{NodeId, PackNo};
use farshore_core::limits::{DISK_RESERVE_BYTES, SWEEP_COPIES_MAX};
use farshore_core::topology::{NodeRecord, NodeState};
use tokio::time::Instant;

/// Packs read between yields.
const PACKS_PER_PAGE: usize = 256;
/// Shards moved before the usage of the nodes is measured again.
const MOVES_MAX: usize = 64;

/// Plans one batch of rebalancing moves.
pub(super) struct Rebalancer<'a> {
    pub ctx: &'a NodeContext,
    pub health: &'a FailureDetector,
    /// The [`leaving_nodes`] when the scan began. Planning stops if they change.
    pub leaving: &'a [NodeId],
}

impl Rebalancer<'_> {
    /// Returns the next moves, limited to those for which `may_start` holds.
    pub(crate) async fn plan(
        &self,
        now: Instant,
        may_start: impl Fn(&Rebuild) -> bool,
    ) -> Result<Vec<Rebuild>, WorkFailed> {
        let view = self.ctx.view()?;
        let nodes = view.nodes()?;
        // Condemned copies count towards a node's usage until they are swept.
        if has_pending_sweeps(&view, &nodes)? || nodes.iter().any(|node| node.state == NodeState::Draining) {
            return Ok(Vec::new());
        }
        let mut fills = self.usage(&nodes, now);
        let mut tasks = Vec::new();
        // The largest imbalance may allow no move, if its stripes have shards on both nodes.
        for imbalance in fills.imbalances(&nodes) {
            let mut from = Some(PackNo(0));
            while let Some(start) = from
                && tasks.len() < MOVES_MAX
            {
                if leaving_nodes(self.ctx)? != self.leaving {
                    return Ok(tasks);
                }
                let (page, next) = packs_of(&view, imbalance.from, start, PACKS_PER_PAGE)?;
                let moves = plan_rebalance(&page, &imbalance, &mut fills, MOVES_MAX - tasks.len());
                tasks.extend(moves.into_iter().filter(|task| may_start(task)));
                from = next;
                tokio::task::yield_now().await;
            }
            if !tasks.is_empty() {
                break;
            }
        }
        Ok(tasks)
    }

    /// The usage of each node. One that has not reported to this leader is left out, not taken as
    /// empty.
    fn usage(&self, nodes: &[NodeRecord], now: Instant) -> Fills {
        let fill = |node: &NodeRecord| {
            let load = self.health.of(node.id, node.state, now).load?;
            let most = load.used.saturating_add(load.free.saturating_sub(DISK_RESERVE_BYTES));
            Some((node.id, Fill { used: load.used, most }))
        };
        Fills(nodes.iter().filter(|node| node.takes_shards()).filter_map(fill).collect())
    }
}

/// The nodes whose shards must move elsewhere.
pub(super) fn leaving_nodes(ctx: &NodeContext) -> Result<Vec<NodeId>, WorkFailed> {
    let nodes = ctx.view()?.nodes()?;
    Ok(nodes.iter().filter(|node| leaves(node)).map(|node| node.id).collect())
}

/// Whether a node that accepts shards has copies to delete, apart from those that it keeps because
/// they may be a pack's last.
fn has_pending_sweeps(view: &View, nodes: &[NodeRecord]) -> Result<bool, WorkFailed> {
    if view.counts().condemned == 0 {
        return Ok(false);
    }
    let answers = |id| nodes.iter().any(|node| node.id == id && node.state.answers());
    for node in nodes.iter().filter(|node| node.takes_shards()) {
        for copy in view.condemned(node.id, None, SWEEP_COPIES_MAX)?.rows {
            let pack = view.pack_of_stripe(copy.shard.stripe)?;
            if !pack.is_some_and(|pack| pack.stripe.is_lost(answers)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
