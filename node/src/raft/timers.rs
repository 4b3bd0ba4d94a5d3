//! Lets a `Cohort` stop and skip a replica's timers, and tells it of activity.

use super::Consensus;
use farshore_core::id::NodeId;
use futures_util::FutureExt;
use openraft::async_runtime::WatchReceiver;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;

impl Consensus {
    /// Stands for election now.
    pub(crate) fn campaign(&self) {
        // A trigger only queues a message, and fails only if the replica has stopped.
        self.inner.replica.trigger().elect(false).now_or_never();
    }

    /// Stops heartbeats and election timeouts. All nodes count as in contact meanwhile.
    pub(crate) fn sleep(&self) {
        if self.is_guest() {
            return;
        }
        self.inner.is_asleep.store(true, Ordering::Relaxed);
        self.inner.is_election_paused.store(true, Ordering::Relaxed);
        self.inner.replica.runtime_config().elect(false);
        self.inner.replica.runtime_config().tick(false);
    }

    /// Resumes a leader's heartbeats. The `running` nodes have slept too.
    pub(crate) fn wake(&self, running: impl Iterator<Item = NodeId>) {
        if !self.inner.is_asleep.load(Ordering::Relaxed) {
            return;
        }
        running.for_each(|node| self.note_contact(node));
        self.inner.is_asleep.store(false, Ordering::Relaxed);
        self.inner.replica.runtime_config().tick(true);
    }

    /// Resumes election timeouts, once the leader has had the time for a heartbeat.
    pub(crate) fn resume_elections(&self, awake: Duration) {
        if awake >= Duration::from_millis(self.inner.tuning.election_max_ms)
            && self.inner.is_election_paused.swap(false, Ordering::Relaxed)
        {
            self.inner.replica.runtime_config().elect(true);
        }
    }

    pub(crate) fn note_client_call(&self) {
        self.inner.client_calls.send_modify(|calls| *calls += 1);
    }

    /// The number of calls that clients have made to this node.
    pub(crate) fn client_calls(&self) -> watch::Receiver<u64> {
        self.inner.client_calls.subscribe()
    }

    /// Resolves once the log has an entry after `index`, or the replica is gone.
    pub(crate) fn logged_beyond(&self, index: u64) -> impl Future<Output = ()> + use<> {
        let mut metrics = self.inner.replica.metrics();
        async move { drop(metrics.wait_until(|now| now.last_log_index > Some(index)).await) }
    }

    /// Resolves once this replica has applied an entry after `index`. Cancel-safe.
    pub(crate) async fn applied_beyond(&self, index: u64) {
        let mut metrics = self.inner.replica.metrics();
        if metrics.wait_until(|now| now.last_applied.is_some_and(|id| id.index > index)).await.is_err() {
            std::future::pending().await
        }
    }
}
