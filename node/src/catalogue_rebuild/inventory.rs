//! Finds the stripes that the nodes hold, reads export headers from them, and groups them into
//! exports.

use super::chain::{self, Export};
use super::listing::{self, Listed, ListedStripe, ListedStripes, Listing, Walk, info_of};
use super::{FoundStripes, RecoveryContext, retry};
use crate::catalogue::part::PART_HEADER_BYTES;
use crate::catalogue::{PartHeader, View};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::catalogue::{EXPORT_REPO, ShardRecord, StripeRecord};
use farshore_core::gather::{PackRange, gather_pack, gather_ranges};
use farshore_core::health::NodeHealth;
use farshore_core::id::{ClusterId, NodeId, PackId, RepoId, ShardHash, ShardId, StripeId};
use farshore_core::limits::{EXPORT_STRIPES_MAX, RECOVERY_CALL_MS};
use farshore_core::peer::ShardIo;
use farshore_core::shard::{PackInfo, ShardHeader};
use farshore_proto::channel;
use farshore_proto::status::ApiError;
use farshore_proto::wire;
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// Concurrent reads of headers or of small parts. A year of nightly backups leaves hundreds of each.
pub(crate) const SMALL_READS_IN_FLIGHT: usize = 8;

/// A stripe of which at least one shard was found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FoundStripe {
    /// The pack that the stripe encodes.
    pub info: PackInfo,
    /// For each shard index, the nodes that list the shard and the hash that each reports.
    pub shards: BTreeMap<u8, Vec<(ShardHash, NodeId)>>,
}

impl FoundStripe {
    /// The stripe as the catalogue would record it. If nodes disagree on a shard's hash, the most
    /// common one wins. A whole pack is verified against its id when it is read.
    pub(crate) fn record(&self) -> StripeRecord {
        let shard = |index: u8| {
            let claims = self.shards.get(&index).map(Vec::as_slice).unwrap_or_default();
            let votes = |hash: ShardHash| claims.iter().filter(|(other, _)| *other == hash).count();
            let best = claims.iter().max_by_key(|(hash, node)| (votes(*hash), *hash, *node));
            match best {
                Some((hash, node)) => ShardRecord { node: Some(*node), hash: *hash },
                None => ShardRecord { node: None, hash: ShardHash([0; 32]) },
            }
        };
        StripeRecord {
            id: self.info.stripe(),
            scheme: self.info.scheme,
            shard_len: self.info.scheme.shard_len(self.info.pack_len),
            generation: 0,
            shards: (0..self.info.scheme.n() as u8).map(shard).collect(),
        }
    }
    /// Whether enough shards were found to decode the pack.
    pub(crate) fn is_readable(&self) -> bool {
        self.shards.len() >= self.info.scheme.k()
    }
}

/// Joins the listed stripes with their shard headers. Drops stripes without a header.
pub(crate) fn join_headers(
    listed_stripes: ListedStripes,
    headers: &BTreeMap<StripeId, ShardHeader>,
) -> FoundStripes {
    let seen = |(stripe, listed): (StripeId, ListedStripe)| {
        let info = info_of(headers.get(&stripe)?);
        Some((stripe, FoundStripe { info, shards: listed.shards }))
    };
    listed_stripes.into_iter().filter_map(seen).collect()
}

/// Where the shards of a cluster are read: nodes in recovery mode, or the stores themselves.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub cluster: ClusterId,
    pub io: &'a dyn ShardIo,
    pub health: &'a NodeHealth,
    /// Gets a line on the progress of a long load.
    pub report: &'a (dyn Fn(String) + Sync),
    /// A catalogue that was loaded from the same stores. It is copied if it is part of the wanted chain.
    pub preloaded: Option<&'a View>,
}

impl<'a> From<&'a RecoveryContext> for Source<'a> {
    fn from(context: &'a RecoveryContext) -> Self {
        Source {
            cluster: context.cluster,
            io: context.shards.as_ref(),
            health: &context.reached,
            report: &drop,
            preloaded: None,
        }
    }
}

/// Lists the shards of nodes in recovery mode over the network.
pub struct Remote<'a> {
    /// Provides the connections to the nodes.
    pub ground: &'a RecoveryContext,
    /// Whether to list the shards of exports instead of all others.
    pub exports: bool,
}

