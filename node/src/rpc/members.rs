//! The Members service: the list of the cluster's machines, their state, and what this node trusts.

use super::auth::Gate;
use super::{answer, internal, machines};
use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use farshore_core::catalogue::{Command, Reach, Reply};
use farshore_core::id::RepoId;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire::{self, members_server};
use std::sync::Arc;
use tonic::{Request, Response, Status};

/// Implements the Members service.
pub(super) struct MembersService {
    pub ctx: Arc<NodeContext>,
    pub gate: Gate,
}

impl MembersService {
    async fn current_view(&self) -> Result<View, ApiError> {
        self.ctx.consensus.read_index().await?;
        self.ctx.view().map_err(internal)
    }

    async fn list(&self) -> Result<wire::ListMembersReply, ApiError> {
        let mut reply = wire::ListMembersReply::default();
        (reply.version, reply.entries) = self.current_view().await?.members().map_err(internal)?;
        Ok(reply)
    }

    async fn report(&self, caller: Caller, request: wire::ReportFindingsRequest) -> Result<(), ApiError> {
        let wire::JobFindings { repo, job, codes, cause, .. } = request.findings.unwrap_or_default();
        let repo = RepoId::from_slice(&repo)?;
        let details = request.details.into();
        let command = Command::ReportFindings { repo, job: job.parse()?, codes, cause, details };
        self.gate.submit(&self.ctx, caller, command).await.map(drop)
    }

    async fn change(
        &self,
        caller: Caller,
        request: wire::ChangeMembersRequest,
    ) -> Result<wire::ChangeMembersReply, ApiError> {
        let versions = (request.new_version > 0).then_some((request.expected_version, request.new_version));
        let command = Command::ChangeMembers { versions, entries: request.entries };
        let reply = self.gate.submit(&self.ctx, caller, command).await?;
        Ok(wire::ChangeMembersReply { is_outdated: reply == Reply::Outdated })
    }
}

#[tonic::async_trait]
impl members_server::Members for MembersService {
    async fn list_members(
        &self,
        request: Request<wire::ListMembersRequest>,
    ) -> Result<Response<wire::ListMembersReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        answer(self.list().await)
    }

    async fn change_members(
        &self,
        request: Request<wire::ChangeMembersRequest>,
    ) -> Result<Response<wire::ChangeMembersReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.change(caller, request.into_inner()).await)
    }

    async fn list_machines(
        &self,
        request: Request<wire::ListMachinesRequest>,
    ) -> Result<Response<wire::ListMachinesReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let view = self.current_view().await?;
        let now_ms = view.time_ms().max(self.ctx.consensus.time_ms().unwrap_or(0));
        answer(machines::list(&view, request.get_ref(), now_ms))
    }

    async fn preview_settings(
        &self,
        request: Request<wire::PreviewSettingsRequest>,
    ) -> Result<Response<wire::PreviewSettingsReply>, Status> {
        let repo = RepoId::from_slice(&request.get_ref().repo).map_err(ApiError::from)?;
        self.gate.allow(&request, Reach::Repo(repo)).await?;
        answer(machines::preview(&self.current_view().await?, repo, request.into_inner()).await)
    }

    async fn report_findings(
        &self,
        request: Request<wire::ReportFindingsRequest>,
    ) -> Result<Response<wire::ReportFindingsReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.report(caller, request.into_inner()).await.map(|()| Default::default()))
    }

    async fn get_job_details(
        &self,
        request: Request<wire::GetJobDetailsRequest>,
    ) -> Result<Response<wire::GetJobDetailsReply>, Status> {
        let repo = RepoId::from_slice(&request.get_ref().repo).map_err(ApiError::from)?;
        self.gate.allow(&request, Reach::Repo(repo)).await?;
        let details =
            self.current_view().await?.job_details(repo, request.into_inner().job).map_err(internal)?;
        let reply = wire::GetJobDetailsReply { details: details.unwrap_or_default().into() };
        answer(Ok(reply))
    }

    async fn get_trust(
        &self,
        request: Request<wire::GetTrustRequest>,
    ) -> Result<Response<wire::GetTrustReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let used = self.ctx.peers.tls().public_credentials();
        let mut reply = wire::GetTrustReply::default();
        reply.ca_pem.clone_from(&used.ca_pem);
        reply.cert_pem.clone_from(&used.cert_pem);
        answer(Ok(reply))
    }
}
