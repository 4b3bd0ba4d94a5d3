//! Rebuilds a shard on the node that will store it.
//!
//! Shards in the node's own region are read directly. Every other region sends one partial sum,
//! computed by a relay there (`farshore_core::gather::plan_sums`). Single shards are verified when
//! read, but a partial sum can be verified only through the final hash. On a mismatch the builder
//! reads the shards itself, which identifies the faulty relay. If a source fails, it decodes from
//! any k shards.

use crate::maintain::repair::throttle::Foreground;
use crate::store::{ShardStore, StoreError};
use bytes::Bytes;
use farshore_core::erasure::mul_add;
use farshore_core::gather::{BuildOrder, Built, GatherError, gather_shard};
use farshore_core::health::NodeHealth;
use farshore_core::host::{Compute, compute};
use farshore_core::id::{ClusterId, NodeId, ShardHash};
use farshore_core::limits::{BUILDS_IN_FLIGHT_MAX, FRAME_BYTES, SUM_PIECE_BYTES, SUM_PIECES_AHEAD};
use farshore_core::peer::{ShardError, ShardIo, ShardMiddleware, SumIo, SumPieces, Term};
use farshore_core::shard::{PackInfo, ShardHeader, ShardRange, ShardSums, SumBuilder};
use farshore_core::topology::Region;
use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Looks up the region of a node.
pub(crate) type RegionOf<'a> = &'a (dyn Fn(NodeId) -> Option<Region> + Send + Sync);

/// Why a rebuild failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildFailed {
    /// The order does not match the stripe as this node would encode it.
    #[error("the stripe uses an encoding that this node does not support")]
    Order,
    /// The local store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Too few shards could be read.
    #[error(transparent)]
    Gather(#[from] GatherError),
}

/// Rebuilds shards for this node and computes partial sums for others. Clones share the limits.
#[derive(Clone)]
pub struct Builder {
    cluster: ClusterId,
    own: NodeId,
    home: Region,
    store: Arc<ShardStore>,
    io: Arc<dyn ShardIo>,
    sums: Arc<dyn SumIo>,
    compute: Arc<dyn Compute>,
    foreground: Arc<Foreground>,
    /// Sources that failed recently.
    health: Arc<NodeHealth>,
    builds: Arc<Semaphore>,
    /// Separate from `builds` to avoid deadlock: builds wait for sums, so sums must not wait for
    /// builds.
    relayed: Arc<Semaphore>,
}

/// Why a rebuild from partial sums failed.
enum Failed {
    /// A source or a relay failed.
    Source(ShardError),
    /// The result has the wrong hash. Holds the checksums of what each region sent.
    Wrong(Vec<ShardSums>),
    /// The local store failed.
    Store(StoreError),
}

impl From<StoreError> for Failed {
    fn from(error: StoreError) -> Self {
        Failed::Store(error)
    }
}

impl Builder {
    /// Creates a builder that writes to `store`.
    pub(crate) fn new(
        cluster: ClusterId,
        (own, home): (NodeId, Region),
        store: Arc<ShardStore>,
        io: Arc<dyn ShardIo>,
        sums: Arc<dyn SumIo>,
        compute: Arc<dyn Compute>,
        foreground: Arc<Foreground>,
    ) -> Self {
        let permits = || Arc::new(Semaphore::new(BUILDS_IN_FLIGHT_MAX));
        let health = Arc::new(NodeHealth::new());
        let builds = permits();
        let relayed = permits();
        Builder { cluster, own, home, store, io, sums, compute, foreground, health, builds, relayed }
    }

    /// Streams the partial sum of equally long shards to a remote builder.
    pub(crate) async fn sum(&self, terms: Vec<Term>) -> SumPieces {
        let permit = self.relayed.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        let pieces = pieces(self.io.clone(), self.compute.clone(), terms);
        let paced = (pieces, self.foreground.clone(), permit);
        let paced = stream::unfold(paced, |(mut pieces, foreground, permit)| async move {
            let begun = Instant::now();
            let piece = pieces.next().await?;
            foreground.yield_to_clients(begun.elapsed()).await;
            Some((piece, (pieces, foreground, permit)))
        });
        paced.boxed()
    }

