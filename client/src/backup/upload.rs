//! Shards out to the nodes, a bounded number of packs at a time. A node that is down costs spare shards; too many, and the
//! run ends with an error that names them.

use super::Context;
use super::pack::FullPack;
use crate::api::Topology;
use crate::error::{Error, Result};
use crate::format::Spare;
use farshore_core::catalogue::PackCommit;
use farshore_core::erasure::Scheme;
use farshore_core::host::compute;
use farshore_core::id::NodeId;
use farshore_core::limits::{NODE_SLOW_TOLD_MS, RETRY_BUDGET_MS};
use farshore_core::peer::{ShardError, ShardPut};
use farshore_core::placement::{Candidate, Level, candidates};
use farshore_core::policy::{self, Policy};
use farshore_core::retry::Budget;
use farshore_core::scatter::{Scattered, floor_holds, narrower, scatter};
use farshore_core::stripe::{Coding, Stripe, encode, shards_of};
use farshore_core::topology::{NodeRecord, NodeState};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::time::Instant;

/// The nodes are asked for again after this long: a run may take days, in which some come back and others are to be emptied.
const NODES_AGE_MS: u64 = 60_000;
const _: () = assert!(2 * NODES_AGE_MS < NODE_SLOW_TOLD_MS, "a slow node is spared until it is told again");

/// A pack whose shards are durable, not yet known to the catalogue.
#[derive(Debug)]
pub struct Uploaded {
    /// What to commit.
    pub pack: PackCommit,
    /// Bytes of shards sent.
    pub sent: u64,
    /// Some shard could not be placed as the policy wants; repair owes it.
    pub degraded: bool,
}

/// The stage.
pub struct Upload<'a> {
    /// Nodes, processors, policy.
    pub ctx: &'a Context,
    /// Who exists at the start.
    pub topology: &'a Topology,
    /// How to code; once nodes are full, for the others, and after a change of policy, for that.
    pub coding: &'a Mutex<Coding>,
    /// Where the memory of packs goes that have been sent.
    pub memory: Arc<Spare<Vec<u8>>>,
    /// Where uploaded packs go.
    pub out: Sender<Uploaded>,
}

/// Who exists, who of them takes shards, and what must be survived; shared by the packs that are sent with it.
struct Nodes {
    topology: Topology,
    candidates: Vec<Candidate>,
    policy: Policy,
}

impl Nodes {
    fn of(topology: Topology, policy: Policy) -> Arc<Self> {
        Arc::new(Nodes { candidates: candidates(&topology.nodes), topology, policy })
    }

    fn is_enough(&self, scattered: &Scattered, scheme: Scheme) -> bool {
        floor_holds(&scattered.shards, scheme, self.policy.floor_nodes)
    }

    /// For how long to wait for those that have failed to answer. One may only be starting again; if it is each of them, our own
    /// line is away. For several others a run waits no longer than it has worked: who has only begun loses little.
    fn patience(&self, scattered: &Scattered, began: Instant) -> Duration {
        let failed = scattered.failed.iter();
        let silent = failed.filter(|(_, error)| matches!(error, ShardError::Unreachable(..)));
        let silent: BTreeSet<NodeId> = silent.map(|(node, _)| *node).collect();
        let most = Duration::from_millis(RETRY_BUDGET_MS);
        match silent.len() {
            0 => Duration::ZERO,
            count if count == 1 || count == self.candidates.len() => most,
            _ => most.min(began.elapsed()),
        }
    }
}

