//! A read-only [`Disk`] with the shards that had been written to a versioned bucket by some time.

use super::shard_at;
use crate::store::object_locks::is_tombstone;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_bucket::versioned::{Version, VersionedBucket, Versions};
use farshore_core::host::{Disk, DiskFile, Space};
use farshore_core::id::ShardId;
use farshore_core::shard::{SHARD_HEADER_BYTES, ShardHeader, file_len, hash_shard, sums_offset};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

pub(super) struct AsOfDisk {
    pub bucket: Arc<VersionedBucket>,
    pub versions: Versions,
    /// `None` shows every shard that was ever written, even if a rollback has hidden it.
    at_ms: Option<u64>,
    /// The choice for each name that has several different versions.
    chosen: Mutex<BTreeMap<String, Version>>,
}

impl AsOfDisk {
    pub(crate) fn new(bucket: Arc<VersionedBucket>, versions: Versions, at_ms: Option<u64>) -> Self {
        AsOfDisk { bucket, versions, at_ms, chosen: Mutex::default() }
    }

    /// The versions and markers that existed at the time, the oldest first.
    pub(crate) fn earlier<'a>(
        &self,
        versions: &'a [Version],
    ) -> impl DoubleEndedIterator<Item = &'a Version> {
        versions.iter().filter(|version| self.at_ms.is_none_or(|at_ms| version.created_ms <= at_ms))
    }

    /// The versions that may be the shard, the oldest first. Anyone can add and remove delete
    /// markers, so they are ignored.
    pub(crate) fn candidates<'a>(&self, versions: &'a [Version]) -> Vec<&'a Version> {
        let mut candidates = Vec::<&Version>::new();
        for version in
            self.earlier(versions).filter(|version| version.size.is_some() && !is_tombstone(version))
        {
            if !candidates.iter().any(|other| other.has_bytes_of(version)) {
                candidates.push(version);
            }
        }
        candidates
    }

    /// Whether a rollback had hidden the shard. It can still be read, in case the tombstone is forged.
    pub(crate) fn is_rolled_back(&self, versions: &[Version]) -> bool {
        let written: Vec<&Version> =
            self.earlier(versions).filter(|version| version.size.is_some()).collect();
        let Some(at) = self.at_ms.and(written.iter().rposition(|version| is_tombstone(version))) else {
            return false;
        };
        // Another rollback may have copied it back. Junk on top of the tombstone does not revive it.
        let is_copy = |new: &&Version| {
            let is_original =
                |old: &&Version| old.has_bytes_of(new) || (old.is_multipart() && old.size == new.size);
            at == 0 || written[..at].iter().any(is_original)
        };
        !written[at + 1..].iter().any(is_copy)
    }

    /// The node's prefix and the id of each shard that is not rolled back, and when it was first written.
    pub(crate) fn shards(&self) -> impl Iterator<Item = (&str, ShardId, u64)> {
        self.versions.iter().filter(|(_, versions)| !self.is_rolled_back(versions)).filter_map(
            |(name, versions)| {
                let (prefix, id) = shard_at(name)?;
                Some((prefix, id, self.candidates(versions).first()?.created_ms))
            },
        )
    }

    /// The prefixes of the nodes. The oldest shard tells whether the store itself is one, since a
    /// planted shard must not hide the real nodes.
    pub(crate) fn prefixes(&self) -> Vec<String> {
        let is_node =
            self.shards().min_by_key(|(.., at_ms)| *at_ms).is_some_and(|(prefix, ..)| prefix.is_empty());
        let prefixes: BTreeSet<&str> = self.shards().map(|(prefix, ..)| prefix).collect();
        prefixes.into_iter().filter(|prefix| prefix.is_empty() == is_node).map(String::from).collect()
    }

    /// The version that is read. A shard's name stands for its bytes, so that is the oldest intact one.
    pub(crate) async fn resolve(&self, name: &str) -> io::Result<Option<Version>> {
        let Some(((_, id), versions)) = shard_at(name).zip(self.versions.get(name)) else { return Ok(None) };
        let candidates = self.candidates(versions);
        let known = self.chosen.lock().expect("lock poisoned").get(name).cloned();
        if candidates.len() < 2 || known.is_some() {
            return Ok(known.or_else(|| candidates.first().copied().cloned()));
        }
        let chosen = self.oldest_intact(name, id, &candidates).await?.unwrap_or(candidates[0]);
        self.chosen.lock().expect("lock poisoned").insert(name.into(), chosen.clone());
        Ok(Some(chosen.clone()))
    }

    /// Downloads versions only if several have the shard's header.
    async fn oldest_intact<'a>(
        &self,
        name: &str,
        id: ShardId,
        candidates: &[&'a Version],
    ) -> io::Result<Option<&'a Version>> {
        let mut plausible = Vec::new();
        for version in candidates {
            let header = match self.read_version(name, version, 0, SHARD_HEADER_BYTES).await {
                // It is encrypted with a key that we lack.
                Err(why) if matches!(why.kind(), ErrorKind::InvalidInput | ErrorKind::PermissionDenied) => {
                    None
                }
                bytes => ShardHeader::decode(&bytes?).ok(),
            };
            let fits =
                |header: &ShardHeader| header.id == id && version.size == Some(file_len(header.payload_len));
            plausible.extend(header.filter(fits).map(|header| (*version, header)));
        }
        for (version, header) in plausible.iter().take(if plausible.len() > 1 { usize::MAX } else { 0 }) {
            if is_intact(header, &self.read_version(name, version, 0, usize::MAX).await?) {
                return Ok(Some(version));
            }
        }
        Ok(plausible.first().map(|(version, _)| *version))
    }

    async fn read_version(
        &self,
        name: &str,
        version: &Version,
        offset: u64,
        len: usize,
    ) -> io::Result<Bytes> {
        let range = offset..offset.saturating_add(len as u64).min(version.size.unwrap_or(0));
        if range.is_empty() { Ok(Bytes::new()) } else { self.bucket.read(name, &version.id, range).await }
    }
}

