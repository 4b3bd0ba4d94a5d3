//! The process of `farshore up --on-demand`, on simulated disks. The shipped lifecycle takes every decision.

use super::bucket::SimBucket;
use crate::cluster::{Cluster, connect};
use crate::disk::SimDisk;
use async_trait::async_trait;
use farshore_core::host::Host;
use farshore_core::id::NodeId;
use farshore_core::topology::{Name, NodeRecord};
use farshore_core::transfer::Queue;
use farshore_node::cohort::sharing::start_in_cohort;
use farshore_node::cohort::{Cohort, Launcher, ShortRun, Supervisor, wait_until_idle};
use farshore_node::config::Config;
use farshore_node::disk::bucket::BucketDisk;
use farshore_node::disk::lazy::LazyDisk;
use farshore_node::disk::mount::Mount;
use farshore_node::recovery::OUTDATED_FILE;
use farshore_node::store::{SHARDS_DIR, TEMP_DIR};
use farshore_node::{Node, StartError};
use farshore_proto::profile::Profile;
use farshore_proto::tls::Credentials;
use farshore_sdk::up::lifecycle::{Ended, Lifecycle, settle};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The files of one node.
pub struct SimNode {
    id: NodeId,
    host: Host,
    disk: SimDisk,
    bucket: Option<(SimBucket, Queue)>,
    away: Option<Duration>,
    config: Config,
    credentials: Credentials,
    kill: Arc<Notify>,
    /// Closes what the node's last run has left open.
    close: Box<dyn Fn() + Send + Sync>,
}

impl SimNode {
    pub fn of(
        cluster: &mut Cluster,
        at: usize,
        bucket: Option<(SimBucket, Queue)>,
        away: Option<Duration>,
        kill: Arc<Notify>,
    ) -> Self {
        let (.., host) = cluster.client_host();
        let machine = &cluster.machines[at];
        let hub = cluster.hub.clone();
        let label = machine.label;
        let disk = machine.disk.clone();
        let stores = machine.stores.clone();
        SimNode {
            id: machine.id,
            host: Host {
                disk: Arc::new(disk.clone()),
                kv: stores.clone(),
                net: Arc::new(hub.of(label)),
                ..host
            },
            disk,
            bucket,
            away,
            kill,
            config: machine.config.clone(),
            credentials: machine.credentials.clone(),
            close: Box::new(move || {
                hub.crash(label, false);
                stores.release();
            }),
        }
    }

    async fn serve(&self, cohort: &Arc<Cohort>, mut stop: BoxFuture<'_, ()>) -> Result<(), String> {
        (self.close)();
        let started = tokio::select! {
            biased;
            () = &mut stop => None,
            started = self.start(cohort) => started.map_err(|why| why.to_string())?,
        };
        let Some(node) = started else { return Ok(()) };
        let membership = cohort.join(&node);
        tokio::select! {
            biased;
            () = stop => {}
            why = node.failed() => if !node.is_retired() { return Err(why) },
        }
        drop(membership);
        node.stop().await;
        Ok(())
    }

    /// Returns `None` if the node is retired.
    async fn start(&self, cohort: &Cohort) -> anyhow::Result<Option<Node>> {
        let mut host = self.host.clone();
        if let Some((bucket, queue)) = self.bucket.clone() {
            let owner = self.id;
            let bucket = LazyDisk::new(false, move || {
                let claimed =
                    BucketDisk::over(Arc::new(bucket.clone()), queue.clone()).claimed_by(owner.to_string());
                Box::pin(async move { Ok(Arc::new(claimed.await?) as _) })
            });
            host.disk = Arc::new(Mount::new(host.disk, Arc::new(bucket), SHARDS_DIR, TEMP_DIR));
        }
        match start_in_cohort(cohort, host, self.config.clone(), self.credentials.clone()).await {
            Err(StartError::Retired) => Ok(None),
            started => Ok(Some(started?)),
        }
    }
}

#[async_trait]
impl Launcher for SimNode {
    fn id(&self) -> NodeId {
        self.id
    }

    fn name(&self) -> &Name {
        &self.config.name
    }

    fn is_described_by(&self, record: &NodeRecord) -> bool {
        record.addr == self.config.listen
    }

    async fn run(&self, cohort: &Arc<Cohort>, stop: BoxFuture<'_, ()>) -> Result<(), String> {
        tokio::select! {
            biased;
            () = self.kill.notified() => Err("it was killed".into()),
            ended = self.serve(cohort, stop) => ended,
        }
    }

    fn expected_absence(&self) -> Option<Duration> {
        self.away
    }

    fn outdated(&self) -> Option<String> {
        self.disk.visible(OUTDATED_FILE).map(|why| String::from_utf8_lossy(&why).into())
    }

    fn report_failure(&self, _: u32, why: &str) {
        eprintln!("{} has failed: {why}", self.config.name);
    }
}

struct Process {
    supervisor: Supervisor<SimNode>,
    clients: watch::Sender<usize>,
}

/// Starts the nodes for one command, and returns once they have stopped again. The error says why they
/// did not get ready.
pub async fn run<T>(
    nodes: Vec<SimNode>,
    (host, profile): (Host, Profile),
    linger: Duration,
    command: impl Future<Output = T>,
) -> Result<T, String> {
    let process = Process {
        supervisor: Supervisor::start(nodes, host.entropy.clone()),
        clients: watch::Sender::new(0),
    };
    let Process { supervisor, clients } = &process;
    let ready = async {
        clients.send_replace(1);
        settle(supervisor, true, async || connect(host.clone(), profile.clone()).await.ok()).await;
        Ok(())
    };
    let mut done = None;
    let command = Box::pin(command);
    let serve = async |()| {
        done = Some(command.await);
        clients.send_replace(0);
        std::future::pending().await
    };
    let idle = wait_until_idle(supervisor, &process, linger).map(Ok);
    match Lifecycle::new(supervisor).run(Box::pin(ready), serve, idle).await.map_err(|error| error.message)? {
        Ended::NeedsRecovery(why) => Err(why),
        _ => done.ok_or("the cluster stopped during a command".into()),
    }
}

#[async_trait(?Send)]
impl ShortRun for Process {
    fn clients(&self) -> watch::Receiver<usize> {
        self.clients.subscribe()
    }

    /// A story waits for a removal within its command, as `setup` does.
    fn is_draining(&self) -> bool {
        false
    }

    async fn catch_up(&self) -> Vec<String> {
        self.supervisor.catch_up(true).await
    }

    async fn notify(&self) {
        std::future::pending().await
    }

    async fn notify_once(&self) {}
}
