//! Runs the nodes in this process, and restarts those that fail.

use super::layout;
use super::state::State;
use crate::context::store::Store;
use crate::exit::Exit;
use crate::provision::directory::{self, NodeFile};
use crate::provision::process::STOP_WAIT;
use crate::provision::service::{Ended, Hosting, serve};
use crate::provision::setup::node_dir;
use crate::resources::release_free_memory;
use farshore_bucket::environment::Environment;
use farshore_client::api::ClusterStatus;
use farshore_core::host::random;
use farshore_core::host::real::{LocalNet, OsEntropy};
use farshore_core::host::task::{self, Scope};
use farshore_core::id::NodeId;
use farshore_core::topology::{Name, NodeState};
use farshore_node::cohort::Cohort;
use farshore_node::disk::provider::Provider;
use farshore_node::recovery::OUTDATED_FILE;
use futures_util::FutureExt;
use futures_util::future::join_all;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

/// Bounds of the pause before a restart. It doubles while a node keeps failing.
const RESTART_MIN: Duration = Duration::from_secs(1);
const RESTART_MAX: Duration = Duration::from_secs(30);
/// A node that has run for this long has stopped failing.
const STABLE_AFTER: Duration = Duration::from_secs(120);

/// The nodes of a cluster.
pub struct Supervisor {
    shared: Arc<Shared>,
    nodes: RefCell<Vec<(Arc<Supervised>, JoinHandle<()>)>>,
    /// The status that `cluster.json` was written from, once the cluster is ready.
    published: RefCell<Option<ClusterStatus>>,
}

/// What the nodes have in common.
struct Shared {
    dir: PathBuf,
    net: Arc<LocalNet>,
    cohort: Arc<Cohort>,
    /// A node has started or ended.
    changed: Notify,
}

struct Supervised {
    shared: Arc<Shared>,
    file: NodeFile,
    id: String,
    store: Option<Store>,
    stop: watch::Sender<bool>,
    is_running: AtomicBool,
    /// Consecutive failures.
    failures: AtomicU32,
    last_error: watch::Sender<Option<String>>,
}

/// The variables of a node: the credentials of its own store, and of no other.
pub fn environment_of(store: Option<&Store>) -> Result<Environment, Exit> {
    let is_provider = |name: &String| {
        farshore_bucket::rclone::is_variable(name)
            || Provider::ALL.iter().any(|p| name.starts_with(p.variable_prefix()))
    };
    let mut env = Environment::of_process();
    env.0.retain(|name, _| !is_provider(name) && name != "FARSHORE_PASSWORD");
    env.0.extend(store.map(Store::environment).transpose()?.unwrap_or_default().0);
    Ok(env)
}

impl Supervisor {
    /// Starts the nodes of `state`.
    pub fn start(dir: &Path, state: &State) -> Result<Self, Exit> {
        crate::trace::write_logs_in(dir);
        let new_nodes = layout::new_nodes(state)?;
        let net = Arc::new(LocalNet::new(
            dir,
            new_nodes.iter().map(|new| (new.advertise.clone(), new.listen.clone())),
        ));
        let shared =
            Arc::new(Shared { dir: dir.into(), net, cohort: Arc::default(), changed: Notify::new() });
        let nodes = state.nodes().zip(new_nodes).map(|((member, node), new)| {
            let node = Arc::new(Supervised {
                shared: shared.clone(),
                file: NodeFile {
                    name: new.name,
                    region: new.region.to_string(),
                    addr: new.advertise,
                    http: Some(new.http),
                },
                id: node.id.clone().unwrap_or_default(),
                store: member.map(|member| member.store.clone()),
                stop: watch::Sender::new(false),
                is_running: AtomicBool::new(false),
                failures: AtomicU32::new(0),
                last_error: watch::Sender::default(),
            });
            // The right directory may have been copied over the old one since.
            let _ = std::fs::remove_file(node.outdated_file());
            (node.clone(), task::spawn(node.keep_running()))
        });
        Ok(Supervisor { nodes: RefCell::new(nodes.collect()), shared, published: RefCell::default() })
    }

