//! One repository's cached chunks. Each is a file named after its id, whose mtime is its last use.
//! All calls block on the file system.
//!
//! Nothing is synced or renamed: a torn file fails verification and is replaced. Writers count their
//! use of space by appending one byte per block to the file `usage`, which needs no lock.

use super::evict::{BLOCK_BYTES, evict};
use super::{if_found, modified_ms};
use crate::local::read_bounded;
use crate::progress::{Event, Progress};
use farshore_core::host::WallClock;
use farshore_core::id::ChunkId;
use farshore_core::limits::{CHUNK_BYTES_MAX, LOCAL_CACHE_FREE_BYTES_MIN};
use farshore_core::os;
use farshore_core::units::DAY_MS;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Once};
use std::time::{Duration, UNIX_EPOCH};

const USAGE: &str = "usage";
/// The mtime of this file is the time of the last eviction.
const EVICTED: &str = "evicted";
/// Tells backup programs to skip the directory; see <https://bford.info/cachedir/>.
const TAG: &[u8] = b"Signature: 8a477f597d28d172789f06886806bc55\n";
/// A chunk's time of last use is updated at most this often, which saves most inode writes.
const TOUCH_MS: u64 = 3_600_000;

/// The sealed tree chunks of one repository on the local disk.
pub(crate) struct LocalChunks {
    dir: PathBuf,
    max_bytes: u64,
    clock: Arc<dyn WallClock>,
    notices: Arc<dyn Progress>,
    first_read: Once,
    /// Cleared by the first failed write.
    writable: Mutex<bool>,
}

impl LocalChunks {
    pub(super) fn new(
        dir: PathBuf,
        max_bytes: u64,
        clock: Arc<dyn WallClock>,
        notices: Arc<dyn Progress>,
    ) -> Self {
        LocalChunks { dir, max_bytes, clock, notices, first_read: Once::new(), writable: Mutex::new(true) }
    }

    pub fn contains(&self, id: &ChunkId) -> bool {
        self.path(id).exists()
    }

    /// Reads a chunk and passes it to `verify`. Removes a chunk that fails.
    pub(crate) fn get<T>(&self, id: &ChunkId, verify: impl FnOnce(&[u8]) -> Option<T>) -> Option<T> {
        self.first_read.call_once(|| drop(os::open_dir(&self.dir).and_then(|dir| self.touch(&dir))));
        let path = self.path(id);
        let sealed = if_found(self.read(&path)).transpose()?;
        let verified = sealed.ok().and_then(|sealed| verify(&sealed));
        if verified.is_none() {
            tracing::debug!(chunk = %id.short(), "removing an unusable chunk from the cache");
            let _ = fs::remove_file(path);
        }
        verified
    }

    /// Adds sealed chunks. After a failure it reports a notice and adds no more.
    pub(crate) fn put(&self, chunks: &[(ChunkId, impl AsRef<[u8]>)]) {
        let mut writable = self.writable.lock().expect("lock poisoned");
        if *writable && let Err(error) = self.write_all(chunks) {
            *writable = false;
            let text = format!(
                "cannot write to the cache in {}, so directories will be downloaded again: {error}; give --cache-dir or --no-cache",
                self.dir.display()
            );
            self.notices.event(Event::Notice { text: &text });
        }
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        let file = os::open_to_touch(path)?;
        // A read-only cache is still usable.
        let _ = self.touch(&file);
        read_bounded(file, 2 * CHUNK_BYTES_MAX as u64)
    }

    fn touch(&self, file: &File) -> io::Result<()> {
        let now_ms = self.clock.now_ms();
        if now_ms.abs_diff(modified_ms(&file.metadata()?)) < TOUCH_MS {
            return Ok(());
        }
        file.set_modified(UNIX_EPOCH + Duration::from_millis(now_ms))
    }

    fn write_all(&self, chunks: &[(ChunkId, impl AsRef<[u8]>)]) -> io::Result<()> {
        let mut usage = create(&self.dir.join(USAGE), OpenOptions::append)?;
        if os::disk_space(&self.dir)?.free < LOCAL_CACHE_FREE_BYTES_MIN {
            return Err(io::Error::other("its disk is nearly full"));
        }
        let blocks: u64 =
            chunks.iter().map(|(_, sealed)| (sealed.as_ref().len() as u64).div_ceil(BLOCK_BYTES)).sum();
        // Count first, so that a crash cannot hide any space.
        usage.write_all(&vec![0; blocks as usize])?;
        for (id, sealed) in chunks {
            match create(&self.path(id), OpenOptions::create_new) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                file => file?.write_all(sealed.as_ref())?,
            }
        }
        self.evict_if_due(&usage)
    }

    /// Evicts when the cache is over its limit, and once a day for the chunks that went unused.
    fn evict_if_due(&self, usage: &File) -> io::Result<()> {
        let now_ms = self.clock.now_ms();
        let last = if_found(fs::metadata(self.dir.join(EVICTED)))?;
        let is_recent = last.is_some_and(|last| now_ms.abs_diff(modified_ms(&last)) < DAY_MS);
        if is_recent && usage.metadata()?.len().saturating_mul(BLOCK_BYTES) <= self.max_bytes {
            return Ok(());
        }
        create(&self.dir.join("CACHEDIR.TAG"), OpenOptions::truncate)?.write_all(TAG)?;
        self.touch(&create(&self.dir.join(EVICTED), OpenOptions::read)?)?;
        // Not every system truncates a file that is open for appending.
        create(&self.dir.join(USAGE), OpenOptions::write)?.set_len(evict(&self.dir, self.max_bytes, now_ms)?)
    }

    fn path(&self, id: &ChunkId) -> PathBuf {
        let name = id.to_string();
        self.dir.join(&name[..2]).join(name)
    }
}

/// Opens a file for writing, and creates it and its directories if necessary. `flag` is a further option.
pub(super) fn create(path: &Path, flag: fn(&mut OpenOptions, bool) -> &mut OpenOptions) -> io::Result<File> {
    let open = || flag(os::unfollowed().write(true).create(true), true).open(path);
    if let Some(file) = if_found(open())? {
        return Ok(file);
    }
    os::create_private_dir(path.parent().unwrap_or(path))?;
    open()
}
