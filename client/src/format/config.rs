//! A repository's sealed settings for chunking, packing and compression, fixed at creation. They
//! are stored rather than compiled in because different chunk boundaries would defeat
//! deduplication.

use super::sealed::Compression;
use crate::crypto::{RepoKeys, open_owners_blob, seal_blob};
use crate::error::{Error, Result};
use farshore_core::host::Entropy;
use farshore_core::limits::{CHUNK_BYTES_MAX, PACK_BYTES_DEFAULT, PACK_BYTES_MAX};
use serde::{Deserialize, Serialize};

/// Same fields as the current version, but chunks are not padded.
const UNPADDED_VERSION: u8 = 1;
const CONFIG_VERSION: u8 = 2;
const PURPOSE: &[u8] = b"config";

/// Chunk sizes in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChunkSizes {
    /// Minimum size. A file up to this size is one chunk.
    pub min: u32,
    /// Target size; a power of two.
    pub mean: u32,
    /// Maximum size.
    pub max: u32,
}

/// Settings of a repository.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RepoConfig {
    /// Sizes of data chunks.
    pub chunks: ChunkSizes,
    /// Size at which a pack is closed, in bytes.
    pub pack_bytes: u32,
    /// Compression level, 0 for `auto`.
    pub zstd_level: u8,
    /// Whether sealed chunks are padded, so that their lengths reveal less to nodes. Stored as the
    /// version byte.
    #[serde(skip)]
    pub padded: bool,
}

impl Default for RepoConfig {
    fn default() -> Self {
        RepoConfig {
            chunks: ChunkSizes { min: 256 << 10, mean: 1 << 20, max: 4 << 20 },
            pack_bytes: PACK_BYTES_DEFAULT as u32,
            zstd_level: 0,
            padded: true,
        }
    }
}

impl RepoConfig {
    /// Returns the default compression.
    pub fn compression(&self) -> Compression {
        match self.zstd_level {
            0 => Compression::Auto,
            level => Compression::Level(level),
        }
    }
    fn is_sound(&self) -> bool {
        let ChunkSizes { min, mean, max } = self.chunks;
        64 <= min
            && min < mean
            && mean < max
            && mean.is_power_of_two()
            && max as usize <= CHUNK_BYTES_MAX / 2
            && (64 << 10..=PACK_BYTES_MAX - CHUNK_BYTES_MAX).contains(&(self.pack_bytes as usize))
            && self.zstd_level <= 19
    }
    /// Encodes the settings.
    pub fn plain(&self) -> Vec<u8> {
        let mut plain = vec![if self.padded { CONFIG_VERSION } else { UNPADDED_VERSION }];
        plain.extend(postcard::to_stdvec(self).expect("plain data always encodes"));
        plain
    }
    /// Decodes and validates the settings.
    pub fn read(plain: &[u8]) -> Result<Self> {
        let corrupt = |why: &str| Error::corrupt("configuration of the repository", why);
        let Some((&version @ (UNPADDED_VERSION | CONFIG_VERSION), rest)) = plain.split_first() else {
            return Err(corrupt("its version is unknown; a newer program wrote it"));
        };
        let config: Self = postcard::from_bytes(rest).map_err(|_| corrupt("it does not decode"))?;
        let config = RepoConfig { padded: version == CONFIG_VERSION, ..config };
        if config.is_sound() { Ok(config) } else { Err(corrupt("its sizes are invalid")) }
    }
    /// Seals the settings for the repository's record.
    pub fn seal(&self, keys: &RepoKeys, entropy: &dyn Entropy) -> Vec<u8> {
        seal_blob(keys, entropy, PURPOSE, &self.plain())
    }
    /// Opens the repository's settings.
    pub fn open(keys: &RepoKeys, sealed: &[u8]) -> Result<Self> {
        let plain = open_owners_blob(keys, PURPOSE, sealed);
        Self::read(&plain.map_err(|e| Error::corrupt("configuration of the repository", e))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crypto::MasterKey;
    use farshore_core::host::real::OsEntropy;
    use farshore_core::id::RepoId;

    #[test]
    fn opens_again_and_refuses_altered_or_senseless_settings() {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([1; 16]));
        let config = RepoConfig::default();
        let sealed = config.seal(&keys, &OsEntropy);
        assert_eq!(RepoConfig::open(&keys, &sealed).unwrap(), config);
        for at in 0..sealed.len() {
            let mut bad = sealed.clone();
            bad[at] ^= 1;
            assert!(RepoConfig::open(&keys, &bad).is_err(), "byte {at}");
        }
        let senseless = RepoConfig { chunks: ChunkSizes { min: 2, mean: 1, max: 0 }, ..config };
        assert!(RepoConfig::open(&keys, &senseless.seal(&keys, &OsEntropy)).is_err());
    }
}
