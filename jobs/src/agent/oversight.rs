//! What an agent does beside its jobs: it watches them and the cluster, and sends notifications. Nothing here
//! waits for a job, so one that hangs is reported too.

use super::config::Job;
use super::lease::{RENEW_INTERVAL, send_report};
use super::publish::Publisher;
use super::runner::Runner;
use super::scheduler::{Activity, Scheduler};
use super::shared::{Agent, Scope, is_resident, is_shared};
use super::summary;
use super::upkeep::{self, MAINTENANCE_MAX};
use crate::exit::Exit;
use farshore_core::catalogue::JobReport;
use futures_util::future::{join_all, join3};
use std::cell::Cell;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// How often the jobs are looked at.
const TICK: Duration = Duration::from_secs(5);
/// How long running jobs get to meet a missed promise, as after a holiday, and to delay a summary.
const CATCH_UP_MAX: Duration = Duration::from_secs(3_600);
/// How long a service waits for the restore tests to start before it sends a summary.
const SUMMARY_DELAY: Duration = Duration::from_secs(60);
/// How long the news of a run waits for that of the cluster, so that one cause gives one message.
const CHECK_HOLDS_NEWS_MAX: Duration = Duration::from_secs(120);
/// The interval between attempts at a delivery that fails, and between polls during a long run.
const RETRY: Duration = Duration::from_secs(300);

struct Oversight<'a> {
    scheduler: &'a Scheduler,
    agent: &'a Agent,
    idle_at: Cell<Instant>,
    /// When a delivery may be tried again.
    retry_at: Cell<Instant>,
    /// Held while [`Self::watch`] delivers a message.
    sending: Mutex<()>,
}

/// Returns the last failure once nothing is due. A service never returns.
pub(super) async fn run(scheduler: &Scheduler) -> Option<Exit> {
    let agent = &scheduler.agent;
    let now = Instant::now();
    let oversight =
        Oversight { scheduler, agent, idle_at: now.into(), retry_at: now.into(), sending: Mutex::default() };
    if agent.scope == Scope::Service {
        let mut config = agent.config.subscribe();
        loop {
            let is_resident = is_resident(agent.scope, &config.borrow_and_update(), &agent.global);
            tokio::select! {
                _ = config.changed() => {}
                () = oversight.stay_connected(), if is_resident => {}
                () = oversight.check_now_and_then(), if !is_resident => {}
            }
        }
    }
    let undelivered = oversight.check_when_idle().await;
    let failure = scheduler.activity.borrow().last_failure.clone().or(agent.config_error.borrow().clone());
    undelivered.or(failure.filter(|_| agent.scope == Scope::Due))
}

impl Oversight<'_> {
    async fn stay_connected(&self) {
        let config = self.agent.config();
        let (cluster, shared) = upkeep::watched(self.agent);
        let registered =
            join_all(config.jobs.iter().map(|job| register(Runner::new(self.agent, &config, job))));
        let watched = async {
            loop {
                self.observe();
                self.publish().await;
                sleep(TICK).await;
            }
        };
        join3(registered, self.agent.notifier.run(cluster, shared), watched).await;
    }

    async fn check_now_and_then(&self) {
        loop {
            self.check_when_idle().await;
            let _ = timeout(RETRY, self.scheduler.activity.subscribe().wait_for(|now| now.has_news)).await;
        }
    }

    /// Waits until no job runs, checks the cluster if that is due, and delivers the news. Returns a failed delivery.
    async fn check_when_idle(&self) -> Option<Exit> {
        let mut activity = self.scheduler.activity.subscribe();
        let mut has_checked = false;
        loop {
            self.watch_during(TICK, async { _ = activity.wait_for(Activity::is_idle).await }).await;
            let needs_check = self.scheduler.take_news();
            if needs_check || !has_checked && upkeep::is_due(self.agent).await {
                let check = Box::pin(upkeep::check(self.agent, needs_check, MAINTENANCE_MAX));
                self.watch_during(CHECK_HOLDS_NEWS_MAX, check).await;
                has_checked = true;
            }
            if activity.borrow().has_ended() {
                self.observe();
                let undelivered = self.agent.notifier.flush().await.pop();
                self.publish().await;
                if activity.borrow().has_ended() {
                    return undelivered.map(Exit::failure);
                }
            }
        }
    }

    /// Ends only between deliveries. A message whose answer is not awaited would be sent again.
    async fn watch_during(&self, delay: Duration, work: impl Future<Output = ()>) {
        let ended = async {
            work.await;
            drop(self.sending.lock().await);
        };
        tokio::select! {
            biased;
            () = ended => {}
            () = self.watch(delay) => {}
        }
    }

    /// Reports on running jobs, from this delay on. Never returns.
    async fn watch(&self, delay: Duration) {
        sleep(delay).await;
        let config = self.agent.config();
        let mut poll_at = Instant::now();
        let is_shared = |job: &Job| is_shared(job, &config.global(&self.agent.global, job));
        loop {
            self.observe();
            if poll_at <= Instant::now() && config.jobs.iter().any(|job| self.is_late(job) && is_shared(job))
            {
                upkeep::poll(self.agent).await;
                poll_at = Instant::now() + self.agent.config().notify_after.clamp(TICK, RETRY);
            }
            let sending = self.sending.lock().await;
            if self.retry_at.get() <= Instant::now() && !self.agent.notifier.flush().await.is_empty() {
                self.retry_at.set(Instant::now() + RETRY);
            }
            drop(sending);
            self.publish().await;
            sleep(TICK).await;
        }
    }

    /// Tells the cluster what has changed. A running job is left to its own reports, unless it hangs.
    async fn publish(&self) {
        let Oversight { agent, .. } = *self;
        let config = agent.config();
        let publisher = Publisher::new(&config, agent.config_findings());
        for job in &config.jobs {
            let results = agent.store.results(&job.name);
            let is_running = agent.store.get(&job.name).running && results.stalled_ms.is_none();
            if !is_running
                && agent.publish_at.get() <= Instant::now()
                && !publisher.publish(job, &Runner::new(agent, &config, job).global, &results).await
            {
                agent.postpone_publishing();
            }
        }
    }

    fn observe(&self) {
        let is_idle = self.scheduler.activity.borrow().is_idle();
        if is_idle {
            self.idle_at.set(Instant::now());
        }
        self.agent.observe_jobs(|job| is_idle || self.is_late(job));
        match self.agent.scope {
            Scope::Requested => {}
            _ if !is_idle && self.idle_at.get().elapsed() < CATCH_UP_MAX => {}
            Scope::Service => summary::prepare(self.agent, SUMMARY_DELAY),
            Scope::Due => summary::prepare(self.agent, Duration::ZERO),
        }
    }

    /// Whether the running jobs have had their time to meet this job's promise.
    fn is_late(&self, job: &Job) -> bool {
        job.promised.is_some_and(|promised| self.idle_at.get().elapsed() >= promised.min(CATCH_UP_MAX))
    }
}

/// Registers a job and its promised interval, so that the cluster notices one that never runs. Retries until
/// it succeeds.
async fn register(runner: Runner<'_>) {
    let Runner { job, global, .. } = &runner;
    while let Err(exit) =
        send_report(global, job, JobReport::Planned { promised_ms: job.promised_ms() }).await
    {
        tracing::warn!(job = %job.name, error = %exit.message, "cannot register the job with the cluster");
        sleep(RENEW_INTERVAL).await;
    }
}
