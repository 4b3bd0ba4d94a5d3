//! Reads and verifies the blobs of a restic repository by id.

use super::cache::Cache;
use super::failure::Failure;
use super::format::{self, Hash, Key, Location, Tree};
use super::index::Index;
use super::packs::{Packs, describe_disk_error};
use super::restic::Restic;
use super::spool::Spool;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Directories kept in memory. Every path is resolved from the root.
const TREES_CACHED: usize = 256;
/// Data blobs up to this size are spooled without a planned read, because a backup reads unchanged
/// small files when it replaces a sparse bundle.
const SMALL_BLOB_BYTES: usize = 32 << 10;

/// The blobs of a repository.
pub struct Blobs {
    key: Key,
    index: Arc<Index>,
    /// The packs with file contents.
    pub data: Arc<Packs>,
    /// The packs with trees. Each snapshot reads all its trees, so contents must not evict them.
    metadata: Arc<Packs>,
    trees: Cache<Tree>,
    /// The blobs that failed verification, each with its error.
    corrupt: Mutex<BTreeMap<Hash, String>>,
}

impl Blobs {
    /// Loads the key and the index. It covers the snapshots that were listed before.
    pub async fn open(restic: Restic, spool_bytes: u64) -> Result<Self, String> {
        let tree_bytes = spool_bytes / 4;
        let data = Spool::new(spool_bytes - tree_bytes, SMALL_BLOB_BYTES).map_err(describe_disk_error)?;
        let metadata = Spool::new(tree_bytes, usize::MAX).map_err(describe_disk_error)?;
        let key = format::parse_key(&restic.output(&["cat", "masterkey"]).await?)?;
        let index = Arc::new(Index::load(&restic).await?);
        let restic = Arc::new(restic);
        let [data, metadata] = [data, metadata].map(|spool| Packs::new(restic.clone(), index.clone(), spool));
        Ok(Blobs { key, index, data, metadata, trees: Cache::new(TREES_CACHED), corrupt: Mutex::default() })
    }

    pub fn locate(&self, id: Hash) -> Result<Location, Failure> {
        let missing = || Failure::Damaged(format!("blob {} is not in restic's index", id.short()));
        self.index.locate(id).ok_or_else(missing)
    }

    /// Like [`Self::locate`], but fails if the blob is known to be lost or corrupt.
    pub fn locate_intact(&self, id: Hash) -> Result<Location, Failure> {
        let location = self.locate(id)?;
        if !self.index.has_pack(location.pack) {
            return Err(Failure::Damaged(format!("pack {} is missing", location.pack.short())));
        }
        self.corrupt().get(&id).map_or(Ok(location), |why| Err(Failure::Damaged(why.clone())))
    }

    /// The pack that a read of this data blob would need.
    pub fn pack_to_fetch(&self, id: Hash) -> Option<Hash> {
        let location = self.locate_intact(id).ok()?;
        (!self.data.spool().contains(id)).then_some(location.pack)
    }

    /// Returns the verified plaintext of a data blob.
    pub async fn read(&self, id: Hash) -> Result<Vec<u8>, Failure> {
        self.read_from(&self.data, id).await
    }

    /// Returns the entries of a directory.
    pub async fn tree(&self, id: Hash) -> Result<Arc<Tree>, Failure> {
        let load = async {
            format::salvage_tree(&self.read_from(&self.metadata, id).await?).map_err(Failure::Damaged)
        };
        self.trees.get(id, load).await
    }

    async fn read_from(&self, packs: &Arc<Packs>, id: Hash) -> Result<Vec<u8>, Failure> {
        let location = self.locate_intact(id)?;
        let key = self.key;
        let sealed = packs.read(id, location).await?.ok_or("the pack is truncated");
        let decode = move || format::open_blob(&key, id, sealed?, location.uncompressed_length);
        let plain =
            tokio::task::spawn_blocking(decode).await.map_err(|e| Failure::Unavailable(e.to_string()))?;
        plain.map_err(|why| {
            let why = format!("blob {} in pack {} is corrupt: {why}", id.short(), location.pack.short());
            self.corrupt().insert(id, why.clone());
            Failure::Damaged(why)
        })
    }

    fn corrupt(&self) -> MutexGuard<'_, BTreeMap<Hash, String>> {
        self.corrupt.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
