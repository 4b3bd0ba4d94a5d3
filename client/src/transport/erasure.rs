//! The calls that erase removed data. They need feature level 11.

use super::grpc::garbage_of;
use super::rpc::rpc;
use super::topology::Operator;
use crate::api::GarbageReport;
use crate::error::Result;
use farshore_core::id::{NodeId, RepoId};
use farshore_core::limits::STORE_LISTING_CALL_MS;
use farshore_proto::channel::rewrite;
use farshore_proto::peers::Peers;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{ErasureRequest, Remnants};
use std::time::Duration;

impl Operator {
    /// Collects garbage for a bounded time, and compacts every pack that has any.
    pub(crate) async fn compact_all(&self, repo: RepoId) -> Result<GarbageReport> {
        Ok(garbage_of(rpc!(self, Scan, rewrite.compact_all, request(repo)).await?))
    }
}

/// Asks one node what its store holds of a repository besides the shards of its packs.
pub(crate) async fn find_remnants(peers: &Peers, node: NodeId, repo: RepoId) -> Result<Remnants, String> {
    let mut client = rewrite(peers.channel(node).ok_or("it has no address")?);
    let call = tokio::time::timeout(
        Duration::from_millis(STORE_LISTING_CALL_MS),
        client.find_remnants(request(repo)),
    );
    let reply = call.await.map_err(|_| "the call timed out")?;
    reply.map(tonic::Response::into_inner).map_err(|status| ApiError::from_status(status).to_string())
}

fn request(repo: RepoId) -> ErasureRequest {
    ErasureRequest { repo: repo.as_bytes().to_vec().into() }
}