fn is_intact(header: &ShardHeader, file: &[u8]) -> bool {
    file.split_at_checked(sums_offset(header.payload_len) as usize).is_some_and(|(start, stored_sums)| {
        let (hash, sums) = hash_shard(header.id, &start[SHARD_HEADER_BYTES..]);
        hash == header.hash && sums.encode() == stored_sums
    })
}

fn read_only<T>() -> io::Result<T> {
    Err(io::Error::new(ErrorKind::ReadOnlyFilesystem, "an earlier state of a bucket cannot be changed"))
}

#[async_trait]
impl Disk for AsOfDisk {
    async fn read(&self, name: &str, offset: u64, len: usize) -> io::Result<Bytes> {
        self.read_version(name, &self.resolve(name).await?.ok_or(ErrorKind::NotFound)?, offset, len).await
    }
    async fn len(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(self.resolve(name).await?.and_then(|version| version.size))
    }
    async fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        let dir = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        let mut entries = Vec::<String>::new();
        for (name, versions) in self.versions.range(dir.clone()..) {
            let Some(below) = name.strip_prefix(&dir) else { break };
            let entry = below.split_inclusive('/').next().unwrap_or_default();
            let is_new = entries.last().is_none_or(|last| last != entry);
            if is_new && shard_at(name).is_some() && !self.candidates(versions).is_empty() {
                entries.push(entry.into());
            }
        }
        Ok(entries)
    }
    async fn list_recursive(&self, dir: &str) -> io::Result<Option<Vec<(String, u64)>>> {
        let below = self.versions.range(format!("{dir}/")..format!("{dir}0"));
        Ok(Some(
            below
                .filter_map(|(name, all)| Some((name.clone(), self.candidates(all).first()?.size?)))
                .collect(),
        ))
    }
    async fn space(&self) -> io::Result<Space> {
        Ok(Space::default())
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
