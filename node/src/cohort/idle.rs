//! Decides when a cluster that was started on demand stops. With the shutdown, the bounds here add up to
//! less than a minute, unless a store has just begun to fail or the catalogue is being copied or exported.
//!
//! A full export of the catalogue is finished before the stop, because it would start over otherwise. A
//! backup that needs one, as after a recovery or a swap of disks, waits for it for up to half an hour.
//!
//! A clean stop makes the next start quick. If all replicas are in this process, they purge the part of
//! the Raft log that an export holds, whatever `keep_logs` says. Each then shortens its storage engine's
//! journal. The nodes also save the totals of their shards and the redundancy of the packs, so the next
//! start lists no store and scans nothing before it answers.

use super::Cohort;
use super::supervisor::{Launcher, Supervisor};
use async_trait::async_trait;
use farshore_core::limits::BUCKET_RETRY_MS;
use futures_util::future::{join, join_all};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// How long the command that started the cluster may take to connect.
const FIRST_CLIENT_WAIT: Duration = Duration::from_secs(10);
const MAINTENANCE_MAX: Duration = Duration::from_secs(35);
/// The retries of a request outlast the maintenance, and only their end shows that a store refuses it.
const UNDECIDED_MAX: Duration = Duration::from_millis(BUCKET_RETRY_MS);
/// A full export that is cut off starts over, so one that outlasts the maintenance would never end.
const FULL_EXPORT_MAX: Duration = Duration::from_secs(8 * 3_600);
const NOTIFICATIONS_MAX: Duration = Duration::from_secs(10);
/// A client renews its session every 20 seconds, so one that is silent for this long has gone.
const SESSION_SILENCE: Duration = Duration::from_secs(25);
const CALLS_POLL: Duration = Duration::from_millis(250);

/// The process that runs a cluster on demand.
#[async_trait(?Send)]
pub trait ShortRun {
    /// The number of commands that are connected.
    fn clients(&self) -> watch::Receiver<usize>;
    /// Whether a store is being removed.
    fn is_draining(&self) -> bool;
    /// Calls [`Supervisor::catch_up`], and records its success.
    async fn catch_up(&self) -> Vec<String>;
    /// Watches the cluster and sends notifications. Never returns.
    async fn notify(&self);
    /// Reports the cluster's present state, before it stops.
    async fn notify_once(&self);
}

/// Returns once no client has come for `linger`, and this run's share of maintenance is done.
pub async fn wait_until_idle(supervisor: &Supervisor<impl Launcher>, host: &dyn ShortRun, linger: Duration) {
    let mut clients = host.clients();
    let _ = timeout(FIRST_CLIENT_WAIT, clients.changed()).await;
    loop {
        tokio::select! {
            biased;
            _ = clients.wait_for(|clients| *clients == 0) => {}
            () = host.notify() => {}
        }
        tokio::select! {
            biased;
            _ = clients.changed() => continue,
            // A drain polls the cluster as a client.
            () = next_call(supervisor.cohort()), if !host.is_draining() => {
                sleep(4 * CALLS_POLL).await;
                continue;
            }
            _ = join(maintain_briefly(supervisor, host), sleep(linger)) => {}
        }
        let _ = timeout(NOTIFICATIONS_MAX, host.notify_once()).await;
        if clients.has_changed().is_ok_and(|has_changed| !has_changed) {
            return;
        }
    }
}

/// Resolves at a call of a client without the control socket: a library, or another machine.
async fn next_call(cohort: &Cohort) {
    let calls = cohort.client_calls();
    while cohort.client_calls() <= calls {
        sleep(CALLS_POLL).await;
    }
}

async fn maintain_briefly(supervisor: &Supervisor<impl Launcher>, host: &dyn ShortRun) {
    supervisor.cohort().await_resyncs().await;
    if timeout(MAINTENANCE_MAX, maintain(supervisor, host)).await.is_err() {
        let stores = Vec::from_iter(supervisor.cohort().members().nodes().map(|node| node.store.clone()));
        let _ = timeout(UNDECIDED_MAX, join_all(stores.iter().map(|store| store.await_undecided_requests())))
            .await;
    }
    // A guest may have had to take a vote meanwhile.
    supervisor.cohort().await_resyncs().await;
    if let Some(exports) = supervisor.cohort().leader().map(|leader| leader.node.exports.clone()) {
        let _ = timeout(FULL_EXPORT_MAX, exports.await_base()).await;
    }
}

async fn maintain(supervisor: &Supervisor<impl Launcher>, host: &dyn ShortRun) {
    let cohort = supervisor.cohort();
    // Each start gives the session of a killed backup a new lease, and it blocks garbage collection.
    let end_sessions = async {
        supervisor.ready().await;
        if cohort.has_sessions() && !host.is_draining() {
            sleep(SESSION_SILENCE).await;
            match cohort.end_sessions().await {
                Ok(()) => drop(host.catch_up().await),
                Err(error) => tracing::warn!(%error, "cannot end the abandoned sessions"),
            }
        }
    };
    let (errors, ()) = join(host.catch_up(), end_sessions).await;
    errors.iter().for_each(|error| tracing::warn!(error, "maintenance is incomplete"));
    if host.is_draining() {
        sleep(MAINTENANCE_MAX).await;
    }
}
