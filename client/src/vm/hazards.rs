//! What must be known of a machine before its backup begins.

use super::drives::Drive;
use super::qmp::Qmp;
use crate::error::{Error, Result};
use serde_json::{Value, json};

/// From this version on, QEMU ends every NBD connection in its main thread. Debian's 7.2 asserts that
/// it does, and other distributions have backported the same assertion.
const THREAD_SAFE_SINCE: u64 = 9;

/// Refuses a QEMU that would abort.
pub(super) async fn check_io_threads(qmp: &Qmp, drives: &[Drive]) -> Result<()> {
    let version = &qmp.query::<Value>("query-version", json!({})).await?["qemu"];
    if version["major"].as_u64() >= Some(THREAD_SAFE_SINCE) {
        return Ok(());
    }
    // `qemu-storage-daemon` lacks `query-iothreads`, and has no `/objects` until it has an object.
    let list = async |path: &str| qmp.query::<Vec<Value>>("qom-list", json!({"path": path})).await;
    if list("/").await?.iter().any(|child| child["name"] == "objects")
        && list("/objects").await?.iter().any(|object| object["type"] == "child<iothread>")
        && !are_in_main_thread(qmp, drives).await?
    {
        return Err(Error::Invalid(format!(
            "the machine was not backed up, because QEMU {}.{} can crash when it exports a disk with an I/O thread; \
             use QEMU {THREAD_SAFE_SINCE} or newer, or start the machine without `-object iothread`",
            version["major"], version["minor"]
        )));
    }
    Ok(())
}

/// Whether the device of each disk, or its controller, says that it has no I/O thread.
async fn are_in_main_thread(qmp: &Qmp, drives: &[Drive]) -> Result<bool> {
    let devices: Vec<Value> = qmp.query("query-block", json!({})).await?;
    for drive in drives {
        let device = devices.iter().find(|device| device["inserted"]["node-name"] == drive.node.node_name);
        let Some(path) = device.and_then(|device| device["qdev"].as_str()) else { return Ok(false) };
        if io_thread(qmp, path).await.as_deref() != Some("") {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn io_thread(qmp: &Qmp, device: &str) -> Option<String> {
    let get =
        |path: &str, name: &str| qmp.query::<String>("qom-get", json!({"path": path, "property": name}));
    if let Ok(thread) = get(device, "iothread").await {
        return Some(thread);
    }
    let bus = get(device, "parent_bus").await.ok()?;
    get(bus.rsplit_once('/')?.0, "iothread").await.ok()
}

/// A TPM's state is kept outside QEMU, so no backup of the disks has it.
pub(super) async fn has_tpm(qmp: &Qmp) -> bool {
    qmp.query::<Vec<Value>>("query-tpm", json!({})).await.is_ok_and(|devices| !devices.is_empty())
}
