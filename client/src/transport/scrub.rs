//! On-demand scrubs and scrub status. Each node scrubs its own shards, and the client adds up the
//! results.

use farshore_core::id::{NodeId, ShardId, StripeId};
use farshore_core::limits::{CATALOGUE_CALL_MS, SCRUB_KEEPALIVE_MS, SCRUB_NAMED_MAX};
use farshore_core::waits::Wait;
use farshore_proto::channel::admin;
use farshore_proto::peers::Peers;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use std::collections::BTreeMap;
use std::time::Duration;

/// What a scrub found, over all nodes asked.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubResult {
    /// Shards read.
    pub checked: u64,
    /// Shards to read in total.
    pub total: u64,
    /// Corrupt shards.
    pub bad: u64,
    /// Shards that should be there and are not.
    pub missing: u64,
    /// The first corrupt or missing shards of each node.
    pub named: Vec<NamedShard>,
    /// Nodes that did not finish, and why.
    pub failed: BTreeMap<NodeId, String>,
}

/// A shard that a scrub found corrupt or missing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NamedShard {
    /// The node that should store it.
    pub node: NodeId,
    /// Shard id.
    pub shard: ShardId,
    /// True if it is missing, false if it is corrupt.
    pub missing: bool,
}

/// Scrubs these nodes concurrently and waits for all of them.
pub(crate) async fn scrub(peers: &Peers, nodes: &[NodeId]) -> ScrubResult {
    let runs = nodes.iter().map(|node| async move { (*node, scrub_one(peers, *node).await) });
    let mut sum = ScrubResult::default();
    for (node, result) in futures_util::future::join_all(runs).await {
        match result {
            Ok(last) => {
                sum.checked = sum.checked.saturating_add(last.checked);
                sum.total = sum.total.saturating_add(last.total);
                sum.bad = sum.bad.saturating_add(last.bad);
                sum.missing = sum.missing.saturating_add(last.missing);
                let names = last.named.into_iter().take(SCRUB_NAMED_MAX);
                sum.named.extend(names.filter_map(|named| named_of(node, &named)));
            }
            Err(error) => {
                sum.failed.insert(node, error);
            }
        }
    }
    sum
}

fn named_of(node: NodeId, named: &wire::NamedShard) -> Option<NamedShard> {
    let stripe = StripeId::from_slice(&named.stripe).ok()?;
    let index = u8::try_from(named.index).ok()?;
    Some(NamedShard { node, shard: ShardId { stripe, index }, missing: named.missing })
}

/// Returns each node's background scrub progress, or the error from asking it.
pub async fn status(
    peers: &Peers,
    nodes: &[NodeId],
) -> BTreeMap<NodeId, Result<wire::ScrubStatusReply, String>> {
    let calls = nodes.iter().map(|node| async move { (*node, status_of_node(peers, *node).await) });
    futures_util::future::join_all(calls).await.into_iter().collect()
}

async fn status_of_node(peers: &Peers, node: NodeId) -> Result<wire::ScrubStatusReply, String> {
    let channel = peers.channel(node).ok_or("the node has no address")?;
    let mut client = admin(channel);
    let call = client.scrub_status(wire::ScrubStatusRequest {});
    match tokio::time::timeout(Duration::from_millis(CATALOGUE_CALL_MS), call).await {
        Ok(Ok(reply)) => Ok(reply.into_inner()),
        Ok(Err(status)) => Err(ApiError::from_status(status).to_string()),
        Err(_) => Err("the node does not answer".into()),
    }
}

/// Scrubs one node. The error is plain text, because it is only displayed.
async fn scrub_one(peers: &Peers, node: NodeId) -> Result<wire::ScrubProgress, String> {
    let silent = || "the node stopped reporting its scrub".to_string();
    let failed = |status| ApiError::from_status(status).to_string();
    let channel = peers.channel(node).ok_or("the node has no address")?;
    let idle_timeout = Duration::from_millis(SCRUB_KEEPALIVE_MS);
    let _wait = Wait::for_node(node);
    let mut client = admin(channel);
    let begin = client.scrub(wire::ScrubRequest {});
    let mut reports =
        tokio::time::timeout(idle_timeout, begin).await.map_err(|_| silent())?.map_err(failed)?.into_inner();
    loop {
        match tokio::time::timeout(idle_timeout, reports.message())
            .await
            .map_err(|_| silent())?
            .map_err(failed)?
        {
            Some(report) if report.done => return Ok(report),
            Some(_) => {}
            None => return Err(silent()),
        }
    }
}
