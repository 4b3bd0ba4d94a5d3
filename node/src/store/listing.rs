//! Matches the index to the files while the node runs. Files can vanish, shrink and return behind
//! the store's back. Nothing here changes a file.

use super::findings::Findings;
use super::index::{self, Entry, Note};
use super::reconcile::{adopt, entries_under};
use super::{SHARDS_DIR, ShardStore, StoreError, file_name, id_of_name, shard_dir};
use farshore_core::host::dir_of;
use farshore_core::id::ShardId;
use farshore_core::limits::{LISTED_AT_ONCE_MAX, STORE_LISTING_MS};
use farshore_core::mutant::{Mutant, mutant};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::atomic::Ordering;

/// Concurrent checks of files that differ from their entries.
const RECHECKS_IN_FLIGHT: usize = 16;

/// The shard files of one directory, with their lengths.
type Files = BTreeMap<ShardId, u64>;

impl ShardStore {
    /// The results of listings and scrubs.
    pub(crate) fn findings(&self) -> &Findings {
        &self.findings
    }

    /// When the last complete listing began.
    pub(crate) fn listed_ms(&self) -> Result<u64, StoreError> {
        Ok(self.index.note(Note::ListedMs)?.unwrap_or(self.findings.opened_ms))
    }

    pub(crate) fn set_listed_ms(&self, ms: u64) -> Result<(), StoreError> {
        self.findings.is_unlisted.store(false, Ordering::Relaxed);
        Ok(self.index.set_note(Note::ListedMs, ms)?)
    }

    /// Whether a listing was due when the node started, and has not finished since. A directory is listed
    /// in every run. A bucket is due a little early, or a nightly run would miss it every other night.
    pub(crate) fn awaits_listing(&self) -> Result<bool, StoreError> {
        if !self.is_in_bucket() {
            return Ok(self.findings.is_unlisted.load(Ordering::Relaxed));
        }
        let age_ms = self.findings.opened_ms.min(self.host.clock.now_ms()).saturating_sub(self.listed_ms()?);
        Ok(age_ms >= STORE_LISTING_MS / 6 * 5)
    }

    /// Lists the names and lengths of all shard files, and corrects the index. Callers that wait
    /// for a running listing share the next one.
    pub(crate) async fn list_files(&self) -> Result<(), StoreError> {
        let request = self.findings.requested.fetch_add(1, Ordering::Relaxed);
        let mut served = self.findings.served.lock().await;
        if *served > request || mutant(Mutant::ListIndex) {
            return Ok(());
        }
        let requested = self.findings.requested.load(Ordering::Relaxed);
        // An absent or foreign store says nothing about this node's shards.
        self.check_present().await?;
        self.lease.check(&self.host).await?;
        if !self.list_at_once().await? {
            self.list_each_dir().await?;
        }
        *served = requested;
        Ok(())
    }

    /// Returns false if the disk has no recursive listing, or the store is too large for one.
    async fn list_at_once(&self) -> Result<bool, StoreError> {
        if self.stats().shards > LISTED_AT_ONCE_MAX {
            return Ok(false);
        }
        let Some(files) = self.host.disk.list_recursive(SHARDS_DIR).await? else { return Ok(false) };
        let mut dirs = BTreeMap::<u8, Files>::new();
        for (path, len) in files {
            if let Some(id) = id_of_path(&path) {
                dirs.entry(id.stripe.0[0]).or_default().insert(id, len);
            }
        }
        for first in 0..=u8::MAX {
            self.compare_dir(first, dirs.remove(&first).unwrap_or_default()).await?;
        }
        Ok(true)
    }

    async fn list_each_dir(&self) -> Result<(), StoreError> {
        let dirs = self.host.disk.list(SHARDS_DIR).await?;
        for first in 0..=u8::MAX {
            let name = format!("{first:02x}");
            let exists = dirs.iter().any(|dir| dir.trim_end_matches('/') == name);
            let files = if exists { self.files_in(&shard_dir(first)).await? } else { Files::new() };
            self.compare_dir(first, files).await?;
        }
        Ok(())
    }

    async fn files_in(&self, dir: &str) -> Result<Files, StoreError> {
        let mut files = Files::new();
        for (name, len) in self.host.disk.list_sized(dir).await? {
            let path = format!("{dir}/{name}");
            let Some(id) = id_of_path(&path) else { continue };
            let len = if len.is_some() { len } else { self.host.disk.len(&path).await? };
            files.extend(len.map(|len| (id, len)));
        }
        Ok(files)
    }

    /// A listing races with puts and removals, so each difference is rechecked on the medium.
    async fn compare_dir(&self, first: u8, mut files: Files) -> Result<(), StoreError> {
        let mut entries = entries_under(&self.index, first)?;
        if !entries.is_empty() {
            tokio::task::yield_now().await;
        }
        entries.retain(|id, entry| files.remove(id) != Some(entry.file_len));
        let differing: Vec<ShardId> = entries.into_keys().chain(files.into_keys()).collect();
        for ids in differing.chunks(RECHECKS_IN_FLIGHT) {
            for result in join_all(ids.iter().map(|id| self.reindex(*id))).await {
                result?;
            }
        }
        Ok(())
    }

    /// Updates a shard's entry from the length and header of its file. `None` if there is no file.
    pub(crate) async fn reindex(&self, id: ShardId) -> Result<Option<Entry>, StoreError> {
        let lock = self.lock_of(id);
        let _held = lock.lock().await;
        let old = self.index.get(id)?;
        let Some(found) = self.entry_from_file(id).await? else {
            if old.is_some() {
                self.check_mounted().await?;
                self.drop_entry(id)?;
            }
            return Ok(None);
        };
        let entry = merge(old.clone(), found);
        if old.as_ref() != Some(&entry) {
            // A repeated put acknowledges an indexed file without writing, so its name must be
            // durable.
            self.host.disk.sync_dir(dir_of(&file_name(id))).await?;
            self.index.write(vec![index::set(id, &entry)])?;
            self.account.replace(old.map(|old| old.file_len), Some(entry.file_len));
        }
        Ok(Some(entry))
    }

    async fn entry_from_file(&self, id: ShardId) -> Result<Option<Entry>, StoreError> {
        let Some(len) = self.host.disk.len(&file_name(id)).await? else { return Ok(None) };
        match adopt(&self.host, self.cluster, id, len).await {
            Err(StoreError::Io(why)) if why.kind() == ErrorKind::NotFound => Ok(None),
            adopted => adopted.map(Some),
        }
    }
}

/// Combines the entry made from a file with what only the old entry knows.
fn merge(old: Option<Entry>, found: Entry) -> Entry {
    match old {
        None => found,
        Some(old) if found.payload_len == 0 => Entry { file_len: found.file_len, bad: true, ..old },
        Some(old) if (old.hash, old.file_len) == (found.hash, found.file_len) => old,
        Some(old) => Entry { session: old.session, ..found },
    }
}

/// The shard whose file has this path below a data directory.
pub(crate) fn id_of_path(path: &str) -> Option<ShardId> {
    id_of_name(path.rsplit_once('/')?.1).filter(|id| file_name(*id) == path)
}
