//! What the stages of a backup share.

use super::tree_cache::TreeCache;
use crate::api::CatalogueApi;
use crate::crypto::RepoKeys;
use crate::files::Source;
use crate::format::ChunkSource;
use crate::format::RepoConfig;
use crate::progress::Progress;
use farshore_core::catalogue::RepoRecord;
use farshore_core::health::NodeHealth;
use farshore_core::host::Host;
use farshore_core::peer::ShardIo;
use std::sync::Arc;

/// The dependencies of a backup.
#[derive(Clone)]
pub struct Context {
    /// Clock, randomness and thread pool.
    pub host: Host,
    /// The cluster's catalogue.
    pub catalogue: Arc<dyn CatalogueApi>,
    /// Shard I/O to the storage nodes.
    pub shards: Arc<dyn ShardIo>,
    /// Recent node failures.
    pub health: Arc<NodeHealth>,
    /// The repository to write to.
    pub repo: RepoRecord,
    /// The repository's keys.
    pub keys: RepoKeys,
    /// The repository's settings.
    pub config: RepoConfig,
    /// Reads the tree chunks of the parent snapshot.
    pub chunks: Arc<dyn ChunkSource>,
    /// The local tree cache. It is set only for a put-only (append-only) key, which cannot read
    /// snapshots from the cluster.
    pub own_list: Option<Arc<TreeCache>>,
    /// The file tree to back up.
    pub source: Arc<dyn Source>,
    /// Receives progress events.
    pub progress: Arc<dyn Progress>,
}
