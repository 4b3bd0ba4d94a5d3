//! Starts and stops a node. Read [`Node::start`] first: each step relies on the earlier ones, and
//! [`Node::stop`] undoes them in reverse order.

use crate::attach;
use crate::bootstrap;
use crate::catalogue::{Catalogue, CatalogueError, View};
use crate::catalogue_rebuild;
use crate::config::Config;
use crate::guest::{self, Neighbours};
use crate::history::HistoryChecker;
use crate::identity::{Claim, Identity, IdentityError};
use crate::listen::{Listening, listen};
use crate::maintain::Shared;
use crate::maintain::context::NodeContext;
use crate::maintain::export::flush_before_stop;
use crate::maintain::export::schedule::Exports;
use crate::maintain::gc::requests::GcRequests;
use crate::maintain::leases::Leases;
use crate::maintain::membership::failure_detector::FailureDetector;
use crate::maintain::object_lock::LockWorker;
use crate::maintain::redundancy::RedundancyCache;
use crate::maintain::repair::local_io::LocalShardIo;
use crate::maintain::repair::rebuild::Builder;
use crate::maintain::repair::status::Repairs;
use crate::maintain::repair::throttle::Foreground;
use crate::maintain::scrub::suspects::Reports;
use crate::raft::peer_identity::{PeerIdentity, RETIRED};
use crate::raft::{Consensus, RaftStoreError};
use crate::raft::{damage, force_new_cluster};
use crate::replica_reset::{self, ResetError};
use crate::rpc;
use crate::store::attachment::Attachment;
use crate::store::{ShardStore, StoreError};
use crate::worker::{Pacer, Workers};
use farshore_bucket::versioned::VersionedBucket;
use farshore_core::health::NodeHealth;
use farshore_core::host::task::Owned;
use farshore_core::host::{Host, Kv, KvError, KvRole, WallClock};
use farshore_core::id::NodeId;
use farshore_core::limits::WORKER_STOP_MS;
use farshore_core::peer::SumIo;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::peers::Peers;
use farshore_proto::shard_client::GrpcShards;
use farshore_proto::tls::{Credentials, Tls, TlsError};
use futures_util::future::{BoxFuture, OptionFuture};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Why a node cannot start. Each message is one line.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The certificate belongs to a client or to another cluster.
    #[error("{0}")]
    Credentials(String),
    /// The certificate, key or CA certificate is unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The data directory is damaged or belongs to another node.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The cluster knows this node, but its data directory is empty.
    #[error(
        "the cluster knows this node but its data directory is empty: is a disk not mounted? If it is lost, join as a \
         new node with a new key (docs/cluster/outages.md)"
    )]
    Emptied,
    /// The local replica records this node as retired.
    #[error("{RETIRED}")]
    Retired,
    /// A key-value store cannot be opened.
    #[error("open the node's stores: {0}")]
    Kv(#[from] KvError),
    /// The catalogue is damaged, or was written by a newer release.
    #[error("open the catalogue: {0}")]
    Catalogue(#[from] CatalogueError),
    /// The catalogue belongs to another cluster.
    #[error("the catalogue in the data directory belongs to cluster {0}")]
    ForeignCatalogue(farshore_core::id::ClusterId),
    /// The data directory has shards but no catalogue replica.
    #[error(
        "there are {0} shards here and no catalogue: if the cluster is running, resync this node with `farshore node \
         rejoin`; if every node has lost the catalogue, run `farshore cluster rebuild-catalogue` \
         (docs/cluster/lost-catalogue.md)"
    )]
    NoReplica(u64),
    /// A recovery was started in an empty data directory.
    #[error("the data directory is empty: there is nothing to recover here; is a disk not mounted?")]
    NothingHere,
    /// A catalogue recovery was interrupted on this node.
    #[error(
        "a recovery of the catalogue was interrupted here: repeat the command that was used \
         (`farshore node recover-quorum`; or `farshore node recover`, then `farshore cluster rebuild-catalogue`). If the \
         cluster is running without this node, run `farshore node rejoin`"
    )]
    HalfRecovered,
    /// The shard store cannot be opened.
    #[error("open the shard store: {0}")]
    Store(#[from] StoreError),
    /// The Raft log is damaged or has lost acknowledged entries.
    #[error("open the catalogue's log: {0}")]
    Raft(#[from] RaftStoreError),
    /// The listen address cannot be bound.
    #[error("listen on {0}: {1}")]
    Listen(String, io::Error),
    /// The replica is damaged and cannot be resynced.
    #[error("restore the damaged replica: {0}")]
    Restore(#[from] ResetError),
}

impl StartError {
    /// Whether the Raft log or the catalogue is permanently corrupt.
    fn is_damage(&self) -> bool {
        match self {
            StartError::Kv(error) | StartError::Catalogue(CatalogueError::Kv(error)) => error.is_damage(),
            StartError::Raft(error) => error.is_damage(),
            _ => false,
        }
    }
}

/// Wraps the interface through which a node receives partial sums, for fault injection.
pub type SumIoWrapper<'a> = &'a (dyn Fn(Arc<dyn SumIo>) -> Arc<dyn SumIo> + Send + Sync);

/// A running node. Dropping it aborts everything, like a crash; [`Node::stop`] shuts it down
/// cleanly.
pub struct Node {
    shared: Arc<Shared>,
    /// Holds the Raft log and the catalogue.
    state: Arc<dyn Kv>,
    workers: Workers,
    listening: Listening,
    tls: Arc<Tls>,
    _bootstrap: Option<Owned>,
    attaching: Option<Owned>,
    is_in_cohort: bool,
}

impl Node {
    /// Opens the stores and joins the cluster. A damaged replica is discarded first, which blocks
    /// until a leader agrees.
    pub async fn start(host: Host, config: Config, credentials: Credentials) -> Result<Self, StartError> {
        Self::start_through(host, config, credentials, &|sums| sums).await
    }

    /// Like [`Node::start`], but receives partial sums through `wrap`, so that tests can corrupt
    /// them.
    pub async fn start_through(
        host: Host,
        config: Config,
        credentials: Credentials,
        wrap: SumIoWrapper<'_>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(host, config, credentials, wrap, None).await
    }

    /// The body of an `async fn` is compiled in each crate that awaits it. Boxing it here compiles
    /// the node and its Raft once, and not again in the command, the simulator and every test
    /// program.
    pub(crate) fn start_boxed<'a>(
        host: Host,
        config: Config,
        credentials: Credentials,
        wrap: SumIoWrapper<'a>,
        neighbours: Option<&'a dyn Neighbours>,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(async move {
            match Self::start_once(host.clone(), config.clone(), credentials.clone(), wrap, neighbours).await
            {
                Err(damaged) if damaged.is_damage() => {
                    let noted = damage::note_damage(host.disk.as_ref(), &damaged.to_string()).await;
                    noted.map_err(ResetError::Io)?;
                    Self::start_once(host, config, credentials, wrap, neighbours).await
                }
                started => started,
            }
        })
    }

    async fn start_once(
        host: Host,
        config: Config,
        credentials: Credentials,
        wrap: SumIoWrapper<'_>,
        neighbours: Option<&dyn Neighbours>,
    ) -> Result<Self, StartError> {
        // Such a node does not wait for its last leader to call.
        let starts_with_peers = neighbours.is_some_and(|all| !all.knows_leader());
        let tls = Arc::new(Tls::new(&credentials, host.clock.clone())?);
        let id = own_id(&tls, &config)?;
        tracing::info!(node = %id, name = %config.name, region = %config.region, "starting");

        if !Identity::is_claimed(host.disk.as_ref()).await? {
            refuse_if_known(&host, &tls, &config, id).await?;
        }
        let owner = Identity { cluster: config.cluster, node: id };
        let (mut claim, opened) = owner.claim(host.disk.as_ref(), host.entropy.as_ref()).await?;
        tracing::info!(?opened, "data directory claimed");

        if damage::is_damaged(host.disk.as_ref()).await.map_err(ResetError::Io)? {
            claim = tokio::select! {
                biased;
                reset = replica_reset::reset_replica(&host, &config, &tls, claim) => reset?,
                // A command may be waiting for this start.
                Some(()) = OptionFuture::from(neighbours.map(Neighbours::leaderless)) => {
                    return Err(ResetError::Io(io::Error::other(TOO_FEW_REPLICAS)).into());
                }
            };
        }
        let (mut state, mut catalogue) = open_replica(&host, &config).await?;
        refuse_if_retired(&catalogue, id)?;
        let mut was_guest = neighbours.is_some() && guest::was_guest(host.disk.as_ref(), &catalogue).await?;
        let (store, audit) = attach::open_store(&host, &config, catalogue.applied() > 0 || was_guest).await?;
        refuse_without_replica(&host, &state, &catalogue, audit.report.shards).await?;

        let mut replica_owner = None;
        if let Some(neighbours) = neighbours
            && config.bootstrap.is_none()
        {
            if neighbours.release(id, &catalogue).await {
                drop((state, catalogue));
                claim = guest::discard_replica(&host, claim).await?;
                (state, catalogue) = open_replica(&host, &config).await?;
                was_guest = true;
            }
            if was_guest {
                replica_owner = neighbours.find_host(id, &config.region).await;
            }
        }
        if let Some(owner) = &replica_owner {
            host.kv.delete_put_away().await?;
            catalogue = owner.catalogue().clone();
            claim = Claim { formation: owner.peer_identity().bootstrap_id(), ..claim };
            refuse_if_retired(&catalogue, id)?;
        }
        let reports = Arc::new(Reports::default());
        if store.is_attached() {
            attach::report_findings(&store, &catalogue.view()?, id, audit, &reports).await?;
        }

        let listener = host.net.listen(&config.listen).await;
        let listener = listener.map_err(|e| StartError::Listen(config.listen.clone(), e))?;
        let addr = listener.local_addr();
        let own = own_record(id, &config, &addr);
        tracing::info!(%addr, advertise = %own.addr, "listening");

        let at_start = catalogue.view()?;
        let peers = Arc::new(Peers::new(host.net.clone(), tls.clone()));
        seed_addresses(&peers, &config, &at_start, &own)?;
        let peer_identity = PeerIdentity::new(claim, host.disk.clone());
        peer_identity.learn(&at_start)?;
        let consensus = if let Some(owner) = replica_owner {
            owner.for_guest(&host, id, peers.clone(), peer_identity)
        } else {
            let roster = neighbours.map(|all| all.roster().clone()).unwrap_or_default();
            let settings = (config.raft.clone(), starts_with_peers, roster);
            Consensus::start_with(&host, id, catalogue, state.clone(), peers.clone(), peer_identity, settings)
                .await?
        };
        tracing::info!(known = peers.known().len(), "consensus started");

        let orders = Arc::new(GrpcShards::new(peers.clone()));
        let shards = Arc::new(LocalShardIo::new(id, store.clone(), reports.clone(), orders.clone()));
        let place = (id, own.region.clone());
        let compute = host.compute.clone();
        let foreground = Arc::new(Foreground::default());
        let io = shards.clone();
        let sums = wrap(orders.clone());
        let builder =
            Builder::new(config.cluster, place, store.clone(), io, sums, compute, foreground.clone());

        let health = FailureDetector::new(config.timing);
        let detector = health.clone();
        let repairs = Repairs::default();
        let ctx = Arc::new(NodeContext {
            cluster: config.cluster,
            own,
            level: config.feature_level_max,
            admins: config.admins.clone(),
            seeds: config.peers.clone(),
            timing: config.timing,
            host,
            consensus,
            store,
            peers,
            peer_health: NodeHealth::new(),
            is_unwritable: Box::new(move |node| detector.is_unwritable(node)),
            shards,
            budgets: repairs.budgets(),
            denials: Arc::default(),
        });
        let shared = Arc::new(Shared {
            ctx,
            builder,
            foreground,
            orders,
            reports,
            health,
            leases: Leases::new(config.timing.session_lease),
            surveyed: RedundancyCache::default(),
            repairs,
            collecting: GcRequests::default(),
            exports: Exports::default(),
        });
        if starts_with_peers {
            shared.surveyed.restore(&shared.store, &at_start);
        }
        drop(at_start);
        let listening = listen(listener, tls.clone(), rpc::routes_with_side_channels(&shared));
        tracing::info!("answering");

        let bootstrap =
            config.bootstrap.map(|voters| bootstrap::spawn(shared.ctx.clone(), voters, config.peers));
        let mut workers = Workers::default();
        shared.start_workers(&mut workers, starts_with_peers);
        workers.start(HistoryChecker::new(shared.ctx.clone()));
        tracing::info!("workers started");
        let attaching = (!shared.store.is_attached())
            .then(|| Owned::spawn(attach::attach_later(shared.ctx.clone(), shared.reports.clone())));
        Ok(Node {
            shared,
            state,
            workers,
            listening,
            tls,
            _bootstrap: bootstrap,
            attaching,
            is_in_cohort: neighbours.is_some(),
        })
    }

    /// Returns once the node has its store, which may have been away at the start. Cancel-safe.
    pub async fn store_attached(&self) {
        // The store owns the sender.
        let _ = self.shared.store.attachment.subscribe().wait_for(|now| *now == Attachment::Attached).await;
    }

    /// Starts to maintain the locks in the node's bucket, if it has the `lock` option.
    pub fn maintain_locks(&mut self, bucket: Arc<VersionedBucket>) {
        self.shared.store.object_locks.bucket.get_or_init(|| bucket.clone());
        if let Some(worker) = LockWorker::new(self.shared.ctx.clone(), self.shared.reports.clone(), bucket) {
            self.workers.start(worker);
        }
    }

    /// Has the catalogue exported, in case the whole cluster stops. Then stops the workers, the
    /// listener and consensus.
    pub async fn stop(self) {
        drop(self.attaching);
        flush_before_stop(self.shared.ctx.clone()).await;
        self.workers.stop(Duration::from_millis(WORKER_STOP_MS)).await;
        tracing::info!("workers stopped");
        self.listening.stop().await;
        tracing::info!("listener closed");
        if let Err(error) = self.shared.store.close().await {
            tracing::warn!(%error, "cannot close the shard index; the next start lists the store");
        }
        self.shared.consensus.shutdown().await;
        tracing::info!("consensus stopped");
        if let Err(error) = self.state.prepare_for_reopen().await {
            tracing::warn!(%error, "cannot checkpoint the catalogue; the next start replays its journal");
        }
        if self.is_in_cohort
            && let Err(error) = RedundancyCache::save(&self.shared.ctx.clone()).await
        {
            tracing::warn!(%error, "cannot save the redundancy statistics; the next start scans the catalogue");
        }
    }

    /// The node's TLS state. Its certificates can be renewed while it runs.
    pub fn tls(&self) -> &Arc<Tls> {
        &self.tls
    }
    /// The node's id.
    pub fn id(&self) -> NodeId {
        self.shared.own.id
    }
    /// Returns once this node has applied the cluster's first command. Cancel-safe.
    pub async fn formed(&self) {
        while !self.shared.view().is_ok_and(|view| view.cluster().is_some()) {
            tokio::time::sleep(FORMED_POLL).await;
        }
    }
    /// Returns the reason once the node can no longer take part in the cluster.
    ///
    /// A damaged replica is marked on disk first, so that the next start discards it.
    pub async fn failed(&self) -> String {
        // A guest is restarted when its host ends.
        let has_replica = !self.shared.consensus.is_guest();
        let why = tokio::select! {
            biased;
            why = self.shared.consensus.peer_identity().excluded() => why,
            why = self.shared.consensus.stopped(), if has_replica => format!("the catalogue replica stopped: {why}"),
            why = self.shared.store.failed() => why,
        };
        if let Some(damage) = self.shared.consensus.damage()
            && has_replica
            && let Err(error) = damage::note_damage(self.shared.host.disk.as_ref(), &damage).await
        {
            tracing::error!(%error, "note that the replica is damaged");
        }
        why
    }
    /// Whether the cluster has retired this node. That is no error, and it need not be restarted.
    pub fn is_retired(&self) -> bool {
        self.shared.consensus.peer_identity().is_retired()
    }
    /// The consensus handle, for tests and checks.
    pub fn consensus(&self) -> &Consensus {
        &self.shared.consensus
    }
    /// A view of what this replica has applied.
    pub fn view(&self) -> Result<View, CatalogueError> {
        self.shared.view()
    }
    /// The local shard store.
    pub fn store(&self) -> &Arc<ShardStore> {
        &self.shared.store
    }
    /// The components of the node, for tests and for building further listeners.
    pub fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }
    pub(crate) fn pacer(&self) -> Pacer {
        self.workers.pacer()
    }
}

