//! Deduplication: looks up chunks in the catalogue in batches and forwards each new chunk once. The
//! client holds no index; its only memory of chunks is the bounded tracker.

use super::read::Held;
use super::report::Report;
use super::tracker::{Ledger, lookup};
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
const ASKED_MAX: usize = 4;
/// A concurrent lookup starts only when this many chunks wait, or when half of the memory budget is
/// in use. A small lookup costs both sides about as much as a large one.
const BATCH_WORTH: usize = 64;

/// The deduplication stage.
pub struct Dedup<'a> {
    /// The catalogue that answers lookups.
    pub catalogue: &'a dyn CatalogueApi,
    /// The session that protects chunks found present from garbage collection.
    pub session: SessionId,
    /// The repository to look in.
    pub repo: RepoId,
    /// Tracks the chunks that are present or in flight.
    pub ledger: &'a Ledger,
    /// The backup's statistics.
    pub report: &'a Report,
    /// The memory budget for chunks in flight, one permit per byte.
    pub room: Arc<Semaphore>,
    /// The size of that budget in bytes.
    pub room_bytes: usize,
    /// Receives the new chunks.
    pub out: Sender<Held>,
}

type Answer = Result<(Vec<Held>, Vec<Option<Ordinal>>)>;

impl Dedup<'_> {
    /// Runs until the tree is built.
    pub async fn run(self, mut chunks: Receiver<Held>) -> Result<()> {
        let mut asked = FuturesOrdered::new();
        let mut batch = Vec::with_capacity(BATCH_MAX);
        let mut open = true;
        while open || !asked.is_empty() {
            let crowded = self.room.available_permits() < self.room_bytes / 2;
            let worth = asked.is_empty() || chunks.len() >= BATCH_WORTH || (crowded && !chunks.is_empty());
            tokio::select! {
                biased;
                count = chunks.recv_many(&mut batch, BATCH_MAX), if open && worth && asked.len() < ASKED_MAX => {
                    open = count > 0;
                    batch.retain(|held: &Held| self.ledger.claim(held.chunk.id));
                    if !batch.is_empty() {
                        asked.push_back(self.ask(std::mem::take(&mut batch)));
                    }
                }
                answer = asked.next(), if !asked.is_empty() => {
                    if let Some(answer) = answer {
                        self.hand_on(answer).await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn ask(&self, batch: Vec<Held>) -> Answer {
        let ids: Vec<ChunkId> = batch.iter().map(|held| held.chunk.id).collect();
        let found = lookup(self.catalogue, self.session, self.repo, self.ledger, &ids).await?;
        Ok((batch, found))
    }

    async fn hand_on(&self, answer: Answer) -> Result<()> {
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
