//! The life of a cluster in one process, from started nodes to stopped ones. `up`, `Embedded` and the
//! simulator's scripted tests all run this.

use crate::error::{Error, Result};
use crate::provision::directory::POLL;
use farshore_client::Client;
use farshore_client::api::ClusterStatus;
use farshore_core::level::LEVEL_FLOOR;
use farshore_node::cohort::{Launcher, Supervisor};
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use std::time::Duration;
use tokio::time::Instant;

const LEVEL_WAIT: Duration = Duration::from_secs(30);

/// Why a cluster has stopped.
pub enum Ended {
    /// As its owner wished.
    Stopped,
    /// It cannot go on from its directory, for this reason.
    NeedsRecovery(String),
}

/// What the owner of a cluster may add to its life.
pub struct Lifecycle<'a, L> {
    supervisor: &'a Supervisor<L>,
    /// Ends the wait for the cluster to get ready. By default it does so when too many stores fail.
    pub give_up: LocalBoxFuture<'a, Result<Ended>>,
    /// A node has started, ended or been dismissed.
    pub on_change: &'a dyn Fn(),
    /// The nodes are idle.
    pub on_sleep: fn(),
    /// The nodes are about to stop.
    pub on_stop: &'a dyn Fn(),
}

impl<'a, L: Launcher> Lifecycle<'a, L> {
    /// Takes over nodes that were just started.
    pub fn new(supervisor: &'a Supervisor<L>) -> Self {
        let give_up =
            supervisor.stalled().map(|()| Err(Error::unavailable("too few stores work"))).boxed_local();
        Lifecycle { supervisor, give_up, on_change: &|| (), on_sleep: || (), on_stop: &|| () }
    }

    /// Admits commands once the cluster is `ready`, and runs it until `serve` or `stop` ends. Whatever the
    /// result, the nodes have stopped by then.
    pub async fn run<T>(
        self,
        ready: impl Future<Output = Result<T>>,
        serve: impl AsyncFnOnce(T) -> Result<()>,
        stop: impl Future<Output = Result<()>>,
    ) -> Result<Ended> {
        let serving = async {
            let ready = tokio::select! {
                biased;
                ready = ready => ready?,
                ended = self.give_up => return ended,
            };
            self.supervisor.set_ready();
            serve(ready).await.map(|()| Ended::Stopped)
        };
        let ended = tokio::select! {
            biased;
            why = self.supervisor.run(self.on_change, self.on_sleep) => {
                Ok(Ended::NeedsRecovery(format!("this directory is older than its stores: {why}")))
            }
            stopped = stop => stopped.map(|()| Ended::Stopped),
            ended = serving => ended,
        };
        (self.on_stop)();
        self.supervisor.stop().await;
        ended
    }
}

/// Waits for a quorum, however long the stores are away, and with `awaits_returning` briefly for those that
/// were down. Then waits until a new or an old cluster has reached the feature level at which it takes changes.
pub async fn settle<L: Launcher>(
    supervisor: &Supervisor<L>,
    awaits_returning: bool,
    connect: impl AsyncFn() -> Option<Client>,
) -> (Client, ClusterStatus) {
    let ask = async || {
        let client = connect().await?;
        let status = client.status().await.ok().filter(|status| !status.stale)?;
        Some((status.nodes.iter().map(|known| (known.node.clone(), known.heard)).collect(), (client, status)))
    };
    let (client, mut status) = supervisor.settle(awaits_returning, ask).await;
    // A cluster that stays below it can still restore.
    let deadline = Instant::now() + LEVEL_WAIT;
    while status.feature_level < LEVEL_FLOOR && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
        status.feature_level = client.status().await.map_or(0, |now| now.feature_level);
    }
    (client, status)
}