    /// Rebuilds the shard, which is durable on return. `made` receives the bytes written so far.
    /// Cancel-safe.
    pub(crate) async fn build(
        &self,
        order: &BuildOrder,
        region_of: RegionOf<'_>,
        made: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<Built, BuildFailed> {
        let _permit = self.builds.acquire().await.expect("the semaphore is never closed");
        let header = self.header(order)?;
        let meter = Arc::new(Meter::new(self.io.clone()));
        let built = |hash, liars, singly| Built {
            hash,
            crossed: self.crossed(&meter, order, region_of),
            liars,
            singly,
            kept: false,
        };
        // A lost node that has returned may still have the shard.
        if let Some(hash) = self.store.verify_existing(&header).await? {
            return Ok(Built { kept: true, ..built(hash, Vec::new(), false) });
        }
        self.store.check_accepts_writes()?;
        if order.sums.is_empty() {
            let hash = self.decode_from_shards(order, header, &meter, region_of, made).await?;
            return Ok(built(hash, Vec::new(), true));
        }
        match self.add_up(order, &header, &meter, true, made).await {
            Ok((hash, _)) => return Ok(built(hash, Vec::new(), false)),
            Err(Failed::Store(error)) => return Err(error.into()),
            Err(Failed::Source(error)) => {
                tracing::info!(shard = %header.id, %error, "a partial sum failed; reading whole shards")
            }
            Err(Failed::Wrong(received)) => match self.add_up(order, &header, &meter, false, made).await {
                Ok((hash, read)) => {
                    let liars = faulty_relays(order, &received, &read);
                    tracing::error!(shard = %header.id, ?liars, "relays sent corrupt partial sums");
                    return Ok(built(hash, liars, false));
                }
                Err(Failed::Store(error)) => return Err(error.into()),
                Err(_) => {}
            },
        }
        let hash = self.decode_from_shards(order, header, &meter, region_of, made).await?;
        Ok(built(hash, Vec::new(), true))
    }

    fn header(&self, order: &BuildOrder) -> Result<ShardHeader, BuildFailed> {
        let pack = &order.pack;
        let stripe = &order.pack.stripe;
        let cluster = self.cluster;
        let repo = pack.repo;
        let scheme = stripe.scheme;
        let info = PackInfo { cluster, repo, pack: pack.id, pack_len: pack.len, scheme };
        let record =
            if info.stripe() == stripe.id { stripe.shards.get(usize::from(order.index)) } else { None };
        let header = info.header(order.index, record.ok_or(BuildFailed::Order)?.hash);
        let fits =
            order.sums.iter().flat_map(|sum| &sum.terms).all(|t| t.shard.payload_len == header.payload_len);
        if fits { Ok(header) } else { Err(BuildFailed::Order) }
    }

    /// Adds up the partial sums of all regions in lockstep, so that only a piece of each is in
    /// memory.
    async fn add_up(
        &self,
        order: &BuildOrder,
        header: &ShardHeader,
        meter: &Arc<Meter>,
        by_relays: bool,
        made: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<(ShardHash, Vec<ShardSums>), Failed> {
        let open = order.sums.iter().map(|sum| self.open(sum.relay.filter(|_| by_relays), &sum.terms, meter));
        let mut streams = try_join_all(open).await.map_err(|error| self.source_failed(error))?;
        let mut put = self.store.begin_put(header.clone(), None).await?;
        let mut received: Vec<SumBuilder> = streams.iter().map(|_| SumBuilder::new()).collect();
        for range in pieces_of(header.payload_len) {
            let begun = Instant::now();
            let next = streams.iter_mut().zip(&order.sums).map(async |(stream, sum)| {
                let who = sum.relay.unwrap_or(self.own);
                let short = || ShardError::Corrupt(who, header.id, "a truncated partial sum".into());
                let piece = stream.next().await.ok_or_else(short)??;
                if piece.len() as u64 == range.len { Ok(piece) } else { Err(short()) }
            });
            let parts = try_join_all(next).await.map_err(|error| self.source_failed(error))?;
            let (total, seen) = compute(self.compute.as_ref(), move || add_pieces(parts, received)).await;
            received = seen;
            put.write(total).await?;
            made(range.offset + range.len);
            self.foreground.yield_to_clients(begun.elapsed()).await;
        }
        let received = received.into_iter().map(SumBuilder::finish).collect();
        match put.finish().await {
            Ok(hash) => Ok((hash, received)),
            Err(StoreError::WrongHash(_)) => Err(Failed::Wrong(received)),
            Err(error) => Err(error.into()),
        }
    }

    /// Opens one region's partial sum, computed by `relay` or else locally.
    async fn open(
        &self,
        relay: Option<NodeId>,
        terms: &[Term],
        meter: &Arc<Meter>,
    ) -> Result<SumPieces, ShardError> {
        let Some(relay) = relay else {
            return Ok(pieces(meter.clone(), self.compute.clone(), terms.to_vec()));
        };
        let sum = self.sums.sum(relay, terms).await?;
        let meter = meter.clone();
        let counted = move |piece: &Result<Bytes, ShardError>| {
            meter.note(relay, piece.as_ref().map_or(0, |piece| piece.len() as u64));
        };
        Ok(sum.inspect(counted).boxed())
    }

    fn source_failed(&self, error: ShardError) -> Failed {
        if let ShardError::Unreachable(node, _) = &error {
            self.health.record_failure(*node, &error);
        }
        Failed::Source(error)
    }

    /// Decodes the shard from any k shards, each verified locally.
    async fn decode_from_shards(
        &self,
        order: &BuildOrder,
        header: ShardHeader,
        meter: &Arc<Meter>,
        region_of: RegionOf<'_>,
        made: &(dyn Fn(u64) + Send + Sync),
    ) -> Result<ShardHash, BuildFailed> {
        let pack = &order.pack;
        let home = Some(&self.home);
        let distance = |node| match node {
            _ if node == self.own => 0,
            _ if region_of(node).as_ref() == home => 1,
            _ => 2,
        };
        let io = meter.as_ref();
        let health = self.health.as_ref();
        let gathered = gather_shard(io, &pack.stripe, pack.repo, order.index, &distance, health).await?;
        let mut put = self.store.begin_put(header, None).await?;
        for from in (0..gathered.bytes.len()).step_by(FRAME_BYTES) {
            let to = gathered.bytes.len().min(from + FRAME_BYTES);
            put.write(gathered.bytes.slice(from..to)).await?;
            made(to as u64);
        }
        Ok(put.finish().await?)
    }

    /// Bytes received from each other region.
    fn crossed(&self, meter: &Meter, order: &BuildOrder, region_of: RegionOf<'_>) -> BTreeMap<Region, u64> {
        let mut crossed = BTreeMap::new();
        for (node, bytes) in meter.read() {
            let named = order.sums.iter().find(|sum| sum.terms.iter().any(|term| term.node == node));
            let region = named.map(|sum| sum.region.clone()).or_else(|| region_of(node));
            if let Some(region) = region.filter(|region| *region != self.home) {
                *crossed.entry(region).or_default() += bytes;
            }
        }
        crossed
    }
}

/// Returns the relays whose partial sum differs from the one computed from their shards.
fn faulty_relays(order: &BuildOrder, received: &[ShardSums], read: &[ShardSums]) -> Vec<NodeId> {
    let differ =
        order.sums.iter().zip(received.iter().zip(read)).filter(|(_, (received, read))| received != read);
    differ.filter_map(|(sum, _)| sum.relay).collect()
}

fn pieces_of(len: u64) -> impl Iterator<Item = ShardRange> {
    let piece = SUM_PIECE_BYTES as u64;
    (0..len.div_ceil(piece)).map(move |no| {
        let offset = no * piece;
        ShardRange { offset, len: piece.min(len - offset) }
    })
}

/// Streams the partial sum of equally long shards, reading a few pieces ahead.
fn pieces(io: Arc<dyn ShardIo>, on: Arc<dyn Compute>, terms: Vec<Term>) -> SumPieces {
    let len = terms.first().map_or(0, |term| term.shard.payload_len);
    let terms: Arc<[Term]> = terms.into();
    let each = pieces_of(len).map(move |range| piece(io.clone(), on.clone(), terms.clone(), range));
    stream::iter(each).buffered(SUM_PIECES_AHEAD).boxed()
}

async fn piece(
    io: Arc<dyn ShardIo>,
    on: Arc<dyn Compute>,
    terms: Arc<[Term]>,
    range: ShardRange,
) -> Result<Bytes, ShardError> {
    let reads = terms.iter().map(async |term| {
        let short = || ShardError::Corrupt(term.node, term.shard.id, "an answer of the wrong length".into());
        let piece = io.get(term.node, term.shard, &[range]).await?.pop().ok_or_else(short)?;
        if piece.len() as u64 == range.len { Ok(piece) } else { Err(short()) }
    });
    let mut parts = try_join_all(reads).await?;
    if let ([term], 1) = (&terms[..], parts.len())
        && term.factor == 1
    {
        return Ok(parts.remove(0));
    }
    Ok(compute(on.as_ref(), move || {
        let mut sum = vec![0; range.len as usize];
        for (term, part) in terms.iter().zip(&parts) {
            mul_add(term.factor, part, &mut sum).expect("each part is as long as the piece");
        }
        sum.into()
    })
    .await)
}

/// Adds up one piece from each region, and updates each region's running checksum.
fn add_pieces(parts: Vec<Bytes>, mut received: Vec<SumBuilder>) -> (Bytes, Vec<SumBuilder>) {
    parts.iter().zip(&mut received).for_each(|(part, received)| received.update(part));
    if let [only] = &parts[..] {
        return (only.clone(), received);
    }
    let mut total = vec![0; parts.first().map_or(0, Bytes::len)];
    for part in &parts {
        mul_add(1, part, &mut total).expect("pieces of one range are equally long");
    }
    (total.into(), received)
}

/// Counts the bytes read from each node.
struct Meter {
    io: Arc<dyn ShardIo>,
    read: Mutex<BTreeMap<NodeId, u64>>,
}

impl Meter {
    fn new(io: Arc<dyn ShardIo>) -> Self {
        Meter { io, read: Mutex::default() }
    }
    fn note(&self, node: NodeId, bytes: u64) {
        *self.read.lock().expect("lock poisoned").entry(node).or_default() += bytes;
    }
    fn read(&self) -> BTreeMap<NodeId, u64> {
        self.read.lock().expect("lock poisoned").clone()
    }
}

impl ShardMiddleware for Meter {
    fn io(&self) -> &dyn ShardIo {
        self.io.as_ref()
    }
    fn after(&self, node: NodeId, read: Result<u64, &ShardError>) {
        if let Ok(bytes @ 1..) = read {
            self.note(node, bytes);
        }
    }
}

#[cfg(test)]
mod tests;
