//! Erasure-codes packs and uploads their shards, a bounded number of packs at a time. Each is
//! coded for the nodes that are present, and again if one of them fails or lags behind. Below the write
//! floor, the backup fails with an error that names the unavailable nodes.

use super::Context;
use super::cluster_view::ClusterView;
use super::pack::FullPack;
use super::parity::ParityBuffers;
use super::stragglers::{Late, PATIENCE, Stragglers};
use super::upload_progress::PackProgress;
use super::verify::Verifier;
use crate::api::Topology;
use crate::budget;
use crate::error::{Error, Result};
use crate::format::Pool;
use crate::outage::OutageGuard;
use farshore_core::catalogue::{PackCommit, PackKind};
use farshore_core::erasure::Scheme;
use farshore_core::host::compute;
use farshore_core::id::{NodeId, SessionId, StripeId};
use farshore_core::limits::{NODE_SLOW_REPORTED_MS, SHARD_STALL_MS, TRANSFER_POLL_MS};
use farshore_core::peer::{ShardError, ShardPut};
use farshore_core::placement::Level;
use farshore_core::retry::Budget;
use farshore_core::scatter::layout::Layout;
use farshore_core::scatter::{Scattered, scatter};
use farshore_core::stripe::{Coding, Stripe, encode_in, shards_of};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::transfer::Tracker;
use farshore_core::waits::Wait;
use futures_util::future::FusedFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::Instant;

/// Interval between topology refreshes. A backup can last days, during which nodes recover or start
/// draining.
const TOPOLOGY_REFRESH_MS: u64 = 60_000;
const _: () =
    assert!(2 * TOPOLOGY_REFRESH_MS < NODE_SLOW_REPORTED_MS, "slow-node hints must outlast a refresh");

/// If a pack takes less time than this, the processors may be the bottleneck.
const FAST_UPLOAD: Duration = Duration::from_secs(1);

/// How long the first pack waits to learn which stores refuse writes.
const REFUSALS_WAIT: Duration = Duration::from_secs(2);

/// While an upload has taken this long, the cluster is asked so often whether its node is down.
const DOWN_POLL: Duration = Duration::from_secs(5);

/// Steps of 2^32 divided by the golden ratio spread even a few draws evenly.
const DRAW_STEP: u32 = 0x9e37_79b9;

/// What the packs of one backup share.
struct Shared<'a> {
    buffers: ParityBuffers,
    verifier: Verifier,
    stragglers: Stragglers<'a>,
    began: Instant,
}

/// A pack whose shards are durable but not yet committed to the catalogue.
#[derive(Debug)]
pub(crate) struct Uploaded {
    /// The record to commit.
    pub pack: PackCommit,
    /// Bytes of shards sent.
    pub sent: u64,
    /// Some shard could not be placed as the policy requires, so the pack needs repair.
    pub degraded: bool,
}

/// The upload stage.
pub(crate) struct Upload<'a> {
    /// The backup's dependencies.
    pub ctx: &'a Context,
    /// The topology at the start of the backup.
    pub topology: &'a Topology,
    /// The erasure coding of the latest pack.
    pub coding: &'a Mutex<Coding>,
    /// Pool that takes back the buffers of uploaded data packs.
    pub memory: Arc<Pool<Vec<u8>>>,
    /// Receives the uploaded packs.
    pub out: Sender<Uploaded>,
}

