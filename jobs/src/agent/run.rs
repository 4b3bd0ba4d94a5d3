//! Runs a job's backup once: first hook, lease, backup, retention, report, and the last hook. The backup is a
//! `farshore backup` child process, so its memory is released and its crash cannot kill the agent.

use super::config::{Hook, backup_args, forget_args, tag};
use super::lease::Lease;
use super::runner::{Active, Runner};
use super::shared::{is_resident, is_shared};
use super::sources::{self, BackupSummary};
use super::state::{Failure, Kind};
use super::turns::Turn;
use super::upkeep::{self, MAINTENANCE_MAX};
use crate::exit::{self, Exit};
use crate::input::holds;
use crate::install::identity::Identity;
use farshore_core::catalogue::JobReport;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::id::SnapshotId;
use farshore_core::retention::BackupResult;
use farshore_sdk::health::jobs::{INCOMPLETE, is_failure};
use farshore_sdk::local_cluster;
use serde::Deserialize;
use std::ffi::OsString;
use std::future::pending;
use std::time::Duration;

const COLLAPSED: &str = "its source has shrunk to less than half";
const ELSEWHERE: &str = "another machine runs this job now, or a run was killed within the last five minutes";
/// How long maintenance may delay a `finally` hook that is not known to detach a store. It may have to restart
/// a service.
const MAINTENANCE_BEFORE_HOOK_MAX: Duration = Duration::from_secs(60);
/// How long a run that was stopped may take to tag its snapshot, which would otherwise look good.
const TAG_AFTER_STOP_MAX: Duration = Duration::from_secs(20);
/// The number of paths that the summary of a backup lists at most.
const LISTED_MAX: usize = 1_000;

/// The outcome of a run.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The backup is good or incomplete, or the drill passed.
    Saved,
    /// The backup is saved, but `keep` has failed. Another backup would not help.
    RetentionFailed(Exit),
    Failed(Exit),
    Cancelled,
    /// Another machine holds the job's lease.
    Elsewhere,
}

impl Outcome {
    pub fn failure(&self) -> Option<&Exit> {
        if let Outcome::RetentionFailed(exit) | Outcome::Failed(exit) = self { Some(exit) } else { None }
    }

    pub fn is_saved(&self) -> bool {
        matches!(self, Outcome::Saved | Outcome::RetentionFailed(_))
    }

    /// The error that the run's record gets.
    pub fn error(&self) -> Option<Exit> {
        match self {
            Outcome::Cancelled => Some(Exit::code(exit::INTERRUPTED, "it was cancelled")),
            Outcome::Elsewhere => Some(Exit::failure(ELSEWHERE)),
            _ => self.failure().cloned(),
        }
    }
}

/// The snapshot of a run, whatever its result.
struct Snapshot {
    id: SnapshotId,
    summary: BackupSummary,
    /// The result that it was committed with.
    result: BackupResult,
}

/// A backup in progress.
struct Backup<'a> {
    runner: &'a Runner<'a>,
    run: &'a Active<'a>,
    lease: &'a Lease<'a>,
    snapshot: Option<Snapshot>,
}

/// Runs a backup, or only reports a broken `condition`. The `failed` and `finally` hooks run even if the run
/// is stopped meanwhile.
pub(super) async fn back_up<'a>(
    runner: &Runner<'a>,
    turn: Turn<'a>,
    further: &[&str],
    condition: Result<(), Exit>,
) -> Outcome {
    let job = runner.job;
    let store = &runner.agent.store;
    let run = runner.begin(Kind::Backup, turn);
    let lease = Lease::new(job, &runner.global);
    // Only now, so that a reader sees either the request or its run.
    runner.config.state_of(job).run_request().take();
    let mut backup = Backup { runner, run: &run, lease: &lease, snapshot: None };
    let outcome = match condition {
        Ok(()) => Box::pin(lease.renew_during(backup.with_hooks(further))).await,
        Err(exit) => backup.report(Outcome::Failed(exit)).await,
    };
    tracing::info!(job = %job.name, ?outcome, "backup ended");
    let error = outcome.error();
    let now = SystemClock.now_ms();
    if !matches!(outcome, Outcome::Elsewhere) {
        store.update_results(&job.name, |results| {
            results.failure =
                error.as_ref().map(|exit| Failure::new(run.log.number(), exit, runner.was_stopped(&run)));
            results.saved_ms = if outcome.is_saved() { Some(now) } else { results.saved_ms };
        });
    }
    let gaps = store.results(&job.name).gaps.describe();
    run.log.finish(error.as_ref().map_or(Ok(gaps.as_deref()), Err));
    outcome
}

