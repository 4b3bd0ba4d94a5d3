//! Carries a shard's payload between a node and a client on the same machine, without TLS and TCP.
//!
//! The client connects to the node's Unix socket, and receives a random ticket. It names the ticket
//! in an ordinary `Put` or `Get`, which authorises the transfer and reports its result. Only the
//! payload takes the socket (docs/reference/format/wire.md).
#![expect(
    clippy::disallowed_methods,
    reason = "this file wraps Unix sockets, which a simulated network never offers"
)]

use bytes::{BufMut, Bytes, BytesMut};
use farshore_core::host::task::{self, Owned};
use farshore_core::host::{Entropy, random};
use farshore_core::id::NodeId;
use farshore_core::limits::{FRAME_MS, SIDE_FRAME_BYTES, WORKER_PAUSE_MIN_MS};
use farshore_core::os::{self, LocalListener, LocalStream};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;
use tonic::Request;

/// The header of a call whose payload takes the side channel.
const TICKET_HEADER: &str = "farshore-ticket";
/// How long a ticket waits for its call, and a read or write for the other side.
const TIMEOUT: Duration = Duration::from_millis(FRAME_MS);

/// The connections that wait for their calls, each with the means to end its expiry timer.
type Waiting = Arc<Mutex<BTreeMap<u128, (LocalStream, oneshot::Sender<()>)>>>;

/// A node's socket. Dropping it removes the socket.
pub struct SideListener {
    path: PathBuf,
    waiting: Waiting,
    _accepting: Owned,
}

impl SideListener {
    /// Listens in `dir`, which only this user may enter. Replaces the socket of an earlier run.
    pub fn bind(dir: &Path, node: NodeId, entropy: Arc<dyn Entropy>) -> io::Result<Self> {
        let listener = os::listen_in(dir, &node.to_string())?;
        let path = dir.join(node.to_string());
        let waiting = Waiting::default();
        Ok(SideListener {
            path,
            _accepting: Owned::spawn(accept(listener, waiting.clone(), entropy)),
            waiting,
        })
    }

    /// Takes the connection that a call names, if it names one. A ticket is valid once.
    pub fn claim<T>(&self, request: &Request<T>) -> io::Result<Option<SideChannel>> {
        let Some(text) = request.metadata().get(TICKET_HEADER) else { return Ok(None) };
        let ticket = text.to_str().ok().and_then(|text| text.parse().ok());
        let found = ticket.and_then(|ticket| self.waiting.lock().expect("lock poisoned").remove(&ticket));
        let (stream, _) = found.ok_or_else(|| io::Error::other("the ticket is unknown or has expired"))?;
        Ok(Some(SideChannel(stream)))
    }
}

impl Drop for SideListener {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

async fn accept(listener: LocalListener, waiting: Waiting, entropy: Arc<dyn Entropy>) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => issue_ticket(stream, u128::from_be_bytes(random(&*entropy)), waiting.clone()),
            Err(_) => tokio::time::sleep(Duration::from_millis(WORKER_PAUSE_MIN_MS)).await,
        }
    }
}

fn issue_ticket(stream: LocalStream, ticket: u128, waiting: Waiting) {
    let (claim, claimed) = oneshot::channel();
    {
        // The ticket is sent under the lock, so that its call cannot come too early.
        let mut waiting = waiting.lock().expect("lock poisoned");
        if os::send_now(&stream, &ticket.to_be_bytes()).is_ok() {
            waiting.insert(ticket, (stream, claim));
        }
    }
    task::spawn(async move {
        let _ = tokio::time::timeout(TIMEOUT, claimed).await;
        waiting.lock().expect("lock poisoned").remove(&ticket);
    });
}

/// The connection for the payload of one call.
pub struct SideChannel(LocalStream);

impl SideChannel {
    /// Connects to a node's socket in `dir`, and adds the ticket to `request`.
    pub(crate) async fn connect<T>(dir: &Path, node: NodeId, request: &mut Request<T>) -> io::Result<Self> {
        let mut stream = os::connect_in(dir, &node.to_string()).await?;
        os::set_send_buffer(&stream, SIDE_FRAME_BYTES)?;
        let ticket = stream.read_u128().await?.to_string();
        request.metadata_mut().insert(TICKET_HEADER, ticket.parse().map_err(io::Error::other)?);
        Ok(SideChannel(stream))
    }

    /// Sends a part of the payload.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await
    }

    /// Receives exactly `len` bytes of the payload.
    pub async fn read(&mut self, len: usize) -> io::Result<Bytes> {
        tokio::time::timeout(TIMEOUT, self.read_untimed(len)).await?
    }

    pub(crate) async fn read_untimed(&mut self, len: usize) -> io::Result<Bytes> {
        let mut bytes = BytesMut::with_capacity(len).limit(len);
        while bytes.has_remaining_mut() {
            if self.0.read_buf(&mut bytes).await? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(bytes.into_inner().freeze())
    }

    /// Begins the answer to a `Get` with the shard's file. Without one, the blocks follow.
    pub fn send_file(&self, file: Option<&File>) -> io::Result<()> {
        os::send_file(&self.0, file)
    }

    /// Receives what [`Self::send_file`] has sent.
    pub(crate) async fn receive_file(&self) -> io::Result<Option<File>> {
        tokio::time::timeout(TIMEOUT, os::receive_file(&self.0)).await?
    }
}
