//! Evicts the least recently used chunks from one repository's cache.

use super::{entries, if_found, modified_ms};
use farshore_core::limits::LOCAL_CACHE_UNUSED_DAYS;
use farshore_core::units::DAY_MS;
use std::collections::BTreeMap;
use std::fs::{self, DirEntry};
use std::io;
use std::path::Path;

/// Space is counted in whole blocks of this size, because most chunks are small.
pub(crate) const BLOCK_BYTES: u64 = 4_096;
/// Eviction reads every inode, so it makes room for more than the next write.
const KEPT_PERCENT: u64 = 75;

/// Removes long unused chunks, then the oldest ones until well below `max_bytes`. Returns the
/// blocks that remain. Makes two passes, so that it need not hold all names in memory.
pub(crate) fn evict(dir: &Path, max_bytes: u64, now_ms: u64) -> io::Result<u64> {
    let mut blocks_by_use = BTreeMap::<u64, u64>::new();
    for_each_chunk(dir, |_, used, blocks| {
        *blocks_by_use.entry(used).or_default() += blocks;
        Ok(())
    })?;
    let unused_before = now_ms.saturating_sub(LOCAL_CACHE_UNUSED_DAYS * DAY_MS);
    let mut kept = 0;
    let kept_max = max_bytes / 100 * KEPT_PERCENT / BLOCK_BYTES;
    for (newest_evicted, blocks) in blocks_by_use.into_iter().rev() {
        let is_unused = newest_evicted < unused_before;
        if is_unused || kept + blocks > kept_max {
            for_each_chunk(dir, |entry, used, blocks| {
                // File times are coarse, so many chunks can share this one.
                if used == newest_evicted && !is_unused && kept + blocks <= kept_max {
                    kept += blocks;
                } else if used <= newest_evicted {
                    if_found(fs::remove_file(entry.path()))?;
                }
                Ok(())
            })?;
            break;
        }
        kept += blocks;
    }
    Ok(kept)
}

/// Passes each chunk with its last use in Unix milliseconds, and its blocks.
fn for_each_chunk(dir: &Path, mut each: impl FnMut(&DirEntry, u64, u64) -> io::Result<()>) -> io::Result<()> {
    for (subdir, _) in entries(dir)?.into_iter().filter(|(_, stat)| stat.is_dir()) {
        for (entry, stat) in entries(&subdir.path())?.into_iter().filter(|(_, stat)| stat.is_file()) {
            each(&entry, modified_ms(&stat), stat.len().div_ceil(BLOCK_BYTES))?;
        }
    }
    Ok(())
}
