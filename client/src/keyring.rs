//! The keys of an unlocked repository. When a reader meets data from a newer key epoch, the ring
//! reloads the repository's record once to get the new keys.

use crate::api::{CatalogueApi, await_confirmation};
use crate::crypto::{Epochs, RepoKeys, Unlocked, WrongSecret, reopen};
use crate::error::{Error, Result};
use farshore_core::catalogue::RepoRecord;
use farshore_core::topology::Name;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Keys of one opened repository. Shared behind an `Arc`.
pub struct KeyRing {
    api: Arc<dyn CatalogueApi>,
    name: Name,
    keys: RepoKeys,
    /// The slot in use; replaced when the key is changed.
    unlocked: Mutex<Unlocked>,
    /// The highest epoch that a reload did not find. It stops a node from causing endless reloads
    /// by marking data with nonexistent epochs.
    missing_epoch: AtomicU32,
}

impl KeyRing {
    /// Creates a ring from an opened slot and its keys.
    pub fn new(api: Arc<dyn CatalogueApi>, name: Name, keys: RepoKeys, unlocked: Unlocked) -> Self {
        KeyRing { api, name, keys, unlocked: Mutex::new(unlocked), missing_epoch: AtomicU32::new(0) }
    }
    /// Returns the keys. All clones share newly loaded epochs.
    pub(crate) fn keys(&self) -> &RepoKeys {
        &self.keys
    }
    /// Switches to another slot.
    pub(crate) fn use_slot(&self, unlocked: Unlocked) {
        *self.unlocked.lock().unwrap_or_else(PoisonError::into_inner) = unlocked;
    }
    pub(crate) fn unlocked(&self) -> Unlocked {
        self.unlocked.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reloads the repository's record and loads any new epochs. Returns the record and our slot's
    /// current content.
    pub(crate) async fn reload(&self) -> Result<(RepoRecord, Unlocked)> {
        let records = fetch_records(self.api.as_ref(), &self.name).await?;
        newest(records, |record| self.learn_from(record))
    }

    /// Loads a record's epochs. Returns the newest epoch's number and our reopened slot.
    pub(crate) fn learn_from(&self, record: &RepoRecord) -> Result<(u16, Unlocked)> {
        if record.id != self.keys.repo() {
            return Err(Error::RepositoryMissing(self.name.to_string()));
        }
        let unlocked = reopen(record.id, &record.key_slots, &self.unlocked());
        let unlocked = unlocked.map_err(|WrongSecret| Error::WrongPassword(self.name.to_string()))?;
        let epochs = epochs_of(record, &unlocked)?;
        self.keys.learn(&epochs).map_err(|broken| broken.of("key ring of the repository"))?;
        Ok((epochs.newest(), unlocked))
    }

    /// Loads newer keys if `error` calls for them. Returns whether a retry can now succeed.
    pub(crate) async fn learn_for(&self, error: &Error) -> bool {
        let Error::LaterKeys { epoch, .. } = error else { return false };
        if self.keys.epoch() >= *epoch {
            return true;
        }
        if self.missing_epoch.load(Ordering::Relaxed) >= u32::from(*epoch) {
            return false;
        }
        match self.reload().await {
            Ok(_) if self.keys.epoch() < *epoch => {
                self.missing_epoch.fetch_max(u32::from(*epoch), Ordering::Relaxed);
            }
            Ok(_) => {}
            // A failed reload says nothing about the epoch, so the next caller tries again.
            Err(error) => tracing::warn!(%error, "cannot load newer keys"),
        }
        self.keys.epoch() >= *epoch
    }

    /// Runs `ask`, and retries it once if newer keys had to be loaded.
    pub(crate) async fn with_keys<T, F: Future<Output = Result<T>>>(&self, ask: impl Fn() -> F) -> Result<T> {
        match ask().await {
            Err(error) if self.learn_for(&error).await => ask().await,
            done => done,
        }
    }
}

/// Fetches a repository's record from one node and, if possible, from a second one. A compromised
/// node could serve the record from before a key was removed. [`newest`] chooses between them.
pub(crate) async fn fetch_records(api: &dyn CatalogueApi, name: &Name) -> Result<Vec<RepoRecord>> {
    let confirm = async |others: Option<Arc<dyn CatalogueApi>>| match others {
        Some(others) => await_confirmation(others.get_repository(name)).await,
        None => Ok(None),
    };
    let (first, second) = match api.elsewhere() {
        others @ Some(_) => tokio::try_join!(biased; api.get_repository(name), confirm(others))?,
        // There is no other node until one has answered.
        None => (api.get_repository(name).await?, confirm(api.elsewhere()).await?),
    };
    Ok([first].into_iter().chain(second).collect())
}

/// Picks the record with the newest key epoch; on a tie, the last one. `open` returns a
/// record's epoch and the value to return with it.
pub(crate) fn newest<T>(
    records: Vec<RepoRecord>,
    open: impl Fn(&RepoRecord) -> Result<(u16, T)>,
) -> Result<(RepoRecord, T)> {
    let open = |record: RepoRecord| open(&record).map(|(epoch, opened)| (epoch, record, opened));
    let opened = records.into_iter().map(open).collect::<Result<Vec<_>>>()?;
    let newest = opened.into_iter().max_by_key(|(epoch, ..)| *epoch);
    let (_, record, opened) = newest.expect("a first node has answered");
    Ok((record, opened))
}

/// Opens a record's epochs with the root key from one of its slots.
pub fn epochs_of(record: &RepoRecord, unlocked: &Unlocked) -> Result<Epochs> {
    let epochs = Epochs::open(record.id, &unlocked.root, &record.key_slots);
    epochs.map_err(|broken| broken.of("key ring of the repository"))
}
