//! Finds out whether a snapshot can be restored now. The catalogue learns of a vanished store or
//! shard only later, so the holders look for the shards, one page of packs at a time.

use crate::catalogue::{CatalogueError, LiveSet, Ordinals, View};
use crate::maintain::context::NodeContext;
use crate::maintain::scrub::suspects::Reports;
use crate::rpc::internal;
use bytes::Bytes;
use farshore_core::catalogue::PackRecord;
use farshore_core::host::waiting;
use farshore_core::id::{NodeId, PackId, PackNo, RepoId, ShardId, SnapshotId};
use farshore_core::limits::{PAGE_ROWS_MAX, PROBE_CALL_MS, STATUS_CONFIRM_MS};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::transfer::Tracker;
use farshore_proto::channel;
use farshore_proto::status::ApiError;
use farshore_proto::wire::{ProbeShardsRequest, ProbeSnapshotReply};
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;

/// A pack that a snapshot needs, with the ordinals of all its chunks.
type Needed = (PackRecord, Ordinals);

/// Counts the snapshot's degraded and unreadable packs.
pub(super) async fn probe(
    ctx: &NodeContext,
    reports: &Reports,
    repo: RepoId,
    id: SnapshotId,
) -> Result<ProbeSnapshotReply, ApiError> {
    ctx.consensus.read_index().await?;
    // A snapshot that was forgotten meanwhile needs nothing.
    let listed = read(ctx, move |view| {
        view.snapshot(repo, id)?.map(|record| Ok((view.live_set(&record)?, record.label.tags))).transpose()
    });
    let (live, tags) = listed.await?.unwrap_or_default();
    let live = Arc::new(live);
    let mut probe = Probe {
        ctx,
        reports,
        found: Default::default(),
        sampled: BTreeSet::new(),
        readable: LiveSet::default(),
        unreadable: Vec::new(),
    };
    let mut next = Some(PackNo(0));
    while let Some(from) = next {
        let live = live.clone();
        let (packs, later) = read(ctx, move |view| needed_packs(view, repo, &live, from)).await?;
        probe.count(packs).await?;
        next = later;
    }
    // Another pack may have the chunks of an unreadable one.
    let missing = live.without(&probe.readable);
    for (pack, _) in probe.unreadable.iter().filter(|(_, ordinals)| missing.needs_any(ordinals)) {
        probe.found.unreadable += 1;
        probe.found.unreadable_pack = Bytes::copy_from_slice(pack.as_bytes());
    }
    probe.found.degraded += probe.found.unreadable;
    let found = if probe.found.degraded == 0 { Default::default() } else { probe.found };
    Ok(ProbeSnapshotReply { tags: tags.into_iter().map(u64::from_le_bytes).collect(), ..found })
}

/// Reads the newest view off the async runtime.
async fn read<T: Send + 'static>(
    ctx: &NodeContext,
    query: impl FnOnce(&View) -> Result<T, CatalogueError> + Send + 'static,
) -> Result<T, ApiError> {
    let view = ctx.view().map_err(internal)?;
    waiting(ctx.host.compute.as_ref(), move || query(&view)).await.map_err(internal)
}

/// The packs of one page that hold a live chunk, and the start of the next page. Compaction moves
/// chunks only to later packs, so each page may come from a newer view.
fn needed_packs(
    view: &View,
    repo: RepoId,
    live: &LiveSet,
    from: PackNo,
) -> Result<(Vec<Needed>, Option<PackNo>), CatalogueError> {
    let Some(from) = view.skip_unneeded(repo, live, from)? else { return Ok((Vec::new(), None)) };
    let page = view.packs(repo, from, PAGE_ROWS_MAX)?;
    let mut needed = Vec::new();
    let answering = view.node_ids(|node| node.state.answers())?;
    for pack in page.rows {
        let ordinals = view.ordinals_of(&pack)?;
        if live.needs_any(&ordinals) {
            let needs_old_copies = pack.stripe.is_lost(|node| answering.contains(&node));
            needed.push((
                if needs_old_copies { view.with_old_copies(pack, &answering)? } else { pack },
                ordinals,
            ));
        }
    }
    Ok((needed, page.next))
}

