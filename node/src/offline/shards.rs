//! A read-only [`ShardIo`] on the stores' files. It finds a shard by its name wherever it is, since
//! repair may have moved it after the last export.

use super::discover::{NodeDir, path_of, shard_dirs};
use crate::catalogue_rebuild::FoundStripes;
use crate::catalogue_rebuild::inventory::FoundStripe;
use crate::catalogue_rebuild::listing::info_of;
use crate::store::{id_of_name, is_damage, runs_of};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::id::{NodeId, ShardId, StripeId};
use farshore_core::limits::SHARD_BLOCK_BYTES;
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::{
    SHARD_HEADER_BYTES, ShardHeader, ShardRange, ShardSums, file_len, sums_len, sums_offset,
};
use farshore_proto::shard_client::Ranges;
use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use tokio::sync::Semaphore;

/// Concurrent listings, and concurrent reads.
const REQUESTS_IN_FLIGHT: usize = 64;
/// Shards of exports up to this size are kept when their header is read. Most increments are that
/// small, and they are loaded one after the other.
const KEPT_BYTES_MAX: usize = 16 << 10;

/// A shard, and the index of the node directory that has a copy.
type Copy = (ShardId, usize);

/// The shards in a set of node directories.
pub struct StoredShards {
    nodes: Vec<NodeDir>,
    copies: BTreeSet<Copy>,
    kept: BTreeMap<Copy, Bytes>,
    requests: Semaphore,
    /// The stripes of the exports that the catalogue was loaded from or records.
    pub(super) exported: BTreeSet<StripeId>,
}

impl StoredShards {
    /// Lists the shards. Also returns a description of each node directory that failed.
    pub(super) async fn list(nodes: Vec<NodeDir>) -> (Self, Vec<String>) {
        let (mut copies, mut failures) = (BTreeSet::new(), Vec::new());
        for (at, node) in nodes.iter().enumerate() {
            if let Err(why) = list_node(node, |id| copies.extend([(id, at)])).await {
                failures.push(format!("{} cannot be listed in full: {why}", node.store));
            }
        }
        let requests = Semaphore::new(REQUESTS_IN_FLIGHT);
        (StoredShards { nodes, copies, kept: BTreeMap::new(), requests, exported: BTreeSet::new() }, failures)
    }

    /// Whether a store has a file for this shard.
    pub fn has(&self, id: ShardId) -> bool {
        self.copies_of(id).next().is_some()
    }

    /// The position of the first node directory that has this shard, which is the one that is read.
    pub fn source_of(&self, id: ShardId) -> Option<usize> {
        self.copies_of(id).next().map(|(_, at)| at)
    }

    fn copies_of(&self, id: ShardId) -> impl Iterator<Item = Copy> {
        self.copies.range((id, 0)..=(id, usize::MAX)).copied()
    }

    fn copies_in(&self, stripe: StripeId) -> Vec<Copy> {
        let (first, last) = (ShardId { stripe, index: 0 }, ShardId { stripe, index: u8::MAX });
        self.copies.range((first, 0)..=(last, usize::MAX)).copied().collect()
    }

    /// Finds the stripes of exports. Also counts the stripes without a readable header.
    pub(super) async fn find_exports(&mut self) -> (FoundStripes, usize) {
        let stripes: BTreeSet<StripeId> = self.copies.iter().map(|(id, _)| id.stripe).collect();
        let (mut found, mut kept, mut unread) = (FoundStripes::new(), BTreeMap::new(), 0);
        let inspected = stream::iter(stripes).map(|stripe| self.inspect(stripe));
        let mut inspected = inspected.buffer_unordered(REQUESTS_IN_FLIGHT);
        while let Some(shards) = inspected.next().await {
            unread += usize::from(shards.is_none());
            for (copy, header, bytes) in shards.unwrap_or_default() {
                let empty = || FoundStripe { info: info_of(&header), shards: BTreeMap::new() };
                let claims = found.entry(copy.0.stripe).or_insert_with(empty).shards.entry(copy.0.index);
                claims.or_default().push((header.hash, NodeId(copy.1 as u64 + 1)));
                if bytes.len() as u64 == file_len(header.payload_len) {
                    kept.insert(copy, bytes);
                }
            }
        }
        drop(inspected);
        self.kept = kept;
        (found, unread)
    }

    /// The header and first bytes of each readable shard of an export's stripe. Empty for any other
    /// stripe, and `None` if no header can be read.
    async fn inspect(&self, stripe: StripeId) -> Option<Vec<(Copy, ShardHeader, Bytes)>> {
        let mut copies = self.copies_in(stripe);
        copies.sort_by_key(|(_, at)| *at);
        let mut first = None;
        for copy in &copies {
            first = self.head(*copy, SHARD_HEADER_BYTES).await;
            if first.is_some() {
                break;
            }
        }
        let mut shards = Vec::new();
        if first?.1.repo == EXPORT_REPO {
            for copy in copies {
                shards.extend(self.head(copy, KEPT_BYTES_MAX).await);
            }
        }
        Some(shards)
    }

