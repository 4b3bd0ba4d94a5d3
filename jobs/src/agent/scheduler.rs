//! Runs each job when it is due, has changed or is asked for, and retries what fails.

use super::config::{ConfigFile, Job};
use super::drill;
use super::due::{Due, Plan};
use super::run;
use super::runner::Runner;
use super::shared::{Agent, Scope};
use super::state::{self, Memory, Request};
use super::steps::Outcome;
use super::turns::Turn;
use super::watch::Changes;
use crate::exit::{self, Exit};
use crate::input::backup_options;
use crate::input::paths::cache_dir;
use farshore_client::cache::Cache;
use farshore_client::time_zone::time_zone;
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::topology::Name;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use tokio::sync::watch;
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

/// What the jobs are doing.
#[derive(Clone, Default)]
pub(super) struct Activity {
    /// The number of jobs, once they are started.
    jobs: Option<usize>,
    /// The number of jobs that have nothing to do.
    waiting: usize,
    /// Whether a run has ended since the last look.
    pub has_news: bool,
    /// Whether one of those runs has left the cluster unchecked.
    needs_check: bool,
    pub last_failure: Option<Exit>,
}

impl Activity {
    pub(crate) fn is_idle(&self) -> bool {
        self.jobs == Some(self.waiting)
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.is_idle() && !self.has_news
    }
}

pub(super) struct Scheduler {
    pub agent: Agent,
    pub activity: watch::Sender<Activity>,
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
    /// Runs the jobs until the agent stops. Each takes up a new configuration between its own runs.
    pub(crate) async fn run(&self) {
        let mut names = BTreeSet::new();
        let mut jobs = FuturesUnordered::new();
        let mut config = self.agent.config.subscribe();
        while !self.agent.is_stopping() {
            let current = config.borrow_and_update().clone();
            let new = current.jobs.iter().enumerate().filter(|(_, job)| names.insert(job.name.clone()));
            jobs.extend(new.map(|(at, _)| self.run_job(current.clone(), at)));
            self.activity.send_modify(|activity| activity.jobs = Some(names.len()));
            tokio::select! {
                biased;
                Some(name) = jobs.next() => drop(names.take(&name)),
                _ = config.changed() => {}
                () = self.agent.stopped() => {}
            }
        }
        // Wait for the cleanup hooks, which may have to unfreeze a service or a file system.
        jobs.count().await;
    }

    /// Returns whether the cluster needs a check because of the runs that have ended since the last call.
    pub(crate) fn take_news(&self) -> bool {
        let needs_check = self.activity.borrow().needs_check;
        self.activity.send_modify(|activity| (activity.has_news, activity.needs_check) = (false, false));
        needs_check
    }

    /// Resolves when the agent stops or has another configuration.
    async fn outdated(&self, config: &Arc<ConfigFile>) {
        let mut current = self.agent.config.subscribe();
        tokio::select! {
            _ = current.wait_for(|current| !Arc::ptr_eq(current, config)) => {}
            () = self.agent.stopped() => {}
        }
    }

    /// Runs one job until its configuration is outdated, and returns its name.
    async fn run_job(&self, config: Arc<ConfigFile>, at: usize) -> Name {
        let job = &config.jobs[at];
        let store = &self.agent.store;
        store.follow_schedule(job, self.changed_ms());
        // Both schedules were validated when the file was read.
        let plan = job.plan().unwrap_or(None);
        let drill = job.drill_plan().unwrap_or(None);
        let watched = |watch| {
            let global = Runner::new(&self.agent, &config, job).global;
            // The run reports flags that are wrong.
            let sources = job.backup().and_then(|args| {
                backup_options::sources(&args, &backup_options::options(&args, true, &global).ok()?, &global)
                    .ok()
            });
            Changes::new(&job.paths, self.own_files(), watch, job.rescan_interval())
                .within(sources.unwrap_or_default())
        };
        let mut changes = job.watch.as_ref().filter(|_| self.agent.scope == Scope::Service).map(watched);
        self.clean_up_after_kill(&Runner::new(&self.agent, &config, job)).await;
        while !self.agent.is_stopping() && Arc::ptr_eq(&config, &self.agent.config()) {
            let runner = Runner::new(&self.agent, &config, job);
            let mut memory = store.get(&job.name);
            let plans = (plan.as_ref(), drill.as_ref());
            let due =
                next_action(&mut memory, plans, changes.as_ref().map(Changes::due), SystemClock.now_ms());
            match self.decide(&runner, due).await {
                (Action::Backup { changed }, condition) => {
                    let Some(turn) = self.take_turn(&config, job).await else { break };
                    if let Some(changes) = &mut changes {
                        changes.start_backup().await;
                    }
                    let saved = self.back_up(&runner, turn, memory, changed, condition).await;
                    if let (false, Some(changes)) = (saved, &mut changes) {
                        changes.mark_pending();
                    }
                }
                (Action::Drill, _) => {
                    let Some(turn) = self.take_turn(&config, job).await else { break };
                    self.drill(&runner, turn, memory).await;
                }
                (Action::Wait(time), _) => {
                    store.put(&job.name, memory);
                    self.wait(&config, job, time, changes.as_mut()).await;
                }
                // Changes must not have the condition tested again and again.
                (Action::Postpone, _) => self.wait(&config, job, SLEEP_MAX, None).await,
            }
        }
        job.name.clone()
    }

