//! The Access service: grants, revokes and lists the roles of clients.

use super::auth::Gate;
use super::probe::applied_index;
use super::{answer, internal};
use crate::maintain::context::NodeContext;
use bytes::Bytes;
use farshore_core::catalogue::access::BadRole;
use farshore_core::catalogue::{Command, Reach, Refusal, Reply, Right};
use farshore_core::id::{NodeId, RepoId};
use farshore_core::limits::{REVOKE_POLL_MS, REVOKE_WAIT_MS};
use farshore_core::topology::{Name, NodeState};
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire::{
    ClientGrants, GrantReply, GrantRequest, ListClientsReply, ListClientsRequest, RepoGrant, RevokeReply,
    RevokeRequest, access_server,
};
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Implements the Access service.
pub(crate) struct AccessService {
    ctx: Arc<NodeContext>,
    gate: Gate,
}

impl AccessService {
    pub(crate) fn new(ctx: Arc<NodeContext>) -> Self {
        AccessService { gate: Gate::new(&ctx), ctx }
    }

    async fn grant(&self, caller: Caller, request: GrantRequest) -> Result<GrantReply, ApiError> {
        let client = request.client.parse()?;
        let role = request.role.parse().map_err(|e: BadRole| ApiError::Invalid(e.to_string()))?;
        let repo = opt_repo(&request.repo)?;
        self.ctx.consensus.read_index().await?;
        let first = !self.ctx.view().map_err(internal)?.has_grants();
        self.gate.submit(&self.ctx, caller, Command::Grant { client, repo, role }).await?;
        Ok(GrantReply { first })
    }

    async fn revoke(&self, caller: Caller, request: RevokeRequest) -> Result<RevokeReply, ApiError> {
        let client: Name = request.client.parse()?;
        let repo = opt_repo(&request.repo)?;
        let count = match self.gate.submit(&self.ctx, caller, Command::Revoke { client, repo }).await? {
            Reply::Changed { count } => count,
            reply => return Err(internal(format!("a revocation was answered with {reply:?}"))),
        };
        Ok(RevokeReply { count, behind: self.behind().await? })
    }

    /// Waits briefly for every node to apply a revocation, and returns those that did not confirm
    /// it. Writes are refused at once, but each node authorises shard reads from its own replica.
    async fn behind(&self) -> Result<Vec<u64>, ApiError> {
        let ctx = &self.ctx;
        let index = ctx.consensus.read_index().await?;
        let nodes = ctx.view().and_then(|view| view.nodes()).map_err(internal)?;
        let others = nodes.into_iter().filter(|n| n.id != ctx.own.id && n.state != NodeState::Retired);
        let deadline = Instant::now() + Duration::from_millis(REVOKE_WAIT_MS);
        let asked = others.map(|node| async move {
            let knows = async {
                while applied_index(ctx.peers.channel(node.id)?).await.is_none_or(|applied| applied < index) {
                    tokio::time::sleep(Duration::from_millis(REVOKE_POLL_MS)).await;
                }
                Some(())
            };
            let known = tokio::time::timeout_at(deadline, knows).await;
            (!matches!(known, Ok(Some(())))).then_some(node.id)
        });
        Ok(join_all(asked).await.into_iter().flatten().map(|NodeId(id)| id).collect())
    }

    /// Lists clients. The administrator of one repository sees only the roles in that repository.
    async fn list(&self, caller: &Caller) -> Result<ListClientsReply, ApiError> {
        self.ctx.consensus.read_index().await?;
        let view = self.ctx.view().map_err(internal)?;
        let lacks = |reach| -> Result<Option<Refusal>, ApiError> {
            let Caller::Client(name) = caller else { return Ok(None) };
            view.lacks(&name.parse()?, Right::Inspect, reach).map_err(internal)
        };
        // A caller that was revoked meanwhile would get an empty list, which means an open cluster.
        if let Some(refusal) = lacks(Reach::Anywhere)? {
            return Err(refusal.into());
        }
        let sees_all = lacks(Reach::Cluster)?.is_none();
        let mut clients = Vec::new();
        for (client, grants) in view.clients().map_err(internal)? {
            let mut repos = Vec::with_capacity(grants.repos.len());
            for (id, role) in grants.repos {
                if !sees_all && lacks(Reach::Repo(id))?.is_some() {
                    continue;
                }
                let name = view.repo(id).map_err(internal)?.map_or_else(String::new, |repo| repo.name.into());
                let repo = Bytes::copy_from_slice(id.as_bytes());
                repos.push(RepoGrant { repo, name, role: role.to_string() });
            }
            let cluster = if sees_all { grants.cluster } else { None };
            let cluster = cluster.map_or_else(String::new, |role| role.to_string());
            if sees_all || !repos.is_empty() {
                clients.push(ClientGrants { client: client.into(), cluster, repos });
            }
        }
        Ok(ListClientsReply { clients })
    }
}

fn opt_repo(bytes: &[u8]) -> Result<Option<RepoId>, ApiError> {
    if bytes.is_empty() { Ok(None) } else { Ok(Some(RepoId::from_slice(bytes)?)) }
}

#[tonic::async_trait]
impl access_server::Access for AccessService {
    async fn grant(&self, request: Request<GrantRequest>) -> Result<Response<GrantReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.grant(caller, request.into_inner()).await)
    }

    async fn revoke(&self, request: Request<RevokeRequest>) -> Result<Response<RevokeReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.revoke(caller, request.into_inner()).await)
    }

    async fn list_clients(
        &self,
        request: Request<ListClientsRequest>,
    ) -> Result<Response<ListClientsReply>, Status> {
        let caller = self.gate.allow(&request, Reach::Anywhere).await?;
        answer(self.list(&caller).await)
    }
}
