//! Commits uploaded packs to the catalogue in batches, and records each chunk's ordinal in the
//! tracker.

use super::report::Report;
use super::tracker::ChunkTracker;
use super::upload::Uploaded;
use crate::api::CatalogueApi;
use crate::error::{Error, Result};
use farshore_core::catalogue::PackCommit;
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::id::SessionId;
use farshore_core::limits::COMMIT_CHUNKS;
use tokio::sync::mpsc::Receiver;

/// Maximum packs per commit.
const PACKS_AT_ONCE: usize = 16;

const _: () = assert!(PACKS_AT_ONCE <= farshore_core::limits::COMMIT_PACKS_MAX);

/// The commit stage.
pub(crate) struct Commit<'a> {
    /// The catalogue to commit to.
    pub catalogue: &'a dyn CatalogueApi,
    /// The session that owns the packs.
    pub session: SessionId,
    /// Records the ordinals of committed chunks.
    pub ledger: &'a ChunkTracker,
    /// The backup's statistics.
    pub report: &'a Report,
}

impl Commit<'_> {
    /// Runs until the last upload is done.
    pub(crate) async fn run(self, mut uploads: Receiver<Uploaded>) -> Result<()> {
        let mut waiting: Vec<Uploaded> = Vec::with_capacity(PACKS_AT_ONCE);
        loop {
            if waiting.is_empty() && uploads.recv_many(&mut waiting, PACKS_AT_ONCE).await == 0 {
                return Ok(());
            }
            let count = batch_len(waiting.iter().map(|upload| upload.pack.chunks.len()));
            self.commit(waiting.drain(..count).collect()).await?;
        }
    }

    async fn commit(&self, batch: Vec<Uploaded>) -> Result<()> {
        let packs: Vec<PackCommit> = batch.iter().map(|upload| upload.pack.clone()).collect();
        let committed = self.catalogue.commit_packs(self.session, packs).await?;
        if committed.len() != batch.len() {
            return Err(Error::Protocol(format!(
                "{} packs sent, {} committed",
                batch.len(),
                committed.len()
            )));
        }
        for (upload, committed) in batch.iter().zip(committed) {
            self.record_ordinals(&upload.pack, &committed)?;
            self.report.stored(upload.pack.len, upload.sent, upload.degraded);
        }
        Ok(())
    }

    fn record_ordinals(&self, pack: &PackCommit, committed: &PackCommitted) -> Result<()> {
        if committed.id != pack.id || committed.ordinals.len() != pack.chunks.len() {
            return Err(Error::Protocol(format!(
                "the commit response does not match pack {}",
                pack.id.short()
            )));
        }
        for (span, ordinal) in pack.chunks.iter().zip(&committed.ordinals) {
            self.ledger.present(span.id, *ordinal);
        }
        Ok(())
    }
}

/// How many packs from the front go into one commit, given their numbers of chunks. At least one.
fn batch_len(packs: impl IntoIterator<Item = usize>) -> usize {
    let mut total = 0;
    let fitting = packs.into_iter().take_while(|chunks| {
        total += chunks;
        total <= COMMIT_CHUNKS
    });
    fitting.count().max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_short_and_never_empty() {
        assert_eq!(batch_len([32; PACKS_AT_ONCE]), PACKS_AT_ONCE);
        assert_eq!(batch_len([COMMIT_CHUNKS - 1, 1, 1]), 2);
        assert_eq!(batch_len([COMMIT_CHUNKS + 1, 1]), 1);
    }
}
