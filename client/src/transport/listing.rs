//! Asks each storage node directly to list its store.

use crate::api::StoreListing;
use bytes::Bytes;
use farshore_core::id::{NodeId, PackNo, RepoId};
use farshore_core::limits::{CATALOGUE_CALL_MS, STORE_LISTING_CALL_MS};
use farshore_core::topology::NodeRecord;
use farshore_core::waits::Wait;
use farshore_proto::channel::catalogue;
use farshore_proto::peers::Peers;
use farshore_proto::status::{ApiError, stale_request};
use farshore_proto::wire::ListStoreRequest;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Request;

/// Lists the stores of these nodes concurrently. `stale` lets them answer without a quorum.
pub(super) async fn list_stores(
    peers: &Peers,
    nodes: Vec<NodeRecord>,
    repo: RepoId,
    stale: bool,
) -> Vec<(NodeRecord, StoreListing)> {
    let listings = nodes.into_iter().filter(|node| !node.is_witness()).map(|node| async move {
        let silent = StoreListing::Failed(format!("it is {}, and gave no listing", node.state.as_str()));
        if !node.state.counts() {
            return (node, silent);
        }
        // A node that is marked down may have just returned.
        let timeout_ms = if node.state.answers() { STORE_LISTING_CALL_MS } else { CATALOGUE_CALL_MS };
        let listing =
            tokio::time::timeout(Duration::from_millis(timeout_ms), list_store(peers, node.id, repo, stale))
                .await;
        (node, listing.unwrap_or(silent))
    });
    join_all(listings).await
}

async fn list_store(peers: &Peers, node: NodeId, repo: RepoId, stale: bool) -> StoreListing {
    let Some(channel) = peers.channel(node) else { return StoreListing::Failed("it has no address".into()) };
    let _wait = Wait::for_node(node);
    let mut client = catalogue(channel);
    let mut page = ListStoreRequest::default();
    let mut missing = BTreeMap::new();
    page.repo = Bytes::copy_from_slice(repo.as_bytes());
    loop {
        let request = if stale { stale_request(page.clone()) } else { Request::new(page.clone()) };
        let reply = match client.list_store(request).await {
            Ok(reply) => reply.into_inner(),
            Err(status) => return StoreListing::Failed(ApiError::from_status(status).to_string()),
        };
        missing.extend(reply.missing.into_iter().map(|(no, shards)| (PackNo(no), shards)));
        if reply.next <= page.from {
            return StoreListing::Listed(missing);
        }
        page.from = reply.next;
    }
}
