//! What a running cluster does for the commands on its machine, and its notifications.

use crate::args::Global;
use crate::exit::Exit;
use crate::monitor::notify::{Cluster, STATE_FILE, Target, report_cluster, watch_cluster};
use async_trait::async_trait;
use farshore_core::host::WallClock;
use farshore_core::host::real::SystemClock;
use farshore_node::cohort::catch_up::{resume_compactions, retry_stores};
use farshore_node::cohort::{self, ShortRun, wait_until_idle};
use farshore_sdk::control::{Connection, Maintenance, Reply, Request};
use farshore_sdk::provision::directory::POLL;
use farshore_sdk::up::state::State;
use farshore_sdk::up::supervisor::{Supervisor, ready, stalled, working_stores};
use farshore_sdk::{on_demand, presence};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

const PROGRESS_EVERY: Duration = Duration::from_millis(500);
/// Counting the degraded packs of a large repository may take a tenth of the time.
const PROGRESS_PAUSE_FACTOR: u32 = 10;
/// How long a release waits for other commands to end.
const RELEASE_WAIT: Duration = Duration::from_secs(30);
const PRESENCE_EVERY: Duration = Duration::from_secs(1_800);

pub(super) struct Host<'a> {
    dir: &'a Path,
    supervisor: &'a Supervisor,
    /// The number of commands that are connected.
    clients: watch::Sender<usize>,
    /// Whether a store was being removed at the start.
    is_draining: bool,
    is_on_demand: bool,
    global: Global,
    targets: watch::Sender<Vec<Target>>,
    displaced: Notify,
    released: Notify,
    /// The counters of maintenance when the latest command connected to an on-demand cluster.
    baseline: Cell<Option<cohort::Maintenance>>,
}

