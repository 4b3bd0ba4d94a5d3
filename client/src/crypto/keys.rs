//! A repository's working keys, derived from its secrets with one key per purpose.
//!
//! The keys for chunk ids, chunk boundaries and groups come from the first secret and never change.
//! Sealing keys come from each epoch's secret.

use super::aead::BrokenSeal;
use super::exchange::Private;
pub use super::master::MasterKey;
use super::ring::Epochs;
use farshore_core::catalogue::PackKind;
use farshore_core::id::{ChunkId, RepoId};
use farshore_core::retention::TagHash;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard};
use zeroize::Zeroize;

/// Maximum number of cached put-only run keys. Deriving one costs as much as sealing a few KiB.
const RUNS_MAX: usize = 1_024;

/// The keys of one repository, by purpose. Cloned into compute jobs; each clone is zeroized on
/// drop.
#[derive(Clone)]
pub struct RepoKeys {
    /// Authenticated in every seal.
    pub(super) repo: RepoId,
    pub(super) id: [u8; 32],
    pub(super) gear: [u8; 32],
    pub(super) group: [u8; 32],
    /// Append-only and shared by all clones. Empty for a put-only run.
    epochs: Arc<RwLock<Vec<Epoch>>>,
    /// Cached keys of put-only runs, by the public key that their messages carry.
    runs: Arc<Mutex<BTreeMap<[u8; 32], Arc<EpochKeys>>>>,
    /// Our own run, if the repository was unlocked with a put-only key. It opens only its own
    /// messages.
    pub(super) run: Option<Arc<Run>>,
}

/// The keys of one epoch.
struct Epoch {
    keys: EpochKeys,
    /// Opens messages sealed by put-only runs.
    private: Private,
}

impl Epoch {
    fn of(secret: &MasterKey) -> Self {
        let private = Private::of("farshore 2026 put-only exchange", &secret.0);
        Epoch { keys: EpochKeys::of(secret), private }
    }
}

/// The sealing keys of one epoch or one put-only run.
pub(super) struct EpochKeys {
    /// Key for chunks.
    pub seal: [u8; 32],
    /// Key for the configuration and snapshot descriptions.
    pub meta: [u8; 32],
}

impl EpochKeys {
    pub fn of(secret: &MasterKey) -> Self {
        EpochKeys {
            seal: blake3::derive_key("farshore 2026 chunk seal key", &secret.0),
            meta: blake3::derive_key("farshore 2026 description seal key", &secret.0),
        }
    }
}
impl Drop for EpochKeys {
    fn drop(&mut self) {
        [&mut self.seal, &mut self.meta].into_iter().for_each(Zeroize::zeroize);
    }
}

/// The sealing state of one put-only run.
pub(super) struct Run {
    pub epoch: u16,
    /// Attached to every sealed message, so that a reader can derive the run's keys.
    pub public: [u8; 32],
    pub keys: Arc<EpochKeys>,
}

impl fmt::Debug for RepoKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RepoKeys({:?})", self.repo)
    }
}
impl Drop for RepoKeys {
    fn drop(&mut self) {
        [&mut self.id, &mut self.gear, &mut self.group].into_iter().for_each(Zeroize::zeroize);
    }
}

/// One pseudo-random 64-bit value per byte, for the chunker's rolling hash.
pub type GearTable = [u64; 256];

impl MasterKey {
    /// Derives the keys of a repository whose only secret is this one.
    pub fn keys(&self, repo: RepoId) -> RepoKeys {
        RepoKeys::of(repo, &Epochs::first(self.clone()))
    }
}

