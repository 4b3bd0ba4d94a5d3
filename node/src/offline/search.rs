//! Finds the catalogue's exports among the stripes in the stores.
//!
//! Only a shard's header tells an export from a pack, and reading one is a request. So the sizes in
//! the listing choose the first headers to read, and the catalogue found there names the packs.
//! A wrong guess costs requests and nothing else: [`Search::inspect_unexplained`] reads the rest.

use super::cache::Cached;
use super::chunk_index::divide;
use super::loader::Loader;
use super::manifest::Manifest;
use super::shards::{Copy, REQUESTS_IN_FLIGHT, StoredShards, UNKNOWN_HASH};
use crate::catalogue::{CatalogueError, Part, PartHeader, View};
use crate::catalogue_rebuild::inventory::{
    Assembled, FoundStripe, Source, assemble_beside, fetch_from, part_header,
};
use crate::catalogue_rebuild::listing::info_of;
use crate::catalogue_rebuild::{FoundStripes, chain};
use farshore_core::health::NodeHealth;
use farshore_core::id::{ClusterId, NodeId, StripeId};
use farshore_core::limits::{EXPORT_PART_BYTES, STRIPE_SHARDS_MAX};
use farshore_core::shard::{PackInfo, SHARD_HEADER_BYTES, file_len};
use futures_util::future::join;
use futures_util::stream::{self, StreamExt};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// With up to this many stripes, guessing is not worth the risk of loading the catalogue twice.
const STRIPES_FEW: usize = 256;
/// A full part exceeds [`EXPORT_PART_BYTES`] by its last row, which is rarely longer than this.
const ROW_BYTES_USUAL: u64 = 4 << 10;
/// So many parts of the newest base are downloaded during the search, which leaves the link mostly idle.
const PARTS_READ_AHEAD: usize = 4;

/// The state of a search.
pub(super) struct Search {
    pub loader: Loader,
    pub wants_outline: bool,
    pub shards: StoredShards,
    /// The stripes of exports that were found so far.
    pub found: FoundStripes,
    /// The number of inspected stripes without a readable header.
    pub unread: usize,
    /// The unverified headers of the found parts.
    peeked: BTreeMap<StripeId, PartHeader>,
    /// The exports that the cache has described.
    known: Vec<chain::Export>,
    /// The stripes that were not inspected, with the length of their files.
    left: BTreeMap<StripeId, u64>,
    /// The parts that are yet to be read ahead.
    ahead: Vec<PackInfo>,
    health: NodeHealth,
}

impl Search {
    /// Lists the shards. Also returns a description of each node directory that failed.
    pub(crate) async fn begin(nodes: Vec<super::NodeDir>, loader: Loader) -> (Self, Vec<String>) {
        let (shards, left, failures) = StoredShards::list(nodes, loader.report).await;
        let found = FoundStripes::new();
        let peeked = BTreeMap::new();
        let health = NodeHealth::new();
        (
            Search {
                loader,
                wants_outline: false,
                shards,
                found,
                unread: 0,
                peeked,
                known: Vec::new(),
                ahead: Vec::new(),
                left,
                health,
            },
            failures,
        )
    }

