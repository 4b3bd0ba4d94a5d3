//! The two engines that implement [`Kv`], and checksummed records on top of them. Each engine is
//! used where its failure modes are acceptable (docs/design/consensus.md).
#![expect(clippy::disallowed_methods, reason = "this file makes and removes the directories of the engines")]

pub mod conformance;

pub mod record;

pub(crate) mod copy;

pub(crate) mod scratch;

pub mod fjall;

pub mod sled;

pub mod memory;

mod full;

pub mod journal;

mod sync;

#[cfg(test)]
pub(crate) mod testkit;

use crate::disk::CATALOGUE_DIR;
use async_trait::async_trait;
use farshore_core::host::DiskFull;
use farshore_core::host::kv::{Kv, KvError, KvFactory, KvRole};
use farshore_core::limits::{KV_CATALOGUE_CACHE_BYTES, KV_INDEX_CACHE_BYTES};
use farshore_core::os;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

const PUT_AWAY_DIR: &str = "catalogue.damaged";

/// Sizes of the engines' read caches in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KvCache {
    /// For the Raft log and the catalogue. The default, 64 MiB, fits the filters and index blocks
    /// of 10 million chunks.
    pub catalogue: u64,
    /// For the shard index. The default is only 8 MiB, because lookups are for single shards.
    pub index: u64,
}

impl Default for KvCache {
    fn default() -> Self {
        KvCache { catalogue: KV_CATALOGUE_CACHE_BYTES, index: KV_INDEX_CACHE_BYTES }
    }
}

/// The stores of one node below its data directory: `catalogue/` and `index/`.
pub struct RealKv {
    root: PathBuf,
    cache: KvCache,
    open: Mutex<BTreeMap<KvRole, Weak<dyn Kv>>>,
}

impl RealKv {
    /// Uses the stores below `root`, which is created with the first store.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self::with_cache(root, KvCache::default())
    }

    /// Like [`RealKv::new`], with explicit cache sizes.
    pub fn with_cache(root: impl Into<PathBuf>, cache: KvCache) -> Self {
        RealKv { root: root.into(), cache, open: Mutex::default() }
    }

    fn path(&self, role: KvRole) -> PathBuf {
        self.root.join(match role {
            KvRole::Catalogue => CATALOGUE_DIR,
            KvRole::Index => "index",
        })
    }

    fn is_open(&self, role: KvRole) -> bool {
        let open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.get(&role).is_some_and(|store| store.strong_count() > 0)
    }

    fn refuse_if_open(&self, role: KvRole) -> Result<(), KvError> {
        if self.is_open(role) {
            return Err(KvError::InUse);
        }
        Ok(())
    }
}

#[async_trait]
impl KvFactory for RealKv {
    async fn open(&self, role: KvRole) -> Result<Arc<dyn Kv>, KvError> {
        self.refuse_if_open(role)?;
        let root = self.root.clone();
        let path = self.path(role);
        let cache = self.cache;
        let store = blocking(move || {
            let opened = make_root(&root).map_err(io_error).and_then(|()| match role {
                KvRole::Catalogue => fjall::FjallStore::open(&path, cache.catalogue),
                KvRole::Index => sled::SledStore::open(&path, cache.index),
            });
            opened
                .map(|store| full::Watched::around(store, &root))
                .map_err(|error| full::explain(error, &root))
        })
        .await?;
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.insert(role, Arc::downgrade(&store));
        Ok(store)
    }

    async fn discard(&self, role: KvRole) -> Result<(), KvError> {
        if role != KvRole::Index {
            return Err(KvError::Unsupported("be discarded: only the index can be rebuilt"));
        }
        self.refuse_if_open(role)?;
        let root = self.root.clone();
        let path = self.path(role);
        blocking(move || remove(&root, &path).map_err(io_error)).await
    }

