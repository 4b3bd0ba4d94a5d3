//! The Rewrite service: dated snapshots, and the erasure of removed data.

mod remnants;

use super::admin::garbage_report;
use super::auth::Gate;
use super::{answer, internal, leader_channel};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::collect::request_collection;
use crate::maintain::gc::requests::GcRequests;
use crate::maintain::gc::stronger::{only_space_is_lacking, snapshots_to_keep};
use farshore_core::catalogue::{Command, Reach, Reply, Revision, Right, SnapshotRecord};
use farshore_core::id::{RepoId, SessionId, SnapshotId};
use farshore_core::limits::SNAPSHOTS_PER_COMMAND_MAX;
use farshore_proto::channel;
use farshore_proto::convert::catalogue::opt_snapshot_id;
use farshore_proto::convert::{list, required};
use farshore_proto::status::{ApiError, allows_stale};
use farshore_proto::tls::Caller;
use farshore_proto::wire::{self, rewrite_server};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the Rewrite service.
pub(super) struct RewriteService {
    pub ctx: Arc<NodeContext>,
    pub gate: Gate,
    pub gc_requests: GcRequests,
}

impl RewriteService {
    async fn dates(
        &self,
        caller: Caller,
        request: Request<wire::ListDatesRequest>,
    ) -> Result<wire::ListDatesReply, ApiError> {
        if !allows_stale(&request) {
            self.ctx.consensus.read_index().await?;
        }
        let repo = repo_id(&request.get_ref().repo)?;
        let view = self.ctx.view().map_err(internal)?;
        let page = view.dates(repo, opt_snapshot_id(&request.get_ref().after)?).map_err(internal)?;
        let mut reply = wire::ListDatesReply::default();
        for (id, date_ms) in page.rows {
            let date = wire::SnapshotDate { snapshot: id.as_bytes().to_vec().into(), date_ms };
            reply.dates.push(date);
        }
        reply.more = page.next.is_some();
        if let Caller::Client(client) = caller {
            let refusal = view.lacks(&client.parse()?, Right::Govern, Reach::Repo(repo)).map_err(internal)?;
            reply.may_revise = refusal.is_none();
        }
        Ok(reply)
    }

    async fn commit(
        &self,
        caller: Caller,
        request: wire::CommitRevisionRequest,
    ) -> Result<wire::CommitSnapshotReply, ApiError> {
        let command = command(request)?;
        self.refuse_weaker(&command).await?;
        match self.gate.submit(&self.ctx, caller, command).await? {
            Reply::SnapshotCommitted { committed_ms, under_target } => {
                Ok(wire::CommitSnapshotReply { committed_ms, under_target, missing_parts: Vec::new() })
            }
            Reply::PartsMissing { parts } => {
                Ok(wire::CommitSnapshotReply { missing_parts: parts, ..Default::default() })
            }
            reply => Err(ApiError::Internal(format!("unexpected reply from the catalogue: {reply:?}"))),
        }
    }

    /// Refuses a revision that would survive fewer losses than the snapshot which it replaces.
    async fn refuse_weaker(&self, command: &Command) -> Result<(), ApiError> {
        let Command::CommitRevision { snapshot, revision, .. } = command else { return Ok(()) };
        let old = match revision {
            Revision::Dated { forget: None, .. } => return Ok(()),
            Revision::Dated { forget: Some(old), .. } => *old,
            _ => snapshot.id,
        };
        self.ctx.consensus.read_index().await?;
        match self.ctx.view().and_then(|view| view.weakened_by(old, snapshot)).map_err(internal)? {
            Some(domain) if !only_space_is_lacking(&self.ctx).await => Err(ApiError::Invalid(format!(
                "snapshot {} is left as it is, because its replacement would not survive the loss of {domain}; \
                 repeat this when all stores are back and repaired",
                old.short()
            ))),
            _ => Ok(()),
        }
    }