/// Looks for shards in this node's store, and has the missing ones rechecked and repaired.
pub(super) async fn missing_here(
    ctx: &NodeContext,
    reports: &Reports,
    shards: &[ShardId],
    is_sampled: bool,
) -> Result<Vec<ShardId>, ApiError> {
    let mut missing = Tracker::new(true)
        .follow(ctx.store.find_absent(shards, is_sampled))
        .await
        .map_err(|why| ApiError::Unreachable(why.to_string()))?;
    missing.iter().for_each(|shard| reports.suspect(*shard));
    // A corrupt shard is present, but has failed a check.
    let failed = ctx.store.findings().unreported();
    missing.retain(|shard| !failed.contains(shard));
    missing.extend(shards.iter().filter(|shard| failed.contains(shard)));
    Ok(missing)
}

struct Probe<'a> {
    ctx: &'a NodeContext,
    reports: &'a Reports,
    found: ProbeSnapshotReply,
    /// The nodes that have had all shards of a page.
    sampled: BTreeSet<NodeId>,
    readable: LiveSet,
    unreadable: Vec<(PackId, Ordinals)>,
}

impl Probe<'_> {
    async fn count(&mut self, needed: Vec<Needed>) -> Result<(), ApiError> {
        let (packs, ordinals): (Vec<_>, Vec<_>) = needed.into_iter().unzip();
        let present = self.find_shards(&packs).await?;
        for (pack, ordinals) in packs.iter().zip(ordinals) {
            let left = shards_of(pack).filter(|(shard, _)| present.contains(shard)).count();
            if left < pack.stripe.scheme.k() {
                self.unreadable.push((pack.id, ordinals));
            } else {
                self.found.degraded += u32::from(left < pack.stripe.scheme.n());
                self.readable.put(&ordinals);
            }
        }
        Ok(())
    }

    /// The shards of these packs that are present. A node that fails is not asked again.
    async fn find_shards(&mut self, packs: &[PackRecord]) -> Result<BTreeSet<ShardId>, ApiError> {
        let mut asked = Vec::new();
        for node in self.ctx.view().and_then(|view| view.nodes()).map_err(internal)? {
            let held = packs.iter().flat_map(shards_of).filter(|(_, holder)| *holder == Some(node.id));
            let held: Vec<ShardId> = held.map(|(shard, _)| shard).collect();
            if !held.is_empty() && !self.found.failed.contains(&node.id.0) {
                asked.push((node, held));
            }
        }
        let answers = join_all(asked.iter().map(|(node, held)| self.ask_in_time(node, held))).await;
        let mut present = BTreeSet::new();
        for ((node, held), missing) in asked.into_iter().zip(answers) {
            let Some(missing) = missing else {
                self.found.failed.push(node.id.0);
                continue;
            };
            if !missing.is_empty() && !self.found.lacking.contains(&node.id.0) {
                self.found.lacking.push(node.id.0);
            }
            self.sampled.extend(missing.is_empty().then_some(node.id));
            present.extend(held.into_iter().filter(|shard| !missing.contains(shard)));
        }
        Ok(present)
    }

    /// A node that counts as away may be back, so it is asked too, but gets little time.
    async fn ask_in_time(&self, node: &NodeRecord, held: &[ShardId]) -> Option<BTreeSet<ShardId>> {
        let is_up = matches!(node.state, NodeState::Up | NodeState::Draining);
        let limit = Duration::from_millis(if is_up { PROBE_CALL_MS } else { STATUS_CONFIRM_MS });
        tokio::time::timeout(limit, self.ask(node, held)).await.ok()?
    }

    /// The shards that a node lacks, or `None` if it cannot tell.
    async fn ask(&self, node: &NodeRecord, held: &[ShardId]) -> Option<BTreeSet<ShardId>> {
        let is_sampled = self.sampled.contains(&node.id);
        if node.id == self.ctx.own.id {
            return missing_here(self.ctx, self.reports, held, is_sampled)
                .await
                .ok()
                .map(BTreeSet::from_iter);
        }
        let request =
            ProbeShardsRequest { is_sampled, shards: held.iter().copied().map(Into::into).collect() };
        match channel::observer(self.ctx.peers.channel(node.id)?).probe_shards(request).await {
            Ok(reply) => reply.into_inner().missing.into_iter().map(|shard| shard.try_into().ok()).collect(),
            // It is resyncing its catalogue, so its heartbeats are the only evidence.
            Err(status) if status.code() == Code::Unimplemented => node.state.answers().then(BTreeSet::new),
            Err(_) => None,
        }
    }
}

fn shards_of(pack: &PackRecord) -> impl Iterator<Item = (ShardId, Option<NodeId>)> {
    let shards = pack.stripe.shards.iter().zip(0..=u8::MAX);
    shards.map(|(shard, index)| (ShardId { stripe: pack.stripe.id, index }, shard.node))
}