    pub(crate) fn source(&self, cluster: ClusterId) -> Source<'_> {
        Source {
            cluster,
            io: &self.shards,
            health: &self.health,
            report: &self.loader.report,
            preloaded: None,
        }
    }

    /// Inspects the stripes that may well be exports. Returns the cached catalogue, if that has helped.
    pub(crate) async fn inspect_likely(&mut self) -> Option<Cached> {
        if self.left.len() <= STRIPES_FEW {
            self.inspect(|_, _| true).await;
            return None;
        }
        let full_pack = full_pack_lens(self.left.values().copied().collect());
        let (cached, packs) = self.consult_cache().unzip();
        let packs = match packs {
            Some(packs) => packs,
            None => self.packs_in_newest_base().await,
        };
        self.inspect(|stripe, len| {
            !packs.contains(&stripe) && (is_full_part(len) || !full_pack.contains(&len))
        })
        .await;
        cached
    }

    /// Inspects every stripe that is not a pack of `catalogue`. Returns whether any is an export.
    pub(crate) async fn inspect_unexplained(
        &mut self,
        catalogue: Option<&View>,
    ) -> Result<bool, CatalogueError> {
        let before = self.found.len();
        let mut unexplained = BTreeSet::new();
        for stripe in self.left.keys() {
            if !catalogue.map_or(Ok(false), |view| view.has_pack_in(*stripe))? {
                unexplained.insert(*stripe);
            }
        }
        self.inspect(|stripe, _| unexplained.contains(&stripe)).await;
        Ok(self.found.len() > before)
    }

    async fn inspect(&mut self, is_chosen: impl Fn(StripeId, u64) -> bool) {
        let chosen: Vec<_> = self.left.extract_if(.., |stripe, len| is_chosen(*stripe, *len)).collect();
        let shards = &self.shards;
        let total = chosen.len();
        let report = self.loader.report;
        let heads = stream::iter(chosen).enumerate().map(|(done, (stripe, len))| {
            report(format!("looking for the catalogue: {done} of {total} files"));
            shards.export_heads(stripe, len)
        });
        let ahead = stream::iter(self.ahead.drain(..)).then(|part| shards.read_ahead(part)).boxed();
        let (heads, ahead) =
            join(heads.buffer_unordered(REQUESTS_IN_FLIGHT).collect::<Vec<_>>(), ahead.concat()).await;
        self.shards.keep_whole(ahead);
        for heads in heads {
            self.unread += usize::from(heads.is_none());
            let Some((heads, untried)) = heads.filter(|(heads, _)| !heads.is_empty()) else { continue };
            let ((first, _), header, bytes) = &heads[0];
            let copies = heads.iter().map(|(copy, ..)| *copy).chain(untried);
            self.found.insert(first.stripe, found_stripe(info_of(header), copies.collect()));
            let part =
                if first.index == 0 { PartHeader::peek(&bytes[SHARD_HEADER_BYTES..]).ok() } else { None };
            self.peeked.extend(part.map(|(part, _)| (first.stripe, part)));
            self.shards.keep_whole(heads);
        }
    }

    /// The cached catalogue and the stripes that it names as packs, unless it knows too few of them.
    fn consult_cache(&mut self) -> Option<(Cached, BTreeSet<StripeId>)> {
        let is_listed = |stripe: &StripeId| self.left.contains_key(stripe);
        let (cached, manifest) = self.loader.cache.as_ref()?.find(is_listed)?;
        let view = cached.catalogue.view().ok()?;
        let cluster = view.cluster()?;
        let mut packs = BTreeSet::new();
        for stripe in self.left.keys() {
            packs.extend(view.has_pack_in(*stripe).ok()?.then_some(*stripe));
        }
        (packs.len() * 2 > self.left.len()).then(|| {
            self.add_known(manifest, cluster);
            (cached, packs)
        })
    }

    /// Takes over the exports of which the stores still list enough shards.
    fn add_known(&mut self, manifest: Manifest, cluster: ClusterId) {
        for (export, parts) in manifest.into_exports(cluster) {
            let listed =
                |part: PackInfo| (part.stripe(), found_stripe(part, self.shards.copies_in(part.stripe())));
            let parts = FoundStripes::from_iter(parts.into_iter().map(listed));
            if parts.values().all(FoundStripe::is_readable) {
                parts.keys().for_each(|stripe| _ = self.left.remove(stripe));
                self.found.extend(parts);
                self.known.push(export);
            }
        }
    }

    /// The stripes that the first parts of the newest base name as packs, as far as they can be read.
    async fn packs_in_newest_base(&mut self) -> BTreeSet<StripeId> {
        self.inspect(|_, len| is_full_part(len)).await;
        let mut packs = BTreeSet::new();
        let Some(cluster) = self.found.values().next().map(|found| found.info.cluster) else { return packs };
        self.peek_at_the_rest(cluster).await;
        let exports = chain::assemble(self.peeked.iter().map(|(stripe, part)| (*part, *stripe)));
        let newest =
            exports.iter().filter(|export| export.base).max_by_key(|base| (base.parts.len(), base.end()));
        let parts = newest.map_or(&[][..], |base| &base.parts);
        let mut wanted = Vec::from_iter(parts.iter().map(|stripe| &self.found[stripe]));
        if self.wants_outline {
            wanted = divide(self.source(cluster), &wanted).await.needed;
        }
        self.ahead = wanted.iter().take(PARTS_READ_AHEAD).map(|part| part.info).collect();
        for stripe in parts {
            if !self.ahead.is_empty() {
                let shards = self.shards.read_ahead(self.ahead.remove(0)).await;
                self.shards.keep_whole(shards);
            }
            let part = fetch_from(self.source(cluster), &self.found[stripe]).await.ok();
            let rows = part.and_then(|bytes| Part::decode(bytes).ok()?.rows().ok()).unwrap_or_default();
            packs.extend(rows.iter().filter_map(|row| row.stripe_of_pack()));
            if rows.last().is_some_and(|row| row.follows_stripes()) {
                break;
            }
        }
        packs
    }

    /// Decodes the headers of the parts whose first shard is absent.
    async fn peek_at_the_rest(&mut self, cluster: ClusterId) {
        let rest: Vec<StripeId> =
            self.found.keys().filter(|stripe| !self.peeked.contains_key(stripe)).copied().collect();
        let this = &*self;
        let peek = |stripe| async move {
            Some((stripe, part_header(this.source(cluster), &this.found[&stripe]).await.ok()?))
        };
        let peeked: Vec<_> =
            stream::iter(rest).map(peek).buffer_unordered(REQUESTS_IN_FLIGHT).collect().await;
        self.peeked.extend(peeked.into_iter().flatten());
    }

    /// Groups `stripes` into exports. Several parts whose headers agree confirm each other, so only
    /// the headers of the others are read again and verified.
    pub(crate) async fn assemble(&self, cluster: ClusterId, stripes: &FoundStripes) -> Assembled {
        let readable = stripes.iter().filter(|(_, found)| found.is_readable());
        let peeked = readable.filter_map(|(stripe, _)| Some((*self.peeked.get(stripe)?, *stripe)));
        let mut confirmed = chain::assemble(peeked.filter(|(part, _)| part.cluster == cluster));
        confirmed.retain(|export| export.complete.is_ok() && export.parts.len() > 1);
        for known in
            self.known.iter().filter(|known| known.parts.iter().all(|part| stripes.contains_key(part)))
        {
            confirmed.retain(|other| other.id != known.id);
            confirmed.push(known.clone());
        }
        assemble_beside(self.source(cluster), stripes, 0, confirmed).await
    }
}

/// Of several copies of a shard, the first counts.
fn found_stripe(info: PackInfo, copies: Vec<Copy>) -> FoundStripe {
    let shards = copies.iter().rev().map(|(id, at)| (id.index, vec![(UNKNOWN_HASH, NodeId(*at as u64 + 1))]));
    FoundStripe { info, shards: shards.collect() }
}

/// Whether a shard's file has the length that a full part of an export would give it.
fn is_full_part(len: u64) -> bool {
    let part = EXPORT_PART_BYTES as u64;
    (1..=STRIPE_SHARDS_MAX as u64 / 2)
        .any(|k| (file_len(part / k + 1)..file_len((part + ROW_BYTES_USUAL) / k)).contains(&len))
}

/// The lengths that the files of full packs seem to have: those near the 95th percentile.
fn full_pack_lens(mut lens: Vec<u64>) -> RangeInclusive<u64> {
    let at = lens.len() * 95 / 100;
    let high = *lens.select_nth_unstable(at).1;
    high - high / 4..=high.saturating_add(high / 16)
}
