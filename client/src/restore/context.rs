//! What the stages of a restore share.

use crate::fetch::ChunkReader;
use crate::format::ChunkSource;
use std::sync::Arc;

/// The dependencies of a restore.
#[derive(Clone)]
pub struct Context {
    /// Reads file contents.
    pub reader: Arc<ChunkReader>,
    /// Reads tree chunks.
    pub trees: Arc<dyn ChunkSource>,
}
