//! Restores snapshots from copies of the stores, without any node, through the code of `--store`.

use crate::agent::{PASSPHRASE, Promise};
use crate::disk::DiskImage;
use crate::plan::repository_name;
use crate::tree::{self, SimTarget, Tree};
use anyhow::{Context, ensure};
use farshore_client::list::Filter;
use farshore_client::progress::Silent;
use farshore_client::{Repository, restore};
use farshore_core::host::Host;
use farshore_node::offline::NodeDir;
use farshore_sdk::stores::{Need, StoredCluster};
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
    let stored = StoredCluster::open(stores.into_iter().map(node).collect(), None).await?;
    let name = repository_name(repository);
    let (client, _) = stored.into_client(host, &name, Need::Catalogue, &[])?;
    Ok(client.open_repository(&name, PASSPHRASE).await?)
}

/// Restores a snapshot, and compares it with the files of its time.
pub(crate) async fn compare(repository: &Repository, promise: &Promise) -> anyhow::Result<()> {
    let (snapshot, _) = repository.resolve(promise.id.as_bytes(), &Filter::default()).await?;
    let target = SimTarget::with(Tree::new());
    let options = restore::Options::default();
    let restored = repository.restore(&snapshot, &options, &target, &Silent).await;
    restored.with_context(|| format!("snapshot {} does not restore", promise.id))?;
    let differences = tree::differences(&promise.tree, &target.tree());
    ensure!(differences.is_empty(), "snapshot {} differs: {}", promise.id, differences[0]);
    Ok(())
}
