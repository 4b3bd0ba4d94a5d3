//! Runs the nodes of a cohort, restarts those that fail, and decides when the cluster is ready.

use super::Cohort;
use crate::raft::roster::{Role, Roster};
use crate::store::attachment::Attachment;
use async_trait::async_trait;
use farshore_core::host::task::{self, Scope};
use farshore_core::host::{Entropy, random};
use farshore_core::id::NodeId;
use farshore_core::topology::{Name, NodeRecord, NodeState};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

/// How long a node may take to stop.
pub const STOP_WAIT: Duration = Duration::from_secs(10);
/// Bounds of the pause before a restart. It doubles while a node keeps failing.
const RESTART_MIN: Duration = Duration::from_secs(1);
const RESTART_MAX: Duration = Duration::from_secs(30);
/// A node that has run for this long has stopped failing.
const STABLE_AFTER: Duration = Duration::from_secs(120);
/// How long half of the nodes must fail before a waiting command gives up. It allows for two restarts.
const STALL_WAIT: Duration = Duration::from_secs(6);
/// How long a start waits for a store that was down, so that the next backup can use it.
const RETURN_WAIT: Duration = Duration::from_secs(5);
/// How long a start waits if half of the stores are missing, and some may only be slow to connect.
const SILENT_WAIT: Duration = Duration::from_secs(20);
const VOTERS_USUAL: usize = 3;
const POLL: Duration = Duration::from_millis(100);

/// Starts one node from its files, which are real or simulated.
#[async_trait]
pub trait Launcher: Send + Sync + 'static {
    /// The node's id.
    fn id(&self) -> NodeId;
    /// The node's name, which its log lines carry.
    fn name(&self) -> &Name;
    /// How long its store may stay away before its shards are rebuilt, if that exceeds the grace period.
    fn expected_absence(&self) -> Option<Duration>;
    /// Whether the catalogue has the node's present address and role.
    fn is_described_by(&self, record: &NodeRecord) -> bool;
    /// Runs the node as a member of `cohort`, until `stop` resolves or it is retired.
    async fn run(&self, cohort: &Arc<Cohort>, stop: BoxFuture<'_, ()>) -> Result<(), String>;
    /// What the node has found, if the stores are ahead of its directory.
    fn outdated(&self) -> Option<String>;
    /// Is called less and less often while the node keeps failing.
    fn report_failure(&self, failures: u32, why: &str);
}

/// The nodes of a cluster in one process.
pub struct Supervisor<L> {
    shared: Arc<Shared>,
    nodes: Mutex<Vec<Running<L>>>,
    is_ready: watch::Sender<bool>,
}

type Running<L> = (Arc<Supervised<L>>, JoinHandle<()>);

/// What the nodes have in common.
struct Shared {
    cohort: Arc<Cohort>,
    entropy: Arc<dyn Entropy>,
    /// A node has started or ended.
    changed: Notify,
}

/// A node of a [`Supervisor`].
pub struct Supervised<L> {
    /// What starts it.
    pub launcher: L,
    shared: Arc<Shared>,
    stop: watch::Sender<bool>,
    is_running: AtomicBool,
    /// Consecutive failures.
    failures: AtomicU32,
    last_error: watch::Sender<Option<String>>,
}

impl<L: Launcher> Supervisor<L> {
    /// Starts the nodes. Poll [`Self::run`] from then on.
    pub fn start(launchers: Vec<L>, entropy: Arc<dyn Entropy>) -> Self {
        let expected_absences =
            launchers.iter().filter_map(|node| Some((node.id(), node.expected_absence()?))).collect();
        let roster = Roster::of(launchers.iter().map(Launcher::id));
        let cohort = Arc::new(Cohort { expected_absences, roster, ..Cohort::default() });
        let shared = Arc::new(Shared { cohort, entropy, changed: Notify::new() });
        let nodes = launchers.into_iter().map(|launcher| {
            let node = Arc::new(Supervised {
                launcher,
                shared: shared.clone(),
                stop: watch::Sender::new(false),
                is_running: AtomicBool::new(true),
                failures: AtomicU32::new(0),
                last_error: watch::Sender::default(),
            });
            (node.clone(), task::spawn(node.keep_running()))
        });
        Supervisor { nodes: Mutex::new(nodes.collect()), shared, is_ready: watch::Sender::new(false) }
    }

