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
pub struct Relays(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    faulty: BTreeSet<NodeId>,
    ever_corrupted: BTreeSet<NodeId>,
    sent: u64,
}

impl Relays {
    /// Makes this node send corrupt sums.
    pub fn begin(&self, node: NodeId) {
        self.state().faulty.insert(node);
    }

    /// Makes this node send correct sums again.
    pub fn end(&self, node: NodeId) {
        self.state().faulty.remove(&node);
    }

    /// Whether this node has ever sent a corrupt sum.
    pub fn has_lied(&self, node: NodeId) -> bool {
        self.state().ever_corrupted.contains(&node)
    }

    /// The number of corrupt sums sent.
    pub fn told(&self) -> u64 {
        self.state().sent
    }

    /// Wraps `sums` so that those from faulty relays arrive corrupt.
    pub fn wrap(&self, sums: Arc<dyn SumIo>) -> Arc<dyn SumIo> {
        Arc::new(CorruptingSums { sums, relays: self.clone() })
    }

    fn should_corrupt(&self, node: NodeId) -> bool {
        let mut state = self.state();
        if !state.faulty.contains(&node) {
            return false;
        }
        state.ever_corrupted.insert(node);
        state.sent += 1;
        true
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("lock poisoned")
    }
}

struct CorruptingSums {
    sums: Arc<dyn SumIo>,
    relays: Relays,
}

#[async_trait]
impl SumIo for CorruptingSums {
    async fn sum(&self, relay: NodeId, terms: &[Term]) -> Result<SumPieces, ShardError> {
        let sum = self.sums.sum(relay, terms).await?;
        if self.relays.should_corrupt(relay) {
            Ok(sum.map(|piece| piece.map(corrupt)).boxed())
        } else {
            Ok(sum)
        }
    }
}

/// Corrupts the last byte and keeps the length.
fn corrupt(piece: Bytes) -> Bytes {
    let mut piece = BytesMut::from(piece);
    if let Some(last) = piece.last_mut() {
        *last ^= 0x5a;
    }
    piece.freeze()
}
