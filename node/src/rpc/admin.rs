//! The Admin service: authorises operators' calls and dispatches them. Calls that depend on
//! heartbeats are forwarded to the leader. Without a leader, any node replies from its own state
//! and marks the reply as stale.

use super::auth::Gate;
use super::progress::{ReplyStream, forward_stream, spawn_stream};
use super::status::StatusSources;
use super::{answer, explain, internal, maintenance, topology, what_if};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::collect::{dry_run, request_collection};
use crate::maintain::gc::report::GcReport;
use crate::maintain::gc::requests::GcRequests;
use crate::maintain::scrub::shards::{Fault, Progress, scrub_all};
use crate::maintain::scrub::status::scrub_status;
use crate::maintain::scrub::suspects::Reports;
use bytes::Bytes;
use farshore_core::catalogue::{Reach, Right};
use farshore_core::id::{RepoId, ShardId};
use farshore_core::level::LEVEL_FIRST;
use farshore_core::limits::{CATALOGUE_CALL_MS, PAGE_ROWS_MAX, STATUS_CONFIRM_MS};
use farshore_proto::channel;
use farshore_proto::channel::Channel;
use farshore_proto::convert::common;
use farshore_proto::status::{ApiError, allows_stale};
use farshore_proto::tls::Caller;
use farshore_proto::wire::admin_client::AdminClient;
use farshore_proto::wire::{
    ApplyTopologyRequest, AuditRow, CancelMigrationRequest, CollectGarbageRequest, ExplainNodeProgress,
    ExplainNodeRequest, ExplainStripeReply, ExplainStripeRequest, ExportCatalogueReply,
    ExportCatalogueRequest, GarbageReport, GetUpkeepRequest, ListAuditReply, ListAuditRequest,
    ListVerificationsReply, ListVerificationsRequest, MigrateRequest, NamedShard, NodeStatus,
    PlanTopologyReply, PlanTopologyRequest, ScrubProgress, ScrubRequest, ScrubStatusReply,
    ScrubStatusRequest, StatusReply, StatusRequest, TopologyReply, Upkeep, WhatIfProgress, WhatIfRequest,
    admin_server,
};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Request, Response, Status};

/// Implements the Admin service.
pub(crate) struct AdminService {
    ctx: Arc<NodeContext>,
    gate: Gate,
    sources: StatusSources,
    reports: Arc<Reports>,
    gc_requests: GcRequests,
}

impl AdminService {
    pub(crate) fn new(sources: StatusSources, reports: Arc<Reports>, gc_requests: GcRequests) -> Self {
        let ctx = sources.ctx.clone();
        AdminService { gate: Gate::new(&ctx), ctx, sources, reports, gc_requests }
    }

    /// The leader's status if it replies in time, otherwise this node's.
    async fn status(&self, caller: Caller) -> Result<StatusReply, ApiError> {
        match self.leaders_status(&caller).await {
            Some(reply) => Ok(reply),
            None => self.sources.cluster_status().await,
        }
    }

    async fn leaders_status(&self, caller: &Caller) -> Option<StatusReply> {
        let mut client = self.other_leader(caller)?;
        let call = tokio::time::timeout(
            Duration::from_millis(STATUS_CONFIRM_MS * 2),
            client.status(StatusRequest {}),
        );
        match call.await {
            Ok(Ok(reply)) => Some(reply.into_inner()),
            Ok(Err(status)) => {
                tracing::debug!(error = %status, "ask the leader for the status");
                None
            }
            Err(_) => None,
        }
    }