impl<'a> Host<'a> {
    pub(crate) fn new(
        dir: &'a Path,
        state: &State,
        targets: Vec<Target>,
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
            targets: watch::Sender::new(targets),
            displaced: Notify::new(),
            released: Notify::new(),
            baseline: Cell::new(None),
        }
    }

    /// Returns when a cluster that was started on demand is to stop.
    pub(crate) async fn idle(&self) -> Result<(), Exit> {
        let linger = Duration::from_secs(on_demand::Settings::load(self.dir)?.linger_seconds.into());
        if on_demand::maintained_ms(self.dir).is_none() {
            on_demand::note_maintained(self.dir)?;
        }
        tokio::select! {
            biased;
            () = self.released.notified() => wait_until_idle(self.supervisor, self, Duration::ZERO).await,
            () = wait_until_idle(self.supervisor, self, linger) => {}
        }
        Ok(())
    }

    /// Answers on the control socket. Returns if another `up` is to take this one's place.
    pub(crate) async fn answer(&self, listener: Option<UnixListener>) {
        let Some(listener) = listener else { return std::future::pending().await };
        let mut connections = FuturesUnordered::new();
        let mut recording = pin!(self.keep_recording_presence());
        loop {
            tokio::select! {
                biased;
                () = self.displaced.notified() => return,
                () = &mut recording => unreachable!("it never ends"),
                Some(()) = connections.next() => {}
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => connections.push(self.serve(Connection::new(stream))),
                    Err(_) => sleep(POLL).await,
                },
            }
            self.clients.send_replace(connections.len());
        }
    }

    fn record_presence(&self, has_caught_up: impl Fn(&str) -> bool) -> BTreeMap<String, bool> {
        let works = working_stores(self.supervisor);
        presence::record(self.dir, &works, SystemClock.now_ms(), has_caught_up);
        works
    }

    async fn keep_recording_presence(&self) {
        self.supervisor.ready().await;
        loop {
            self.record_presence(|_| false);
            sleep(PRESENCE_EVERY).await;
        }
    }

    /// A failed reply needs no handling: the command has gone.
    async fn serve(&self, mut connection: Connection) {
        let reply = match connection.receive().await {
            Some(Request::Hold) => {
                self.set_baseline();
                tokio::select! {
                    biased;
                    () = ready(self.supervisor) => Reply::Done,
                    why = stalled(self.supervisor) => Reply::Refused(why),
                    () = connection.closed() => return,
                }
            }
            Some(Request::Maintain) => return self.maintain(connection).await,
            Some(Request::Yield) if self.is_on_demand => return self.displaced.notify_one(),
            Some(Request::Yield) => Reply::Refused("it was not started on demand".into()),
            Some(Request::Release) => self.release().await,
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

    /// The first command has started the cluster. Its workers may write new packs before that command asks for
    /// maintenance, and delete the old ones after, so all their work counts for it.
    fn set_baseline(&self) {
        if self.is_on_demand {
            let is_first = self.baseline.get().is_none();
            let counters = if is_first { Default::default() } else { self.supervisor.cohort().maintenance() };
            self.baseline.set(Some(counters));
        }
    }

    async fn release(&self) -> Reply {
        let mut clients = self.clients.subscribe();
        if !self.is_on_demand
            || tokio::time::timeout(RELEASE_WAIT, clients.wait_for(|clients| *clients <= 1)).await.is_err()
        {
            return Reply::Refused("it is in use".into());
        }
        self.released.notify_one();
        Reply::Done
    }

    async fn maintain(&self, mut connection: Connection) {
        let before = self.baseline.get().unwrap_or_else(|| self.supervisor.cohort().maintenance());
        let so_far = |errors| {
            let now = self.supervisor.cohort().maintenance();
            Maintenance {
                shards_scrubbed: now.scrubbed.saturating_sub(before.scrubbed),
                shards_bad: now.found_bad.saturating_sub(before.found_bad),
                shards_rebuilt: now.rebuilt.saturating_sub(before.rebuilt),
                packs_degraded: now.degraded,
                bytes_freed: u64::try_from(before.growth_bytes - now.growth_bytes).unwrap_or(0),
                errors,
            }
        };
        if std::fs::remove_file(self.dir.join(super::RETRY_FILE)).is_ok() {
            retry_stores(self.supervisor.cohort());
        }
        resume_compactions(self.supervisor.cohort());
        let mut work = pin!(self.catch_up());
        loop {
            let began = Instant::now();
            let progress = so_far(Vec::new());
            let pause = PROGRESS_EVERY.max(began.elapsed() * PROGRESS_PAUSE_FACTOR);
            if connection.send(&Reply::Progress(progress)).await.is_err() {
                return;
            }
            if let Ok(errors) = tokio::time::timeout(pause, &mut work).await {
                return drop(connection.send(&Reply::Maintained(so_far(errors))).await);
            }
        }
    }

    fn set_targets(&self, texts: &[String]) -> Result<(), Exit> {
        let targets = Target::from_saved(texts)?;
        State::change(self.dir, |state| state.notify = texts.to_vec())?;
        self.targets.send_replace(targets);
        Ok(())
    }
}

#[async_trait(?Send)]
impl ShortRun for Host<'_> {
    fn clients(&self) -> watch::Receiver<usize> {
        self.clients.subscribe()
    }

    fn is_draining(&self) -> bool {
        self.is_draining
    }

    async fn catch_up(&self) -> Vec<String> {
        self.supervisor.ready().await;
        let worked = self.record_presence(|_| false);
        let mut errors = self.supervisor.catch_up(self.is_on_demand).await;
        if errors.is_empty() && self.is_on_demand {
            self.record_presence(|address| worked.get(address) == Some(&true));
            errors.extend(on_demand::note_maintained(self.dir).err().map(|exit| exit.message));
        }
        let is_recovering = || {
            State::load(self.dir).is_ok_and(|state| state.is_some_and(|state| state.needed_domains.is_some()))
        };
        if errors.is_empty() && self.supervisor.cohort().maintenance().degraded == 0 && is_recovering() {
            errors.extend(
                State::change(self.dir, |state| state.needed_domains = None).err().map(|exit| exit.message),
            );
        }
        errors
    }

    async fn notify(&self) {
        let mut changes = self.targets.subscribe();
        loop {
            let cluster = Cluster::of_profile(self.global.clone());
            let targets = changes.borrow_and_update().clone();
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = watch_cluster(cluster, targets, self.dir.join(STATE_FILE)) => {}
            }
        }
    }

    async fn notify_once(&self) {
        let targets = self.targets.borrow().clone();
        report_cluster(Cluster::of_profile(self.global.clone()), targets, self.dir.join(STATE_FILE)).await;
    }
}
