//! Fault injection for repair relays. A node that rebuilds a shard receives one partial parity sum
//! from each other region, with no checksum to verify it (`farshore_core::gather`). This module
//! corrupts some of those sums.

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use farshore_core::id::NodeId;
use farshore_core::peer::{ShardError, SumIo, SumPieces, Term};
use futures_util::StreamExt;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

/// The faulty relays of a simulation. Clones share the state.
#[derive(Clone, Default)]
pub struct Relays(Arc<Mutex<Lies>>);

#[derive(Default)]
struct Lies {
    lying: BTreeSet<NodeId>,
    liars: BTreeSet<NodeId>,
    told: u64,
}

impl Relays {
    /// Makes this node send corrupt sums.
    pub fn begin(&self, node: NodeId) {
        self.lies().lying.insert(node);
    }

    /// Makes this node send correct sums again.
    pub fn end(&self, node: NodeId) {
        self.lies().lying.remove(&node);
    }

    /// Whether this node has ever sent a corrupt sum.
    pub fn has_lied(&self, node: NodeId) -> bool {
        self.lies().liars.contains(&node)
    }

    /// The number of corrupt sums sent.
    pub fn told(&self) -> u64 {
        self.lies().told
    }

    /// Wraps `sums` so that those from faulty relays arrive corrupt.
    pub fn wrap(&self, sums: Arc<dyn SumIo>) -> Arc<dyn SumIo> {
        Arc::new(Wrong { sums, relays: self.clone() })
    }

    fn lie(&self, node: NodeId) -> bool {
        let mut lies = self.lies();
        if !lies.lying.contains(&node) {
            return false;
        }
        lies.liars.insert(node);
        lies.told += 1;
        true
    }

    fn lies(&self) -> MutexGuard<'_, Lies> {
        self.0.lock().expect("lock poisoned")
    }
}

struct Wrong {
    sums: Arc<dyn SumIo>,
    relays: Relays,
}

#[async_trait]
impl SumIo for Wrong {
    async fn sum(&self, relay: NodeId, terms: &[Term]) -> Result<SumPieces, ShardError> {
        let sum = self.sums.sum(relay, terms).await?;
        match self.relays.lie(relay) {
            true => Ok(sum.map(|piece| piece.map(falsified)).boxed()),
            false => Ok(sum),
        }
    }
}

/// Corrupts the last byte and keeps the length.
fn falsified(piece: Bytes) -> Bytes {
    let mut piece = BytesMut::from(piece);
    if let Some(last) = piece.last_mut() {
        *last ^= 0x5a;
    }
    piece.freeze()
}
