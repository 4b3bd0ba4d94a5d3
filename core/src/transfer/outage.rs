//! Tells a line that is down from a store that is, and lets a running command wait for the line.
//!
//! A backup or restore waits for the network while it reaches no remote node, unless a machine refuses
//! the connection. After two minutes without its client, as in a laptop's sleep, the cluster ends a
//! backup's session. The backup then resumes from its checkpoint, up to 30 times. One that reads a stream
//! cannot, so its session lasts ten minutes longer. After that it exits with 11.

use super::{Scheduler, Tracker};
use crate::limits::{BUCKET_BACKOFF_MS_MAX, LINE_OUTAGE_MS, RETRY_BUDGET_MS};
use async_trait::async_trait;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// A store that can be asked whether it is reachable.
#[async_trait]
pub trait Probe: Send + Sync {
    /// Sends one small request past the queue. A refusal is an answer too.
    async fn answers(&self) -> bool;
}

#[derive(Default)]
pub(super) struct Outage {
    is_enabled: bool,
    probes: Vec<Weak<dyn Probe>>,
    /// When a command's request last ended.
    command_at: Option<Instant>,
    /// When the present outage was noticed.
    since: Option<Instant>,
    /// Each waiting request holds a clone.
    waiters: Arc<()>,
}

impl Outage {
    pub(crate) fn note_command(&mut self) {
        self.command_at = Some(Instant::now());
    }

    pub(crate) fn end(&mut self) {
        self.since = None;
    }

    pub(crate) fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.waiters) > 1
    }

    /// A command also needs the nodes' own requests that follow its last one, such as the export.
    fn may_wait(&self, is_foreground: bool) -> bool {
        let is_recent = |at: Instant| at.elapsed() < Duration::from_millis(RETRY_BUDGET_MS);
        self.is_enabled && (is_foreground || self.is_awaited() || self.command_at.is_some_and(is_recent))
    }
}

impl Scheduler {
    /// Makes commands wait for the line. That suits a process whose clients have no other nodes to turn to.
    pub fn outlast_outages(&self) {
        self.state().outage.is_enabled = true;
    }

    /// Adds a store to those that show whether the line is up.
    pub fn add_probe(&self, probe: Weak<dyn Probe>) {
        let probes = &mut self.state().outage.probes;
        probes.retain(|probe| probe.strong_count() > 0);
        probes.push(probe);
    }

    /// Whether requests are waiting for the line.
    pub fn is_offline(&self) -> bool {
        let outage = &self.state().outage;
        outage.is_awaited() && outage.since.is_some()
    }

    /// After a request has found its store unreachable, waits until any store answers. Returns false if
    /// none does in time, or if this request is not to wait.
    pub async fn await_line(&self) -> bool {
        let tracker = Tracker::current();
        if !self.state().outage.may_wait(tracker.is_foreground()) {
            return false;
        }
        let _waiting = self.state().outage.waiters.clone();
        while !self.any_answers().await {
            if self.note_outage().elapsed() >= Duration::from_millis(LINE_OUTAGE_MS) {
                return false;
            }
            tracker.set_queued(true);
            sleep(Duration::from_millis(BUCKET_BACKOFF_MS_MAX)).await;
        }
        tracker.set_queued(false);
        self.state().outage.end();
        true
    }

    fn note_outage(&self) -> Instant {
        *self.state().outage.since.get_or_insert_with(|| {
            warn_of_outage();
            Instant::now()
        })
    }

    async fn any_answers(&self) -> bool {
        let probes: Vec<_> = self.state().outage.probes.iter().filter_map(Weak::upgrade).collect();
        let answers: FuturesUnordered<_> = probes.iter().map(|probe| probe.answers()).collect();
        answers.any(std::future::ready).await
    }
}

static ON_OUTAGE: OnceLock<Listener> = OnceLock::new();

type Listener = Box<dyn Fn(&str) + Send + Sync>;

/// Sets how this process tells its user that it waits for the line.
pub fn on_outage(listener: Listener) {
    ON_OUTAGE.get_or_init(|| listener);
}

/// Says why a command stands still.
pub fn warn_of_outage() {
    let text =
        format!("no remote store answers; waiting up to {} minutes for the network", LINE_OUTAGE_MS / 60_000);
    ON_OUTAGE.get().inspect(|listener| listener(&text));
}
