//! Administration of repository quotas.

use super::rpc::rpc;
use super::topology::Operator;
use crate::error::{Error, Result};
use farshore_core::catalogue::{Quota, RepoChange};
use farshore_core::id::RepoId;
use farshore_proto::channel::catalogue;
use farshore_proto::wire;

/// A repository with its quota and usage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KnownRepository {
    /// Repository id.
    pub id: RepoId,
    /// Repository name.
    pub name: String,
    /// Its limits, if it has any.
    pub quota: Quota,
    /// Shard bytes on all nodes excluding garbage, and shard bytes committed today. `None` without
    /// a quota, because usage is then not tracked.
    pub used: Option<(u64, u64)>,
}

impl Operator {
    /// Lists all repositories, sorted by id.
    pub async fn repositories(&self) -> Result<Vec<KnownRepository>> {
        let mut after = bytes::Bytes::new();
        let mut all = Vec::new();
        loop {
            let request = wire::ListRepositoriesRequest { after: after.clone() };
            let reply = rpc!(self, Short, catalogue.list_repositories, request);
            let page = reply.await?;
            for repo in &page.repos {
                let of = page.quotas.iter().find(|of| of.repo == repo.id);
                all.push(KnownRepository {
                    id: RepoId::from_slice(&repo.id).map_err(|e| Error::Protocol(e.to_string()))?,
                    name: repo.name.clone(),
                    quota: of.and_then(|of| of.quota).map(Quota::from).unwrap_or_default(),
                    used: of.map(|of| (of.bytes, of.day_bytes)),
                });
            }
            match page.repos.last() {
                // Ignore a cursor that does not advance, which would loop forever.
                Some(last) if page.more && last.id > after => after = last.id.clone(),
                _ => return Ok(all),
            }
        }
    }

    /// Sets a repository's quota. The default quota removes all limits.
    pub async fn set_quota(&self, repo: RepoId, quota: Quota) -> Result<()> {
        let change = Some(RepoChange::SetQuota { quota }.into());
        let request =
            wire::ChangeRepositoryRequest { repo: bytes::Bytes::copy_from_slice(repo.as_bytes()), change };
        let reply = rpc!(self, Short, catalogue.change_repository, request);
        reply.await?;
        Ok(())
    }
}