    /// Watches the nodes until one finds that the stores are ahead, and returns what it found. Calls
    /// `on_change` when a node has started, ended or been dismissed.
    pub async fn run(&self, on_change: impl Fn(), on_sleep: fn()) -> String {
        let outdated = async {
            loop {
                self.shared.changed.notified().await;
                if let Some(why) = self.outdated() {
                    return why;
                }
                on_change();
            }
        };
        tokio::select! {
            biased;
            why = outdated => why,
            () = self.cohort().run(on_sleep) => unreachable!("the cohort never ends"),
        }
    }

    /// The nodes that have started.
    pub fn cohort(&self) -> &Cohort {
        &self.shared.cohort
    }

    /// All nodes, whether they run or not.
    pub fn nodes(&self) -> Vec<Arc<Supervised<L>>> {
        self.nodes.lock().expect("lock poisoned").iter().map(|(node, _)| node.clone()).collect()
    }

    fn outdated(&self) -> Option<String> {
        self.nodes().iter().find_map(|node| node.launcher.outdated())
    }

    /// Whether at least half of the nodes have failed, or of the voters.
    pub fn is_failing(&self) -> bool {
        let is_half_failed = |nodes: &[Arc<Supervised<L>>], all: usize| {
            nodes.iter().filter(|node| node.has_failed()).count() * 2 >= all
        };
        let mut nodes = self.nodes();
        if is_half_failed(&nodes, nodes.len()) {
            return true;
        }
        let voters = BTreeSet::from_iter(
            self.cohort().members().nodes().flat_map(|node| node.consensus.status().voters),
        );
        nodes.retain(|node| voters.contains(&node.launcher.id()) && !node.has_started());
        // If no voter runs, no node knows them.
        let has_no_catalogue = voters.is_empty()
            && self.nodes().iter().filter(|node| node.error().is_some()).count() >= VOTERS_USUAL;
        has_no_catalogue || (!voters.is_empty() && is_half_failed(&nodes, voters.len()))
    }

    /// Resolves if too many nodes fail for the cluster to get ready.
    pub async fn stalled(&self) {
        loop {
            while !self.is_failing() {
                sleep(POLL).await;
            }
            sleep(STALL_WAIT).await;
            if self.nodes().iter().any(|node| node.error().is_some()) {
                return;
            }
        }
    }

    /// Waits until every node is up or has had its chance to start, however long a quorum takes. One
    /// that was down before this start is waited for only with `awaits_returning`.
    ///
    /// `ask` gets the confirmed status as a client would: each node's record, whether the leader hears
    /// it, and a value to return.
    pub async fn settle<T>(
        &self,
        awaits_returning: bool,
        ask: impl AsyncFn() -> Option<(Vec<(NodeRecord, bool)>, T)>,
    ) -> T {
        self.cohort().started().await;
        let mut began = Instant::now();
        let first = began;
        let mut has_resynced = false;
        loop {
            // Stores that attach late get the usual time to come up.
            while self.awaits_stores(first.elapsed()) {
                sleep(POLL).await;
                began = Instant::now();
            }
            if self.outdated().is_none() {
                self.cohort().record_absences();
            }
            if let Some((known, value)) = ask().await
                && self.nodes().iter().all(|node| {
                    node.is_settled(
                        &known,
                        (awaits_returning || began > first) && began.elapsed() < RETURN_WAIT,
                    )
                })
                && !self.awaits_stores(first.elapsed())
                && self.outdated().is_none()
            {
                if has_resynced || !self.cohort().is_blocked_by_resync() {
                    return value;
                }
                self.cohort().await_unblocked().await;
                has_resynced = true;
                began = Instant::now();
            }
            sleep((began.elapsed() / 2).clamp(POLL / 4, 2 * POLL)).await;
        }
    }

