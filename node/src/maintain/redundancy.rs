//! Redundancy statistics of all packs, for the cluster status. Large catalogues are scanned page by
//! page in the background. Every node keeps its own result, so it is available without a leader.

use crate::catalogue::{CatalogueError, Safety, SafetyScan, View};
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

/// Up to this many packs, a status waits for a scan if it has no current one. A cluster that starts on demand is
/// asked before its background scan can finish.
const AWAITED_PACKS_MAX: u64 = 100_000;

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
    /// A small catalogue is scanned on the spot. A large one yields its last scan, which is outdated once a node
    /// has become unreachable. Only a very large one yields an outdated scan, or `None` before its first.
    pub(crate) async fn current(
        &self,
        ctx: &NodeContext,
        health: &FailureDetector,
    ) -> Result<(Option<Safety>, bool), CatalogueError> {
        let view = ctx.view()?;
        let nodes = health.observed_nodes(ctx, &view)?;
        self.current_for(&view, nodes, view.counts().packs).await
    }

    async fn current_for(
        &self,
        view: &View,
        nodes: Vec<NodeRecord>,
        packs: u64,
    ) -> Result<(Option<Safety>, bool), CatalogueError> {
        if packs <= STATUS_PACKS_AT_ONCE_MAX {
            return Ok((Some(scan_now(view, nodes).await?), true));
        }
        // A retired node held no shards.
        let unreachable = |node: &&NodeRecord| !node.state.answers() && node.state != NodeState::Retired;
        let last_scan = self.0.lock().expect("lock poisoned").clone();
        let is_current = last_scan
            .as_ref()
            .is_some_and(|(_, then)| !nodes.iter().filter(unreachable).any(|node| then.contains(&node.id)));
        if !is_current && packs <= AWAITED_PACKS_MAX {
            let reachable_then = reachable(&nodes);
            let safety = scan_now(view, nodes).await?;
            self.set((safety.clone(), reachable_then));
            return Ok((Some(safety), true));
        }
        let listed = view.counts().under_target;
        let safety =
            last_scan.map(|(seen, _)| Safety { under_target: seen.under_target.max(listed), ..seen });
        Ok((safety, is_current))
    }
}

async fn scan_now(view: &View, nodes: Vec<NodeRecord>) -> Result<Safety, CatalogueError> {
    let mut scan = SafetyScan::begin(view)?.with_nodes(nodes);
    loop {
        if let Some(safety) = scan.step(view, PAGE_ROWS_MAX)? {
            return Ok(safety);
        }
        tokio::task::yield_now().await;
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

#[tokio::test]
async fn the_first_status_of_a_terabyte_has_a_result() {
    let catalogue = crate::catalogue::Catalogue::open(Arc::new(crate::kv::memory::MemoryKv::new())).unwrap();
    let view = catalogue.view().unwrap();
    let cache = RedundancyCache::default();
    assert_eq!(cache.current_for(&view, vec![], 1_000_000).await.unwrap(), (None, false));
    assert!(matches!(cache.current_for(&view, vec![], 30_000).await.unwrap(), (Some(_), true)));
}
