//! Notifications by webhook and e-mail.
//!
//! The agent, a `node` and the `cluster` poll report problems. The `state` decides which changes
//! each `target` is owed, and `deliver` sends them as one `message`. Reporting only updates the state,
//! so it never waits for a webhook.
//!
//! - Each change is sent once, even across restarts. A lost answer can cause a duplicate.
//! - A failed run is reported at once. Any other problem is reported once it has lasted a minute (the
//!   agent's `notify_after`). The end of a health problem is reported once it has been gone for a minute.
//! - A job that is late because it keeps failing is not reported again. A job that is running gets its
//!   promised interval, at most an hour, to catch up.
//! - A problem that returns within an hour stays open until it has been gone for 30 minutes.
//! - A target gets at most ten messages at once, then one every five minutes. For `healthchecks` it is
//!   five, then one every 15 seconds. Waiting changes are merged.
//! - Once more than three changes of one cause were sent, those of further machines wait six hours, or one for
//!   an error. They go with any earlier message, and the end of the last is sent at once.
//! - A failed delivery is logged, kept on disk and retried after 2 seconds, doubling up to 15 minutes. It
//!   never delays a job, and `farshore status` shows it.

mod cluster;
mod deliver;
mod mail;
mod message;
mod node;
mod state;
mod target;

pub use cluster::{Cluster, Jobs};
pub use deliver::send;
pub use message::Message;
pub use node::{targets_in, watch_node};
pub use target::Target;

use farshore_core::host::{WallClock, real::SystemClock};
use farshore_sdk::files;
use farshore_sdk::health::{Code, Finding, Subject};
use futures_util::future::{join, join_all};
use state::{Next, State};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::watch;

/// The state of notifications, in the directory of an agent or a cluster.
pub const STATE_FILE: &str = "notify.json";
/// How long a problem of the cluster must last, or be gone, before it is reported.
pub const DEFAULT_HOLD: Duration = Duration::from_secs(60);
/// How long [`watch_cluster`] leaves a starting cluster alone.
const STARTUP_GRACE: Duration = Duration::from_secs(15);
/// Bounds of the interval between polls, which is a quarter of the hold time.
const POLL_MIN: Duration = Duration::from_millis(250);
const POLL_MAX: Duration = Duration::from_secs(60);
/// Bounds of the exponential backoff after a failed delivery.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(900);

/// Reports the health of a cluster and all jobs in its catalogue. Never returns.
pub async fn watch_cluster(cluster: Cluster, targets: Vec<Target>, state_file: PathBuf) {
    tokio::time::sleep(STARTUP_GRACE).await;
    let notifier = Notifier::open(targets, state_file, DEFAULT_HOLD);
    notifier.run(cluster, Jobs::All).await;
}

/// Like [`watch_cluster`], once, for a cluster that is about to stop.
pub async fn report_cluster(mut cluster: Cluster, targets: Vec<Target>, state_file: PathBuf) {
    let notifier = Notifier::open(targets, state_file, Duration::ZERO);
    notifier.poll_once(&mut cluster, &Jobs::All).await;
    notifier.flush().await;
}

/// A finding for each target that has not taken a message, by the state in `file`.
pub fn undelivered(file: &Path, next: &str) -> Vec<Finding> {
    let finding = |(target, why): (&str, &str)| {
        let text = format!("a notification was not delivered to {target}: {why}");
        Finding::new(Code::NotifyFailed, text, next).about(Subject::Local(target.into()))
    };
    load(file).refusals().map(finding).collect()
}

/// Tracks problems and tells the targets when they begin and end.
pub struct Notifier {
    file: PathBuf,
    state: Mutex<State>,
    /// Wakes the deliveries.
    changed: watch::Sender<()>,
}

impl Notifier {
    /// Continues from the state in `file`. Without targets, a notifier does nothing.
    pub fn open(targets: Vec<Target>, file: PathBuf, hold: Duration) -> Self {
        let notifier = Notifier { state: Mutex::new(load(&file)), file, changed: watch::Sender::new(()) };
        notifier.configure(targets, hold);
        notifier
    }

    /// Replaces the targets and the hold time. [`Notifier::run`] must then be called again.
    pub fn configure(&self, targets: Vec<Target>, hold: Duration) {
        self.update(|state, _| state.resume(&Target::recipients(targets), hold));
    }

    /// Rewrites the texts that the state has of jobs.
    pub fn mask(&self, mask: impl Fn(&str) -> String) {
        self.update(|state, _| state.mask(mask));
    }

