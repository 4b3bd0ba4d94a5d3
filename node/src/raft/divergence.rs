//! Stops a replica whose leader has lost committed entries, as a sole voter has after a rollback.
//!
//! openraft would truncate those entries, although they are applied. If the leader uses a term again, its new
//! entries even have the ids of the lost ones, so the contents are compared too.

use super::snapshot::{Frozen, Received, staging_error};
use super::types::{LogId, Types, Vote};
use super::{Consensus, RaftStoreError};
use farshore_core::id::NodeId;
use farshore_proto::status::ApiError;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;

type Append = AppendEntriesRequest<Types>;

impl Consensus {
    /// Refuses an append that contradicts an applied entry, and every append after it.
    pub(crate) fn check_same_history(&self, append: &Append) -> Result<(), ApiError> {
        self.refuse_if(self.contradicts(append).map_err(|e| ApiError::Internal(e.to_string()))?, append.vote)
    }

    /// Likewise for a snapshot, which has no entries to compare.
    pub(super) fn check_snapshot_history(&self, received: &Received, vote: Vote) -> Result<(), ApiError> {
        let has_diverged = Frozen::of(&self.inner.catalogue).and_then(|own| received.contradicts(&own));
        self.refuse_if(has_diverged.map_err(staging_error)?, vote)
    }

    fn refuse_if(&self, has_diverged: bool, vote: Vote) -> Result<(), ApiError> {
        if has_diverged {
            self.inner.diverged_from.send_replace(Some(NodeId(vote.leader_id.node_id)));
        }
        self.inner.diverged_from.borrow().map_or(Ok(()), |leader| Err(ApiError::Invalid(explain(leader))))
    }

    /// Waits until a leader has been refused, and returns a message for the operator. Cancel-safe.
    pub(super) async fn diverged(&self) -> String {
        let mut seen = self.inner.diverged_from.subscribe();
        let leader = seen.wait_for(Option::is_some).await.ok().and_then(|leader| *leader);
        let Some(leader) = leader else { return std::future::pending().await };
        explain(leader)
    }

    /// The usual append follows the last applied entry, and needs no read.
    fn contradicts(&self, append: &Append) -> Result<bool, RaftStoreError> {
        let Some(applied) = self.known_to_leader(append) else { return Ok(false) };
        let own = |id: &LogId| match (1..=applied.index).contains(&id.index) {
            true => self.inner.log.entry(id.index),
            false => Ok(None),
        };
        let mut differs = match append.prev_log_id.filter(|prev| *prev != applied) {
            Some(prev) => own(&prev)?.is_some_and(|own| own.log_id != prev),
            None => false,
        };
        for entry in &append.entries {
            differs |= own(&entry.log_id)?.is_some_and(|own| own != *entry);
        }
        // Below a snapshot that was just installed, the log may have entries that never committed.
        Ok(differs && own(&applied)?.is_some_and(|own| own.log_id == applied))
    }

    /// The last applied entry, unless the sender is a deposed leader, which may rightly lack it.
    fn known_to_leader(&self, append: &Append) -> Option<LogId> {
        let metrics = self.inner.replica.metrics();
        let metrics = metrics.borrow_watched();
        if append.vote.leader_id >= metrics.vote.leader_id { metrics.last_applied } else { None }
    }
}

fn explain(leader: NodeId) -> String {
    format!(
        "its leader, node {leader}, was rolled back and lacks changes that this replica has; stop that node, and \
         see docs/cluster/outages.md"
    )
}
