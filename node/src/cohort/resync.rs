//! Waits for nodes that copy the catalogue. A large one takes minutes, and a stop makes the copy start over.

use super::Cohort;
use crate::guest::Neighbours;
use crate::maintain::Shared;
use farshore_core::limits::RAFT_SNAPSHOT_TRANSFER_MS;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a wait goes on without a transfer. The leader begins or repeats one sooner.
const PAUSE_MAX: Duration = Duration::from_secs(15);
const WAIT_MAX: Duration = Duration::from_millis(RAFT_SNAPSHOT_TRANSFER_MS);
const POLL: Duration = Duration::from_millis(100);

/// Whether one of the nodes is receiving the catalogue.
pub fn is_receiving_snapshot(cohort: &Cohort) -> bool {
    cohort.members().nodes().any(|node| node.consensus.is_receiving_snapshot())
}

fn lacks_catalogue(node: &Shared) -> bool {
    node.consensus.catalogue().applied() == 0 || node.consensus.is_receiving_snapshot()
}

fn refuses_shards(node: &Shared) -> bool {
    !node.store.standing().permits_writes()
}

impl Cohort {
    /// Whether a store takes no shards until its node has the catalogue of a leader in this process.
    pub(super) fn is_blocked_by_resync(&self) -> bool {
        self.leader().is_some()
            && self.members().nodes().any(|node| refuses_shards(node) && lacks_catalogue(node))
    }

    pub(super) async fn await_unblocked(&self) {
        self.await_transfers(refuses_shards).await;
    }

    pub(super) async fn await_resyncs(&self) {
        if self.knows_leader() {
            self.await_transfers(lacks_catalogue).await;
        }
    }

    async fn await_transfers(&self, is_pending: fn(&Shared) -> bool) {
        let began = Instant::now();
        let mut received_at = began;
        while self.members().nodes().any(is_pending)
            && received_at.elapsed() < PAUSE_MAX
            && began.elapsed() < WAIT_MAX
        {
            sleep(POLL).await;
            if is_receiving_snapshot(self) {
                received_at = Instant::now();
            }
        }
    }
}
