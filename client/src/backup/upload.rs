//! Erasure-codes packs and uploads their shards, a bounded number of packs at a time. An
//! unavailable node reduces a pack's redundancy. Below the write floor, the backup fails with an
//! error that names the unavailable nodes.

use super::Context;
use super::pack::FullPack;
use super::parity::ParityBuffers;
use super::verify::Verifier;
use crate::api::Topology;
use crate::error::{Error, Result};
use crate::format::Pool;
use farshore_core::catalogue::PackCommit;
use farshore_core::erasure::Scheme;
use farshore_core::host::compute;
use farshore_core::id::NodeId;
use farshore_core::limits::{NODE_SLOW_REPORTED_MS, RETRY_BUDGET_MS, SHARD_STALL_MS};
use farshore_core::peer::{ShardError, ShardPut};
use farshore_core::placement::{Candidate, Level, candidates};
use farshore_core::policy::{self, Policy};
use farshore_core::retry::Budget;
use farshore_core::scatter::{Scattered, floor_holds, narrower_scheme, scatter};
use farshore_core::stripe::{Coding, Stripe, encode_in, shards_of};
use farshore_core::topology::{NodeRecord, NodeState};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::Instant;

/// Interval between topology refreshes. A backup can last days, during which nodes recover or start
/// draining.
const TOPOLOGY_REFRESH_MS: u64 = 60_000;
const _: () =
    assert!(2 * TOPOLOGY_REFRESH_MS < NODE_SLOW_REPORTED_MS, "slow-node hints must outlast a refresh");

/// A pack whose shards are durable but not yet committed to the catalogue.
#[derive(Debug)]
pub struct Uploaded {
    /// The record to commit.
    pub pack: PackCommit,
    /// Bytes of shards sent.
    pub sent: u64,
    /// Some shard could not be placed as the policy requires, so the pack needs repair.
    pub degraded: bool,
}

/// The upload stage.
pub struct Upload<'a> {
    /// The backup's dependencies.
    pub ctx: &'a Context,
    /// The topology at the start of the backup.
    pub topology: &'a Topology,
    /// The current erasure coding. It is updated when nodes fill up or the policy changes.
    pub coding: &'a Mutex<Coding>,
    /// Pool that takes back the buffers of uploaded packs.
    pub memory: Arc<Pool<Vec<u8>>>,
    /// Receives the uploaded packs.
    pub out: Sender<Uploaded>,
}

/// A view of the topology and the policy, shared by the uploads that start while it is current.
struct ClusterView {
    topology: Topology,
    candidates: Vec<Candidate>,
    /// The candidates, and the nodes that are down but may be back.
    with_down: Vec<Candidate>,
    /// Set once the candidates alone have missed the write floor.
    needs_down: AtomicBool,
    policy: Policy,
}

impl ClusterView {
    fn of(topology: Topology, policy: Policy) -> Arc<Self> {
        let mut hoped = topology.nodes.clone();
        assume_back(&mut hoped);
        let (with_down, needs_down) = (candidates(&hoped), AtomicBool::new(false));
        Arc::new(ClusterView {
            candidates: candidates(&topology.nodes),
            with_down,
            needs_down,
            topology,
            policy,
        })
    }

    fn meets_floor(&self, scattered: &Scattered, scheme: Scheme) -> bool {
        floor_holds(&scattered.shards, scheme, self.policy.floor_nodes)
    }

    /// How long to keep retrying unreachable nodes. A single node may be restarting, and if all are
    /// unreachable our own network is probably down: both cases get the full retry budget.
    /// Otherwise the backup waits no longer than it has run, because a young backup loses little by
    /// failing.
    fn retry_timeout(&self, scattered: &Scattered, began: Instant) -> Duration {
        let failed = scattered.failed.iter();
        let unreachable = failed.filter(|(_, error)| matches!(error, ShardError::Unreachable(..)));
        let unreachable: BTreeSet<NodeId> = unreachable.map(|(node, _)| *node).collect();
        let most = Duration::from_millis(RETRY_BUDGET_MS);
        match unreachable.len() {
            0 => Duration::ZERO,
            count if count == 1 || count == self.candidates.len() => most,
            _ => most.min(began.elapsed()),
        }
    }
}