impl Upload<'_> {
    /// Runs until the last pack is full. How many are on their way at once is bounded by their slots.
    pub async fn run(self, mut packs: Receiver<FullPack>) -> Result<()> {
        let began = Instant::now();
        let mut nodes = Nodes::of(self.topology.clone(), self.ctx.repo.policy);
        let mut later = pin!(self.nodes_later(nodes.policy));
        let mut flying = FuturesUnordered::new();
        let mut open = true;
        while open || !flying.is_empty() {
            tokio::select! {
                biased;
                done = flying.next(), if !flying.is_empty() => {
                    if let Some(done) = done {
                        // Whoever stopped listening has an error to report, which ends this stage too.
                        let _ = self.out.send(done?).await;
                    }
                }
                fresh = &mut later => {
                    nodes = fresh;
                    later.set(self.nodes_later(nodes.policy));
                }
                pack = packs.recv(), if open => match pack {
                    Some(pack) => flying.push(self.upload(pack, nodes.clone(), began)),
                    None => open = false,
                },
            }
        }
        Ok(())
    }

    /// Who exists in a while, and what must be survived by then.
    async fn nodes_later(&self, before: Policy) -> Arc<Nodes> {
        loop {
            tokio::time::sleep(Duration::from_millis(NODES_AGE_MS)).await;
            match self.ctx.catalogue.topology().await {
                Ok(mut topology) => {
                    self.ctx.health.told_slow(topology.slow.iter().copied());
                    // Who is silent now may answer in a moment, and this holds for a while. Whoever does not is passed over.
                    for node in &mut topology.nodes {
                        if matches!(node.state, NodeState::Suspect | NodeState::Down) {
                            node.state = NodeState::Up;
                        }
                    }
                    let policy = self.policy_now(before, &topology.nodes).await;
                    return Nodes::of(topology, policy);
                }
                Err(error) => tracing::debug!(%error, "shards go on to the nodes known before"),
            }
        }
    }

    /// After a change of policy what follows is coded for the new one at once, and need not be coded anew when the run has ended.
    async fn policy_now(&self, before: Policy, nodes: &[NodeRecord]) -> Policy {
        let repo = self.ctx.catalogue.get_repository(&self.ctx.repo.name).await;
        let policy = repo.map_or(before, |repo| repo.policy);
        match policy::compile_at(self.ctx.catalogue.feature_level(), &policy, nodes) {
            Ok(scheme) if policy != before => {
                self.coding.lock().expect("no holder of this lock panics").scheme = scheme;
                policy
            }
            _ => before,
        }
    }

    async fn upload(&self, full: FullPack, nodes: Arc<Nodes>, began: Instant) -> Result<Uploaded> {
        let FullPack { pack, slot } = full;
        let mut coding = *self.coding.lock().expect("no holder of this lock panics");
        let stripe = compute(&*self.ctx.host.compute, move || encode(coding, pack)).await;
        let mut stripe = stripe.map_err(|e| Error::corrupt("stripe", e))?;
        let scattered = loop {
            let scattered = self.send(&nodes, coding.scheme, &stripe.puts, began).await;
            match self.narrower(&nodes, &scattered, coding.scheme) {
                Some(scheme) => coding.scheme = scheme,
                None if nodes.is_enough(&scattered, coding.scheme) => break scattered,
                None => return Err(self.below_floor(&nodes, &scattered, coding.scheme)),
            }
            stripe.puts.clear();
            let (id, bytes) = (stripe.pack.id, stripe.pack.bytes.clone());
            let puts = compute(&*self.ctx.host.compute, move || shards_of(coding, id, bytes)).await;
            stripe.puts = puts.map_err(|e| Error::corrupt("stripe", e))?;
        };
        let uploaded = describe(&stripe, scattered);
        let Stripe { pack, puts } = stripe;
        drop(puts);
        pack.into_memory().into_iter().for_each(|memory| self.memory.give(memory));
        drop(slot);
        Ok(uploaded)
    }

    /// Another code for a pack that has found too little room, if there is one.
    fn narrower(&self, nodes: &Nodes, scattered: &Scattered, tried: Scheme) -> Option<Scheme> {
        let found = narrower(&nodes.policy, &nodes.topology.nodes, &scattered.full, tried)?;
        // Those that follow shall not be sent twice. They may be coded for another policy by now.
        let mut coding = self.coding.lock().expect("no holder of this lock panics");
        if coding.scheme == tried {
            coding.scheme = found;
        }
        Some(found)
    }

    /// Puts shards on as many nodes as it takes. Who is silent is waited for, as in all talk with the cluster: what was read from a
    /// stream cannot be read again.
    async fn send(&self, nodes: &Nodes, scheme: Scheme, puts: &[ShardPut], began: Instant) -> Scattered {
        let per_node = nodes.policy.per_node(scheme);
        let mut budget = None;
        loop {
            let scattered =
                scatter(&*self.ctx.shards, &self.ctx.health, per_node, &nodes.candidates, puts).await;
            if nodes.is_enough(&scattered, scheme) {
                return scattered;
            }
            let patience = nodes.patience(&scattered, began);
            let budget = budget.get_or_insert_with(|| Budget::new(patience));
            if patience.is_zero() || !budget.pause(&*self.ctx.host.entropy).await {
                return scattered;
            }
        }
    }

    fn below_floor(&self, nodes: &Nodes, scattered: &Scattered, scheme: Scheme) -> Error {
        let held = scattered.shards.iter().filter(|shard| shard.node.is_some()).count();
        // Who lacks a right hears so from every node.
        if held == 0
            && scattered.failed.iter().all(|(_, error)| matches!(error, ShardError::Refused(..)))
            && let Some((_, ShardError::Refused(_, why))) = scattered.failed.first()
        {
            return Error::Refused(why.clone());
        }
        let topology = &nodes.topology;
        let idle = topology.nodes.iter().filter(|node| !node.state.takes_shards());
        let mut missing: BTreeMap<String, String> =
            idle.map(|node| (node.name.to_string(), node.state.word().into())).collect();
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

/// What is wrong with a node, beside its name.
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
