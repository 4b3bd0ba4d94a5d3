//! How safe the packs are, looked at page by page in the background, for the status. Every node keeps its own answer, so
//! that one survives anything.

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

/// The last finished look, and who answered when it began.
#[derive(Default)]
pub struct Surveyed(Mutex<Option<(Safety, BTreeSet<NodeId>)>>);

impl Surveyed {
    fn set(&self, looked: (Safety, BTreeSet<NodeId>)) {
        *self.0.lock().expect("no holder of this lock panics") = Some(looked);
    }

    /// As of now while the catalogue is small, else as of the last look; `None` before the first has ended. And whether it
    /// says what can be lost now: not once somebody has fallen silent since.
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
        // Who has retired was empty.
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

/// Looks at one page a unit, for catalogues that are too large to look at while an operator waits.
pub struct Survey {
    shared: Arc<Shared>,
    scan: Option<(SafetyScan, BTreeSet<NodeId>)>,
}

impl Survey {
    /// Starts with the first pack.
    pub fn new(shared: Arc<Shared>) -> Self {
        Survey { shared, scan: None }
    }
}

/// Between pages, so that a look at millions of packs leaves the replica to others.
const PAGE_PAUSE: Duration = Duration::from_millis(50);
/// Between looks.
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
