//! Disaster recovery.

use crate::catalogue::Catalogue;
use crate::catalogue_rebuild::{self, Ground};
use crate::config::Config;
use crate::identity::{Claim, Identity};
use crate::listen::{Listening, listen};
use crate::maintain::scrub::suspects::Reports;
use crate::raft::RaftStoreError;
use crate::raft::force_new_cluster::{self, Found, ReseatError, Seat, Unfinished};
use crate::raft::peer_identity::Passport;
use crate::replica_reset::{self, RestoreError};
use crate::rpc;
use crate::run::{StartError, check_cluster, own_id, own_record};
use crate::store::{ShardStore, StoreError, StoreOptions};
use farshore_core::health::NodeHealth;
use farshore_core::host::{Host, KvError, KvRole};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::limits::{DISK_RESERVE_BYTES, RECOVERY_CALL_MS};
use farshore_core::units::rfc3339;
use farshore_proto::channel::{Channel, connect};
use farshore_proto::peers::Peers;
use farshore_proto::shard_client::GrpcShards;
use farshore_proto::tls::{Credentials, Expect, Tls};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// A node in recovery mode, which serves only its shards.
pub struct Rescue {
    ground: Arc<Ground>,
    listening: Listening,
}

impl Rescue {
    /// Opens the shard store, inspects the local replica, and starts serving the recovery RPCs.
    pub async fn start(host: Host, config: Config, credentials: Credentials) -> Result<Self, StartError> {
        let tls = Arc::new(Tls::new(&credentials, host.clock.clone())?);
        let id = own_id(&tls, &config)?;
        claim_what_is_there(&host, Identity { cluster: config.cluster, node: id }).await?;
        let options = StoreOptions { capacity: config.capacity, reserve: DISK_RESERVE_BYTES };
        let (store, audit) = ShardStore::open(&host, config.cluster, options).await?;
        tracing::info!(?audit, "shards audited");
        let (remains, replica) = catalogue_rebuild::remains(&host).await;
        tracing::info!(?remains, "looked for a replica");

        let listener = host.net.listen(&config.listen).await;
        let listener = listener.map_err(|e| StartError::Listen(config.listen.clone(), e))?;
        let own = own_record(id, &config, &listener.local_addr());
        let peers = Arc::new(Peers::new(host.net.clone(), tls.clone()));
        config.peers.iter().for_each(|seed| peers.set(seed.id, &seed.addr));
        peers.set(own.id, &own.addr);
        let ground = Arc::new(Ground {
            cluster: config.cluster,
            own,
            host,
            store: store.clone(),
            shards: Arc::new(GrpcShards::new(peers.clone())),
            peers,
            reached: NodeHealth::new(),
            remains,
            replica: Mutex::new((replica, None)),
            running: std::sync::Mutex::default(),
            finished: watch::Sender::new(false),
        });
        let routes = rpc::recovery_routes(&ground, Arc::new(Reports::default()), &config.admins);
        tracing::warn!("serving shards only, for a recovery of the catalogue");
        Ok(Rescue { ground, listening: listen(listener, tls, routes) })
    }

    /// The state that its RPC services share.
    pub fn ground(&self) -> &Arc<Ground> {
        &self.ground
    }

    /// Waits until the operator ends the recovery. Cancel-safe.
    pub async fn finished(&self) {
        let mut finished = self.ground.finished.subscribe();
        // An error means that the sender was dropped, which also ends the recovery.
        let _ = finished.wait_for(|finished| *finished).await;
    }

    /// Waits for running calls and shuts down. A running rebuild is cancelled and can be repeated.
    pub async fn stop(self) {
        drop(self.ground.running.lock().expect("no holder of this lock panics").take());
        self.listening.stop().await;
    }
}

