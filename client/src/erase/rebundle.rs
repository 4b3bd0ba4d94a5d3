//! Stores each dirty bundle without its unused bytes, and points the snapshots at the new bundles.
//!
//! A snapshot changes in place, with no copy in the trash. So the new bundles and the new tree are
//! read back from the stores first, and the tree is compared with the old one.

use super::bundles::DirtyBundles;
use crate::backup::replay::Replay;
use crate::backup::{Context, Options};
use crate::client::Repository;
use crate::error::{Error, Result};
use crate::fetch::unknown;
use crate::files::Meta;
use crate::format::tree::are_equal;
use crate::format::{ChunkSource, Content, Entry, InBundle, NewChunk, Node, Slice, SnapshotInfo};
use crate::list::{Snapshot, records};
use crate::progress::Progress;
use crate::snapshot_source::SnapshotSource;
use bytes::Bytes;
use farshore_core::catalogue::{PackKind, Revision, SnapshotRecord};
use farshore_core::id::ChunkId;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bundles per read. Each has at most about half a MiB.
const BUNDLES_PER_READ: usize = 64;

/// Returns how many of the snapshots were changed. It stops once a new pack is degraded, which must not
/// replace a fully redundant one.
pub(super) async fn run(
    repository: &Repository,
    dirty: &DirtyBundles,
    snapshots: &[Snapshot],
    progress: Arc<dyn Progress>,
) -> Result<u64> {
    let Some(first) = snapshots.first() else { return Ok(0) };
    let ctx = repository.backup_context(Arc::new(SnapshotSource::new(repository, first).0), progress).await?;
    let options = Options::default();
    // This session protects the new bundles until the snapshots do.
    let session = Replay::open(&ctx, &options).await?;
    let done = Rebundle { repository, ctx: &ctx, dirty }.run(&session, snapshots).await;
    session.close().await;
    done
}

/// The id of each new bundle, by that of the old one.
type Moved = BTreeMap<ChunkId, ChunkId>;

struct Rebundle<'a> {
    repository: &'a Repository,
    ctx: &'a Context,
    dirty: &'a DirtyBundles,
}

impl Rebundle<'_> {
    async fn run(&self, session: &Replay<'_>, snapshots: &[Snapshot]) -> Result<u64> {
        let Some(moved) = self.store_bundles(session).await? else { return Ok(0) };
        let listed = records(&*self.ctx.catalogue, self.ctx.repo.id, false).await?;
        let mut changed = 0;
        for snapshot in snapshots {
            let at = listed.binary_search_by_key(&snapshot.id, |(record, _)| record.id);
            let (record, _) = &listed[at.map_err(|_| Error::SnapshotMissing(snapshot.id.to_string()))?];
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
    async fn store_bundles(&self, session: &Replay<'_>) -> Result<Option<Moved>> {
        let mut moved = Moved::new();
        let chunks = self.read(self.dirty.used.keys().copied().collect()).map(|read| {
            let (old, bytes) = read?;
            let plain = self.dirty.used.get(&old).ok_or_else(|| unknown(&old))?.extract(&bytes);
            let plain =
                Bytes::from(plain.ok_or_else(|| Error::corrupt("bundle", "a file reaches beyond its end"))?);
            let id = self.ctx.keys.chunk_id(PackKind::Data, &plain);
            moved.insert(old, id);
            Ok(NewChunk { id, kind: PackKind::Data, plain })
        });
        if session.store(chunks.boxed()).await? {
            return Ok(None);
        }
        let mut read_back = self.read(moved.values().copied().collect());
        while read_back.try_next().await?.is_some() {}
        Ok(Some(moved))
    }

    /// Reads and verifies bundles.
    fn read(&self, ids: Vec<ChunkId>) -> stream::BoxStream<'_, Result<(ChunkId, Bytes)>> {
        let page = move |ids: Vec<ChunkId>| async move {
            let read = self.repository.reader().read(PackKind::Data, &ids).await?.into_iter();
            let read = read.map(|(id, bytes)| {
                Ok((id, bytes.map_err(|why| Error::at(&"a bundle of small files", why))?))
            });
            Ok::<_, Error>(stream::iter(read.collect::<Vec<Result<_>>>()))
        };
        stream::iter(ids).chunks(BUNDLES_PER_READ).then(page).try_flatten().boxed()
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
        if let Node::File { content, .. } = &mut entry.node
            && let Content::Slice(slice) = *content
            && let Some((used, &id)) = self.dirty.used.get(&slice.bundle.id).zip(moved.get(&slice.bundle.id))
            && let Some(offset) = used.offset_of(&slice)
        {
            *content = Slice { bundle: InBundle { id, len: used.len(), offset }, ..slice }.into_content();
        }
        entry
    }
}