#[async_trait]
impl Listing for Remote<'_> {
    async fn page(
        &self,
        node: NodeId,
        after: Option<ShardId>,
        limit: usize,
    ) -> Result<(Vec<Listed>, Option<ShardId>), String> {
        let request = wire::ListShardsRequest {
            after: after.map(Into::into),
            exports: self.exports,
            limit: limit as u32,
        };
        let mut client = channel::recovery(self.ground.peers.channel(node).ok_or("no address")?);
        let page = tokio::time::timeout(PAGE_LIMIT, client.list_shards(request)).await;
        let page = page.map_err(|_| "no answer in time")?;
        let page = page.map_err(|status| ApiError::from_status(status).to_string())?.into_inner();
        page_from_wire(page)
    }

    async fn headers(&self, node: NodeId, shards: &[ShardId]) -> Result<Vec<ShardHeader>, String> {
        let ids = shards.iter().map(|shard| (*shard).into()).collect();
        let mut client = channel::recovery(self.ground.peers.channel(node).ok_or("no address")?);
        let request = wire::ReadHeadersRequest { ids };
        let read = tokio::time::timeout(PAGE_LIMIT, client.read_headers(request)).await;
        let read = read.map_err(|_| "no answer in time")?;
        let read = read.map_err(|status| ApiError::from_status(status).to_string())?.into_inner();
        Ok(read.headers.iter().filter_map(|bytes| ShardHeader::decode(bytes).ok()).collect())
    }
}

/// Timeout for one page of shards or one batch of headers.
pub(crate) const PAGE_LIMIT: Duration = Duration::from_millis(RECOVERY_CALL_MS * 6);

pub(crate) fn page_from_wire(page: wire::ListShardsReply) -> Result<(Vec<Listed>, Option<ShardId>), String> {
    let rows: Result<Vec<Listed>, ApiError> = page.shards.into_iter().map(listed_from_wire).collect();
    let next = page.next.map(TryInto::try_into).transpose();
    Ok((rows.map_err(|why| why.to_string())?, next.map_err(|why: ApiError| why.to_string())?))
}

fn listed_from_wire(row: wire::ListedShard) -> Result<Listed, ApiError> {
    let id = row.id.ok_or_else(|| ApiError::Invalid("a shard without an id".into()))?;
    Ok(Listed {
        id: id.try_into()?,
        repo: RepoId::from_slice(&row.repo)?,
        pack: PackId::from_slice(&row.pack)?,
        hash: ShardHash::from_slice(&row.hash)?,
    })
}

/// The export stripes found on the nodes.
pub(crate) struct Inventory {
    /// The stripes whose header could be read.
    pub sightings: FoundStripes,
    /// Reasons why a more recent export may have been missed.
    pub doubts: Vec<String>,
}

/// Finds the export stripes in a listing. It reads no header of the `known` stripes.
pub(crate) async fn exports_in(
    listing: &dyn Listing,
    cluster: ClusterId,
    nodes: &[NodeId],
    known: &BTreeMap<StripeId, PackInfo>,
) -> Inventory {
    let mut walk = Walk::new(listing, nodes);
    let mut listed_stripes = ListedStripes::new();
    let mut too_many = 0u64;
    while let Some((stripe, listed)) = walk.next().await {
        if listed.repo == EXPORT_REPO && listed_stripes.len() < EXPORT_STRIPES_MAX {
            listed_stripes.insert(stripe, listed);
        } else {
            too_many += u64::from(listed.repo == EXPORT_REPO);
        }
    }
    let stopped =
        |(node, why): (NodeId, &str)| format!("{node} stopped answering while it listed exports: {why}");
    let mut doubts: Vec<String> = walk.failures().map(stopped).collect();
    let described = |(stripe, info): (&StripeId, &PackInfo)| {
        Some((*stripe, FoundStripe { info: *info, shards: listed_stripes.remove(stripe)?.shards }))
    };
    let mut stripes = FoundStripes::from_iter(known.iter().filter_map(described));
    let headers = listing::headers(listing, &listed_stripes).await;
    let unknown = listed_stripes.len() - headers.len();
    stripes.extend(join_headers(listed_stripes, &headers));
    stripes.retain(|_, seen| seen.info.cluster == cluster);
    doubts.extend(
        (too_many > 0)
            .then(|| format!("{too_many} parts of exports were skipped because there are too many")),
    );
    doubts.extend((unknown > 0).then(|| format!("{unknown} parts of exports have no readable shard header")));
    Inventory { sightings: stripes, doubts }
}

