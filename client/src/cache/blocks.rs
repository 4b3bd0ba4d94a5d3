//! Where the block hashes of files that change are kept, in one sealed index for each file.
//!
//! A new index is written as a draft, under a fixed name. Nothing is synced or locked: an index that is torn, or
//! mixed with that of a concurrent backup, fails its seals.

use super::chunks::create;
use super::evict::{BLOCK_BYTES, evict};
use super::if_found;
use crate::files::ReadAt;
use farshore_core::host::WallClock;
use farshore_core::host::real::read_at;
use farshore_core::id::hex;
use farshore_core::limits::LOCAL_CACHE_FREE_BYTES_MIN;
use farshore_core::os;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// A keyed hash of a host and a path.
pub type IndexName = [u8; 16];

/// The indexes of one repository. All calls may block.
pub trait IndexStore: Send + Sync {
    /// An index and its length.
    fn open(&self, name: &IndexName) -> Option<(Arc<dyn ReadAt>, u64)>;
    /// The bytes by which the indexes may grow.
    fn free_bytes(&self) -> io::Result<u64>;
    /// Adds to the draft of an index.
    fn append(&self, name: &IndexName, bytes: &[u8]) -> io::Result<()>;
    /// Removes the draft, if there is one.
    fn discard(&self, name: &IndexName);
    /// Replaces these indexes with their drafts.
    fn publish(&self, names: &[IndexName]) -> io::Result<()>;
}

pub(super) struct LocalIndexes {
    pub dir: PathBuf,
    pub max_bytes: u64,
    pub clock: Arc<dyn WallClock>,
}

impl LocalIndexes {
    fn path(&self, name: &IndexName, ending: &str) -> PathBuf {
        self.dir.join("files").join(hex(name) + ending)
    }

    /// Returns the bytes in use. Indexes go only once they are unused or the limit was lowered: backups read them
    /// in turn, so evicting the oldest would always take the one that is needed next.
    fn evict(&self, now_ms: u64) -> io::Result<u64> {
        Ok(evict(&self.dir, self.max_bytes.saturating_add(self.max_bytes / 2), now_ms)? * BLOCK_BYTES)
    }
}

struct IndexFile(File);

impl ReadAt for IndexFile {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        Ok(read_at(&self.0, offset, len)?.into())
    }
}

impl IndexStore for LocalIndexes {
    fn open(&self, name: &IndexName) -> Option<(Arc<dyn ReadAt>, u64)> {
        let file = os::open_to_touch(&self.path(name, "")).ok()?;
        let len = file.metadata().ok()?.len();
        Some((Arc::new(IndexFile(file)), len))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        os::create_private_dir(&self.dir)?;
        let on_disk = os::disk_space(&self.dir)?.free.saturating_sub(LOCAL_CACHE_FREE_BYTES_MIN);
        Ok(on_disk.min(self.max_bytes.saturating_sub(self.evict(0)?)))
    }

    fn append(&self, name: &IndexName, bytes: &[u8]) -> io::Result<()> {
        let mut file = create(&self.path(name, ".new"), OpenOptions::append)?;
        if os::disk_space(&self.dir)?.free < LOCAL_CACHE_FREE_BYTES_MIN {
            return Err(io::Error::other("its disk is nearly full"));
        }
        file.write_all(bytes)
    }

    fn discard(&self, name: &IndexName) {
        let _ = fs::remove_file(self.path(name, ".new"));
    }

    fn publish(&self, names: &[IndexName]) -> io::Result<()> {
        for name in names {
            if_found(fs::rename(self.path(name, ".new"), self.path(name, "")))?;
        }
        self.evict(self.clock.now_ms()).map(drop)
    }
}
