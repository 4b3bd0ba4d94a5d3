//! Slows the elections of a candidate that cannot reach a quorum.
//!
//! openraft has no pre-vote, so such a candidate raises its term at every election timeout. A
//! former voter with a stale log can be in that state while the leader reaches it as a learner. Its
//! higher term then deposes each leader, and it catches up only once a leader's term is the higher
//! one. The backoff makes sure that the terms of the real voters rise faster.

use crate::raft::reachability::LastContact;
use crate::raft::types::{Metrics, Replica};
use farshore_core::id::NodeId;
use openraft::ServerState;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A candidate counts as isolated after this many election timeouts without a quorum.
const ISOLATED_TIMEOUTS: u32 = 10;
/// The pause between its elections, in election timeouts. The real voters need at most two: one for
/// the old leader's lease to expire and one for their own timer.
const PAUSE_TIMEOUTS: u32 = 3;

/// Runs until the replica is dropped. `election_timeout` is the longest one.
pub(super) async fn run(replica: Replica, last_contact: LastContact, election_timeout: Duration) {
    let mut metrics = replica.metrics();
    let span = election_timeout * ISOLATED_TIMEOUTS;
    while metrics.wait_for(|now| now.state == ServerState::Candidate).await.is_ok() {
        match timeout(span, metrics.wait_for(|now| now.state != ServerState::Candidate)).await {
            Ok(Ok(_)) => continue,
            Ok(Err(_)) => return,
            Err(_) => {}
        }
        while is_isolated(&metrics.borrow(), &last_contact, span) {
            let term = metrics.borrow().current_term;
            replica.runtime_config().elect(false);
            sleep(election_timeout * PAUSE_TIMEOUTS).await;
            replica.runtime_config().elect(true);
            let has_moved_on =
                |now: &Metrics| now.current_term != term || now.state != ServerState::Candidate;
            if metrics.wait_for(has_moved_on).await.is_err() {
                return;
            }
        }
    }
}

/// Whether this node is a candidate that had no contact with a majority of its voters within
/// `span`.
fn is_isolated(metrics: &Metrics, last_contact: &LastContact, span: Duration) -> bool {
    let voters: Vec<u64> = metrics.membership_config.membership().voter_ids().collect();
    let reached = voters.iter().filter(|id| **id == metrics.id || last_contact.within(NodeId(**id), span));
    metrics.state == ServerState::Candidate && reached.count() <= voters.len() / 2
}