    async fn stronger(
        &self,
        request: Request<wire::CheckRemovalRequest>,
    ) -> Result<wire::CheckRemovalReply, ApiError> {
        if !allows_stale(&request) {
            self.ctx.consensus.read_index().await?;
        }
        let request = request.into_inner();
        let mut reply = wire::CheckRemovalReply::default();
        let ids = list(request.snapshots, SNAPSHOTS_PER_COMMAND_MAX, "snapshots", |id| {
            Ok(SnapshotId::from_slice(&id)?)
        })?;
        for (id, domain) in
            snapshots_to_keep(&self.ctx, repo_id(&request.repo)?, &ids).await.map_err(internal)?
        {
            let stronger = wire::StrongerSnapshot { snapshot: id.as_bytes().to_vec().into(), domain };
            reply.stronger.push(stronger);
        }
        Ok(reply)
    }

    async fn compact(&self, repo: RepoId) -> Result<wire::GarbageReport, ApiError> {
        self.ctx.consensus.read_index_leading().await?;
        let collected =
            request_collection(&self.ctx, &self.gc_requests, repo, 100).await.map_err(internal)?;
        Ok(garbage_report(&collected, self.ctx.view().map_err(internal)?.counts().condemned))
    }
}

fn command(request: wire::CommitRevisionRequest) -> Result<Command, ApiError> {
    let revision = match request.expected[..].try_into() {
        Ok(expected) => Revision::InPlace { expected },
        Err(_) if request.expected.is_empty() => {
            Revision::Dated { date_ms: request.date_ms, forget: opt_snapshot_id(&request.forget)? }
        }
        Err(_) => return Err(ApiError::Invalid("the hash of a description has 32 bytes".into())),
    };
    let commit = required(request.commit, "commit")?;
    Ok(Command::CommitRevision {
        session: SessionId::from_slice(&commit.session)?,
        snapshot: Box::new(SnapshotRecord {
            committed_ms: 0,
            ..required(commit.snapshot, "snapshot")?.try_into()?
        }),
        checkpoint: opt_snapshot_id(&commit.replaces)?,
        revision,
    })
}

fn repo_id(bytes: &[u8]) -> Result<RepoId, ApiError> {
    Ok(RepoId::from_slice(bytes)?)
}

#[tonic::async_trait]
impl rewrite_server::Rewrite for RewriteService {
    async fn list_dates(
        &self,
        request: Request<wire::ListDatesRequest>,
    ) -> Result<Response<wire::ListDatesReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Repo(repo_id(&request.get_ref().repo)?)).await?;
        answer(self.dates(caller, request).await)
    }

    async fn commit_revision(
        &self,
        request: Request<wire::CommitRevisionRequest>,
    ) -> Result<Response<wire::CommitSnapshotReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.commit(caller, request.into_inner()).await)
    }

    async fn check_removal(
        &self,
        request: Request<wire::CheckRemovalRequest>,
    ) -> Result<Response<wire::CheckRemovalReply>, Status> {
        self.gate.allow(&request, Reach::Repo(repo_id(&request.get_ref().repo)?)).await?;
        answer(self.stronger(request).await)
    }

    async fn compact_all(
        &self,
        request: Request<wire::ErasureRequest>,
    ) -> Result<Response<wire::GarbageReport>, Status> {
        let repo = repo_id(&request.get_ref().repo)?;
        let caller = self.gate.allow(&request, Reach::Repo(repo)).await?;
        let Some(leader) = leader_channel(&self.ctx, &caller) else {
            return answer(self.compact(repo).await);
        };
        let reply = channel::rewrite(leader).compact_all(request.into_inner()).await;
        answer(reply.map(Response::into_inner).map_err(ApiError::from_status))
    }

    async fn find_remnants(
        &self,
        request: Request<wire::ErasureRequest>,
    ) -> Result<Response<wire::Remnants>, Status> {
        let repo = repo_id(&request.get_ref().repo)?;
        self.gate.allow(&request, Reach::Repo(repo)).await?;
        answer(remnants::find(&self.ctx, repo).await.map_err(|why| ApiError::Unreachable(why.0)))
    }
}