    /// Watches the nodes until one finds that the stores are ahead. Returns what it found.
    pub async fn run(&self) -> String {
        let outdated = async {
            loop {
                self.shared.changed.notified().await;
                if let Some(why) = self.outdated() {
                    return why;
                }
                self.republish();
            }
        };
        tokio::select! {
            biased;
            why = outdated => why,
            () = self.shared.cohort.run(release_free_memory) => unreachable!("the cohort never ends"),
        }
    }

    /// What a node has found, if the stores are ahead.
    pub fn outdated(&self) -> Option<String> {
        self.nodes.borrow().iter().find_map(|(node, _)| node.outdated())
    }

    /// Whether at least half of the nodes have failed.
    pub fn is_failing(&self) -> bool {
        let nodes = self.nodes.borrow();
        nodes.iter().filter(|(node, _)| node.has_failed()).count() * 2 >= nodes.len()
    }

    pub fn cohort(&self) -> &Cohort {
        &self.shared.cohort
    }

    /// Whether a node is still in its first attempt to start.
    pub fn is_starting(&self) -> bool {
        self.nodes
            .borrow()
            .iter()
            .any(|(node, task)| !node.has_failed() && !node.has_started() && !task.is_finished())
    }

    /// The nodes that have failed, or hang in their start.
    pub fn failed_nodes(&self) -> Vec<NodeId> {
        self.nodes
            .borrow()
            .iter()
            .filter(|(node, _)| !node.has_started())
            .flat_map(|(node, _)| node.id.parse())
            .collect()
    }

    /// A sentence for each store whose nodes cannot start.
    pub fn failed_stores(&self) -> Vec<String> {
        let nodes = self.nodes.borrow();
        let failed = nodes.iter().filter_map(|(node, _)| {
            let (store, error) = (node.store.as_ref()?, node.error()?);
            Some((store.address(), store.absence().map_or(error, String::from)))
        });
        BTreeMap::from_iter(failed)
            .iter()
            .map(|(store, why)| format!("{store} does not work ({why})"))
            .collect()
    }

    /// Whether every node is up, or has had its chance to start. One that was down before this start
    /// is waited for only while `awaits_returning`.
    pub fn is_settled(&self, status: &ClusterStatus, awaits_returning: bool) -> bool {
        let is_in = |node: &Supervised| {
            let known = status.nodes.iter().find(|known| known.node.id.to_string() == node.id);
            known.is_some_and(|known| {
                // After a recovery, a witness counts as a store until the leader has corrected its record.
                let is_right =
                    known.node.addr == node.file.addr && known.node.is_witness() == node.store.is_none();
                let is_up = known.heard && known.node.state.answers() && is_right;
                let was_down = matches!(known.node.state, NodeState::Down | NodeState::Lost);
                is_up || was_down && !awaits_returning || known.node.state == NodeState::Retired
            })
        };
        !status.stale && self.nodes.borrow().iter().all(|(node, _)| node.has_failed() || is_in(node))
    }

    /// Resolves once the nodes have elected a leader, or have taken too long to be waited for.
    pub async fn started(&self) {
        self.shared.cohort.started().await;
    }

    /// Writes `cluster.json`, now and whenever a node starts or ends.
    pub fn publish(&self, status: ClusterStatus) -> Result<(), Exit> {
        self.write(&status)?;
        self.published.replace(Some(status));
        Ok(())
    }

    fn republish(&self) {
        if let Some(Err(exit)) = self.published.borrow().as_ref().map(|status| self.write(status)) {
            eprintln!("warning: {}", exit.message);
        }
    }

    fn write(&self, status: &ClusterStatus) -> Result<(), Exit> {
        let nodes = self.nodes.borrow();
        let rows = nodes.iter().map(|(node, _)| {
            (&node.file, node.is_running.load(Relaxed).then(std::process::id), node.error())
        });
        directory::write_cluster_json(&self.shared.dir, rows, status)
    }

    /// Ends a retired node for good.
    pub async fn dismiss(&self, name: &Name) {
        let retired = self.nodes.borrow_mut().extract_if(.., |(node, _)| node.file.name == *name).collect();
        stop_all(retired).await;
        self.republish();
    }

