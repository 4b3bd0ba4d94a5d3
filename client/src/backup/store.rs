//! Connects the stages that store chunks: dedup → seal → pack → upload → commit. Packing and
//! uploading copy every byte, so each has a task of its own.

use super::commit::Commit;
use super::dedup::Dedup;
use super::pack::Fill;
use super::read::BudgetedChunk;
use super::report::Report;
use super::seal::{Seal, SealedChunk};
use super::tracker::ChunkTracker;
use super::upload::Upload;
use super::{CHUNKS_WAITING, PACKS_IN_FLIGHT, Run};
use crate::error::Result;
use crate::format::{ChunkSource, Pool};
use crate::spawn::spawned;
use farshore_core::catalogue::PackKind;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc};

/// Capacity of the channels for sealed batches.
const SEALED_WAITING: usize = 1;

impl Run<'_> {
    /// Runs until every chunk has an ordinal. `room` is the memory budget of the data chunks.
    pub(super) async fn store(
        &self,
        chunks: mpsc::Receiver<BudgetedChunk>,
        tracker: &ChunkTracker,
        room: Arc<Semaphore>,
        room_bytes: usize,
    ) -> Result<()> {
        let Run { ctx, report, session, .. } = self;
        let repo = ctx.repo.id;
        let keys = &ctx.keys;
        let catalogue = &*ctx.catalogue;
        let slots = Arc::new(Semaphore::new(PACKS_IN_FLIGHT));
        let (new_in, new) = mpsc::channel(CHUNKS_WAITING);
        let (sealed_in, sealed) = mpsc::channel(SEALED_WAITING);
        let (offered_in, offered) = mpsc::channel(SEALED_WAITING);
        let (full_in, full) = mpsc::channel(PACKS_IN_FLIGHT);
        let (uploaded_in, uploaded) = mpsc::channel(PACKS_IN_FLIGHT);

        let dedup = Dedup {
            catalogue,
            session: *session,
            repo,
            ledger: tracker,
            report,
            room,
            room_bytes,
            out: new_in,
        };
        let compression = self.options.compression.unwrap_or(ctx.config.compression());
        let padded = ctx.config.padded;
        let seal = Seal { host: &ctx.host, keys: keys.clone(), compression, padded, out: sealed_in };
        let memory = Arc::new(Pool::default());
        if ctx.host.compute.width() > 2 || ctx.health.link().is_long() {
            // Waiting for the buffer of an uploaded pack would leave processors or the link idle.
            memory.give(Vec::new());
        }
        let target = ctx.config.pack_bytes as usize;
        let entropy = ctx.host.entropy.clone();
        let buffers = memory.clone();
        let fill = async move {
            Fill { target, entropy: &*entropy, slots, memory: buffers, out: full_in }.run(offered).await
        };
        let owned = (*ctx).clone();
        let topology = self.topology.clone();
        let coding = self.coding.clone();
        let upload = async move {
            Upload { ctx: &owned, topology: &topology, coding: &coding, memory, out: uploaded_in }
                .run(full)
                .await
        };
        let commit = Commit { catalogue, session: *session, ledger: tracker, report };

        let store = async {
            if self.options.dry_run {
                return count(sealed, report).await;
            }
            let offer = offer_trees(sealed, &*ctx.chunks, offered_in);
            tokio::try_join!(offer, spawned(fill), spawned(upload), commit.run(uploaded)).map(drop)
        };
        let seal = async {
            if let Some(confirmed) = self.keys_confirmed {
                confirmed.wait().await;
            }
            seal.run(new).await
        };
        tokio::try_join!(dedup.run(chunks), seal, store).map(drop)
    }
}

/// Passes sealed chunks on, and offers the tree chunks among them to the local cache.
async fn offer_trees(
    mut sealed: mpsc::Receiver<Vec<SealedChunk>>,
    cache: &dyn ChunkSource,
    out: mpsc::Sender<Vec<SealedChunk>>,
) -> Result<()> {
    while let Some(job) = sealed.recv().await {
        let trees = job.iter().filter(|chunk| chunk.kind == PackKind::Tree);
        let trees: Vec<_> = trees.map(|chunk| (chunk.id, chunk.sealed.clone())).collect();
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = out.send(job).await;
        if !trees.is_empty() {
            cache.offer(trees).await;
        }
    }
    Ok(())
}

/// The last stage of a dry run: counts the sealed chunks and drops them.
async fn count(mut sealed: mpsc::Receiver<Vec<SealedChunk>>, report: &Report) -> Result<()> {
    while let Some(job) = sealed.recv().await {
        let bytes: usize = job.iter().map(|chunk| chunk.sealed.len()).sum();
        report.count(|stats| stats.bytes_packed += bytes as u64);
    }
    Ok(())
}
