//! Rolls machines back to an image, and rebuilds a lost catalogue as the runbooks say.

use super::{Cluster, Machine, Violation};
use crate::disk::DiskImage;
use crate::entropy::{Inline, Rng, SimEntropy};
use crate::event;
use crate::kv::KvImage;
use farshore_client::transport::Recovery;
use farshore_client::transport::recovery::Order;
use farshore_core::host::Host;
use farshore_core::host::task::{Scope, splitmix};
use farshore_core::id::NodeId;
use farshore_node::identity::Identity;
use farshore_node::recovery::{RecoveryNode, take_over};
use farshore_sdk::recovery::rebuild;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for the rebuild of a catalogue.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(400);

/// The durable state of a machine at one moment.
pub(crate) struct Image {
    pub id: NodeId,
    pub voter_sets: Vec<BTreeSet<NodeId>>,
    files: DiskImage,
    tables: KvImage,
}

fn is_in_store(name: &str) -> bool {
    name.starts_with("shards/")
}

impl Image {
    pub(crate) fn is_of_sole_voter(&self) -> bool {
        self.voter_sets == [BTreeSet::from([self.id])]
    }
}

impl Machine {
    pub(crate) fn roll_back_store(&self, image: &Image) {
        self.disk.restore(&image.files, is_in_store);
    }

    pub(crate) fn roll_back_directory(&mut self, image: &Image) {
        self.disk.restore(&image.files, |name| !is_in_store(name));
        self.stores.restore(&image.tables);
        self.rollbacks += 1;
    }
}

impl Cluster {
    pub(crate) fn image(&self, at: usize) -> Image {
        let Machine { id, disk, stores, .. } = &self.machines[at];
        Image {
            id: *id,
            voter_sets: self.voter_sets(at),
            files: disk.image(|_| true),
            tables: stores.image(),
        }
    }

    /// Empties the data directories of the stopped machines, and rebuilds the catalogue from their
    /// stores. A machine that has never run its node takes no part.
    pub(crate) async fn rebuild_catalogue(&mut self, new_keys: bool) -> Result<(), Violation> {
        let all: Vec<usize> = self.in_service().collect();
        for &at in &all {
            let keys = new_keys.then(|| self.issue()).transpose()?;
            let machine = &mut self.machines[at];
            machine.disk.restore(&DiskImage::default(), |name| !is_in_store(name));
            machine.stores.wipe();
            machine.voter_sets.clear();
            if let Some(keys) = keys {
                (machine.id, machine.credentials) = keys;
                machine.config.bootstrap = None;
                // A takeover makes this client the only administrator.
                self.client_name = "operator";
            }
        }
        all.iter().for_each(|at| self.set_peers(*at));
        let scope = Scope::default();
        let used = all.iter().filter(|at| !self.machines[**at].disk.names("shards/").is_empty());
        let nodes = join_all(used.map(|at| self.start_recovery(*at, &scope, new_keys))).await;
        let nodes = nodes.into_iter().collect::<Result<Vec<_>, _>>()?;
        self.order_rebuild().await?;
        scope.kill();
        drop(nodes);
        for machine in all.iter().map(|at| &self.machines[*at]) {
            self.hub.crash(machine.label, false);
            machine.stores.release();
        }
        Ok(())
    }

    /// `farshore node recover`, with `--take-over` if the node has a new key.
    async fn start_recovery(
        &self,
        at: usize,
        scope: &Scope,
        new_key: bool,
    ) -> Result<RecoveryNode, Violation> {
        let machine = &self.machines[at];
        let seed = splitmix(self.world.seed() ^ machine.label << 32, self.world.now_us());
        self.hub.boot(machine.label);
        let host = Host {
            disk: Arc::new(machine.disk.clone()),
            kv: machine.stores.clone(),
            net: Arc::new(self.hub.of(machine.label)),
            clock: machine.clock.clone(),
            entropy: Arc::new(SimEntropy::new(Rng::new(seed, 0x454e))),
            compute: Arc::new(Inline),
        };
        let node = machine.id;
        let config = machine.config.clone();
        let credentials = machine.credentials.clone();
        let started = scope.spawn(seed, async move {
            if new_key {
                take_over(&host, Identity { cluster: config.cluster, node }).await?;
            }
            RecoveryNode::start(host, config, credentials).await
        });
        let started = started.await.map_err(|e| format!("live: {e}"))?;
        started.map_err(|e| format!("restorable: p{} cannot recover: {e}", machine.label))
    }

    /// `farshore cluster rebuild-catalogue`. It accepts less, because destroyed nodes never answer.
    async fn order_rebuild(&mut self) -> Result<(), Violation> {
        let profile = self.profile(self.client_name)?;
        let (scope, _, seed, host) = self.client_host();
        let rebuilt = scope.spawn(seed, async move {
            let recovery = Recovery::new(&host, &profile)?;
            let found: Vec<_> =
                recovery.probe().await.into_iter().filter_map(|(_, node)| node.ok()).collect();
            rebuild(&recovery, &found, Order { confirm: true, accept_less: true }).await
        });
        let rebuilt =
            tokio::time::timeout(REBUILD_TIMEOUT, rebuilt).await.map_err(|_| "live: a recovery hangs")?;
        let rebuilt = rebuilt.map_err(|e| format!("live: {e}"))?;
        let rebuilt = rebuilt.map_err(|e| format!("restorable: the catalogue is not rebuilt: {e}"))?;
        event!(self.world, 0, "recovered: {rebuilt:?}");
        scope.kill();
        Ok(())
    }
}
