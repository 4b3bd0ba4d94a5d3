//! Runs the node processes, and restarts those that exit.

use super::layout;
use super::state::State;
use crate::context::store::Store;
use crate::exit::Exit;
use crate::provision::directory::{self, NodeFile, POLL};
use crate::provision::local_node::RETIRED_FILE;
use crate::provision::process::{Child, stop_all};
use crate::provision::setup::node_dir;
use farshore_bucket::environment::Environment;
use farshore_client::api::ClusterStatus;
use farshore_core::topology::{Name, NodeState};
use farshore_node::disk::provider::Provider;
use farshore_node::recovery::OUTDATED_FILE;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// Bounds of the pause before a restart. It doubles while a node keeps failing.
const RESTART_MIN: Duration = Duration::from_secs(1);
const RESTART_MAX: Duration = Duration::from_secs(30);
/// A node that has run for this long has stopped failing.
const STABLE_AFTER: Duration = Duration::from_secs(120);

/// The node processes of a cluster. Must stay on the main thread, which they end with.
pub struct Supervisor {
    dir: PathBuf,
    nodes: RefCell<Vec<Supervised>>,
    /// The status that `cluster.json` was written from, once the cluster is ready.
    published: RefCell<Option<ClusterStatus>>,
}

struct Supervised {
    file: NodeFile,
    id: String,
    store: Option<Store>,
    child: Child,
    outdated_file: PathBuf,
    /// When it was last started, or is to be started next. `None` for a retired node.
    start: Option<Instant>,
    /// Consecutive failures.
    failures: u32,
}

/// Starts `farshore node COMMAND` with the credentials of its own store and of no other.
pub fn start_node(child: &mut Child, command: &[&str], store: Option<&Store>) -> Result<(), Exit> {
    let own = store.map(Store::environment).transpose()?.unwrap_or_default();
    let is_provider = |name: &String| {
        farshore_bucket::rclone::is_variable(name)
            || Provider::ALL.iter().any(|p| name.starts_with(p.variable_prefix()))
    };
    child.start_as(command, |process| {
        for name in Environment::of_process().0.into_keys().filter(is_provider) {
            process.env_remove(name);
        }
        process.env_remove("FARSHORE_PASSWORD").envs(own.0);
    })
}

impl Supervisor {
    /// Prepares the nodes of `state`. They start with [`Supervisor::run`].
    pub fn new(dir: &Path, state: &State) -> Result<Self, Exit> {
        let nodes = state.nodes().zip(layout::new_nodes(state)?).map(|((member, node), new)| Supervised {
            child: Child::new(node.name.as_str(), &node_dir(dir, &node.name)),
            outdated_file: layout::data_dir(dir, &node.name).join(OUTDATED_FILE),
            file: NodeFile {
                name: new.name,
                region: new.region.to_string(),
                addr: new.advertise,
                http: Some(new.http),
            },
            id: node.id.clone().unwrap_or_default(),
            store: member.map(|member| member.store.clone()),
            start: Some(Instant::now()),
            failures: 0,
        });
        Ok(Supervisor {
            dir: dir.into(),
            nodes: RefCell::new(nodes.collect()),
            published: RefCell::default(),
        })
    }

    /// Keeps the nodes running until one finds that the stores are ahead. Returns what it found.
    pub async fn run(&self) -> String {
        loop {
            let changed =
                self.nodes.borrow_mut().iter_mut().map(Supervised::poll).filter(|changed| *changed).count();
            if let Some(why) = self.nodes.borrow().iter().find_map(Supervised::outdated) {
                return why;
            }
            if changed > 0 {
                self.republish();
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Whether at least half of the nodes have failed.
    pub fn is_failing(&self) -> bool {
        let nodes = self.nodes.borrow();
        nodes.iter().filter(|node| node.failures > 0).count() * 2 >= nodes.len()
    }

    /// Whether every node is up, or has had its chance to start.
    pub fn is_settled(&self, status: &ClusterStatus) -> bool {
        let is_in = |node: &Supervised| {
            let known = status.nodes.iter().find(|known| known.node.id.to_string() == node.id);
            known.is_some_and(|known| {
                let is_up = known.heard && known.node.state.answers() && known.node.addr == node.file.addr;
                is_up || matches!(known.node.state, NodeState::Down | NodeState::Lost | NodeState::Retired)
            })
        };
        !status.stale && self.nodes.borrow().iter().all(|node| node.failures > 0 || is_in(node))
    }

    /// Writes `cluster.json`, now and whenever a process id changes.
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
        directory::write_cluster_json(&self.dir, nodes.iter().map(|node| (&node.file, &node.child)), status)
    }

    /// Ends a retired node for good.
    pub fn dismiss(&self, name: &Name) {
        self.nodes.borrow_mut().retain(|node| node.file.name != *name);
        self.republish();
    }

    /// Shuts all nodes down gracefully.
    pub async fn stop(self) {
        let _ = std::fs::remove_file(self.dir.join("cluster.json"));
        stop_all(self.nodes.into_inner().into_iter().map(|node| node.child).collect()).await;
    }
}

impl Supervised {
    fn outdated(&self) -> Option<String> {
        std::fs::read_to_string(&self.outdated_file).ok().filter(|why| !why.is_empty())
    }

    /// Notices an exit, or starts the node if that is due. Returns whether the process changed.
    fn poll(&mut self) -> bool {
        if let Some(how) = self.child.ended() {
            let said = self.child.last_log_line();
            let is_retired = how.success() && self.outdated_file.with_file_name(RETIRED_FILE).exists();
            if self.outdated().is_some() || is_retired {
                self.start = None;
            } else if how.code().is_some_and(|code| code != 0) {
                self.fail(said.trim_start_matches("farshore: "));
            } else {
                self.fail(&how.to_string());
            }
            return true;
        }
        if self.child.running() {
            self.child.trim_log();
            return false;
        }
        if self.start.is_none_or(|start| Instant::now() < start) {
            return false;
        }
        // The right directory may have been copied over the old one since.
        let _ = std::fs::remove_file(&self.outdated_file);
        if let Err(exit) = start_node(&mut self.child, &["run"], self.store.as_ref()) {
            self.fail(&exit.message);
        }
        true
    }

    /// Schedules a restart. A node that keeps failing is reported less and less often.
    fn fail(&mut self, why: &str) {
        let was_stable = self.start.is_some_and(|start| start.elapsed() >= STABLE_AFTER);
        self.failures = if was_stable { 1 } else { self.failures.saturating_add(1) };
        let pause = RESTART_MIN.saturating_mul(2u32.saturating_pow(self.failures - 1)).min(RESTART_MAX);
        self.start = Some(Instant::now() + pause);
        if self.failures.is_power_of_two() {
            eprintln!("node {} ended and will be restarted: {why}", self.file.name);
        }
    }
}
