//! Goes through the patched chunks of many snapshots in bounded memory, for a check, an erasure or a failed read.

use crate::api::CatalogueApi;
use crate::error::{Error, Result};
use crate::fetch::{ChunkReader, Fetched};
use crate::format::content::{Patched, SourceChunk};
use crate::format::{ChunkSource, Content, ContentIter, Node};
use crate::keyring::KeyRing;
use crate::list::{Filter, Snapshot, snapshots};
use crate::walk::{Step, Walk};
use farshore_core::catalogue::PackKind;
use farshore_core::id::{ChunkId, sum_parts};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Patched chunks that are held at once, at about 300 bytes each. More take further walks.
const PAGE_CHUNKS_MAX: usize = 1 << 18;
/// Plaintext that is read at once.
const BATCH_BYTES: u64 = 64 << 20;

/// The checksum of a path, and an offset in its file. The versions of one region share most sources, so in this
/// order each source is read about once.
type Key = ([u8; 8], u64, Patched);

/// Calls `each` with the path's checksum and the list, after each chunk of each distinct file. `on_damage`
/// decides whether an unreadable tree ends the walk.
pub(crate) async fn for_each_chunk(
    trees: &Arc<dyn ChunkSource>,
    snapshots: &[Snapshot],
    on_damage: fn(Error) -> Result<()>,
    mut each: impl FnMut([u8; 8], &ContentIter),
) -> Result<()> {
    let mut seen = BTreeSet::new();
    for snapshot in snapshots {
        let mut walk = Walk::new(trees.clone(), snapshot.info.root);
        while let Some(step) = walk.next().await {
            let (path, walked) = match step {
                Step::Entry(path, entry) => match entry.node {
                    Node::Dir { root } if !seen.insert(root) => {
                        walk.skip();
                        continue;
                    }
                    Node::File { content: Content::List { root }, .. } if !seen.insert(root) => continue,
                    Node::File { content: content @ (Content::Inline(_) | Content::List { .. }), size } => {
                        let mut chunks = ContentIter::new(trees.clone(), &content);
                        let sum = sum_parts(&[path.as_bytes()]);
                        let walked = loop {
                            match chunks.next_within(size).await {
                                Ok(Some(_)) => each(sum, &chunks),
                                end => break end.map(drop),
                            }
                        };
                        (path, walked)
                    }
                    _ => continue,
                },
                Step::Broken(path, error) => (path, Err(error)),
                Step::Leave => continue,
            };
            match walked {
                Err(error) if error.is_of_data() => {
                    on_damage(Error::at(&format!("{}:/{path}", snapshot.id.short()), error.into()))?
                }
                other => other?,
            }
        }
    }
    Ok(())
}

/// The layouts of the patched chunks, from the newest snapshot on, until a page is full or a tree is damaged.
pub(crate) async fn find_layouts(
    api: Arc<dyn CatalogueApi>,
    ring: Arc<KeyRing>,
    trees: Arc<dyn ChunkSource>,
) -> Result<BTreeSet<Patched>> {
    let mut all = snapshots(&*api, &ring, &Filter::default()).await?.snapshots;
    all.reverse();
    let mut layouts = BTreeSet::new();
    let collect = |_, chunks: &ContentIter| {
        if layouts.len() < PAGE_CHUNKS_MAX {
            layouts.extend(chunks.patched().cloned());
        }
    };
    match for_each_chunk(&trees, &all, Err, collect).await {
        Err(error) if !error.is_of_data() => Err(error),
        _ => Ok(layouts),
    }
}

/// The plaintext of some stored chunks.
pub(crate) type Sources = BTreeMap<ChunkId, Result<bytes::Bytes, Arc<Error>>>;

/// The distinct patched chunks, in batches.
pub(crate) struct PatchedChunks<'a> {
    trees: &'a Arc<dyn ChunkSource>,
    snapshots: &'a [Snapshot],
    on_damage: fn(Error) -> Result<()>,
    page: BTreeSet<Key>,
    /// The last of the page, if the next walk may find more.
    end: Option<Key>,
}

impl<'a> PatchedChunks<'a> {
    pub async fn of(
        trees: &'a Arc<dyn ChunkSource>,
        snapshots: &'a [Snapshot],
        on_damage: fn(Error) -> Result<()>,
    ) -> Result<Self> {
        let mut all = PatchedChunks { trees, snapshots, on_damage, page: BTreeSet::new(), end: None };
        all.load().await?;
        Ok(all)
    }

    async fn load(&mut self) -> Result<()> {
        let PatchedChunks { page, end, .. } = self;
        let collect = |path, chunks: &ContentIter| {
            let key = chunks.patched().map(|patched| (path, chunks.offset(), patched.clone()));
            page.extend(key.filter(|key| Some(key) > end.as_ref()));
            if page.len() > PAGE_CHUNKS_MAX {
                page.pop_last();
            }
        };
        for_each_chunk(self.trees, self.snapshots, self.on_damage, collect).await?;
        self.end = if self.page.len() == PAGE_CHUNKS_MAX { self.page.last().cloned() } else { None };
        Ok(())
    }

    /// The next chunks, with the plaintext of the sources that `wanted` gives for each. `None` at the end.
    pub async fn next(
        &mut self,
        reader: &Arc<ChunkReader>,
        wanted: fn(&Patched) -> &[SourceChunk],
    ) -> Result<Option<(BTreeSet<Patched>, Sources)>> {
        if self.page.is_empty() && self.end.is_some() {
            self.load().await?;
        }
        let mut batch = BTreeSet::new();
        let mut ids = BTreeSet::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some((.., patched)) = self.page.pop_first()
        {
            let new = wanted(&patched).iter().filter(|source| ids.insert(source.id));
            bytes += new.map(|source| u64::from(source.len)).sum::<u64>();
            batch.insert(patched);
        }
        if batch.is_empty() {
            return Ok(None);
        }
        let read: Vec<Fetched> = reader.read(PackKind::Data, &Vec::from_iter(ids)).await?;
        Ok(Some((batch, read.into_iter().collect())))
    }
}
