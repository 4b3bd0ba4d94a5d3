//! Redundancy statistics of all packs, for the cluster status. Large catalogues are scanned page by
//! page in the background. Every node keeps its own result, so it is available without a leader.

use crate::catalogue::{CatalogueError, Safety, SafetyScan};
use crate::maintain::Shared;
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
#[derive(Default)]
pub struct Surveyed(Mutex<Option<(Safety, BTreeSet<NodeId>)>>);

impl Surveyed {
    fn set(&self, looked: (Safety, BTreeSet<NodeId>)) {
        *self.0.lock().expect("no holder of this lock panics") = Some(looked);
    }

    /// Returns the statistics and whether they still describe which failures the cluster survives.
    ///
    /// A small catalogue is scanned on the spot. A large one yields the last background scan, or
    /// `None` before the first has finished. That result is outdated once a node has become
    /// unreachable.
    pub async fn get(&self, shared: &Shared) -> Result<(Option<Safety>, bool), CatalogueError> {
        let view = shared.view()?;
        if view.counts().packs <= STATUS_PACKS_AT_ONCE_MAX {
            let mut scan = SafetyScan::begin(&view)?.knowing(shared.nodes_as_heard(&view)?);
            loop {
                if let Some(safety) = scan.step(&view, PAGE_ROWS_MAX)? {
                    return Ok((Some(safety), true));
                }
                tokio::task::yield_now().await;
            }
        }
        let nodes = shared.nodes_as_heard(&view)?;
        // A retired node held no shards.
        let silent = |node: &&NodeRecord| !node.state.answers() && node.state != NodeState::Retired;
        let looked = self.0.lock().expect("no holder of this lock panics").clone();
        let holds = looked
            .as_ref()
            .is_some_and(|(_, then)| !nodes.iter().filter(silent).any(|node| then.contains(&node.id)));
        let listed = view.counts().under_target;
        let safety = looked.map(|(seen, _)| Safety { under_target: seen.under_target.max(listed), ..seen });
        Ok((safety, holds))
    }
}

fn answering(nodes: &[NodeRecord]) -> BTreeSet<NodeId> {
    nodes.iter().filter(|node| node.state.answers()).map(|node| node.id).collect()
}

/// The worker that scans catalogues too large to scan during a status call, one page per step.
pub struct Survey {
    shared: Arc<Shared>,
    scan: Option<(SafetyScan, BTreeSet<NodeId>)>,
}

impl Survey {
    pub fn new(shared: Arc<Shared>) -> Self {
        Survey { shared, scan: None }
    }
}

/// Pause between pages, so that a scan of millions of packs does not monopolise the replica.
const PAGE_PAUSE: Duration = Duration::from_millis(50);
/// Pause between scans.
const LOOK_PAUSE: Duration = Duration::from_secs(10);

#[async_trait]
impl Worker for Survey {
    fn name(&self) -> &'static str {
        "survey"
    }

    async fn work(&mut self) -> Result<Pace, WorkFailed> {
        let view = self.shared.view()?;
        if view.counts().packs <= STATUS_PACKS_AT_ONCE_MAX {
            self.scan = None;
            return Ok(Pace::Idle);
        }
        let (mut scan, who) = match self.scan.take() {
            Some(begun) => begun,
            None => {
                let nodes = self.shared.nodes_as_heard(&view)?;
                let who = answering(&nodes);
                (SafetyScan::begin(&view)?.knowing(nodes), who)
            }
        };
        match scan.step(&view, PAGE_ROWS_MAX)? {
            Some(safety) => self.shared.surveyed.set((safety, who)),
            None => {
                self.scan = Some((scan, who));
                return Ok(Pace::Throttled(PAGE_PAUSE));
            }
        }
        Ok(Pace::Idle)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(LOOK_PAUSE).await;
    }
}
