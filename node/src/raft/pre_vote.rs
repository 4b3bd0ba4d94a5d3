//! Keeps a sole voter that was rolled back from electing itself.
//!
//! Any other candidate with an old log loses its election. A sole voter needs no vote, and as leader
//! it would overwrite what the other replicas have committed. So it asks them where their logs end.

use crate::raft::Replica;
use crate::raft::network::{Link, Network};
use crate::raft::types::{LogId, Metrics, Vote};
use farshore_core::id::NodeId;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::VoteRequest;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Returns once the replica, whose log ended with `own_last` at its start, may stand for election.
/// Learners get `patience` to answer, because the cluster must work without them.
pub(super) async fn run(replica: &Replica, network: Network, own_last: Option<LogId>, patience: Duration) {
    let mut metrics = replica.metrics();
    let at_start = metrics.borrow_watched().clone();
    if !is_sole_voter(&at_start) {
        return;
    }
    let Some(own_last) = own_last else { return };
    // The nodes of one process hold their election at once.
    let has_campaigned =
        |now: &Metrics| now.current_term > at_start.current_term && now.vote.leader_id.node_id == now.id;
    let answers = tokio::select! {
        biased;
        _ = metrics.wait_until(has_campaigned) => return,
        answers = ask_learners(&at_start, network, patience) => answers,
    };
    let ahead = answers.into_iter().filter(|(last, _)| proves_rollback(at_start.id, own_last, *last)).max();
    let Some((last, node)) = ahead else { return };
    tracing::error!(
        "this node was rolled back: node {node} has a later catalogue. It waits for another leader; if there \
         is no other voter, see docs/cluster/outages.md"
    );
    // An error means that the replica has stopped.
    let _ = metrics.wait_until(|now| !is_sole_voter(now) || now.last_applied >= Some(last)).await;
}

fn is_sole_voter(metrics: &Metrics) -> bool {
    metrics.membership_config.membership().voter_ids().eq([metrics.id])
}

/// A leader that has made another node the sole voter may still append entries that never commit.
/// Any other entry was in the sole voter's log first.
fn proves_rollback(own: u64, own_last: LogId, theirs: LogId) -> bool {
    let is_of_former_leader = theirs.leader_id == own_last.leader_id && theirs.leader_id.node_id != own;
    theirs > own_last && !is_of_former_leader
}

/// The last entry of each learner that has one and answers in time.
async fn ask_learners(metrics: &Metrics, mut network: Network, patience: Duration) -> Vec<(LogId, NodeId)> {
    let vote = Vote::new(metrics.current_term, metrics.id);
    let mut calls = Vec::new();
    for (&id, node) in metrics.membership_config.nodes().filter(|(id, _)| **id != metrics.id) {
        let call = last_log_id(network.new_client(id, node).await, vote, network.pause, patience);
        calls.push(async move { Some((timeout(patience, call).await.ok()??, NodeId(id))) });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// A replica refuses a candidate without a log, and names its own last entry.
async fn last_log_id(mut link: Link, vote: Vote, pause: Duration, ttl: Duration) -> Option<LogId> {
    loop {
        match link.vote(VoteRequest::new(vote, None), RPCOption::new(ttl)).await {
            Ok(answer) => return answer.last_log_id,
            Err(_) => sleep(pause).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    #[test]
    fn only_an_entry_that_the_sole_voter_once_had_proves_a_rollback() {
        let entry = |term, leader, index| LogId::new(LeaderId { term, node_id: leader }, index);
        for (own_last, theirs, expected) in [
            (entry(2, 1, 9), entry(2, 1, 9), false),
            (entry(2, 1, 9), entry(1, 7, 20), false),
            (entry(2, 7, 9), entry(2, 7, 10), false),
            (entry(2, 1, 9), entry(2, 1, 10), true),
            (entry(2, 1, 9), entry(3, 7, 12), true),
            (entry(2, 7, 9), entry(3, 1, 10), true),
        ] {
            assert_eq!(proves_rollback(1, own_last, theirs), expected, "{own_last} {theirs}");
        }
    }
}
