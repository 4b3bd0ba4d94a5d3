//! Automatic retention. The leader re-evaluates a repository's policy after each commit or change
//! of settings, and forgets the snapshots that it does not keep. They go to the trash, so a
//! mistaken policy can be undone.

use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::gc::stronger::snapshots_to_keep;
use crate::plan::candidate;
use crate::worker::WorkFailed;
use farshore_core::catalogue::job_snapshots::unconfirmed_since;
use farshore_core::catalogue::{Command, RepoChange, RepoSettings};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::{PAGE_ROWS_MAX, RETENTION_RECHECK_MS, SNAPSHOTS_PER_COMMAND_MAX};
use farshore_core::retention::{Candidate, Policy};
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

fn candidates(view: &View, repo: RepoId, settings: &RepoSettings) -> Result<Vec<Candidate>, CatalogueError> {
    let mut all = Vec::new();
    let mut after = None;
    loop {
        let page = view.snapshots(repo, after, PAGE_ROWS_MAX, false)?;
        for row in &page.rows {
            let undated = candidate(settings, row, &view.marks(repo, row.id)?);
            all.push(Candidate { committed_ms: view.date_of(row)?, ..undated });
        }
        match page.next {
            Some(next) => after = Some(next),
            None => return Ok(all),
        }
    }
}

/// Moves snapshots to the trash, without bypassing locks.
pub(super) async fn forget(ctx: &NodeContext, repo: RepoId, due: &[SnapshotId]) -> Result<(), WorkFailed> {
    for snapshots in due.chunks(SNAPSHOTS_PER_COMMAND_MAX) {
        let change = RepoChange::Forget { snapshots: snapshots.to_vec(), bypass: false };
        ctx.propose_leading(Command::ChangeRepository { repo, change }).await?;
    }
    if !due.is_empty() {
        tracing::info!(%repo, snapshots = due.len(), "snapshots forgotten");
    }
    Ok(())
}
