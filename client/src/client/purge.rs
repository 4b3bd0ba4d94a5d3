//! Removes snapshots for good, except those that must stay.

use super::Repository;
use crate::error::{Error, Result};
use farshore_core::catalogue::RepoChange;
use farshore_core::id::SnapshotId;
use farshore_core::topology::NodeState;
use std::collections::BTreeMap;

impl Repository {
    /// Permanently removes snapshots from the trash. `early` includes those whose trash period has
    /// not ended. It skips those that are [stronger than their successors](Self::stronger_than_successors),
    /// unless it is `early` and the only cause is a store that refuses writes.
    pub async fn purge(&self, snapshots: &[SnapshotId], early: bool) -> Result<u32> {
        let stronger = match early {
            true => kept_from_early_purge(self, snapshots).await?,
            false => self.stronger_than_successors(snapshots).await?,
        };
        let snapshots = &Vec::from_iter(snapshots.iter().copied().filter(|id| !stronger.contains_key(id)));
        let change = |snapshots| RepoChange::Purge { snapshots, early };
        self.client().change_each(self.id(), snapshots, change).await
    }
}

/// Removes snapshots at once, also from the trash. If this client may not purge, none is forgotten either.
pub async fn forget_and_purge(
    repository: &Repository,
    snapshots: &[SnapshotId],
    bypass: bool,
) -> Result<u32> {
    let mut count = 0;
    if !repository.dates().await?.may_revise {
        // It may still remove checkpoints, and an earlier feature level does not tell. So the cluster decides.
        let refused = "only an administrator may purge. Nothing was changed; forget without --purge";
        count = repository.purge(snapshots, true).await.map_err(|why| match why {
            Error::Refused(_) => Error::Refused(refused.into()),
            other => other,
        })?;
    }
    repository.forget(snapshots, bypass).await?;
    Ok(count + repository.purge(snapshots, true).await?)
}

/// Those of the snapshots that even an early purge leaves, because they are stronger than their successors.
/// A store that refuses writes may be full without saying so, and could then never catch up.
pub async fn kept_from_early_purge(
    repository: &Repository,
    snapshots: &[SnapshotId],
) -> Result<BTreeMap<SnapshotId, String>> {
    let mut stronger = repository.stronger_than_successors(snapshots).await?;
    if !stronger.is_empty() && only_writes_are_refused(repository).await? {
        stronger.clear();
    }
    Ok(stronger)
}

/// Whether every store is there and can be read, and one refuses writes.
async fn only_writes_are_refused(repository: &Repository) -> Result<bool> {
    let (status, details) = repository.catalogue().detailed_status().await?;
    let is_readable = |node| details.facts.get(node).is_some_and(|facts| facts.refused_reads.is_none());
    let mut members = status.nodes.iter().filter(|known| known.node.state != NodeState::Retired);
    Ok(!status.stale
        && status.unreadable == 0
        && details.store_errors.is_empty()
        && members.all(|known| known.heard && is_readable(&known.node.id))
        && details.facts.values().any(|facts| facts.refused_writes.is_some()))
}
