//! The client's view of a catalogue that was loaded from its exports. It answers reads only.

use crate::activity;
use async_trait::async_trait;
use farshore_client::api::{
    CatalogueApi, ChunkPlace, ClusterStatus, Dates, GarbageReport, Located, OpenedSession, PackPage,
    SnapshotCommitted, SnapshotPage, Topology,
};
use farshore_client::{Error, Result};
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::{
    ChunkRecord, PackCommit, PackRecord, RepoChange, RepoRecord, RepoSettings, SnapshotRecord,
};
use farshore_core::id::{
    ChunkId, ClusterId, NodeId, Ordinal, PackNo, RepoId, SessionId, ShardId, SnapshotId,
};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::Name;
use farshore_node::catalogue::View;
use farshore_node::offline::StoredShards;
use farshore_node::offline::outline::Outline;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Histories reuse pack numbers, so the bits from here on hold the number of the history.
const HISTORY_SHIFT: u32 = 56;

pub(super) struct ExportedCatalogue {
    pub cluster: ClusterId,
    pub view: View,
    /// Set if `view` is only an outline.
    pub outline: Option<Outline>,
    /// Other histories. Their snapshots, chunks and packs are added to those of `view`.
    pub forks: Vec<View>,
    pub shards: Arc<StoredShards>,
}

impl ExportedCatalogue {
    fn views(&self) -> impl Iterator<Item = &View> {
        std::iter::once(&self.view).chain(&self.forks)
    }

    /// Like [`Self::views`], with all chunks and the state of all packs.
    async fn whole_views(&self) -> Result<Vec<&View>> {
        let own = match &self.outline {
            Some(outline) => activity::during(outline.whole(crate::process::warn)).await.map_err(corrupt)?,
            None => &self.view,
        };
        Ok(std::iter::once(own).chain(&self.forks).collect())
    }

    /// Makes a record list exactly the shards that the stores have. They are read by name, so a
    /// shard that was rebuilt after the export can stand under any node.
    fn as_found(&self, mut pack: PackRecord, history: usize) -> PackRecord {
        pack.no = numbered(pack.no, history);
        let stripe = pack.stripe.id;
        for (shard, index) in pack.stripe.shards.iter_mut().zip(0..) {
            shard.node = self.shards.has(ShardId { stripe, index }).then(|| shard.node.unwrap_or(NodeId(0)));
        }
        pack
    }
}

fn numbered(pack: PackNo, history: usize) -> PackNo {
    PackNo(pack.0 | (history as u64) << HISTORY_SHIFT)
}

fn corrupt(error: impl ToString) -> Error {
    Error::Corrupt { what: "the exported catalogue".into(), why: error.to_string() }
}

fn needs_cluster<T>() -> Result<T> {
    Err(Error::Invalid("this needs a running cluster, and --store only reads".into()))
}

#[async_trait]
impl CatalogueApi for ExportedCatalogue {
    async fn topology(&self) -> Result<Topology> {
        let nodes = self.view.nodes().map_err(corrupt)?;
        let applied = self.view.applied();
        Ok(Topology { cluster: self.cluster, nodes, leader: None, applied, slow: Vec::new() })
    }

    async fn get_repository(&self, name: &Name) -> Result<RepoRecord> {
        let found = self.view.repo_by_name(name.as_str()).map_err(corrupt)?;
        found.ok_or_else(|| Error::RepositoryMissing(name.to_string()))
    }

    async fn list_snapshots(
        &self,
        repo: RepoId,
        after: Option<SnapshotId>,
        trash: bool,
    ) -> Result<SnapshotPage> {
        let mut rows = BTreeMap::new();
        let mut ends = BTreeSet::new();
        for view in self.views() {
            let page = if trash {
                view.trash(repo, after, PAGE_ROWS_MAX)
            } else {
                view.snapshots(repo, after, PAGE_ROWS_MAX, false)
            };
            let page = page.map_err(corrupt)?;
            ends.extend(page.next);
            for row in page.rows {
                let marks = view.marks(repo, row.id).map_err(corrupt)?;
                rows.entry(row.id).or_insert((row, marks));
            }
        }
        // The page is complete only as far as that of every history goes.
        rows.retain(|id, _| ends.first().is_none_or(|end| id <= end));
        let (snapshots, marks) = rows.into_values().unzip();
        Ok(SnapshotPage { marks, more: !ends.is_empty(), snapshots })
    }

