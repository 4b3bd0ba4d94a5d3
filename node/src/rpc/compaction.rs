//! The Compaction service, through which the leader has this node write a compacted pack.

use super::auth::Gate;
use super::progress::{ReplyStream, spawn_stream};
use super::{answer, internal};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::copy::{self, Order};
use farshore_core::catalogue::Reach;
use farshore_proto::wire::{CopyOrder, CopyState, compaction_server};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the Compaction service.
pub(super) struct CompactionService {
    pub ctx: Arc<NodeContext>,
    pub gate: Gate,
}

#[tonic::async_trait]
impl compaction_server::Compaction for CompactionService {
    type CopyChunksStream = ReplyStream<CopyState>;

    async fn copy_chunks(
        &self,
        request: Request<CopyOrder>,
    ) -> Result<Response<Self::CopyChunksStream>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let order = Order::from_wire(request.into_inner())?;
        let ctx = self.ctx.clone();
        answer(Ok(spawn_stream(|sender| async move {
            copy::run(&ctx, &order, |state| sender.progress(state)).await.map_err(internal)
        })))
    }
}
