//! The Members service: the list of the cluster's machines, and what this node trusts.

use super::auth::Gate;
use super::export_wait::{Change, wait_for_export};
use super::{answer, internal};
use crate::maintain::context::NodeContext;
use farshore_core::catalogue::{Operation, OperationReply, Reach};
use farshore_proto::__private::credentials_in_use;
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
    async fn list(&self) -> Result<wire::ListMembersReply, ApiError> {
        self.ctx.consensus.read_index().await?;
        let mut reply = wire::ListMembersReply::default();
        (reply.version, reply.entries) = self.ctx.view().and_then(|view| view.members()).map_err(internal)?;
        Ok(reply)
    }

    async fn change(
        &self,
        caller: Caller,
        request: wire::ChangeMembersRequest,
    ) -> Result<wire::ChangeMembersReply, ApiError> {
        let versions = (request.new_version > 0).then_some((request.expected_version, request.new_version));
        let operation = Operation::ChangeMembers { versions, entries: request.entries };
        let mut reply = wire::ChangeMembersReply::default();
        reply.is_outdated =
            self.gate.operate(&self.ctx, caller, operation).await? == OperationReply::Outdated;
        if self.ctx.waits_for_export && versions.is_some() && !reply.is_outdated {
            wait_for_export(&self.ctx, Change::Audited).await?;
        }
        Ok(reply)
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

    async fn get_trust(
        &self,
        request: Request<wire::GetTrustRequest>,
    ) -> Result<Response<wire::GetTrustReply>, Status> {
        self.gate.allow(&request, Reach::Cluster).await?;
        let used = credentials_in_use(self.ctx.peers.tls());
        let mut reply = wire::GetTrustReply::default();
        reply.ca_pem.clone_from(&used.ca_pem);
        reply.cert_pem.clone_from(&used.cert_pem);
        answer(Ok(reply))
    }
}
