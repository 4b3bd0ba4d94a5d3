//! Questions to another node, answered from its status. Startup, recovery and revocation use them.

use farshore_core::id::NodeId;
use farshore_core::limits::STATUS_CONFIRM_MS;
use farshore_proto::channel;
use farshore_proto::channel::Channel;
use farshore_proto::wire::{NodeStatus, StatusReply, StatusRequest};
use std::time::Duration;
use tonic::Response;

/// The bootstrap state that a node reports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BootstrapState {
    /// The node that replied.
    pub node: NodeId,
    /// Its bootstrap id, or 0 if it has none.
    pub formation: u64,
    /// Whether it has applied any log entry.
    pub formed: bool,
}

/// Returns the peer's bootstrap state, or `None` if it does not reply in time.
pub(crate) async fn bootstrap_state(peer: Channel) -> Option<BootstrapState> {
    let reply = status_from(peer).await?;
    Some(BootstrapState {
        node: NodeId(reply.answering),
        formation: reply.formation,
        formed: reply.applied > 0,
    })
}

/// Whether the peer knows the node `id`; false if it does not reply in time.
pub(crate) async fn knows_node(peer: Channel, id: NodeId) -> bool {
    let nodes = status_from(peer).await.map_or_else(Vec::new, |reply| reply.nodes);
    nodes.iter().filter_map(|n| n.node.as_ref()).any(|node| node.id == id.0)
}

/// Returns the peer's last applied log index, or `None` if it does not reply in time.
pub(crate) async fn applied_index(peer: Channel) -> Option<u64> {
    Some(status_from(peer).await?.applied)
}

/// Whether the peer is a running node, in any state.
pub(crate) async fn is_running(peer: Channel) -> bool {
    status_from(peer).await.is_some()
}

/// Whether `id` is a voter. Returns `None` unless the peer is a leader confirmed by a quorum.
pub(crate) async fn has_vote(peer: Channel, id: NodeId) -> Option<bool> {
    let reply = status_from(peer).await?;
    let votes = |status: &NodeStatus| status.voter && status.node.as_ref().is_some_and(|n| n.id == id.0);
    (!reply.stale).then(|| reply.nodes.iter().any(votes))
}

async fn status_from(peer: Channel) -> Option<StatusReply> {
    let mut admin = channel::admin(peer);
    let limit = Duration::from_millis(STATUS_CONFIRM_MS * 2);
    let answer = tokio::time::timeout(limit, admin.status(StatusRequest {})).await;
    answer.ok()?.ok().map(Response::into_inner)
}
