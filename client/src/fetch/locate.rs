//! Asks the catalogue where chunks are.

use super::{ChunkReader, FetchPlan};
use crate::api::Located;
use crate::error::Result;
use farshore_core::id::ChunkId;
use farshore_core::limits::{LOCATE_BATCH_FIRST, LOCATES_IN_FLIGHT, LOOKUP_CHUNKS_MAX};
use futures_util::future::try_join_all;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::Instant;

/// A locate call faster than this did not wait for the disk, so the next ones can be larger.
const FAST_LOCATE: Duration = Duration::from_secs(1);

impl ChunkReader {
    /// Locates chunks and plans the reads. Duplicate ids are read once.
    pub(crate) async fn plan(&self, ids: &[ChunkId]) -> Result<FetchPlan> {
        let mut seen = BTreeSet::new();
        let distinct: Vec<ChunkId> = ids.iter().copied().filter(|id| seen.insert(*id)).collect();
        let mut rest = distinct.as_slice();
        let mut located = Located::default();
        while !rest.is_empty() {
            let is_fast = self.locates_fast.load(Ordering::Relaxed);
            let most = if is_fast { LOOKUP_CHUNKS_MAX * LOCATES_IN_FLIGHT } else { LOCATE_BATCH_FIRST };
            let (now, later) = rest.split_at(most.min(rest.len()));
            let asked = Instant::now();
            let repo = self.keys.repo();
            let pages =
                try_join_all(now.chunks(LOOKUP_CHUNKS_MAX).map(|ids| self.api.locate(repo, ids))).await?;
            self.health.link().record_round_trip(asked.elapsed());
            self.locates_fast.store(asked.elapsed() < FAST_LOCATE, Ordering::Relaxed);
            for mut page in pages {
                located.places.append(&mut page.places);
                located.packs.append(&mut page.packs);
            }
            rest = later;
        }
        Ok(FetchPlan::new(&distinct, located))
    }
}
