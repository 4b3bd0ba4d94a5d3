//! A read-only [`ShardIo`] on the stores' files. It finds a shard by its name wherever it is, since
//! repair may have moved it after the last export.

use super::discover::{NodeDir, path_of, shard_dirs};
use crate::catalogue::part::PART_HEADER_BYTES;
use crate::catalogue_rebuild::preloaded::KnownExports;
use crate::store::{SHARDS_DIR, id_of_name, id_of_path, is_damage, runs_of};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::EXPORT_REPO;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::{NodeId, ShardHash, ShardId, StripeId};
use farshore_core::limits::SHARD_BLOCK_BYTES;
use farshore_core::peer::{Receipt, ShardError, ShardIo, ShardPut, ShardRef};
use farshore_core::shard::{
    PackInfo, SHARD_HEADER_BYTES, ShardHeader, ShardRange, ShardSums, file_len, sums_offset,
};
use farshore_proto::shard_client::Ranges;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Range;
use tokio::sync::Semaphore;

/// Concurrent listings, and concurrent reads.
pub(super) const REQUESTS_IN_FLIGHT: usize = 64;
/// A node's listing is in memory as a whole. Two stores have four nodes.
const NODES_LISTED_AT_ONCE: usize = 4;
/// Stands for the hash in the shard's own header. No catalogue is at hand to give that of an export.
pub(super) const UNKNOWN_HASH: ShardHash = ShardHash([0xff; 32]);
/// Shards of exports up to this size are kept when their header is read. Most increments are that
/// small, and they are loaded one after the other.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// A shard, and the index of the node directory that has a copy.
pub(super) type Copy = (ShardId, usize);
/// The header and the first bytes of a copy.
type Head = (Copy, ShardHeader, Bytes);

/// The shards in a set of node directories.
pub struct StoredShards {
    nodes: Vec<NodeDir>,
    copies: BTreeSet<Copy>,
    kept: BTreeMap<Copy, Bytes>,
    requests: Semaphore,
    /// The stripes of the exports that the catalogue was loaded from or records.
    pub(super) exported: BTreeSet<StripeId>,
    /// The exports that the catalogue was chosen from.
    pub(super) known: KnownExports,
}

impl StoredShards {
    /// Whether enough shards of a pack were found to read it.
    pub fn can_read(&self, pack: &PackRecord) -> bool {
        let indices = 0..pack.stripe.shards.len() as u8;
        indices.filter(|&index| self.has(ShardId { stripe: pack.stripe.id, index })).count()
            >= pack.stripe.scheme.k()
    }

