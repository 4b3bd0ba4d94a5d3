//! Recovery from a lost quorum: checks that it is safe, then makes this node the only voter.

use super::claim_existing_directory;
use crate::catalogue::Catalogue;
use crate::catalogue_rebuild;
use crate::config::Config;
use crate::identity::Identity;
use crate::raft::force_new_cluster::{self, ForceError, NewEra, ReplicaSummary, Unfinished};
use crate::raft::{RaftStoreError, damage};
use crate::replica_reset::ResetError;
use crate::rpc;
use crate::run::{StartError, check_cluster, own_id, own_record};
use farshore_core::host::{Host, KvRole};
use farshore_core::id::{ClusterId, NodeId};
use farshore_core::units::rfc3339;
use farshore_proto::peers::Peers;
use farshore_proto::tls::{Credentials, Tls};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a quorum recovery was refused.
#[derive(Debug, thiserror::Error)]
pub enum QuorumError {
    /// An error that a normal start would also hit.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The replica cannot be used.
    #[error("cannot recover from this replica: {0}")]
    Reseat(#[from] ForceError),
    /// This node has no replica.
    #[error("this node has no replica of the catalogue; choose a node that has one")]
    Pristine,
    /// This node is retired. As the only voter it would stop at startup, and the cluster with it.
    #[error("this node is retired and cannot lead the cluster; choose another node")]
    Retired,
    /// This node is already the only voter.
    #[error("this node is the only voter; start it as usual")]
    Alone,
    /// The store holds an interrupted rebuild.
    #[error(
        "a rebuild of the catalogue was interrupted on this node: repeat it (`farshore node \
         recover`, then `farshore cluster rebuild-catalogue`)"
    )]
    HalfRebuilt,
    /// The replica is marked as corrupt.
    #[error(
        "this node's replica of the catalogue is damaged: choose a node with an intact replica, \
         or, if there is none, run `farshore cluster rebuild-catalogue`"
    )]
    Damaged,
    /// The confirmation does not name this cluster.
    #[error(
        "{0};\nnothing was changed. If the other voters are lost for good and no survivor has a \
         later log, run this again with `--i-have-lost-the-other-voters {1}`"
    )]
    Unconfirmed(String, ClusterId),
    /// Another node is running. It may belong to a quorum that this replica does not know of.
    #[error(
        "node {0} answers at {1}: if a majority of the voters can still run, start them instead. \
         Otherwise stop all nodes first, and choose the voter with the latest log"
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
) -> Result<(ReplicaSummary, u32), QuorumError> {
    let tls = Arc::new(Tls::new(&credentials, host.clock.clone()).map_err(StartError::from)?);
    let id = own_id(&tls, &config)?;
    let identity = Identity { cluster: config.cluster, node: id };
    claim_existing_directory(&host, identity).await?;
    if damage::is_damaged(host.disk.as_ref()).await.map_err(|e| StartError::from(ResetError::Io(e)))? {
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
    check_recoverable(&found, unfinished, id)?;
    let view = catalogue.view().map_err(StartError::from)?;
    if catalogue_rebuild::is_retired(&view, id).map_err(StartError::from)? {
        return Err(QuorumError::Retired);
    }
    if confirmed != Some(config.cluster.to_string().as_str()) {
        return Err(QuorumError::Unconfirmed(describe(&found), config.cluster));
    }
    let nodes = view.nodes().map_err(StartError::from)?;
    let seeds = config.peers.iter().map(|seed| (seed.id, seed.addr.as_str()));
    let known = nodes.iter().map(|node| (node.id, node.addr.as_str()));
    refuse_if_any_answers(&host, &tls, other_nodes(id, seeds, &found, known)).await?;
    // The `identity` file is stored beside the replica. A node that lost both but kept its shards
    // has a new incarnation.
    force_new_cluster::apply_remaining_log(kv.clone(), host.disk.clone(), &catalogue).await?;
    catalogue_rebuild::clear_incarnations(&catalogue).map_err(StartError::from)?;
    catalogue.flush().await.map_err(StartError::from)?;
    let view = catalogue.view().map_err(StartError::from)?;
    let own = own_record(id, &config, &config.listen);
    let members = catalogue_rebuild::members(&view, &own).map_err(StartError::from)?;
    let new_era = NewEra::after(found.era, host.clock.now_ms(), &catalogue, id, members);
    force_new_cluster::begin_era(kv, host.disk.clone(), &catalogue, &new_era).await?;
    tracing::warn!(?found, ?new_era, "quorum recovered: this node is now the only voter");
    Ok((found, new_era.era))
}

/// Checks that there is a replica and that it is not already the only voter. An interrupted
/// recovery is exempt: it may have made the node the only voter, and it has to be repeated.
fn check_recoverable(
    found: &ReplicaSummary,
    unfinished: Option<Unfinished>,
    own: NodeId,
) -> Result<(), QuorumError> {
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
fn other_nodes<'a>(
    own: NodeId,
    seeds: impl Iterator<Item = (NodeId, &'a str)>,
    found: &'a ReplicaSummary,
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
        let peers = Peers::new(host.net.clone(), tls.clone());
        peers.set(node, &addr);
        let connection = peers.channel(node)?;
        rpc::probe::is_running(connection).await.then_some((node, addr))
    });
    match futures_util::future::join_all(asked).await.into_iter().flatten().next() {
        Some((node, addr)) => Err(QuorumError::NodeAnswers(node, addr)),
        None => Ok(()),
    }
}

/// Describes a replica, so that the operator can compare the survivors.
fn describe(found: &ReplicaSummary) -> String {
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

    fn found(voters: &[u64], members: &[(u64, &str)]) -> ReplicaSummary {
        ReplicaSummary {
            voters: voters.iter().copied().map(NodeId).collect(),
            members: members.iter().map(|(node, addr)| (NodeId(*node), (*addr).to_owned())).collect(),
            ..ReplicaSummary::default()
        }
    }

    #[test]
    fn every_known_node_is_asked_and_not_only_the_voters_of_an_old_membership() {
        let found = found(&[1, 2, 3], &[(1, "one:1"), (2, "two:1"), (3, "three:1")]);
        let seeds = [(NodeId(1), "one:1"), (NodeId(4), "four:1")];
        let known = [(NodeId(2), "two:2"), (NodeId(5), "five:1")];
        let asked = other_nodes(NodeId(1), seeds.into_iter(), &found, known.into_iter());
        let asked: Vec<(u64, &str)> = asked.iter().map(|(node, addr)| (node.0, addr.as_str())).collect();
        assert_eq!(asked, [(2, "two:1"), (2, "two:2"), (3, "three:1"), (4, "four:1"), (5, "five:1")]);
    }

    #[test]
    fn an_interrupted_recovery_of_the_only_voter_may_be_repeated() {
        let own = NodeId(1);
        let alone = found(&[1], &[]);
        assert!(matches!(check_recoverable(&alone, None, own), Err(QuorumError::Alone)));
        assert!(check_recoverable(&alone, Some(Unfinished::Quorum), own).is_ok());
        assert!(check_recoverable(&found(&[1, 2, 3], &[]), None, own).is_ok());
        let pristine = ReplicaSummary { pristine: true, ..alone };
        assert!(matches!(
            check_recoverable(&pristine, Some(Unfinished::Quorum), own),
            Err(QuorumError::Pristine)
        ));
    }
}
