//! Runs a job's backup once, by the steps of `steps.rs`. The backup is a `farshore backup` child process, so its
//! memory is released and its crash cannot kill the agent.

use super::config::{Hook, backup_args, forget_args, tag};
use super::lease::{Lease, full_name};
use super::publish::Publisher;
use super::runner::{Active, Runner};
use super::shared::{is_resident, is_shared};
use super::sources::{self, BackupSummary};
use super::speed::Speed;
use super::state::{Kind, Largest};
use super::steps::{ELSEWHERE, Event, Outcome, RunState, Shape, Step};
use super::turns::Turn;
use super::upkeep::{self, MAINTENANCE_MAX};
use crate::exit::{self, Exit};
use crate::input::holds;
use crate::input::profile::connect;
use crate::install::identity::Identity;
use crate::output::departure::describe_departed;
use farshore_core::catalogue::JobReport;
use farshore_core::id::SnapshotId;
use farshore_core::retention::BackupResult;
use farshore_core::units::clock;
use farshore_sdk::health::cause::Cause;
use farshore_sdk::health::jobs::{INCOMPLETE, is_failure};
use farshore_sdk::local_cluster;
use serde::Deserialize;
use std::ffi::OsString;
use std::future::pending;
use std::time::Duration;

/// How long a run waits to learn why its snapshot lacks redundancy.
const STATUS_WAIT: Duration = Duration::from_secs(10);

const WAIT_NOTED_EVERY: Duration = Duration::from_secs(45);
const UNAUDITED: &str = "its put-only key lacks the list of the last run, so files may have left it unnoticed; the \
    earlier snapshot stays, and `farshore restore --all --dry-run` with a full key compares them";
/// How long maintenance may delay a `finally` hook that is not known to detach a store. It may have to restart
/// a service.
const MAINTENANCE_BEFORE_HOOK_MAX: Duration = Duration::from_secs(60);
/// How long a run that was stopped may take to tag its snapshot.
const TAG_AFTER_STOP_MAX: Duration = Duration::from_secs(20);
/// The number of paths that the summary of a backup lists at most.
const LISTED_MAX: usize = 1_000;

/// The snapshot of a run, whatever its result.
struct Snapshot {
    id: SnapshotId,
    summary: BackupSummary,
}

/// A backup in progress.
struct Backup<'a> {
    runner: &'a Runner<'a>,
    run: &'a Active<'a>,
    lease: &'a Lease<'a>,
    /// Further flags of the backup.
    further: &'a [&'a str],
    snapshot: Option<Snapshot>,
    /// The likely cause if the backup itself fails.
    suspect: Option<Cause>,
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
    let mut backup = Backup { runner, run: &run, lease: &lease, further, snapshot: None, suspect: None };
    let shape = Shape {
        is_shared: is_shared(job, &runner.global),
        has_before: job.hooks.before.is_some(),
        is_after_strict: job.hooks.strict.contains(&Hook::After),
    };
    let mut state = RunState::new(shape, condition);
    let steps = async {
        while let Some(step) = state.step {
            let event = tokio::select! {
                biased;
                event = backup.take(step, &state) => event.unwrap_or_else(Event::Failed),
                never = note_waiting(step, |text| run.log.note(text)) => match never {},
            };
            state.suspect = backup.suspect;
            state.advance(event, run.was_cancelled()).inspect(|exit| run.log.add_cause(&exit.message));
        }
    };
    Box::pin(lease.renew_during(steps)).await;
    tracing::info!(job = %job.name, outcome = ?state.outcome, "backup ended");
    let now_ms = runner.agent.clock.now_ms();
    store.update_results(&job.name, |results| {
        state.conclude(results, run.log.number(), runner.was_stopped(&run), now_ms)
    });
    let gaps = store.results(&job.name).describe_gaps();
    run.log.finish(state.outcome.error().as_ref().map_or(Ok(gaps.as_deref()), Err));
    state.outcome
}

