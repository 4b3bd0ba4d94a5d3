//! The safety check before a stopped node discards its replica and rejoins the cluster.

use super::claim_existing_directory;
use crate::catalogue_rebuild;
use crate::config::Config;
use crate::identity::Identity;
use crate::raft::peer_identity::PeerIdentity;
use crate::replica_reset;
use crate::rpc;
use crate::run::{StartError, own_id};
use farshore_core::host::{Host, KvError, KvRole};
use farshore_core::id::ClusterId;
use farshore_core::limits::RECOVERY_CALL_MS;
use farshore_proto::channel::{Channel, connect};
use farshore_proto::tls::{Credentials, Expect, Tls};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Why a node may not discard its replica.
#[derive(Debug, thiserror::Error)]
pub enum RejoinError {
    /// An error that a normal start would also hit.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The replica's store is in use.
    #[error("the node is running; stop it first")]
    Running,
    /// The confirmation does not name this cluster.
    #[error(
        "this node's replica: {0};\nnothing was changed. To discard it and resync the catalogue \
         from the other nodes, run this again with `--i-give-up-this-replica {1}`; the shards are \
         kept"
    )]
    Unconfirmed(String, ClusterId),
    /// The node is still a voter. A voter that forgets its vote could vote twice in one term.
    #[error(
        "this node is a voter, and the leader must remove its vote before its replica can be \
         discarded: {0}. Run this again once a majority of the voters is up"
    )]
    Votes(String),
    /// No node could confirm whether this one is a voter.
    #[error(
        "no node confirms that this one has no vote: the other nodes must be running and have a \
         leader before this one can resync. If they do, add the leader to `[[peers]]` in this \
         node's configuration. If every node was rolled back, see docs/cluster/outages.md"
    )]
    NobodyConfirms,
}

/// Checks that a stopped node may discard its replica: a leader must confirm that it is no voter,
/// or remove it from the voters. Returns a description of the replica.
///
/// The caller then moves the replica's files away and calls [`catalogue_rebuild::reset_markers`].
/// Until then the replica is intact.
pub async fn may_rejoin(
    host: Host,
    config: Config,
    credentials: Credentials,
    confirmed: Option<&str>,
) -> Result<String, RejoinError> {
    let tls = Arc::new(Tls::new(&credentials, host.clock.clone()).map_err(StartError::from)?);
    let id = own_id(&tls, &config)?;
    let identity = Identity { cluster: config.cluster, node: id };
    let claim = claim_existing_directory(&host, identity).await?;
    if let Err(KvError::InUse) = host.kv.open(KvRole::Catalogue).await {
        return Err(RejoinError::Running);
    }
    let (remains, replica) = catalogue_rebuild::inspect_local_replica(&host).await;
    let others = replica_reset::other_nodes(&config, replica, id);
    if confirmed != Some(config.cluster.to_string().as_str()) {
        return Err(RejoinError::Unconfirmed(remains.words, config.cluster));
    }
    let connection = |(node, addr)| connect(host.net.clone(), tls.clone(), addr, Expect::Node(node));
    let connections: Vec<Channel> = others.iter().cloned().map(connection).collect();
    let peer_identity = PeerIdentity::new(claim, host.disk.clone());
    let deadline = Instant::now() + Duration::from_millis(REJOIN_WAIT_MS);
    loop {
        let asked = connections.iter().map(|connection| rpc::probe::has_vote(connection.clone(), id));
        let answers = futures_util::future::join_all(asked).await;
        let refusal = match answers.into_iter().flatten().max() {
            Some(false) => return Ok(remains.words),
            Some(true) => match replica_reset::give_up_vote(&host, &tls, &others, &peer_identity).await {
                Ok(()) => return Ok(remains.words),
                Err(why) => RejoinError::Votes(why),
            },
            None => RejoinError::NobodyConfirms,
        };
        // Nodes that have just started may still be electing a leader.
        if Instant::now() >= deadline {
            return Err(refusal);
        }
        tokio::time::sleep(Duration::from_millis(REJOIN_WAIT_MS / 20)).await;
    }
}

/// How long to wait for a leader's confirmation.
const REJOIN_WAIT_MS: u64 = 2 * RECOVERY_CALL_MS;