impl RepoKeys {
    /// Derives a repository's keys from its epochs.
    pub fn of(repo: RepoId, epochs: &Epochs) -> Self {
        let first = &epochs.secrets().first().expect("there is always a first epoch").0;
        let contexts = ["farshore 2026 chunk id key", "farshore 2026 gear key", "farshore 2026 group key"];
        RepoKeys::from_parts(
            repo,
            contexts.map(|context| blake3::derive_key(context, first)),
            Some(epochs),
            None,
        )
    }
    /// `names` holds the keys for chunk ids, chunk boundaries and groups.
    pub(super) fn from_parts(
        repo: RepoId,
        names: [[u8; 32]; 3],
        epochs: Option<&Epochs>,
        run: Option<Arc<Run>>,
    ) -> Self {
        let [id, gear, group] = names;
        let epochs = epochs.map_or(&[][..], Epochs::secrets).iter().map(Epoch::of).collect();
        RepoKeys { repo, id, gear, group, epochs: Arc::new(RwLock::new(epochs)), runs: Arc::default(), run }
    }
    fn epochs(&self) -> RwLockReadGuard<'_, Vec<Epoch>> {
        self.epochs.read().unwrap_or_else(PoisonError::into_inner)
    }
    /// Returns the epoch used for sealing, counted from 0.
    pub(crate) fn epoch(&self) -> u16 {
        self.run.as_ref().map_or_else(|| (self.epochs().len() - 1) as u16, |run| run.epoch)
    }
    /// Calls `use_keys` with an epoch's keys; `None` if the epoch is unknown.
    pub(super) fn with<T>(&self, epoch: u16, use_keys: impl FnOnce(&EpochKeys) -> T) -> Option<T> {
        self.epochs().get(usize::from(epoch)).map(|epoch| use_keys(&epoch.keys))
    }
    /// Returns the public key that put-only runs seal to in an epoch.
    pub(super) fn public(&self, epoch: u16) -> Option<[u8; 32]> {
        self.epochs().get(usize::from(epoch)).map(|epoch| epoch.private.public())
    }
    /// Returns a put-only run's keys, if it is our own run or we have the epoch's private key.
    pub(super) fn run_keys(&self, epoch: u16, public: &[u8; 32]) -> Option<Arc<EpochKeys>> {
        if let Some(own) = self.run.as_ref().filter(|run| run.public == *public) {
            return Some(own.keys.clone());
        }
        let known = self.runs.lock().unwrap_or_else(PoisonError::into_inner).get(public).cloned();
        known.or_else(|| {
            let secret = self.epochs().get(usize::from(epoch))?.private.agreed(public, &self.id)?;
            Some(Arc::new(EpochKeys::of(&MasterKey(secret))))
        })
    }
    /// Caches a run's keys. Call it only after they opened a message, so that forged public keys
    /// cannot fill the cache.
    pub(super) fn remember_run(&self, public: &[u8; 32], keys: Arc<EpochKeys>) {
        let mut runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        if runs.len() >= RUNS_MAX && !runs.contains_key(public) {
            runs.clear();
        }
        runs.entry(*public).or_insert(keys);
    }
    /// Adds newer epochs and seals with the newest from now on. Fails if `epochs` conflicts with
    /// the known ones.
    pub(crate) fn learn(&self, epochs: &Epochs) -> Result<(), BrokenSeal> {
        let mut known = self.epochs.write().unwrap_or_else(PoisonError::into_inner);
        let all: Vec<Epoch> = epochs.secrets().iter().map(Epoch::of).collect();
        if known.iter().zip(&all).any(|(known, new)| known.keys.seal != new.keys.seal) {
            return Err(BrokenSeal::Altered);
        }
        // An older record may arrive after a newer one, so never shrink the list.
        let had = known.len();
        known.extend(all.into_iter().skip(had));
        Ok(())
    }
    /// Returns the repository's id.
    pub(crate) fn repo(&self) -> RepoId {
        self.repo
    }
    /// Computes a chunk id: a keyed hash of kind and plaintext. The key stops a node from testing a
    /// guess at the contents. The kind keeps data chunks and tree chunks apart.
    pub fn chunk_id(&self, kind: PackKind, plain: &[u8]) -> ChunkId {
        let mut hasher = blake3::Hasher::new_keyed(&self.id);
        hasher.update(&[kind_byte(kind)]).update(plain);
        ChunkId(*hasher.finalize().as_bytes())
    }
    /// Returns the chunker's secret gear table. With a public table, chunk lengths would reveal
    /// known files.
    pub fn gear_table(&self) -> Box<GearTable> {
        let mut stream = blake3::Hasher::new_keyed(&self.gear).update(b"table").finalize_xof();
        let mut table = Box::new([0u64; 256]);
        for value in table.iter_mut() {
            let mut bytes = [0u8; 8];
            stream.fill(&mut bytes);
            *value = u64::from_le_bytes(bytes);
        }
        table
    }
    /// Returns the keyed hash that decides whether a tree node ends after the item `at`.
    pub(crate) fn cut_hash(&self, level: u8, at: &[u8]) -> u64 {
        let mut hasher = blake3::Hasher::new_keyed(&self.gear);
        hasher.update(b"cut").update(&[level]).update(at);
        let mut first = [0u8; 8];
        first.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
        u64::from_le_bytes(first)
    }
    /// Hashes a tag into the form that nodes see.
    pub fn tag(&self, tag: &str) -> [u8; 8] {
        if let Some(reserved) = TagHash::reserved(tag) {
            return reserved.0;
        }
        let mut hasher = blake3::Hasher::new_keyed(&self.group);
        // Domain separation from `group`: no host name has this length.
        hasher.update(&u64::MAX.to_le_bytes()).update(tag.as_bytes());
        let mut hash = [0u8; 8];
        hash.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
        hash
    }
    /// Hashes a host and a set of paths into the group id that nodes see. Path order does not
    /// matter.
    pub fn group(&self, host: &str, paths: &[Vec<u8>]) -> [u8; 16] {
        let mut sorted: Vec<&[u8]> = paths.iter().map(Vec::as_slice).collect();
        sorted.sort_unstable();
        let mut hasher = blake3::Hasher::new_keyed(&self.group);
        for part in std::iter::once(host.as_bytes()).chain(sorted) {
            hasher.update(&(part.len() as u64).to_le_bytes()).update(part);
        }
        let mut group = [0u8; 16];
        group.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        group
    }
}

/// Encodes a chunk kind for ids and seals.
pub(super) fn kind_byte(kind: PackKind) -> u8 {
    match kind {
        PackKind::Data => 1,
        PackKind::Tree => 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_depend_on_key_kind_and_bytes() {
        let keys = MasterKey([1; 32]).keys(RepoId([9; 16]));
        let other = MasterKey([2; 32]).keys(RepoId([9; 16]));
        let id = keys.chunk_id(PackKind::Data, b"x");
        assert_eq!(id, keys.clone().chunk_id(PackKind::Data, b"x"));
        assert_ne!(id, keys.chunk_id(PackKind::Tree, b"x"));
        assert_ne!(id, other.chunk_id(PackKind::Data, b"x"));
        assert_ne!(keys.gear_table(), other.gear_table());
        assert_ne!(keys.cut_hash(0, b"a"), keys.cut_hash(1, b"a"));
    }

    #[test]
    fn groups_ignore_the_order_of_paths_and_nothing_else() {
        let keys = MasterKey([1; 32]).keys(RepoId([9; 16]));
        let a = b"/a".to_vec();
        let b = b"/b".to_vec();
        assert_eq!(keys.group("h", &[a.clone(), b.clone()]), keys.group("h", &[b.clone(), a.clone()]));
        assert_ne!(keys.group("h", &[a.clone(), b]), keys.group("h", &[b"/a/b".to_vec()]));
        assert_ne!(keys.group("h", std::slice::from_ref(&a)), keys.group("i", std::slice::from_ref(&a)));
    }
}
