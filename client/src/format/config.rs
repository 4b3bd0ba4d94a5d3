//! A repository's sealed settings for chunking, packing and compression. They are stored rather than
//! compiled in because different chunk boundaries would defeat deduplication. Only bundles and patches
//! can be turned on after creation.

use super::nodes::encode;
use super::sealed::Compression;
use crate::crypto::{RepoKeys, open_owners_blob, seal_blob};
use crate::error::{Error, Result};
use farshore_core::host::Entropy;
use farshore_core::limits::{CHUNK_BYTES_MAX, PACK_BYTES_DEFAULT, PACK_BYTES_MAX};
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

/// Same fields as version 2, but chunks are not padded.
const UNPADDED_VERSION: u8 = 1;
const PADDED_VERSION: u8 = 2;
/// Appends `padded` and `bundle_bytes`. Programs that cannot read bundles refuse this version.
const BUNDLED_VERSION: u8 = 3;
/// Same fields as version 3, and files may have patched chunks.
const PATCHED_VERSION: u8 = 4;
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

impl ChunkSizes {
    /// Largest target size that [`Self::around`] accepts.
    pub const MEAN_MAX: u32 = (CHUNK_BYTES_MAX / 4) as u32;

    /// Returns sizes from a quarter of `mean` to four times it, within the limit on a chunk.
    pub fn around(mean: u32) -> Self {
        ChunkSizes { min: mean / 4, mean, max: mean.saturating_mul(4).min(2 * Self::MEAN_MAX) }
    }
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
    /// Whether sealed chunks are padded, so that their lengths reveal less to nodes. Versions 1
    /// and 2 store it as the version byte.
    #[serde(skip)]
    pub padded: bool,
    /// Files that are one chunk of up to this many bytes are stored in bundles. 0 turns that off.
    #[serde(skip)]
    pub bundle_bytes: u32,
    /// Whether backups store only the changed blocks of large files. They also need a cache for that.
    #[serde(skip)]
    pub has_patches: bool,
}

impl Default for RepoConfig {
    fn default() -> Self {
        RepoConfig {
            chunks: ChunkSizes { min: 256 << 10, mean: 1 << 20, max: 4 << 20 },
            pack_bytes: PACK_BYTES_DEFAULT as u32,
            zstd_level: 0,
            padded: true,
            bundle_bytes: 16 << 10,
            has_patches: true,
        }
    }
}

impl RepoConfig {
    /// Largest value of [`Self::bundle_bytes`].
    pub(crate) const BUNDLE_BYTES_MAX: u32 = ChunkSizes::MEAN_MAX;
    /// The valid values of [`Self::pack_bytes`]. A full pack has room for one more chunk.
    pub const PACK_BYTES: RangeInclusive<u32> = 64 << 10..=(PACK_BYTES_MAX - CHUNK_BYTES_MAX) as u32;

    /// Returns the settings for a very large repository: the largest chunks and packs, which about
    /// halve the catalogue.
    pub fn large() -> Self {
        let chunks = ChunkSizes::around(ChunkSizes::MEAN_MAX);
        RepoConfig { chunks, pack_bytes: *Self::PACK_BYTES.end(), ..Self::default() }
    }
    /// Returns the default compression.
    pub fn compression(&self) -> Compression {
        match self.zstd_level {
            0 => Compression::Auto,
            level => Compression::Level(level),
        }
    }
    pub(crate) fn is_sound(&self) -> bool {
        let ChunkSizes { min, mean, max } = self.chunks;
        64 <= min
            && min < mean
            && mean < max
            && mean.is_power_of_two()
            && max as usize <= CHUNK_BYTES_MAX / 2
            && Self::PACK_BYTES.contains(&self.pack_bytes)
            && self.bundle_bytes <= Self::BUNDLE_BYTES_MAX
            && self.zstd_level <= 19
    }
    /// Encodes the settings.
    pub fn plain(&self) -> Vec<u8> {
        match (self.bundle_bytes, self.padded) {
            _ if self.has_patches => encode(&(PATCHED_VERSION, self, self.padded, self.bundle_bytes)),
            (0, false) => encode(&(UNPADDED_VERSION, self)),
            (0, true) => encode(&(PADDED_VERSION, self)),
            _ => encode(&(BUNDLED_VERSION, self, self.padded, self.bundle_bytes)),
        }
    }
    /// Decodes and validates the settings.
    pub fn read(plain: &[u8]) -> Result<Self> {
        let corrupt = |why: &str| Error::corrupt("configuration of the repository", why);
        let decoded = match plain.split_first() {
            Some((&version @ (UNPADDED_VERSION | PADDED_VERSION), rest)) => {
                postcard::from_bytes(rest).map(|config| (config, version == PADDED_VERSION, 0))
            }
            Some((&(BUNDLED_VERSION | PATCHED_VERSION), rest)) => postcard::from_bytes(rest),
            _ => return Err(corrupt("its version is unknown; a newer program wrote it")),
        };
        let (config, padded, bundle_bytes): (Self, _, _) =
            decoded.map_err(|_| corrupt("it does not decode"))?;
        let config = RepoConfig { padded, bundle_bytes, has_patches: plain[0] == PATCHED_VERSION, ..config };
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

    #[test]
    fn every_version_is_read() {
        let old = RepoConfig { bundle_bytes: 0, has_patches: false, ..RepoConfig::large() };
        for (version, padded) in [(UNPADDED_VERSION, false), (PADDED_VERSION, true)] {
            assert_eq!(RepoConfig::read(&encode(&(version, old))).unwrap(), RepoConfig { padded, ..old });
        }
        for (has_patches, version) in [(false, 3), (true, 4)] {
            let config = RepoConfig { has_patches, bundle_bytes: 9_000, ..old };
            assert_eq!((config.plain()[0], RepoConfig::read(&config.plain()).unwrap()), (version, config));
        }
        assert!(RepoConfig::read(&[5]).unwrap_err().to_string().contains("newer program"));
        let huge = RepoConfig { bundle_bytes: RepoConfig::BUNDLE_BYTES_MAX + 1, ..RepoConfig::default() };
        assert!(RepoConfig::read(&huge.plain()).is_err());
        assert_eq!(ChunkSizes::around(1 << 20), RepoConfig::default().chunks);
    }
}
