//! What is done to a repository without a key of it: its policy, its garbage and the ids of its snapshots are the catalogue's.
//! So whoever runs a cluster looks after repositories that only their owners can read, and has the room back when one has gone.

use super::Client;
use crate::api::GarbageReport;
use crate::error::Result;
use crate::list::{Listed, records};
use farshore_core::catalogue::{Lock, LockMode, RepoChange};
use farshore_core::erasure::Scheme;
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::SNAPSHOTS_PER_COMMAND_MAX;
use farshore_core::policy::Policy;

/// Calls of one prune at most; what is left is collected by the cluster itself.
const PRUNE_CALLS_MAX: usize = 1_000;

impl Client {
    /// Sets what must be survived, and how the nodes of now are to hold it: what is stored in another code is coded anew in
    /// the background, readable all the time. Refused if the nodes cannot meet it; the reason names the nearest they can.
    pub async fn set_policy(&self, repo: RepoId, policy: Policy) -> Result<Scheme> {
        let scheme = self.scheme_for(&policy).await?;
        self.0.api.change_repository(repo, RepoChange::SetPolicy { policy, scheme }).await?;
        Ok(scheme)
    }

    /// What garbage there is; unless `dry_run`, what can be collected at once is collected first.
    pub async fn prune(&self, repo: RepoId, dry_run: bool) -> Result<GarbageReport> {
        let api = &self.0.api;
        let mut sum = api.collect_garbage(repo, dry_run).await?;
        for _ in 1..PRUNE_CALLS_MAX {
            if dry_run || !sum.more {
                break;
            }
            // What there was before the first call, and all that was done.
            let next = api.collect_garbage(repo, false).await?;
            sum.dropped = sum.dropped.saturating_add(next.dropped);
            sum.dropped_bytes = sum.dropped_bytes.saturating_add(next.dropped_bytes);
            sum.compacted = sum.compacted.saturating_add(next.compacted);
            (sum.unswept, sum.more) = (next.unswept, next.more);
        }
        Ok(sum)
    }

    /// Removes all snapshots for good, also from the trash, and lifts locks in governance mode for it. Says how many went, and
    /// how many stay because a lock in compliance mode keeps them.
    pub async fn remove_snapshots(&self, repo: RepoId) -> Result<(u32, usize)> {
        let api = self.0.api.as_ref();
        let (settings, now_ms) = api.settings(repo).await?;
        let is_locked = |(record, marks): &Listed| {
            let from_repo = settings.lock.filter(|_| !record.label.partial);
            let locks = [marks.lock, from_repo.map(|lock| lock.of(record.committed_ms))];
            let binds = |lock: Lock| lock.holds(now_ms) && lock.mode == LockMode::Compliance;
            locks.into_iter().flatten().any(binds)
        };
        let (locked, mut free): (Vec<Listed>, Vec<Listed>) =
            records(api, repo, false).await?.into_iter().partition(is_locked);
        free.extend(records(api, repo, true).await?);
        let ids: Vec<SnapshotId> = free.iter().map(|(record, _)| record.id).collect();
        let forget = |snapshots| RepoChange::Forget { snapshots, bypass: true };
        self.change_each(repo, &ids, forget).await?;
        let purge = |snapshots| RepoChange::Purge { snapshots, early: true };
        Ok((self.change_each(repo, &ids, purge).await?, locked.len()))
    }

    /// In as many commands as it takes; each is all or none.
    pub(super) async fn change_each(
        &self,
        repo: RepoId,
        snapshots: &[SnapshotId],
        change: impl Fn(Vec<SnapshotId>) -> RepoChange,
    ) -> Result<u32> {
        let mut count = 0;
        for some in snapshots.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
            count = self.0.api.change_repository(repo, change(some.to_vec())).await?.saturating_add(count);
        }
        Ok(count)
    }
}
