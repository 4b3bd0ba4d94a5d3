//! Why other nodes send no heartbeats, as far as this one knows.

use crate::catalogue::CatalogueError;
use crate::maintain::context::NodeContext;
use farshore_core::id::NodeId;
use farshore_core::limits::NODES_MAX;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::wire::Outage;
use std::collections::BTreeMap;
use std::sync::Mutex;
use tokio::time::Instant;

/// The last report of each node.
#[derive(Default)]
pub(super) struct Outages(Mutex<BTreeMap<NodeId, (Outage, Instant)>>);

impl Outages {
    pub(crate) fn note(&self, node: NodeId, outage: Outage) {
        let mut reports = self.0.lock().expect("lock poisoned");
        reports.remove(&node);
        if (outage.is_full || outage.is_unmounted) && reports.len() < NODES_MAX {
            reports.insert(node, (outage, Instant::now()));
        }
    }

    pub(crate) fn list(&self, ctx: &NodeContext) -> Result<Vec<Outage>, CatalogueError> {
        let nodes = ctx.view()?.nodes()?;
        let silent = nodes.iter().filter(|node| !matches!(node.state, NodeState::Up | NodeState::Retired));
        Ok(silent.filter_map(|node| self.of(ctx, node)).collect())
    }

    fn of(&self, ctx: &NodeContext, node: &NodeRecord) -> Option<Outage> {
        let mut outage = Outage { is_one_way: ctx.consensus.only_answers(node.id), ..Default::default() };
        if !outage.is_one_way {
            let (reported, at) = self.0.lock().expect("lock poisoned").get(&node.id)?.clone();
            outage = reported;
            outage.ago_ms = at.elapsed().as_millis() as u64;
        }
        outage.node = node.id.0;
        Some(outage)
    }
}
