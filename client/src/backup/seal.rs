//! Compresses and encrypts new chunks in parallel, preserving their order. They are verified later,
//! in their pack.

use super::read::BudgetedChunk;
use crate::budget::Budget;
use crate::crypto::RepoKeys;
use crate::error::Result;
use crate::format::{Compression, Pool, Sealer};
use farshore_core::catalogue::PackKind;
use farshore_core::host::Host;
use farshore_core::id::ChunkId;
use futures_util::StreamExt;
use futures_util::stream::FuturesOrdered;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::mpsc::{Receiver, Sender};

/// Plaintext bytes per job: enough to amortize the thread handoff, few enough to spread across
/// cores.
const JOB_BYTES: usize = 512 << 10;
/// Maximum chunks per job.
const JOB_CHUNKS: usize = 256;

/// A chunk ready for a pack.
pub(crate) struct SealedChunk {
    /// The chunk's id.
    pub id: ChunkId,
    /// Which kind of pack it goes to.
    pub kind: PackKind,
    /// The compressed and encrypted bytes.
    pub sealed: Vec<u8>,
}

/// The seal stage.
pub(crate) struct Seal<'a> {
    /// Thread pool and randomness.
    pub host: &'a Host,
    /// The encryption keys.
    pub keys: RepoKeys,
    /// The compression setting.
    pub compression: Compression,
    /// Whether to pad chunks to obscure their lengths.
    pub padded: bool,
    /// Receives the sealed chunks, one batch per job.
    pub out: Sender<Vec<SealedChunk>>,
}

type Running = Pin<Box<dyn Future<Output = Vec<SealedChunk>> + Send>>;

impl Seal<'_> {
    /// Runs until deduplication ends.
    pub(crate) async fn run(self, mut chunks: Receiver<BudgetedChunk>) -> Result<()> {
        let jobs_max = Budget::of(&*self.host.compute).jobs() + 1;
        let sealers = Arc::new(Pool::default());
        let mut running: FuturesOrdered<Running> = FuturesOrdered::new();
        let mut waiting: Vec<BudgetedChunk> = Vec::with_capacity(JOB_CHUNKS);
        let mut open = true;
        while open || !waiting.is_empty() || !running.is_empty() {
            while !waiting.is_empty() && running.len() < jobs_max {
                let job = cut_job(&mut waiting);
                running.push_back(self.start(job, sealers.clone()));
            }
            tokio::select! {
                biased;
                count = chunks.recv_many(&mut waiting, JOB_CHUNKS), if open && waiting.is_empty() => open = count > 0,
                done = running.next(), if !running.is_empty() => {
                    // A closed channel means that a later stage failed. Its error ends this stage
                    // too.
                    if let Some(done) = done {
                        let _ = self.out.send(done).await;
                    }
                }
            }
        }
        Ok(())
    }

    /// Submits a job immediately. The returned future only waits for its result.
    fn start(&self, job: Vec<BudgetedChunk>, sealers: Arc<Pool<Sealer>>) -> Running {
        // Generate the salts here, in order, to keep simulated runs deterministic.
        let mut salts = vec![[0; 16]; job.len()];
        self.host.entropy.fill(salts.as_flattened_mut());
        let keys = self.keys.clone();
        let compression = self.compression;
        let padded = self.padded;
        let (send, receive) = tokio::sync::oneshot::channel();
        self.host.compute.submit(Box::new(move || {
            let make = || Sealer::new(compression).padding(padded);
            let _ = send.send(sealers.lend(make, |sealer| seal_all(sealer, &keys, job, salts)));
        }));
        Box::pin(
            async move { receive.await.expect("a compute job ends by sending its value unless it panicked") },
        )
    }
}

/// Takes one job's worth of chunks from the front of the queue.
fn cut_job(waiting: &mut Vec<BudgetedChunk>) -> Vec<BudgetedChunk> {
    let mut bytes = 0;
    let count = waiting.iter().take_while(|held| {
        let fits = bytes < JOB_BYTES;
        bytes += held.chunk.plain.len();
        fits
    });
    let count = count.count();
    waiting.drain(..count).collect()
}

fn seal_all(
    sealer: &mut Sealer,
    keys: &RepoKeys,
    job: Vec<BudgetedChunk>,
    salts: Vec<[u8; 16]>,
) -> Vec<SealedChunk> {
    let seal = |(held, salt): (BudgetedChunk, [u8; 16])| {
        let id = held.chunk.id;
        let kind = held.chunk.kind;
        SealedChunk { id, kind, sealed: sealer.seal(keys, kind, &id, &held.chunk.plain, salt) }
    };
    job.into_iter().zip(salts).map(seal).collect()
}