impl Upload<'_> {
    /// Runs until the last pack is uploaded. The packs' slots bound the concurrency.
    pub(crate) async fn run(self, mut packs: Receiver<FullPack>) -> Result<()> {
        self.ctx.health.reset_backoffs();
        let mut nodes = Arc::new(self.first_view()?);
        let mut refresh = pin!(self.refresh_topology(nodes.clone()));
        let mut avoiding = pin!(self.avoid_refusing_nodes(nodes.clone()).fuse());
        let shared = Shared {
            buffers: ParityBuffers::new(self.ctx.host.compute.width()),
            verifier: Verifier::default(),
            stragglers: Stragglers::new(&*self.ctx.shards),
            began: Instant::now(),
        };
        let mut draw = self.first_draw();
        let mut in_flight = FuturesUnordered::new();
        let mut open = true;
        let mut extra_slots = 0;
        let mut is_fast = false;
        while open || !in_flight.is_empty() {
            tokio::select! {
                biased;
                done = in_flight.next(), if !in_flight.is_empty() => {
                    if let Some((done, took)) = done {
                        is_fast = took < FAST_UPLOAD;
                        // A closed channel means that a later stage failed. Its error ends this
                        // stage too.
                        let _ = self.out.send(done?).await;
                    }
                }
                () = &mut avoiding => {}
                fresh = &mut refresh => {
                    nodes = fresh;
                    refresh.set(self.refresh_topology(nodes.clone()));
                }
                pack = packs.recv(), if open => match pack {
                    Some(pack) => {
                        if !avoiding.is_terminated() {
                            avoiding.as_mut().await;
                        }
                        while extra_slots < self.extra_slots(is_fast) {
                            pack.slot.semaphore().add_permits(1);
                            extra_slots += 1;
                            // The first has its buffer from the start.
                            if is_fast && extra_slots > 1 {
                                self.memory.give(Vec::new());
                            }
                        }
                        let arrived = Instant::now();
                        // Trees are small, and every restore needs them, so they get the widest stripe.
                        let is_data = pack.pack.kind() == PackKind::Data;
                        draw = draw.wrapping_add(if is_data { DRAW_STEP } else { 0 });
                        let upload = self.upload(pack, nodes.clone(), &shared, if is_data { draw } else { 0 });
                        in_flight.push(upload.map(move |done| (done, arrived.elapsed())));
                    }
                    None => open = false,
                },
            }
        }
        Ok(())
    }

    /// The session's id is random.
    fn first_draw(&self) -> u32 {
        let session = self.coding.lock().expect("lock poisoned").session;
        session.and_then(|id| id.0.last_chunk().copied()).map_or(0, u32::from_le_bytes)
    }

    /// A busy machine makes nodes suspect, so they count as slow: a pack avoids them only if it stays fully
    /// redundant.
    fn first_view(&self) -> Result<ClusterView> {
        let Topology { nodes, slow, .. } = self.topology;
        let suspects = nodes.iter().filter(|node| node.state == NodeState::Suspect).map(|node| node.id);
        if suspects.clone().next().is_some() {
            self.ctx.health.set_reported_slow(slow.iter().copied().chain(suspects));
        }
        ClusterView::new(self.ctx, self.topology.clone(), self.ctx.repo.policy)
    }

    /// Otherwise each backup would send its first packs twice, the second time in a narrower scheme.
    async fn avoid_refusing_nodes(&self, nodes: Arc<ClusterView>) {
        if let Ok(Ok(found)) = tokio::time::timeout(REFUSALS_WAIT, self.ctx.catalogue.space_of_nodes()).await
        {
            nodes.note_space(&found.spaces);
            nodes.avoid(found.nodes.into_iter().map(NodeId).collect());
        }
    }

    /// The additional packs in flight that keep the link busy during round trips, or the processors
    /// while uploads are fast.
    fn extra_slots(&self, is_fast: bool) -> usize {
        let for_link = self.ctx.health.link().extra_batches(self.ctx.config.pack_bytes.into()) as usize;
        for_link.max(if is_fast { budget::Budget::of(&*self.ctx.host.compute).extra_packs() } else { 0 })
    }

    /// Waits for the refresh interval, then reloads the topology and the repository's policy.
    async fn refresh_topology(&self, current: Arc<ClusterView>) -> Arc<ClusterView> {
        loop {
            tokio::time::sleep(Duration::from_millis(TOPOLOGY_REFRESH_MS)).await;
            match self.reload(&current).await {
                Ok(fresh) => return Arc::new(fresh),
                Err(error) => tracing::debug!(%error, "topology refresh failed; using the previous one"),
            }
        }
    }

    async fn reload(&self, current: &ClusterView) -> Result<ClusterView> {
        let topology = self.ctx.catalogue.topology().await?;
        self.ctx.health.set_reported_slow(topology.slow.iter().copied());
        let repo = self.ctx.catalogue.get_repository(&self.ctx.repo.name).await;
        current.refreshed(self.ctx, topology, repo.map_or(current.policy, |repo| repo.policy))
    }

    async fn upload(
        &self,
        full: FullPack,
        nodes: Arc<ClusterView>,
        shared: &Shared<'_>,
        draw: u32,
    ) -> Result<Uploaded> {
        let FullPack { pack, slot } = full;
        let Shared { buffers, verifier, stragglers, .. } = shared;
        let (parity, permit) = buffers.take(!self.ctx.health.link().is_long()).await;
        let anywhere = |scheme| Layout::new(scheme, nodes.candidates.clone());
        let mut layout = nodes.full_layout(draw).unwrap_or_else(|| anywhere(nodes.scheme()));
        let mut coding = Coding { scheme: layout.scheme, ..*self.coding.lock().expect("lock poisoned") };
        let stripe = compute(&*self.ctx.host.compute, move || encode_in(coding, pack, parity)).await;
        let (mut stripe, parity) = stripe.map_err(|e| Error::corrupt("stripe", e))?;
        verifier.verify(self.ctx, &stripe.pack).await?;
        let _wait = Wait::for_stores();
        let sending = Instant::now();
        let mut progress = PackProgress::new(&*self.ctx.progress, stripe.pack.bytes.len() as u64);
        let mut failed_layouts = Vec::new();
        let mut given_up = Vec::new();
        let mut codes = Vec::new();
        let scattered = loop {
            let scheme = first_with_code(&mut codes, layout.scheme);
            if scheme != coding.scheme {
                coding.scheme = scheme;
                stripe.puts.clear();
                let id = stripe.pack.id;
                let bytes = stripe.pack.bytes.clone();
                let puts = compute(&*self.ctx.host.compute, move || shards_of(coding, id, bytes)).await;
                stripe.puts = puts.map_err(|e| Error::corrupt("stripe", e))?;
            }
            let outages = self.outages();
            let attempt = async {
                tokio::select! {
                    biased;
                    scattered = self.send(&nodes, &layout, &stripe.puts, shared) => Some(scattered),
                    () = self.give_up_node(&nodes, stragglers, stripe.puts[0].header.id.stripe, &mut given_up) => None,
                }
            };
            let Some(scattered) = progress.follow(&stripe.puts, attempt).await else {
                layout = nodes.full_layout(draw).unwrap_or_else(|| anywhere(nodes.scheme()));
                continue;
            };
            if scattered.failed.iter().any(|(_, error)| matches!(error, ShardError::Unreachable(..)))
                && self.was_offline(outages, coding.session).await?
            {
                self.ctx.health.reset_backoffs();
                continue;
            }
            nodes.note_result(&scattered);
            if scattered.level == Level::Full && nodes.meets_floor(&scattered, coding.scheme) {
                break scattered;
            }
            let was_selective = layout.candidates.len() < nodes.candidates.len();
            let tried = layout.scheme;
            failed_layouts.push(layout);
            layout = match nodes.full_layout(draw).filter(|other| !failed_layouts.contains(other)) {
                Some(other) => other,
                None if was_selective => anywhere(nodes.scheme()),
                None => match nodes.adapt(&scattered, tried) {
                    Some(scheme) => anywhere(scheme),
                    None if nodes.meets_floor(&scattered, coding.scheme) => break scattered,
                    None => return Err(self.below_floor(&nodes, &scattered, coding.scheme)),
                },
            };
        };
        *self.coding.lock().expect("lock poisoned") = coding;
        let uploaded = describe(&stripe, scattered);
        self.ctx.health.link().record_transfer(uploaded.sent, sending);
        let Stripe { pack, puts } = stripe;
        drop(puts);
        buffers.give(parity, permit);
        let is_data = pack.kind == PackKind::Data;
        pack.into_memory().filter(|_| is_data).into_iter().for_each(|memory| self.memory.give(memory));
        drop(slot);
        Ok(uploaded)
    }

    /// Resolves when the stripe should be laid out again, without a node that it waits for: a straggler that
    /// it can spare, or a node that is down while others work. That happens once for each node.
    async fn give_up_node(
        &self,
        nodes: &ClusterView,
        stragglers: &Stragglers<'_>,
        stripe: StripeId,
        given_up: &mut Vec<NodeId>,
    ) {
        let mut asked = Instant::now();
        tokio::time::sleep(PATIENCE).await;
        loop {
            let mut late = stragglers.late(stripe);
            late.retain(|late| !given_up.contains(&late.node));
            let idle = stragglers.idle();
            let is_straggler = |late: &&Late| {
                (late.is_behind && idle.iter().any(|other| self.are_comparable(nodes, late.node, *other)))
                    || (nodes.is_handicapped(late.node) && late.waited >= PATIENCE)
            };
            if let Some(late) = late.iter().filter(is_straggler).find(|late| nodes.pass_over(late.node)) {
                tracing::info!(node = nodes.topology.name_of(late.node), "going on without a slow node");
                return given_up.push(late.node);
            }
            let is_due = asked.elapsed() >= DOWN_POLL && late.iter().any(|late| late.waited >= DOWN_POLL);
            if is_due && idle.len() > usize::from(nodes.policy.floor_nodes) {
                let mut down = self.down_nodes().await;
                asked = Instant::now();
                down.retain(|node| late.iter().any(|late| late.node == *node));
                if !down.is_empty() {
                    nodes.give_up(&down);
                    return given_up.extend(down);
                }
            }
            tokio::time::sleep(Duration::from_millis(TRANSFER_POLL_MS)).await;
        }
    }

    /// Whether two nodes of a region should be equally fast. The two of one store on this machine take turns.
    fn are_comparable(&self, nodes: &ClusterView, one: NodeId, other: NodeId) -> bool {
        let record = |id| nodes.topology.nodes.iter().find(|node| node.id == id);
        let host = |node: &NodeRecord| node.addr.rsplit_once(':').map(|(host, _)| host.to_owned());
        let may_share_store = self.ctx.host.net.socket_dir().is_some() || Tracker::current().is_remote();
        record(one).zip(record(other)).is_some_and(|(one, other)| {
            one.region == other.region && !(may_share_store && host(one) == host(other))
        })
    }

    async fn down_nodes(&self) -> Vec<NodeId> {
        let topology = tokio::time::timeout(DOWN_POLL, self.ctx.catalogue.topology()).await;
        let nodes = topology.into_iter().flatten().flat_map(|topology| topology.nodes);
        nodes.filter(|node| !node.state.answers()).map(|node| node.id).collect()
    }

    fn outages(&self) -> Option<u64> {
        self.ctx.catalogue.outlast_outages().as_ref().map(OutageGuard::outlasted)
    }

    /// Waits for the network, and returns whether it was down since this count of outages. The nodes that
    /// have failed meanwhile are then not absent.
    async fn was_offline(&self, outages: Option<u64>, session: Option<SessionId>) -> Result<bool> {
        let Some(session) = outages.and(session) else { return Ok(false) };
        self.ctx.catalogue.renew_session(session).await?;
        Ok(self.outages() != outages)
    }

    /// Scatters the shards until the write floor is met, or a narrower scheme would keep the policy.
    /// Unreachable nodes are retried like any other cluster call, because data from a stream cannot be
    /// read again. A layout on only some of the nodes gets one attempt.
    async fn send(
        &self,
        nodes: &ClusterView,
        layout: &Layout,
        puts: &[ShardPut],
        shared: &Shared<'_>,
    ) -> Scattered {
        let scheme = layout.scheme;
        let per_node = nodes.policy.per_node(scheme);
        if layout.candidates.len() < nodes.candidates.len() {
            return scatter(&shared.stragglers, &self.ctx.health, per_node, &layout.candidates, puts).await;
        }
        let mut budget = None;
        loop {
            let tried =
                if nodes.needs_down.load(Ordering::Relaxed) { &nodes.with_down } else { &layout.candidates };
            let attempted = Instant::now();
            let mut willing = tried.clone();
            willing.retain(|node| !nodes.refusing().contains(&node.id));
            let mut scattered = scatter(&shared.stragglers, &self.ctx.health, per_node, &willing, puts).await;
            if scattered.level > Level::Shared && willing.len() < tried.len() {
                nodes.refusing().clear();
                continue;
            }
            if nodes.meets_floor(&scattered, scheme) || nodes.narrower(&scattered, scheme).is_some() {
                return scattered;
            }
            if tried.len() < nodes.with_down.len() {
                nodes.needs_down.store(true, Ordering::Relaxed);
                continue;
            }
            // A node that was known to be away is not waited for, unless it stalls as on a throttled bucket.
            let has_stalled = attempted.elapsed() >= Duration::from_millis(SHARD_STALL_MS);
            scattered
                .failed
                .retain(|(node, _)| has_stalled || nodes.candidates.iter().any(|up| up.id == *node));
            let retry_timeout = nodes.retry_timeout(&scattered, shared.began);
            let budget = budget.get_or_insert_with(|| Budget::new(retry_timeout));
            if retry_timeout.is_zero() || !budget.pause(&*self.ctx.host.entropy).await {
                return scattered;
            }
        }
    }

    fn below_floor(&self, nodes: &ClusterView, scattered: &Scattered, scheme: Scheme) -> Error {
        let held = scattered.shards.iter().filter(|shard| shard.node.is_some()).count();
        // If every node refused, the client lacks permission.
        if held == 0
            && scattered.failed.iter().all(|(_, error)| matches!(error, ShardError::Refused(..)))
            && let Some((_, ShardError::Refused(_, why))) = scattered.failed.first()
        {
            return Error::Refused(why.clone());
        }
        let topology = &nodes.topology;
        let idle = topology
            .nodes
            .iter()
            .filter(|node| !node.state.takes_shards() && node.state != NodeState::Retired);
        let mut missing: BTreeMap<_, String> =
            idle.map(|node| (node.id, node.state.as_str().into())).collect();
        missing.extend(scattered.failed.iter().map(|(node, error)| (*node, reason(error))));
        let mut missing =
            Vec::from_iter(missing.iter().map(|(node, why)| format!("{} ({why})", topology.place_of(*node))));
        missing.sort();
        missing.dedup();
        tracing::info!(held, %scheme, floor_nodes = nodes.policy.floor_nodes, "a pack is below the write floor");
        Error::BelowFloor(match missing.is_empty() {
            true => "the repository's policy needs more of them".into(),
            false => format!("cannot write to {}", missing.join(", ")),
        })
    }
}

/// The scheme with which a pack was first coded like this. A shard's name leaves out the limits of its
/// placement, and its header has them, so other limits would give one name two contents.
fn first_with_code(used: &mut Vec<Scheme>, wanted: Scheme) -> Scheme {
    let first = used.iter().copied().find(|used| (used.k(), used.m()) == (wanted.k(), wanted.m()));
    used.extend(first.is_none().then_some(wanted));
    first.unwrap_or(wanted)
}

/// A node's failure in a few words, to show next to its name.
fn reason(error: &ShardError) -> String {
    match error {
        ShardError::Unreachable(..) => "not reached".into(),
        ShardError::Full(..) => "full".into(),
        ShardError::Refused(_, why) => format!("refused: {why}"),
        ShardError::Missing(..) | ShardError::Corrupt(..) => error.to_string(),
    }
}

fn describe(stripe: &Stripe, scattered: Scattered) -> Uploaded {
    let held = scattered.shards.iter().filter(|shard| shard.node.is_some()).count();
    let degraded = held < stripe.puts.len() || scattered.level != Level::Full;
    let pack = stripe.to_commit(scattered.shards);
    Uploaded { sent: held as u64 * pack.shard_len, pack, degraded }
}
