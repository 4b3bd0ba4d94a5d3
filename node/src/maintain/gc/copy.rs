//! Copies chunks into a new pack, on the node that the leader has chosen. This decides nothing: the leader
//! claims the new stripe before its upload, and commits it afterwards.

use crate::catalogue::history::Claim;
use crate::maintain::context::NodeContext;
use crate::maintain::metered::Metered;
use crate::plan::recoding::Recoder;
use crate::worker::WorkFailed;
use bytes::Bytes;
use farshore_core::catalogue::{ChunkSpan, PackRecord};
use farshore_core::erasure::Scheme;
use farshore_core::gather::{PackRange, gather_ranges};
use farshore_core::health::ReadPenalty;
use farshore_core::host::compute;
use farshore_core::id::{ChunkId, StripeId, sum_parts};
use farshore_core::limits::{
    GARBAGE_PACKS_MAX, NODES_MAX, PACK_BYTES_DEFAULT, PACK_BYTES_MAX, PACK_CHUNKS_MAX,
};
use farshore_core::pack::{PackBuilder, ROW_BYTES, TRAILER_BYTES};
use farshore_core::peer::ShardError;
use farshore_core::placement::Candidate;
use farshore_core::scatter::{Scattered, scatter};
use farshore_core::stripe::{Coding, Miscoded, Stripe, encode};
use farshore_core::topology::NodeRecord;
use farshore_proto::convert::{at_most, list, required};
use farshore_proto::status::ApiError;
use farshore_proto::wire::{CopyOrder, CopySource, CopyState, LinkBytes};
use std::sync::OnceLock;
use std::time::Duration;

/// The copying node reports its state at least this often.
pub(super) const REPORT_EVERY: Duration = Duration::from_secs(5);

/// An old pack, and the chunks to take from it in the order of their offsets.
pub(super) type Source = (PackRecord, Vec<ChunkSpan>);

/// What to copy, and where to store it.
pub(crate) struct Order {
    /// At least one.
    pub(super) sources: Vec<Source>,
    /// Makes the new pack's id differ from that of an old pack that is copied whole, and from that of an
    /// earlier attempt whose shards may be about to be deleted.
    pub(super) salt: u32,
    pub(super) scheme: Scheme,
    pub(super) per_node: usize,
    /// Their capacities are their weights.
    pub(super) candidates: Vec<NodeRecord>,
}

/// The bytes that these chunks add to a pack.
pub(super) fn bytes_of(chunks: &[ChunkSpan]) -> usize {
    chunks.iter().map(|chunk| chunk.len as usize + ROW_BYTES).sum()
}

impl Order {
    pub(super) fn to_wire(&self) -> CopyOrder {
        let source = |(pack, chunks): &Source| CopySource {
            pack: Some(pack.clone().into()),
            chunks: chunks.iter().copied().map(Into::into).collect(),
        };
        CopyOrder {
            sources: self.sources.iter().map(source).collect(),
            salt: self.salt,
            scheme: Some(self.scheme.into()),
            per_node: self.per_node as u32,
            candidates: self.candidates.iter().cloned().map(Into::into).collect(),
        }
    }

    pub(crate) fn from_wire(order: CopyOrder) -> Result<Self, ApiError> {
        let sources: Vec<Source> = list(order.sources, GARBAGE_PACKS_MAX, "packs", |source| {
            let chunks = list(source.chunks, PACK_CHUNKS_MAX, "chunks", TryInto::try_into)?;
            Ok((required(source.pack, "pack")?.try_into()?, chunks))
        })?;
        required(sources.iter().find(|(_, chunks)| !chunks.is_empty()), "a chunk")?;
        at_most(sources.iter().map(|(_, chunks)| chunks.len()).sum(), PACK_CHUNKS_MAX, "chunks")?;
        at_most(
            sources.iter().map(|(_, chunks)| bytes_of(chunks)).sum(),
            PACK_BYTES_MAX - TRAILER_BYTES,
            "bytes",
        )?;
        let scheme: Scheme = required(order.scheme, "scheme")?.try_into()?;
        Ok(Order {
            sources,
            salt: order.salt,
            scheme,
            per_node: scheme.n().min(order.per_node as usize),
            candidates: list(order.candidates, NODES_MAX, "nodes", TryInto::try_into)?,
        })
    }
}

/// Runs an order, and `report`s its state meanwhile. Returns the last state. Cancel-safe.
pub(crate) async fn run(
    ctx: &NodeContext,
    order: &Order,
    report: impl Fn(CopyState) + Sync,
) -> Result<CopyState, WorkFailed> {
    let mut nodes = ctx.view()?.nodes()?;
    // This replica may not know the newest of them yet.
    nodes.extend(order.candidates.iter().cloned());
    let copy = Copy { ctx, order, io: Metered::new(ctx, nodes), stripe: OnceLock::new() };
    let copied = async {
        let stripe = copy.encode().await?;
        let id = *copy.stripe.get_or_init(|| stripe.puts[0].header.id.stripe);
        report(copy.state());
        copy.await_claim(id).await?;
        let candidates = Vec::from_iter(order.candidates.iter().map(Candidate::from));
        let scattered = scatter(&copy.io, &ctx.peer_health, order.per_node, &candidates, &stripe.puts).await;
        Ok(copy.last_state(&stripe, scattered))
    };
    let reporting = async {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            report(copy.state());
        }
    };
    let copied = tokio::select! {
        biased;
        copied = copied => copied,
        never = reporting => never,
    };
    Ok(copied.unwrap_or_else(|WorkFailed(why)| {
        let mut state = copy.state();
        state.error = Some(why);
        state
    }))
}

