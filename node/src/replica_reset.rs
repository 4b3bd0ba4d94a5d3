//! Replaces this node's corrupt catalogue replica. No part of it is reused, even if it looks
//! intact.
//!
//! The node first has the leader remove it from the membership, since it can no longer honour its
//! votes and acknowledgements. It then moves the corrupt store aside and resyncs like a joining
//! node. It serves its shards while it waits for the leader.

use crate::catalogue_rebuild::{self, Replica};
use crate::config::Config;
use crate::identity::{Claim, IdentityError};
use crate::listen::listen;
use crate::maintain::scrub::suspects::Reports;
use crate::raft::damage;
use crate::raft::peer_identity::PeerIdentity;
use crate::rpc;
use crate::store::{ShardStore, StoreError, StoreOptions};
use farshore_core::host::{Host, KvError};
use farshore_core::id::NodeId;
use farshore_core::limits::{DISK_RESERVE_BYTES, RECOVERY_CALL_MS};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::channel::{self, Channel, connect};
use farshore_proto::status::ApiError;
use farshore_proto::tls::{Expect, Tls};
use farshore_proto::wire::GiveUpVoteRequest;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Why a corrupt replica could not be discarded. The lack of a leader is not an error.
#[derive(Debug, thiserror::Error)]
pub enum ResetError {
    /// The shard store cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The listen address cannot be bound.
    #[error("listen on {0}: {1}")]
    Listen(String, io::Error),
    /// The corrupt store cannot be moved aside.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// The bootstrap id cannot be cleared.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The disk failed.
    #[error(transparent)]
    Io(io::Error),
}

/// Delay between two rounds of asking the other nodes.
const ASK_PAUSE: Duration = Duration::from_secs(2);

/// Leaves the Raft membership and discards the corrupt replica, so that the node can start with an
/// empty one. Returns the updated claim. Waits indefinitely for a leader. Cancel-safe: every step
/// is idempotent.
pub(crate) async fn reset_replica(
    host: &Host,
    config: &Config,
    tls: &Arc<Tls>,
    claim: Claim,
) -> Result<Claim, ResetError> {
    let options = StoreOptions { capacity: config.capacity, reserve: DISK_RESERVE_BYTES };
    let (store, _) = ShardStore::open(host, config.cluster, options).await?;
    let listener = host.net.listen(&config.listen).await;
    let listener = listener.map_err(|e| ResetError::Listen(config.listen.clone(), e))?;
    let routes =
        rpc::shard_routes(config.cluster, store.clone(), Arc::new(Reports::default()), &config.admins);
    let listening = listen(listener, tls.clone(), routes);

    let (_, replica) = catalogue_rebuild::inspect_local_replica(host).await;
    let other_nodes = other_nodes(config, replica, claim.owner.node);
    let identity = PeerIdentity::new(claim, host.disk.clone());
    while let Err(why) = give_up_vote(host, tls, &other_nodes, &identity).await {
        tracing::warn!(why, "cannot discard the damaged replica yet; serving shards meanwhile");
        tokio::time::sleep(ASK_PAUSE).await;
    }
    listening.stop().await;
    drop(store);

    let claim = put_away(host, claim).await?;
    tracing::warn!("discarded the damaged replica; resyncing the catalogue from the other nodes");
    Ok(claim)
}

/// Moves the replica's store aside and resets the bootstrap id and the high-water mark.
pub(crate) async fn put_away(host: &Host, claim: Claim) -> Result<Claim, ResetError> {
    host.kv.put_away().await?;
    // The node will adopt the bootstrap id of its next leader, which may have none after a rebuild.
    let claim = claim.join(0, host.disk.as_ref()).await?;
    damage::reset_mark(host.disk.clone()).await.map_err(ResetError::Io)?;
    Ok(claim)
}

/// Every address of every other node, from the configuration and the replica, since either may be
/// stale. Closes the replica, so that its store can be moved.
pub(crate) fn other_nodes(
    config: &Config,
    replica: Option<Replica>,
    own: NodeId,
) -> BTreeSet<(NodeId, String)> {
    let seeds = config.peers.iter().chain(config.bootstrap.iter().flatten());
    let seeds = seeds.map(|seed| (seed.id, seed.addr.clone()));
    let known = replica.iter().flat_map(Replica::nodes).filter(|node| node.state != NodeState::Retired);
    seeds.chain(known.map(|node| (node.id, node.addr))).filter(|(node, _)| *node != own).collect()
}

/// Asks each node in turn, following redirects, until the leader has removed this node from the
/// membership.
pub(crate) async fn give_up_vote(
    host: &Host,
    tls: &Arc<Tls>,
    other_nodes: &BTreeSet<(NodeId, String)>,
    identity: &PeerIdentity,
) -> Result<(), String> {
    let mut last = "no leader is known".to_string();
    let mut left = Vec::from_iter(other_nodes.clone());
    let mut asked = BTreeSet::new();
    while let Some((node, addr)) = left.pop() {
        if !asked.insert((node, addr.clone())) {
            continue;
        }
        let connection = connect(host.net.clone(), tls.clone(), addr, Expect::Node(node));
        match ask(connection, identity, node).await {
            Ok(None) => return Ok(()),
            Ok(Some(leader)) => left.push((leader.id, leader.addr)),
            Err(why) => last = format!("{node}: {why}"),
        }
    }
    Err(last)
}

/// Returns `None` if this node was removed, or else the leader to ask.
async fn ask(
    connection: Channel,
    identity: &PeerIdentity,
    node: NodeId,
) -> Result<Option<NodeRecord>, ApiError> {
    let mut client = channel::raft(connection);
    let call = client.give_up_vote(identity.stamp(node, GiveUpVoteRequest {}));
    let answer = tokio::time::timeout(Duration::from_millis(RECOVERY_CALL_MS), call).await;
    let answer = answer.map_err(|_| ApiError::Unreachable("no answer in time".into()))?;
    let answer = answer.map_err(ApiError::from_status)?.into_inner();
    answer.leader.map(NodeRecord::try_from).transpose()
}
