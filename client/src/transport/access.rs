//! Administration of clients and their grants.

use super::rpc::rpc;
use super::topology::Operator;
use crate::error::{Error, Result};
use farshore_core::catalogue::{Grants, Role};
use farshore_core::id::{NodeId, RepoId};
use farshore_core::limits::{CLIENT_REPOS_MAX, CLIENTS_MAX};
use farshore_core::topology::Name;
use farshore_proto::channel::access;
use farshore_proto::convert::list;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use std::collections::BTreeMap;

/// A client that has grants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownClient {
    /// The name in its certificate.
    pub name: Name,
    /// Its grants.
    pub grants: Grants,
    /// Names of the repositories among its grants.
    pub names: BTreeMap<RepoId, String>,
}

impl Operator {
    /// Grants a client a role in a repository or in the cluster. Returns true for the first grant,
    /// which ends unrestricted access for all clients.
    pub async fn grant(&self, client: &Name, role: Role, repo: Option<RepoId>) -> Result<bool> {
        let request =
            wire::GrantRequest { client: client.to_string(), role: role.to_string(), repo: repo_bytes(repo) };
        let reply = rpc!(self, Short, access.grant, request);
        Ok(reply.await?.first)
    }

    /// Revokes a client's role in a repository, or all its roles. Returns the number of revoked
    /// roles and the nodes that may not have applied the change yet.
    pub async fn revoke(&self, client: &Name, repo: Option<RepoId>) -> Result<(u32, Vec<NodeId>)> {
        let request = wire::RevokeRequest { client: client.to_string(), repo: repo_bytes(repo) };
        let reply = rpc!(self, Short, access.revoke, request);
        let reply = reply.await?;
        Ok((reply.count, reply.behind.into_iter().map(NodeId).collect()))
    }

    /// Lists the clients that have grants, by name. If there are none, every client has full
    /// access.
    pub async fn clients(&self) -> Result<Vec<KnownClient>> {
        let reply = rpc!(self, Short, access.list_clients, wire::ListClientsRequest {});
        let clients = list(reply.await?.clients, CLIENTS_MAX, "clients", known_client);
        clients.map_err(|e| Error::Protocol(e.to_string()))
    }
}

fn repo_bytes(repo: Option<RepoId>) -> bytes::Bytes {
    repo.map(|repo| bytes::Bytes::copy_from_slice(repo.as_bytes())).unwrap_or_default()
}

fn known_client(wire: wire::ClientGrants) -> Result<KnownClient, ApiError> {
    let role = |text: &str| text.parse::<Role>().map_err(|e| ApiError::Invalid(e.to_string()));
    let cluster = Some(wire.cluster.as_str()).filter(|text| !text.is_empty()).map(role).transpose()?;
    let each =
        |grant: wire::RepoGrant| Ok((RepoId::from_slice(&grant.repo)?, grant.name, role(&grant.role)?));
    let repos = list(wire.repos, CLIENT_REPOS_MAX, "grants", each)?;
    let names = repos.iter().map(|(id, name, _)| (*id, name.clone())).collect();
    let repos = repos.into_iter().map(|(id, _, role)| (id, role)).collect();
    Ok(KnownClient { name: wire.client.parse()?, grants: Grants { cluster, repos }, names })
}
