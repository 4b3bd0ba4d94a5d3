//! Commands to QEMU's monitor and to its guest agent, which both speak JSON, one message a line.

use crate::error::{Error, Result};
use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Interest};
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

/// A socket serves one client at a time, and does not answer a second.
pub(super) const GREETING_WAIT: Duration = Duration::from_secs(15);
/// A transaction waits for the disks' requests in flight, and a freeze for the guest's dirty pages.
pub(super) const COMMAND_WAIT: Duration = Duration::from_secs(120);
const LINE_BYTES_MAX: u64 = 16 << 20;

/// A connection. Replies are matched by id, so events and the replies to an earlier client are skipped.
pub(super) struct Qmp {
    /// The lock orders the commands.
    stream: Mutex<(BufReader<UnixStream>, u64)>,
    peer: String,
    /// The user who listens on the socket.
    pub uid: u32,
}

impl Qmp {
    /// `peer` names the other side in errors.
    pub fn new(stream: UnixStream, peer: String) -> io::Result<Self> {
        let uid = stream.peer_cred()?.uid();
        let first_id = u64::from(std::process::id()) << 24;
        Ok(Qmp { stream: Mutex::new((BufReader::new(stream), first_id)), peer, uid })
    }

    /// Connects to a monitor.
    pub(crate) async fn connect(socket: &Path) -> Result<Self> {
        let peer = format!("QEMU at {}", socket.display());
        let greeted = async {
            let mut qmp = Qmp::new(UnixStream::connect(socket).await?, peer.clone())?;
            while receive(&mut qmp.stream.get_mut().0).await?.get("QMP").is_none() {}
            Ok(qmp)
        };
        let silent = |_| {
            Err(io::Error::other("it sends no QMP greeting; is another program or backup connected to it?"))
        };
        let qmp = timeout(GREETING_WAIT, greeted).await.unwrap_or_else(silent);
        let qmp = qmp.map_err(|error| Error::local(format!("cannot connect to {peer}"), error))?;
        qmp.execute("qmp_capabilities", json!({})).await.map(|()| qmp)
    }

    pub(crate) async fn execute(&self, command: &str, arguments: Value) -> Result<()> {
        self.query::<IgnoredAny>(command, arguments).await.map(drop)
    }

    pub(crate) async fn query<T: DeserializeOwned>(&self, command: &str, arguments: Value) -> Result<T> {
        self.query_with_file(command, arguments, None).await
    }

    /// Another handle of the connection.
    pub(crate) async fn socket(&self) -> Result<OwnedFd> {
        let copy = self.stream.lock().await.0.get_ref().as_fd().try_clone_to_owned();
        copy.map_err(|error| Error::local(&self.peer, error))
    }

    /// Passes an open file along, which QEMU can use whatever its user and root directory are.
    pub(crate) async fn query_with_file<T: DeserializeOwned>(
        &self,
        command: &str,
        arguments: Value,
        file: Option<BorrowedFd<'_>>,
    ) -> Result<T> {
        let exchange = async {
            let (stream, id) = &mut *self.stream.lock().await;
            *id += 1;
            let request = json!({"execute": command, "arguments": arguments, "id": id});
            if let Some(file) = file {
                stream.get_ref().async_io(Interest::WRITABLE, || send_file(stream.get_ref(), file)).await?;
            }
            stream.write_all(format!("{request}\n").as_bytes()).await?;
            loop {
                let reply = receive(stream).await?;
                match reply.get("return") {
                    _ if reply["id"] != *id => {}
                    Some(value) => return Ok(T::deserialize(value)?),
                    None => {
                        return Err(io::Error::other(
                            reply["error"]["desc"].as_str().unwrap_or("it has failed"),
                        ));
                    }
                }
            }
        };
        let reply = timeout(COMMAND_WAIT, exchange).await.unwrap_or_else(|late| Err(late.into()));
        reply.map_err(|error| Error::local(format!("{}: {command}", self.peer), error))
    }
}

/// QEMU keeps the file for the command that follows.
fn send_file(stream: &UnixStream, file: BorrowedFd<'_>) -> io::Result<usize> {
    let files = [file];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    Ok(sendmsg(stream, &[io::IoSlice::new(b" ")], &mut control, SendFlags::NOSIGNAL)?)
}

/// The next message. A line that is no JSON is the rest of a reply to an earlier client, and gives null.
async fn receive(stream: &mut BufReader<UnixStream>) -> io::Result<Value> {
    let mut line = Vec::new();
    if stream.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await? == 0 {
        return Err(io::Error::other("it has closed the connection"));
    }
    Ok(serde_json::from_slice(&line).unwrap_or_default())
}