    /// When the configuration was last changed.
    fn changed_ms(&self) -> u64 {
        let modified = self.agent.file.metadata().and_then(|file| file.modified()).ok();
        let since_epoch = modified.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        SystemClock.now_ms().min(since_epoch.as_millis() as u64)
    }

    /// Reports a run that was killed with its agent, and runs its `finally` hook.
    async fn clean_up_after_kill(&self, runner: &Runner<'_>) {
        let name = &runner.job.name;
        let store = &self.agent.store;
        let found = store.get(name);
        if !found.running {
            return;
        }
        tracing::warn!(job = %name, "the last run was killed");
        store.update_results(name, |results| results.note_killed());
        if let Err(exit) = run::finish(runner, None, exit::INTERRUPTED).await {
            tracing::error!(job = %name, "{}", exit.message);
        }
        store.put(name, Memory { running: false, ..found });
    }

    /// Applies requests and conditions to what is `due`. The error is that of a broken condition.
    async fn decide(&self, runner: &Runner<'_>, due: Action) -> (Action, Result<(), Exit>) {
        let state = runner.config.state_of(runner.job);
        if state.hold().is_some() {
            state.run_request().take();
            return (Action::Postpone, Ok(()));
        }
        // `schedule run` keeps the timer out, so it stands in for it while its own run hangs.
        let is_stalled = |job: &Job| self.agent.turns.stalled(&job.name).is_some();
        let only_requests =
            self.agent.scope == Scope::Requested && !runner.config.jobs.iter().any(is_stalled);
        let (action, waits_for) = match due {
            _ if is_requested(runner.config, runner.job) => (Action::Backup { changed: false }, Ok(None)),
            _ if only_requests => return (Action::Wait(SLEEP_MAX), Ok(())),
            _ if runner.job.paused => (Action::Postpone, Ok(None)),
            Action::Wait(_) => (due, Ok(None)),
            _ => (due, runner.waits_for().await),
        };
        self.agent.store.set_waits_for(&runner.job.name, waits_for.clone().ok().flatten().map(String::from));
        (if matches!(waits_for, Ok(Some(_))) { Action::Postpone } else { action }, waits_for.map(drop))
    }

    async fn wait(&self, config: &Arc<ConfigFile>, job: &Job, time: Duration, changes: Option<&mut Changes>) {
        let changed = async {
            changes?.next().await;
            Some(())
        };
        let requested = async {
            while !is_requested(config, job) {
                sleep(REQUEST_POLL).await;
            }
        };
        self.activity.send_modify(|activity| activity.waiting += 1);
        tokio::select! {
            () = sleep(time) => {}
            Some(()) = changed => {}
            () = requested => {}
            () = self.outdated(config) => {}
        }
        self.activity.send_modify(|activity| activity.waiting -= 1);
    }

    /// Passes on the end of a run. One that the agent's stop interrupted has not failed.
    fn announce(&self, job: &Job, outcome: &Outcome, needs_check: bool) {
        if matches!(outcome, Outcome::Elsewhere) || !outcome.is_saved() && self.agent.is_stopping() {
            return;
        }
        self.agent.observe_jobs(|_| false);
        let failure =
            outcome.failure().map(|exit| Exit::failure(format!("job {}: {}", job.name, exit.message)));
        self.activity.send_modify(|activity| {
            (activity.has_news, activity.needs_check) = (true, activity.needs_check || needs_check);
            activity.last_failure = failure.or(activity.last_failure.take());
        });
    }

    /// The files that every backup writes itself. They must not trigger another backup.
    fn own_files(&self) -> Vec<PathBuf> {
        let state = std::path::absolute(&self.agent.config().state).into_iter();
        let notes = state.flat_map(|dir| state::FILES.map(|name| dir.join(name)));
        let cache = cache_dir(self.agent.global.cache_dir.as_deref()).ok().flatten();
        notes.chain(cache.into_iter().flat_map(|dir| Cache::new(dir).own_dirs())).collect()
    }

