//! Decides when a cluster that was started on demand stops. With the shutdown, the bounds here add up to
//! less than a minute.

use super::host::Host;
use crate::context::on_demand::{self, Settings};
use crate::exit::Exit;
use futures_util::future::join;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How long the command that started the cluster may take to connect.
const FIRST_CLIENT_WAIT: Duration = Duration::from_secs(10);
const MAINTENANCE_MAX: Duration = Duration::from_secs(35);
const NOTIFICATIONS_MAX: Duration = Duration::from_secs(10);
/// A client renews its session every 20 seconds, so one that is silent for this long has gone.
const SESSION_SILENCE: Duration = Duration::from_secs(25);
const CALLS_POLL: Duration = Duration::from_millis(250);

/// Returns once no client is left, and this run's share of maintenance is done.
pub(super) async fn wait(host: &Host<'_>) -> Result<(), Exit> {
    let linger = Duration::from_secs(Settings::load(host.dir)?.linger_seconds.into());
    if on_demand::maintained_ms(host.dir).is_none() {
        on_demand::note_maintained(host.dir)?;
    }
    let mut clients = host.clients.subscribe();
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
            () = next_call(host), if !host.is_draining => {
                sleep(4 * CALLS_POLL).await;
                continue;
            }
            _ = join(timeout(MAINTENANCE_MAX, maintain(host)), sleep(linger)) => {}
        }
        let _ = timeout(NOTIFICATIONS_MAX, host.notify_once()).await;
        if clients.has_changed().is_ok_and(|has_changed| !has_changed) {
            return Ok(());
        }
    }
}

/// Resolves at a call of a client without the control socket: a library, or another machine.
async fn next_call(host: &Host<'_>) {
    let cohort = host.supervisor.cohort();
    let calls = cohort.client_calls();
    while cohort.client_calls() <= calls {
        sleep(CALLS_POLL).await;
    }
}

async fn maintain(host: &Host<'_>) {
    let cohort = host.supervisor.cohort();
    // Each start gives the session of a killed backup a new lease, and it blocks garbage collection.
    let end_sessions = async {
        host.ready().await;
        if cohort.has_sessions() && !host.is_draining {
            sleep(SESSION_SILENCE).await;
            match cohort.end_sessions().await {
                Ok(()) => drop(host.catch_up().await),
                Err(error) => tracing::warn!(%error, "cannot end the abandoned sessions"),
            }
        }
    };
    let (errors, ()) = join(host.catch_up(), end_sessions).await;
    errors.iter().for_each(|error| tracing::warn!(error, "maintenance is incomplete"));
    if host.is_draining {
        sleep(MAINTENANCE_MAX).await;
    }
}