    async fn dates(&self, repo: RepoId) -> Result<Dates> {
        let mut dates = Dates::default();
        for view in self.views() {
            let mut next = Some(None);
            while let Some(after) = next {
                let page = view.dates(repo, after).map_err(corrupt)?;
                dates.given.extend(page.rows);
                next = page.next.map(Some);
            }
        }
        Ok(dates)
    }

    async fn settings(&self, repo: RepoId) -> Result<(RepoSettings, u64)> {
        Ok((self.view.settings(repo).map_err(corrupt)?, self.view.time_ms()))
    }

    async fn locate(&self, repo: RepoId, ids: &[ChunkId]) -> Result<Located> {
        let mut located = Located { places: vec![None; ids.len()], ..Located::default() };
        let mut known = match &self.outline {
            Some(outline) => outline.locate(repo, ids).await,
            None => None,
        };
        let views = if known.is_some() { vec![&self.view] } else { self.whole_views().await? };
        for (history, view) in views.into_iter().enumerate() {
            let chunks = match known.take() {
                Some(known) => known.into_iter().map(Some).collect(),
                None => view.locate(repo, ids, |pack| Ok(self.shards.can_read(pack))).map_err(corrupt)?,
            };
            for (place, chunk) in located.places.iter_mut().zip(chunks) {
                let found = place.as_ref().and_then(|place| located.packs.get(&place.pack));
                let is_readable = found.is_some_and(|pack| !pack.stripe.is_lost(|_| true));
                let Some(ChunkRecord { ordinal, pack: no, offset, len, .. }) = chunk.filter(|_| !is_readable)
                else {
                    continue;
                };
                let pack = numbered(no, history);
                *place = Some(ChunkPlace { ordinal, pack, offset, len });
                if !located.packs.contains_key(&pack) {
                    located.packs.extend(
                        view.pack(no).map_err(corrupt)?.map(|row| (pack, self.as_found(row, history))),
                    );
                }
            }
        }
        Ok(located)
    }

    async fn list_packs(&self, repo: RepoId, from: PackNo) -> Result<PackPage> {
        let history = (from.0 >> HISTORY_SHIFT) as usize;
        let Some(view) = self.whole_views().await?.get(history).copied() else {
            return Ok(PackPage { packs: Vec::new(), next: None });
        };
        let page = view.packs(repo, PackNo(from.0 % (1 << HISTORY_SHIFT)), PAGE_ROWS_MAX).map_err(corrupt)?;
        let mut packs = Vec::new();
        for pack in page.rows {
            // Garbage is deleted after the export that records it as such.
            if !view.is_condemned_pack(repo, pack.no).map_err(corrupt)? {
                packs.push(self.as_found(pack, history));
            }
        }
        let next_history = (history < self.forks.len()).then(|| numbered(PackNo(0), history + 1));
        Ok(PackPage { packs, next: page.next.map(|next| numbered(next, history)).or(next_history) })
    }

    async fn create_repository(&self, _: RepoRecord) -> Result<RepoRecord> {
        needs_cluster()
    }
    async fn open_session(&self, _: SessionId, _: RepoId, _: u64) -> Result<OpenedSession> {
        needs_cluster()
    }
    async fn renew_session(&self, _: SessionId) -> Result<()> {
        needs_cluster()
    }
    async fn close_session(&self, _: SessionId) -> Result<()> {
        needs_cluster()
    }
    async fn lookup(&self, _: SessionId, _: RepoId, _: &[ChunkId]) -> Result<Vec<Option<Ordinal>>> {
        needs_cluster()
    }
    async fn commit_packs(&self, _: SessionId, _: Vec<PackCommit>) -> Result<Vec<PackCommitted>> {
        needs_cluster()
    }
    async fn commit_snapshot(
        &self,
        _: SessionId,
        _: SnapshotRecord,
        _: Option<SnapshotId>,
    ) -> Result<SnapshotCommitted> {
        needs_cluster()
    }
    async fn change_repository(&self, _: RepoId, _: RepoChange) -> Result<u32> {
        needs_cluster()
    }
    async fn collect_garbage(&self, _: RepoId, _: bool) -> Result<GarbageReport> {
        needs_cluster()
    }
    async fn status(&self) -> Result<ClusterStatus> {
        needs_cluster()
    }
}
