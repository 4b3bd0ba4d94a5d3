//! Reads, writes and lists files in one session. Pieces are pipelined, so a distant server is not slow.

use super::connection::{Session, is_broken, is_missing, timed};
use bytes::{Bytes, BytesMut};
use data_encoding::HEXLOWER;
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use farshore_core::limits::BUCKET_COMPLETE_MS;
use farshore_core::transfer::{Direction, Meter};
use futures_util::stream::{self, StreamExt, TryStreamExt};
use openssh_sftp_client::Error;
use openssh_sftp_client::file::File;
use openssh_sftp_client::metadata::MetaData;
use std::io::{self, ErrorKind, SeekFrom};
use std::ops::Range;
use std::time::Duration;
use tokio::io::AsyncSeekExt;

type Result<T> = std::result::Result<T, Error>;

/// Ends the name of an unfinished upload.
pub(super) const PARTIAL: &str = ".partial";
/// Every server takes pieces of this size.
pub(super) const PIECE_BYTES: usize = 32 << 10;
const PIECES_IN_FLIGHT: usize = 32;
/// A piece may wait behind all others on a slow link. A node notices a frozen server much sooner.
pub(super) const EXCHANGE_MAX: Duration = Duration::from_millis(BUCKET_COMPLETE_MS);

impl Session {
    /// A directory counts as missing, as in a bucket.
    pub(crate) async fn size_of(&self, path: &str) -> Result<Option<u64>> {
        let found = timed(EXCHANGE_MAX, self.sftp.fs().metadata(path)).await?;
        if is_dir(&found) { Ok(None) } else { length(&found).map(Some) }
    }

    /// Returns the file's size, and the part of the range that it has.
    pub(crate) async fn read(&self, path: &str, range: Range<u64>) -> Result<(u64, Bytes)> {
        let mut file = timed(EXCHANGE_MAX, self.sftp.open(path)).await?;
        let size = length(&timed(EXCHANGE_MAX, file.metadata()).await?)?;
        let end = range.end.min(size);
        let piece = |start: u64| read_piece(file.clone(), start..end.min(start + PIECE_BYTES as u64));
        let pieces = stream::iter((range.start..end).step_by(PIECE_BYTES)).map(piece);
        let pieces: Vec<Vec<u8>> = pieces.buffered(PIECES_IN_FLIGHT).try_collect().await?;
        Ok((size, pieces.concat().into()))
    }

    /// The file appears under its name only when it is whole and, where the server can, synced.
    pub(crate) async fn write(&self, path: &str, bytes: &Bytes) -> Result<()> {
        let partial = format!("{path}.{}{PARTIAL}", HEXLOWER.encode(&random::<6>(&OsEntropy)));
        let written = async {
            self.upload(&partial, bytes).await?;
            timed(EXCHANGE_MAX, self.rename(&partial, path)).await
        };
        match written.await {
            Err(error) if !is_broken(&error) => {
                let is_full = self.lacks_space(parent(path), bytes.len()).await;
                let _ = self.remove(&partial).await;
                Err(if is_full { io::Error::new(ErrorKind::StorageFull, "it is full").into() } else { error })
            }
            result => result,
        }
    }

    async fn upload(&self, path: &str, bytes: &Bytes) -> Result<()> {
        let mut file = timed(EXCHANGE_MAX, self.create(path)).await?;
        let piece = |start: usize| {
            write_piece(file.clone(), start as u64, bytes.slice(start..bytes.len().min(start + PIECE_BYTES)))
        };
        let pieces = stream::iter((0..bytes.len()).step_by(PIECE_BYTES)).map(piece);
        pieces.buffer_unordered(PIECES_IN_FLIGHT).try_collect::<()>().await?;
        if self.sftp.support_fsync() {
            timed(EXCHANGE_MAX, file.sync_all()).await?;
        }
        timed(EXCHANGE_MAX, file.close()).await
    }

