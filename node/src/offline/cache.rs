//! Keeps a loaded catalogue on the local disk, so that later commands download only newer increments.
//!
//! The stores alone decide which chain of exports is current. The cached catalogue is used only if it has the log
//! index and the state hash of an export in that chain.
#![expect(clippy::disallowed_methods, reason = "this file wraps the cache directory")]

use super::manifest::Manifest;
use crate::catalogue::{Catalogue, View};
use crate::catalogue_rebuild::branches::Found;
use crate::catalogue_rebuild::chain::{Export, choose};
use crate::catalogue_rebuild::load::{load_members, members_in};
use crate::catalogue_rebuild::newest::Loaded;
use crate::kv::fjall::FjallStore;
use crate::kv::scratch::{Place, within};
use crate::worker::WorkFailed;
use farshore_core::host::{Kv, KvError};
use farshore_core::id::StripeId;
use farshore_core::limits::KV_CATALOGUE_CACHE_BYTES;
use farshore_core::os;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

/// A smaller catalogue loads in less time than a database takes to create.
const CACHED_BYTES_MIN: u64 = 1 << 20;
/// The space for the engine's journals, and what is left to other programs.
const SPARE_BYTES: u64 = 512 << 20;
const MANIFEST_FILE: &str = "manifest";
/// Enough for about 100,000 exports.
const MANIFEST_BYTES_MAX: u64 = 16 << 20;

/// A directory with a subdirectory for each cluster.
#[derive(Clone)]
pub(crate) struct Cache {
    pub dir: PathBuf,
    pub max_bytes: u64,
}

impl Cache {
    /// The catalogue that was loaded from a stripe that `is_listed`. It may be of any age or history.
    pub(super) fn find(&self, is_listed: impl Fn(&StripeId) -> bool) -> Option<(Cached, Manifest)> {
        std::fs::read_dir(&self.dir).ok()?.flatten().find_map(|entry| {
            let mut bytes = Vec::new();
            File::open(entry.path().join(MANIFEST_FILE))
                .ok()?
                .take(MANIFEST_BYTES_MAX)
                .read_to_end(&mut bytes)
                .ok()?;
            let manifest = Manifest::decode(&bytes)?;
            manifest.stripes().any(&is_listed).then_some(())?;
            Some((Slot::lock(entry.path()).ok()?.reopen()?, manifest))
        })
    }

    /// Loads the newest chain. `None` if the caller must do that without the cache.
    pub(super) async fn load(&self, found: Found<'_>, opened: Option<Cached>) -> Option<Loaded> {
        let chain = choose(found.exports, &BTreeMap::new())?;
        let bytes = Some(found.bytes_of(&chain))
            .filter(|bytes| (CACHED_BYTES_MIN..=self.max_bytes).contains(bytes))?;
        let dir = self.dir.join(found.source.cluster.to_string());
        let opened = opened.filter(|cached| cached.slot.dir == dir);
        let slot = match &opened {
            Some(cached) => Ok(cached.slot.clone()),
            None => os::create_private_dir(&dir).and_then(|()| Slot::lock(dir)),
        };
        let slot =
            slot.inspect_err(|why| tracing::info!(%why, "the catalogue's cache is unavailable")).ok()?;
        let members = Vec::from_iter(chain.members().map(|at| &found.exports[at]));
        let loaded =
            slot.update(opened.or_else(|| slot.reopen()), found, &members, bytes).await.inspect_err(|why| {
                tracing::info!(%why, "cannot load the catalogue into the cache");
                slot.clear();
            });
        Some(Loaded { view: loaded.ok()?, chain })
    }
}

/// An open catalogue in the cache.
pub(super) struct Cached {
    slot: Arc<Slot>,
    store: Arc<dyn Kv>,
    pub catalogue: Catalogue,
}

impl Cached {
    /// Keeps the catalogue if it is the result of the first few `members`. Also returns their number.
    fn resume(self, members: &[&Export]) -> Option<(Self, usize)> {
        let count = members_in(&self.catalogue.view().ok()?, members)?;
        Some((self, count))
    }
}

/// The subdirectory of one cluster, which one process can use at a time.
struct Slot {
    dir: PathBuf,
    _lock: File,
}

impl Slot {
    fn lock(dir: PathBuf) -> io::Result<Arc<Self>> {
        let lock = os::open_dir_lock(&dir)?;
        lock.try_lock()?;
        // `farshore cache` takes this for the last use.
        os::open_dir(&dir)?.set_modified(SystemTime::now())?;
        Ok(Arc::new(Slot { dir, _lock: lock }))
    }

    fn path(&self) -> PathBuf {
        self.dir.join("catalogue")
    }

    /// What remains after a failure does not pass [`Self::reopen`], or is intact.
    fn clear(&self) {
        let _ = std::fs::remove_dir_all(self.path());
    }

    fn open(self: &Arc<Self>) -> Result<Cached, WorkFailed> {
        let store = FjallStore::open_verified(&self.path(), KV_CATALOGUE_CACHE_BYTES)?;
        Ok(Cached {
            slot: self.clone(),
            catalogue: Catalogue::open(within(store.clone(), self.clone()))?,
            store,
        })
    }

    /// Opens the catalogue if there is a whole one.
    fn reopen(self: &Arc<Self>) -> Option<Cached> {
        let cached = self.path().exists().then(|| self.open())?.ok()?;
        let is_whole = cached.catalogue.view().ok()?.has_all_tables().ok()?;
        is_whole.then_some(cached)
    }

    fn create(self: &Arc<Self>, bytes: u64) -> Result<Cached, WorkFailed> {
        self.clear();
        if os::disk_space(&self.dir)?.free < 2 * bytes + SPARE_BYTES {
            return Err(WorkFailed("its disk has too little free space".into()));
        }
        self.open()
    }

    async fn update(
        self: &Arc<Self>,
        cached: Option<Cached>,
        found: Found<'_>,
        members: &[&Export],
        bytes: u64,
    ) -> Result<View, WorkFailed> {
        let (Cached { store, catalogue, .. }, loaded) = match cached.and_then(|cached| cached.resume(members))
        {
            Some(resumed) => resumed,
            None => (self.create(bytes)?, 0),
        };
        let rest = &members[loaded..];
        load_members(found.source, &catalogue, found.stripes, rest)
            .await?
            .map_err(|(_, why)| WorkFailed(why))?;
        store.flush().await?;
        // Without these two, the next command only takes longer. Windows may refuse to replace the open journal.
        if let Err(error) = store.prepare_for_reopen().await {
            tracing::debug!(%error, "the cached catalogue keeps its journal");
        }
        let _ =
            std::fs::write(self.dir.join(MANIFEST_FILE), Manifest::of(found.exports, found.stripes).encode());
        Ok(catalogue.view()?)
    }
}

impl Place for Slot {
    fn explain_read(&self, why: KvError) -> KvError {
        self.clear();
        let dir = self.dir.display();
        KvError::Io(format!(
            "its cached copy in {dir} cannot be read and was removed ({why}); run the command again"
        ))
    }
}
