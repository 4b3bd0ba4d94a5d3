//! Simulates lost nodes for a restore drill by never contacting them.

use farshore_core::id::NodeId;
use farshore_core::peer::{ShardError, ShardIo, ShardMiddleware};
use std::collections::BTreeSet;
use std::sync::Arc;

/// A [`ShardIo`] that treats some nodes as unreachable.
pub(crate) struct Avoid {
    /// Handles the calls to all other nodes.
    pub inner: Arc<dyn ShardIo>,
    /// The nodes to avoid.
    pub nodes: BTreeSet<NodeId>,
}

impl ShardMiddleware for Avoid {
    fn io(&self) -> &dyn ShardIo {
        self.inner.as_ref()
    }
    fn before(&self, node: NodeId) -> Result<(), ShardError> {
        if self.nodes.contains(&node) {
            Err(ShardError::Unreachable(node, "the drill treats it as lost".into()))
        } else {
            Ok(())
        }
    }
}
