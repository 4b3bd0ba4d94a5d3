//! Restores snapshots from copies of the stores, without any node, as `--store` does.

use crate::agent::{PASSPHRASE, Promise};
use crate::disk::DiskImage;
use crate::plan::repository_name;
use crate::tree::{self, SimTarget, Tree};
use anyhow::{Context, ensure};
use async_trait::async_trait;
use farshore_client::api::*;
use farshore_client::list::Filter;
use farshore_client::progress::Silent;
use farshore_client::{Client, Error, Repository, Result, restore};
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::{
    ChunkRecord, PackCommit, RepoChange, RepoRecord, RepoSettings, SnapshotRecord,
};
use farshore_core::host::Host;
use farshore_core::id::{ChunkId, NodeId, Ordinal, PackNo, RepoId, SessionId, ShardId, SnapshotId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::Name;
use farshore_node::catalogue::CatalogueError;
use farshore_node::offline::{self, NodeDir, Offline};
use std::sync::Arc;

/// Finds these snapshots of one repository. If it `compares`, it also restores and compares them.
pub(crate) async fn read(
    host: Host,
    stores: Vec<DiskImage>,
    promises: Vec<Arc<Promise>>,
    compares: bool,
) -> anyhow::Result<()> {
    let Some(first) = promises.first() else { return Ok(()) };
    let repository = open(host, stores, first.repository).await?;
    for promise in &promises {
        if compares {
            compare(&repository, promise).await?;
        } else {
            repository.resolve(promise.id.as_bytes(), &Filter::default()).await?;
        }
    }
    Ok(())
}

pub(crate) async fn open(
    host: Host,
    stores: Vec<DiskImage>,
    repository: usize,
) -> anyhow::Result<Repository> {
    let node =
        |disk: DiskImage| NodeDir { store: "store".into(), disk: Arc::new(disk), prefix: String::new() };
    let offline = offline::open(stores.into_iter().map(node).collect()).await?;
    let shards = offline.shards.clone();
    let client = Client::from_parts(host, Arc::new(Exported(offline)), shards);
    Ok(client.open_repository(&repository_name(repository), PASSPHRASE).await?)
}

/// Restores a snapshot, and compares it with the files of its time.
pub(crate) async fn compare(repository: &Repository, promise: &Promise) -> anyhow::Result<()> {
    let (snapshot, _) = repository.resolve(promise.id.as_bytes(), &Filter::default()).await?;
    let (target, options) = (SimTarget::with(Tree::new()), restore::Options::default());
    let restored = repository.restore(&snapshot, &options, &target, &Silent).await;
    restored.with_context(|| format!("snapshot {} does not restore", promise.id))?;
    let differences = tree::differences(&promise.tree, &target.tree());
    ensure!(differences.is_empty(), "snapshot {} differs: {}", promise.id, differences[0]);
    Ok(())
}

/// Answers the calls of a restore from the exported catalogue.
struct Exported(Offline);

fn corrupt(error: CatalogueError) -> Error {
    Error::Corrupt { what: "the exported catalogue".into(), why: error.to_string() }
}

fn needs_cluster<T>() -> Result<T> {
    Err(Error::Invalid("this needs a running cluster".into()))
}

#[async_trait]
impl CatalogueApi for Exported {
    async fn topology(&self) -> Result<Topology> {
        let (nodes, applied) = (self.0.view.nodes().map_err(corrupt)?, self.0.view.applied());
        Ok(Topology { cluster: self.0.cluster, nodes, leader: None, applied, slow: Vec::new() })
    }
    async fn get_repository(&self, name: &Name) -> Result<RepoRecord> {
        let found = self.0.view.repo_by_name(name.as_str()).map_err(corrupt)?;
        found.ok_or_else(|| Error::RepositoryMissing(name.to_string()))
    }
    async fn list_snapshots(&self, repo: RepoId, after: Option<SnapshotId>, _: bool) -> Result<SnapshotPage> {
        let page = self.0.view.snapshots(repo, after, PAGE_ROWS_MAX, false).map_err(corrupt)?;
        let marks = page.rows.iter().map(|row| self.0.view.marks(repo, row.id).map_err(corrupt));
        Ok(SnapshotPage {
            marks: marks.collect::<Result<_>>()?,
            more: page.next.is_some(),
            snapshots: page.rows,
        })
    }
    async fn locate(&self, repo: RepoId, ids: &[ChunkId]) -> Result<Located> {
        let chunks =
            self.0.view.locate(repo, ids, |pack| Ok(self.0.shards.can_read(pack))).map_err(corrupt)?;
        let mut located = Located::default();
        for chunk in chunks.iter().flatten() {
            let Some(mut pack) = self.0.view.pack(chunk.pack).map_err(corrupt)? else { continue };
            for (shard, index) in pack.stripe.shards.iter_mut().zip(0..) {
                let is_stored = self.0.shards.has(ShardId { stripe: pack.stripe.id, index });
                shard.node = is_stored.then(|| shard.node.unwrap_or(NodeId(0)));
            }
            located.packs.insert(chunk.pack, pack);
        }
        let place =
            |ChunkRecord { ordinal, pack, offset, len, .. }| ChunkPlace { ordinal, pack, offset, len };
        located.places = chunks.into_iter().map(|chunk| chunk.map(place)).collect();
        Ok(located)
    }
    fn feature_level(&self) -> u32 {
        self.0.view.level()
    }

    async fn settings(&self, _: RepoId) -> Result<(RepoSettings, u64)> {
        needs_cluster()
    }
    async fn list_packs(&self, _: RepoId, _: PackNo) -> Result<PackPage> {
        needs_cluster()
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
