//! Estimates the size of the catalogue, of which every node keeps a copy.

use super::site::Site;
use farshore_client::format::RepoConfig;

/// Disk bytes for a chunk's rows. With its share of a pack's rows, a chunk of the default size takes
/// about 118 bytes, close to the measurement in docs/performance.md.
const CHUNK_ROW_BYTES: f64 = 94.0;
/// Disk bytes for a pack's rows.
const PACK_ROW_BYTES: f64 = 768.0;
/// Chunks that a file adds to those of its bytes, directories included, without and with bundles;
/// see `client/src/backup/bundle/mod.rs`.
const CHUNKS_PER_FILE: (f64, f64) = (1.0, 0.3);

/// The rows of the catalogue.
pub(crate) struct Rows {
    pub chunks: f64,
    pub packs: f64,
}

impl Rows {
    /// Counts the rows for everything that is kept. Chunks are cut before compression, and packs are
    /// filled after it.
    pub(crate) fn of(site: &Site, config: &RepoConfig) -> Self {
        let plain = site.kept() / site.data.stored;
        let files = site.data.files * plain / site.data.size;
        let per_file = if config.bundle_bytes == 0 { CHUNKS_PER_FILE.0 } else { CHUNKS_PER_FILE.1 };
        let chunks = plain / f64::from(config.chunks.mean) + files * per_file;
        Rows { chunks, packs: site.kept() / f64::from(config.pack_bytes) }
    }

    /// Their size on one node's disk.
    pub(crate) fn bytes(&self) -> f64 {
        self.chunks * CHUNK_ROW_BYTES + self.packs * PACK_ROW_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(data: &str, config: RepoConfig) -> f64 {
        let site = Site::parse(&format!("[data]\nstored = 1.0\nchanged = 0.0\n{data}")).unwrap();
        Rows::of(&site, &config).bytes()
    }

    #[test]
    fn larger_chunks_and_bundles_shrink_the_catalogue() {
        let default = RepoConfig::default();
        let large_files = "size = \"1P\"\nfiles = 1";
        assert_eq!((bytes(large_files, default) / f64::from(1 << 30)).round(), 118.0);
        assert!(bytes(large_files, RepoConfig::large()) < 0.55 * bytes(large_files, default));
        let small_files = "size = \"1T\"\nfiles = 1000000000";
        let unbundled = RepoConfig { bundle_bytes: 0, ..default };
        assert!(bytes(small_files, default) < 0.35 * bytes(small_files, unbundled));
    }
}