    /// Shuts all nodes down gracefully.
    pub async fn stop(self) {
        let _ = std::fs::remove_file(self.shared.dir.join("cluster.json"));
        stop_all(self.nodes.into_inner()).await;
    }
}

async fn stop_all(nodes: Vec<(Arc<Supervised>, JoinHandle<()>)>) {
    nodes.iter().for_each(|(node, _)| _ = node.stop.send_replace(true));
    join_all(nodes.into_iter().map(|(_, task)| task)).await;
}

impl Supervised {
    fn has_failed(&self) -> bool {
        self.failures.load(Relaxed) > 0
    }

    fn has_started(&self) -> bool {
        self.id.parse().is_ok_and(|id| self.shared.cohort.contains(id))
    }

    /// Why the node has failed, unless it has started since.
    fn error(&self) -> Option<String> {
        self.last_error.borrow().clone().filter(|_| !self.has_started())
    }

    fn outdated_file(&self) -> PathBuf {
        layout::data_dir(&self.shared.dir, &self.file.name).join(OUTDATED_FILE)
    }

    fn outdated(&self) -> Option<String> {
        std::fs::read_to_string(self.outdated_file()).ok().filter(|why| !why.is_empty())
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
            let ended = self.run_once().await;
            self.last_error.send_replace(ended.as_ref().err().map(|exit| exit.message.replace('\n', " ")));
            self.set_running(false);
            let Some(exit) = ended.err().filter(|_| self.outdated().is_none() && !*self.stop.borrow()) else {
                return;
            };
            if timeout(self.note_failure(began, &exit.message), self.stopping()).await.is_ok() {
                return;
            }
        }
    }

    fn set_running(&self, is_running: bool) {
        self.is_running.store(is_running, Relaxed);
        self.shared.changed.notify_one();
    }

    /// Runs the node in a task scope, which ends all its tasks as the exit of a process would.
    async fn run_once(self: &Arc<Self>) -> Result<Ended, Exit> {
        let (scope, node) = (Scope::named(self.file.name.as_str()), self.clone());
        let running = scope.spawn(u64::from_le_bytes(random(&OsEntropy)), async move {
            node.serve().await.inspect_err(|exit| tracing::error!("{}", exit.message))
        });
        let ended = tokio::select! {
            biased;
            ended = running => ended.unwrap_or_else(|panic| Err(Exit::failure(panic))),
            () = self.stopping().then(|()| tokio::time::sleep(STOP_WAIT)) => {
                tracing::warn!(node = %self.file.name, "the node did not stop in time, and is aborted");
                Ok(Ended::Stopped)
            }
        };
        scope.kill();
        ended
    }

    async fn serve(&self) -> Result<Ended, Exit> {
        let Shared { dir, net, cohort, .. } = &*self.shared;
        let (config, env) =
            (node_dir(dir, &self.file.name).join("node.toml"), environment_of(self.store.as_ref())?);
        let hosting = Hosting::Shared { net: net.clone(), cohort: cohort.clone() };
        serve(&config, &env, hosting, self.stopping().map(Ok).boxed()).await
    }

    /// Returns the pause before a restart. A node that keeps failing is reported less and less often.
    fn note_failure(&self, began: Instant, why: &str) -> Duration {
        let earlier = if began.elapsed() >= STABLE_AFTER { 0 } else { self.failures.load(Relaxed) };
        let failures = earlier.saturating_add(1);
        if failures.is_power_of_two() {
            match self.store.as_ref().and_then(|store| Some((store.address(), store.absence()?))) {
                Some((address, why)) if failures == 1 => eprintln!("cannot use the store {address}: {why}"),
                Some(_) => {}
                None => eprintln!(
                    "node {} ended and will be restarted: {}",
                    self.file.name,
                    why.replace('\n', " ")
                ),
            }
        }
        self.failures.store(failures, Relaxed);
        RESTART_MIN.saturating_mul(2u32.saturating_pow(earlier)).min(RESTART_MAX)
    }
}
