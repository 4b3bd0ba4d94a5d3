//! A real cluster on this machine: child processes, mTLS, loopback and real files.

use super::process::{Child, stop_all};
use crate::exit::Exit;
use farshore_client::api::ClusterStatus;
use farshore_client::{Client, Error};
use farshore_core::host::real;
use farshore_core::topology::{Name, NodeState};
use farshore_proto::profile::Profile;
use farshore_sdk::files::{self, read};
use farshore_sdk::provision::directory::{self, NodeFile, POLL, free_port};
use farshore_sdk::provision::setup::{self, Layout, NewNode, node_dir};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use tokio::time::Instant;

/// The size and timing of a new development cluster.
pub(crate) struct Shape {
    /// Number of regions.
    pub regions: u8,
    /// Number of nodes in each region.
    pub nodes_per_region: u8,
    /// The grace period before an unreachable node's shards are rebuilt, such as `5m`.
    pub grace: String,
}

/// A running development cluster.
pub(crate) struct DevCluster {
    /// The cluster's directory.
    pub dir: PathBuf,
    /// One process for each node, in a fixed order.
    pub children: Vec<Child>,
    /// The nodes, in the same order.
    pub nodes: Vec<NodeFile>,
    _lock: [fs::File; 2],
}

/// Startup timeout, generous enough for a slow machine.
const READY: Duration = Duration::from_secs(60);

impl DevCluster {
    /// Starts a new cluster in `dir`, or resumes the one that is there.
    pub(crate) async fn start(dir: &Path, shape: &Shape) -> Result<Self, Exit> {
        if dir.join(directory::UP_FILE).exists() {
            return Err(Exit::failure(format!("{} belongs to `farshore up`; choose another", dir.display())));
        }
        let (dir, lock) = directory::claim(dir, "dev").await?;
        let known = dir.join("nodes.json");
        if !known.exists() {
            create(&dir, shape)?;
        }
        let nodes: Vec<NodeFile> = serde_json::from_str(&read(&known)?)
            .map_err(|e| Exit::failure(format!("{}: {e}", known.display())))?;
        for addr in nodes.iter().flat_map(|node| std::iter::once(&node.addr).chain(&node.http)) {
            // The ports of a new cluster are reserved already.
            _ = addr.parse().map(|addr: SocketAddr| directory::reserve_port(addr.port()));
        }
        let children = nodes.iter().map(|n| Child::new(n.name.as_str(), &node_dir(&dir, &n.name))).collect();
        let mut cluster = DevCluster { dir, children, nodes, _lock: lock };
        for child in &mut cluster.children {
            child.start()?;
        }
        Ok(cluster)
    }

    /// Path of the operator's profile.
    pub(crate) fn profile_path(&self) -> PathBuf {
        self.dir.join("profile.toml")
    }

    /// Connects as the operator. If that fails because a node did not start, returns the node's
    /// error.
    pub(crate) async fn client(&mut self) -> Result<Client, Exit> {
        let path = self.profile_path();
        let profile = Profile::parse(&read(&path)?);
        let profile = profile.map_err(|e| Exit::failure(format!("{}: {e}", path.display())))?;
        let deadline = Instant::now() + READY;
        loop {
            let error = match Client::connect(real::client_host(), profile.clone()).await {
                Ok(client) => return Ok(client),
                Err(error) => error,
            };
            self.failed_start().map_or(Ok(()), Err)?;
            // On a busy machine, the cluster takes longer to form than a client waits for its first answer.
            if !matches!(error, Error::NoQuorum { .. } | Error::Unreachable { .. })
                || Instant::now() > deadline
            {
                return Err(Exit::failure(error));
            }
        }
    }

    fn failed_start(&mut self) -> Option<Exit> {
        // A retired node exits successfully at every start.
        let (name, how) = std::iter::from_fn(|| self.ended()).find(|(_, how)| !how.success())?;
        let words = self.children.iter().find(|c| c.name == name).map(Child::last_log_line);
        Some(Exit::failure(format!("node {name} ended ({how}): {}", words.unwrap_or_default())))
    }

