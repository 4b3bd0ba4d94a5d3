//! Automatic retention. The leader re-evaluates a repository's policy after each commit or change
//! of settings, and forgets the snapshots that it does not keep. They go to the trash, so a
//! mistaken policy can be undone.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::stronger::snapshots_to_keep;
use crate::worker::WorkFailed;
use farshore_core::catalogue::job_snapshots::unconfirmed_since;
use farshore_core::catalogue::{Command, RepoChange, RepoSettings};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::{
    CHECKPOINT_KEEP_MS, PAGE_ROWS_MAX, RETENTION_RECHECK_MS, SNAPSHOTS_PER_COMMAND_MAX,
};
use farshore_core::retention::{Candidate, Departure, Policy};
use farshore_core::retention_planner::Planner;
use std::collections::{BTreeMap, BTreeSet};

/// Applies retention policies. It remembers the settings and catalogue time of each repository's
/// last evaluation and skips unchanged repositories, so an operator has time to lock an undeleted
/// snapshot.
#[derive(Default)]
pub(crate) struct RetentionEnforcer {
    evaluated: BTreeMap<RepoId, (RepoSettings, u64)>,
    /// For each repository, the [`unconfirmed_since`] of the jobs that its last evaluation has waited for.
    deferred: BTreeMap<RepoId, Vec<u64>>,
    /// The repositories in which a snapshot waits for the repair of its successors.
    waiting: BTreeSet<RepoId>,
}

impl RetentionEnforcer {
    /// Forgets the snapshots that the repository's policy does not keep, if an evaluation is due.
    pub(crate) async fn enforce(&mut self, ctx: &NodeContext, repo: RepoId) -> Result<(), WorkFailed> {
        let view = ctx.view()?;
        let settings = view.settings(repo)?;
        let now_ms = view.witnessed_ms()?;
        let Some(policy) = settings.retention.as_deref() else {
            self.evaluated.remove(&repo);
            return Ok(());
        };
        let is_due = self.evaluated.get(&repo).is_none_or(|(before, at_ms)| {
            *before != settings || now_ms >= at_ms.saturating_add(RETENTION_RECHECK_MS)
        });
        let is_repaired = view.counts().under_target == 0 && self.waiting.contains(&repo);
        let unconfirmed = Vec::from_iter(view.jobs_of(repo)?.iter().filter_map(unconfirmed_since));
        let is_confirmed = self.deferred.get(&repo).into_iter().flatten().any(|ms| !unconfirmed.contains(ms));
        if !is_due && !is_repaired && !is_confirmed {
            return Ok(());
        }
        match policy.parse() {
            Ok(policy) => {
                let mut due = expired(&view, repo, &settings, &policy)?;
                let kept = snapshots_to_keep(ctx, repo, &due).await?;
                due.retain(|id| !kept.contains_key(id));
                forget(ctx, repo, &due).await?;
                self.waiting.remove(&repo);
                self.waiting.extend((!kept.is_empty()).then_some(repo));
            }
            // A newer release stored the policy. Forget nothing under a policy that cannot be
            // parsed.
            Err(why) => tracing::error!(%repo, %why, "the retention policy is not understood"),
        }
        self.evaluated.insert(repo, (settings, now_ms));
        self.deferred.insert(repo, unconfirmed);
        Ok(())
    }
}

/// The snapshots that a policy does not keep.
pub(crate) fn expired(
    view: &View,
    repo: RepoId,
    settings: &RepoSettings,
    policy: &Policy,
) -> Result<Vec<SnapshotId>, CatalogueError> {
    let now_ms = view.witnessed_ms()?;
    let mut candidates = candidates(view, repo, settings)?;
    if now_ms < view.time_ms() {
        // A snapshot whose date may be wrong must not push others out.
        candidates.retain(|candidate| candidate.committed_ms <= now_ms);
    }
    Ok(Planner::of_labels(candidates, &view.jobs_of(repo)?).plan(policy, now_ms).leaving())
}

