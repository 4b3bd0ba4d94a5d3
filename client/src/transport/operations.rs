//! Administration of the cluster's clock and of default policies. It needs feature level 10.

use super::failover::Timeout;
use super::rpc::rpc;
use super::topology::Operator;
use crate::error::Result;
use farshore_core::id::RepoId;
use farshore_proto::channel::catalogue;
use farshore_proto::wire;

impl Operator {
    /// Lets locks, the trash and retention count the time by which the cluster's clock has jumped.
    /// `now_ms` must come from another source than that clock. Fails if they are a day apart.
    pub async fn confirm_time(&self, now_ms: u64) -> Result<()> {
        let request = wire::ConfirmTimeRequest { now_ms };
        rpc!(self, Short, catalogue.confirm_time, request).await?;
        Ok(())
    }

    /// Lets a repository's policy follow the topology until a policy is set. Its current policy
    /// must be one of [`farshore_core::policy::DEFAULTS`], and it never gets weaker than that.
    pub async fn use_default_policy(&self, repo: RepoId) -> Result<()> {
        let reply = self.connection.send(Timeout::Short, move |channel| {
            let request =
                wire::UseDefaultPolicyRequest { repo: bytes::Bytes::copy_from_slice(repo.as_bytes()) };
            async move { catalogue(channel).use_default_policy(request).await }
        });
        reply.await?;
        Ok(())
    }
}
