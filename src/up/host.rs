//! What a running cluster does for the commands on its machine, and its notifications.

use super::state::State;
use super::supervisor::Supervisor;
use crate::args::Global;
use crate::context::control::{Connection, Maintenance, Reply, Request};
use crate::context::on_demand;
use crate::exit::Exit;
use crate::notify::{Cluster, Target, report_cluster, watch_cluster};
use crate::provision::directory::POLL;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

/// How long half of the nodes must fail before a waiting command gives up. It allows for two restarts.
const STALL_WAIT: Duration = Duration::from_secs(6);
const PROGRESS_EVERY: Duration = Duration::from_millis(500);
const NOTIFY_FILE: &str = "notify.json";

pub(super) struct Host<'a> {
    pub dir: &'a Path,
    pub supervisor: &'a Supervisor,
    /// The number of commands that are connected.
    pub clients: watch::Sender<usize>,
    /// Whether a store was being removed at the start.
    pub is_draining: bool,
    is_on_demand: bool,
    global: Global,
    is_ready: watch::Sender<bool>,
    targets: watch::Sender<Vec<Target>>,
    displaced: Notify,
}

impl<'a> Host<'a> {
    pub fn new(
        dir: &'a Path,
        state: &State,
        supervisor: &'a Supervisor,
        is_on_demand: bool,
        global: &Global,
    ) -> Self {
        Host {
            dir,
            supervisor,
            clients: watch::Sender::new(0),
            is_draining: state.stores.iter().any(|member| member.leaving),
            is_on_demand,
            global: Global { profile: Some(dir.join("profile.toml")), is_passive: true, ..global.clone() },
            is_ready: watch::Sender::new(false),
            targets: watch::Sender::new(state.notify.clone()),
            displaced: Notify::new(),
        }
    }

    pub fn set_ready(&self) {
        self.is_ready.send_replace(true);
    }

    pub async fn ready(&self) {
        // This host owns the sender.
        let _ = self.is_ready.subscribe().wait_for(|is_ready| *is_ready).await;
    }

    /// Resolves with the cause if too many stores fail for the cluster to get ready.
    pub async fn stalled(&self) -> String {
        loop {
            while !self.supervisor.is_failing() {
                sleep(POLL).await;
            }
            sleep(STALL_WAIT).await;
            if let failed @ [_, ..] = &self.supervisor.failed_stores()[..] {
                return format!("too few stores work: {}", failed.join("; "));
            }
        }
    }

    /// Answers on the control socket. Returns if another `up` is to take this one's place.
    pub async fn answer(&self, listener: Option<UnixListener>) {
        let Some(listener) = listener else { return std::future::pending().await };
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = self.displaced.notified() => return,
                Some(()) = connections.next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => connections.push(self.serve(Connection::new(stream))),
                    Err(_) => sleep(POLL).await,
                },
            }
            self.clients.send_replace(connections.len());
        }
    }

    /// A failed reply needs no handling: the command has gone.
    async fn serve(&self, mut connection: Connection) {
        let reply = match connection.receive().await {
            Some(Request::Hold) => tokio::select! {
                biased;
                () = self.ready() => Reply::Done,
                why = self.stalled() => Reply::Refused(why),
                () = connection.closed() => return,
            },
            Some(Request::Maintain) => return self.maintain(connection).await,
            Some(Request::Yield) if self.is_on_demand => return self.displaced.notify_one(),
            Some(Request::Yield) => Reply::Refused("it was not started on demand".into()),
            // The caller then displaces this process, as for any other change.
            Some(Request::Notify(_)) if self.is_on_demand => return,
            Some(Request::Notify(targets)) => {
                self.set_targets(&targets).map_or_else(|exit| Reply::Refused(exit.message), |()| Reply::Done)
            }
            None => return,
        };
        let _ = connection.send(&reply).await;
        connection.closed().await;
    }

    async fn maintain(&self, mut connection: Connection) {
        let before = self.supervisor.cohort().maintenance();
        let so_far = |errors| {
            let now = self.supervisor.cohort().maintenance();
            Maintenance {
                shards_scrubbed: now.scrubbed.saturating_sub(before.scrubbed),
                shards_bad: now.found_bad.saturating_sub(before.found_bad),
                shards_rebuilt: now.rebuilt.saturating_sub(before.rebuilt),
                packs_degraded: now.degraded,
                bytes_freed: before.stored_bytes.saturating_sub(now.stored_bytes),
                errors,
            }
        };
        let mut work = pin!(self.catch_up());
        while connection.send(&Reply::Progress(so_far(Vec::new()))).await.is_ok() {
            if let Ok(errors) = tokio::time::timeout(PROGRESS_EVERY, &mut work).await {
                return drop(connection.send(&Reply::Maintained(so_far(errors))).await);
            }
        }
    }

    /// Does the due maintenance, and returns what has failed. Cancel-safe.
    pub async fn catch_up(&self) -> Vec<String> {
        self.ready().await;
        let (supervisor, cohort) = (self.supervisor, self.supervisor.cohort());
        // A store that hangs must not hold up the work on the others for long.
        let began = tokio::time::Instant::now();
        while supervisor.is_starting() && began.elapsed() < STALL_WAIT {
            sleep(POLL).await;
        }
        if self.is_on_demand {
            cohort.count_downtime(&supervisor.failed_nodes());
        }
        let mut errors = Vec::from_iter(cohort.catch_up().await);
        if errors.is_empty() && self.is_on_demand {
            errors.extend(on_demand::note_maintained(self.dir).err().map(|exit| exit.message));
        }
        errors
    }

    fn set_targets(&self, texts: &[String]) -> Result<(), Exit> {
        let targets =
            texts.iter().map(|text| text.parse().map_err(Exit::failure)).collect::<Result<_, _>>()?;
        self.targets.send_replace(State::change(self.dir, |state| state.notify = targets)?.notify);
        Ok(())
    }

    /// Watches the cluster and sends notifications. Never returns.
    pub async fn notify(&self) {
        let mut changes = self.targets.subscribe();
        loop {
            let (cluster, targets) =
                (Cluster::of_profile(self.global.clone()), changes.borrow_and_update().clone());
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = watch_cluster(cluster, targets, self.dir.join(NOTIFY_FILE)) => {}
            }
        }
    }

    /// Reports the cluster's present state, before it stops.
    pub async fn notify_once(&self) {
        let targets = self.targets.borrow().clone();
        report_cluster(Cluster::of_profile(self.global.clone()), targets, self.dir.join(NOTIFY_FILE)).await;
    }
}