/// Forgets expired departures, and old checkpoints that no later backup has replaced. That needs no policy.
pub(super) async fn forget_stale(ctx: &NodeContext, view: &View, repo: RepoId) -> Result<(), WorkFailed> {
    let settings = view.settings(repo)?;
    let now_ms = view.witnessed_ms()?;
    let all = candidates(view, repo, &settings)?;
    let is_stale = |one: &&Candidate| {
        one.partial
            && now_ms >= one.committed_ms.saturating_add(CHECKPOINT_KEEP_MS)
            && one.locked_until_ms <= Some(now_ms)
    };
    let mut due = Vec::from_iter(all.iter().filter(is_stale).map(|one| one.id));
    // A policy of a later release may keep departures longer.
    if let Ok(policy) = settings.retention.as_deref().unwrap_or_default().parse::<Policy>() {
        let departures = Departure::list(&all, policy.keep_deleted_ms);
        due.extend(departures.iter().filter(|one| one.has_expired(now_ms)).map(|one| one.id));
    }
    // A client may have locked one meanwhile. That must not block the rest of the collection.
    if let Err(error) = forget(ctx, repo, &due).await {
        tracing::warn!(%repo, %error, "expired checkpoints and departures not forgotten");
    }
    Ok(())
}

fn candidates(view: &View, repo: RepoId, settings: &RepoSettings) -> Result<Vec<Candidate>, CatalogueError> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = view.snapshots(repo, after, PAGE_ROWS_MAX, false)?;
        for row in &page.rows {
            let undated = Candidate::of_record(row, &view.marks(repo, row.id)?, settings);
            all.push(Candidate { committed_ms: view.date_of(row)?, ..undated });
        }
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(all),
        }
    }
}

/// Moves snapshots to the trash, without bypassing locks.
async fn forget(ctx: &NodeContext, repo: RepoId, due: &[SnapshotId]) -> Result<(), WorkFailed> {
    for snapshots in due.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
        let change = RepoChange::Forget { snapshots: snapshots.to_vec(), bypass: false };
        ctx.propose_leading(Command::ChangeRepository { repo, change }).await?;
    }
    if !due.is_empty() {
        tracing::info!(%repo, snapshots = due.len(), "snapshots forgotten");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::{
        Lock, LockMode, RepoLock, SnapshotKind, SnapshotLabel, SnapshotMarks, SnapshotRecord,
    };

    const DAY: u64 = 86_400_000;

    fn record(n: u8, group: u8) -> SnapshotRecord {
        let committed_ms = u64::from(n) * DAY;
        let label = SnapshotLabel { time_ms: committed_ms, bytes: 1, ..SnapshotLabel::default() };
        SnapshotRecord {
            id: SnapshotId([n; 32]),
            repo: RepoId([0; 16]),
            kind: SnapshotKind::Full,
            parent: None,
            group: [group; 16],
            committed_ms,
            label,
            sealed: vec![],
            live: vec![],
        }
    }

    fn due(policy: &str, settings: &RepoSettings, rows: &[(SnapshotRecord, SnapshotMarks)]) -> Vec<u8> {
        let all: Vec<Candidate> =
            rows.iter().map(|(s, marks)| Candidate::of_record(s, marks, settings)).collect();
        let mut due = Planner::of_labels(all, &[]).plan(&policy.parse().unwrap(), 100 * DAY).leaving();
        due.sort();
        due.iter().map(|id| id.0[0]).collect()
    }

    #[test]
    fn it_drops_what_the_policy_drops_and_nothing_that_is_locked_or_last_of_its_group() {
        let none = SnapshotMarks::default();
        let mut rows: Vec<_> = (1..=4).map(|n| (record(n, n % 2), none)).collect();
        let plain = RepoSettings::default();
        assert_eq!(due("last=1", &plain, &rows), [1, 2], "each group for itself");
        assert_eq!(due("", &plain, &rows), [0; 0], "an empty policy drops nothing");
        rows[3].0.label.tags = vec![[7; 8]];
        assert_eq!(due("tag=0707070707070707", &plain, &rows), [2], "the other group would be emptied");
        let locked = |days| {
            let lock = Some(RepoLock { mode: LockMode::Governance, for_ms: days * DAY });
            due("last=1", &RepoSettings { lock, ..RepoSettings::default() }, &rows)
        };
        assert_eq!((locked(98), locked(99)), (vec![1, 2], vec![1]));
        let lock = Some(Lock { mode: LockMode::Governance, until_ms: 101 * DAY });
        rows[1].1.lock = lock;
        assert_eq!(due("last=1", &plain, &rows), [1]);
        rows[0].1.verified_ms = Some(5);
        assert_eq!(due("last=1", &plain, &rows), [0; 0]);
        // A superseded checkpoint is dropped despite the repository's lock.
        let mut old = record(2, 0);
        (old.label.partial, old.id) = (true, SnapshotId([9; 32]));
        rows.push((old, none));
        let lock = Some(RepoLock { mode: LockMode::Compliance, for_ms: 500 * DAY });
        assert_eq!(due("last=9", &RepoSettings { lock, ..RepoSettings::default() }, &rows), [9]);
    }
}