/// The exports that were found, and counts of unreadable parts.
pub(crate) struct Assembled {
    /// The exports, assembled from the readable part headers.
    pub exports: Vec<Export>,
    /// Number of parts that cannot be read now but may have enough shards, counting the unreachable
    /// nodes.
    pub unread: u64,
    /// Number of parts that are permanently unreadable.
    pub gone: u64,
}

/// Like [`assemble_from`], but reads no header of the `known` exports of which all parts are readable.
pub(crate) async fn assemble_beside(
    source: Source<'_>,
    stripes: &FoundStripes,
    silent: usize,
    mut known: Vec<Export>,
) -> Assembled {
    known.retain(|export| {
        export.parts.iter().all(|part| stripes.get(part).is_some_and(FoundStripe::is_readable))
    });
    let mut others = stripes.clone();
    known.iter().flat_map(|export| &export.parts).for_each(|stripe| drop(others.remove(stripe)));
    let mut assembled = assemble_from(source, &others, silent).await;
    assembled.exports.retain(|other| known.iter().all(|export| export.id != other.id));
    assembled.exports.extend(known);
    assembled.exports.sort_by_key(|export| export.id);
    assembled
}

/// Reads the header of each part and groups the parts into exports. Retries unreadable parts, since
/// they may belong to the newest export.
pub(crate) async fn assemble_from(source: Source<'_>, stripes: &FoundStripes, silent: usize) -> Assembled {
    let mut parts = Vec::new();
    let mut gone = 0;
    let (mut left, few): (Vec<_>, Vec<_>) = stripes.iter().partition(|(_, seen)| seen.is_readable());
    // Parts that were being written or deleted when the cluster failed have too few shards.
    let missed = few.iter().filter(|(_, seen)| seen.shards.len() + silent >= seen.info.scheme.k()).count();
    gone += (few.len() - missed) as u64;
    let mut backoff_delays = retry::backoff_delays();
    loop {
        let mut failed = Vec::new();
        let reads = Vec::from_iter(left.iter().map(|(_, seen)| part_header(source, seen)));
        let headers: Vec<_> = stream::iter(reads).buffered(SMALL_READS_IN_FLIGHT).collect().await;
        for ((stripe, seen), header) in left.into_iter().zip(headers) {
            match header {
                Ok(header) if header.cluster == source.cluster => parts.push((header, *stripe)),
                Ok(_) => gone += 1,
                Err(why) => {
                    tracing::warn!(why, ?stripe, "part of an export cannot be read");
                    failed.push((stripe, seen));
                }
            }
        }
        left = failed;
        match backoff_delays.next() {
            Some(pause) if !left.is_empty() => tokio::time::sleep(pause).await,
            _ => break,
        }
    }
    Assembled { exports: chain::assemble(parts), unread: (left.len() + missed) as u64, gone }
}

/// Reads the header of an export part.
pub(crate) async fn part_header(source: Source<'_>, seen: &FoundStripe) -> Result<PartHeader, String> {
    let bytes = read_range(source, seen, 0..PART_HEADER_BYTES as u64).await?;
    PartHeader::peek(&bytes).map(|(header, _)| header).map_err(|why| why.to_string())
}

/// Reads as much of a range as an export part has.
pub(crate) async fn read_range(
    source: Source<'_>,
    seen: &FoundStripe,
    range: Range<u64>,
) -> Result<Bytes, String> {
    let pack_len = seen.info.pack_len;
    let wanted =
        [PackRange { offset: range.start, len: range.end.min(pack_len).saturating_sub(range.start) }];
    let record = seen.record();
    let read = gather_ranges(source.io, &record, EXPORT_REPO, pack_len, &wanted, &|_| 0, source.health).await;
    Ok(read.map_err(|why| why.to_string())?.bytes.pop().unwrap_or_default())
}

/// Reads a whole pack and verifies it against its id.
pub(crate) async fn fetch(context: &RecoveryContext, seen: &FoundStripe) -> Result<Bytes, String> {
    fetch_from(context.into(), seen).await
}

/// Like [`fetch`], from any source.
pub(crate) async fn fetch_from(source: Source<'_>, seen: &FoundStripe) -> Result<Bytes, String> {
    let record = seen.record();
    let PackInfo { repo, pack, pack_len, .. } = seen.info;
    let read = gather_pack(source.io, &record, repo, pack_len, Some(pack), &|_| 0, source.health).await;
    read.map(|read| read.bytes).map_err(|why| why.to_string())
}
