//! Tells the other nodes if its disk keeps the node on this machine from running.

use crate::exit::{self, Exit};
use farshore_core::host::real::{SystemClock, TcpNet};
use farshore_node::config::Seed;
use farshore_node::identity::IDENTITY_FILE;
use farshore_proto::channel;
use farshore_proto::tls::{Expect, Tls};
use farshore_proto::wire::Outage;
use farshore_sdk::provision::local_node::{credentials, read_config};
use futures_util::future::join_all;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CHECK_EVERY: Duration = Duration::from_secs(10);
const CALL_WAIT: Duration = Duration::from_secs(3);
/// A node itself leaves far more than this free.
const FULL_BELOW_BYTES: u64 = 16 << 20;

/// `farshore node watch`. It runs beside the node, which systemd does not start without its disk.
pub(crate) async fn watch(path: &Path) -> Result<u8, Exit> {
    let mut had_fault = false;
    while path.exists() {
        had_fault = report(path, had_fault).await?;
        sleep(CHECK_EVERY).await;
    }
    Ok(exit::OK)
}

/// Reports a fault of the disk, or its end. Returns whether there is one.
pub(crate) async fn report(path: &Path, had_fault: bool) -> Result<bool, Exit> {
    let config = read_config(path)?;
    let outage = &inspect(&config.data_dir);
    let has_fault = outage.is_full || outage.is_unmounted;
    if has_fault || had_fault {
        let tls =
            Arc::new(Tls::new(&credentials(path, &config)?, Arc::new(SystemClock)).map_err(Exit::failure)?);
        let tell = async |Seed { id, addr }: Seed| {
            let peer = channel::connect(Arc::new(TcpNet), tls.clone(), addr, Expect::Node(id));
            // Any one node that hears it is enough.
            let _ = timeout(CALL_WAIT, channel::observer(peer).report_outage(outage.clone())).await;
        };
        join_all(config.peers.into_iter().map(tell)).await;
    }
    Ok(has_fault)
}

fn inspect(data_dir: &Path) -> Outage {
    Outage {
        data_dir: data_dir.display().to_string(),
        is_unmounted: matches!(data_dir.join(IDENTITY_FILE).try_exists(), Ok(false)),
        is_full: rustix::fs::statvfs(data_dir).is_ok_and(|space| {
            space.f_bavail.saturating_mul(space.f_frsize) < FULL_BELOW_BYTES
                || (space.f_files > 0 && space.f_favail == 0)
        }),
        ..Default::default()
    }
}
