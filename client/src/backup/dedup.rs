//! Deduplication: looks up chunks in the catalogue in batches and forwards each new chunk once. The
//! client holds no index; its only memory of chunks is the bounded tracker.

use super::lookups::Batching;
use super::read::BudgetedChunk;
use super::report::Report;
use super::tracker::{ChunkTracker, lookup};
use crate::api::CatalogueApi;
use crate::error::Result;
use farshore_core::catalogue::PackKind;
use farshore_core::id::{ChunkId, RepoId, SessionId};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{Receiver, Sender};

const BATCHING: Batching = Batching { items_max: 1_024, in_flight: 8 };
/// Fewer bytes do not hurry a lookup, or each large chunk would get its own.
const URGENT_BYTES_MIN: usize = 3 << 20;

/// The deduplication stage.
pub(crate) struct Dedup<'a> {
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

impl Dedup<'_> {
    /// Runs until the tree is built.
    pub(crate) async fn run(self, chunks: Receiver<BudgetedChunk>) -> Result<()> {
        // Waiting chunks hold memory that the earlier stages need.
        let is_urgent = |batch: &[BudgetedChunk]| {
            self.room.available_permits() < self.room_bytes / 2
                && batch.iter().map(|held| held.chunk.plain.len()).sum::<usize>()
                    >= URGENT_BYTES_MIN.max(self.room_bytes / BATCHING.in_flight)
        };
        let look_up = |mut batch: Vec<BudgetedChunk>| {
            batch.retain(|held| self.ledger.claim(held.chunk.id));
            self.select_new(batch)
        };
        BATCHING.run(chunks, is_urgent, look_up, &self.out).await
    }

    /// Returns the chunks that the catalogue lacks.
    async fn select_new(&self, batch: Vec<BudgetedChunk>) -> Result<Vec<BudgetedChunk>> {
        if batch.is_empty() {
            return Ok(batch);
        }
        let ids: Vec<ChunkId> = batch.iter().map(|held| held.chunk.id).collect();
        let found = lookup(self.catalogue, self.session, self.repo, self.ledger, &ids).await?;
        let new = batch.into_iter().zip(found).filter(|(_, found)| found.is_none());
        Ok(new.map(|(held, _)| held).inspect(|held| self.count_new(held)).collect())
    }

    fn count_new(&self, held: &BudgetedChunk) {
        let len = held.chunk.plain.len() as u64;
        self.report.count(|stats| {
            let (chunks, bytes) = match held.chunk.kind {
                PackKind::Data => (&mut stats.data_blobs, &mut stats.data_added),
                PackKind::Tree => (&mut stats.tree_blobs, &mut stats.tree_added),
            };
            (*chunks, *bytes) = (*chunks + 1, *bytes + len);
        });
    }
}
