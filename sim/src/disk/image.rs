//! Copies of a disk's files, for rollbacks and for reading stores without their nodes.

use super::{SimDisk, entries_of};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Disk, DiskFile, Space};
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

/// Files by name. As a [`Disk`] it is read-only and has no latency or faults.
#[derive(Clone, Default)]
pub(crate) struct DiskImage(pub BTreeMap<String, Bytes>);

impl SimDisk {
    /// Copies the durable files that `which` accepts.
    pub(crate) fn image(&self, which: impl Fn(&str) -> bool) -> DiskImage {
        let names: Vec<String> =
            self.lock().files.durable_names.keys().filter(|n| which(n)).cloned().collect();
        DiskImage(
            names.into_iter().filter_map(|name| self.durable(&name).map(|bytes| (name, bytes))).collect(),
        )
    }

    /// Durably replaces the files that `which` accepts with those of the image.
    pub(crate) fn restore(&self, image: &DiskImage, which: impl Fn(&str) -> bool) {
        let files = &mut self.lock().files;
        files.names.retain(|name, _| !which(name));
        files.durable_names.retain(|name, _| !which(name));
        for (name, bytes) in image.0.iter().filter(|(name, _)| which(name)) {
            files.write_slot(name, 0, bytes);
            files.find(name).expect("it was just written").sync();
        }
        self.medium.set_files(files.free_unlinked());
    }
}

fn read_only<T>() -> io::Result<T> {
    Err(ErrorKind::ReadOnlyFilesystem.into())
}

#[async_trait]
impl Disk for DiskImage {
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        let bytes = self.0.get(name).ok_or(ErrorKind::NotFound)?;
        let start = bytes.len().min(offset as usize);
        Ok(bytes.slice(start..bytes.len().min(start.saturating_add(len))))
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(self.0.get(name).map(|bytes| bytes.len() as u64))
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        Ok(entries_of(&self.0, dir, |_| true))
    }
    async fn space(&self) -> io::Result<Space> {
        Ok(Space { total: 0, free: 0 })
    }
    async fn create(&self, _: &str) -> io::Result<Box<dyn DiskFile>> {
        read_only()
    }
    async fn write_slot(&self, _: &str, _: u64, _: &[u8]) -> io::Result<()> {
        read_only()
    }
    async fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        read_only()
    }
    async fn remove(&self, _: &str) -> io::Result<()> {
        read_only()
    }
    async fn sync_dir(&self, _: &str) -> io::Result<()> {
        read_only()
    }
}
