//! A disk that is opened at its first use, so that a node can start while its store is away.

use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Disk, DiskFile, Space};
use farshore_core::transfer::Queue;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use tokio::sync::OnceCell;

type Opening = BoxFuture<'static, io::Result<Arc<dyn Disk>>>;

/// Until the disk is open, each call tries to open it and fails with that error.
pub struct LazyDisk {
    disk: OnceCell<Arc<dyn Disk>>,
    open: Box<dyn Fn() -> Opening + Send + Sync>,
    can_be_unmounted: bool,
}

impl LazyDisk {
    /// `can_be_unmounted` is false for a bucket.
    pub fn new(can_be_unmounted: bool, open: impl Fn() -> Opening + Send + Sync + 'static) -> Self {
        LazyDisk { disk: OnceCell::new(), open: Box::new(open), can_be_unmounted }
    }

    async fn disk(&self) -> io::Result<&Arc<dyn Disk>> {
        self.disk.get_or_try_init(&self.open).await
    }
}

#[async_trait]
impl Disk for LazyDisk {
    async fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.disk().await?.create(name).await
    }
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        self.disk().await?.read(name, offset, len).await
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        self.disk().await?.len(name).await
    }
    async fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk().await?.write_slot(name, offset, bytes).await
    }
    async fn replace_slot(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.disk().await?.replace_slot(name, bytes).await
    }
    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk().await?.rename(from, to).await
    }
    async fn remove(&self, name: &str) -> io::Result<()> {
        self.disk().await?.remove(name).await
    }
    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.disk().await?.sync_dir(dir).await
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.disk().await?.list(dir).await
    }
    async fn space(&self) -> io::Result<Space> {
        self.disk().await?.space().await
    }
    async fn room(&self) -> io::Result<u64> {
        self.disk().await?.room().await
    }
    async fn filled(&self, dir: &str) -> io::Result<Option<BTreeSet<String>>> {
        self.disk().await?.filled(dir).await
    }
    async fn change_stamp(&self, dir: &str) -> io::Result<u64> {
        self.disk().await?.change_stamp(dir).await
    }
    async fn list_sized(&self, dir: &str) -> io::Result<Vec<(String, Option<u64>)>> {
        self.disk().await?.list_sized(dir).await
    }
    async fn list_recursive(&self, dir: &str) -> io::Result<Option<Vec<(String, u64)>>> {
        self.disk().await?.list_recursive(dir).await
    }
    async fn open(&self, name: &str, len: usize) -> io::Result<Option<(u64, Bytes)>> {
        self.disk().await?.open(name, len).await
    }
    async fn descriptor(&self, name: &str) -> io::Result<Option<std::fs::File>> {
        self.disk().await?.descriptor(name).await
    }
    fn queue(&self) -> Option<Queue> {
        self.disk.get()?.queue()
    }
    fn stride(&self, name: &str) -> usize {
        self.disk.get().map_or(0, |disk| disk.stride(name))
    }
    fn can_be_unmounted(&self, _name: &str) -> bool {
        self.can_be_unmounted
    }
}
