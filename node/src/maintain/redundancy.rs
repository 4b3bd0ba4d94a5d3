//! Redundancy statistics of all packs, for the cluster status. Large catalogues are scanned page by
//! page in the background. Every node keeps its own result, so it is available without a leader.

use crate::catalogue::{CatalogueError, Safety, SafetyScan, StateHash, View};
use crate::maintain::context::NodeContext;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::store::ShardStore;
use crate::worker::{Pace, WorkFailed, Worker};
use async_trait::async_trait;
use farshore_core::id::NodeId;
use farshore_core::limits::{PAGE_ROWS_MAX, STATUS_PACKS_AT_ONCE_MAX};
use farshore_core::topology::{NodeRecord, NodeState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// Up to this many packs, a status waits for a scan if it has no current one. A cluster that starts on demand is
/// asked before its background scan can finish.
const AWAITED_PACKS_MAX: u64 = 100_000;

/// Scanning more would make a stop take too long.
const SAVED_PACKS_MAX: u64 = 1_000_000;
const SAVED_KEY: &[u8] = b"redundancy";

/// The result of the last complete scan, and when it ended. Clones share the result.
#[derive(Clone, Default)]
pub struct RedundancyCache(Arc<Mutex<Option<(Scanned, Instant)>>>);

#[derive(Clone, Serialize, Deserialize)]
struct Scanned {
    safety: Safety,
    inputs: Inputs,
}

/// What a scan began with. A change makes its result doubtful.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Inputs {
    reachable: BTreeSet<NodeId>,
    under_target: u64,
}

impl Inputs {
    fn of(view: &View, nodes: &[NodeRecord]) -> Self {
        let reachable = nodes.iter().filter(|node| node.state.answers()).map(|node| node.id).collect();
        Inputs { reachable, under_target: view.counts().under_target }
    }
}

impl RedundancyCache {
    fn set(&self, last_scan: Scanned) {
        *self.0.lock().expect("lock poisoned") = Some((last_scan, Instant::now()));
    }

    /// Scans a stopped replica, so that the command that starts it again need not wait for that.
    pub(crate) async fn save(ctx: &NodeContext) -> Result<(), WorkFailed> {
        let view = ctx.view()?;
        if !ctx.consensus.is_guest()
            && (STATUS_PACKS_AT_ONCE_MAX..SAVED_PACKS_MAX).contains(&view.counts().packs)
        {
            let scanned = scan_now(&view, view.nodes()?).await?;
            ctx.store.save_note(SAVED_KEY, &(view.state_hash(), scanned)).await?;
        }
        Ok(())
    }

    /// Takes over the saved scan, if it is of this very catalogue.
    pub(crate) fn restore(&self, store: &ShardStore, view: &View) {
        if let Ok(Some((hash, scanned))) = store.load_note::<(StateHash, Scanned)>(SAVED_KEY)
            && hash == view.state_hash()
        {
            self.set(scanned);
        }
    }

    /// Returns the statistics and whether they still describe which failures the cluster survives.
    ///
    /// A small catalogue is scanned on the spot, and so is a large one without a recent result. A very large one
    /// yields its last scan, which is outdated once a node has become unreachable, or `None` before its first.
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
            return Ok((Some(scan_now(view, nodes).await?.safety), true));
        }
        // A retired node held no shards.
        let unreachable = |node: &&NodeRecord| !node.state.answers() && node.state != NodeState::Retired;
        let last_scan = self.0.lock().expect("lock poisoned").clone();
        let inputs = Inputs::of(view, &nodes);
        let is_recent =
            last_scan.as_ref().is_some_and(|(last, at)| last.inputs == inputs && at.elapsed() < SCAN_PAUSE);
        if !is_recent && packs <= AWAITED_PACKS_MAX {
            let scanned = scan_now(view, nodes).await?;
            self.set(scanned.clone());
            return Ok((Some(scanned.safety), true));
        }
        let is_current = last_scan.as_ref().is_some_and(|(last, _)| {
            !nodes.iter().filter(unreachable).any(|node| last.inputs.reachable.contains(&node.id))
        });
        let safety = last_scan.map(|(Scanned { safety, .. }, _)| Safety {
            under_target: safety.under_target.max(inputs.under_target),
            ..safety
        });
        Ok((safety, is_current))
    }
}

async fn scan_now(view: &View, nodes: Vec<NodeRecord>) -> Result<Scanned, CatalogueError> {
    let inputs = Inputs::of(view, &nodes);
    let mut scan = SafetyScan::begin(view)?.with_nodes(nodes);
    loop {
        if let Some(safety) = scan.step(view, PAGE_ROWS_MAX)? {
            return Ok(Scanned { safety, inputs });
        }
        tokio::task::yield_now().await;
    }
}

/// The worker that scans catalogues too large to scan during a status call, one page per step.
pub(crate) struct RedundancyScanner {
    ctx: Arc<NodeContext>,
    health: FailureDetector,
    cache: RedundancyCache,
    scan: Option<(SafetyScan, Inputs)>,
}

impl RedundancyScanner {
    pub(crate) fn new(ctx: Arc<NodeContext>, health: FailureDetector, cache: RedundancyCache) -> Self {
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
        if view.counts().packs <= AWAITED_PACKS_MAX || self.ctx.consensus.is_guest() {
            self.scan = None;
            return Ok(Pace::Idle);
        }
        let (mut scan, inputs) = match self.scan.take() {
            Some(begun) => begun,
            None => {
                let nodes = self.health.observed_nodes(&self.ctx, &view)?;
                let inputs = Inputs::of(&view, &nodes);
                (SafetyScan::begin(&view)?.with_nodes(nodes), inputs)
            }
        };
        match scan.step(&view, PAGE_ROWS_MAX)? {
            Some(safety) => self.cache.set(Scanned { safety, inputs }),
            None => {
                self.scan = Some((scan, inputs));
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