    async fn head(&self, copy: Copy, len: usize) -> Option<(Copy, ShardHeader, Bytes)> {
        let node = &self.nodes[copy.1];
        let bytes = node.disk.read(&path_of(&node.prefix, copy.0), 0, len).await;
        let bytes = bytes.inspect_err(|why| tracing::info!(%why, shard = %copy.0, "read a header")).ok()?;
        let header = ShardHeader::decode(bytes.get(..SHARD_HEADER_BYTES)?).ok()?;
        (header.id == copy.0).then_some((copy, header, bytes))
    }

    /// Reads exactly these bytes of a shard's file.
    async fn read(&self, copy: Copy, span: Range<u64>) -> io::Result<Bytes> {
        let (from, len) = (span.start as usize, (span.end - span.start) as usize);
        let bytes = match self.kept.get(&copy) {
            Some(file) => file.slice(from.min(file.len())..(from + len).min(file.len())),
            None => {
                let _permit = self.requests.acquire().await.map_err(io::Error::other)?;
                let node = &self.nodes[copy.1];
                node.disk.read(&path_of(&node.prefix, copy.0), span.start, len).await?
            }
        };
        if bytes.len() == len { Ok(bytes) } else { Err(corrupt("its file is too short")) }
    }

    /// Reads ranges of one copy, and verifies them against the shard's hash.
    async fn read_verified(
        &self,
        copy: Copy,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> io::Result<Vec<Bytes>> {
        let len = shard.payload_len;
        let runs = runs_of(len, ranges).map_err(io::Error::other)?;
        let offset = |block: u64| SHARD_HEADER_BYTES as u64 + len.min(block * SHARD_BLOCK_BYTES as u64);
        let blocks = try_join_all(runs.iter().map(|run| self.read(copy, offset(run.start)..offset(run.end))));
        let sums = self.read(copy, sums_offset(len)..sums_offset(len) + sums_len(len));
        let (sums, blocks) = tokio::try_join!(sums, blocks)?;
        let sums = ShardSums::decode(&sums, len).ok().filter(|sums| sums.root(shard.id) == shard.hash);
        let sums = sums.ok_or_else(|| corrupt("its block checksums do not match its hash"))?;
        let outside = || io::Error::other("a range leaves the shard");
        let mut wanted = Ranges::new(sums, ranges).ok_or_else(outside)?;
        for (run, bytes) in runs.iter().zip(blocks) {
            wanted.take(run.start, bytes).map_err(|why| corrupt(&why))?;
        }
        wanted.finish().ok_or_else(outside)
    }
}

pub(super) async fn list_node(node: &NodeDir, mut found: impl FnMut(ShardId)) -> io::Result<()> {
    let dirs = shard_dirs(node.disk.as_ref(), &node.prefix).await?;
    let listed = stream::iter(dirs).map(|dir| async move { node.disk.list(&dir).await });
    let (mut listed, mut result) = (listed.buffer_unordered(REQUESTS_IN_FLIGHT), Ok(()));
    while let Some(names) = listed.next().await {
        match names {
            Ok(names) => names.iter().filter_map(|name| id_of_name(name)).for_each(&mut found),
            Err(why) => result = Err(why),
        }
    }
    result
}

fn corrupt(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, why)
}

#[async_trait]
impl ShardIo for StoredShards {
    async fn put(&self, node: NodeId, _shard: ShardPut) -> Result<Receipt, ShardError> {
        Err(ShardError::Refused(node, "the stores are opened for reading only".into()))
    }

    async fn get(
        &self,
        node: NodeId,
        shard: ShardRef,
        ranges: &[ShardRange],
    ) -> Result<Vec<Bytes>, ShardError> {
        let mut failure = ShardError::Missing(node, shard.id);
        for copy in self.copies_of(shard.id) {
            match self.read_verified(copy, shard, ranges).await {
                Ok(bytes) => return Ok(bytes),
                Err(why) if why.kind() == ErrorKind::NotFound => {}
                Err(why) if is_damage(&why) => {
                    failure = ShardError::Corrupt(node, shard.id, why.to_string());
                }
                Err(why) => failure = ShardError::Unreachable(node, why.to_string()),
            }
        }
        Err(failure)
    }

    async fn verify(&self, node: NodeId, shard: ShardRef) -> Result<(), ShardError> {
        self.get(node, shard, &[ShardRange { offset: 0, len: shard.payload_len }]).await.map(drop)
    }
}
