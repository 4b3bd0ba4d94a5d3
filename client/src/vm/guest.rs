//! Freezes the guest's file systems through its agent, and makes sure that they are thawed.

use super::qmp::{GREETING_WAIT, Qmp};
use super::watchdog;
use crate::error::{Error, Result};
use crate::progress::{Event, Progress};
use serde_json::json;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use tokio::process::Child;
use tokio::time::timeout;

const THAW: &str = "guest-fsfreeze-thaw";

/// A connection to a guest agent.
pub(super) struct Guest {
    agent: Qmp,
    socket: OwnedFd,
}

/// Connects if there is a socket, and thaws a guest that an earlier run has left frozen.
pub(super) async fn connect(socket: Option<&Path>, progress: &dyn Progress) -> Result<Option<Guest>> {
    let Some(socket) = socket else { return Ok(None) };
    let peer = format!("the guest agent at {}", socket.display());
    let guest = Guest::open(socket, peer.clone()).await.map_err(|error| Error::local(&peer, error))?;
    let synced = timeout(GREETING_WAIT, guest.agent.execute("guest-sync", json!({"id": std::process::id()})));
    synced.await.map_err(|_| Error::Invalid(format!("{peer} does not answer")))??;
    if guest.agent.query::<String>("guest-fsfreeze-status", json!({})).await? == "frozen" {
        progress.event(Event::Notice { text: "thawing the guest, which was left frozen" });
        guest.agent.execute(THAW, json!({})).await?;
    }
    Ok(Some(guest))
}

/// Runs `work` in any case, because a backup without a freeze is better than none. Also returns what
/// went wrong with the guest.
pub(super) async fn while_frozen<T>(
    guest: Result<Option<Guest>>,
    work: impl Future<Output = T>,
) -> (T, Option<String>) {
    let unfrozen = |why| format!("the guest's file systems were not frozen: {why}");
    let (agent, mut watchdog) = match guest.and_then(|guest| guest.map(Guest::guard).transpose()) {
        Ok(Some(guarded)) => guarded,
        absent => return (work.await, absent.err().map(unfrozen)),
    };
    let frozen = agent.execute("guest-fsfreeze-freeze", json!({})).await;
    let done = work.await;
    // A freeze that has timed out may still take effect.
    if let Err(why) = agent.execute(THAW, json!({})).await {
        return (
            done,
            Some(frozen.map_or_else(unfrozen, |()| format!("the guest has not confirmed its thaw: {why}"))),
        );
    }
    let _ = watchdog.kill().await;
    (done, frozen.err().map(unfrozen))
}

impl Guest {
    async fn open(socket: &Path, peer: String) -> io::Result<Self> {
        let mut stream = UnixStream::connect(socket).await?;
        // This byte resets the agent's parser, which may hold half a command of an earlier client.
        stream.write_all(b"\xff").await?;
        Ok(Guest { socket: stream.as_fd().try_clone_to_owned()?, agent: Qmp::new(stream, peer)? })
    }

    /// Starts a watchdog that thaws the guest.
    fn guard(self) -> Result<(Qmp, Child)> {
        Ok((self.agent, watchdog::start(self.socket, &[json!({"execute": THAW})])?))
    }
}