    /// Whether too few stores are attached to be of much use, and another may be soon. A remote store
    /// that is being listed is always waited for, because its requests fail if they make no progress.
    fn awaits_stores(&self, waited: Duration) -> bool {
        if self
            .cohort()
            .members()
            .nodes()
            .any(|node| node.store.is_in_bucket() && *node.store.attachment.borrow() == Attachment::Listing)
        {
            return true;
        }
        let all = Vec::from_iter(self.nodes().iter().map(|node| node.attachment()));
        let count = |state: Attachment| all.iter().flatten().filter(|now| **now == state).count();
        count(Attachment::Attached) * 2 <= all.len()
            && (count(Attachment::Listing) > 0 || (count(Attachment::Silent) > 0 && waited < SILENT_WAIT))
    }

    /// Gives the nodes whose store `is_back` a moment to take it into use.
    pub async fn await_returned(&self, is_back: impl Fn(&L) -> bool) {
        let began = Instant::now();
        let mut nodes = self.nodes();
        let lacks_store =
            |node: &Arc<Supervised<L>>| node.has_started() && !self.cohort().has_store(node.launcher.id());
        nodes.retain(|node| lacks_store(node) && is_back(&node.launcher));
        while nodes.iter().any(lacks_store) && began.elapsed() < RETURN_WAIT {
            sleep(POLL).await;
        }
    }

    /// Lets commands and maintenance begin.
    pub fn set_ready(&self) {
        self.is_ready.send_replace(true);
    }

    /// Resolves after [`Self::set_ready`].
    pub async fn ready(&self) {
        // This supervisor owns the sender.
        let _ = self.is_ready.subscribe().wait_for(|is_ready| *is_ready).await;
    }

    /// Does the due maintenance, and returns what has failed. Cancel-safe.
    pub async fn catch_up(&self, is_on_demand: bool) -> Vec<String> {
        self.ready().await;
        // A store that hangs must not hold up the work on the others for long.
        let began = Instant::now();
        while self.nodes().iter().any(|node| node.is_starting()) && began.elapsed() < STALL_WAIT {
            sleep(POLL).await;
        }
        if is_on_demand {
            let absent = self.nodes().into_iter().filter(|node| !node.has_started());
            self.cohort().count_downtime(&Vec::from_iter(absent.map(|node| node.launcher.id())));
        }
        self.cohort().catch_up().await.into_iter().collect()
    }

    /// Ends a retired node for good.
    pub async fn dismiss(&self, name: &Name) {
        self.stop_where(|launcher| launcher.name() == name).await;
    }

    /// Shuts all nodes down gracefully.
    pub async fn stop(&self) {
        self.cohort().members().release_log();
        self.stop_where(|_| true).await;
    }

    async fn stop_where(&self, is_meant: impl Fn(&L) -> bool) {
        let nodes = Vec::from_iter(
            self.nodes.lock().expect("lock poisoned").extract_if(.., |(node, _)| is_meant(&node.launcher)),
        );
        nodes.iter().for_each(|(node, _)| _ = node.stop.send_replace(true));
        self.shared.changed.notify_one();
        join_all(nodes.into_iter().map(|(_, task)| task)).await;
    }
}

impl<L: Launcher> Supervised<L> {
    /// Whether it runs or is starting.
    pub fn is_running(&self) -> bool {
        self.is_running.load(Relaxed)
    }

    /// Why it has failed, unless it has started since.
    pub fn error(&self) -> Option<String> {
        if self.has_started() { None } else { self.last_error.borrow().clone() }
    }

    fn has_failed(&self) -> bool {
        self.failures.load(Relaxed) > 0
    }

    fn has_started(&self) -> bool {
        self.shared.cohort.contains(self.launcher.id())
    }

    fn attachment(&self) -> Option<Attachment> {
        self.shared.cohort.attachment(self.launcher.id())
    }

    /// Whether it is still in its first attempt to start, or to attach its store.
    fn is_starting(&self) -> bool {
        let is_pending = matches!(self.attachment(), None | Some(Attachment::Silent | Attachment::Listing));
        self.is_running() && !self.has_failed() && is_pending
    }

