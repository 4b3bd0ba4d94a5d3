//! Gives the shards of a node whose key is lost to a new node of the same cluster.

use crate::identity::Identity;
use crate::offline::clusters_in;
use crate::run::StartError;
use crate::store::{StoreError, take_ownership};
use farshore_core::host::{Disk, Host};
use farshore_core::id::ClusterId;

/// Fails if the shards on `disk` belong to another cluster, and names it.
pub async fn refuse_foreign_shards(disk: &dyn Disk, cluster: ClusterId) -> Result<(), StartError> {
    let found = clusters_in(disk, "").await.map_err(StoreError::Io)?;
    match found.first() {
        Some(other) if !found.contains(&cluster) => Err(StartError::Credentials(format!(
            "these shards belong to another cluster, {other}. To recover it with new keys, run `farshore \
             cluster init --recover {other}`, then `farshore node recover --take-over` \
             (docs/cluster/lost-catalogue.md)"
        ))),
        _ => Ok(()),
    }
}

/// Claims the data directory and the shards for `identity`, and fences off their previous node. The
/// caller has moved that node's identity and replica away.
pub async fn take_over(host: &Host, identity: Identity) -> Result<(), StartError> {
    identity.claim(host.disk.as_ref(), host.entropy.as_ref()).await?;
    Ok(take_ownership(host).await?)
}
