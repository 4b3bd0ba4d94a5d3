//! Background workers: the `Worker` trait, and the loop that runs, throttles, retries and stops
//! them.

use async_trait::async_trait;
use farshore_core::host::task;
use farshore_core::limits::{WORKER_PAUSE_MAX_MS, WORKER_PAUSE_MIN_MS};
use farshore_core::retry::Pauses;
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// When to run a worker's next step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pace {
    /// More work is ready: continue at once.
    Busy,
    /// There is no work: call `wait`.
    Idle,
    /// Continue after this pause.
    Throttled(Duration),
}

/// The error of a step, as text for the status and the log. A worker handles any error that it
/// needs to act on itself.
#[derive(Debug, Clone)]
pub struct WorkFailed(pub String);

impl<E: std::error::Error> From<E> for WorkFailed {
    fn from(error: E) -> Self {
        WorkFailed(error.to_string())
    }
}
impl fmt::Display for WorkFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A background task that runs in short steps.
#[async_trait]
pub(crate) trait Worker: Send + 'static {
    /// The worker's name in logs and in the status.
    fn name(&self) -> &'static str;
    /// Runs one step. A shutdown interrupts it only after a deadline, so it should be short.
    async fn work(&mut self) -> Result<Pace, WorkFailed>;
    /// Maximum backoff after a failed step.
    fn pause_max(&self) -> Duration {
        Duration::from_millis(WORKER_PAUSE_MAX_MS)
    }
    /// Whether [`Worker::wait`] only paces a poll, which can wait while the node sleeps.
    fn may_sleep(&self) -> bool {
        false
    }
    /// Called when somebody begins or ceases to wait for all due work. Meanwhile the worker should not
    /// spread that work out.
    fn set_catching_up(&mut self, _is_catching_up: bool) {}

    /// Whether a step with this result leaves no due work.
    fn is_caught_up(&self, pace: Pace) -> bool {
        pace != Pace::Busy
    }

    /// Returns when there may be work again. Must be cancel-safe, because a shutdown interrupts it.
    async fn wait(&mut self);
}

/// The counters of one worker.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct WorkerStatus {
    /// Steps that succeeded.
    pub done: u64,
    /// Steps that failed.
    pub errors: u64,
    /// Failures since the last successful step.
    pub errors_in_row: u32,
    /// The last error. A later success does not clear it.
    pub last_error: String,
}

/// A token that signals shutdown.
#[derive(Clone)]
pub(crate) struct Stop(watch::Receiver<bool>);

impl Stop {
    /// Whether shutdown was requested.
    fn asked(&self) -> bool {
        *self.0.borrow()
    }
    /// Returns when shutdown is requested. Cancel-safe.
    pub(crate) async fn wait(&mut self) {
        // An error means that the owner was dropped, which is also a shutdown.
        let _ = self.0.wait_for(|stop| *stop).await;
    }
}

/// Delays or brings forward the next steps of a node's workers. Clones share the state.
#[derive(Clone, Default)]
pub(crate) struct Pacer {
    is_asleep: watch::Sender<bool>,
    signals: Arc<Mutex<BTreeMap<&'static str, Arc<Signals>>>>,
}

type Waiter = oneshot::Sender<Result<(), WorkFailed>>;

/// The requests to one worker.
#[derive(Default)]
struct Signals {
    hurry: Notify,
    /// Callers of [`Pacer::catch_up`] that the worker has not seen yet.
    waiters: Mutex<Vec<Waiter>>,
}

impl Pacer {
    /// Holds back or releases the idle workers that may sleep.
    pub(crate) fn set_asleep(&self, is_asleep: bool) {
        self.is_asleep.send_replace(is_asleep);
    }

    /// Ends a worker's pause.
    pub(crate) fn hurry(&self, worker: &'static str) {
        self.signals_of(worker).hurry.notify_one();
    }

    /// Has a worker do all that is due, if the node runs it. Dropping the future restores its pace.
    pub(crate) async fn catch_up(&self, worker: &'static str) -> Result<(), WorkFailed> {
        let Some(signals) = self.signals.lock().expect("lock poisoned").get(worker).cloned() else {
            return Ok(());
        };
        let (waiter, done) = oneshot::channel();
        signals.waiters.lock().expect("lock poisoned").push(waiter);
        signals.hurry.notify_one();
        done.await.map_err(|_| WorkFailed("the node has stopped".into()))?
    }

    fn signals_of(&self, worker: &'static str) -> Arc<Signals> {
        self.signals.lock().expect("lock poisoned").entry(worker).or_default().clone()
    }