/// Returns the identity of the node that has this configuration and these credentials.
pub fn owner(
    config: &Config,
    credentials: &Credentials,
    clock: Arc<dyn WallClock>,
) -> Result<Identity, StartError> {
    let node = own_id(&Tls::new(credentials, clock)?, config)?;
    Ok(Identity { cluster: config.cluster, node })
}

async fn open_replica(host: &Host, config: &Config) -> Result<(Arc<dyn Kv>, Catalogue), StartError> {
    let state = open_state(host).await?;
    let catalogue = Catalogue::open_at(state.clone(), config.feature_level_max)?;
    check_cluster(&catalogue, config)?;
    tracing::info!(applied = catalogue.applied(), "catalogue open");
    Ok((state, catalogue))
}

fn refuse_if_retired(catalogue: &Catalogue, id: NodeId) -> Result<(), StartError> {
    if catalogue_rebuild::is_retired(&catalogue.view()?, id)? { Err(StartError::Retired) } else { Ok(()) }
}

/// Opens the replica's store, waiting for a previous process that is still shutting down.
async fn open_state(host: &Host) -> Result<Arc<dyn Kv>, KvError> {
    let deadline = Instant::now() + PREDECESSOR_WAIT;
    loop {
        match host.kv.open(KvRole::Catalogue).await {
            Err(KvError::InUse) if Instant::now() < deadline => {
                tracing::warn!("another process still uses the data directory: waiting for it to exit");
                tokio::time::sleep(PREDECESSOR_POLL).await;
            }
            opened => return opened,
        }
    }
}

