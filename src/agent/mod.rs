//! The agent: runs scheduled backups, backups on change and restore drills from one configuration.

mod check;
#[doc(hidden)]
pub mod config;
pub mod due;
mod run;
mod schedule;
mod sources;
pub mod state;
mod watch;

use crate::args::{AgentRunArgs, Global};
use crate::context::paths::cache_dir;
use crate::context::signals::stop_signal;
use crate::exit::{self, Exit};
use crate::notify::{Cluster, Jobs, Notifier};
use crate::output::terminal::warn;
use crate::output::text::count;
use crate::up::local::OwnFiles;
use config::{Config, ConfigFile, Job};
use due::{Due, Plan};
use farshore_client::cache::Cache;
use farshore_core::host::{WallClock, real::SystemClock};
use futures_util::future::{join, join_all};
use run::{Outcome, Runner};
use schedule::local_offset_minutes as offset;
use state::{Memory, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch as signal};
use tokio::time::Instant;
use watch::Changes;

/// Longest sleep before the clock is read again, because it may have been changed.
const SLEEP_MAX: Duration = Duration::from_secs(20);
/// First delay of the exponential backoff after a failed run.
const RETRY_MS: u64 = 60_000;
/// Delay before retrying a job whose lease another machine holds.
const LEASE_RETRY_MS: u64 = 5 * RETRY_MS;
/// Retries before the agent waits for the next scheduled time.
const RETRIES: u32 = 5;

struct Agent {
    runner: Runner,
    store: Store,
    permits: Semaphore,
    notifier: Notifier,
}

/// Runs the jobs of a configuration file until it is stopped.
pub async fn serve(args: AgentRunArgs, global: &Global) -> Result<u8, Exit> {
    let file = ConfigFile::read(&args.config)?;
    let (targets, hold) = (file.notify.clone(), file.notify_after);
    let config = Config::from(file);
    let warnings = check::warnings(&config, global, SystemClock.now_ms());
    if args.check {
        warnings.iter().for_each(|warning| warn(global, warning));
        let (file, jobs) = (args.config.display(), count(config.jobs.len() as u64, "job"));
        match warnings.len() {
            0 => println!("{file} is right: {jobs}"),
            some => println!("{file} is valid: {jobs}, {}", count(some as u64, "warning")),
        }
        return Ok(exit::OK);
    }
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let program =
        std::env::current_exe().map_err(|e| Exit::failure(format!("cannot find this program: {e}")))?;
    let names = config.jobs.iter().map(|job| job.name.clone());
    let store = Store::open(&config.state, names, SystemClock.now_ms())?;
    let (end, stop) = signal::channel(false);
    let permits = Semaphore::new(config.at_once);
    let notifier = Notifier::open(targets, config.state.join(state::NOTIFY_FILE), hold);
    let runner = Runner { config, global: global.clone(), program, stop };
    let agent = Agent { runner, store, permits, notifier };
    tracing::info!(jobs = agent.runner.config.jobs.len(), "agent started");
    for job in agent.runner.config.jobs.iter().filter(|job| job.keep.is_empty()) {
        tracing::warn!(job = %job.name, "no `keep`: only the repository's retention policy removes snapshots");
    }
    let run_job = |job| join(agent.runner.register(job), agent.run_job(job));
    let all = join_all(agent.runner.config.jobs.iter().map(run_job));
    tokio::pin!(all);
    tokio::select! {
        stopped = stop_signal() => stopped?,
        () = agent.notify() => unreachable!("the notifier never ends"),
        _ = &mut all => return Err(Exit::failure("all jobs have ended")),
    }
    // Wait for the cleanup hooks, which may have to unfreeze a service or a file system.
    end.send_replace(true);
    all.await;
    tracing::info!("agent stopped");
    Ok(exit::OK)
}

/// The next action of a job.
enum Action {
    Backup { changed: bool },
    Drill,
    Wait(Duration),
}