    /// Collects garbage on the leader. Another node forwards the call once.
    async fn collect(
        &self,
        caller: Caller,
        request: CollectGarbageRequest,
    ) -> Result<GarbageReport, ApiError> {
        let ctx = &self.ctx;
        let repo = RepoId::from_slice(&request.repo)?;
        let leader = ctx.consensus.leader().ok_or_else(|| ApiError::NoQuorum("no leader is known".into()))?;
        if leader != ctx.own.id {
            let Caller::Client(_) = caller else {
                return Err(ApiError::NoQuorum("this node no longer leads".into()));
            };
            let unknown = || ApiError::NoQuorum(format!("no address is known for the leader {leader}"));
            let mut client = channel::admin(ctx.peers.channel(leader).ok_or_else(unknown)?);
            let answer = client.collect_garbage(request).await;
            return answer.map(Response::into_inner).map_err(ApiError::from_status);
        }
        ctx.consensus.read_index_leading().await?;
        let view = ctx.view().map_err(internal)?;
        if view.repo(repo).map_err(internal)?.is_none() {
            return Err(farshore_core::catalogue::Refusal::NoRepo.into());
        }
        let collected = if request.dry_run {
            // A dry run reports all unreferenced data, even where compaction would not pay off.
            dry_run(&view, repo, 100).await
        } else {
            drop(view);
            request_collection(ctx, &self.gc_requests, repo, ctx.timing.compact_below.into()).await
        };
        let unswept = ctx.view().map_err(internal)?.counts().condemned;
        Ok(garbage_report(&collected.map_err(internal)?, unswept))
    }

    /// Exports the catalogue. A follower refuses, and the caller tries the next node.
    async fn export(&self) -> Result<ExportCatalogueReply, ApiError> {
        if !self.ctx.consensus.is_leader() {
            return Err(ApiError::NoQuorum("this node does not lead".into()));
        }
        let made = self.sources.exports.export_now().await;
        let made = made.map_err(|why| ApiError::TooBusy(format!("the catalogue was not exported: {why}")))?;
        let scheme = made.parts.first().map(|part| part.scheme);
        Ok(ExportCatalogueReply {
            id: Bytes::copy_from_slice(made.id.as_bytes()),
            to: made.to,
            catalogue_ms: made.time_ms,
            bytes: made.bytes,
            parts: made.parts.len() as u32,
            k: scheme.map_or(0, |scheme| scheme.k() as u32),
            n: scheme.map_or(0, |scheme| scheme.n() as u32),
        })
    }

    /// Lists audit records. The read is linearizable, so a lagging replica cannot make the chain
    /// appear truncated.
    async fn audit(&self, request: ListAuditRequest) -> Result<ListAuditReply, ApiError> {
        self.ctx.consensus.read_index().await?;
        let view = self.ctx.view().map_err(internal)?;
        let limit = if request.limit == 0 { PAGE_ROWS_MAX } else { request.limit as usize };
        let rows = view.audit(request.from, limit.min(PAGE_ROWS_MAX)).map_err(internal)?;
        let head = view.audit_head().map_err(internal)?;
        Ok(ListAuditReply {
            rows: rows.into_iter().map(|(seq, record)| AuditRow { seq, record: record.into() }).collect(),
            head_seq: head.seq,
            head_hash: Bytes::copy_from_slice(head.hash.as_bytes()),
            catalogue_ms: view.time_ms(),
            feature_level: view.level(),
        })
    }

    /// Runs a scrub pass, which is cancelled if the caller disconnects.
    fn scrub(&self) -> ReplyStream<ScrubProgress> {
        let ctx = self.ctx.clone();
        let reports = self.reports.clone();
        spawn_stream(|sender| async move {
            let report = |progress| sender.progress(to_wire(progress));
            scrub_all(&ctx, &reports, report).await.map(to_wire).map_err(internal)
        })
    }

    /// Prefers the leader's reply, because only the leader knows each node's free space.
    async fn what_if(&self, caller: Caller, request: WhatIfRequest) -> ReplyStream<WhatIfProgress> {
        if let Some(mut leader) = self.other_leader(&caller)
            && let Some(answers) = forward_stream(leader.what_if(request.clone())).await
        {
            return answers;
        }
        let ctx = self.ctx.clone();
        let health = self.sources.health.clone();
        let repairs = self.sources.repairs.clone();
        spawn_stream(|sender| async move { what_if::analyse(&ctx, &health, &repairs, request, sender).await })
    }

