//! Reads one file of a snapshot as a seekable stream.

use crate::client::Repository;
use crate::error::{Error, Result};
use crate::format::{Content, Node};
use crate::list::Snapshot;
use crate::select::Select;
use crate::vfs::chunks::ChunkCache;
use bytes::{Buf, Bytes};
use farshore_core::limits::VIEW_AHEAD_BYTES;
use farshore_core::os;
use farshore_core::retention::BackupResult;
use futures_util::future::BoxFuture;
use std::collections::VecDeque;
use std::io::{self, SeekFrom};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncSeek, ReadBuf};

/// The least that a sequential read asks for, so that small reads do not each look up their chunk.
const SEQUENTIAL_BYTES_MIN: u64 = 256 << 10;

/// A file of a snapshot, opened with [`Repository::open_file`].
///
/// It downloads only the chunks that are read, verifies each, and reads ahead while reads are sequential.
/// After an error, the position is unchanged and the read can be repeated.
///
/// ```no_run
/// # async fn example(repository: farshore_client::Repository) -> Result<(), Box<dyn std::error::Error>> {
/// use tokio::io::{AsyncReadExt, AsyncSeekExt};
///
/// let mut file = repository.open_file(&repository.latest().await?, "/var/log/app.log").await?;
/// file.seek(std::io::SeekFrom::End(-100)).await?;
/// let mut tail = String::new();
/// file.read_to_string(&mut tail).await?;
/// # Ok(())
/// # }
/// ```
pub struct SavedFile {
    chunks: Arc<ChunkCache>,
    content: Arc<Content>,
    size: u64,
    position: u64,
    /// Whether the last read ended at `position`.
    is_sequential: bool,
    /// The bytes from `position` on that have arrived.
    buffered: VecDeque<Bytes>,
    fetching: Option<BoxFuture<'static, Result<Vec<Bytes>>>>,
}

impl Repository {
    /// Opens a regular file or a saved stream, by its absolute path in the snapshot. One that is torn or of a
    /// failed run gives [`Error::Incomplete`]; a restore still writes it.
    pub async fn open_file(&self, snapshot: &Snapshot, path: impl AsRef<Path>) -> Result<SavedFile> {
        let path = path.as_ref();
        let entry = self.entry(snapshot, &os::stored_path(path)).await?;
        let Some(Node::File { size, content }) = entry.map(|entry| entry.node) else {
            return Err(Error::Invalid(format!("{} is not a regular file", path.display())));
        };
        if snapshot.info.result() != BackupResult::Good || snapshot.info.looks_encrypted() {
            let gaps = self.gaps(snapshot, &os::stored_path(path), &Select::default()).await?;
            gaps.faults().next().map_or(Ok(()), |fault| Err(Error::Incomplete(fault.to_string())))?;
        }
        Ok(SavedFile {
            chunks: Arc::new(ChunkCache::new(self.reader(), self.trees())),
            content: Arc::new(content),
            size,
            position: 0,
            is_sequential: false,
            buffered: VecDeque::new(),
            fetching: None,
        })
    }
}

impl SavedFile {
    /// The length in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    fn fetch(&self, wanted: u64) -> BoxFuture<'static, Result<Vec<Bytes>>> {
        let chunks = self.chunks.clone();
        let content = self.content.clone();
        let size = self.size;
        let from = self.position;
        let (wanted, ahead) = if self.is_sequential {
            (wanted.max(SEQUENTIAL_BYTES_MIN), VIEW_AHEAD_BYTES)
        } else {
            (wanted, 0)
        };
        let end = from.saturating_add(wanted.min(VIEW_AHEAD_BYTES)).min(size);
        Box::pin(
            async move { chunks.read(&content, size, from..end, end.saturating_add(ahead).min(size)).await },
        )
    }
}

impl AsyncRead for SavedFile {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let file = self.get_mut();
        if file.position >= file.size || out.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        if file.buffered.is_empty() {
            let fetching = file.fetching.take().unwrap_or_else(|| file.fetch(out.remaining() as u64));
            let fetched = ready!(file.fetching.insert(fetching).as_mut().poll(context));
            file.fetching = None;
            file.buffered =
                fetched.map_err(io::Error::other)?.into_iter().filter(|piece| !piece.is_empty()).collect();
        }
        let piece = file.buffered.front_mut().ok_or(io::ErrorKind::UnexpectedEof)?;
        let len = piece.len().min(out.remaining());
        out.put_slice(&piece[..len]);
        piece.advance(len);
        file.buffered.pop_front_if(|piece| piece.is_empty());
        (file.position, file.is_sequential) = (file.position + len as u64, true);
        Poll::Ready(Ok(()))
    }
}

impl AsyncSeek for SavedFile {
    fn start_seek(self: Pin<&mut Self>, to: SeekFrom) -> io::Result<()> {
        let file = self.get_mut();
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(by) => file.size.checked_add_signed(by),
            SeekFrom::Current(by) => file.position.checked_add_signed(by),
        };
        let position = position
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the position is out of range"))?;
        if position != file.position {
            (file.position, file.is_sequential, file.fetching) = (position, false, None);
            file.buffered.clear();
        }
        Ok(())
    }

    fn poll_complete(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<u64>> {
        Poll::Ready(Ok(self.position))
    }
}