    async fn wait_for_work(&self, worker: &mut impl Worker) {
        worker.wait().await;
        let mut is_asleep = self.is_asleep.subscribe();
        if worker.may_sleep() && *is_asleep.borrow_and_update() {
            // Any change will do, so that a busy machine does not sleep through a short waking.
            let _ = is_asleep.changed().await;
        }
    }
}

type StatusTable = Arc<Mutex<BTreeMap<&'static str, WorkerStatus>>>;

/// Owns the workers of one node. Dropping it aborts them.
pub(crate) struct Workers {
    ask: watch::Sender<bool>,
    running: Vec<(&'static str, JoinHandle<()>)>,
    statuses: StatusTable,
    pacer: Pacer,
}

impl Default for Workers {
    fn default() -> Self {
        Workers {
            ask: watch::Sender::new(false),
            running: Vec::new(),
            statuses: StatusTable::default(),
            pacer: Pacer::default(),
        }
    }
}

impl Workers {
    /// Spawns a worker, which runs until shutdown.
    pub(crate) fn start(&mut self, worker: impl Worker) {
        self.start_after(Duration::ZERO, worker);
    }

    /// Like [`Self::start`], with a first pause that [`Pacer::catch_up`] cuts short.
    pub(crate) fn start_after(&mut self, delay: Duration, worker: impl Worker) {
        let name = worker.name();
        let runner = Runner {
            worker,
            stop: self.stop_token(),
            statuses: self.statuses.clone(),
            pauses: pauses(),
            pacer: self.pacer(),
            signals: self.pacer.signals_of(name),
            waiters: Vec::new(),
        };
        self.running.push((name, task::spawn(runner.run(delay))));
    }

    pub(crate) fn pacer(&self) -> Pacer {
        self.pacer.clone()
    }

    /// Returns a token with which a long step can notice shutdown.
    pub(crate) fn stop_token(&self) -> Stop {
        Stop(self.ask.subscribe())
    }

    /// The status of each worker, by name.
    #[cfg(test)]
    pub(crate) fn status(&self) -> BTreeMap<&'static str, WorkerStatus> {
        self.statuses.lock().expect("lock poisoned").clone()
    }

    /// Requests shutdown and waits for the current steps. Aborts those that take longer than
    /// `within`.
    pub(crate) async fn stop(mut self, within: Duration) {
        self.ask.send_replace(true);
        let deadline = Instant::now() + within;
        for (name, mut handle) in self.running.drain(..) {
            if tokio::time::timeout_at(deadline, &mut handle).await.is_err() {
                tracing::warn!(
                    worker = name,
                    "worker aborted: its step did not finish before the shutdown deadline"
                );
                handle.abort();
                let _ = handle.await;
            }
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.running.drain(..).for_each(|(_, handle)| handle.abort());
    }
}

fn pauses() -> Pauses {
    Pauses::new(Duration::from_millis(WORKER_PAUSE_MIN_MS), Duration::from_millis(WORKER_PAUSE_MAX_MS))
}

struct Runner<W> {
    worker: W,
    stop: Stop,
    statuses: StatusTable,
    pauses: Pauses,
    pacer: Pacer,
    signals: Arc<Signals>,
    waiters: Vec<Waiter>,
}

impl<W: Worker> Runner<W> {
    async fn run(mut self, delay: Duration) {
        if !delay.is_zero() {
            self.pause(delay).await;
        }
        while !self.stop.asked() {
            self.admit_waiters();
            // A panic must not end the worker, which would stop its work unnoticed.
            let step = AssertUnwindSafe(self.worker.work()).catch_unwind().await;
            let outcome = step.unwrap_or_else(|_| {
                tracing::error!(worker = self.worker.name(), "worker step panicked");
                Err(WorkFailed("panicked; see the node's log".into()))
            });
            self.note(&outcome);
            self.answer_waiters(&outcome);
            match outcome {
                Ok(Pace::Busy) => self.pause(Duration::ZERO).await,
                Ok(Pace::Throttled(pause)) => self.pause(pause).await,
                Ok(Pace::Idle) => {
                    tokio::select! {
                        biased;
                        () = self.stop.wait() => {}
                        () = self.pacer.wait_for_work(&mut self.worker) => {}
                        () = self.signals.hurry.notified() => {}
                    }
                }
                Err(_) => {
                    let pause = self.pauses.take().min(self.worker.pause_max());
                    self.pause(pause).await;
                }
            }
        }
    }

