//! Finds the sources of patched chunks that still have overwritten bytes.
//!
//! Only a patch tells which ranges it uses, and only a source's bytes tell whether an earlier erasure has blanked
//! the others. So this downloads the patches, and the sources that no snapshot has whole.

use super::used::Used;
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::fetch::unknown;
use crate::format::ChunkSource;
use crate::list::Snapshot;
use crate::patched::{PatchedChunks, for_each_chunk};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Chunks per read. Each has at most 4 MiB.
const CHUNKS_PER_READ: usize = 32;

pub(super) async fn find_dirty(
    repository: &Repository,
    snapshots: &[Snapshot],
) -> Result<BTreeMap<ChunkId, Used>> {
    let trees: Arc<dyn ChunkSource> = repository.trees();
    let mut used = BTreeMap::<ChunkId, Used>::new();
    let mut all = PatchedChunks::of(&trees, snapshots, Err).await?;
    while let Some((batch, patches)) = all.next(&repository.reader(), |patched| &patched.sources[..1]).await?
    {
        for patched in batch {
            let id = &patched.sources[0].id;
            let patch = patches
                .get(id)
                .cloned()
                .ok_or_else(|| unknown(id))?
                .map_err(|why| Error::at(&"a patch", why))?;
            for extent in patched.extents(&patch)?.into_iter().filter(|extent| extent.source > 1) {
                let source = patched.sources[usize::from(extent.source) - 1];
                used.entry(source.id)
                    .or_default()
                    .add_range(extent.offset..extent.offset + extent.len, source.len);
            }
        }
    }
    used.retain(|_, used| used.is_partial());
    if used.is_empty() {
        return Ok(used);
    }
    // The first is the chunk itself or its own patch, which has no unused byte.
    for_each_chunk(&trees, snapshots, Err, |_, chunks| _ = used.remove(&chunks.stored()[0].id)).await?;
    let mut read = read(repository, used.keys().copied().collect());
    while let Some((id, bytes)) = read.try_next().await? {
        if used.get(&id).and_then(|used| used.blank(&bytes)).is_some_and(|blanked| blanked == bytes) {
            used.remove(&id);
        }
    }
    Ok(used)
}

/// Reads and verifies data chunks.
pub(super) fn read(repository: &Repository, ids: Vec<ChunkId>) -> BoxStream<'_, Result<(ChunkId, Bytes)>> {
    let page = move |ids: Vec<ChunkId>| async move {
        let read = repository.reader().read(PackKind::Data, &ids).await?.into_iter();
        let read = read.map(|(id, bytes)| Ok((id, bytes.map_err(|why| Error::at(&"a shared chunk", why))?)));
        Ok::<_, Error>(stream::iter(read.collect::<Vec<Result<_>>>()))
    };
    stream::iter(ids).chunks(CHUNKS_PER_READ).then(page).try_flatten().boxed()
}
