//! Stores each dirty chunk without its unused bytes, and points the snapshots at the new chunks. A bundle
//! shrinks. A source of patched chunks gets zeros in their place, so no patch has to change.
//!
//! A snapshot changes in place, with no copy in the trash. So the new chunks and the new tree are
//! read back from the stores first, and the tree is compared with the old one.

use super::dirty::{DirtyChunks, next_file};
use super::sources::read;
use super::used::Used;
use crate::backup::replay::Replay;
use crate::backup::{Context, Options};
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::fetch::unknown;
use crate::files::Meta;
use crate::format::content::SourceChunk;
use crate::format::tree::are_equal;
use crate::format::{
    ChunkSource, Content, ContentBuilder, ContentChunk, ContentIter, Entry, InBundle, NewChunk, Node, Slice,
    SnapshotInfo,
};
use crate::list::{Snapshot, records};
use crate::progress::Progress;
use crate::snapshot_source::SnapshotSource;
use crate::walk::Walk;
use bytes::Bytes;
use farshore_core::catalogue::{PackKind, Revision, SnapshotRecord};
use farshore_core::id::ChunkId;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns how many of the snapshots were changed. It stops once a new pack is degraded, which must not
/// replace a fully redundant one.
pub(super) async fn run(
    repository: &Repository,
    dirty: &DirtyChunks,
    snapshots: &[Snapshot],
    progress: Arc<dyn Progress>,
) -> Result<u64> {
    let Some(first) = snapshots.first() else { return Ok(0) };
    let ctx = repository.backup_context(Arc::new(SnapshotSource::new(repository, first).0), progress).await?;
    let ctx = ctx.reading_back();
    let options = Options::default();
    // This session protects the new chunks until the snapshots do.
    let session = Replay::open(&ctx, &options).await?;
    let done = Rebundle { repository, ctx: &ctx, dirty }.run(&session, snapshots).await;
    session.close().await;
    done
}

/// The id of each new chunk, by that of the old one.
type Ids = BTreeMap<ChunkId, ChunkId>;

struct Moved {
    bundles: Ids,
    sources: Ids,
    /// The top nodes of long lists.
    lists: Ids,
}

impl Moved {
    /// The items of a list, with the new sources. A chunk's own patch needs its table.
    fn items(&self, mut items: Vec<ContentChunk>) -> Vec<ContentChunk> {
        for at in 1..items.len() {
            if SourceChunk::of(&items[at - 1]).and(SourceChunk::of(&items[at])).is_some() {
                items[at].id = *self.sources.get(&items[at].id).unwrap_or(&items[at].id);
            }
        }
        items
    }
}

struct Rebundle<'a> {
    repository: &'a Repository,
    ctx: &'a Context,
    dirty: &'a DirtyChunks,
}