    async fn put_away(&self) -> Result<(), KvError> {
        self.refuse_if_open(KvRole::Catalogue)?;
        let root = self.root.clone();
        let path = self.path(KvRole::Catalogue);
        let away = self.root.join(PUT_AWAY_DIR);
        blocking(move || put_away(&root, &path, &away).map_err(io_error)).await
    }

    async fn delete_put_away(&self) -> Result<(), KvError> {
        let root = self.root.clone();
        let away = root.join(PUT_AWAY_DIR);
        blocking(move || if away.exists() { remove(&root, &away).map_err(io_error) } else { Ok(()) }).await
    }
}

/// Converts an I/O error. For a full disk, [`full::explain`] adds the path later.
fn io_error(error: std::io::Error) -> KvError {
    if DiskFull::is(&error) {
        KvError::Full(DiskFull("the node's stores".into()))
    } else {
        KvError::Io(error.to_string())
    }
}

async fn blocking<T: Send + 'static>(
    job: impl FnOnce() -> Result<T, KvError> + Send + 'static,
) -> Result<T, KvError> {
    tokio::task::spawn_blocking(job)
        .await
        .unwrap_or_else(|e| Err(KvError::Io(format!("the engine's task was aborted: {e}"))))
}

/// Creates the root and makes its own name durable.
fn make_root(root: &Path) -> std::io::Result<()> {
    if root.exists() {
        return Ok(());
    }
    std::fs::create_dir_all(root)?;
    root.parent().map_or(Ok(()), os::sync_dir)
}

/// Renames a damaged store to `away`. After a crash it is under one of the two names.
fn put_away(root: &Path, path: &Path, away: &Path) -> std::io::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    remove(root, away)?;
    std::fs::rename(path, away)?;
    os::sync_dir(root)
}

fn remove(root: &Path, path: &Path) -> std::io::Result<()> {
    match std::fs::remove_dir_all(path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(e),
        _ => os::sync_dir(root),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_store_opens_once_at_a_time() {
        let dir = tempfile::tempdir().unwrap();
        let kv = RealKv::new(dir.path().join("data"));
        for role in [KvRole::Catalogue, KvRole::Index] {
            let store = kv.open(role).await.unwrap();
            assert!(matches!(kv.open(role).await, Err(KvError::InUse)));
            let other_process = RealKv::new(dir.path().join("data"));
            assert!(matches!(other_process.open(role).await, Err(KvError::InUse)));
            drop(store);
            kv.open(role).await.unwrap();
        }
    }

    #[tokio::test]
    async fn only_the_index_can_be_discarded_and_only_when_closed() {
        let dir = tempfile::tempdir().unwrap();
        let kv = RealKv::new(dir.path());
        assert!(kv.discard(KvRole::Catalogue).await.is_err());
        let store = kv.open(KvRole::Index).await.unwrap();
        store.write(vec![record::put(1, *b"key", 1, b"value")]).unwrap();
        store.flush().await.unwrap();
        assert!(kv.discard(KvRole::Index).await.is_err());
        drop(store);
        kv.discard(KvRole::Index).await.unwrap();
        kv.discard(KvRole::Index).await.unwrap();
        assert_eq!(kv.open(KvRole::Index).await.unwrap().get(1, b"key").unwrap(), None);
    }

    #[tokio::test]
    async fn a_damaged_catalogue_is_put_away_and_only_when_closed() {
        let dir = tempfile::tempdir().unwrap();
        let kv = RealKv::new(dir.path());
        kv.put_away().await.unwrap();
        for round in [1, 2] {
            let store = kv.open(KvRole::Catalogue).await.unwrap();
            assert_eq!(store.get(1, b"key").unwrap(), None, "round {round}");
            store.write(vec![record::put(1, *b"key", 1, b"value")]).unwrap();
            store.flush().await.unwrap();
            assert!(matches!(kv.put_away().await, Err(KvError::InUse)));
            drop(store);
            kv.put_away().await.unwrap();
            assert!(dir.path().join("catalogue.damaged").exists());
        }
    }
}