    fn targets(&self) -> Vec<Target> {
        self.state.lock().expect("lock poisoned").targets.clone()
    }

    /// Records the problems that were found. Any other for which `was_checked` holds is gone.
    pub fn observe(&self, found: Vec<Finding>, was_checked: impl Fn(&Finding) -> bool) {
        self.update(|state, now| state.observe(found, was_checked, now));
    }

    /// Records that a job has saved a snapshot, for a dead man's switch. Observe its findings first.
    pub fn count_backup(&self) {
        self.update(|state, _| state.count_good_backup());
    }

    /// Owes the targets a summary if `is_due` holds for the time of the last one.
    pub fn summarize(&self, is_due: impl FnOnce(u64) -> bool, lines: impl FnOnce() -> Vec<String>) {
        self.update(|state, now| state.summarize(is_due, lines, now));
    }

    /// Polls the cluster and delivers messages. Never returns.
    pub async fn run(&self, cluster: Cluster, jobs: Jobs) {
        let targets = self.targets();
        if targets.is_empty() {
            return std::future::pending().await;
        }
        join(self.poll(cluster, jobs), join_all(targets.iter().map(|target| self.deliver(target)))).await;
    }

    fn hold(&self) -> Duration {
        Duration::from_millis(self.state.lock().expect("lock poisoned").hold_ms)
    }

    async fn poll(&self, mut cluster: Cluster, jobs: Jobs) {
        loop {
            self.poll_once(&mut cluster, &jobs).await;
            tokio::time::sleep((self.hold() / 4).clamp(POLL_MIN, POLL_MAX)).await;
        }
    }

    pub async fn poll_once(&self, cluster: &mut Cluster, jobs: &Jobs) {
        if !self.targets().is_empty() {
            let view = cluster.view(jobs, self.hold()).await;
            self.update(|state, now| view.record(state, now));
        }
    }

    /// Makes one attempt at what each target is owed, instead of [`Notifier::run`]. Returns the errors.
    pub async fn flush(&self) -> Vec<String> {
        let targets = self.targets();
        let attempts = targets.iter().map(async |target| {
            let Next::Send(message) = self.update(|state, now| state.next(target, now)) else { return None };
            self.attempt(target, &message).await.err().map(|why| format!("cannot notify {target}: {why}"))
        });
        join_all(attempts).await.into_iter().flatten().collect()
    }

    async fn attempt(&self, target: &Target, message: &Message) -> Result<(), String> {
        send(target, message).await.inspect_err(|error| {
            tracing::warn!(%target, %error, text = ?message.text(), "cannot send a notification");
            self.update(|state, _| state.refused(target, error));
        })?;
        tracing::info!(%target, "notification sent");
        self.update(|state, now| state.delivered(target, message, now));
        Ok(())
    }

    /// Serves one target. Changes stay in the state until the target has accepted them.
    async fn deliver(&self, target: &Target) {
        let mut changed = self.changed.subscribe();
        let mut backoff = RETRY_MIN;
        loop {
            match self.update(|state, now| state.next(target, now)) {
                Next::Idle => drop(changed.changed().await),
                Next::Wait(time) => drop(tokio::time::timeout(time, changed.changed()).await),
                Next::Send(message) => match self.attempt(target, &message).await {
                    Ok(()) => backoff = RETRY_MIN,
                    Err(_) => {
                        tokio::time::sleep(backoff).await;
                        backoff = RETRY_MAX.min(backoff * 2);
                    }
                },
            }
        }
    }

    /// Changes the state, and saves it if necessary. If that fails, it continues from memory.
    fn update<T>(&self, change: impl FnOnce(&mut State, u64) -> T) -> T {
        let mut state = self.state.lock().expect("lock poisoned");
        let result = change(&mut state, SystemClock.now_ms());
        if state.take_dirty() && (!state.targets.is_empty() || self.file.exists()) {
            let text = serde_json::to_string_pretty(&*state).expect("the state has only string keys");
            if let Err(exit) = files::write(&self.file, &text, true) {
                tracing::error!(error = %exit.message, "cannot save the state of notifications");
            }
            self.changed.send_replace(());
        }
        result
    }
}

/// Reads the state. Without it, open problems are reported again.
fn load(file: &Path) -> State {
    let loaded = std::fs::read(file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    loaded.unwrap_or_else(|error| {
        if error.kind() != std::io::ErrorKind::NotFound {
            tracing::warn!(%error, file = %file.display(), "cannot read the state of notifications");
        }
        State::default()
    })
}
