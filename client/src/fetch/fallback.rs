//! Reads a chunk of a file in another stored form, once the one in the file's list has failed.
//!
//! A chunk has the same id whole and patched. The catalogue knows the whole form. Only the lists of files
//! know a patched one, so the first failure that needs those starts a walk of the snapshots.

use super::{ChunkReader, Fetched, unknown};
use crate::error::{Error, Result};
use crate::format::content::Patched;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::host::compute;
use farshore_core::id::ChunkId;
use farshore_core::limits::FALLBACK_CHUNKS_MAX;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::OnceCell;

/// Collects the patched chunks of a repository.
pub(crate) type LayoutSearch =
    Box<dyn Fn(Arc<ChunkReader>) -> BoxFuture<'static, Result<BTreeSet<Patched>>> + Send + Sync>;

#[derive(Default)]
pub(super) struct Layouts {
    search: Option<LayoutSearch>,
    found: OnceCell<BTreeSet<Patched>>,
}

impl ChunkReader {
    #[must_use]
    pub(crate) fn with_layout_search(self, search: Option<LayoutSearch>) -> Self {
        ChunkReader { layouts: Layouts { search, found: OnceCell::new() }, ..self }
    }

    /// The patched forms of a chunk, apart from the one that was `tried`.
    pub(crate) async fn other_layouts(
        self: &Arc<Self>,
        id: ChunkId,
        tried: Option<&Patched>,
    ) -> Result<Vec<Patched>> {
        let Some(search) = &self.layouts.search else { return Ok(Vec::new()) };
        let all = self.layouts.found.get_or_try_init(|| search(self.clone())).await?;
        let own = all.range(Patched { id, len: 0, sources: Vec::new() }..).take_while(|one| one.id == id);
        Ok(own.filter(|one| Some(*one) != tried).cloned().collect())
    }

    /// Fails with the error of the form that was `tried`, unless the cluster fails meanwhile.
    async fn read_other_form(
        self: &Arc<Self>,
        id: ChunkId,
        tried: Option<&Patched>,
        error: Arc<Error>,
    ) -> Result<Bytes, Arc<Error>> {
        if tried.is_some()
            && let Some(mut whole) = self.read_all(&[id]).await?
        {
            return Ok(whole.remove(0));
        }
        for layout in self.other_layouts(id, tried).await? {
            let ids = Vec::from_iter(layout.sources.iter().map(|source| source.id));
            let Some(sources) = self.read_all(&ids).await? else { continue };
            let keys = self.keys.clone();
            if let Ok(bytes) = compute(self.processors(), move || layout.assemble(&keys, &sources)).await {
                return Ok(bytes);
            }
        }
        Err(error)
    }

    /// Stored chunks in the given order. `None` if one is unknown or damaged.
    async fn read_all(self: &Arc<Self>, ids: &[ChunkId]) -> Result<Option<Vec<Bytes>>, Arc<Error>> {
        let read = BTreeMap::from_iter(self.read(PackKind::Data, ids).await?);
        let bytes_of = |id: &ChunkId| read.get(id).cloned().unwrap_or_else(|| Err(unknown(id).into()));
        match ids.iter().map(bytes_of).collect::<Result<Vec<Bytes>, Arc<Error>>>() {
            Err(error) if error.is_of_data() => Ok(None),
            all => all.map(Some),
        }
    }
}

/// The failed chunks of one fetch.
pub(super) struct Fallback {
    reader: Arc<ChunkReader>,
    /// The layouts by which the fetch reads patched chunks.
    tried: BTreeMap<ChunkId, Patched>,
    failed: Vec<(ChunkId, Arc<Error>)>,
    running: Option<Shared<BoxFuture<'static, Vec<Fetched>>>>,
}

impl Fallback {
    pub fn new(reader: Arc<ChunkReader>, tried: BTreeMap<ChunkId, Patched>, missing: &[ChunkId]) -> Self {
        let failed = missing.iter().map(|id| (*id, Arc::new(unknown(id)))).collect();
        Fallback { reader, tried, failed, running: None }
    }

    /// Takes out the chunks that are damaged.
    pub fn take(&mut self, fetched: &mut Vec<Fetched>) {
        fetched.retain(|(id, bytes)| match bytes {
            Err(error) if error.is_of_data() => {
                self.failed.push((*id, error.clone()));
                false
            }
            _ => true,
        });
    }

    /// The final results for some of those. `None` if there are none now. Cancel-safe.
    pub async fn next(&mut self) -> Option<Vec<Fetched>> {
        if self.running.is_none() && !self.failed.is_empty() {
            let count = self.failed.len().min(FALLBACK_CHUNKS_MAX);
            let failed = Vec::from_iter(self.failed.drain(..count));
            let reads = failed.into_iter().map(|(id, error)| self.retry(id, error));
            self.running = Some(join_all(reads).boxed().shared());
        }
        let fetched = self.running.as_mut()?.await;
        self.running = None;
        Some(fetched)
    }

    fn retry(&self, id: ChunkId, error: Arc<Error>) -> BoxFuture<'static, Fetched> {
        let reader = self.reader.clone();
        let tried = self.tried.get(&id).cloned();
        Box::pin(async move { (id, reader.read_other_form(id, tried.as_ref(), error).await) })
    }
}
