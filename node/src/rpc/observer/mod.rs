//! The Observer service: what nodes see in their stores. `facts` completes the status, and
//! `snapshot` tells a backup whether its snapshot can be restored.

mod backups;
mod facts;
mod locks;
mod outages;
mod recoding;
mod snapshot;

use super::auth::Gate;
use super::{answer, internal};
use crate::maintain::context::NodeContext;
use crate::maintain::export::schedule::Exports;
use crate::maintain::membership::call_back::CallBacks;
use crate::maintain::scrub::suspects::Reports;
use farshore_core::catalogue::{Reach, Right};
use farshore_core::id::{RepoId, ShardId, SnapshotId};
use farshore_core::limits::{PAGE_ROWS_MAX, STATUS_CONFIRM_MS};
use farshore_proto::channel;
use farshore_proto::convert::list;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire::{self, observer_server};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// A node holds at most all shards of one page of packs.
const PROBED_SHARDS_MAX: usize = PAGE_ROWS_MAX * u8::MAX as usize;

/// Implements the Observer service.
pub(super) struct ObserverService {
    ctx: Arc<NodeContext>,
    gate: Gate,
    reports: Arc<Reports>,
    call_backs: CallBacks,
    exports: Exports,
    coverage: locks::Coverage,
    outages: outages::Outages,
}

impl ObserverService {
    pub(super) fn new(
        ctx: Arc<NodeContext>,
        reports: Arc<Reports>,
        call_backs: CallBacks,
        exports: Exports,
    ) -> Self {
        let gate = Gate::new(&ctx);
        ObserverService {
            gate,
            ctx,
            reports,
            call_backs,
            exports,
            coverage: Default::default(),
            outages: Default::default(),
        }
    }

    /// A client that waits for an export may have called any node.
    async fn is_leader_busy(&self) -> Option<bool> {
        let mut leader = channel::observer(self.ctx.peers.channel(self.ctx.consensus.leader()?)?);
        let call = leader.get_transfer(wire::GetTransferRequest::default());
        let reply = tokio::time::timeout(Duration::from_millis(STATUS_CONFIRM_MS), call).await;
        Some(reply.ok()?.ok()?.into_inner().is_busy)
    }

    /// Only callers that may list the whole cluster learn about other clients.
    async fn facts_for(&self, caller: &Caller) -> Result<wire::ClusterFacts, ApiError> {
        let mut all = facts::of_cluster(&self.ctx, &self.call_backs, &self.outages, &self.coverage).await?;
        let view = self.ctx.view().map_err(internal)?;
        if let Caller::Client(client) = caller
            && view.lacks(&client.parse()?, Right::List, Reach::Cluster).map_err(internal)?.is_some()
        {
            all.nodes.iter_mut().for_each(|facts| facts.client_versions.clear());
        } else if let Some(own) = all.nodes.last_mut() {
            own.forgotten = backups::forgotten(&view).await.map_err(internal)?;
        }
        Ok(all)
    }
}

#[tonic::async_trait]
impl observer_server::Observer for ObserverService {
    async fn get_facts(
        &self,
        request: Request<wire::GetFactsRequest>,
    ) -> Result<Response<wire::ClusterFacts>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.facts_for(&caller).await)
    }

    async fn report_outage(
        &self,
        request: Request<wire::Outage>,
    ) -> Result<Response<wire::ReportOutageReply>, Status> {
        if let Caller::Node(node) = self.gate.allow(&request, Reach::Cluster).await? {
            self.outages.note(node, request.into_inner());
        }
        Ok(Response::new(Default::default()))
    }

    async fn get_node_facts(
        &self,
        request: Request<wire::GetFactsRequest>,
    ) -> Result<Response<wire::NodeFacts>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(facts::of_this_node(&self.ctx, &self.call_backs, &self.outages))
    }

    async fn list_unwritable(
        &self,
        request: Request<wire::GetFactsRequest>,
    ) -> Result<Response<wire::UnwritableNodes>, Status> {
        self.gate.allow(&request, Reach::Anywhere).await?;
        answer(facts::unwritable(&self.ctx).await)
    }

    async fn plan_recoding(
        &self,
        request: Request<wire::PlanRecodingRequest>,
    ) -> Result<Response<wire::RecodingPlan>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(recoding::predict(&self.ctx, request.into_inner()).await)
    }

    async fn list_last_backups(
        &self,
        request: Request<wire::GetFactsRequest>,
    ) -> Result<Response<wire::LastBackups>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        self.ctx.consensus.read_index().await.map_err(ApiError::from)?;
        answer(backups::list(&self.ctx).await.map_err(internal))
    }

    async fn probe_snapshot(
        &self,
        request: Request<wire::ProbeSnapshotRequest>,
    ) -> Result<Response<wire::ProbeSnapshotReply>, Status> {
        let repo = RepoId::from_slice(&request.get_ref().repo).map_err(ApiError::from)?;
        self.gate.allow(&request, Reach::Repo(repo)).await?;
        let id = SnapshotId::from_slice(&request.get_ref().snapshot).map_err(ApiError::from)?;
        answer(snapshot::probe(&self.ctx, &self.reports, repo, id).await)
    }

    async fn get_transfer(
        &self,
        request: Request<wire::GetTransferRequest>,
    ) -> Result<Response<wire::Transfer>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let wire::GetTransferRequest { shard, call, .. } = request.into_inner();
        let shard = shard.map(ShardId::try_from).transpose()?;
        let mut reply = wire::Transfer { is_remote: self.ctx.store.is_in_bucket(), ..Default::default() };
        if let Some(queue) = self.ctx.host.disk.queue() {
            (reply.is_busy, reply.is_offline) = (queue.is_busy(), queue.scheduler().is_offline());
        }
        if shard.is_none() && !reply.is_busy && self.ctx.timing.wait_for_export {
            reply.is_busy = self.exports.is_base_advancing()
                || (matches!(caller, Caller::Client(_)) && self.is_leader_busy().await == Some(true));
        }
        if let Some(tracker) = shard.and_then(|shard| self.ctx.store.trackers.get((shard, call))) {
            (reply.is_queued, reply.bytes) = (tracker.is_queued(), tracker.bytes());
        }
        Ok(Response::new(reply))
    }

    async fn probe_shards(
        &self,
        request: Request<wire::ProbeShardsRequest>,
    ) -> Result<Response<wire::ProbeShardsReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let wire::ProbeShardsRequest { shards, is_sampled, .. } = request.into_inner();
        let shards = list(shards, PROBED_SHARDS_MAX, "shards", ShardId::try_from)?;
        let missing = snapshot::missing_here(&self.ctx, &self.reports, &shards, is_sampled).await?;
        let reply = wire::ProbeShardsReply { missing: missing.into_iter().map(Into::into).collect() };
        Ok(Response::new(reply))
    }
}