impl Agent {
    /// Runs one job until the agent stops.
    async fn run_job(&self, job: &Job) {
        // Both schedules were validated when the file was read.
        let (plan, drill) = (job.plan().unwrap_or(None), job.drill_plan().unwrap_or(None));
        let watched = |watch| Changes::new(&job.paths, self.own_files(job), watch, job.rescan_interval());
        let mut changes = job.watch.as_ref().map(watched);
        let mut stop = self.runner.stop.clone();
        let found = self.store.get(&job.name);
        if found.running {
            // The agent was killed during a run, so the `finally` hook has not run yet.
            self.runner.run_pending_finally(job).await;
            self.store.put(&job.name, Memory { running: false, ..found });
        }
        while !*stop.borrow() {
            let mut memory = self.store.get(&job.name);
            let now = SystemClock.now_ms();
            match next_action(
                &mut memory,
                (plan.as_ref(), drill.as_ref()),
                changes.as_ref().map(Changes::due),
                now,
            ) {
                Action::Backup { changed } => {
                    let Some(_permit) = self.acquire_permit(job).await else { return };
                    if let Some(changes) = &mut changes {
                        changes.start_backup().await;
                    }
                    // Waiting for the permit may have taken long.
                    let now = SystemClock.now_ms();
                    let saved = self.back_up(job, memory, changed, now).await;
                    if let (false, Some(changes)) = (saved, &mut changes) {
                        changes.mark_pending();
                    }
                }
                Action::Drill => {
                    let Some(_permit) = self.acquire_permit(job).await else { return };
                    self.drill(job, memory).await;
                }
                Action::Wait(time) => {
                    self.store.put(&job.name, memory);
                    let changed = async {
                        match &mut changes {
                            Some(changes) => changes.next().await,
                            None => std::future::pending().await,
                        }
                    };
                    tokio::select! {
                        () = tokio::time::sleep(time.min(SLEEP_MAX)) => {}
                        () = changed => {}
                        _ = stop.changed() => {}
                    }
                }
            }
        }
    }

    /// Watches the cluster and delivers notifications. Never returns.
    async fn notify(&self) {
        let jobs = &self.runner.config.jobs;
        self.notifier.end_job_problems(|problem| {
            let job = jobs.iter().find(|job| self.runner.subject(job) == problem.subject);
            job.is_none_or(|job| problem.is_drill() && job.drill.is_none())
        });
        let mut own = BTreeMap::<String, BTreeSet<String>>::new();
        for job in jobs {
            own.entry(self.repository(job)).or_default().insert(job.name.to_string());
        }
        // All jobs use the same profile, and there is at least one.
        let cluster = Cluster::of_profile(self.runner.global(&jobs[0]));
        self.notifier.run(cluster, Jobs::Own(own)).await;
    }

    fn repository(&self, job: &Job) -> String {
        self.runner.global(job).repo.unwrap_or_default()
    }

    /// Passes an outcome to the notifier. A run that the agent's stop interrupted has not failed.
    fn record(&self, job: &Job, outcome: Outcome, ended: fn(&Notifier, &str, Option<u8>)) {
        let failure = match outcome {
            Outcome::Saved => None,
            Outcome::Failed(code) if !*self.runner.stop.borrow() => Some(code),
            Outcome::Failed(_) | Outcome::Elsewhere => return,
        };
        ended(&self.notifier, &self.runner.subject(job), failure);
    }

    /// The files that every backup writes itself. They must not trigger another backup.
    fn own_files(&self, job: &Job) -> Vec<PathBuf> {
        let state = std::path::absolute(&self.runner.config.state).into_iter();
        let notes = state.flat_map(|dir| state::FILES.map(|name| dir.join(name)));
        let cache = cache_dir(self.runner.global.cache_dir.as_deref()).ok().flatten();
        let cluster = OwnFiles::find(&self.runner.global);
        let cluster =
            job.paths.iter().flat_map(|path| cluster.below(path).into_iter().map(|below| path.join(below)));
        notes.chain(cluster).chain(cache.into_iter().flat_map(|dir| Cache::new(dir).own_dirs())).collect()
    }

