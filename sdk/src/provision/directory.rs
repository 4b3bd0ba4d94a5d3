//! The directory of a cluster on this machine, as `dev` and `up` keep it: its lock, its ports and
//! the files that scripts read.
#![expect(missing_docs, reason = "the names say it")]

use crate::error::Error;
use crate::files;
use crate::provision::setup::node_dir;
use farshore_client::api::ClusterStatus;
use farshore_client::wording::shell_quoted;
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use farshore_core::os;
use farshore_core::topology::{Name, NodeState};
use farshore_node::cohort::STOP_WAIT;
use serde::{Deserialize, Serialize};
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// The state of `farshore up`. It marks a directory that `dev` must not touch.
pub const UP_FILE: &str = "up.toml";

/// How often the nodes are polled.
pub const POLL: Duration = Duration::from_millis(100);

/// A node's name and addresses. `dev` keeps them in `nodes.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeFile {
    pub name: Name,
    pub region: String,
    pub addr: String,
    #[serde(default)]
    pub http: Option<String>,
}

/// Creates and locks the directory for `command`. Returns its absolute path and the locks.
pub async fn claim(dir: &Path, command: &str) -> Result<(PathBuf, [fs::File; 2]), Error> {
    let (dir, lock) = lock(dir, command).await?;
    let nodes = lock_for_nodes(&dir).await;
    let nodes = nodes.map_err(|e| Error::failure(format!("cannot open {}: {e}", dir.display())))?;
    Ok((dir, [lock, nodes]))
}

/// Takes a lock that the nodes inherit, and so waits for the nodes of a command that was killed.
/// They still answer during their last export, and would be taken for the new ones.
async fn lock_for_nodes(dir: &Path) -> std::io::Result<fs::File> {
    let file = fs::File::open(dir)?;
    os::pass_to_children(&file)?;
    let deadline = Instant::now() + STOP_WAIT;
    while matches!(file.try_lock(), Err(fs::TryLockError::WouldBlock)) && Instant::now() < deadline {
        tokio::time::sleep(POLL).await;
    }
    Ok(file)
}

/// Creates the directory, and locks it against a second `command`. Waits briefly for one that is shutting
/// down. Returns its absolute path and the lock.
pub(crate) async fn lock(dir: &Path, command: &str) -> Result<(PathBuf, fs::File), Error> {
    files::own_dir(dir)?;
    let dir = dir.canonicalize().map_err(|e| Error::failure(format!("{}: {e}", dir.display())))?;
    let path = dir.join("lock");
    let file = fs::File::options().create(true).truncate(false).write(true).open(&path);
    let file = file.map_err(|e| Error::failure(format!("cannot open {}: {e}", path.display())))?;
    let deadline = Instant::now() + Duration::from_secs(5);
    while file.try_lock().is_err() {
        if Instant::now() > deadline {
            let dir = dir.display();
            return Err(Error::failure(format!(
                "another farshore {command} is running on {dir}; stop it first"
            )));
        }
        tokio::time::sleep(POLL).await;
    }
    // Scripts wait for this file, so they must not find one from an earlier run.
    let _ = fs::remove_file(dir.join("cluster.json"));
    Ok((dir, file))
}

/// Ports for the nodes. They are below the ephemeral range, so an outgoing connection cannot take
/// the port of a stopped node.
const PORTS: std::ops::Range<u16> = 12_000..32_000;

/// Attempts before falling back to an ephemeral port.
const PORTS_TRIED: usize = 200;

/// Binds a free port on loopback.
pub fn free_port() -> Result<TcpListener, Error> {
    let random_port = || PORTS.start + u16::from_le_bytes(random(&OsEntropy)) % (PORTS.end - PORTS.start);
    let bind = |port| TcpListener::bind(("127.0.0.1", port)).ok().filter(|_| reserve_port(port));
    let free = (0..PORTS_TRIED).find_map(|_| bind(random_port()));
    free.map_or_else(|| TcpListener::bind("127.0.0.1:0").map_err(Error::failure), Ok)
}

/// Keeps other clusters on this machine from choosing a port while its node is stopped. The
/// reservation ends with this process. Returns false if it is taken.
pub fn reserve_port(port: u16) -> bool {
    os::reserve_name(&format!("farshore-port-{port}")).is_ok()
}

/// Writes `env`, which sets the profile and further `variables`.
pub fn write_env(dir: &Path, variables: &str) -> Result<(), Error> {
    let profile = shell_quoted(&dir.join("profile.toml"));
    files::update(&dir.join("env"), &format!("export FARSHORE_PROFILE={profile}\n{variables}"), true)
}

/// Writes `cluster.json`, which tells scripts that the cluster is ready. Each running node comes
/// with the id of its process, and each failed one with its error.
pub fn write_cluster_json<'a>(
    dir: &Path,
    nodes: impl Iterator<Item = (&'a NodeFile, Option<u32>, Option<String>)>,
    status: &ClusterStatus,
) -> Result<(), Error> {
    #[derive(Serialize)]
    struct Row<'a> {
        id: String,
        name: &'a str,
        region: &'a str,
        addr: &'a str,
        http: Option<&'a str>,
        pid: Option<u32>,
        data_dir: PathBuf,
        voter: bool,
        #[serde(skip_serializing_if = "Option::is_none")]
        error: Option<String>,
    }
    #[derive(Serialize)]
    struct File<'a> {
        nodes: Vec<Row<'a>>,
        profile: PathBuf,
    }
    let rows = nodes.map(|(node, pid, error)| {
        let known = status
            .nodes
            .iter()
            .rfind(|n| n.node.name == node.name && n.node.addr == node.addr && n.node.state == NodeState::Up);
        Row {
            id: known.map(|n| n.node.id.to_string()).unwrap_or_default(),
            name: node.name.as_str(),
            region: &node.region,
            addr: &node.addr,
            http: node.http.as_deref(),
            pid,
            error,
            data_dir: node_dir(dir, &node.name).join("data"),
            voter: known.is_some_and(|n| n.voter),
        }
    });
    let file = File { nodes: rows.collect(), profile: dir.join("profile.toml") };
    let text = serde_json::to_string_pretty(&file).map_err(Error::failure)?;
    files::write(&dir.join("cluster.json"), &text, false)
}
