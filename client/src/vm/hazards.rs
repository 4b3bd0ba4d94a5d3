//! What must be known of a machine before its backup begins.

use super::qmp::Qmp;
use crate::error::{Error, Result};
use serde_json::{Value, json};

/// From this version on, QEMU ends every NBD connection in its main thread. Debian's 7.2 asserts that
/// it does, and other distributions have backported the same assertion.
const THREAD_SAFE_SINCE: u64 = 9;

/// Refuses a QEMU that would abort.
pub(super) async fn check_io_threads(qmp: &Qmp) -> Result<()> {
    let version = &qmp.query::<Value>("query-version", json!({})).await?["qemu"];
    if version["major"].as_u64() >= Some(THREAD_SAFE_SINCE) {
        return Ok(());
    }
    // `qemu-storage-daemon` lacks `query-iothreads`, and has no `/objects` until it has an object.
    let list = async |path: &str| qmp.query::<Vec<Value>>("qom-list", json!({"path": path})).await;
    if list("/").await?.iter().any(|child| child["name"] == "objects")
        && list("/objects").await?.iter().any(|object| object["type"] == "child<iothread>")
    {
        return Err(Error::Invalid(format!(
            "the machine was not backed up, because QEMU {}.{} can crash when it exports a disk with an I/O thread; \
             use QEMU {THREAD_SAFE_SINCE} or newer, or start the machine without `-object iothread`",
            version["major"], version["minor"]
        )));
    }
    Ok(())
}

/// A TPM's state is kept outside QEMU, so no backup of the disks has it.
pub(super) async fn has_tpm(qmp: &Qmp) -> bool {
    qmp.query::<Vec<Value>>("query-tpm", json!({})).await.is_ok_and(|devices| !devices.is_empty())
}
