//! The block device or NBD export that an image is restored to.

use crate::error::{Error, Result};
use crate::nbd::{NbdClient, NbdUrl};
use bytes::Bytes;
use farshore_core::host::{Host, waiting};
use farshore_core::os::{self, FileExt, MetadataExt};
use roaring::RoaringBitmap;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The granularity of an export's allocation map.
const MAP_BLOCK_BYTES: u32 = 1 << 20;

/// A disk that is open for writing.
pub struct BlockTarget {
    pub(super) name: String,
    pub(super) size: u64,
    pub(super) checks_format: bool,
    disk: Disk,
}

enum Disk {
    Device(Arc<File>, Host),
    /// An export, and its blocks that may hold data.
    Export(NbdClient, RoaringBitmap),
}

impl BlockTarget {
    /// Whether a target is a block device or an NBD address. A mistyped device counts too.
    /// It would otherwise become a directory in `/dev`, which is in memory.
    pub fn is_disk(target: &Path) -> bool {
        let device = |path: &Path| path.metadata().ok().map(|file| file.dev());
        let is_in_dev = || {
            target.starts_with("/dev")
                && !target.starts_with("/dev/shm")
                && target.ancestors().find_map(device) == device("/dev".as_ref())
        };
        NbdUrl::is_url(target)
            || target.metadata().map_or_else(|_| is_in_dev(), |file| os::is_block_device(file.file_type()))
    }

    /// Opens a block device. Fails if it or a partition is mounted or otherwise claimed, or if QEMU uses it.
    pub fn device(host: &Host, path: &Path) -> Result<Self> {
        let name = path.display().to_string();
        let (file, size) = os::open_device(path).map_err(|error| match error.kind() {
            io::ErrorKind::ResourceBusy | io::ErrorKind::WouldBlock => Error::Invalid(format!(
                "{name} is mounted or in use, and was not changed; unmount it, or stop what uses it"
            )),
            _ => Error::local(format!("open {name}"), error),
        })?;
        Ok(BlockTarget { name, size, checks_format: true, disk: Disk::Device(Arc::new(file), host.clone()) })
    }

    /// Connects to a writable export.
    pub async fn export(url: &NbdUrl) -> Result<Self> {
        let failed = |error| Error::local(format!("open {url}"), error);
        let mut nbd = NbdClient::connect(url, None).await.map_err(failed)?;
        if nbd.is_read_only() {
            return Err(Error::Invalid(format!("{url} is read-only")));
        }
        let data = nbd.data_blocks(MAP_BLOCK_BYTES).await.map_err(failed)?;
        Ok(BlockTarget {
            name: url.to_string(),
            size: nbd.size,
            checks_format: true,
            disk: Disk::Export(nbd, data),
        })
    }

    /// Lets it take an image in any format, as an empty logical volume that is to hold a qcow2 image must.
    pub fn ignore_format(&mut self) {
        self.checks_format = false;
    }

    /// Disconnects.
    pub async fn close(self) {
        if let Disk::Export(nbd, _) = self.disk {
            nbd.close().await;
        }
    }

    /// Whether a range is known to read as zeros.
    pub(super) fn is_zero(&self, offset: u64, len: u32) -> bool {
        matches!(&self.disk, Disk::Export(_, data) if data.range_cardinality(map_blocks(offset, len.into())) == 0)
    }

    pub(super) async fn read(&mut self, offset: u64, len: u32) -> Result<Bytes> {
        let read = match &mut self.disk {
            Disk::Export(nbd, _) => nbd.read(offset, len).await,
            Disk::Device(file, host) => {
                let file = file.clone();
                let mut bytes = vec![0; len as usize];
                waiting(&*host.compute, move || file.read_exact_at(&mut bytes, offset).map(|()| bytes.into()))
                    .await
            }
        };
        read.map_err(|error| Error::local(format!("read {} at byte {offset}", self.name), error))
    }

    pub(super) async fn write(&mut self, offset: u64, bytes: Bytes) -> Result<()> {
        let written = match &mut self.disk {
            Disk::Export(nbd, data) => {
                data.insert_range(map_blocks(offset, bytes.len() as u64));
                nbd.write(offset, &bytes).await
            }
            Disk::Device(file, host) => {
                let file = file.clone();
                waiting(&*host.compute, move || file.write_all_at(&bytes, offset)).await
            }
        };
        written.map_err(|error| Error::local(format!("write {} at byte {offset}", self.name), error))
    }

    /// Also drops a device's cached pages, so that a verification reads the device.
    pub(super) async fn flush(&mut self) -> Result<()> {
        let flushed = match &mut self.disk {
            Disk::Export(nbd, _) => nbd.flush().await,
            Disk::Device(file, host) => {
                let file = file.clone();
                waiting(&*host.compute, move || file.sync_all().and_then(|()| os::drop_cache(&file))).await
            }
        };
        flushed.map_err(|error| Error::local(format!("flush {}", self.name), error))
    }
}

fn map_blocks(offset: u64, len: u64) -> std::ops::Range<u32> {
    (offset / u64::from(MAP_BLOCK_BYTES)) as u32..(offset + len).div_ceil(MAP_BLOCK_BYTES.into()) as u32
}