/// Returns the node id in the certificate, after checking that it belongs to this cluster.
pub(crate) fn own_id(tls: &Tls, config: &Config) -> Result<NodeId, StartError> {
    if tls.cluster() != config.cluster {
        let why = format!(
            "the certificate belongs to cluster {}, the configuration says {}",
            tls.cluster(),
            config.cluster
        );
        return Err(StartError::Credentials(why));
    }
    tls.own_id().ok_or_else(|| {
        StartError::Credentials(format!("the certificate is that of {}, not of a node", tls.own()))
    })
}

/// Refuses to start with an empty data directory if a peer already knows this node. The node would
/// have forgotten its votes and would report all its shards as lost. Unreachable peers are not
/// waited for, because the nodes of a new cluster start in any order.
async fn refuse_if_known(host: &Host, tls: &Arc<Tls>, config: &Config, id: NodeId) -> Result<(), StartError> {
    let peers = Peers::new(host.net.clone(), tls.clone());
    let others = config.peers.iter().filter(|seed| seed.id != id);
    let asked = others.filter_map(|seed| {
        peers.set(seed.id, &seed.addr);
        Some(rpc::probe::knows_node(peers.channel(seed.id)?, id))
    });
    let answers = futures_util::future::join_all(asked).await;
    if answers.contains(&true) { Err(StartError::Emptied) } else { Ok(()) }
}