    fn is_settled(&self, known: &[(NodeRecord, bool)], awaits_returning: bool) -> bool {
        let attachment = self.attachment();
        let is_absent = matches!(attachment, Some(Attachment::Absent(_)));
        let is_reported = self.shared.cohort.store_error(self.launcher.id()).is_some();
        let is_in = |(record, is_heard): &(NodeRecord, bool)| match record.state {
            NodeState::Retired => true,
            state if is_absent && is_reported => !matches!(state, NodeState::Up | NodeState::Suspect),
            NodeState::Down | NodeState::Lost => !awaits_returning,
            NodeState::Draining if attachment == Some(Attachment::Silent) && is_reported => true,
            state => *is_heard && state.answers() && self.launcher.is_described_by(record),
        };
        self.has_failed()
            || known.iter().find(|(record, _)| record.id == self.launcher.id()).is_some_and(is_in)
    }

    async fn stopping(&self) {
        // This node owns the sender.
        let _ = self.stop.subscribe().wait_for(|stop| *stop).await;
    }

    /// Runs the node until it is stopped, retired or outdated.
    async fn keep_running(self: Arc<Self>) {
        loop {
            let began = Instant::now();
            self.set_running(true);
            let ended = tokio::select! {
                biased;
                ended = self.run_through_restarts() => ended,
                never = self.announce_start(), if self.has_failed() => match never {},
            };
            let error = ended.err().map(|why| why.replace('\n', " "));
            self.last_error.send_replace(error.clone());
            self.set_running(false);
            if self.launcher.outdated().is_some() || *self.stop.borrow() {
                return;
            }
            let Some(why) = error else {
                return;
            };
            if timeout(self.note_failure(began, &why), self.stopping()).await.is_ok() {
                return;
            }
        }
    }

    /// Tells the owner when the last error no longer holds.
    async fn announce_start(&self) -> std::convert::Infallible {
        while !self.has_started() {
            sleep(POLL).await;
        }
        self.shared.changed.notify_one();
        std::future::pending().await
    }

    fn set_running(&self, is_running: bool) {
        self.is_running.store(is_running, Relaxed);
        self.shared
            .cohort
            .roster
            .set(self.launcher.id(), if is_running { Role::Starting } else { Role::Ended });
        self.shared.changed.notify_one();
    }

    /// The restart of a guest is no failure.
    async fn run_through_restarts(self: &Arc<Self>) -> Result<(), String> {
        loop {
            let node = self.clone();
            let restarts = async move {
                tokio::select! {
                    biased;
                    () = node.stopping() => false,
                    () = node.shared.cohort.must_restart(node.launcher.id()) => true,
                }
            };
            let restarts = restarts.boxed().shared();
            self.run_once(restarts.clone()).await?;
            if restarts.peek() != Some(&true) || *self.stop.borrow() {
                return Ok(());
            }
        }
    }

    /// Runs the node in a task scope, which ends all its tasks as the exit of a process would.
    async fn run_once(self: &Arc<Self>, stop: impl Future + Clone + Send + 'static) -> Result<(), String> {
        let stopping = stop.clone().map(drop).boxed();
        let scope = Scope::named(self.launcher.name().as_str());
        let node = self.clone();
        let running = scope.spawn(u64::from_le_bytes(random(&*self.shared.entropy)), async move {
            node.launcher.run(&node.shared.cohort, stopping).await.inspect_err(|why| tracing::error!("{why}"))
        });
        let ended = tokio::select! {
            biased;
            ended = running => ended.unwrap_or_else(|panic| Err(panic.to_string())),
            () = stop.then(|_| sleep(STOP_WAIT)) => {
                tracing::warn!(node = %self.launcher.name(), "the node did not stop in time, and is aborted");
                Ok(())
            }
        };
        scope.kill();
        ended
    }

    /// Returns the pause before a restart.
    fn note_failure(&self, began: Instant, why: &str) -> Duration {
        let earlier = if began.elapsed() >= STABLE_AFTER { 0 } else { self.failures.load(Relaxed) };
        let failures = earlier.saturating_add(1);
        if failures.is_power_of_two() {
            self.launcher.report_failure(failures, why);
        }
        self.failures.store(failures, Relaxed);
        RESTART_MIN.saturating_mul(2u32.saturating_pow(earlier)).min(RESTART_MAX)
    }
}