/// Claims the data directory as a normal start does, but rejects an empty one. Claiming it would
/// hide from the next start that it was wiped.
async fn claim_what_is_there(host: &Host, identity: Identity) -> Result<Claim, StartError> {
    let disk = host.disk.as_ref();
    let claimed = Identity::is_claimed(disk).await?;
    if !claimed && disk.list("shards").await.map_err(StoreError::Io)?.is_empty() {
        return Err(StartError::NothingHere);
    }
    let (claim, _) = identity.claim(disk, host.entropy.as_ref()).await?;
    Ok(claim)
}

/// Why a quorum recovery was refused.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    /// An error that a normal start would also hit.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The replica cannot be used.
    #[error("this replica cannot go on: {0}")]
    Reseat(#[from] ReseatError),
    /// This node has no replica.
    #[error("this node has no replica of the catalogue; choose a node that has one")]
    Pristine,
    /// This node is retired. As the only voter it would stop at startup, and the cluster with it.
    #[error("the cluster has retired this node, which may lead it no more; choose another")]
    Retired,
    /// This node is already the only voter.
    #[error("this node is the only voter; start it as usual")]
    Alone,
    /// The store holds an interrupted rebuild.
    #[error(
        "a rebuild of the catalogue was interrupted on this node: repeat it (`farshore node recover`, then \
         `farshore cluster rebuild-catalogue`)"
    )]
    HalfRebuilt,
    /// The replica is marked as corrupt.
    #[error(
        "this node's replica of the catalogue is damaged: choose a node whose replica is whole, or, if there is none, \
         `farshore cluster rebuild-catalogue`"
    )]
    Damaged,
    /// The confirmation does not name this cluster.
    #[error(
        "{0}\nnothing was changed. If the other voters are lost for good and no survivor has a later log, run this \
         again with `--i-have-lost-the-other-voters {1}`"
    )]
    Unconfirmed(String, ClusterId),
    /// Another node is running. It may belong to a quorum that this replica does not know of.
    #[error(
        "node {0} answers at {1}: while a majority of the voters can be had, start the nodes; if it cannot, stop all of \
         them first, and choose the voter with the latest log"
    )]
    NodeAnswers(NodeId, String),
}

/// Makes this stopped node's replica the only voter of a new era. Returns the replica's previous
/// state and the new era. Unless `confirmed` is the cluster's id, the error only describes the
/// replica.
pub async fn recover_quorum(
    host: Host,
    config: Config,
    credentials: Credentials,
    confirmed: Option<&str>,
) -> Result<(Found, u32), QuorumError> {
    let tls = Arc::new(Tls::new(&credentials, host.clock.clone()).map_err(StartError::from)?);
    let id = own_id(&tls, &config)?;
    let identity = Identity { cluster: config.cluster, node: id };
    claim_what_is_there(&host, identity).await?;
    if force_new_cluster::is_damaged(host.disk.as_ref())
        .await
        .map_err(|e| StartError::from(RestoreError::Io(e)))?
    {
        return Err(QuorumError::Damaged);
    }
    let kv = host.kv.open(KvRole::Catalogue).await.map_err(StartError::from)?;
    let catalogue = Catalogue::open(kv.clone()).map_err(StartError::from)?;
    check_cluster(&catalogue, &config)?;
    let unfinished = force_new_cluster::unfinished(host.disk.as_ref()).await.map_err(RaftStoreError::Io);
    let unfinished = unfinished.map_err(StartError::from)?;
    if unfinished == Some(Unfinished::Rebuild) {
        return Err(QuorumError::HalfRebuilt);
    }
    let found = force_new_cluster::inspect(kv.clone(), host.disk.clone(), &catalogue).await?;
    may_go_on(&found, unfinished, id)?;
    let view = catalogue.view().map_err(StartError::from)?;
    if catalogue_rebuild::is_retired(&view, id).map_err(StartError::from)? {
        return Err(QuorumError::Retired);
    }
    if confirmed != Some(config.cluster.to_string().as_str()) {
        return Err(QuorumError::Unconfirmed(words(&found), config.cluster));
    }
    let nodes = view.nodes().map_err(StartError::from)?;
    let seeds = config.peers.iter().map(|seed| (seed.id, seed.addr.as_str()));
    let known = nodes.iter().map(|node| (node.id, node.addr.as_str()));
    refuse_if_any_answers(&host, &tls, everybody(id, seeds, &found, known)).await?;
    // The `identity` file is stored beside the replica. A node that lost both but kept its shards
    // has a new incarnation.
    force_new_cluster::take_in_all(kv.clone(), host.disk.clone(), &catalogue).await?;
    catalogue_rebuild::forget_directories(&catalogue).map_err(StartError::from)?;
    catalogue.flush().await.map_err(StartError::from)?;
    let view = catalogue.view().map_err(StartError::from)?;
    let own = own_record(id, &config, &config.listen);
    let members = catalogue_rebuild::members(&view, &own).map_err(StartError::from)?;
    let seat = Seat::after(found.era, host.clock.now_ms(), &catalogue, id, members);
    force_new_cluster::reseat(kv, host.disk.clone(), &catalogue, &seat).await?;
    tracing::warn!(?found, ?seat, "this node goes on alone, by an operator's order");
    Ok((found, seat.era))
}

