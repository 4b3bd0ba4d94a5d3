//! Gives QEMU its scratch files and the socket of its NBD server. It opens them by their paths if it
//! can. After `-runas` or `-chroot` it cannot, and gets descriptors, which `qemu-storage-daemon` does
//! not take.
#![expect(clippy::disallowed_methods, reason = "QEMU's files are outside any simulation")]

use super::qmp::Qmp;
use crate::error::{Error, Result};
use crate::nbd;
use serde_json::{Value, json};
use std::fs::{self, File, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::{PermissionsExt, fchown};
use std::path::Path;
use tokio::net::{UnixSocket, UnixStream};

/// QEMU's name for the socket until its server has taken it.
const SOCKET_NAME: &str = "farshore-nbd";

/// Adds a block node for a new file. The file is unlinked, so its space is freed however QEMU ends.
pub(super) async fn add_file(qmp: &Qmp, dir: &Path, node: &str) -> Result<File> {
    let file =
        std::path::absolute(dir).and_then(|dir| tempfile::Builder::new().prefix(node).tempfile_in(dir));
    let file =
        file.map_err(|error| Error::local(format!("create a file for QEMU in {}", dir.display()), error))?;
    // Only root may do that.
    let _ = fchown(&file, Some(qmp.uid), None);
    let add = async |path: &str| {
        qmp.execute("blockdev-add", json!({"driver": "file", "node-name": node, "filename": path})).await
    };
    if let Err(refused) = add(&file.path().to_string_lossy()).await {
        let set: Value =
            qmp.query_with_file("add-fd", json!({}), Some(file.as_fd())).await.or(Err(refused))?;
        let added = add(&format!("/dev/fdset/{}", set["fdset-id"])).await;
        added.and(qmp.execute("remove-fd", json!({"fdset-id": set["fdset-id"]})).await)?;
    }
    Ok(file.into_file())
}

/// Starts QEMU's NBD server. Call [`stop_server`] after a failure too.
pub(super) async fn start_server(qmp: &Qmp, path: &str) -> Result<()> {
    let start = async |address: Value| qmp.execute("nbd-server-start", json!({"addr": address})).await;
    let Err(refused) = start(json!({"type": "unix", "data": {"path": path}})).await else { return Ok(()) };
    let by_descriptor = async {
        let socket = UnixSocket::new_stream().ok()?;
        socket.bind(path).and_then(|()| fs::set_permissions(path, Permissions::from_mode(0o600))).ok()?;
        qmp.query_with_file::<Value>("getfd", json!({"fdname": SOCKET_NAME}), Some(socket.as_fd()))
            .await
            .ok()?;
        // QEMU starts to listen, so the socket takes connections only while a server has it.
        start(json!({"type": "fd", "data": {"str": SOCKET_NAME}})).await.ok()
    };
    by_descriptor.await.ok_or_else(|| {
        Error::Invalid(format!(
            "{refused}; if it runs an NBD server already, give its socket with --nbd-socket"
        ))
    })
}

/// Stops the server if it listens at `path`. QEMU cannot be asked that, and another program's must stay.
pub(super) async fn stop_server(qmp: &Qmp, path: &str) -> Result<()> {
    if let Ok(probe) = UnixStream::connect(path).await {
        nbd::abort(probe).await;
        qmp.execute("nbd-server-stop", json!({})).await?;
    }
    // QEMU removes the socket if it may.
    let _ = fs::remove_file(path);
    Ok(())
}
