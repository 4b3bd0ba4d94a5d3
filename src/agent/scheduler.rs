//! Runs each job when it is due, has changed or is asked for, and retries what fails.

use super::config::Job;
use super::due::{Due, Plan};
use super::requests::Request;
use super::run::{Outcome, Runner};
use super::schedule::local_offset_minutes as offset;
use super::state::{self, Memory};
use super::watch::Changes;
use crate::context::paths::cache_dir;
use crate::exit::{self, Exit};
use crate::notify::Notifier;
use farshore_client::cache::Cache;
use farshore_core::host::{WallClock, real::SystemClock};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit, watch};
use tokio::time::{Instant, sleep};

/// How often a waiting job looks for a request.
pub(super) const REQUEST_POLL: Duration = Duration::from_secs(1);
/// Longest sleep before the clock is read again, because it may have been changed.
const SLEEP_MAX: Duration = Duration::from_secs(20);
/// First delay of the exponential backoff after a failed run.
const RETRY_MS: u64 = 60_000;
/// Delay before retrying a job whose lease another machine holds.
const LEASE_RETRY_MS: u64 = 5 * RETRY_MS;
/// Retries before the agent waits for the next scheduled time.
const RETRIES: u32 = 5;

/// What an agent runs, and for how long.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Everything, until it is stopped.
    Service,
    /// What is due or asked for.
    Due,
    /// Only what is asked for.
    Requested,
}

/// What the jobs are doing.
#[derive(Clone, Default)]
pub(super) struct Activity {
    /// The number of jobs that have nothing to do.
    pub waiting: usize,
    /// The number of runs that have ended.
    pub runs: u64,
    pub last_failure: Option<Exit>,
}

pub(super) struct Scheduler {
    pub runner: Runner,
    pub scope: Scope,
    pub activity: watch::Sender<Activity>,
    permits: Semaphore,
}

/// The next action of a job.
enum Action {
    Backup {
        changed: bool,
    },
    Drill,
    Wait(Duration),
    /// Something is due, but the job's conditions do not hold.
    Postpone,
}

impl Scheduler {
    pub fn new(runner: Runner, scope: Scope) -> Self {
        Scheduler {
            permits: Semaphore::new(runner.config.at_once.min(runner.config.jobs.len())),
            runner,
            scope,
            activity: watch::Sender::default(),
        }
    }

    /// Runs one job until the agent stops.
    pub async fn run_job(&self, job: &Job) {
        // Both schedules were validated when the file was read.
        let (plan, drill) = (job.plan().unwrap_or(None), job.drill_plan().unwrap_or(None));
        let watched = |watch| Changes::new(&job.paths, self.own_files(), watch, job.rescan_interval());
        let mut changes = job.watch.as_ref().filter(|_| self.scope == Scope::Service).map(watched);
        let found = self.runner.store.get(&job.name);
        if found.running {
            // The agent was killed during a run, so the `finally` hook has not run yet.
            self.runner.run_pending_finally(job).await;
            self.runner.store.put(&job.name, Memory { running: false, ..found });
        }
        while !*self.runner.stop.borrow() {
            let (mut memory, now) = (self.runner.store.get(&job.name), SystemClock.now_ms());
            let due = next_action(
                &mut memory,
                (plan.as_ref(), drill.as_ref()),
                changes.as_ref().map(Changes::due),
                now,
            );
            match self.decide(job, due).await {
                (Action::Backup { changed }, condition) => {
                    let Some(_permit) = self.acquire_permit(job).await else { return };
                    if let Some(changes) = &mut changes {
                        changes.start_backup().await;
                    }
                    let saved = self.back_up(job, memory, changed, condition).await;
                    if let (false, Some(changes)) = (saved, &mut changes) {
                        changes.mark_pending();
                    }
                }
                (Action::Drill, _) => {
                    let Some(_permit) = self.acquire_permit(job).await else { return };
                    self.drill(job, memory).await;
                }
                (Action::Wait(time), _) => {
                    self.runner.store.put(&job.name, memory);
                    self.wait(job, time, changes.as_mut()).await;
                }
                // Changes must not have the condition tested again and again.
                (Action::Postpone, _) => self.wait(job, SLEEP_MAX, None).await,
            }
        }
    }

    /// Applies requests and conditions to what is `due`. The error is that of a broken condition.
    async fn decide(&self, job: &Job, due: Action) -> (Action, Result<(), Exit>) {
        let (action, waits_for) = match due {
            _ if self.is_requested(job) => (Action::Backup { changed: false }, Ok(None)),
            _ if self.scope == Scope::Requested => return (Action::Wait(SLEEP_MAX), Ok(())),
            Action::Wait(_) => (due, Ok(None)),
            _ => (due, self.runner.waits_for(job).await),
        };
        self.runner.store.set_waits_for(&job.name, waits_for.clone().ok().flatten().map(String::from));
        (if matches!(waits_for, Ok(Some(_))) { Action::Postpone } else { action }, waits_for.map(drop))
    }

