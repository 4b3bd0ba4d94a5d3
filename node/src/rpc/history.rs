//! The History service: this node's comparison of the catalogue with the stores, the operator's
//! choice after a fork, and the listings that other nodes need for their own comparison.

use super::auth::Gate;
use super::recovery::{list_shards, read_headers};
use super::{answer, internal};
use crate::catalogue::history::Claim;
use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::export::schedule::Exports;
use crate::maintain::gc::hold::recovery_hold;
use crate::store::standing::{Fork, Standing};
use bytes::Bytes;
use farshore_core::catalogue::Reach;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{
    DiscardHistoryReply, DiscardHistoryRequest, FlushExportsReply, FlushExportsRequest, GetHistoryReply,
    GetHistoryRequest, ListShardsReply, ListShardsRequest, OtherHistory, ReadHeadersReply,
    ReadHeadersRequest, history_server,
};
use std::sync::Arc;
use tonic::{Request, Response, Status};

pub(super) struct HistoryService {
    pub ctx: Arc<NodeContext>,
    pub gate: Gate,
    pub exports: Exports,
}

impl HistoryService {
    fn get(&self) -> Result<GetHistoryReply, ApiError> {
        let standing = self.ctx.store.standing();
        let mut reply = GetHistoryReply {
            current: standing == Standing::Current,
            detached: !self.ctx.store.is_attached(),
            ..Default::default()
        };
        let view = self.ctx.view().map_err(internal)?;
        for fork in standing.forks() {
            if !is_discarded(fork, &view).map_err(internal)? {
                reply.others.push(to_wire(fork.clone()));
            }
        }
        reply.hold_until_ms = recovery_hold(&self.ctx).map_err(internal)?.unwrap_or(0);
        if let Standing::Outdated(why) = standing {
            reply.outdated = why;
        }
        Ok(reply)
    }

    async fn discard(&self, request: DiscardHistoryRequest) -> Result<DiscardHistoryReply, ApiError> {
        let id = request.id.as_str();
        let standing = self.ctx.store.standing();
        let mut claims = Vec::new();
        if let Some(fork) = standing.forks().iter().find(|fork| fork.id.eq_ignore_ascii_case(id)) {
            self.ctx.consensus.read_index().await?;
            let view = self.ctx.view().map_err(internal)?;
            let refusal = losses(fork, &view, request.accept_loss).map_err(internal)?;
            if refusal != DiscardHistoryReply::default() {
                return Ok(refusal);
            }
            claims.extend(fork.stripes.iter().copied().map(Claim::Stripe));
        }
        if id.is_empty() && recovery_hold(&self.ctx).map_err(internal)?.is_some() {
            claims.extend(self.ctx.consensus.era().map(Claim::Era));
        }
        let reply = DiscardHistoryReply { found: !claims.is_empty(), ..Default::default() };
        if reply.found {
            tracing::warn!(id, "the operator discards another history");
            self.ctx.consensus.propose(Claim::command(claims)).await?;
            // A follower must have applied the choice before it is asked again.
            self.ctx.consensus.read_index().await?;
        }
        Ok(reply)
    }
}

/// What discarding a fork would lose against the operator's word, or against a lock.
fn losses(fork: &Fork, view: &View, accept_loss: bool) -> Result<DiscardHistoryReply, CatalogueError> {
    let mut reply =
        DiscardHistoryReply { uncompared: fork.extra.is_none() && !accept_loss, ..Default::default() };
    let originals = fork.extra.as_deref().unwrap_or_default();
    for (original, copies) in originals.iter().zip(view.copies_of(originals)?) {
        if !copies.keeps_lock {
            reply.locked.push(Bytes::copy_from_slice(&original.id.0));
        } else if !copies.is_complete && !accept_loss {
            reply.uncopied.push(Bytes::copy_from_slice(&original.id.0));
        }
    }
    Ok(reply)
}

/// The standing keeps a discarded fork until the next comparison.
fn is_discarded(fork: &Fork, view: &View) -> Result<bool, CatalogueError> {
    for stripe in &fork.stripes {
        if !view.has_claimed(Claim::Stripe(*stripe))? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn to_wire(fork: Fork) -> OtherHistory {
    OtherHistory { id: fork.id, summary: fork.summary, snapshots: fork.snapshots }
}

#[tonic::async_trait]
impl history_server::History for HistoryService {
    async fn get_history(
        &self,
        request: Request<GetHistoryRequest>,
    ) -> Result<Response<GetHistoryReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.get())
    }

    async fn discard_history(
        &self,
        request: Request<DiscardHistoryRequest>,
    ) -> Result<Response<DiscardHistoryReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.discard(request.into_inner()).await)
    }

    async fn flush_exports(
        &self,
        request: Request<FlushExportsRequest>,
    ) -> Result<Response<FlushExportsReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let flushed = self.exports.flush(&self.ctx).await;
        answer(flushed.map(|()| FlushExportsReply::default()).map_err(|why| ApiError::TooBusy(why.0)))
    }

    async fn list_shards(
        &self,
        request: Request<ListShardsRequest>,
    ) -> Result<Response<ListShardsReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(list_shards(&self.ctx.store, request.into_inner()).await)
    }

    async fn read_headers(
        &self,
        request: Request<ReadHeadersRequest>,
    ) -> Result<Response<ReadHeadersReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(read_headers(&self.ctx.store, request.into_inner()).await)
    }
}