    /// Prefers the leader's reply, because only the leader receives heartbeats.
    async fn explain_node(
        &self,
        caller: Caller,
        request: ExplainNodeRequest,
    ) -> Result<ReplyStream<ExplainNodeProgress>, ApiError> {
        if let Some(mut leader) = self.other_leader(&caller)
            && let Some(answers) = forward_stream(leader.explain_node(request)).await
        {
            return Ok(answers);
        }
        let ctx = self.ctx.clone();
        let id = common::node_id(request.node)?;
        let view = ctx.view().map_err(internal)?;
        let node = view.node(id).map_err(internal)?;
        let node = node.ok_or_else(|| ApiError::Invalid(format!("there is no node {id}")))?;
        let levels = view.node_levels().map_err(internal)?;
        let feature_level = levels.get(&id).copied().unwrap_or(LEVEL_FIRST);
        let standing = ctx.consensus.status();
        let time = ctx.consensus.time_ms();
        let status = NodeStatus { feature_level, ..self.sources.node_status(node, &standing.voters, time) };
        Ok(spawn_stream(|sender| async move { explain::describe_node(&ctx, id, status, sender).await }))
    }

    async fn explain_stripe(
        &self,
        caller: Caller,
        request: ExplainStripeRequest,
    ) -> Result<ExplainStripeReply, ApiError> {
        // Leave time to reply locally if the leader does not.
        let limit = if request.verify { CATALOGUE_CALL_MS * 3 / 4 } else { STATUS_CONFIRM_MS * 2 };
        if let Some(mut leader) = self.other_leader(&caller) {
            let call = leader.explain_stripe(request.clone());
            if let Ok(Ok(reply)) = tokio::time::timeout(Duration::from_millis(limit), call).await {
                return Ok(reply.into_inner());
            }
        }
        explain::describe_stripe(&self.ctx, &self.sources.health, request).await
    }

    /// Reports this node's scrub coverage.
    async fn scrub_status(&self) -> Result<ScrubStatusReply, ApiError> {
        let ctx = &self.ctx;
        let standing = scrub_status(&self.ctx).await.map_err(internal)?;
        let now_ms = ctx.host.clock.now_ms();
        Ok(ScrubStatusReply {
            shards: standing.shards,
            bytes: standing.bytes,
            verified: standing.verified,
            verified_bytes: standing.verified_bytes,
            never: standing.never,
            oldest_ms: standing.oldest_ms.map_or(0, |at| now_ms.saturating_sub(at)),
            bad: standing.bad,
            bad_found: self.reports.bad_found(),
            waiting: self.reports.len() as u64,
            period_ms: ctx.scrub_period().map_err(internal)?.as_millis() as u64,
        })
    }

    /// A client for the leader, if the call should be forwarded.
    fn other_leader(&self, caller: &Caller) -> Option<AdminClient<Channel>> {
        super::leader_channel(&self.ctx, caller).map(channel::admin)
    }
}

pub(super) fn garbage_report(collected: &GcReport, unswept: u64) -> GarbageReport {
    let totals = collected.totals;
    GarbageReport {
        packs: totals.packs,
        bytes: totals.bytes,
        dead: totals.dead,
        dead_bytes: totals.dead_bytes,
        condemned: totals.condemned,
        condemned_bytes: totals.condemned_bytes,
        waiting: totals.waiting,
        in_use: totals.in_use,
        in_use_bytes: totals.in_use_bytes,
        sparse: totals.sparse,
        sparse_bytes: totals.sparse_bytes,
        recode: totals.recode,
        recode_bytes: totals.recode_bytes,
        sessions: collected.sessions,
        trash: collected.trash,
        dropped: collected.dropped,
        dropped_bytes: collected.dropped_bytes,
        more: collected.busy,
        compacted: collected.compacted,
        unswept,
    }
}

fn to_wire(progress: Progress) -> ScrubProgress {
    ScrubProgress {
        checked: progress.checked,
        total: progress.total,
        bad: progress.bad,
        missing: progress.missing,
        done: progress.done,
        bytes: progress.bytes,
        named: progress.named.into_iter().map(named).collect(),
    }
}

fn named((shard, fault): (ShardId, Fault)) -> NamedShard {
    let stripe = Bytes::copy_from_slice(shard.stripe.as_bytes());
    NamedShard { stripe, index: shard.index.into(), missing: fault == Fault::Missing }
}

