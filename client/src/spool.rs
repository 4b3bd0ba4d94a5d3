//! An append-only sequence of records that moves from memory to a temporary file as it grows.

use farshore_core::os::FileExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::File;
use std::io;

/// Bytes that stay in memory.
const MEMORY_BYTES_MAX: usize = if cfg!(test) { 256 } else { 16 << 20 };
/// Every this many records, one's offset is kept. A block is read and decoded whole.
const BLOCK_RECORDS: usize = 32;

/// Records by their number.
pub(crate) struct Spool<T> {
    /// Has no name, so nothing is left behind.
    file: Option<File>,
    written: u64,
    /// The bytes after those in the file.
    tail: Vec<u8>,
    /// The offset of each block's end.
    ends: Vec<u64>,
    /// The records after the last block.
    open: Vec<T>,
}

impl<T: Clone + Serialize + DeserializeOwned> Spool<T> {
    pub fn new() -> Self {
        Spool { file: None, written: 0, tail: Vec::new(), ends: Vec::new(), open: Vec::new() }
    }

    pub fn len(&self) -> usize {
        self.ends.len() * BLOCK_RECORDS + self.open.len()
    }

    pub(crate) fn push(&mut self, record: T) -> io::Result<()> {
        self.open.push(record);
        if self.open.len() == BLOCK_RECORDS {
            self.tail.extend(postcard::to_vec(&std::mem::take(&mut self.open)).map_err(io::Error::other)?);
            self.ends.push(self.written + self.tail.len() as u64);
        }
        if self.tail.len() > MEMORY_BYTES_MAX {
            self.flush().map_err(|why| io::Error::other(format!("write to a file in TMPDIR: {why}")))?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        let file = self.file.take().map_or_else(tempfile::tempfile, Ok)?;
        self.file.insert(file).write_all_at(&self.tail, self.written)?;
        self.written += std::mem::take(&mut self.tail).len() as u64;
        Ok(())
    }

    fn block(&self, number: usize) -> io::Result<Vec<T>> {
        let Some(end) = self.ends.get(number) else { return Ok(self.open.clone()) };
        let start = number.checked_sub(1).map_or(0, |before| self.ends[before]);
        let mut bytes = vec![0; (end - start) as usize];
        match &self.file {
            Some(file) if start < self.written => file.read_exact_at(&mut bytes, start)?,
            _ => bytes
                .copy_from_slice(&self.tail[(start - self.written) as usize..(end - self.written) as usize]),
        }
        postcard::from_bytes(&bytes).map_err(io::Error::other)
    }
}

/// Reads a spool, and keeps the last block.
pub(crate) struct Cursor<T>(Option<(usize, Vec<T>)>);

impl<T: Clone + Serialize + DeserializeOwned> Cursor<T> {
    pub fn new() -> Self {
        Cursor(None)
    }

    /// The record with this number, which must exist.
    pub(crate) fn get(&mut self, spool: &Spool<T>, at: usize) -> io::Result<&T> {
        let number = at / BLOCK_RECORDS;
        let block = match self.0.take() {
            Some((kept, block)) if kept == number => block,
            _ => spool.block(number)?,
        };
        Ok(&self.0.insert((number, block)).1[at % BLOCK_RECORDS])
    }
}
