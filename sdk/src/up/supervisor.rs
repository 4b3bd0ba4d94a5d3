//! Starts the nodes of a cluster's directory in this process, under the library's supervisor.

use super::state::State;
use super::{layout, lifecycle, read_prices};
use crate::error::Error;
use crate::process::warn;
use crate::provision::directory::{self, NodeFile};
use crate::provision::service::{Hosting, Services, serve};
use crate::provision::setup::{BOOTSTRAP, node_dir};
use crate::store::Store;
use async_trait::async_trait;
use farshore_bucket::environment::Environment;
use farshore_client::Client;
use farshore_client::api::ClusterStatus;
use farshore_core::host::real::{LocalNet, OsEntropy};
use farshore_core::id::NodeId;
use farshore_core::topology::{Name, NodeRecord};
use farshore_node::cohort::{self, Cohort, Launcher};
use farshore_node::disk::provider::Provider;
use farshore_node::recovery::OUTDATED_FILE;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// It allows for two restarts.
const FOUNDER_WAIT: Duration = Duration::from_secs(6);

/// The nodes of a cluster.
pub type Supervisor = cohort::Supervisor<LocalNode>;

/// A node in a cluster's directory.
pub struct LocalNode {
    dir: PathBuf,
    net: Arc<LocalNet>,
    file: NodeFile,
    id: NodeId,
    store: Option<Store>,
    services: Services,
    killed: Notify,
}

/// The variables of a node: the credentials of its own store, and of no other.
pub(crate) fn environment_of(store: Option<&Store>) -> Result<Environment, Error> {
    let is_provider = |name: &String| {
        farshore_bucket::rclone::is_variable(name)
            || Provider::ALL.iter().any(|p| name.starts_with(p.variable_prefix()))
    };
    let mut env = Environment::of_process();
    env.0.retain(|name, _| !is_provider(name) && name != "FARSHORE_PASSWORD");
    env.0.extend(store.map(Store::environment).transpose()?.unwrap_or_default().0);
    Ok(env)
}

/// Starts the nodes of `state`.
pub fn start(dir: &Path, state: &State, services: Services) -> Result<Supervisor, Error> {
    let new_nodes = layout::new_nodes(state)?;
    let mut nodes = Vec::new();
    let net =
        Arc::new(LocalNet::new(dir, new_nodes.iter().map(|new| (new.advertise.clone(), new.listen.clone()))));
    for ((member, node), new) in state.nodes().zip(new_nodes) {
        let node = LocalNode {
            dir: dir.into(),
            net: net.clone(),
            file: NodeFile {
                name: new.name,
                region: new.region.to_string(),
                addr: new.advertise,
                http: Some(new.http),
            },
            id: node.id.as_deref().unwrap_or_default().parse().map_err(Error::failure)?,
            store: member.map(|member| member.store.clone()),
            services,
            killed: Notify::new(),
        };
        // The right directory may have been copied over the old one since.
        let _ = std::fs::remove_file(node.outdated_file());
        nodes.push(node);
    }
    Ok(Supervisor::start(nodes, Arc::new(OsEntropy)))
}

/// Lets the nodes settle, and writes `env`.
pub async fn wait_until_ready(
    dir: &Path,
    state: &State,
    supervisor: &Supervisor,
    awaits_returning: bool,
) -> Result<(Client, ClusterStatus), Error> {
    let connect = async || Client::from_profile(dir.join("profile.toml")).await.ok();
    let (client, status) = lifecycle::settle(supervisor, awaits_returning, connect).await;
    if let Err(error) = read_prices::publish(state, &client).await {
        warn(&format!("cannot set the stores' read prices: {error}"));
    }
    directory::write_env(dir, "export FARSHORE_REPOSITORY=\"${FARSHORE_REPOSITORY:-main}\"\n")?;
    Ok((client, status))
}

/// Ends the nodes of a region without a shutdown, and returns how many it has.
pub(crate) async fn kill(supervisor: &Supervisor, region: &str) -> usize {
    let mut nodes = supervisor.nodes();
    nodes.retain(|node| node.launcher.file.region == region);
    nodes.iter().for_each(|node| node.launcher.killed.notify_one());
    while nodes.iter().any(|node| node.is_running()) {
        tokio::time::sleep(directory::POLL).await;
    }
    nodes.len()
}