    /// Waits for a permit under the `at_once` limit. `None` if the agent is stopping.
    async fn acquire_permit(&self, job: &Job) -> Option<SemaphorePermit<'_>> {
        let permit = match self.permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => {
                tracing::info!(job = %job.name, "waiting for another job to finish");
                self.permits.acquire().await.ok()?
            }
        };
        (!*self.runner.stop.borrow()).then_some(permit)
    }

    async fn drill(&self, job: &Job, memory: Memory) {
        let drilled_ms = SystemClock.now_ms();
        // Record a failure first, so that a crash neither loses the drill nor repeats it without
        // backoff.
        self.store.put(&job.name, after_missed_drill(&memory, drilled_ms));
        let flags = job.drill.as_ref().map(|drill| drill.flags.clone()).unwrap_or_default();
        let outcome = self.runner.drill(job, &flags).await;
        self.record(job, outcome, Notifier::drill_ended);
        let after = match outcome {
            // The drill was interrupted, so it is still due.
            _ if *self.runner.stop.borrow() => memory,
            // A drill that found the backup bad is complete too.
            Outcome::Saved | Outcome::Failed(exit::CHECK_FAILED) => {
                Memory { drilled_ms, drill_failures: 0, drill_retry_ms: None, ..memory }
            }
            Outcome::Failed(_) | Outcome::Elsewhere => after_missed_drill(&memory, SystemClock.now_ms()),
        };
        self.store.put(&job.name, after);
    }

    /// Runs a backup and records the outcome. Returns whether it was good.
    async fn back_up(&self, job: &Job, memory: Memory, changed: bool, now: u64) -> bool {
        // The failure count starts over with each scheduled run.
        let failures = if memory.retry_ms.is_some() { memory.failures } else { 0 };
        let memory = Memory { served_ms: now, failures, ..memory };
        // Record a failure first, so that a crash neither loses the run nor repeats it without
        // backoff.
        let begun = after_failed_backup(job, &memory, exit::INTERRUPTED, now);
        self.store.put(&job.name, Memory { running: true, ..begun });
        let full = job.full_every.is_some_and(|every| is_past(every, memory.full_ms, now));
        let mut flags = Vec::new();
        if full {
            flags.extend(["--kind", "full"]);
        }
        if changed && !full {
            flags.push("--skip-if-unchanged");
        }
        let outcome = self.runner.back_up(job, &flags, &self.store, &self.notifier).await;
        self.record(job, outcome, Notifier::backup_ended);
        let after = match outcome {
            Outcome::Saved => {
                let full_ms = if full { now } else { memory.full_ms };
                Memory { failures: 0, retry_ms: None, full_ms, ..memory }
            }
            // Retry once the other machine has finished.
            Outcome::Elsewhere => {
                let retry_ms = job.watch.is_none().then(|| SystemClock.now_ms() + LEASE_RETRY_MS);
                Memory { retry_ms, ..memory }
            }
            Outcome::Failed(code) => after_failed_backup(job, &memory, code, SystemClock.now_ms()),
        };
        self.store.put(&job.name, after);
        outcome == Outcome::Saved
    }
}

/// Whether `last_ms` is at least `every` in the past, or in the future because the clock was wrong.
fn is_past(every: Duration, last_ms: u64, now: u64) -> bool {
    now.abs_diff(last_ms) >= every.as_millis() as u64
}

/// The job's state after a backup that failed with this exit code.
fn after_failed_backup(job: &Job, memory: &Memory, code: u8, now: u64) -> Memory {
    // Never stop retrying while the cluster is unreachable: a laptop may be online in an hour and
    // off at the next scheduled time.
    let failures_max = if code == exit::UNAVAILABLE && job.run_missed { RETRIES - 1 } else { u32::MAX };
    let failures = memory.failures.min(failures_max);
    // A watching job has no scheduled time to fall back on.
    let is_tried_again = failures < RETRIES || job.watch.is_some();
    let retry_ms = is_tried_again.then(|| now + (RETRY_MS << failures.min(RETRIES)));
    Memory { failures: (failures + 1).min(failures_max), retry_ms, ..memory.clone() }
}

/// The job's state after a drill that could not run.
fn after_missed_drill(memory: &Memory, now: u64) -> Memory {
    let failures = if memory.drill_retry_ms.is_some() { memory.drill_failures } else { 0 };
    let drill_retry_ms = (failures < RETRIES).then(|| now + (RETRY_MS << failures));
    Memory { drilled_ms: now, drill_failures: failures + 1, drill_retry_ms, ..memory.clone() }
}

