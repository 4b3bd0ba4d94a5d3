//! Combines two disks: one directory is on a mounted disk, and everything else is local. This puts
//! the shards in a bucket while identity, catalogue and index stay in the data directory.
//!
//! Files being written are spooled on the local disk and uploaded when they get their final name. A
//! rejected or interrupted shard therefore costs no request, and no shard is buffered in memory.

use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::{Disk, DiskFile, Space};
use farshore_core::limits::{DISK_RESERVE_BYTES, SHARD_BLOCK_BYTES, SHARD_BYTES_MAX, SPOOL_BYTES};
use farshore_core::transfer::Queue;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// Read size when a file is copied between the disks.
const COPY_BYTES: usize = 16 * SHARD_BLOCK_BYTES;

/// One disk mounted below a directory of another.
pub struct Mount {
    own: Arc<dyn Disk>,
    mounted: Arc<dyn Disk>,
    /// With a trailing `/`.
    at: String,
    /// With a trailing `/`.
    spool: String,
}

impl Mount {
    /// Routes files below `at` to `mounted`, except those below `spool`. All others go to `own`.
    pub fn new(own: Arc<dyn Disk>, mounted: Arc<dyn Disk>, at: &str, spool: &str) -> Self {
        Mount { own, mounted, at: format!("{at}/"), spool: format!("{spool}/") }
    }

    fn is_spooled(&self, name: &str) -> bool {
        name.starts_with(&self.spool)
    }

    fn is_mounted(&self, name: &str) -> bool {
        name.starts_with(&self.at) && !self.is_spooled(name)
    }

    fn disk(&self, name: &str) -> &dyn Disk {
        if self.is_mounted(name) { self.mounted.as_ref() } else { self.own.as_ref() }
    }

    /// The disk that has a directory.
    fn disk_of_dir(&self, dir: &str) -> &dyn Disk {
        self.disk(&format!("{dir}/"))
    }

    /// The mount point's name, if it is directly inside `dir` and is not empty.
    async fn mounted_in(&self, dir: &str) -> io::Result<Option<String>> {
        let below =
            if dir.is_empty() { Some(self.at.as_str()) } else { self.at.strip_prefix(&format!("{dir}/")) };
        match below {
            Some(name) if name.split_once('/').is_some_and(|(_, deeper)| deeper.is_empty()) => {
                let empty = self.mounted.list(self.at.trim_end_matches('/')).await?.is_empty();
                Ok((!empty).then(|| name.to_owned()))
            }
            _ => Ok(None),
        }
    }

    /// Moves a file between the disks. The copy is durable before the source is removed.
    async fn move_across(&self, from: &str, to: &str) -> io::Result<()> {
        let source = self.disk(from);
        let target = self.disk(to);
        let missing = || io::Error::new(ErrorKind::NotFound, format!("no file {from}"));
        let len = source.len(from).await?.ok_or_else(missing)?;
        let mut file = target.create(to).await?;
        let mut offset = 0;
        while offset < len {
            let bytes = source.read(from, offset, COPY_BYTES).await?;
            if bytes.is_empty() {
                return Err(io::Error::new(ErrorKind::UnexpectedEof, format!("{from} became shorter")));
            }
            offset += bytes.len() as u64;
            file.append(bytes).await?;
        }
        file.sync().await?;
        if let Err(why) = source.remove(from).await {
            tracing::warn!(%why, from, "cannot remove a spooled file; the next start removes it");
        }
        Ok(())
    }
}

#[async_trait]
impl Disk for Mount {
    async fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let file = self.disk(name).create(name).await?;
        Ok(if self.is_spooled(name) { Box::new(Spooled(file)) } else { file })
    }
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        self.disk(name).read(name, offset, len).await
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        self.disk(name).len(name).await
    }
    async fn write_slot(&self, name: &str, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk(name).write_slot(name, offset, bytes).await
    }
    async fn replace_slot(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.disk(name).replace_slot(name, bytes).await
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        if self.is_mounted(from) == self.is_mounted(to) {
            return self.disk(from).rename(from, to).await;
        }
        self.move_across(from, to).await
    }
    async fn remove(&self, name: &str) -> io::Result<()> {
        self.disk(name).remove(name).await
    }
    async fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.disk_of_dir(dir).sync_dir(dir).await
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let mut names = self.disk_of_dir(dir).list(dir).await?;
        if let Some(name) = self.mounted_in(dir).await? {
            names.retain(|own| *own != name);
            names.push(name);
            names.sort();
        }
        Ok(names)
    }
    /// The mounted disk's space, or the local disk's if spooled files could fill it.
    async fn space(&self) -> io::Result<Space> {
        match self.own.space().await? {
            own if own.free >= SPOOL_BYTES => self.mounted.space().await,
            own => Ok(own),
        }
    }
    /// The mounted disk's free space, as long as the local disk can spool one shard.
    async fn room(&self) -> io::Result<u64> {
        let own = self.own.space().await?.free;
        let mounted = self.mounted.space().await?.free;
        Ok(if own > DISK_RESERVE_BYTES + SHARD_BYTES_MAX as u64 { mounted } else { own })
    }
    async fn filled(&self, dir: &str) -> io::Result<Option<BTreeSet<String>>> {
        self.disk_of_dir(dir).filled(dir).await
    }
    async fn list_sized(&self, dir: &str) -> io::Result<Vec<(String, Option<u64>)>> {
        if self.is_mounted(&format!("{dir}/")) {
            self.mounted.list_sized(dir).await
        } else {
            Ok(self.list(dir).await?.into_iter().map(|name| (name, None)).collect())
        }
    }
    /// Spooled files are left out.
    async fn list_recursive(&self, dir: &str) -> io::Result<Option<Vec<(String, u64)>>> {
        if self.is_mounted(&format!("{dir}/")) { self.mounted.list_recursive(dir).await } else { Ok(None) }
    }
    async fn open(&self, name: &str, len: usize) -> io::Result<Option<(u64, Bytes)>> {
        self.disk(name).open(name, len).await
    }
    fn queue(&self) -> Option<Queue> {
        self.mounted.queue()
    }

    fn stride(&self, name: &str) -> usize {
        self.disk(name).stride(name)
    }
    fn can_be_unmounted(&self, name: &str) -> bool {
        self.disk(name).can_be_unmounted(name)
    }
}

/// A spooled file. It needs no sync, because it is not used after a crash.
struct Spooled(Box<dyn DiskFile>);

#[async_trait]
impl DiskFile for Spooled {
    async fn append(&mut self, bytes: Bytes) -> io::Result<()> {
        self.0.append(bytes).await
    }
    async fn sync(&mut self) -> io::Result<()> {
        Ok(())
    }
}
