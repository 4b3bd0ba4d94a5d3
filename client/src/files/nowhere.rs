//! A target that discards everything. A restore into it fetches, decodes and verifies all data
//! without writing any.

use super::meta::{FileKind, Meta};
use super::target::{ExistingEntry, MetaOutcome, ReadAt, RelPath, Target, TargetFile};
use async_trait::async_trait;
use bytes::Bytes;
use std::io;
use std::sync::Arc;

/// An always empty [`Target`] that accepts and discards all writes.
pub struct Nowhere;

fn nothing() -> io::Error {
    io::ErrorKind::NotFound.into()
}

#[async_trait]
impl Target for Nowhere {
    async fn make_dir(&self, _: &RelPath) -> io::Result<()> {
        Ok(())
    }
    async fn begin_file(&self, _: &RelPath, _: u64) -> io::Result<Box<dyn TargetFile>> {
        Ok(Box::new(Nowhere))
    }
    async fn begun_file(&self, _: &RelPath, _: u64) -> io::Result<Option<Box<dyn TargetFile>>> {
        Ok(None)
    }
    async fn look(&self, paths: &[RelPath]) -> Vec<io::Result<Option<ExistingEntry>>> {
        paths.iter().map(|_| Ok(None)).collect()
    }
    async fn open_file(&self, _: &RelPath) -> io::Result<Arc<dyn ReadAt>> {
        Err(nothing())
    }
    async fn set_file_meta(&self, _: &RelPath, _: &Meta) -> io::Result<MetaOutcome> {
        Err(nothing())
    }
    async fn names(&self, _: &RelPath) -> io::Result<Vec<Vec<u8>>> {
        Ok(Vec::new())
    }
    async fn is_elsewhere(&self, _: &RelPath) -> io::Result<bool> {
        Ok(false)
    }
    async fn remove(&self, _: &RelPath) -> io::Result<()> {
        Err(nothing())
    }
    async fn symlink(&self, _: &RelPath, _: &[u8], _: &Meta) -> io::Result<MetaOutcome> {
        Ok(MetaOutcome::default())
    }
    async fn hard_link(&self, _: &RelPath, _: &RelPath, _: &Meta) -> io::Result<MetaOutcome> {
        Ok(MetaOutcome::default())
    }
    async fn special(&self, _: &RelPath, _: &FileKind, _: &Meta) -> io::Result<MetaOutcome> {
        Ok(MetaOutcome::default())
    }
    async fn set_dir_meta(&self, _: &RelPath, _: &Meta) -> io::Result<MetaOutcome> {
        Ok(MetaOutcome::default())
    }
}

#[async_trait]
impl TargetFile for Nowhere {
    async fn write(&mut self, _: Vec<(u64, Bytes)>) -> io::Result<()> {
        Ok(())
    }
    fn read_back(&self) -> Option<Arc<dyn ReadAt>> {
        None
    }
    async fn finish(self: Box<Self>, _: &Meta) -> io::Result<MetaOutcome> {
        Ok(MetaOutcome::default())
    }
}