/// Refuses to start with shards but no replica. A node receives shards only after it has a replica,
/// so the replica and its votes were lost. The operator must choose how to recover.
async fn refuse_without_replica(
    host: &Host,
    state: &Arc<dyn Kv>,
    catalogue: &Catalogue,
    shards: u64,
) -> Result<(), StartError> {
    if !force_new_cluster::may_start(state.clone(), host.disk.as_ref(), catalogue).await? {
        return Err(StartError::HalfRecovered);
    }
    let marked = damage::has_mark(host.disk.as_ref()).await.map_err(RaftStoreError::Io)?;
    if marked || catalogue.applied() > 0 || shards == 0 { Ok(()) } else { Err(StartError::NoReplica(shards)) }
}

pub(crate) fn check_cluster(catalogue: &Catalogue, config: &Config) -> Result<(), StartError> {
    match catalogue.view()?.cluster() {
        Some(cluster) if cluster != config.cluster => Err(StartError::ForeignCatalogue(cluster)),
        _ => Ok(()),
    }
}

/// The record that this node sends in its heartbeats. The leader ignores the state in it.
pub(crate) fn own_record(id: NodeId, config: &Config, addr: &str) -> NodeRecord {
    NodeRecord {
        id,
        name: config.name.clone(),
        region: config.region.clone(),
        zone: config.zone.clone(),
        addr: config.advertise.clone().unwrap_or_else(|| addr.to_string()),
        capacity: config.capacity,
        state: NodeState::Up,
    }
}

/// Sets the initial peer addresses: the configured seeds, overridden by the catalogue's. This node
/// is included, because repair may read from and write to it.
fn seed_addresses(
    peers: &Peers,
    config: &Config,
    view: &View,
    own: &NodeRecord,
) -> Result<(), CatalogueError> {
    let seeds = config.peers.iter().chain(config.bootstrap.iter().flatten());
    seeds.for_each(|seed| peers.set(seed.id, &seed.addr));
    view.nodes()?.iter().for_each(|node| peers.set(node.id, &node.addr));
    peers.set(own.id, &own.addr);
    Ok(())
}

const TOO_FEW_REPLICAS: &str =
    "too few other copies of the catalogue work; `farshore setup --recover` rebuilds it from the stores";
const FORMED_POLL: Duration = Duration::from_millis(200);
/// A stopping node has exited within this time, unless it hangs.
const PREDECESSOR_WAIT: Duration = Duration::from_millis(3 * WORKER_STOP_MS);
const PREDECESSOR_POLL: Duration = Duration::from_millis(500);
