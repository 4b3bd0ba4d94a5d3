//! Interfaces for shard calls to other nodes. There is no delete call: each node deletes its own
//! shards.

use crate::id::{NodeId, RepoId, SessionId, ShardHash, ShardId};
use crate::shard::{ShardHeader, ShardRange};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use tokio::time::Instant;

/// Why a shard call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShardError {
    /// The connection failed, broke or stalled.
    #[error("node {0} is unreachable: {1}")]
    Unreachable(NodeId, String),
    /// The node has no such shard.
    #[error("node {0} does not hold shard {1}")]
    Missing(NodeId, ShardId),
    /// The node or the caller found a checksum mismatch.
    #[error("shard {1} on node {0} is corrupt: {2}")]
    Corrupt(NodeId, ShardId, String),
    /// The node is out of space.
    #[error("node {0} is full: {1}")]
    Full(NodeId, String),
    /// A permanent refusal: wrong cluster, missing grant or bad request.
    #[error("node {0} refused: {1}")]
    Refused(NodeId, String),
}

impl ShardError {}

/// A shard ready to be sent: header with the hash already computed, and payload.
#[derive(Clone, Debug)]
pub struct ShardPut {
    /// Self-describing header; its hash has been computed by the sender and is checked by the node.
    pub header: ShardHeader,
    /// Exactly `header.payload_len` bytes.
    pub payload: Bytes,
    /// Session under which the pack will be committed; `None` when the cluster repairs.
    pub session: Option<SessionId>,
}

/// Proof that a node has made a shard durable: it synced file and directory and checked the hash
/// first.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Receipt {
    /// The node that holds the shard, identified by its certificate.
    pub node: NodeId,
    /// The stored shard.
    pub shard: ShardId,
    /// Hash the node computed itself.
    pub hash: ShardHash,
}

/// Identifies a stored shard and its expected contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardRef {
    /// Repository it belongs to.
    pub repo: RepoId,
    /// The shard's id.
    pub id: ShardId,
    /// Recorded hash; everything received is checked against it.
    pub hash: ShardHash,
    /// Recorded payload length in bytes.
    pub payload_len: u64,
}

/// One term of a partial parity sum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Term {
    /// The node that holds the shard.
    pub node: NodeId,
    /// The shard.
    pub shard: ShardRef,
    /// Its coefficient in GF(2^8).
    pub factor: u8,
}

/// Pieces of a sum, from the first byte to the last.
pub type SumPieces = BoxStream<'static, Result<Bytes, ShardError>>;

/// Partial parity sums computed on other nodes. A sum cannot be verified alone; only the shard
/// rebuilt from all sums can.
#[async_trait]
pub trait SumIo: Send + Sync {
    /// Asks `relay` to read, verify and sum these shards. Every piece but the last has
    /// [`SUM_PIECE_BYTES`](crate::limits::SUM_PIECE_BYTES).
    async fn sum(&self, relay: NodeId, terms: &[Term]) -> Result<SumPieces, ShardError>;
}

/// Shard calls to other nodes: gRPC in production, a map in unit tests. Cancel-safe: dropping a
/// call abandons it.
#[async_trait]
pub trait ShardIo: Send + Sync {
    /// Stores a shard durably. Idempotent.
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError>;
    /// Reads byte ranges of the payload and verifies them against `shard.hash`. Returns exactly the
    /// requested ranges, in order.
    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError>;
    /// Has the node re-read its whole shard and compare it with `shard.hash`.
    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError>;
    /// When the last byte arrived from the node. `None` if that is not tracked.
    fn last_heard(&self, _node: NodeId) -> Option<Instant> {
        None
    }
}

/// Middleware around a [`ShardIo`] that can veto calls and observe reads.
pub trait ShardMiddleware: Send + Sync {
    /// The wrapped implementation.
    fn io(&self) -> &dyn ShardIo;
    /// Runs before each call. An error fails the call.
    fn before(&self, _node: NodeId) -> Result<(), ShardError> {
        Ok(())
    }
    /// Runs after each read or verification, with the bytes received or the error.
    fn after(&self, _node: NodeId, _read: Result<u64, &ShardError>) {}
}

#[async_trait]
impl<L: ShardMiddleware> ShardIo for L {
    async fn put(&self, node: NodeId, shard: ShardPut) -> Result<Receipt, ShardError> {
        self.before(node)?;
        self.io().put(node, shard).await
    }
    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        self.before(node)?;
        let read = self.io().get(node, shard, ranges).await;
        self.after(node, read.as_ref().map(|parts| parts.iter().map(|part| part.len() as u64).sum()));
        read
    }
    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        self.before(node)?;
        let verified = self.io().verify(node, shard).await;
        self.after(node, verified.as_ref().map(|()| 0));
        verified
    }
    fn last_heard(&self, node: NodeId) -> Option<Instant> {
        self.io().last_heard(node)
    }
}