    /// Waits until every running node is known and up, and writes `cluster.json` and `env`.
    pub(crate) async fn ready(&mut self, client: &Client) -> Result<ClusterStatus, Exit> {
        let deadline = Instant::now() + READY;
        loop {
            if let Some(ended) = self.failed_start() {
                return Err(ended);
            }
            let running = self.children.iter().filter(|c| c.running()).count();
            match client.status().await {
                Ok(status) if up(&status) >= running && !status.stale => {
                    self.write_files(&status)?;
                    return Ok(status);
                }
                answer if Instant::now() > deadline => {
                    let seen = answer
                        .map_or_else(|e| e.to_string(), |s| format!("{} of {running} nodes up", up(&s)));
                    return Err(Exit::failure(format!("the cluster is not ready: {seen}; see nodes/*/log")));
                }
                _ => tokio::time::sleep(POLL).await,
            }
        }
    }

    /// Returns the name and exit status of a node that has exited and was not reported yet.
    pub(crate) fn ended(&mut self) -> Option<(String, ExitStatus)> {
        self.children.iter_mut().find_map(|c| c.ended().map(|how| (c.name.clone(), how)))
    }

    /// Indexes of the nodes of a region.
    pub(crate) fn of_region(&self, region: &str) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&i| self.nodes[i].region == region).collect()
    }

    /// The distinct regions, in order.
    pub(crate) fn regions(&self) -> Vec<String> {
        let mut regions: Vec<String> = self.nodes.iter().map(|n| n.region.clone()).collect();
        regions.dedup();
        regions
    }

    /// Wipes a stopped node's disk. Its Raft log and vote are gone, so it also gets a new identity.
    pub(crate) fn replace_disk(&mut self, at: usize) -> Result<(), Exit> {
        let data = node_dir(&self.dir, &self.nodes[at].name).join("data");
        fs_err::remove_dir_all(&data).map_err(Exit::failure)?;
        setup::renew_identity(&self.dir, &self.nodes[at].name)?;
        Ok(())
    }

    /// Shuts all nodes down gracefully.
    pub(crate) async fn stop(self) {
        stop_all(self.children).await;
    }

    fn write_files(&self, status: &ClusterStatus) -> Result<(), Exit> {
        let variables = "export FARSHORE_REPOSITORY=dev\nexport FARSHORE_PASSWORD=dev\n";
        directory::write_env(&self.dir, variables)?;
        directory::write_cluster_json(
            &self.dir,
            self.nodes.iter().zip(&self.children).map(|(node, child)| (node, child.pid(), None)),
            status,
        )
    }
}

fn up(status: &ClusterStatus) -> usize {
    status.nodes.iter().filter(|n| n.node.state == NodeState::Up).count()
}

const REGIONS: [&str; 9] = [
    "cloud-a/north",
    "cloud-b/south",
    "cloud-c/west",
    "cloud-d/east",
    "cloud-e/centre",
    "cloud-f/coast",
    "cloud-g/island",
    "cloud-h/valley",
    "cloud-i/delta",
];

fn create(dir: &Path, shape: &Shape) -> Result<(), Exit> {
    let mut nodes = Vec::new();
    // Keep the listeners open until all ports are chosen, to avoid duplicates.
    let mut ports = Vec::new();
    for region in REGIONS.iter().take(usize::from(shape.regions)) {
        for number in 1..=shape.nodes_per_region {
            let listener = free_port()?;
            let addr = listener.local_addr().map_err(Exit::failure)?.to_string();
            let web = free_port()?;
            let letter = region.split(['-', '/']).nth(1).unwrap_or("x");
            nodes.push(NewNode {
                name: format!("{letter}{number}").parse().map_err(Exit::failure)?,
                region: region.parse().map_err(Exit::failure)?,
                listen: addr.clone(),
                advertise: addr,
                http: web.local_addr().map_err(Exit::failure)?.to_string(),
                storage: setup::Storage::default(),
            });
            ports.extend([listener, web]);
        }
    }
    let config_dir = |name: &Name| node_dir(dir, name);
    let data_dir = |name: &Name| node_dir(dir, name).join("data");
    let extra = format!("[timing]\ngrace = \"{}\"\n", shape.grace);
    let layout = Layout { config_dir: &config_dir, data_dir: &data_dir, extra: &extra };
    setup::write_cluster(dir, &nodes, &layout)?;
    let files: Vec<NodeFile> = nodes
        .into_iter()
        .map(|n| NodeFile {
            name: n.name,
            region: n.region.to_string(),
            addr: n.advertise,
            http: Some(n.http),
        })
        .collect();
    let text = serde_json::to_string_pretty(&files).map_err(Exit::failure)?;
    files::write(&dir.join("nodes.json"), &text, false)
}