impl Upload<'_> {
    /// Runs until the last pack is uploaded. The packs' slots bound the concurrency.
    pub async fn run(self, mut packs: Receiver<FullPack>) -> Result<()> {
        let began = Instant::now();
        self.ctx.health.reset_backoffs();
        let mut nodes = self.first_view();
        let mut refresh = pin!(self.refresh_topology(nodes.policy));
        let buffers = ParityBuffers::new(self.ctx.host.compute.width());
        let verifier = Verifier::default();
        let mut in_flight = FuturesUnordered::new();
        let (mut open, mut extra_slots) = (true, 0);
        while open || !in_flight.is_empty() {
            tokio::select! {
                biased;
                done = in_flight.next(), if !in_flight.is_empty() => {
                    if let Some(done) = done {
                        // A closed channel means that a later stage failed. Its error ends this
                        // stage too.
                        let _ = self.out.send(done?).await;
                    }
                }
                fresh = &mut refresh => {
                    nodes = fresh;
                    refresh.set(self.refresh_topology(nodes.policy));
                }
                pack = packs.recv(), if open => match pack {
                    Some(pack) => {
                        let more = self.extra_slots().saturating_sub(extra_slots);
                        pack.slot.semaphore().add_permits(more);
                        extra_slots += more;
                        in_flight.push(self.upload(pack, nodes.clone(), &buffers, &verifier, began));
                    }
                    None => open = false,
                },
            }
        }
        Ok(())
    }

    /// A busy machine makes nodes suspect, so they count as slow: a pack avoids them only if it stays fully
    /// redundant.
    fn first_view(&self) -> Arc<ClusterView> {
        let mut topology = self.topology.clone();
        let mut slow = Vec::new();
        for node in topology.nodes.iter_mut().filter(|node| node.state == NodeState::Suspect) {
            node.state = NodeState::Up;
            slow.push(node.id);
        }
        if !slow.is_empty() {
            self.ctx.health.set_reported_slow(topology.slow.iter().copied().chain(slow));
        }
        ClusterView::of(topology, self.ctx.repo.policy)
    }

    /// The additional packs in flight that keep the link busy during round trips.
    fn extra_slots(&self) -> usize {
        self.ctx.health.link().extra_batches(self.ctx.config.pack_bytes.into()) as usize
    }

    /// Waits for the refresh interval, then reloads the topology and the repository's policy.
    async fn refresh_topology(&self, current: Policy) -> Arc<ClusterView> {
        loop {
            tokio::time::sleep(Duration::from_millis(TOPOLOGY_REFRESH_MS)).await;
            match self.ctx.catalogue.topology().await {
                Ok(mut topology) => {
                    self.ctx.health.set_reported_slow(topology.slow.iter().copied());
                    // A suspect or down node may recover long before the next refresh, so keep it
                    // as a candidate. The upload skips it if it does not respond.
                    assume_back(&mut topology.nodes);
                    let policy = self.refresh_policy(current, &topology.nodes).await;
                    return ClusterView::of(topology, policy);
                }
                Err(error) => tracing::debug!(%error, "topology refresh failed; using the previous one"),
            }
        }
    }

    /// Reloads the policy. If it changed, later packs use the new scheme at once and need no
    /// re-encoding after the backup.
    async fn refresh_policy(&self, current: Policy, nodes: &[NodeRecord]) -> Policy {
        let repo = self.ctx.catalogue.get_repository(&self.ctx.repo.name).await;
        let policy = repo.map_or(current, |repo| repo.policy);
        match policy::compile_at(self.ctx.catalogue.feature_level(), &policy, nodes) {
            Ok(scheme) if policy != current => {
                self.coding.lock().expect("lock poisoned").scheme = scheme;
                policy
            }
            _ => current,
        }
    }

    async fn upload(
        &self,
        full: FullPack,
        nodes: Arc<ClusterView>,
        buffers: &ParityBuffers,
        verifier: &Verifier,
        began: Instant,
    ) -> Result<Uploaded> {
        let FullPack { pack, slot } = full;
        let (parity, permit) = buffers.take(!self.ctx.health.link().is_long()).await;
        let mut coding = *self.coding.lock().expect("lock poisoned");
        let stripe = compute(&*self.ctx.host.compute, move || encode_in(coding, pack, parity)).await;
        let (mut stripe, parity) = stripe.map_err(|e| Error::corrupt("stripe", e))?;
        verifier.verify(self.ctx, &stripe.pack).await?;
        let sending = Instant::now();
        let scattered = loop {
            let scattered = self.send(&nodes, coding.scheme, &stripe.puts, began).await;
            match self.narrower(&nodes, &scattered, coding.scheme) {
                Some(scheme) => coding.scheme = scheme,
                None if nodes.meets_floor(&scattered, coding.scheme) => break scattered,
                None => return Err(self.below_floor(&nodes, &scattered, coding.scheme)),
            }
            stripe.puts.clear();
            let (id, bytes) = (stripe.pack.id, stripe.pack.bytes.clone());
            let puts = compute(&*self.ctx.host.compute, move || shards_of(coding, id, bytes)).await;
            stripe.puts = puts.map_err(|e| Error::corrupt("stripe", e))?;
        };
        let uploaded = describe(&stripe, scattered);
        self.ctx.health.link().record_transfer(uploaded.sent, sending);
        let Stripe { pack, puts } = stripe;
        drop(puts);
        buffers.give(parity, permit);
        pack.into_memory().into_iter().for_each(|memory| self.memory.give(memory));
        drop(slot);
        Ok(uploaded)
    }

    /// Finds a narrower scheme for a pack that full nodes rejected, if there is one.
    fn narrower(&self, nodes: &ClusterView, scattered: &Scattered, tried: Scheme) -> Option<Scheme> {
        let found = narrower_scheme(&nodes.policy, &nodes.topology.nodes, &scattered.full, tried)?;
        // Switch later packs too, so that they are not uploaded twice, unless the scheme has
        // changed meanwhile.
        let mut coding = self.coding.lock().expect("lock poisoned");
        if coding.scheme == tried {
            coding.scheme = found;
        }
        Some(found)
    }

    /// Scatters the shards until the write floor is met. Unreachable nodes are retried like any
    /// other cluster call, because data from a stream cannot be read again.
    async fn send(
        &self,
        nodes: &ClusterView,
        scheme: Scheme,
        puts: &[ShardPut],
        began: Instant,
    ) -> Scattered {
        let per_node = nodes.policy.per_node(scheme);
        let mut budget = None;
        loop {
            let tried =
                if nodes.needs_down.load(Ordering::Relaxed) { &nodes.with_down } else { &nodes.candidates };
            let attempted = Instant::now();
            let mut scattered = scatter(&*self.ctx.shards, &self.ctx.health, per_node, tried, puts).await;
            if nodes.meets_floor(&scattered, scheme) {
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
            let retry_timeout = nodes.retry_timeout(&scattered, began);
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
        let idle = topology.nodes.iter().filter(|node| !node.state.takes_shards());
        let mut missing: BTreeMap<String, String> =
            idle.map(|node| (node.name.to_string(), node.state.as_str().into())).collect();
        missing.extend(scattered.failed.iter().map(|(node, error)| (topology.name_of(*node), reason(error))));
        let missing: Vec<String> = missing.iter().map(|(name, why)| format!("{name} ({why})")).collect();
        Error::BelowFloor(format!(
            "{held} of {} shards of a pack found a node ({scheme} code, {} further node(s) must be expendable); not available: {}",
            scheme.n(),
            nodes.policy.floor_nodes,
            if missing.is_empty() { "none".into() } else { missing.join(", ") },
        ))
    }
}

/// Treats suspect and down nodes as up.
fn assume_back(nodes: &mut [NodeRecord]) {
    for node in nodes.iter_mut().filter(|node| matches!(node.state, NodeState::Suspect | NodeState::Down)) {
        node.state = NodeState::Up;
    }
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