    fn admit_waiters(&mut self) {
        let had_some = !self.waiters.is_empty();
        self.waiters.append(&mut self.signals.waiters.lock().expect("lock poisoned"));
        self.waiters.retain(|waiter| !waiter.is_closed());
        if had_some == self.waiters.is_empty() {
            self.worker.set_catching_up(!had_some);
        }
    }

    fn answer_waiters(&mut self, outcome: &Result<Pace, WorkFailed>) {
        if !self.waiters.is_empty()
            && outcome.as_ref().ok().is_none_or(|pace| self.worker.is_caught_up(*pace))
        {
            self.waiters.drain(..).for_each(|waiter| _ = waiter.send(outcome.clone().map(drop)));
            self.worker.set_catching_up(false);
        }
    }

    async fn pause(&mut self, pause: Duration) {
        if pause.is_zero() {
            // A busy worker still yields between steps.
            return tokio::task::yield_now().await;
        }
        tokio::select! {
            biased;
            () = self.stop.wait() => {}
            () = tokio::time::sleep(pause) => {}
            () = self.signals.hurry.notified() => {}
        }
    }

    fn note(&mut self, outcome: &Result<Pace, WorkFailed>) {
        let mut statuses = self.statuses.lock().expect("lock poisoned");
        let status = statuses.entry(self.worker.name()).or_default();
        match outcome {
            Ok(_) => {
                status.done += 1;
                status.errors_in_row = 0;
                self.pauses = pauses();
            }
            Err(error) => {
                status.errors += 1;
                status.errors_in_row += 1;
                status.last_error = error.to_string();
                tracing::debug!(worker = self.worker.name(), %error, "worker step failed");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Count {
        outcomes: Vec<Result<Pace, WorkFailed>>,
        done: watch::Sender<usize>,
    }

    #[async_trait]
    impl Worker for Count {
        fn name(&self) -> &'static str {
            "count"
        }
        async fn work(&mut self) -> Result<Pace, WorkFailed> {
            self.done.send_modify(|n| *n += 1);
            self.outcomes.pop().unwrap_or(Ok(Pace::Idle))
        }
        async fn wait(&mut self) {
            std::future::pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_runs_backs_off_and_stops() {
        let done = watch::Sender::new(0);
        let mut seen = done.subscribe();
        let failed = || Err(WorkFailed("no luck".into()));
        let outcomes =
            vec![failed(), failed(), Ok(Pace::Throttled(Duration::from_millis(50))), Ok(Pace::Busy)];
        let mut workers = Workers::default();
        let started = Instant::now();
        workers.start(Count { outcomes, done });
        seen.wait_for(|n| *n == 5).await.unwrap();
        let waited = started.elapsed();
        assert!(waited >= Duration::from_millis(50 + 3 * WORKER_PAUSE_MIN_MS), "{waited:?}");
        tokio::task::yield_now().await;
        let status = &workers.status()["count"];
        assert_eq!((status.done, status.errors, status.errors_in_row), (3, 2, 0));
        assert_eq!(status.last_error, "no luck");
        let stop = workers.stop(Duration::from_secs(60));
        tokio::time::timeout(Duration::from_secs(30), stop).await.expect("an idle worker stops at once");
    }

    /// One malformed pack must not stop garbage collection for good.
    #[tokio::test(start_paused = true)]
    async fn a_panic_counts_as_a_failed_step() {
        struct Panics(watch::Sender<usize>);
        #[async_trait]
        impl Worker for Panics {
            fn name(&self) -> &'static str {
                "panics"
            }
            async fn work(&mut self) -> Result<Pace, WorkFailed> {
                self.0.send_modify(|n| *n += 1);
                panic!("on purpose")
            }
            async fn wait(&mut self) {}
        }
        let tried = watch::Sender::new(0);
        let mut seen = tried.subscribe();
        let mut workers = Workers::default();
        workers.start(Panics(tried));
        seen.wait_for(|n| *n == 3).await.unwrap();
        assert!(workers.status()["panics"].errors >= 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stuck_step_is_aborted_at_the_deadline() {
        struct Stuck;
        #[async_trait]
        impl Worker for Stuck {
            fn name(&self) -> &'static str {
                "stuck"
            }
            async fn work(&mut self) -> Result<Pace, WorkFailed> {
                std::future::pending().await
            }
            async fn wait(&mut self) {}
        }
        let mut workers = Workers::default();
        workers.start(Stuck);
        tokio::time::sleep(Duration::from_millis(10)).await;
        let asked = Instant::now();
        workers.stop(Duration::from_millis(50)).await;
        assert!(asked.elapsed() >= Duration::from_millis(50));
    }
}