/// Checks that there is a replica and that it is not already the only voter. An interrupted
/// recovery is exempt: it may have made the node the only voter, and it has to be repeated.
fn may_go_on(found: &Found, unfinished: Option<Unfinished>, own: NodeId) -> Result<(), QuorumError> {
    if found.pristine {
        return Err(QuorumError::Pristine);
    }
    if found.voters == BTreeSet::from([own]) && unfinished.is_none() {
        return Err(QuorumError::Alone);
    }
    Ok(())
}

/// Every address of every other node in the configuration, the membership or the catalogue. The
/// membership alone is not enough: the other nodes may have changed it and have a quorum.
fn everybody<'a>(
    own: NodeId,
    seeds: impl Iterator<Item = (NodeId, &'a str)>,
    found: &'a Found,
    known: impl Iterator<Item = (NodeId, &'a str)>,
) -> BTreeSet<(NodeId, String)> {
    let members = found.members.iter().map(|(node, addr)| (*node, addr.as_str()));
    let all = seeds.chain(members).chain(known).filter(|(node, _)| *node != own);
    all.map(|(node, addr)| (node, addr.to_owned())).collect()
}

/// Fails if any of `nodes` is running, since it may have entries that this replica lacks.
async fn refuse_if_any_answers(
    host: &Host,
    tls: &Arc<Tls>,
    nodes: BTreeSet<(NodeId, String)>,
) -> Result<(), QuorumError> {
    let asked = nodes.into_iter().map(|(node, addr)| async move {
        let book = Peers::new(host.net.clone(), tls.clone());
        book.set(node, &addr);
        let line = book.channel(node)?;
        rpc::admin::answers(line).await.then_some((node, addr))
    });
    match futures_util::future::join_all(asked).await.into_iter().flatten().next() {
        Some((node, addr)) => Err(QuorumError::NodeAnswers(node, addr)),
        None => Ok(()),
    }
}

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
        "this node's replica: {0}\nnothing was changed. To give it up and learn the catalogue anew from the others, run \
         this again with `--i-give-up-this-replica {1}`; the shards stay"
    )]
    Unconfirmed(String, ClusterId),
    /// The node is still a voter. A voter that forgets its vote could vote twice in one term.
    #[error(
        "this node has a vote, and the others must take it back before anything is forgotten that was promised with it: \
         {0}. Once a majority of the voters is up, run this again"
    )]
    Votes(String),
    /// No node could confirm whether this one is a voter.
    #[error(
        "no node confirms that this one has no vote: the others must be running and have a leader before this one can \
         learn the catalogue anew. If they have, add the node that leads to the `[[peers]]` of this one's configuration"
    )]
    NobodyConfirms,
}