    /// A request is for the newest configuration, so it waits for a reload.
    fn is_requested(&self, job: &Job) -> bool {
        let state = &self.runner.config.state;
        Request::run(state, &job.name).is_pending() && !Request::reload(state).is_pending()
    }

    async fn wait(&self, job: &Job, time: Duration, changes: Option<&mut Changes>) {
        let mut stop = self.runner.stop.clone();
        let changed = async {
            changes?.next().await;
            Some(())
        };
        let requested = async {
            while !self.is_requested(job) {
                sleep(REQUEST_POLL).await;
            }
        };
        self.activity.send_modify(|activity| activity.waiting += 1);
        tokio::select! {
            () = sleep(time) => {}
            Some(()) = changed => {}
            () = requested => {}
            _ = stop.wait_for(|stop| *stop) => {}
        }
        self.activity.send_modify(|activity| activity.waiting -= 1);
    }

    /// Resolves when no job runs.
    pub async fn idle(&self) {
        let _ = self
            .activity
            .subscribe()
            .wait_for(|activity| activity.waiting == self.runner.config.jobs.len())
            .await;
    }

    /// Passes an outcome to the notifier. A run that the agent's stop interrupted has not failed.
    fn record(&self, job: &Job, outcome: &Outcome, ended: fn(&Notifier, &str, Option<&Exit>)) {
        if matches!(outcome, Outcome::Elsewhere) || outcome.failure().is_some() && *self.runner.stop.borrow()
        {
            return;
        }
        ended(&self.runner.notifier, &self.runner.subject(job), outcome.failure());
        let failure =
            outcome.failure().map(|exit| Exit::failure(format!("job {}: {}", job.name, exit.message)));
        self.activity.send_modify(|activity| {
            activity.runs += 1;
            activity.last_failure = failure.or(activity.last_failure.take());
        });
    }

    /// The files that every backup writes itself. They must not trigger another backup.
    fn own_files(&self) -> Vec<PathBuf> {
        let state = std::path::absolute(&self.runner.config.state).into_iter();
        let notes = state.flat_map(|dir| state::FILES.map(|name| dir.join(name)));
        let cache = cache_dir(self.runner.global.cache_dir.as_deref()).ok().flatten();
        notes.chain(cache.into_iter().flat_map(|dir| Cache::new(dir).own_dirs())).collect()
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
        self.runner.store.put(&job.name, after_missed_drill(&memory, drilled_ms));
        let flags = job.drill.as_ref().map(|drill| drill.flags.clone()).unwrap_or_default();
        let outcome = self.runner.drill(job, &flags).await;
        self.record(job, &outcome, Notifier::drill_ended);
        let after = match outcome {
            // The drill was interrupted, so it is still due.
            _ if *self.runner.stop.borrow() => memory,
            // A drill that found the backup bad is complete too.
            Outcome::Saved | Outcome::Failed(Exit { code: exit::CHECK_FAILED, .. }) => {
                Memory { drilled_ms, drill_failures: 0, drill_retry_ms: None, ..memory }
            }
            _ => after_missed_drill(&memory, SystemClock.now_ms()),
        };
        self.runner.store.put(&job.name, after);
    }

    /// Runs a backup and records the outcome. Returns whether it was good.
    async fn back_up(&self, job: &Job, memory: Memory, changed: bool, condition: Result<(), Exit>) -> bool {
        let now = SystemClock.now_ms();
        // The failure count starts over with each scheduled run.
        let failures = if memory.retry_ms.is_some() { memory.failures } else { 0 };
        let memory = Memory { served_ms: now, failures, ..memory };
        // Record a failure first, so that a crash neither loses the run nor repeats it without
        // backoff.
        let begun = after_failed_backup(job, &memory, exit::INTERRUPTED, now);
        self.runner.store.put(&job.name, Memory { running: true, ..begun });
        let full = job.full_every.is_some_and(|every| is_past(every, memory.full_ms, now));
        let mut flags = Vec::new();
        if full {
            flags.extend(["--kind", "full"]);
        }
        if changed && !full {
            flags.push("--skip-if-unchanged");
        }
        let outcome = self.runner.back_up(job, &flags, condition).await;
        self.record(job, &outcome, Notifier::backup_ended);
        let after = match outcome {
            Outcome::Saved | Outcome::RetentionFailed(_) => {
                let full_ms = if full { now } else { memory.full_ms };
                Memory { failures: 0, retry_ms: None, full_ms, ..memory }
            }
            // Retry once the other machine has finished.
            Outcome::Elsewhere => {
                let retry_ms = job.watch.is_none().then(|| SystemClock.now_ms() + LEASE_RETRY_MS);
                Memory { retry_ms, ..memory }
            }
            Outcome::Failed(Exit { code, .. }) => {
                after_failed_backup(job, &memory, code, SystemClock.now_ms())
            }
        };
        self.runner.store.put(&job.name, after);
        matches!(outcome, Outcome::Saved | Outcome::RetentionFailed(_))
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
    use super::super::config::Config;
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