impl Rebundle<'_> {
    async fn run(&self, session: &Replay<'_>, snapshots: &[Snapshot]) -> Result<u64> {
        let Some(bundles) = self.store(session, &self.dirty.bundles, Used::extract).await? else {
            return Ok(0);
        };
        let Some(sources) = self.store(session, &self.dirty.sources, Used::blank).await? else {
            return Ok(0);
        };
        let mut moved = Moved { bundles, sources, lists: Ids::new() };
        let listed = records(&*self.ctx.catalogue, self.ctx.repo.id, false).await?;
        let mut changed = 0;
        for snapshot in snapshots {
            let at = listed.binary_search_by_key(&snapshot.id, |(record, _)| record.id);
            let (record, _) = &listed[at.map_err(|_| Error::SnapshotMissing(snapshot.id.to_string()))?];
            if !self.store_lists(session, snapshot, &mut moved).await? {
                break;
            }
            let (source, failures) = SnapshotSource::new(self.repository, snapshot);
            let ctx = Context { source: Arc::new(source), ..self.ctx.clone() };
            let options = Options::default();
            let replay = Replay::open(&ctx, &options).await?;
            let is_changed = failures.watch(self.replace(&replay, record, &moved)).await;
            replay.close().await;
            if !is_changed? {
                break;
            }
            changed += 1;
        }
        Ok(changed)
    }

    /// Returns `None` if a new pack is degraded.
    async fn store(
        &self,
        session: &Replay<'_>,
        dirty: &BTreeMap<ChunkId, Used>,
        clean: fn(&Used, &[u8]) -> Option<Vec<u8>>,
    ) -> Result<Option<Ids>> {
        let mut moved = Ids::new();
        let chunks = read(self.repository, dirty.keys().copied().collect()).map(|read| {
            let (old, bytes) = read?;
            let plain = clean(dirty.get(&old).ok_or_else(|| unknown(&old))?, &bytes);
            let plain =
                Bytes::from(plain.ok_or_else(|| Error::corrupt("chunk", "a file reaches beyond its end"))?);
            let id = self.ctx.keys.chunk_id(PackKind::Data, &plain);
            moved.insert(old, id);
            Ok(NewChunk { id, kind: PackKind::Data, plain })
        });
        if session.store(chunks.boxed()).await? {
            return Ok(None);
        }
        let mut read_back = read(self.repository, moved.values().copied().collect());
        while read_back.try_next().await?.is_some() {}
        Ok(Some(moved))
    }

    /// Stores a snapshot's long lists with the new sources. Returns false if a new pack is degraded.
    async fn store_lists(
        &self,
        session: &Replay<'_>,
        snapshot: &Snapshot,
        moved: &mut Moved,
    ) -> Result<bool> {
        let mut walk = Walk::new(self.ctx.chunks.clone(), snapshot.info.root);
        let mut nodes = Vec::new();
        while !moved.sources.is_empty()
            && let Some(content) = next_file(&mut walk, snapshot, |_| true).await?
        {
            let Content::List { root } = content else { continue };
            if moved.lists.contains_key(&root) || !self.dirty.is_in(&content).await? {
                continue;
            }
            let mut list = ContentBuilder::new(self.ctx.keys.clone());
            let mut chunks = ContentIter::new(self.ctx.chunks.clone(), &content);
            while chunks.next().await?.is_some() {
                moved.items(chunks.items()).into_iter().for_each(|item| list.push(item, &mut nodes));
            }
            let Content::List { root: new } = list.finish(&mut nodes) else {
                return Err(Error::corrupt("file", "its long list has few chunks"));
            };
            moved.lists.insert(root, new);
        }
        Ok(nodes.is_empty() || !session.store(stream::iter(nodes).map(Ok).boxed()).await?)
    }

    /// Returns false if a new pack is degraded.
    async fn replace(&self, replay: &Replay<'_>, record: &SnapshotRecord, moved: &Moved) -> Result<bool> {
        let Context { keys, host, .. } = self.ctx;
        let info = SnapshotInfo::open(keys, &record.id, &record.sealed)?;
        let draft = replay.build(info.root, &|_, entry| Some(self.relocate(entry, moved))).await?;
        if draft.is_degraded {
            return Ok(false);
        }
        let stored: Arc<dyn ChunkSource> = self.repository.uncached().trees();
        let top = |root| Entry {
            name: Vec::new(),
            node: Node::Dir { root },
            meta: Meta::default(),
            inconsistent: false,
        };
        if !are_equal((&self.ctx.chunks, top(info.root)), (&stored, top(draft.root))).await? {
            return Err(Error::corrupt(
                format!("snapshot {}", record.id.short()),
                "it cannot be read in full",
            ));
        }
        let sealed = SnapshotInfo { root: draft.root, ..info }.seal_over(
            &record.sealed,
            keys,
            &record.id,
            &*host.entropy,
        )?;
        let revision = Revision::InPlace { expected: record.sealed_hash() };
        replay.commit(&draft, SnapshotRecord { sealed, ..record.clone() }, revision).await.map(|()| true)
    }

    fn relocate(&self, mut entry: Entry, moved: &Moved) -> Entry {
        let Node::File { content, .. } = &mut entry.node else { return entry };
        match content {
            Content::Inline(items) => *items = moved.items(std::mem::take(items)),
            Content::List { root } => *root = *moved.lists.get(root).unwrap_or(root),
            &mut Content::Slice(slice) => {
                let old = &slice.bundle.id;
                if let Some((used, &id)) = self.dirty.bundles.get(old).zip(moved.bundles.get(old))
                    && let Some(offset) = used.offset_of(&slice)
                {
                    *content =
                        Slice { bundle: InBundle { id, len: used.len(), offset }, ..slice }.into_content();
                }
            }
        }
        entry
    }
}
