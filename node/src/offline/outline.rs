//! Serves a few chunks from an [outline](crate::catalogue::outline), and loads the whole catalogue once more
//! are wanted.

use super::cache::Cache;
use super::chunk_index::ChunkIndex;
use super::{OfflineError, StoredShards, load_whole};
use crate::catalogue::{CatalogueError, View};
use crate::catalogue_rebuild::branches::Found;
use crate::catalogue_rebuild::inventory::Source;
use crate::catalogue_rebuild::{FoundStripes, skipped_exports};
use farshore_core::catalogue::ChunkRecord;
use farshore_core::health::NodeHealth;
use farshore_core::id::{ChunkId, ClusterId, RepoId};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

/// What completes a view that is only an outline.
pub struct Outline {
    pub(super) cluster: ClusterId,
    pub(super) view: View,
    pub(super) index: ChunkIndex,
    pub(super) shards: Arc<StoredShards>,
    pub(super) stripes: FoundStripes,
    pub(super) cache: Option<Cache>,
    pub(super) report: fn(String),
    pub(super) health: NodeHealth,
    pub(super) whole: OnceCell<View>,
}

impl Outline {
    /// The places of all these chunks, in packs that can be read. `None` if [`Self::whole`] must be asked.
    pub async fn locate(&self, repo: RepoId, ids: &[ChunkId]) -> Option<Vec<ChunkRecord>> {
        if self.whole.initialized() {
            return None;
        }
        let chunks = self.index.locate(self.source(), &self.view, repo, ids).await?;
        let is_readable = |chunk: &ChunkRecord| {
            self.view.pack(chunk.pack).ok().flatten().is_some_and(|pack| self.shards.can_read(&pack))
        };
        chunks.iter().all(is_readable).then_some(chunks)
    }

    /// The whole catalogue, which the first call loads. If that is older than the outline, `warn` is told why.
    pub async fn whole(&self, warn: fn(&str)) -> Result<&View, OfflineError> {
        let load = async {
            let exports = &self.shards.known.exports;
            let found = Found { source: self.source(), exports, stripes: &self.stripes };
            let view = complete(self.cache.as_ref(), found, warn).await?;
            view.ok_or(OfflineError::TooFew { cluster: self.cluster, more: 1 })
        };
        self.whole.get_or_try_init(|| Box::pin(load)).await
    }

    fn source(&self) -> Source<'_> {
        Source {
            cluster: self.cluster,
            io: self.shards.as_ref(),
            health: &self.health,
            report: &self.report,
            preloaded: None,
        }
    }
}

/// Loads the whole catalogue. A part that the outline has skipped may be damaged, and an older export is then used.
pub(crate) async fn complete(
    cache: Option<&Cache>,
    found: Found<'_>,
    mut warn: impl FnMut(&str),
) -> Result<Option<View>, CatalogueError> {
    let mut unusable = BTreeMap::new();
    let Some(loaded) = load_whole(cache, found, None, &mut unusable).await? else { return Ok(None) };
    if !unusable.is_empty() {
        skipped_exports(found.exports, &loaded.chain, &unusable).0.iter().for_each(|why| warn(why));
    }
    Ok(Some(loaded.view))
}