struct Copy<'a> {
    ctx: &'a NodeContext,
    order: &'a Order,
    io: Metered<'a>,
    stripe: OnceLock<StripeId>,
}

impl Copy<'_> {
    /// Reads the encrypted chunks, verified against the hashes of their shards, and encodes the new pack.
    async fn encode(&self) -> Result<Stripe, WorkFailed> {
        let Copy { ctx, order, .. } = self;
        let nodes = ctx.view()?.nodes()?;
        let upkeep = ctx.view()?.upkeep()?;
        let recoder = Recoder { home: &ctx.own.region, nodes: &nodes, upkeep: &upkeep };
        let cost = |id| recoder.read_cost(id);
        let (first, _) = &order.sources[0];
        let mut new = PackBuilder::new(first.kind, PACK_BYTES_DEFAULT);
        let mut sums = Vec::new();
        for (pack, chunks) in &order.sources {
            let range = |chunk: &ChunkSpan| PackRange { offset: chunk.offset.into(), len: chunk.len.into() };
            let ranges = Vec::from_iter(chunks.iter().map(range));
            let read = gather_ranges(
                &self.io,
                &pack.stripe,
                pack.repo,
                pack.len,
                &ranges,
                &cost,
                &self.ctx.peer_health,
            );
            for (chunk, sealed) in chunks.iter().zip(read.await?.bytes) {
                sums.push(checksum((chunk.id, &sealed)));
                new.add(chunk.id, &sealed);
            }
        }
        new.set_salt(order.salt);
        let coding = Coding { cluster: ctx.cluster, repo: first.repo, session: None, scheme: order.scheme };
        Ok(compute(ctx.host.compute.as_ref(), move || encode_unchanged(coding, new, &sums)).await?)
    }

    /// A leader that fails to make the claim ends the call.
    async fn await_claim(&self, stripe: StripeId) -> Result<(), WorkFailed> {
        loop {
            let seen = self.ctx.consensus.catalogue().applied();
            if self.ctx.view()?.has_claimed(Claim::Stripe(stripe))? {
                return Ok(());
            }
            self.ctx.consensus.applied_beyond(seen).await;
        }
    }

    fn state(&self) -> CopyState {
        let mut state = CopyState {
            stripe: self.stripe.get().map(|id| Bytes::copy_from_slice(id.as_bytes())).unwrap_or_default(),
            ..Default::default()
        };
        for ((from, to), bytes) in self.io.links() {
            state.links.push(LinkBytes { from: from.into(), to: to.into(), bytes });
        }
        state
    }

    fn last_state(&self, stripe: &Stripe, scattered: Scattered) -> CopyState {
        let failed = || scattered.failed.iter();
        let is_unreachable = |id| {
            scattered.shards.iter().all(|shard| shard.node != Some(id))
                && (self.ctx.peer_health.read_penalty(id) == ReadPenalty::Unreachable
                    || failed().any(|(node, why)| *node == id && matches!(why, ShardError::Unreachable(..))))
        };
        let mut state = self.state();
        let candidates = self.order.candidates.iter().map(|node| node.id);
        state.unreachable = candidates.filter(|id| is_unreachable(*id)).map(|id| id.0).collect();
        if failed().all(|(_, why)| matches!(why, ShardError::Refused(..))) {
            state.refusing = failed().map(|(node, _)| node.0).collect();
        }
        state.has_full_nodes = !scattered.full.is_empty();
        state.error = scattered.failed.last().map(|(_, why)| why.to_string());
        state.pack = Some(stripe.to_commit(scattered.shards).into());
        state
    }
}

fn checksum((id, sealed): (ChunkId, &[u8])) -> [u8; 8] {
    sum_parts(&[id.as_bytes(), sealed])
}

/// Encodes a pack whose chunks had these checksums when they were read. A bit that has flipped since
/// would get valid hashes and parity, and the good pack would be deleted.
fn encode_unchanged(coding: Coding, pack: PackBuilder, sums: &[[u8; 8]]) -> Result<Stripe, Miscoded> {
    let stripe = encode(coding, pack)?;
    let is_unchanged = stripe.pack.sealed_chunks().map(checksum).eq(sums.iter().copied());
    if is_unchanged { Ok(stripe) } else { Err(Miscoded(stripe.pack.id)) }
}

#[test]
fn a_chunk_that_changed_in_the_open_pack_is_not_stored() {
    let cluster = farshore_core::id::ClusterId([1; 16]);
    let scheme = Scheme::new(4, 2, 2).unwrap();
    let coding = Coding { cluster, repo: farshore_core::id::RepoId([2; 16]), session: None, scheme };
    let id = ChunkId([3; 32]);
    let is_stored = [b"read", b"reae"].map(|held| {
        let mut pack = PackBuilder::new(farshore_core::catalogue::PackKind::Data, 1_000);
        pack.add(id, held);
        encode_unchanged(coding, pack, &[checksum((id, b"read"))]).is_ok()
    });
    assert_eq!(is_stored, [true, false]);
}
