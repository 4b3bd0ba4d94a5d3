//! A repository unlocked with a put-only (append-only) key.
//!
//! It uses only the topology, the repository record, sessions, lookups, commits and shard uploads,
//! and never reads a shard. docs/reference/format/repository.md lists these calls, and the tests
//! enforce the list.

use super::Client;
use crate::backup::tree_cache::TreeCache;
use crate::backup::{self, Parent};
use crate::cache::{Cache, IndexStore};
use crate::crypto::{PutKeys, Unlocked, WrongSecret, reopen};
use crate::error::{Error, Result};
use crate::files::Source;
use crate::format::RepoConfig;
use crate::keyring::{fetch_records, newest};
use crate::progress::{Event, Progress};
use crate::retention::GroupBy;
use farshore_core::catalogue::{RepoRecord, SnapshotKind};
use farshore_core::policy::Policy;
use farshore_core::topology::Name;
use std::path::Path;
use std::sync::Arc;

/// A repository handle that can only add snapshots.
#[derive(Clone)]
pub struct PutOnly {
    client: Client,
    record: Arc<RepoRecord>,
    pub(super) unlocked: Arc<Unlocked<PutKeys>>,
}

impl PutOnly {
    pub(super) fn new(client: Client, record: RepoRecord, unlocked: Unlocked<PutKeys>) -> Self {
        PutOnly { client, record: Arc::new(record), unlocked: Arc::new(unlocked) }
    }
    /// Returns the repository's name.
    pub fn name(&self) -> &Name {
        &self.record.name
    }
    /// Returns the redundancy policy.
    pub fn policy(&self) -> Policy {
        self.record.policy
    }
    /// Returns the client that opened it.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Keys that seal, and open nothing.
    pub(super) fn sealing_keys(&self) -> Result<crate::crypto::RepoKeys> {
        let keys = self.unlocked.root.run(self.record.id, &*self.client.0.host.entropy);
        keys.ok_or_else(|| Error::corrupt("the key slot", "its public key is invalid"))
    }

    /// Runs a backup. This key cannot read the previous snapshot's tree, so the tree is cached in
    /// the directory `cache` and the next run reads only changed files.
    pub async fn backup(
        &self,
        options: &backup::Options,
        source: Arc<dyn Source>,
        cache: Option<&Path>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        self.backup_with(Default::default(), Default::default(), options, source, cache, progress).await
    }

    pub(crate) async fn backup_with(
        &self,
        extras: backup::Extras<'_>,
        started: backup::Started,
        options: &backup::Options,
        source: Arc<dyn Source>,
        cache: Option<&Path>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Summary> {
        let context = self.backup_context(options, extras, source, cache, progress).await?;
        let options = backup::without_cache(options, cache.map(Cache::new).as_ref());
        let state = extras.job_run.and_then(|run| run.state_dir.as_deref());
        let options = backup::without_cache(&options, state.map(Cache::new).as_ref());
        let indexes = self.indexes(cache)?;
        backup::run_with(&context, &options, backup::Extras { indexes: indexes.as_ref(), ..extras }, started)
            .await
    }

    /// Where backups keep block hashes, if anywhere.
    pub(crate) fn indexes(&self, cache: Option<&Path>) -> Result<Option<Arc<dyn IndexStore>>> {
        Ok(self.client.indexes(self.record.id, RepoConfig::read(self.unlocked.root.settings())?, cache))
    }

    pub(crate) async fn backup_context(
        &self,
        options: &backup::Options,
        extras: backup::Extras<'_>,
        source: Arc<dyn Source>,
        cache: Option<&Path>,
        progress: Arc<dyn Progress>,
    ) -> Result<backup::Context> {
        let builds_on_last = options.parent == Parent::Newest(GroupBy::default());
        if options.kind == SnapshotKind::Differential || !builds_on_last {
            return Err(Error::Invalid(
                "a key that can only add snapshots always builds on the last run of the same host and paths: leave out --parent, \
                 --group-by and --kind differential"
                    .into(),
            ));
        }
        let parts = &self.client.0;
        // Policy and keys may have changed since the repository was opened.
        let records = fetch_records(parts.api.as_ref(), self.name()).await?;
        let (repo, put) = newest(records, |repo| match reopen(repo.id, &repo.key_slots, &self.unlocked) {
            Ok(opened) => Ok((opened.root.epoch(), opened.root)),
            Err(WrongSecret) => Err(Error::WrongPassword(self.name().to_string())),
        })?;
        let keys = put.run(repo.id, &*parts.host.entropy);
        let keys = keys.ok_or_else(|| Error::corrupt("the key slot", "its public key is invalid"))?;
        let group = keys.group(&options.host_name, &options.paths);
        // A job accounts for its own last snapshot, whatever paths that had. No path is relative, as its id is.
        let job = extras.origin.and_then(|origin| origin.job.as_ref());
        let name = job.map(|(id, _)| keys.group(&options.host_name, &[id.as_bytes().into()]));
        let dir = extras.job_run.and_then(|run| run.state_dir.as_deref()).or(cache);
        let places = Vec::from_iter(dir.zip(name).into_iter().chain(cache.map(|dir| (dir, group))));
        let (list, why) = TreeCache::open_first(parts.host.clone(), &put, repo.id, &places).await;
        if let (Some(why), false) = (why, options.kind == SnapshotKind::Full) {
            progress.event(Event::Notice { text: &format!("{why}: everything is read once") });
        }
        let list = Arc::new(list);
        Ok(backup::Context {
            host: parts.host.clone(),
            catalogue: parts.api.clone(),
            shards: parts.shards.clone(),
            health: parts.health.clone(),
            repo,
            keys,
            config: RepoConfig::read(put.settings())?,
            chunks: list.clone(),
            own_list: Some(list),
            source,
            progress,
        })
    }
}

#[cfg(test)]
mod tests;
