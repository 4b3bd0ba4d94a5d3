//! Automatic retention. The leader re-evaluates a repository's policy after each commit or change
//! of settings, and forgets the snapshots that it does not keep. They go to the trash, so a
//! mistaken policy can be undone.

use crate::catalogue::View;
use crate::maintain::context::NodeContext;
use crate::maintain::gc::stronger::snapshots_to_keep;
use crate::plan::{candidate, plan_retention};
use crate::worker::WorkFailed;
use farshore_core::__private::{fallback_of, is_running};
use farshore_core::catalogue::{Command, JobRecord, RepoChange, RepoSettings};
use farshore_core::id::{RepoId, SnapshotId};
use farshore_core::limits::{PAGE_ROWS_MAX, RETENTION_RECHECK_MS, SNAPSHOTS_PER_COMMAND_MAX};
use farshore_core::retention::Candidate;
use std::collections::{BTreeMap, BTreeSet};

/// The longest that a snapshot waits for a run to end, so that a hung job cannot suspend the policy.
const UNDECIDED_MS_MAX: u64 = 86_400_000;

/// Applies retention policies. It remembers the settings and catalogue time of each repository's
/// last evaluation and skips unchanged repositories, so an operator has time to lock an undeleted
/// snapshot.
#[derive(Default)]
pub struct RetentionEnforcer {
    evaluated: BTreeMap<RepoId, (RepoSettings, u64)>,
    /// The [`undecided_since`] of each repository whose last evaluation has left out a snapshot.
    deferred: BTreeMap<RepoId, u64>,
    /// The repositories in which a snapshot waits for the repair of its successors.
    waiting: BTreeSet<RepoId>,
}

impl RetentionEnforcer {
    /// Forgets the snapshots that the repository's policy does not keep, if an evaluation is due.
    pub(crate) async fn enforce(&mut self, ctx: &NodeContext, repo: RepoId) -> Result<(), WorkFailed> {
        let view = ctx.view()?;
        let (settings, now_ms) = (view.settings(repo)?, view.witnessed_ms()?);
        let Some(policy) = settings.retention.as_deref() else {
            self.evaluated.remove(&repo);
            return Ok(());
        };
        let is_due = self.evaluated.get(&repo).is_none_or(|(before, at_ms)| {
            *before != settings || now_ms >= at_ms.saturating_add(RETENTION_RECHECK_MS)
        });
        let is_repaired = view.counts().under_target == 0 && self.waiting.contains(&repo);
        let jobs = Vec::from_iter(view.jobs()?.into_iter().filter(|(of, _)| *of == repo).map(|(_, job)| job));
        let since_ms = undecided_since(&jobs, view.time_ms());
        let has_run_ended = self.deferred.get(&repo).is_some_and(|before| *before != since_ms);
        if !is_due && !is_repaired && !has_run_ended {
            return Ok(());
        }
        let mut candidates = candidates(&view, repo, &settings)?;
        let is_deferred = drop_undecided(&mut candidates, since_ms, now_ms);
        if now_ms < view.time_ms() {
            // A snapshot whose date may be wrong must not push others out.
            candidates.retain(|candidate| candidate.committed_ms <= now_ms);
        }
        match plan_retention(policy, now_ms, &candidates) {
            Ok(mut due) => {
                due.retain(|id| !jobs.iter().any(|job| fallback_of(job, view.time_ms()) == Some(*id)));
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
        self.deferred.remove(&repo);
        self.deferred.extend(is_deferred.then_some((repo, since_ms)));
        Ok(())
    }
}

/// The time from which a snapshot may belong to a run that has not ended; `u64::MAX` if no job runs. Nodes
/// know neither when a run began nor which snapshot is its own.
fn undecided_since(jobs: &[JobRecord], now_ms: u64) -> u64 {
    let running = jobs.iter().filter(|job| is_running(job, now_ms));
    running.map(|job| job.saved.map_or(job.since_ms, |saved| saved.at_ms)).min().unwrap_or(u64::MAX)
}

/// Leaves out the snapshots from that time on, and returns whether there were any. A hook can still fail
/// their run, and they must then have displaced no good snapshot.
fn drop_undecided(candidates: &mut Vec<Candidate>, since_ms: u64, now_ms: u64) -> bool {
    let since_ms = since_ms.max(now_ms.saturating_sub(UNDECIDED_MS_MAX));
    let before = candidates.len();
    candidates.retain(|one| one.committed_ms < since_ms);
    candidates.len() < before
}

fn candidates(view: &View, repo: RepoId, settings: &RepoSettings) -> Result<Vec<Candidate>, WorkFailed> {
    let (mut all, mut after) = (Vec::new(), None);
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

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::JobRun;

    const HOUR: u64 = 3_600_000;

    #[test]
    fn a_run_defers_later_snapshots_until_it_ends_but_for_a_day_at_most() {
        let run = Some(JobRun { id: [0; 16], until_ms: 100 * HOUR });
        let jobs = [JobRecord { run, ..JobRecord::new("home".parse().unwrap(), 10 * HOUR) }];
        let candidate = |hour: u8| Candidate {
            id: SnapshotId([hour; 32]),
            group: [0; 16],
            committed_ms: u64::from(hour) * HOUR,
            utc_offset_min: None,
            label_ms: 0,
            bytes: 1,
            tags: Vec::new(),
            partial: false,
            verified: false,
            locked_until_ms: None,
        };
        let counted = |now_ms| {
            let mut all = [9, 10, 30, 90].map(candidate).to_vec();
            drop_undecided(&mut all, undecided_since(&jobs, now_ms), now_ms);
            all.len()
        };
        assert_eq!([31, 35, 99, 100].map(|hour| counted(hour * HOUR)), [1, 2, 3, 4]);
    }
}
