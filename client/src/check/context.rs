//! What the stages of a check share.

use crate::api::CatalogueApi;
use crate::fetch::ChunkReader;
use crate::format::ChunkSource;
use crate::keyring::KeyRing;
use farshore_core::host::Host;
use farshore_core::peer::ShardIo;
use std::sync::Arc;

/// The inputs of a check.
#[derive(Clone)]
pub struct Context {
    /// Compute pool and randomness.
    pub host: Host,
    /// The catalogue.
    pub api: Arc<dyn CatalogueApi>,
    /// Shard access.
    pub shards: Arc<dyn ShardIo>,
    /// Keys of the repository.
    pub ring: Arc<KeyRing>,
    /// Source of tree chunks.
    pub trees: Arc<dyn ChunkSource>,
    /// Knows the other forms of a damaged chunk.
    pub reader: Arc<ChunkReader>,
}