    async fn create(&self, path: &str) -> Result<File> {
        match self.sftp.create(path).await {
            Err(error) if is_missing(&error) => {}
            created => return created,
        }
        for dir in path.match_indices('/').filter(|(at, _)| *at > 0).map(|(at, _)| &path[..at]) {
            // It may exist, or another upload may have just created it.
            if let Err(error) = self.sftp.fs().create_dir(dir).await {
                self.sftp.fs().metadata(dir).await.map_err(|_| error)?;
            }
        }
        self.sftp.create(path).await
    }

    /// Only OpenSSH's extension replaces a file in one step.
    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        match self.sftp.fs().rename(from, to).await {
            Err(error) if !is_broken(&error) && !self.sftp.support_posix_rename() => {
                let old = format!("{from}.old{PARTIAL}");
                self.sftp.fs().rename(to, &old).await.map_err(|_| error)?;
                if let Err(error) = self.sftp.fs().rename(from, to).await {
                    return self.sftp.fs().rename(&old, to).await.and(Err(error));
                }
                self.remove(&old).await
            }
            renamed => renamed,
        }
    }

    /// SFTP has no error for a full disk.
    async fn lacks_space(&self, dir: &str, needed: usize) -> bool {
        let space = timed(EXCHANGE_MAX, self.sftp.fs().statvfs(dir)).await;
        space.is_ok_and(|space| space.bavail.saturating_mul(space.frsize) <= needed as u64)
    }

    pub(crate) async fn remove(&self, path: &str) -> Result<()> {
        timed(EXCHANGE_MAX, self.sftp.fs().remove_file(path)).await
    }

    /// The entries of a directory, with links followed. A missing directory has none.
    pub(crate) async fn list(&self, dir: &str) -> Result<Vec<(String, MetaData)>> {
        let entries = match timed(EXCHANGE_MAX, self.sftp.fs().open_dir(dir)).await {
            Err(error) if is_missing(&error) => return Ok(Vec::new()),
            opened => opened?.read_dir(),
        };
        let mut found = Vec::new();
        for entry in timed(EXCHANGE_MAX, entries.try_collect::<Vec<_>>()).await? {
            let Some(name) = entry.filename().to_str().filter(|name| ![".", ".."].contains(name)) else {
                continue;
            };
            if entry.file_type().is_some_and(|kind| !kind.is_symlink()) {
                found.push((name.into(), entry.metadata()));
                continue;
            }
            match timed(EXCHANGE_MAX, self.sftp.fs().metadata(format!("{dir}/{name}"))).await {
                Err(error) if is_missing(&error) => {}
                metadata => found.push((name.into(), metadata?)),
            }
        }
        Ok(found)
    }
}

/// A server may answer with less than was asked for.
async fn read_piece(mut file: File, range: Range<u64>) -> Result<Vec<u8>> {
    let meter = Meter::current();
    let mut piece = Vec::new();
    let mut at = range.start;
    while at < range.end {
        file.seek(SeekFrom::Start(at)).await?;
        let read = timed(EXCHANGE_MAX, file.read((range.end - at) as u32, BytesMut::new())).await?;
        let read = read.filter(|read| !read.is_empty()).ok_or(io::Error::from(ErrorKind::UnexpectedEof))?;
        meter.advance(Direction::Down, read.len() as u64).await;
        at += read.len() as u64;
        piece.extend_from_slice(&read);
    }
    Ok(piece)
}

async fn write_piece(mut file: File, at: u64, piece: Bytes) -> Result<()> {
    let meter = Meter::current();
    meter.advance(Direction::Up, piece.len() as u64).await;
    file.seek(SeekFrom::Start(at)).await?;
    timed(EXCHANGE_MAX, file.write_all(&piece)).await?;
    meter.note_answer();
    Ok(())
}

pub(super) fn is_dir(metadata: &MetaData) -> bool {
    metadata.file_type().is_some_and(|kind| kind.is_dir())
}

pub(super) fn length(metadata: &MetaData) -> Result<u64> {
    metadata.len().ok_or(Error::InvalidResponse(&"a file has no size"))
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or(".", |(dir, _)| dir)
}
