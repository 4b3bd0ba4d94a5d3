//! A large file as a sequence of data blocks and holes, up to its real end.

use crate::files::{Fingerprint, SourceFile};
use bytes::Bytes;
use std::io;

/// Bytes per read.
pub(crate) const BLOCK_BYTES: usize = 2 << 20;
/// A longer file is damaged or endless.
const FILE_BYTES_MAX: u64 = 1 << 50;

/// The next part of a file.
pub(crate) enum Block {
    Data(Bytes),
    /// A run of zeros of this length, which was not read.
    Hole(u64),
}

/// Reads a file block by block.
pub(crate) struct Blocks {
    file: Box<dyn SourceFile>,
    offset: u64,
    /// The length that `stat` reported when the file was opened, if any.
    stated: Option<u64>,
    ended: bool,
}

impl Blocks {
    /// Continues reading a file of which `offset` bytes were already read.
    pub(crate) fn new(file: Box<dyn SourceFile>, offset: u64, stated: Option<u64>) -> io::Result<Self> {
        check_length(stated.unwrap_or(0))?;
        Ok(Blocks { file, offset, stated, ended: false })
    }

    /// Whether the last block was returned.
    pub(crate) fn has_ended(&self) -> bool {
        self.ended
    }

    /// The file's current size, timestamps and inode.
    pub(crate) async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        self.file.fingerprint().await
    }

    /// Reads the next block.
    pub(crate) async fn next(&mut self) -> io::Result<Block> {
        let left = self.stated.and_then(|stated| stated.checked_sub(self.offset));
        if let hole @ 1.. = self.file.skip_hole(left.unwrap_or(0)).await? {
            self.offset += hole;
            return Ok(Block::Hole(hole));
        }
        // Reading one byte past the stated length shows whether the file really ends there.
        let want = left.map_or(BLOCK_BYTES, |left| (left + 1).min(BLOCK_BYTES as u64) as usize);
        let mut bytes = self.file.read(want).await?;
        self.offset += bytes.len() as u64;
        self.ended = bytes.len() < want;
        if self.has_grown().await? {
            bytes.truncate(left.unwrap_or(0) as usize);
            self.ended = true;
        }
        check_length(self.offset)?;
        Ok(Block::Data(bytes))
    }

    /// Whether bytes beyond the stated length were appended, rather than hidden by a wrong length.
    async fn has_grown(&mut self) -> io::Result<bool> {
        match self.stated {
            Some(stated) if self.offset > stated => Ok(self.file.fingerprint().await?.size != stated),
            _ => Ok(false),
        }
    }
}

fn check_length(len: u64) -> io::Result<()> {
    match len {
        ..=FILE_BYTES_MAX => Ok(()),
        _ => Err(io::Error::other("it is longer than anything that can be backed up: leave it out")),
    }
}