/// Resolves with the cause if too many stores fail for the cluster to get ready.
pub async fn stalled(supervisor: &Supervisor) -> String {
    loop {
        tokio::select! {
            biased;
            () = supervisor.stalled() => {}
            () = founder_fails(supervisor) => {}
        }
        let failed = BTreeMap::from_iter(supervisor.nodes().iter().filter_map(|node| {
            let store = node.launcher.store.as_ref()?;
            let error = node.error()?;
            Some((store.address(), store.absence().map_or(error, String::from)))
        }));
        let failed =
            Vec::from_iter(failed.iter().map(|(store, why)| format!("{store} does not work ({why})")));
        if !failed.is_empty() {
            return format!("too few stores work: {}", failed.join("; "));
        }
    }
}

/// Resolves if the node that is to found the cluster keeps failing. The others would wait for it forever.
async fn founder_fails(supervisor: &Supervisor) {
    let founds = |node: &LocalNode| node_dir(&node.dir, &node.file.name).join(BOOTSTRAP).exists();
    let fails = || supervisor.nodes().iter().any(|node| node.error().is_some() && founds(&node.launcher));
    loop {
        let has_failed = fails();
        tokio::time::sleep(FOUNDER_WAIT).await;
        if has_failed && fails() {
            return;
        }
    }
}

/// The stores that the running nodes cannot use, by address, with the cause.
pub fn absent_stores(supervisor: &Supervisor) -> BTreeMap<String, String> {
    BTreeMap::from_iter(supervisor.nodes().iter().filter_map(|node| {
        let store = node.launcher.store.as_ref()?;
        let error = supervisor.cohort().store_error(node.launcher.id)?;
        Some((store.address(), error))
    }))
}

/// Whether each store works, by address.
pub fn working_stores(supervisor: &Supervisor) -> BTreeMap<String, bool> {
    let mut works = BTreeMap::new();
    for node in supervisor.nodes() {
        if let Some(store) = &node.launcher.store {
            *works.entry(store.address()).or_insert(true) &= supervisor.cohort().has_store(node.launcher.id);
        }
    }
    works
}

/// Resolves once a command can begin, with any disk that has been plugged in since the start.
pub async fn ready(supervisor: &Supervisor) {
    supervisor.ready().await;
    let is_mounted = |store: &Store| store.is_directory() && store.absence().is_none();
    supervisor.await_returned(|node| node.store.as_ref().is_some_and(is_mounted)).await;
}

/// Writes `cluster.json`.
pub fn publish(dir: &Path, supervisor: &Supervisor, status: &ClusterStatus) -> Result<(), Error> {
    let nodes = supervisor.nodes();
    let rows = nodes
        .iter()
        .map(|node| (&node.launcher.file, node.is_running().then(std::process::id), node.error()));
    directory::write_cluster_json(dir, rows, status)
}

impl LocalNode {
    fn outdated_file(&self) -> PathBuf {
        layout::data_dir(&self.dir, &self.file.name).join(OUTDATED_FILE)
    }
}

#[async_trait]
impl Launcher for LocalNode {
    fn id(&self) -> NodeId {
        self.id
    }

    fn name(&self) -> &Name {
        &self.file.name
    }

    /// After a recovery, a witness counts as a store until the leader has corrected its record.
    fn is_described_by(&self, record: &NodeRecord) -> bool {
        record.addr == self.file.addr && record.is_witness() == self.store.is_none()
    }

    async fn run(&self, cohort: &Arc<Cohort>, stop: BoxFuture<'_, ()>) -> Result<(), String> {
        let config = node_dir(&self.dir, &self.file.name).join("node.toml");
        let env = environment_of(self.store.as_ref()).map_err(|error| error.message)?;
        let hosting = Hosting::Shared {
            net: self.net.clone(),
            cohort: cohort.clone(),
            connections: self.store.as_ref().and_then(|store| store.connections),
        };
        tokio::select! {
            biased;
            // The supervisor then ends the node's tasks, as the exit of a process would.
            () = self.killed.notified() => Ok(()),
            ended = serve(&config, &env, hosting, self.services, stop.map(Ok).boxed()) => ended.map(drop).map_err(|error| error.message),
        }
    }

    fn expected_absence(&self) -> Option<Duration> {
        self.store.as_ref()?.away()
    }

    fn outdated(&self) -> Option<String> {
        std::fs::read_to_string(self.outdated_file()).ok().filter(|why| !why.is_empty())
    }

    fn report_failure(&self, failures: u32, why: &str) {
        match self.store.as_ref().and_then(|store| Some((store.address(), store.absence()?))) {
            Some((address, why)) if failures == 1 => warn(&format!("cannot use the store {address}: {why}")),
            Some(_) => {}
            None => warn(&format!("{} ended and will be restarted: {why}", self.file.name)),
        }
    }
}
