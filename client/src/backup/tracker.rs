//! Tracks the chunks of one backup: the ordinals that its snapshot needs, the chunks being looked
//! up or uploaded, and a bounded cache of those known to be present. Every chunk that the snapshot
//! references ends up here as an ordinal.

use super::live::LiveSet;
use crate::api::CatalogueApi;
use crate::error::{Error, Result};
use farshore_core::host::task::splitmix;
use farshore_core::id::{ChunkId, Ordinal, RepoId, SessionId};
use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::{Mutex, MutexGuard};

/// Ids per generation of the two-generation cache of present chunks. An eviction only costs another
/// lookup.
const KNOWN_MAX: usize = 65_536;

/// A set of chunk ids. It is never iterated.
type Ids = HashSet<ChunkId, BuildHasherDefault<IdHasher>>;

/// Uses the start of a chunk id as its hash. Ids are keyed hashes, which nobody without the key can
/// make collide. There is no random seed, so simulated runs stay deterministic.
#[derive(Debug, Default)]
pub(super) struct IdHasher(u64);

impl Hasher for IdHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = splitmix(self.0, bytes.first_chunk().copied().map_or(0, u64::from_le_bytes));
    }
    fn finish(&self) -> u64 {
        self.0
    }
}

/// The chunk state that the stages share. No lock is held across an await.
#[derive(Debug, Default)]
pub struct ChunkTracker(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// Whether chunks that cannot be read now always count as new.
    only_readable: bool,
    live: LiveSet,
    known: Ids,
    known_before: Ids,
    pending: Ids,
}

impl ChunkTracker {
    pub(super) fn new(only_readable: bool) -> Self {
        ChunkTracker(Mutex::new(Inner { only_readable, ..Inner::default() }))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("lock poisoned")
    }
    /// Whether a chunk needs no lookup or upload, because it is present or already in flight.
    pub(crate) fn is_covered(&self, id: &ChunkId) -> bool {
        let inner = self.lock();
        inner.known.contains(id) || inner.pending.contains(id) || inner.known_before.contains(id)
    }
    /// Claims a chunk for lookup and, if it is new, upload. Returns false if it is already covered.
    pub(crate) fn claim(&self, id: ChunkId) -> bool {
        !self.is_covered(&id) && self.lock().pending.insert(id)
    }
    /// Records that the catalogue has the chunk, and adds its ordinal to the live set.
    pub(crate) fn present(&self, id: ChunkId, ordinal: Ordinal) {
        let mut inner = self.lock();
        inner.pending.remove(&id);
        inner.live.insert(ordinal);
        if inner.known.len() >= KNOWN_MAX {
            inner.known_before = std::mem::take(&mut inner.known);
        }
        inner.known.insert(id);
    }
    /// The number of claimed chunks that are not yet known to be present.
    pub(crate) fn pending(&self) -> usize {
        self.lock().pending.len()
    }
    /// A copy of the live set so far, for a checkpoint.
    pub(crate) fn live_so_far(&self) -> LiveSet {
        self.lock().live.clone()
    }
    /// Takes the final live set. Call it once nothing is pending.
    pub(crate) fn take_live(&self) -> LiveSet {
        std::mem::take(&mut self.lock().live)
    }
}

/// Looks up chunks in the catalogue and records the present ones in the tracker.
pub(crate) async fn lookup(
    catalogue: &dyn CatalogueApi,
    session: SessionId,
    repo: RepoId,
    tracker: &ChunkTracker,
    ids: &[ChunkId],
) -> Result<Vec<Option<Ordinal>>> {
    let found = find(catalogue, session, repo, tracker, ids).await?;
    for (id, ordinal) in ids.iter().zip(&found) {
        if let Some(ordinal) = ordinal {
            tracker.present(*id, *ordinal);
        }
    }
    Ok(found)
}

/// Like [`lookup`], but records nothing.
pub(super) async fn find(
    catalogue: &dyn CatalogueApi,
    session: SessionId,
    repo: RepoId,
    tracker: &ChunkTracker,
    ids: &[ChunkId],
) -> Result<Vec<Option<Ordinal>>> {
    let only_readable = tracker.lock().only_readable;
    let found = if only_readable {
        catalogue.lookup_readable(session, repo, ids)
    } else {
        catalogue.lookup(session, repo, ids)
    };
    let found = found.await?;
    if found.len() != ids.len() {
        return Err(Error::Protocol(format!(
            "a lookup of {} chunks returned {} results",
            ids.len(),
            found.len()
        )));
    }
    Ok(found)
}