fn next_action(
    memory: &mut Memory,
    plans: (Option<&Plan>, Option<&Plan>),
    changed: Option<Instant>,
    now: u64,
) -> Action {
    let mut wait = SLEEP_MAX;
    let left = |at: u64| Duration::from_millis(at.saturating_sub(now));
    // No retry is planned more than about an hour ahead, so a later one means the clock stepped
    // back.
    let has_come = |at: u64| at <= now || at > now + (RETRY_MS << (RETRIES + 1));
    match plans.0.map(|plan| plan.next(&mut memory.served_ms, now, &offset)) {
        Some(Due::Now) => return Action::Backup { changed: false },
        Some(Due::At(at)) => wait = wait.min(left(at)),
        Some(Due::Never) | None => {}
    }
    match memory.retry_ms {
        Some(at) if has_come(at) => return Action::Backup { changed: false },
        Some(at) => wait = wait.min(left(at)),
        None => {
            if let Some(at) = changed {
                let left = at.saturating_duration_since(Instant::now());
                if left.is_zero() {
                    return Action::Backup { changed: true };
                }
                wait = wait.min(left);
            }
        }
    }
    match plans.1.map(|plan| plan.next(&mut memory.drilled_ms, now, &offset)) {
        Some(Due::Now) => return Action::Drill,
        Some(Due::At(at)) => wait = wait.min(left(at)),
        Some(Due::Never) | None => {}
    }
    match memory.drill_retry_ms.filter(|_| plans.1.is_some()) {
        Some(at) if has_come(at) => return Action::Drill,
        Some(at) => wait = wait.min(left(at)),
        None => {}
    }
    Action::Wait(wait.max(Duration::from_millis(10)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    /// A drill must not count as done before it has run.
    #[test]
    fn a_drill_that_did_not_take_place_is_tried_again() {
        let calendar = "yearly".parse().unwrap();
        let plan = Plan { calendar, jitter_ms: 0, run_missed: true, seed: [0; 32] };
        let (mut memory, mut now, mut waits) = (after_missed_drill(&Memory::default(), NOW), NOW, Vec::new());
        while let Some(at) = memory.drill_retry_ms {
            assert!(matches!(next_action(&mut memory, (None, Some(&plan)), None, at - 1), Action::Wait(_)));
            assert!(matches!(next_action(&mut memory, (None, Some(&plan)), None, at), Action::Drill));
            waits.push((at - now) / RETRY_MS);
            (memory, now) = (after_missed_drill(&memory, at), at);
        }
        assert_eq!(waits, [1, 2, 4, 8, 16], "then the agent waits for the next scheduled time");
    }

    /// A laptop that is offline for its first half hour must still get its backup that day.
    #[test]
    fn a_backup_is_tried_for_as_long_as_the_cluster_is_out_of_reach() {
        let text = "state = \"/s\"\n[[job]]\nname = \"a\"\npaths = [\"/x\"]\nschedule = \"daily\"";
        let config = Config::parse(text).unwrap();
        let waits = |code| {
            let failed = |memory: &Memory| Some(after_failed_backup(&config.jobs[0], memory, code, 0));
            let tries = std::iter::successors(failed(&Memory::default()), failed);
            tries.map_while(|memory| Some(memory.retry_ms? / RETRY_MS)).take(8).collect::<Vec<_>>()
        };
        assert_eq!(
            waits(exit::FAILURE),
            [1, 2, 4, 8, 16],
            "then the agent waits for the next scheduled time"
        );
        assert_eq!(waits(exit::UNAVAILABLE), [1, 2, 4, 8, 16, 16, 16, 16]);
        // The last retry was interrupted by a shutdown.
        let cut_off = Memory { failures: RETRIES, ..Memory::default() };
        let next = after_failed_backup(&config.jobs[0], &cut_off, exit::UNAVAILABLE, 0);
        assert_eq!(next.retry_ms, Some(16 * RETRY_MS));
    }

    #[test]
    fn a_clock_that_was_far_ahead_ends_no_full_backups() {
        let hour = Duration::from_secs(3_600);
        assert!(!is_past(hour, NOW - 3_599_999, NOW) && is_past(hour, NOW - 3_600_000, NOW));
        assert!(is_past(hour, NOW + 400 * 86_400_000, NOW), "the clock was a year ahead");
    }
}
