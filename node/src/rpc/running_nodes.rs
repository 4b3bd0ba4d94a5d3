//! Lists the shards of exports on running nodes.

use crate::catalogue_rebuild::inventory::{PAGE_LIMIT, page_from_wire};
use crate::catalogue_rebuild::listing::{Listed, Listing};
use crate::maintain::context::NodeContext;
use crate::worker::WorkFailed;
use async_trait::async_trait;
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::RECOVERY_CALL_MS;
use farshore_core::shard::ShardHeader;
use farshore_core::topology::NodeState;
use farshore_proto::channel;
use farshore_proto::wire::{GetHistoryRequest, ListShardsRequest, ReadHeadersRequest};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

pub(crate) struct RunningNodes<'a>(pub &'a NodeContext);

impl RunningNodes<'_> {
    /// The nodes that can be listed, and the number of silent ones that are worth waiting for. A
    /// node of an earlier release is neither: it compares its own store once it is upgraded.
    pub(crate) async fn roll_call(&self) -> Result<(Vec<NodeId>, usize), WorkFailed> {
        let mut nodes = self.0.view()?.nodes()?;
        nodes.retain(|node| node.state != NodeState::Retired && !node.is_witness());
        let call = |node: NodeId| async move {
            let mut peer = channel::history(self.0.peers.channel(node)?);
            let call = peer.get_history(GetHistoryRequest::default());
            timeout(Duration::from_millis(RECOVERY_CALL_MS), call).await.ok()
        };
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        let replies = join_all(ids.into_iter().map(call)).await;
        let mut answering = Vec::new();
        let mut silent = 0;
        for (node, reply) in nodes.iter().zip(replies) {
            match reply {
                Some(Ok(reply)) if !reply.get_ref().detached => answering.push(node.id),
                Some(Err(status)) if status.code() == Code::Unimplemented => {}
                _ => silent += usize::from(node.state.counts()),
            }
        }
        Ok((answering, silent))
    }
}

#[async_trait]
impl Listing for RunningNodes<'_> {
    async fn page(
        &self,
        node: NodeId,
        after: Option<ShardId>,
        limit: usize,
    ) -> Result<(Vec<Listed>, Option<ShardId>), String> {
        let request = ListShardsRequest { after: after.map(Into::into), exports: true, limit: limit as u32 };
        let mut peer = channel::history(self.0.peers.channel(node).ok_or("no address")?);
        page_from_wire(in_time(peer.list_shards(request)).await?)
    }

    async fn headers(&self, node: NodeId, shards: &[ShardId]) -> Result<Vec<ShardHeader>, String> {
        let request = ReadHeadersRequest { ids: shards.iter().map(|shard| (*shard).into()).collect() };
        let mut peer = channel::history(self.0.peers.channel(node).ok_or("no address")?);
        let read = in_time(peer.read_headers(request)).await?;
        Ok(read.headers.iter().filter_map(|bytes| ShardHeader::decode(bytes).ok()).collect())
    }
}

async fn in_time<T>(call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, String> {
    let reply = timeout(PAGE_LIMIT, call).await.map_err(|_| "no answer in time")?;
    reply.map(Response::into_inner).map_err(|status| status.message().into())
}
