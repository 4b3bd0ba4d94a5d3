//! A file of a snapshot as a disk: served over NBD, or written to a block device.

pub(crate) mod format;
mod restore;
mod target;

pub use restore::Written;
pub use target::BlockTarget;

use crate::client::Repository;
use crate::error::{Error, Result};
use crate::fetch::ChunkReader;
use crate::format::{Content, ContentIter, Node};
use crate::list::Snapshot;
use crate::nbd::Export;
use crate::progress::{Event, Progress};
use crate::select::Select;
use crate::vfs::chunks::ChunkCache;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use farshore_core::limits::VIEW_CACHE_BYTES;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The read-ahead grows with a sequential run, up to this.
const AHEAD_BYTES_MAX: u64 = VIEW_CACHE_BYTES as u64 / 2;
/// Runs that are tracked, so that a guest's random reads do not end the read-ahead of a copy.
const RUNS_MAX: usize = 32;
/// QEMU expects extents to end at a multiple of this.
const SECTOR_BYTES: u64 = 512;

/// A file with random access. [`crate::nbd::serve`] serves it.
pub struct Image {
    /// Whether it is torn or of a failed run, which was reported as a notice.
    pub has_gaps: bool,
    size: u64,
    content: Content,
    reader: Arc<ChunkReader>,
    cache: Arc<ChunkCache>,
    /// The chunk of which runs of zeros consist.
    zeros: ChunkId,
    /// The recent sequential runs of reads, the latest first.
    runs: Mutex<VecDeque<Range<u64>>>,
    progress: Arc<dyn Progress>,
}

impl Repository {
    /// Opens a regular file of a snapshot. Reads that fail are reported to `progress`.
    pub async fn open_image(
        &self,
        snapshot: &Snapshot,
        path: &[u8],
        progress: Arc<dyn Progress>,
    ) -> Result<Image> {
        let Some(Node::File { size, content }) = self.entry(snapshot, path).await?.map(|entry| entry.node)
        else {
            let path = String::from_utf8_lossy(path);
            let id = snapshot.id.short();
            return Err(Error::Invalid(format!(
                "{path} is not a regular file; name an image as {id}:PATH, which `farshore ls {id}` shows"
            )));
        };
        let reader = self.reader();
        let cache = Arc::new(ChunkCache::new(self.reader(), self.trees()));
        let zeros = reader.keys().chunk_id(PackKind::Data, &vec![0; self.config().chunks.max as usize]);
        let has_gaps = self.gaps(snapshot, path, &Select::default()).await?.report(&*progress) > 0;
        Ok(Image { has_gaps, size, content, reader, cache, zeros, runs: Mutex::default(), progress })
    }
}

impl Image {
    /// The name of its format, such as `qcow2`, unless it is a raw disk.
    pub async fn container_format(&self) -> Result<Option<&'static str>> {
        let end = self.size.min(format::HEAD_BYTES);
        Ok(format::container_of(&self.cache.read(&self.content, self.size, 0..end, end).await?.concat()))
    }

    async fn extent(&self, range: &Range<u64>) -> Result<(u64, bool)> {
        let mut chunks = ContentIter::at(self.cache.clone(), &self.content, range.start).await?;
        let is_zero = chunks.next().await?.is_some_and(|chunk| chunk.id == self.zeros);
        let mut end = chunks.offset();
        while end < range.end && chunks.next().await?.is_some_and(|chunk| (chunk.id == self.zeros) == is_zero)
        {
            end = chunks.offset();
        }
        Ok(in_sectors(range, end, is_zero))
    }

    fn report(&self, range: &Range<u64>, error: Error) -> io::Error {
        self.progress.event(Event::Notice {
            text: &format!("cannot read the image at byte {}: {error}", range.start),
        });
        io::Error::other(error)
    }
}

/// Aligns the end of an extent. A sector with any data counts as data.
fn in_sectors(range: &Range<u64>, end: u64, is_zero: bool) -> (u64, bool) {
    let zeros_end = Some(end - end % SECTOR_BYTES).filter(|end| is_zero && *end > range.start);
    let end = zeros_end.unwrap_or_else(|| end.next_multiple_of(SECTOR_BYTES));
    (end.clamp(range.start + 1, range.end) - range.start, zeros_end.is_some())
}

/// Adds a read to its run, and returns how far to read beyond it.
fn read_ahead(runs: &mut VecDeque<Range<u64>>, read: &Range<u64>) -> u64 {
    let continued = runs.iter().position(|run| run.end == read.start).and_then(|at| runs.remove(at));
    let start = continued.map_or(read.start, |run| run.start);
    runs.push_front(start..read.end);
    runs.truncate(RUNS_MAX);
    (2 * (read.start - start)).min(AHEAD_BYTES_MAX)
}

#[async_trait]
impl Export for Image {
    fn size(&self) -> u64 {
        self.size
    }

    async fn read(&self, range: Range<u64>) -> io::Result<Vec<Bytes>> {
        let ahead = read_ahead(&mut self.runs.lock().expect("lock poisoned"), &range);
        let read =
            self.cache.read(&self.content, self.size, range.clone(), self.size.min(range.end + ahead)).await;
        read.map_err(|error| self.report(&range, error))
    }

    async fn first_extent(&self, range: Range<u64>) -> io::Result<(u64, bool)> {
        self.extent(&range).await.map_err(|error| self.report(&range, error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sequential_reads_get_read_ahead() {
        let mut runs = VecDeque::new();
        let ahead = [0..10, 500..510, 10..20, 900..910, 20..1 << 40, 1 << 40..1 << 41]
            .map(|read| read_ahead(&mut runs, &read));
        assert_eq!(ahead, [0, 0, 20, 0, 40, AHEAD_BYTES_MAX]);
    }

    #[test]
    fn no_sector_with_data_is_called_a_hole() {
        let extents = [(1_100, true), (600, true), (1_100, false), (9_000, true)];
        assert_eq!(
            extents.map(|(end, is_zero)| in_sectors(&(512..2_048), end, is_zero)),
            [(512, true), (512, false), (1_024, false), (1_536, true)]
        );
    }
}
