//! Deduplication: looks up chunks in the catalogue in batches and forwards each new chunk once. The
//! client holds no index; its only memory of chunks is the bounded tracker.

use super::read::BudgetedChunk;
use super::report::Report;
use super::tracker::{ChunkTracker, lookup};
use crate::api::CatalogueApi;
use crate::error::Result;
use farshore_core::catalogue::PackKind;
use farshore_core::id::{ChunkId, Ordinal, RepoId, SessionId};
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Receiver, Sender};

/// Maximum chunks per lookup.
const BATCH_MAX: usize = 512;
/// Maximum lookups in flight. Pipelining hides the latency of a distant leader.
const LOOKUPS_IN_FLIGHT: usize = 4;
/// A concurrent lookup starts only when this many chunks wait, or when half of the memory budget is
/// in use. A small lookup costs both sides about as much as a large one.
const BATCH_MIN: usize = 64;

/// The deduplication stage.
pub struct Dedup<'a> {
    /// The catalogue that answers lookups.
    pub catalogue: &'a dyn CatalogueApi,
    /// The session that protects chunks found present from garbage collection.
    pub session: SessionId,
    /// The repository to look in.
    pub repo: RepoId,
    /// Tracks the chunks that are present or in flight.
    pub ledger: &'a ChunkTracker,
    /// The backup's statistics.
    pub report: &'a Report,
    /// The memory budget for chunks in flight, one permit per byte.
    pub room: Arc<Semaphore>,
    /// The size of that budget in bytes.
    pub room_bytes: usize,
    /// Receives the new chunks.
    pub out: Sender<BudgetedChunk>,
}

type LookupResult = Result<(Vec<BudgetedChunk>, Vec<Option<Ordinal>>)>;

impl Dedup<'_> {
    /// Runs until the tree is built.
    pub async fn run(self, mut chunks: Receiver<BudgetedChunk>) -> Result<()> {
        let mut lookups = FuturesOrdered::new();
        let mut batch = Vec::with_capacity(BATCH_MAX);
        let mut open = true;
        while open || !lookups.is_empty() {
            let low_memory = self.room.available_permits() < self.room_bytes / 2;
            let should_send =
                lookups.is_empty() || chunks.len() >= BATCH_MIN || (low_memory && !chunks.is_empty());
            tokio::select! {
                biased;
                count = chunks.recv_many(&mut batch, BATCH_MAX), if open && should_send && lookups.len() < LOOKUPS_IN_FLIGHT => {
                    open = count > 0;
                    batch.retain(|held: &BudgetedChunk| self.ledger.claim(held.chunk.id));
                    if !batch.is_empty() {
                        lookups.push_back(self.look_up(std::mem::take(&mut batch)));
                    }
                }
                answer = lookups.next(), if !lookups.is_empty() => {
                    if let Some(answer) = answer {
                        self.forward(answer).await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn look_up(&self, batch: Vec<BudgetedChunk>) -> LookupResult {
        let ids: Vec<ChunkId> = batch.iter().map(|held| held.chunk.id).collect();
        let found = lookup(self.catalogue, self.session, self.repo, self.ledger, &ids).await?;
        Ok((batch, found))
    }

    async fn forward(&self, answer: LookupResult) -> Result<()> {
        let (batch, found) = answer?;
        for (held, found) in batch.into_iter().zip(found) {
            if found.is_some() {
                continue;
            }
            let (kind, len) = (held.chunk.kind, held.chunk.plain.len() as u64);
            self.report.count(|stats| match kind {
                PackKind::Data => {
                    (stats.data_blobs, stats.data_added) = (stats.data_blobs + 1, stats.data_added + len)
                }
                PackKind::Tree => {
                    (stats.tree_blobs, stats.tree_added) = (stats.tree_blobs + 1, stats.tree_added + len)
                }
            });
            // A closed channel means that a later stage failed. Its error ends this stage too.
            let _ = self.out.send(held).await;
        }
        Ok(())
    }
}
