//! Bootstraps a new cluster. The node that is configured with the initial voters first checks that
//! none of them belongs to another cluster. It then initialises Raft with them and commits the
//! cluster id.
//!
//! It waits for unreachable initial voters, because one of them may already belong to a cluster.

use crate::config::Seed;
use crate::maintain::context::NodeContext;
use crate::raft::ConsensusError;
use crate::raft::peer_identity::bootstrap_id_of;
use crate::rpc::probe::{BootstrapState, bootstrap_state};
use farshore_core::catalogue::{Command, Refusal, Reply};
use farshore_core::host::task::Owned;
use farshore_core::id::NodeId;
use farshore_core::retry::Budget;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// After this time, retries start again with a short backoff.
const ROUND: Duration = Duration::from_secs(60);

/// Bootstraps in the background, since the other nodes may start much later. Does nothing if the
/// cluster exists. `others` are probed too, but not waited for.
pub(crate) fn spawn(ctx: Arc<NodeContext>, initial: Vec<Seed>, others: Vec<Seed>) -> Owned {
    Owned::spawn(async move {
        if let Err(why) = bootstrap(&ctx, &initial, &others).await {
            ctx.consensus.peer_identity().fence(format!("bootstrap the cluster: {why}"));
        }
    })
}

/// Runs the bootstrap. An error is permanent.
async fn bootstrap(ctx: &NodeContext, initial: &[Seed], others: &[Seed]) -> Result<(), String> {
    let view = ctx.view().map_err(|e| e.to_string())?;
    if view.cluster().is_some() {
        tracing::info!("the cluster is formed already");
        return Ok(());
    }
    let begun = ctx.consensus.is_initialized().await.map_err(|e| e.to_string())?;
    if !begun {
        init_voters(ctx, initial, others).await?;
    }
    commit_cluster_id(ctx).await;
    Ok(())
}

/// Initialises Raft with the initial voters, unless another of them has done so.
async fn init_voters(ctx: &NodeContext, initial: &[Seed], others: &[Seed]) -> Result<(), String> {
    let ids: BTreeSet<NodeId> = initial.iter().map(|seed| seed.id).collect();
    let bootstrap_id = bootstrap_id_of(ctx.cluster, &ids);
    let mut budget = Budget::new(ROUND);
    let formed = loop {
        let (asked, also) = tokio::join!(probe_all(ctx, initial), probe_all(ctx, others));
        if let Some(formed) = decide(bootstrap_id, &asked, &also)? {
            break formed;
        }
        tracing::info!(voters = initial.len(), "waiting for all initial voters");
        if !budget.pause(ctx.host.entropy.as_ref()).await {
            budget = Budget::new(ROUND);
        }
    };
    if !formed {
        let consensus = &ctx.consensus;
        consensus.peer_identity().join(bootstrap_id).await.map_err(|e| e.to_string())?;
        let voters: Vec<(NodeId, String)> = initial.iter().map(|seed| (seed.id, seed.addr.clone())).collect();
        tracing::info!(voters = voters.len(), "forming the cluster");
        consensus.bootstrap(&voters).await.map_err(|e| e.to_string())?;
    }
    Ok(())
}

/// Returns whether these initial voters have already bootstrapped the cluster, or `None` if that is
/// not known yet. Fails if any node reports a different bootstrap id.
fn decide(
    bootstrap_id: u64,
    initial: &[Option<BootstrapState>],
    others: &[Option<BootstrapState>],
) -> Result<Option<bool>, String> {
    let is_foreign = |seen: &&BootstrapState| seen.formation != 0 && seen.formation != bootstrap_id;
    if let Some(seen) = initial.iter().chain(others).flatten().find(is_foreign) {
        return Err(format!(
            "node {} belongs to a cluster that was founded before; a cluster is bootstrapped only once",
            seen.node
        ));
    }
    if initial.iter().chain(others).flatten().any(|seen| seen.formed) {
        return Ok(Some(true));
    }
    Ok(initial.iter().all(Option::is_some).then_some(false))
}

async fn probe_all(ctx: &NodeContext, seeds: &[Seed]) -> Vec<Option<BootstrapState>> {
    let own = BootstrapState {
        node: ctx.own.id,
        formation: ctx.consensus.peer_identity().bootstrap_id(),
        formed: false,
    };
    let asked = seeds.iter().map(|seed| async move {
        match ctx.peers.channel(seed.id) {
            _ if seed.id == own.node => Some(own),
            Some(peer) => bootstrap_state(peer).await,
            None => None,
        }
    });
    join_all(asked).await
}

/// Commits the cluster id, retrying until there is a quorum.
async fn commit_cluster_id(ctx: &NodeContext) {
    loop {
        let mut budget = Budget::new(ROUND);
        let error: ConsensusError =
            match ctx.consensus.propose(Command::FormCluster { cluster: ctx.cluster }).await {
                Ok(Reply::Done | Reply::Refused(Refusal::AlreadyFormed)) => {
                    return tracing::info!("cluster formed");
                }
                Ok(reply) => return tracing::error!(?reply, "form the cluster"),
                Err(error) => error,
            };
        tracing::info!(%error, "waiting for a majority to form the cluster");
        budget.pause(ctx.host.entropy.as_ref()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(node: u64, bootstrap_id: u64, formed: bool) -> Option<BootstrapState> {
        Some(BootstrapState { node: NodeId(node), formation: bootstrap_id, formed })
    }

    #[test]
    fn bootstrap_needs_all_initial_voters_and_no_other_cluster() {
        let free = [seen(1, 0, false), seen(2, 0, false), seen(3, 7, false)];
        assert_eq!(decide(7, &free, &[]), Ok(Some(false)));
        assert_eq!(
            decide(7, &free, &[None, seen(4, 0, false)]),
            Ok(Some(false)),
            "others are not waited for"
        );
        assert_eq!(decide(7, &[free[0], None], &[]), Ok(None), "an unreachable initial voter is");
        assert_eq!(decide(7, &[free[0], None, seen(3, 7, true)], &[]), Ok(Some(true)));
        assert!(decide(7, &[free[0], seen(2, 8, true)], &[]).is_err());
        assert!(decide(7, &[free[0], seen(2, 8, false)], &[]).is_err());
        assert!(decide(7, &free, &[seen(9, 8, true)]).is_err(), "another peer is in a different cluster");
    }
}
