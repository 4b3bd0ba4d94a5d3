//! Redundancy statistics of all packs, for the cluster status. Large catalogues are scanned page by
//! page in the background. Every node keeps its own result, so it is available without a leader.

use crate::catalogue::{CatalogueError, Safety, SafetyScan};
use crate::maintain::context::NodeContext;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::id::NodeId;
use farshore_core::limits::{PAGE_ROWS_MAX, STATUS_PACKS_AT_ONCE_MAX};
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The result of the last complete scan, and the nodes that were reachable when it started. Clones
/// share the result.
#[derive(Clone, Default)]
pub struct RedundancyCache(Arc<Mutex<Option<Scanned>>>);

type Scanned = (Safety, BTreeSet<NodeId>);

impl RedundancyCache {
    fn set(&self, last_scan: Scanned) {
        *self.0.lock().expect("lock poisoned") = Some(last_scan);
    }

    /// Returns the statistics and whether they still describe which failures the cluster survives.
    ///
    /// A small catalogue is scanned on the spot. A large one yields the last background scan, or
    /// `None` before the first has finished. That result is outdated once a node has become
    /// unreachable.
    pub(crate) async fn current(
        &self,
        ctx: &NodeContext,
        health: &FailureDetector,
    ) -> Result<(Option<Safety>, bool), CatalogueError> {
        let view = ctx.view()?;
        if view.counts().packs <= STATUS_PACKS_AT_ONCE_MAX {
            let mut scan = SafetyScan::begin(&view)?.with_nodes(health.observed_nodes(ctx, &view)?);
            loop {
                if let Some(safety) = scan.step(&view, PAGE_ROWS_MAX)? {
                    return Ok((Some(safety), true));
                }
                tokio::task::yield_now().await;
            }
        }
        let nodes = health.observed_nodes(ctx, &view)?;
        // A retired node held no shards.
        let unreachable = |node: &&NodeRecord| !node.state.answers() && node.state != NodeState::Retired;
        let last_scan = self.0.lock().expect("lock poisoned").clone();
        let is_current = last_scan
            .as_ref()
            .is_some_and(|(_, then)| !nodes.iter().filter(unreachable).any(|node| then.contains(&node.id)));
        let listed = view.counts().under_target;
        let safety =
            last_scan.map(|(seen, _)| Safety { under_target: seen.under_target.max(listed), ..seen });
        Ok((safety, is_current))
    }
}

fn reachable(nodes: &[NodeRecord]) -> BTreeSet<NodeId> {
    nodes.iter().filter(|node| node.state.answers()).map(|node| node.id).collect()
}

/// The worker that scans catalogues too large to scan during a status call, one page per step.
pub struct RedundancyScanner {
    ctx: Arc<NodeContext>,
    health: FailureDetector,
    cache: RedundancyCache,
    scan: Option<(SafetyScan, BTreeSet<NodeId>)>,
}

impl RedundancyScanner {
    pub(crate) fn from_parts(ctx: Arc<NodeContext>, health: FailureDetector, cache: RedundancyCache) -> Self {
        RedundancyScanner { ctx, health, cache, scan: None }
    }
}

/// Pause between pages, so that a scan of millions of packs does not monopolise the replica.
const PAGE_PAUSE: Duration = Duration::from_millis(50);
/// Pause between scans.
const SCAN_PAUSE: Duration = Duration::from_secs(10);

#[async_trait]
impl Worker for RedundancyScanner {
    fn name(&self) -> &'static str {
        "survey"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let view = self.ctx.view()?;
        if view.counts().packs <= STATUS_PACKS_AT_ONCE_MAX {
            self.scan = None;
            return Ok(Pace::Idle);
        }
        let (mut scan, reachable_then) = match self.scan.take() {
            Some(begun) => begun,
            None => {
                let nodes = self.health.observed_nodes(&self.ctx, &view)?;
                let reachable_then = reachable(&nodes);
                (SafetyScan::begin(&view)?.with_nodes(nodes), reachable_then)
            }
        };
        match scan.step(&view, PAGE_ROWS_MAX)? {
            Some(safety) => self.cache.set((safety, reachable_then)),
            None => {
                self.scan = Some((scan, reachable_then));
                return Ok(Pace::Throttled(PAGE_PAUSE));
            }
        }
        Ok(Pace::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(SCAN_PAUSE).await;
    }
}
