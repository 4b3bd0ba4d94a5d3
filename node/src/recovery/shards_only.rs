//! Recovery mode: a node that serves only its shards, so that a lost catalogue can be rebuilt.

use super::{claim_existing_directory, refuse_foreign_shards};
use crate::catalogue_rebuild::preloaded::Preloaded;
use crate::catalogue_rebuild::{self, RecoveryContext};
use crate::config::Config;
use crate::identity::Identity;
use crate::listen::{Listening, listen};
use crate::maintain::scrub::suspects::Reports;
use crate::rpc;
use crate::run::{StartError, own_id, own_record};
use crate::store::{ShardStore, StoreError, StoreOptions, is_ahead, reset_ownership};
use farshore_core::health::NodeHealth;
use farshore_core::host::Host;
use farshore_core::limits::DISK_RESERVE_BYTES;
use farshore_proto::peers::Peers;
use farshore_proto::shard_client::GrpcShards;
use farshore_proto::tls::{Credentials, Tls};
use std::sync::Arc;
use tokio::sync::{Mutex, watch};

/// A node in recovery mode, which serves only its shards.
pub struct RecoveryNode {
    context: Arc<RecoveryContext>,
    listening: Listening,
}

impl RecoveryNode {
    /// Opens the shard store, inspects the local replica, and starts serving the recovery RPCs.
    pub async fn start(host: Host, config: Config, credentials: Credentials) -> Result<Self, StartError> {
        start_recovery(host, config, credentials, None).await
    }

    /// The state that its RPC services share.
    pub fn context(&self) -> &Arc<RecoveryContext> {
        &self.context
    }

    /// Waits until the operator ends the recovery. Cancel-safe.
    pub async fn finished(&self) {
        let mut finished = self.context.finished.subscribe();
        // An error means that the sender was dropped, which also ends the recovery.
        let _ = finished.wait_for(|finished| *finished).await;
    }

    /// Waits for running calls and shuts down. A running rebuild is cancelled and can be repeated.
    pub async fn stop(self) {
        drop(self.context.running.lock().expect("lock poisoned").take());
        self.listening.stop().await;
    }
}

/// Like [`RecoveryNode::start`]. The node does not read again what is `preloaded` from its cluster's stores.
pub async fn start_recovery(
    host: Host,
    config: Config,
    credentials: Credentials,
    preloaded: Option<Preloaded>,
) -> Result<RecoveryNode, StartError> {
    let tls = Arc::new(Tls::new(&credentials, host.clock.clone())?);
    let id = own_id(&tls, &config)?;
    refuse_foreign_shards(host.disk.as_ref(), config.cluster).await?;
    claim_existing_directory(&host, Identity { cluster: config.cluster, node: id }).await?;
    // A rebuild continues from the stores, however old this data directory is.
    if is_ahead(host.disk.as_ref()).await.map_err(StoreError::Io)? {
        reset_ownership(host.disk.as_ref()).await.map_err(StoreError::Io)?;
    }
    let options = StoreOptions { capacity: config.capacity, reserve: DISK_RESERVE_BYTES };
    let expected = preloaded.as_ref().map(Preloaded::expected).unwrap_or_default();
    let (store, audit) = ShardStore::open_expecting(&host, config.cluster, options, false, &expected).await?;
    tracing::info!(audit = ?audit.report, "shards audited");
    let (remains, mut replica) = catalogue_rebuild::inspect_local_replica(&host).await;
    if let Some(replica) = &mut replica {
        replica.preloaded = preloaded;
    }
    tracing::info!(?remains, "inspected the local replica");

    let listener = host.net.listen(&config.listen).await;
    let listener = listener.map_err(|e| StartError::Listen(config.listen.clone(), e))?;
    let own = own_record(id, &config, &listener.local_addr());
    let peers = Arc::new(Peers::new(host.net.clone(), tls.clone()));
    config.peers.iter().for_each(|seed| peers.set(seed.id, &seed.addr));
    peers.set(own.id, &own.addr);
    let context = Arc::new(RecoveryContext {
        cluster: config.cluster,
        own,
        host,
        store: store.clone(),
        shards: Arc::new(GrpcShards::new(peers.clone())),
        peers,
        reached: NodeHealth::new(),
        remains,
        replica: Mutex::new((replica, None)),
        running: std::sync::Mutex::default(),
        finished: watch::Sender::new(false),
    });
    let routes = rpc::recovery_routes(&context, Arc::new(Reports::default()), &config.admins);
    tracing::warn!("serving shards only, for a recovery of the catalogue");
    Ok(RecoveryNode { context, listening: listen(listener, tls, routes) })
}
