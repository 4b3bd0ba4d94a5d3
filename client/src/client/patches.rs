//! Turns patches on for a repository, and finds the cache and the layouts that they need.

use super::{Client, Parts, Repository};
use crate::cache::{Cache, IndexStore};
use crate::error::Result;
use crate::fetch::{ChunkReader, LayoutSearch, TreeReader};
use crate::format::RepoConfig;
use crate::keyring::KeyRing;
use crate::patched::find_layouts;
use farshore_core::catalogue::{RepoChange, RepoRecord};
use farshore_core::id::RepoId;
use std::path::Path;
use std::sync::Arc;

impl Repository {
    /// Turns patches on for a repository that was made without them, if this client may. Returns the record for a
    /// backup. Put-only keys carry their own copy of the settings, which [`Self::rotate_keys`] renews.
    pub(super) async fn with_patches(&self, record: RepoRecord) -> Result<RepoRecord> {
        if self.settings_in(&record)?.has_patches || !self.dates().await?.may_revise {
            return Ok(record);
        }
        self.change_settings(|config| config.has_patches = true).await?;
        Ok(self.0.ring.reload().await?.0)
    }

    /// Returns the new settings.
    pub(super) async fn change_settings(&self, change: impl FnOnce(&mut RepoConfig)) -> Result<RepoConfig> {
        let old = self.settings_in(&self.0.ring.reload().await?.0)?;
        let mut new = old;
        change(&mut new);
        if new != old {
            let sealed_config = new.seal(self.keys_of(), self.host().entropy.as_ref());
            self.change(RepoChange::SetConfig { sealed_config }).await?;
        }
        Ok(new)
    }
}

impl Client {
    /// Reads trees through the local cache.
    pub(super) fn tree_reader(&self, reader: Arc<ChunkReader>) -> Arc<TreeReader> {
        let Parts { cache, host, notices, .. } = &*self.0;
        let repo = reader.keys().repo();
        let local = cache.as_ref().map(|cache| cache.chunks(repo, host.clock.clone(), notices.clone()));
        Arc::new(TreeReader::new(reader).with_local_cache(local))
    }

    /// Lets a reader find the patched forms of chunks in the repository's snapshots, if it has patches.
    pub(super) fn layout_search(&self, record: &RepoRecord, ring: Arc<KeyRing>) -> Option<LayoutSearch> {
        if RepoConfig::open(ring.keys(), &record.sealed_config).is_ok_and(|settings| !settings.has_patches) {
            return None;
        }
        let client = self.clone();
        Some(Box::new(move |reader: Arc<ChunkReader>| {
            let trees = client.tree_reader(reader.clone());
            Box::pin(find_layouts(reader.api.clone(), ring.clone(), trees))
        }))
    }

    /// Where the block hashes of a repository are, unless it has no patches. `dir` serves if the client has no cache.
    pub(super) fn indexes(
        &self,
        repo: RepoId,
        settings: RepoConfig,
        dir: Option<&Path>,
    ) -> Option<Arc<dyn IndexStore>> {
        if !settings.has_patches {
            return None;
        }
        let cache = self.0.cache.clone().or(dir.map(Cache::new));
        self.0.indexes.clone().or_else(|| Some(cache?.indexes(repo, self.0.host.clock.clone())))
    }
}

/// Returns a client that keeps block hashes in `indexes`, for the simulator.
pub fn with_indexes(client: &Client, indexes: Arc<dyn IndexStore>) -> Client {
    Client(Arc::new(Parts { indexes: Some(indexes), ..client.0.as_ref().clone() }))
}

#[cfg(test)]
mod tests;
