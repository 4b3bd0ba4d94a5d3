//! Repository operations that need no key, because policy, garbage and snapshot ids are catalogue
//! data. They let an operator maintain repositories that only their owners can read, and reclaim
//! the space of abandoned ones.

use super::Client;
use crate::api::GarbageReport;
use crate::error::Result;
use crate::list::{Listed, records};
use farshore_core::catalogue::{Lock, LockMode, RepoChange, RepoSettings};
use farshore_core::erasure::Scheme;
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::CLOCK_STEP_MAX_MS;
use farshore_core::limits::SNAPSHOTS_PER_COMMAND_MAX;
use farshore_core::policy::Policy;
use farshore_proto::wire::ClockReply;
use futures_util::future::try_join;

/// Maximum collection calls per prune. The cluster collects the rest in the background.
const PRUNE_CALLS_MAX: usize = 1_000;

impl Client {
    /// Returns catalogue time and how much of it is unconfirmed, or `None` below feature level 10.
    pub async fn clock(&self) -> Result<Option<ClockReply>> {
        self.0.api.clock().await
    }

    /// A repository's settings, and the time by which its locks and snapshots expire.
    pub(super) async fn expiry_settings(&self, repo: RepoId) -> Result<(RepoSettings, u64)> {
        let ((settings, now_ms), clock) = try_join(self.0.api.settings(repo), self.clock()).await?;
        let Some(clock) = clock else { return Ok((settings, now_ms)) };
        // The leader's clock may have jumped since the last log entry.
        let has_jumped = now_ms.saturating_sub(clock.catalogue_ms) > CLOCK_STEP_MAX_MS;
        let now_ms = if has_jumped { clock.catalogue_ms } else { now_ms };
        Ok((settings, now_ms.saturating_sub(clock.unconfirmed_ms)))
    }

    /// Sets the redundancy policy and the matching scheme for the current nodes. Existing packs are
    /// re-encoded in the background and stay readable. Fails if the nodes cannot meet the policy;
    /// the error names the closest one that they can meet.
    pub async fn set_policy(&self, repo: RepoId, policy: Policy) -> Result<Scheme> {
        let scheme = self.scheme_for(&policy).await?;
        self.0.api.change_repository(repo, RepoChange::SetPolicy { policy, scheme }).await?;
        Ok(scheme)
    }

    /// Reports a repository's garbage. Unless `dry_run`, first collects what can be collected now.
    pub async fn prune(&self, repo: RepoId, dry_run: bool) -> Result<GarbageReport> {
        let api = &self.0.api;
        let mut sum = api.collect_garbage(repo, dry_run).await?;
        for _ in 1..PRUNE_CALLS_MAX {
            if dry_run || !sum.more {
                break;
            }
            // Keep the first call's inventory and add up the work of all calls.
            let next = api.collect_garbage(repo, false).await?;
            sum.dropped = sum.dropped.saturating_add(next.dropped);
            sum.dropped_bytes = sum.dropped_bytes.saturating_add(next.dropped_bytes);
            sum.compacted = sum.compacted.saturating_add(next.compacted);
            (sum.unswept, sum.more) = (next.unswept, next.more);
        }
        Ok(sum)
    }

    /// Permanently removes all snapshots, including the trash, bypassing governance locks. Returns
    /// how many were removed and how many remain under a compliance lock.
    pub async fn remove_snapshots(&self, repo: RepoId) -> Result<(u32, usize)> {
        let api = self.0.api.as_ref();
        let (settings, now_ms) = self.expiry_settings(repo).await?;
        let is_locked = |(record, marks): &Listed| {
            let from_repo = if record.label.partial { None } else { settings.lock };
            let locks = [marks.lock, from_repo.map(|lock| lock.of(record.committed_ms))];
            let is_binding = |lock: Lock| lock.holds(now_ms) && lock.mode == LockMode::Compliance;
            locks.into_iter().flatten().any(is_binding)
        };
        let (locked, mut removable): (Vec<Listed>, Vec<Listed>) =
            records(api, repo, false).await?.into_iter().partition(is_locked);
        removable.extend(records(api, repo, true).await?);
        let ids: Vec<SnapshotId> = removable.iter().map(|(record, _)| record.id).collect();
        let forget = |snapshots| RepoChange::Forget { snapshots, bypass: true };
        self.change_each(repo, &ids, forget).await?;
        let purge = |snapshots| RepoChange::Purge { snapshots, early: true };
        Ok((self.change_each(repo, &ids, purge).await?, locked.len()))
    }

    /// Applies a change to the snapshots in batches. Each batch is atomic.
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