#[tonic::async_trait]
impl admin_server::Admin for AdminService {
    type ScrubStream = ReplyStream<ScrubProgress>;
    type WhatIfStream = ReplyStream<WhatIfProgress>;
    type ExplainNodeStream = ReplyStream<ExplainNodeProgress>;

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        let stale = allows_stale(&request);
        let status = async {
            let mut reply = if stale {
                self.sources.cluster_status().await?
            } else {
                self.status(caller.clone()).await?
            };
            // Only clients that may list the whole cluster see the names of jobs and repositories.
            if let Caller::Client(client) = &caller {
                let view = self.ctx.view().map_err(internal)?;
                if view.lacks(&client.parse()?, Right::List, Reach::Cluster).map_err(internal)?.is_some() {
                    reply.late_jobs.clear();
                    reply.failed_jobs.clear();
                }
            }
            Ok(reply)
        };
        answer(status.await)
    }

    async fn collect_garbage(
        &self,
        request: Request<CollectGarbageRequest>,
    ) -> Result<Response<GarbageReport>, Status> {
        let reach = Reach::Repo(RepoId::from_slice(&request.get_ref().repo).map_err(ApiError::from)?);
        let caller = self.gate.allow(&request, reach).await?;
        answer(self.collect(caller, request.into_inner()).await)
    }

    async fn export_catalogue(
        &self,
        request: Request<ExportCatalogueRequest>,
    ) -> Result<Response<ExportCatalogueReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.export().await)
    }

    async fn list_audit(
        &self,
        request: Request<ListAuditRequest>,
    ) -> Result<Response<ListAuditReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.audit(request.into_inner()).await)
    }

    async fn scrub(
        &self,
        request: Request<ScrubRequest>,
    ) -> Result<Response<ReplyStream<ScrubProgress>>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        Ok(Response::new(self.scrub()))
    }

    async fn what_if(
        &self,
        request: Request<WhatIfRequest>,
    ) -> Result<Response<ReplyStream<WhatIfProgress>>, Status> {
        let caller = self.gate.allow(&request, Reach::Cluster).await?;
        Ok(Response::new(self.what_if(caller, request.into_inner()).await))
    }

    async fn explain_node(
        &self,
        request: Request<ExplainNodeRequest>,
    ) -> Result<Response<ReplyStream<ExplainNodeProgress>>, Status> {
        let caller = self.gate.allow(&request, Reach::Cluster).await?;
        Ok(Response::new(self.explain_node(caller, request.into_inner()).await?))
    }

    async fn explain_stripe(
        &self,
        request: Request<ExplainStripeRequest>,
    ) -> Result<Response<ExplainStripeReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.explain_stripe(caller, request.into_inner()).await)
    }

    async fn scrub_status(
        &self,
        request: Request<ScrubStatusRequest>,
    ) -> Result<Response<ScrubStatusReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.scrub_status().await)
    }

    async fn plan_topology(
        &self,
        request: Request<PlanTopologyRequest>,
    ) -> Result<Response<PlanTopologyReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(topology::plan_topology(&self.ctx, request.into_inner()).await)
    }

    async fn apply_topology(
        &self,
        request: Request<ApplyTopologyRequest>,
    ) -> Result<Response<TopologyReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Cluster).await?;
        answer(topology::apply_topology(&self.ctx, &self.gate, caller, request.into_inner()).await)
    }

    async fn migrate(&self, request: Request<MigrateRequest>) -> Result<Response<TopologyReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Cluster).await?;
        answer(topology::start_migration(&self.ctx, &self.gate, caller, request.into_inner()).await)
    }

    async fn cancel_migration(
        &self,
        request: Request<CancelMigrationRequest>,
    ) -> Result<Response<TopologyReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Cluster).await?;
        answer(topology::abort_migration(&self.ctx, &self.gate, caller, request.into_inner()).await)
    }

    async fn get_upkeep(&self, request: Request<GetUpkeepRequest>) -> Result<Response<Upkeep>, Status> {
        self.gate.allow(&request, Reach::Anywhere).await?;
        answer(maintenance::get_settings(&self.ctx).await)
    }

    async fn set_upkeep(&self, request: Request<Upkeep>) -> Result<Response<Upkeep>, Status> {
        let caller = self.gate.allow(&request, Reach::Cluster).await?;
        answer(maintenance::set_settings(&self.ctx, &self.gate, caller, request.into_inner()).await)
    }

    async fn list_verifications(
        &self,
        request: Request<ListVerificationsRequest>,
    ) -> Result<Response<ListVerificationsReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(maintenance::list_verifications(&self.ctx).await)
    }
}
