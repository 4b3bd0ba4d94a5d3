//! A node on virtual time that is a cluster by itself, and whose catalogue is treated as large.

use crate::Node;
use crate::config::{Config, Seed};
use crate::disk::RealDisk;
use crate::kv::RealKv;
use farshore_core::host::real::{OsEntropy, Processors};
use farshore_core::host::{Host, WallClock};
use farshore_core::id::ClusterId;
use farshore_core::testing::{MemoryNet, VirtualClock};
use farshore_proto::pki::{Authority, Validity};
use farshore_proto::tls::Credentials;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A clock that is ahead by this many milliseconds.
#[derive(Default)]
pub struct Ahead(pub AtomicU64, VirtualClock);

impl WallClock for Ahead {
    fn now_ms(&self) -> u64 {
        self.1.now_ms() + self.0.load(Ordering::Relaxed)
    }
}

pub async fn start(dir: &Path, clock: Arc<Ahead>) -> Node {
    start_with_timing(dir, clock, "").await
}

/// Like [`start`], with further keys of the `[timing]` table.
pub async fn start_with_timing(dir: &Path, clock: Arc<Ahead>, timing: &str) -> Node {
    let cluster = ClusterId([7; 16]);
    let validity = Validity::days(clock.now_ms(), 9);
    let authority = Authority::create(cluster, validity).unwrap();
    let issued = authority.issue_node(validity).unwrap();
    let addr = "n:7400".to_owned();
    let text = format!(
        "cluster = '{cluster}'\nname = 'n'\nregion = 'p/r'\nlisten = '{addr}'\ndata_dir = '.'\n\
         capacity = '1G'\n[credentials]\nca = ''\ncert = ''\nkey = ''\n[timing]\nexport_every = '10ms'\n{timing}"
    );
    let bootstrap = Some(vec![Seed { id: issued.id, addr }]);
    let config = Config { bootstrap, ..Config::parse(&text).unwrap() };
    let ca_pem = authority.ca_cert_pem().into();
    let credentials = Credentials { cluster, ca_pem, cert_pem: issued.cert_pem, key_pem: issued.key_pem };
    let host = Host {
        disk: Arc::new(RealDisk::new(dir)),
        kv: Arc::new(RealKv::new(dir)),
        net: Arc::new(MemoryNet::default()),
        clock,
        entropy: Arc::new(OsEntropy),
        compute: Arc::new(Processors::new()),
    };
    let node = Node::start(host, config, credentials).await.unwrap();
    node.consensus().raise_log_budget(1 << 30);
    node.formed().await;
    node
}

pub async fn eventually(what: &str, holds: impl AsyncFn() -> bool) {
    for _ in 0..1_200 {
        if holds().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("never came true: {what}");
}