/// Whether a run of this job does the cluster's upkeep itself, because nothing may follow its last hook.
pub(super) fn includes_upkeep(runner: &Runner) -> bool {
    let Runner { agent, config, job, global, .. } = runner;
    job.hooks.finally.is_some() && !is_shared(job, global) && !is_resident(agent.scope, config, &agent.global)
}

/// Runs the `finally` hook once a cluster that runs on demand has stopped.
pub(super) async fn finish(runner: &Runner<'_>, run: Option<&Active<'_>>, code: u8) -> Result<(), Exit> {
    let is_alone = runner.agent.turns.running() <= usize::from(run.is_some());
    if let Some(dir) = local_cluster::on_demand(runner.global.profile())
        && runner.job.hooks.finally.is_some()
        && !(is_alone && holds::release(&dir).await)
    {
        run.inspect(|run| run.log.note("the stores are still in use by another command or job"));
    }
    runner.hook(Hook::Finally, &[("FARSHORE_EXIT_CODE", code.to_string())], run).await
}

fn after_saving(exit: Exit) -> Exit {
    Exit::code(exit.code, format!("the files are saved, but {exit}"))
}

impl Backup<'_> {
    async fn with_hooks(&mut self, further: &[&str]) -> Outcome {
        let Backup { runner, run, lease, .. } = *self;
        // Machines that share a job must not both run its hooks. Otherwise the first hook comes first, since it
        // may be what makes the cluster reachable.
        let early = if is_shared(runner.job, &runner.global) { Some(lease.acquire().await) } else { None };
        if let Some(Ok(true)) = early {
            tracing::info!(job = %runner.job.name, "{ELSEWHERE}");
            return Outcome::Elsewhere;
        }
        tracing::info!(job = %runner.job.name, "backup started");
        let is_leased = matches!(early, Some(Ok(_)));
        let mut outcome = match self.prepare(early).await {
            Ok(true) => Outcome::Elsewhere,
            Ok(false) => {
                let saved = self.save(further).await;
                self.conclude(saved).await
            }
            Err(exit) => self.conclude(Err(exit)).await,
        };
        let code = outcome.error().filter(|_| !outcome.is_saved()).map_or(exit::OK, |exit| exit.code);
        if !is_leased {
            outcome = self.report(outcome).await;
            self.do_upkeep().await;
        }
        // A service may still be stopped or frozen, which needs an operator's attention. The snapshot keeps
        // its result, because retention has relied on that.
        match (finish(runner, Some(run), code).await, &mut outcome) {
            (Err(exit), Outcome::Saved | Outcome::RetentionFailed(_)) => {
                return self.report(Outcome::Failed(after_saving(exit))).await;
            }
            (Err(exit), Outcome::Failed(first)) => first.message += &format!("; {exit}"),
            (Err(exit), Outcome::Cancelled | Outcome::Elsewhere) => run.log.add_cause(&exit.message),
            _ => {}
        }
        if is_leased { self.report(outcome).await } else { outcome }
    }

    /// Runs the first hook and connects. Returns whether another machine runs the job.
    async fn prepare(&self, early: Option<Result<bool, Exit>>) -> Result<bool, Exit> {
        self.runner.hook(Hook::Before, &[], Some(self.run)).await?;
        self.run.turn.progress(false);
        let acquired = async {
            match early {
                Some(Err(_)) if self.runner.job.hooks.before.is_some() => self.lease.acquire().await,
                Some(acquired) => acquired,
                // Only a run of this machine that was killed can hold the lease.
                None => self.lease.acquire().await.map(|_| false),
            }
        };
        self.unless_stopped(acquired).await?
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Exit> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.runner.stopped(Some(self.run)) => Err(Exit::code(exit::INTERRUPTED, "it was interrupted")),
        }
    }

    /// Runs the `after` or `failed` hook, marks the snapshot with the result, and applies retention.
    async fn conclude(&self, mut saved: Result<SnapshotId, Exit>) -> Outcome {
        let Backup { runner, run, .. } = *self;
        let warn = |exit: Exit| run.log.add_cause(&exit.message);
        if let Ok(id) = saved {
            // If the run is killed during a hook that can fail it, the next run tags its snapshot.
            if runner.job.hooks.strict.contains(&Hook::After) {
                self.note_result(BackupResult::Failed);
            }
            match runner.hook(Hook::After, &[("FARSHORE_SNAPSHOT", id.to_string())], Some(run)).await {
                Err(exit) if runner.job.hooks.strict.contains(&Hook::After) => {
                    saved = Err(after_saving(exit))
                }
                told => told.unwrap_or_else(warn),
            }
        }
        if let Err(exit) = &saved {
            runner
                .hook(Hook::Failed, &[("FARSHORE_EXIT_CODE", exit.code.to_string())], Some(run))
                .await
                .unwrap_or_else(warn);
        }
        let result = match (&saved, runner.agent.store.results(&runner.job.name).gaps.describe()) {
            (Err(_), _) => BackupResult::Failed,
            (_, Some(_)) => BackupResult::Incomplete,
            (_, None) => BackupResult::Good,
        };
        self.mark(result).await;
        let retention = self.keep(result).await;
        match (saved, retention) {
            (Err(_), _) if run.was_cancelled() => Outcome::Cancelled,
            (Err(exit), _) => Outcome::Failed(exit),
            (Ok(_), retention) => retention.map_or_else(Outcome::RetentionFailed, |()| Outcome::Saved),
        }
    }

    async fn save(&mut self, further: &[&str]) -> Result<SnapshotId, Exit> {
        let runner = self.runner;
        let run = self.run;
        let lease = self.lease;
        let job = self.runner.job;
        Identity::question(&runner.config.state)
            .inspect(|question| run.log.output(&format!("{}; {}", question.text, question.next)));
        run.log.note("backing up");
        // The other paths are still saved.
        let sources = self.unless_stopped(sources::check_before(job, &runner.agent.store)).await?;
        let own_tag = tag(&lease.name);
        let mut flags = further.to_vec();
        let failed_tag = if sources.is_err() { BackupResult::Failed.tag() } else { None };
        for tag in (lease.name != job.name).then_some(&*own_tag).into_iter().chain(failed_tag) {
            flags.extend(["--tag", tag]);
        }
        let mut summary = None;
        let mut last = None;
        let mut on_line = |line: String| match serde_json::from_str(&line) {
            Ok(BackupLine::Summary(found)) => summary = Some(*found),
            Ok(BackupLine::Status(now)) if last.replace(now) != Some(now) => {
                run.turn.progress(false);
                run.log.update(|run| {
                    (run.files, run.bytes, run.bytes_total) =
                        (now.files_done, now.bytes_done, now.total_bytes)
                });
            }
            _ => {}
        };
        let ended = runner.farshore(backup_args(job, &flags), run, pending(), &mut on_line).await?;
        // With these codes a snapshot was saved, even if files were unreadable or packs are degraded.
        let summary = if matches!(ended.code, exit::OK | exit::SOURCE_UNREADABLE | exit::UNDER_TARGET) {
            summary
        } else {
            None
        };
        let Some((id, summary)) = summary.and_then(|summary| Some((summary.snapshot()?, summary))) else {
            return Err(Exit::code(ended.code.max(exit::FAILURE), ended.because("the backup failed")));
        };
        self.record(id, &summary);
        let result = BackupResult::ALL.into_iter().find(|result| result.as_str() == summary.result);
        self.snapshot =
            Some(Snapshot { id, summary: summary.clone(), result: result.unwrap_or(BackupResult::Good) });
        let checked = self.unless_stopped(sources::check(job, &summary, &runner.agent.store)).await?;
        checked
            .and(sources)
            .map_err(|why| Exit::code(exit::SOURCE_UNREADABLE, format!("not a good backup: {why}")))?;
        self.record_gaps(&summary);
        Ok(id)
    }

    fn record(&self, id: SnapshotId, summary: &BackupSummary) {
        self.run.log.note(&format!("saved snapshot {}", id.short()));
        self.run.log.update(|run| {
            (run.snapshot_id, run.files) = (Some(id.to_string()), summary.total_files_processed);
            (run.bytes, run.bytes_total) = (summary.total_bytes_processed, summary.total_bytes_processed);
            run.bytes_added = summary.data_added_packed;
        });
        if summary.collapsed {
            self.run.log.add_cause(COLLAPSED);
        }
        if summary.durability.packs_under_target > 0 {
            self.run.log.add_cause("the snapshot has less redundancy than it should, until it is repaired");
        }
        self.runner.agent.store.update_results(&self.runner.job.name, |results| {
            if summary.collapsed {
                results.collapsed = Some((SystemClock.now_ms(), id.short()));
            }
            if summary.looks_encrypted {
                results.encrypted = Some((SystemClock.now_ms(), id.short()));
            }
        });
    }

    fn record_gaps(&self, summary: &BackupSummary) {
        let job = self.runner.job;
        self.runner.agent.store.update_results(&job.name, |results| {
            results.gaps = results.gaps.after(&summary.incomplete_paths, &job.paths, SystemClock.now_ms());
            summary.freeze_error.iter().for_each(|why| results.gaps.add("freeze", why.clone()));
            if summary.incomplete_paths.len() >= LISTED_MAX {
                // The others have no names here, so each doubling is a new problem.
                let all = summary.files_unreadable.saturating_add(summary.files_inconsistent).max(1);
                results
                    .gaps
                    .add(&format!("2^{}", all.ilog2()), format!("{all} paths were unreadable or changing"));
            }
        });
    }

    /// Notes the tag that the run's snapshot needs to show this result, if any.
    fn note_result(&self, result: BackupResult) {
        // An unchanged source has the snapshot of an earlier run, which this run can only confirm.
        let is_own = |own: &&Snapshot| own.summary.snapshot_id.is_some() || result == BackupResult::Good;
        let Some(own) = self.snapshot.as_ref().filter(is_own) else { return };
        self.runner.agent.store.update_results(&self.runner.job.name, |results| {
            match result.tag().filter(|_| own.result < result) {
                Some(tag) => results.untagged.insert(own.id.to_string(), tag.into()),
                None => results.untagged.remove(&own.id.to_string()),
            };
        });
    }

    /// Tags the run's snapshot if it does not show this result yet, and those that earlier runs could not tag.
    async fn mark(&self, result: BackupResult) {
        let runner = self.runner;
        let store = &self.runner.agent.store;
        let name = &self.runner.job.name;
        self.note_result(result);
        let has_failed = result == BackupResult::Failed;
        store.update_results(name, |results| results.was_tag_refused &= has_failed);
        if self.snapshot.is_some() {
            for (id, tag) in store.results(name).untagged {
                let stop = async {
                    runner.stopped(Some(self.run)).await;
                    tokio::time::sleep(TAG_AFTER_STOP_MAX).await;
                };
                let args = ["tag", "--quiet", "--add", &tag, &id].map(OsString::from);
                match runner
                    .farshore_until(args.into(), self.run, stop, &mut drop)
                    .await
                    .map(|ended| ended.code)
                {
                    Err(_) | Ok(exit::UNAVAILABLE | exit::INTERRUPTED) => return,
                    // The snapshot may be gone, or the key put-only.
                    Ok(code) => store.update_results(name, |results| {
                        results.untagged.remove(&id);
                        results.was_tag_refused |= has_failed && code != exit::OK;
                    }),
                }
            }
        }
    }

    /// Applies retention. A failed run can forget only the snapshots of other failed runs.
    async fn keep(&self, result: BackupResult) -> Result<(), Exit> {
        let Backup { runner, run, .. } = *self;
        let results = runner.agent.store.results(&runner.job.name);
        // The user may have been changing the rules of a file that is now invalid, and a bad snapshot without its
        // tag would displace a good one.
        let is_safe = runner.agent.config_error.borrow().is_none()
            && results.untagged.is_empty()
            && !runner.was_stopped(run);
        if !is_safe || runner.job.keep.is_empty() {
            return Ok(());
        }
        let Some(snapshot) = self.snapshot.as_ref() else {
            return Ok(());
        };
        run.log.note("applying retention");
        let failed = if result == BackupResult::Failed { result.tag() } else { None };
        let mut args = forget_args(runner.job, snapshot.id);
        args.extend(failed.map(|tag| format!("--tag={tag}").into()));
        let ended = runner.farshore(args, run, pending(), &mut drop).await?;
        let has_failed = ended.code != exit::OK && !ended.was_stopped;
        if has_failed { Err(ended.because("the backup is saved, but its retention failed")) } else { Ok(()) }
    }

    /// Tells the cluster, which also ends the lease.
    async fn report(&self, outcome: Outcome) -> Outcome {
        let Backup { runner, lease, .. } = *self;
        let is_current = runner.agent.config().job(runner.job.name.as_str()).is_ok();
        if matches!(outcome, Outcome::Elsewhere) || !is_current {
            return outcome;
        }
        let gaps = runner.agent.store.results(&runner.job.name).gaps.describe();
        // That is how the operator of a cluster hears of it.
        let gaps =
            gaps.or(self.snapshot.as_ref().filter(|own| own.summary.collapsed).map(|_| COLLAPSED.into()));
        // A hook may end with any code.
        let failure = outcome
            .error()
            .map(|exit| if is_failure(exit.code.into()) { exit } else { Exit::failure(exit.message) });
        let problem = failure.or(gaps.map(|gaps| Exit::code(INCOMPLETE, gaps)));
        local_cluster::note_cause(
            runner.global.profile(),
            runner.global.repo.as_deref(),
            &lease.name,
            &runner.job.name,
            problem.as_ref(),
        );
        let saved = if outcome.is_saved() { self.snapshot.as_ref() } else { None };
        let saved = saved.map(|snapshot| JobReport::Saved { run: lease.run, snapshot: snapshot.id });
        let failed = problem.map(|exit| JobReport::Failed { run: lease.run, code: exit.code });
        for report in saved.into_iter().chain(failed).filter(|_| self.may_connect()) {
            if let Err(exit) = lease.report(report).await {
                tracing::warn!(job = %lease.name, error = %exit.message, "cannot report the job's outcome");
            }
        }
        lease.disconnect();
        outcome
    }

    /// A cluster must not start without the stores that the first hook has failed to attach.
    fn may_connect(&self) -> bool {
        self.snapshot.is_some()
            || !self.runner.attaches_stores()
            || local_cluster::absent_stores(self.runner.global.profile()) == 0
    }

    async fn do_upkeep(&self) {
        if includes_upkeep(self.runner) && self.may_connect() && !self.runner.was_stopped(self.run) {
            self.run.turn.progress(true);
            let limit =
                if self.runner.attaches_stores() { MAINTENANCE_MAX } else { MAINTENANCE_BEFORE_HOOK_MAX };
            let _ = self.unless_stopped(upkeep::check(self.runner.agent, true, limit)).await;
        }
    }
}

/// The lines of `backup --json` that the agent reads.
#[derive(Deserialize)]
#[serde(tag = "message_type", rename_all = "lowercase")]
enum BackupLine {
    Status(Progress),
    Summary(Box<BackupSummary>),
}

#[derive(Deserialize, Clone, Copy, PartialEq)]
struct Progress {
    files_done: u64,
    bytes_done: u64,
    total_bytes: u64,
    bytes_sent: u64,
}