/// Checks that a stopped node may discard its replica: a leader must confirm that it is no voter,
/// or remove it from the voters. Returns a description of the replica.
///
/// The caller then moves the replica's files away and calls [`catalogue_rebuild::forget`]. Until then the
/// replica is intact.
pub async fn may_rejoin(
    host: Host,
    config: Config,
    credentials: Credentials,
    confirmed: Option<&str>,
) -> Result<String, RejoinError> {
    let tls = Arc::new(Tls::new(&credentials, host.clock.clone()).map_err(StartError::from)?);
    let id = own_id(&tls, &config)?;
    let identity = Identity { cluster: config.cluster, node: id };
    let claim = claim_what_is_there(&host, identity).await?;
    if let Err(KvError::InUse) = host.kv.open(KvRole::Catalogue).await {
        return Err(RejoinError::Running);
    }
    let (remains, replica) = catalogue_rebuild::remains(&host).await;
    let others = replica_reset::others(&config, replica, id);
    if confirmed != Some(config.cluster.to_string().as_str()) {
        return Err(RejoinError::Unconfirmed(remains.words, config.cluster));
    }
    let line = |(node, addr)| connect(host.net.clone(), tls.clone(), addr, Expect::Node(node));
    let lines: Vec<Channel> = others.iter().cloned().map(line).collect();
    let passport = Passport::new(claim, host.disk.clone());
    let deadline = Instant::now() + Duration::from_millis(REJOIN_WAIT_MS);
    loop {
        let asked = lines.iter().map(|line| rpc::admin::has_vote(line.clone(), id));
        let answers = futures_util::future::join_all(asked).await;
        let refusal = match answers.into_iter().flatten().max() {
            Some(false) => return Ok(remains.words),
            Some(true) => match replica_reset::give_up_vote(&host, &tls, &others, &passport).await {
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

/// Describes a replica, so that the operator can compare the survivors.
fn words(found: &Found) -> String {
    let voters: Vec<String> = found.voters.iter().map(NodeId::to_string).collect();
    format!(
        "last log entry: {} of term {} (era {}); in the catalogue up to {}, of {}; voters: {}",
        found.last_index,
        found.last_term,
        found.era,
        found.applied,
        rfc3339(found.time_ms),
        voters.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(voters: &[u64], members: &[(u64, &str)]) -> Found {
        Found {
            voters: voters.iter().copied().map(NodeId).collect(),
            members: members.iter().map(|(node, addr)| (NodeId(*node), (*addr).to_owned())).collect(),
            ..Found::default()
        }
    }

    #[test]
    fn everybody_is_asked_and_not_only_the_voters_of_an_old_membership() {
        let found = found(&[1, 2, 3], &[(1, "one:1"), (2, "two:1"), (3, "three:1")]);
        let seeds = [(NodeId(1), "one:1"), (NodeId(4), "four:1")];
        let known = [(NodeId(2), "two:2"), (NodeId(5), "five:1")];
        let asked = everybody(NodeId(1), seeds.into_iter(), &found, known.into_iter());
        let asked: Vec<(u64, &str)> = asked.iter().map(|(node, addr)| (node.0, addr.as_str())).collect();
        assert_eq!(asked, [(2, "two:1"), (2, "two:2"), (3, "three:1"), (4, "four:1"), (5, "five:1")]);
    }

    #[test]
    fn an_interrupted_recovery_of_the_only_voter_may_be_repeated() {
        let (own, alone) = (NodeId(1), found(&[1], &[]));
        assert!(matches!(may_go_on(&alone, None, own), Err(QuorumError::Alone)));
        assert!(may_go_on(&alone, Some(Unfinished::Quorum), own).is_ok());
        assert!(may_go_on(&found(&[1, 2, 3], &[]), None, own).is_ok());
        let pristine = Found { pristine: true, ..alone };
        assert!(matches!(may_go_on(&pristine, Some(Unfinished::Quorum), own), Err(QuorumError::Pristine)));
    }
}
