//! Put-only (append-only) keys. They produce the same chunk ids and boundaries as full keys, but
//! seal to the newest epoch's public key and cannot read the repository.
//!
//! **Sealing.** A run generates an ephemeral key and derives its sealing keys by key agreement. Every
//! chunk and description carries the run's public key, from which readers derive and cache the same keys.
//! The server wipes them when the run ends.
//!
//! This costs 32 bytes per chunk, or 0.003% at 1 MiB. A catalogue table of run keys would save that, but
//! packs would not be self-contained, and nodes and compaction would have to track runs.
//!
//! **Unchanged files.** A run caches its snapshot's tree chunks in a local file, which the next run uses
//! as its parent. Without the cache, everything is read again and deduplicated. The cache is encrypted
//! under a key derived from the put keys, so the file alone reveals nothing.
//!
//! **Key substitution.** Rotation wraps a slot for its public key, which nodes can see. A node could
//! therefore wrap its own keys for a server and read later backups. To prevent this, every such wrapping
//! includes a value derived from the slot's secret, shared only with holders of the root key. Likewise, a
//! run's key agreement includes the id key, so nodes cannot forge chunks or descriptions.

use super::exchange::agree;
use super::keys::{EpochKeys, RepoKeys, Run};
use super::master::{MasterKey, SlotContent};
use super::ring::Epochs;
use farshore_core::host::{Entropy, random};
use farshore_core::id::RepoId;
use std::fmt;
use std::sync::Arc;
use zeroize::Zeroize;

/// First byte of what a put-only slot wraps.
const VERSION: u8 = 1;
/// Maximum size of the settings, which must fit in a slot.
const SETTINGS_BYTES_MAX: usize = 512;
/// Maximum size of a put-only slot's content.
pub(super) const PUT_KEYS_BYTES_MAX: usize = 1 + 32 * 4 + 2 + SETTINGS_BYTES_MAX;

/// The content of a put-only slot. It cannot decrypt repository data.
#[derive(Clone, PartialEq, Eq)]
pub struct PutKeys {
    id: [u8; 32],
    gear: [u8; 32],
    group: [u8; 32],
    /// The epoch to seal for; `public` is that epoch's public key.
    epoch: u16,
    public: [u8; 32],
    settings: Vec<u8>,
}

impl PutKeys {
    /// Derives put-only keys for the current epoch. `settings` is the encoded repository
    /// configuration.
    ///
    /// # Panics
    ///
    /// If the settings do not fit in a slot. The repository configuration always fits.
    pub fn of(keys: &RepoKeys, settings: Vec<u8>) -> Self {
        assert!(settings.len() <= SETTINGS_BYTES_MAX, "settings are a few numbers");
        let RepoKeys { id, gear, group, .. } = keys;
        let epoch = keys.epoch();
        let public = keys.public(epoch).expect("epochs are never removed");
        PutKeys { id: *id, gear: *gear, group: *group, epoch, public, settings }
    }
    /// Returns the epoch that these keys seal for, counted from 0.
    pub(crate) fn epoch(&self) -> u16 {
        self.epoch
    }
    /// Returns the encoded repository configuration.
    pub(crate) fn settings(&self) -> &[u8] {
        &self.settings
    }

    /// Generates the keys for one run. After they are dropped, this machine cannot decrypt what
    /// they sealed. Returns `None` if the public key is a low-order point.
    pub fn run(&self, repo: RepoId, entropy: &dyn Entropy) -> Option<RepoKeys> {
        let (secret, public) = agree(random(entropy), &self.public, &self.id)?;
        let keys = Arc::new(EpochKeys::of(&MasterKey(secret)));
        Some(self.with(repo, None, Some(Run { epoch: self.epoch, public, keys })))
    }

    /// Derives the keys for the client's local tree cache.
    pub fn local(&self, repo: RepoId) -> RepoKeys {
        let secret = MasterKey(blake3::derive_key("farshore 2026 own list key", &self.id));
        self.with(repo, Some(Epochs::first(secret)), None)
    }

    fn with(&self, repo: RepoId, epochs: Option<Epochs>, run: Option<Run>) -> RepoKeys {
        RepoKeys::from_parts(repo, [self.id, self.gear, self.group], epochs.as_ref(), run.map(Arc::new))
    }
}

impl SlotContent for PutKeys {
    const PUT_ONLY: bool = true;

    fn write(&self, out: &mut Vec<u8>) {
        // Reserve space for the tag too: a reallocation would leave a copy of the keys in freed
        // memory.
        out.reserve_exact(1 + 32 * 4 + 2 + self.settings.len() + 16);
        out.push(VERSION);
        [&self.id, &self.gear, &self.group].into_iter().for_each(|key| out.extend_from_slice(key));
        out.extend_from_slice(&self.epoch.to_le_bytes());
        out.extend_from_slice(&self.public);
        out.extend_from_slice(&self.settings);
    }
    fn read(plain: &[u8]) -> Option<Self> {
        let (&VERSION, rest) = plain.split_first()? else { return None };
        let (id, rest) = rest.split_first_chunk()?;
        let (gear, rest) = rest.split_first_chunk()?;
        let (group, rest) = rest.split_first_chunk()?;
        let (epoch, rest) = rest.split_first_chunk()?;
        let (public, settings) = rest.split_first_chunk()?;
        (settings.len() <= SETTINGS_BYTES_MAX).then(|| PutKeys {
            id: *id,
            gear: *gear,
            group: *group,
            epoch: u16::from_le_bytes(*epoch),
            public: *public,
            settings: settings.to_vec(),
        })
    }
}

impl fmt::Debug for PutKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PutKeys(epoch {})", self.epoch)
    }
}
impl Drop for PutKeys {
    fn drop(&mut self) {
        [&mut self.id, &mut self.gear, &mut self.group, &mut self.public]
            .into_iter()
            .for_each(Zeroize::zeroize);
    }
}