    /// `None` if the configuration is outdated first.
    async fn take_turn(&self, config: &Arc<ConfigFile>, job: &Job) -> Option<Turn<'_>> {
        tokio::select! {
            biased;
            () = self.outdated(config) => None,
            turn = self.agent.turns.take(&job.name, job.hooks.surround_runs(), config.at_once) => Some(turn),
        }
    }

    async fn drill<'a>(&self, runner: &Runner<'a>, turn: Turn<'a>, memory: Memory) {
        let (Some(settings), name, drilled_ms) = (&runner.job.drill, &runner.job.name, SystemClock.now_ms())
        else {
            return;
        };
        // Record a failure first, so that a crash neither loses the drill nor repeats it without
        // backoff. After a crash, `running` has the `finally` hook run.
        let begun = Memory { running: runner.attaches_stores(), ..after_missed_drill(&memory, drilled_ms) };
        self.agent.store.put(name, begun);
        let outcome = Box::pin(drill::run(runner, turn, settings)).await;
        outcome.iter().for_each(|outcome| self.announce(runner.job, outcome, !runner.attaches_stores()));
        let after = match outcome {
            // The drill was interrupted, so it is still due.
            _ if self.agent.is_stopping() => memory,
            Some(Outcome::Failed(Exit { code, .. })) if code != exit::CHECK_FAILED => {
                after_missed_drill(&memory, SystemClock.now_ms())
            }
            // A drill that found the backup bad is complete too.
            _ => Memory { drilled_ms, drill_failures: 0, drill_retry_ms: None, ..memory },
        };
        self.agent.store.put(name, after);
    }

    /// Runs a backup and records the outcome. Returns whether it was saved.
    async fn back_up<'a>(
        &self,
        runner: &Runner<'a>,
        turn: Turn<'a>,
        memory: Memory,
        changed: bool,
        condition: Result<(), Exit>,
    ) -> bool {
        let job = runner.job;
        let now = self.agent.clock.now_ms();
        // The failure count starts over with each scheduled run.
        let failures = if memory.retry_ms.is_some() { memory.failures } else { 0 };
        let memory = Memory { served_ms: now, failures, ..memory };
        // Record a failure first, so that a crash neither loses the run nor repeats it without
        // backoff.
        let begun = after_failed_backup(job, &memory, exit::INTERRUPTED, now);
        self.agent.store.put(&job.name, Memory { running: true, ..begun });
        let full = job.full_every.is_some_and(|every| is_past(every, memory.full_ms, now));
        let mut flags = Vec::new();
        if full {
            flags.extend(["--kind", "full"]);
        }
        if changed && !full {
            flags.push("--skip-if-unchanged");
        }
        let outcome = Box::pin(run::back_up(runner, turn, &flags, condition)).await;
        self.announce(job, &outcome, !run::includes_upkeep(runner));
        if matches!(outcome, Outcome::Saved) {
            self.agent.notifier.count_backup();
        }
        let after = match outcome {
            Outcome::Saved | Outcome::RetentionFailed(_) => {
                let full_ms = if full { now } else { memory.full_ms };
                Memory { failures: 0, retry_ms: None, full_ms, ..memory }
            }
            // The times that passed during the run are cancelled with it.
            Outcome::Cancelled => Memory { served_ms: self.agent.clock.now_ms(), retry_ms: None, ..memory },
            // Retry once the other machine has finished.
            Outcome::Elsewhere => {
                let retry_ms = job.watch.is_none().then(|| self.agent.clock.now_ms() + LEASE_RETRY_MS);
                Memory { retry_ms, ..memory }
            }
            Outcome::Failed(Exit { code, .. }) => {
                after_failed_backup(job, &memory, code, self.agent.clock.now_ms())
            }
        };
        self.agent.store.put(&job.name, after);
        outcome.is_saved()
    }
}

/// A request is for the newest configuration, so it waits for a reload.
fn is_requested(config: &ConfigFile, job: &Job) -> bool {
    config.state_of(job).run_request().is_pending() && !Request::reload(&config.state).is_pending()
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
    match plans.0.map(|plan| plan.next(&mut memory.served_ms, now, &time_zone())) {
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
    match plans.1.map(|plan| plan.next(&mut memory.drilled_ms, now, &time_zone())) {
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
    use super::super::config::ConfigFile;
    use super::*;

    const NOW: u64 = 1_800_000_000_000;

    /// A drill must not count as done before it has run.
    #[test]
    fn a_drill_that_did_not_take_place_is_tried_again() {
        let calendar = "yearly".parse().unwrap();
        let plan = Plan { calendar, jitter_ms: 0, run_missed: true, seed: [0; 32] };
        let mut memory = after_missed_drill(&Memory::default(), NOW);
        let mut now = NOW;
        let mut waits = Vec::new();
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
        let config = ConfigFile::parse(text).unwrap();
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
