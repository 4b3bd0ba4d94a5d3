//! The control socket of `farshore up`: one request, then replies, each a line of JSON. Only the
//! cluster's user and root can reach it.
#![expect(missing_docs, reason = "the names say it")]

use farshore_core::host::real::LocalNet;
use farshore_core::os::{self, LocalListener, LocalStream};
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const SOCKET: &str = "control";
const LINE_BYTES_MAX: u64 = 1 << 20;

#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Keeps the cluster running for as long as the connection is open. Answered once it is ready.
    Hold,
    /// Does all due maintenance, until the connection is closed.
    Maintain,
    /// Stops a cluster that was started on demand.
    Yield,
    /// Has a cluster that was started on demand stop without lingering. Refused if other commands keep it running.
    Release,
    /// Replaces the targets of notifications.
    Notify(Vec<String>),
}

#[derive(Serialize, Deserialize)]
pub enum Reply {
    Done,
    Refused(String),
    Progress(Maintenance),
    Maintained(Maintenance),
}

/// What maintenance has done.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Default, PartialEq)]
pub struct Maintenance {
    /// Number of shards that the scrub has read.
    pub shards_scrubbed: u64,
    /// Number of shards found missing or corrupt.
    pub shards_bad: u64,
    /// Number of shards rebuilt or moved.
    pub shards_rebuilt: u64,
    /// Number of packs that are still degraded.
    pub packs_degraded: u64,
    /// Bytes by which the shards in the stores have shrunk.
    pub bytes_freed: u64,
    /// What could not be done.
    pub errors: Vec<String>,
}

/// Replaces the socket of an earlier run. The caller has locked the directory.
pub fn listen(dir: &Path) -> io::Result<LocalListener> {
    os::listen_in(&dir.join(LocalNet::SOCKETS_DIR), SOCKET)
}

pub struct Connection(BufReader<LocalStream>);

impl Connection {
    pub fn new(stream: LocalStream) -> Self {
        Connection(BufReader::new(stream))
    }

    /// Sends a request to the cluster that runs in `dir`.
    pub async fn ask(dir: &Path, request: &Request) -> io::Result<Self> {
        let mut connection = Connection::new(os::connect_in(&dir.join(LocalNet::SOCKETS_DIR), SOCKET).await?);
        connection.send(request).await?;
        Ok(connection)
    }

    pub async fn send(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.0.write_all((serde_json::to_string(message)? + "\n").as_bytes()).await
    }

    /// The next message, or `None` if the other side has gone.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        let mut line = String::new();
        (&mut self.0).take(LINE_BYTES_MAX).read_line(&mut line).await.ok()?;
        serde_json::from_str(&line).ok()
    }

    /// Resolves when the other side has gone. Cancel-safe.
    pub async fn closed(&mut self) {
        while self.0.read_u8().await.is_ok() {}
    }
}