/// Tells the log of a step that waits for the cluster. A backup and a hook write their own lines.
async fn note_waiting(step: Step, note: impl Fn(&str)) -> ! {
    if matches!(step, Step::Before | Step::Save | Step::After | Step::OnFailure | Step::Finally) {
        pending::<()>().await;
    }
    let mut waited = Duration::ZERO;
    loop {
        tokio::time::sleep(WAIT_NOTED_EVERY).await;
        waited += WAIT_NOTED_EVERY;
        note(&format!("waiting for the stores ({})", clock(waited.as_secs())));
    }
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

impl Backup<'_> {
    async fn take(&mut self, step: Step, state: &RunState) -> Result<Event, Exit> {
        let Backup { runner, run, lease, .. } = *self;
        let code = || [("FARSHORE_EXIT_CODE", state.outcome.code().to_string())];
        match step {
            Step::Lease if self.unless_stopped(lease.acquire()).await?? => {
                tracing::info!(job = %runner.job.name, "{ELSEWHERE}");
                return Ok(Event::Elsewhere);
            }
            Step::Lease => {}
            Step::Before => {
                tracing::info!(job = %runner.job.name, "backup started");
                runner.hook(Hook::Before, &[], Some(run)).await?;
                run.turn.progress(false);
            }
            Step::Connect => {
                // Of a job that is not shared, only a run of this machine that was killed can hold the lease.
                if self.unless_stopped(lease.acquire()).await?? && is_shared(runner.job, &runner.global) {
                    return Ok(Event::Elsewhere);
                }
            }
            Step::Save => self.save().await?,
            Step::After => {
                let id = self.snapshot.as_ref().map(|own| ("FARSHORE_SNAPSHOT", own.id.to_string()));
                runner.hook(Hook::After, id.as_slice(), Some(run)).await?;
            }
            Step::OnFailure => runner.hook(Hook::Failed, &code(), Some(run)).await?,
            Step::Report => {
                self.tag_old_failures().await;
                self.report(&state.outcome, state.is_leased).await?;
                self.publish_failure(state).await;
            }
            Step::Retention => self.keep(&state.outcome).await?,
            Step::ReportRetention | Step::LastReport => self.report(&state.outcome, false).await?,
            Step::Upkeep => self.do_upkeep().await,
            Step::Finally => finish(runner, Some(run), state.outcome.code()).await?,
        }
        Ok(Event::Done)
    }

    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Result<T, Exit> {
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = self.runner.stopped(Some(self.run)) => Err(Exit::code(exit::INTERRUPTED, "it was interrupted")),
            exit = self.runner.hung(self.run) => Err(exit),
        }
    }

    async fn save(&mut self) -> Result<(), Exit> {
        let runner = self.runner;
        let run = self.run;
        let lease = self.lease;
        let job = self.runner.job;
        Identity::question(&runner.config.state)
            .inspect(|question| run.log.output(&format!("{}; {}", question.text, question.next)));
        run.log.note("backing up");
        // The other paths are still saved.
        let sources = self.unless_stopped(sources::check_before(job, &runner.agent.store)).await?;
        self.suspect = match &sources {
            Err(_) => Some(Cause::Source),
            Ok(()) => (!job.dump_command().is_empty()).then_some(Cause::Command),
        };
        let full_name = full_name(job, &runner.global);
        let own_tag = tag(&full_name);
        let mut flags = self.further.to_vec();
        run.will_report.set(lease.is_known());
        let failed_tag = if sources.is_err() { BackupResult::Failed.tag() } else { None };
        for tag in (full_name != job.name).then_some(&*own_tag).into_iter().chain(failed_tag) {
            flags.extend(["--tag", tag]);
        }
        let mut summary = None;
        let mut last = None;
        let mut speed = Speed::default();
        let mut on_line = |line: String| match serde_json::from_str(&line) {
            Ok(BackupLine::Summary(found)) => summary = Some(*found),
            Ok(BackupLine::Status(now)) if last.replace(now) != Some(now) => {
                run.turn.progress(false);
                run.log.update(|run| {
                    (run.files, run.bytes, run.bytes_total) =
                        (now.files_done, now.bytes_done, now.total_bytes);
                    run.bytes_stored = (now.total_bytes as f64 * now.percent_stored) as u64;
                    run.bytes_per_second = speed.record(runner.agent.clock.now_ms(), run.bytes_stored);
                });
            }
            _ => {}
        };
        let ended = runner.farshore(backup_args(job, &flags), run, pending(), &mut on_line).await;
        run.log.update(|run| run.bytes_per_second = None);
        let ended = ended?;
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
        self.snapshot = Some(Snapshot { id, summary: summary.clone() });
        self.unless_stopped(self.record_redundancy(&summary)).await?;
        let checked = self.unless_stopped(sources::check(job, &summary, &runner.agent.store)).await?;
        checked
            .and(sources)
            .map_err(|why| Exit::code(exit::SOURCE_UNREADABLE, format!("not a good backup: {why}")))?;
        self.record_gaps(&summary);
        Ok(())
    }

    fn record(&self, id: SnapshotId, summary: &BackupSummary) {
        self.run.log.note(&format!("saved snapshot {}", id.short()));
        self.run.log.update(|run| {
            (run.snapshot_id, run.files) = (Some(id.to_string()), summary.total_files_processed);
            (run.bytes, run.bytes_total) = (summary.total_bytes_processed, summary.total_bytes_processed);
            run.bytes_stored = run.bytes;
            run.bytes_added = summary.data_added_packed;
            run.files_left = summary.files_left;
        });
        if summary.files_left > 0 {
            self.run.log.note(&describe_departed(summary.files_left));
        }
        let at_ms = self.runner.agent.clock.now_ms();
        self.runner.agent.store.update_results(&self.runner.job.name, |results| {
            results.snapshot_ms = summary.snapshot_time_ms.or(results.snapshot_ms);
            results.questions = summary.questions.clone();
            if let Some(largest) = summary.largest_left.clone() {
                Largest { bytes: summary.bytes_left, at_ms, ..largest }.add_to(&mut results.departures);
            }
        });
    }

    /// The absence of a store is no warning while its `away` option allows it.
    async fn record_redundancy(&self, summary: &BackupSummary) {
        if summary.durability.packs_under_target == 0 {
            return;
        }
        let global = &self.runner.global;
        let ask = async { local_cluster::report(&connect(global).await.ok()?, global.profile()).await.ok() };
        let is_expected = !local_cluster::expected_absent(global.profile()).is_empty()
            && matches!(tokio::time::timeout(STATUS_WAIT, Box::pin(ask)).await, Ok(Some(report)) if report.only_awaits_stores());
        if is_expected {
            self.run.log.note("a store is away as expected, and gets its share when it is back");
        } else {
            self.run.log.add_cause("the snapshot has less redundancy than it should, until it is repaired");
        }
    }

    fn record_gaps(&self, summary: &BackupSummary) {
        let job = self.runner.job;
        self.runner.agent.store.update_results(&job.name, |results| {
            results.gaps =
                results.gaps.after(&summary.incomplete_paths, &job.paths, self.runner.agent.clock.now_ms());
            summary.freeze_error.iter().for_each(|why| results.gaps.add("freeze", why.clone()));
            if summary.unaudited {
                results.gaps.add("audit", UNAUDITED.into());
            }
            if summary.incomplete_paths.len() >= LISTED_MAX {
                // The others have no names here, so each doubling is a new problem.
                let all = summary.files_unreadable.saturating_add(summary.files_inconsistent).max(1);
                results
                    .gaps
                    .add(&format!("2^{}", all.ilog2()), format!("{all} paths were unreadable or changing"));
            }
        });
    }

    /// Tags the snapshots of the failed runs that the migration of the state has found.
    async fn tag_old_failures(&self) {
        let runner = self.runner;
        let store = &runner.agent.store;
        let name = &runner.job.name;
        for (id, tag) in store.results(name).untagged {
            let stop = async {
                runner.stopped(Some(self.run)).await;
                tokio::time::sleep(TAG_AFTER_STOP_MAX).await;
            };
            let args = ["tag", "--quiet", "--add", &tag, &id].map(OsString::from);
            match runner.farshore_until(args.into(), self.run, stop, &mut drop).await.map(|ended| ended.code)
            {
                Err(_) | Ok(exit::UNAVAILABLE | exit::INTERRUPTED) => return,
                // The snapshot may be gone, or the key put-only.
                Ok(_) => store.update_results(name, |results| _ = results.untagged.remove(&id)),
            }
        }
    }

    /// Applies retention. A failed run can forget only the snapshots of other failed runs.
    async fn keep(&self, outcome: &Outcome) -> Result<(), Exit> {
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
        let failed = if outcome.is_saved() { None } else { BackupResult::Failed.tag() };
        let mut args = forget_args(runner.job, snapshot.id);
        args.extend(failed.map(|tag| format!("--tag={tag}").into()));
        let ended = runner.farshore(args, run, pending(), &mut drop).await?;
        if ended.code == exit::REFUSED && self.lease.has_retention().await {
            run.log
                .note("this machine may not forget, so the cluster's retention applies instead of the job's");
            return Ok(());
        }
        let has_failed = ended.code != exit::OK && !ended.was_stopped;
        if has_failed { Err(ended.because("the backup is saved, but its retention failed")) } else { Ok(()) }
    }

    /// Tells the cluster, which confirms the snapshot of a successful run. That also ends the lease, unless it
    /// `keeps_lease`.
    async fn report(&self, outcome: &Outcome, keeps_lease: bool) -> Result<(), Exit> {
        let Backup { runner, lease, .. } = *self;
        let is_current = runner.agent.config().job(runner.job.name.as_str()).is_ok();
        if matches!(outcome, Outcome::Elsewhere) || !is_current && !outcome.is_saved() {
            return Ok(());
        }
        let gaps = runner.agent.store.results(&runner.job.name).describe_gaps();
        // A hook may end with any code.
        let failure = outcome
            .error()
            .map(|exit| if is_failure(exit.code.into()) { exit } else { Exit::failure(exit.message) });
        let problem = failure.or(gaps.map(|gaps| Exit::code(INCOMPLETE, gaps)));
        // The report of another run leaves this one's lease alone.
        let run = if keeps_lease { [0; 16] } else { lease.run };
        let saved = if outcome.is_saved() { self.snapshot.as_ref() } else { None };
        let reports = saved.map(|own| (JobReport::Saved { run, snapshot: own.id }, own.summary.unconfirmed));
        let failed = problem.map(|exit| (JobReport::Failed { run, code: exit.code }, false));
        let mut confirmed = Ok(());
        for (report, is_needed) in reports.into_iter().chain(failed) {
            if !self.may_connect() {
                break;
            }
            match lease.report(report).await {
                Err(exit) if is_needed => {
                    confirmed = Err(Exit::code(exit.code, format!("the cluster was not told: {exit}")))
                }
                Err(exit) => {
                    tracing::warn!(job = %lease.name, error = %exit.message, "cannot report the job's outcome")
                }
                Ok(_) => {}
            }
        }
        if !keeps_lease {
            lease.disconnect();
        }
        confirmed
    }

    /// The cluster notifies of a failure at once, so the cause must not wait for the last hook.
    async fn publish_failure(&self, state: &RunState) {
        let Backup { runner, run, lease, .. } = *self;
        if !lease.is_known() {
            return runner.agent.postpone_publishing();
        }
        runner.agent.publish_at.set(tokio::time::Instant::now());
        if state.outcome.failure().is_some() && !runner.was_stopped(run) {
            let mut results = runner.agent.store.results(&runner.job.name);
            state.conclude(&mut results, run.log.number(), false, runner.agent.clock.now_ms());
            let publisher = Publisher::new(runner.config, runner.agent.config_findings());
            publisher.publish(runner.job, &runner.global, &results).await;
        }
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
    percent_stored: f64,
}

#[tokio::test(start_paused = true)]
async fn a_run_that_waits_for_the_cluster_writes_to_its_log() {
    let notes = std::cell::RefCell::new(Vec::new());
    for step in [Step::Connect, Step::Before] {
        let noting = note_waiting(step, |text| notes.borrow_mut().push(text.to_owned()));
        assert!(tokio::time::timeout(Duration::from_secs(100), noting).await.is_err());
    }
    assert_eq!(notes.take(), ["waiting for the stores (0:45)", "waiting for the stores (1:30)"]);
}