    /// Lists the shards. Also returns the file length of each stripe, and a description of each node
    /// directory that failed.
    pub(super) async fn list(
        nodes: Vec<NodeDir>,
        report: fn(String),
    ) -> (Self, BTreeMap<StripeId, u64>, Vec<String>) {
        let mut copies = BTreeSet::new();
        let mut lens = BTreeMap::new();
        let mut failures = Vec::new();
        let listings = stream::iter(nodes.clone()).map(|node| async move { list_node(&node).await });
        let mut listings = listings.buffered(NODES_LISTED_AT_ONCE).enumerate();
        let report = |done| report(format!("listing the stores: {done} of {} folders", nodes.len()));
        report(0);
        while let Some((at, (shards, result))) = listings.next().await {
            report(at + 1);
            copies.extend(shards.iter().map(|(id, _)| (*id, at)));
            lens.extend(shards.iter().map(|(id, len)| (id.stripe, *len)));
            failures.extend(
                result.err().map(|why| format!("{} cannot be listed in full: {why}", nodes[at].store)),
            );
        }
        let requests = Semaphore::new(REQUESTS_IN_FLIGHT);
        (
            StoredShards {
                nodes,
                copies,
                kept: BTreeMap::new(),
                requests,
                exported: BTreeSet::new(),
                known: KnownExports::default(),
            },
            lens,
            failures,
        )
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

    pub(super) fn copies_in(&self, stripe: StripeId) -> Vec<Copy> {
        let first = ShardId { stripe, index: 0 };
        let last = ShardId { stripe, index: u8::MAX };
        self.copies.range((first, 0)..=(last, usize::MAX)).copied().collect()
    }

    /// Reads the first bytes of an export's stripe, whose files have about `len` bytes: of one shard
    /// if they are large, and otherwise of enough to decode it. Also returns the copies that were not
    /// tried. Both are empty for any other stripe. `None` if no header can be read.
    pub(super) async fn export_heads(&self, stripe: StripeId, len: u64) -> Option<(Vec<Head>, Vec<Copy>)> {
        let is_small = len <= KEPT_BYTES_MAX as u64;
        let wanted = if is_small { KEPT_BYTES_MAX } else { SHARD_HEADER_BYTES + PART_HEADER_BYTES };
        let mut copies = self.copies_in(stripe).into_iter();
        let mut heads = Vec::<Head>::new();
        while heads.first().is_none_or(|(_, header, _)| is_small && heads.len() < header.scheme.k())
            && let Some(copy) = copies.next()
        {
            match self.head(copy, wanted).await {
                Some((_, header, _)) if header.repo != EXPORT_REPO => return Some(Default::default()),
                head => heads.extend(head),
            }
        }
        (!heads.is_empty() || self.was_deleted(stripe).await).then(|| (heads, copies.collect()))
    }

    /// Whether a running cluster has collected the stripe since the listing. A disk that has left does not count.
    async fn was_deleted(&self, stripe: StripeId) -> bool {
        for (id, at) in self.copies_in(stripe) {
            let NodeDir { disk, prefix, .. } = &self.nodes[at];
            if !matches!(disk.len(&path_of(prefix, id)).await, Ok(None))
                || !shard_dirs(disk.as_ref(), prefix).await.is_ok_and(|dirs| !dirs.is_empty())
            {
                return false;
            }
        }
        true
    }

    /// Reads enough whole shards to decode a part. What fails here is read again when it is needed.
    pub(super) async fn read_ahead(&self, part: PackInfo) -> Vec<Head> {
        let len = file_len(part.scheme.shard_len(part.pack_len)) as usize;
        let copies = self.copies_in(part.stripe()).into_iter().take(part.scheme.k());
        join_all(copies.map(|copy| self.head(copy, len))).await.into_iter().flatten().collect()
    }

    pub(super) fn release_kept(&mut self) {
        self.kept.clear();
    }

    /// Keeps those of the heads that are whole files.
    pub(super) fn keep_whole(&mut self, heads: Vec<Head>) {
        let whole =
            heads.into_iter().filter(|(_, header, bytes)| bytes.len() as u64 == file_len(header.payload_len));
        self.kept.extend(whole.map(|(copy, _, bytes)| (copy, bytes)));
    }

    async fn head(&self, copy: Copy, len: usize) -> Option<Head> {
        let node = &self.nodes[copy.1];
        let bytes = node.disk.read(&path_of(&node.prefix, copy.0), 0, len).await;
        let bytes = bytes.inspect_err(|why| tracing::info!(%why, shard = %copy.0, "read a header")).ok()?;
        let header = ShardHeader::decode(bytes.get(..SHARD_HEADER_BYTES)?).ok()?;
        (header.id == copy.0).then_some((copy, header, bytes))
    }

    /// Reads exactly these bytes of a shard's file.
    async fn read(&self, copy: Copy, span: Range<u64>) -> io::Result<Bytes> {
        let from = span.start as usize;
        let len = (span.end - span.start) as usize;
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

    /// Reads ascending spans of a shard's file. Adjacent ones take one request.
    async fn read_spans(&self, copy: Copy, spans: Vec<Range<u64>>) -> io::Result<Vec<Bytes>> {
        let groups: Vec<_> = spans.chunk_by(|span, next| span.end == next.start).collect();
        let reads: Vec<_> =
            groups.iter().map(|group| self.read(copy, group[0].start..group[group.len() - 1].end)).collect();
        let mut pieces = Vec::new();
        for (mut bytes, group) in try_join_all(reads).await?.into_iter().zip(groups) {
            pieces.extend(group.iter().map(|span| bytes.split_to((span.end - span.start) as usize)));
        }
        Ok(pieces)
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
        let spans = runs.iter().map(|run| offset(run.start)..offset(run.end));
        let header = (shard.hash == UNKNOWN_HASH).then_some(0..SHARD_HEADER_BYTES as u64);
        let spans = header.into_iter().chain(spans).chain(std::iter::once(sums_offset(len)..file_len(len)));
        let mut blocks = self.read_spans(copy, spans.collect()).await?;
        let hash = match shard.hash {
            UNKNOWN_HASH => {
                ShardHeader::decode(&blocks.remove(0)).map_err(|why| corrupt(&why.to_string()))?.hash
            }
            recorded => recorded,
        };
        let sums = blocks.pop().and_then(|sums| ShardSums::decode(&sums, len).ok());
        let sums = sums.filter(|sums| sums.root(shard.id) == hash);
        let sums = sums.ok_or_else(|| corrupt("its block checksums do not match its hash"))?;
        let outside = || io::Error::other("a range leaves the shard");
        let mut wanted = Ranges::new(sums, ranges).ok_or_else(outside)?;
        for (run, bytes) in runs.iter().zip(blocks) {
            wanted.take(run.start, bytes).map_err(|why| corrupt(&why))?;
        }
        wanted.finish().ok_or_else(outside)
    }
}

/// A node's shards with the lengths of their files, and whether these are all.
pub(super) async fn list_node(node: &NodeDir) -> (Vec<(ShardId, u64)>, io::Result<()>) {
    // If this fails, some of the directories may still be listed.
    if let Ok(Some(files)) = node.disk.list_recursive(&format!("{}{SHARDS_DIR}", node.prefix)).await {
        let shard = |(name, len): (String, u64)| Some((id_of_path(name.strip_prefix(&node.prefix)?)?, len));
        return (files.into_iter().filter_map(shard).collect(), Ok(()));
    }
    let dirs = match shard_dirs(node.disk.as_ref(), &node.prefix).await {
        Ok(dirs) => dirs,
        Err(why) => return (Vec::new(), Err(why)),
    };
    let listed = stream::iter(dirs).map(|dir| async move { node.disk.list_sized(&dir).await });
    let mut listed = listed.buffer_unordered(REQUESTS_IN_FLIGHT / NODES_LISTED_AT_ONCE);
    let mut shards = Vec::new();
    let mut result = Ok(());
    while let Some(files) = listed.next().await {
        match files {
            Ok(files) => shards
                .extend(files.iter().filter_map(|(name, len)| Some((id_of_name(name)?, len.unwrap_or(0))))),
            Err(why) => result = Err(why),
        }
    }
    (shards, result)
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

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "this test writes the files of a store")]
async fn a_collected_stripe_is_no_doubt_but_a_disk_that_has_left_is() {
    let dir = tempfile::tempdir().unwrap();
    let stripes = [1, 2].map(|byte| StripeId([byte; 16]));
    let paths = stripes.map(|stripe| dir.path().join(path_of("", ShardId { stripe, index: 0 })));
    for path in &paths {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, "damaged").unwrap();
    }
    let disk = std::sync::Arc::new(crate::disk::RealDisk::new(dir.path()));
    let (shards, ..) =
        StoredShards::list(vec![NodeDir { store: String::new(), disk, prefix: String::new() }], drop).await;
    assert!(shards.export_heads(stripes[0], 7).await.is_none());
    std::fs::remove_file(&paths[0]).unwrap();
    assert!(shards.export_heads(stripes[0], 7).await.is_some());
    drop(dir);
    assert!(shards.export_heads(stripes[0], 7).await.is_none());
}
