//! The nodes that a backup can write to, and the scheme that suits them.

use super::Context;
use crate::api::Topology;
use crate::error::{Error, Result};
use farshore_core::erasure::Scheme;
use farshore_core::health::NodeHealth;
use farshore_core::id::NodeId;
use farshore_core::limits::RETRY_BUDGET_MS;
use farshore_core::peer::ShardError;
use farshore_core::placement::{Candidate, Level, candidates};
use farshore_core::policy::{Policy, can_place, compile};
use farshore_core::scatter::layout::{Handicap, Layout};
use farshore_core::scatter::{Scattered, floor_holds, narrower_scheme, scheme_without};
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_proto::wire::NodeSpace;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::Instant;

/// How long packs are coded without a node that has failed this client. Each new attempt may upload the
/// packs in flight twice.
const EXCLUDED_FOR: Duration = Duration::from_secs(1_800);
/// How long packs go around a node whose region has others.
const HANDICAPPED_FOR: Duration = Duration::from_secs(300);
/// A node with less space, in bytes and as a share of its size, is about to refuse a shard.
const FULL_BELOW: (u64, u64) = (8 << 20, 16);

/// The scheme for all nodes. If the policy needs the lost ones, it counts them too, and then those of the
/// regions that a recovery has gone without.
pub(super) fn full_scheme(policy: &Policy, nodes: &[NodeRecord]) -> Result<Scheme> {
    let found = compile(policy, nodes).or_else(|_| compile(policy, &assume_up(nodes, NodeState::Lost)));
    let found = found.or_else(|why| compile(policy, &with_former_regions(nodes)).map_err(|_| why));
    found.map_err(|why| Error::Policy(why.to_string()))
}

/// A view of the topology and the policy, shared by the uploads that start while it is current.
pub(super) struct ClusterView {
    /// A busy machine makes nodes suspect, so those count as up.
    pub topology: Topology,
    pub candidates: Vec<Candidate>,
    /// The candidates, and the nodes that are down but may be back.
    pub with_down: Vec<Candidate>,
    /// Set once the candidates alone have missed the write floor.
    pub needs_down: AtomicBool,
    pub policy: Policy,
    full_scheme: Scheme,
    health: Arc<NodeHealth>,
    /// The nodes that are up, but were full or unreachable for this client, and when.
    excluded: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
    /// Those of them whose stores refuse writes. They are sent nothing while the others will do.
    refusing: Arc<Mutex<BTreeSet<NodeId>>>,
    /// The nodes that get no shard as long as the packs stay fully redundant, and since when.
    handicaps: Arc<Mutex<BTreeMap<NodeId, (Handicap, Instant)>>>,
    /// The bytes that each node can hold in all. Its disk may be smaller than its capacity.
    sizes: Arc<Mutex<BTreeMap<NodeId, u64>>>,
}

impl ClusterView {
    pub fn new(ctx: &Context, mut topology: Topology, policy: Policy) -> Result<Self> {
        topology.nodes = assume_up(&topology.nodes, NodeState::Suspect);
        let view = ClusterView {
            candidates: candidates(&topology.nodes),
            with_down: candidates(&assume_up(&topology.nodes, NodeState::Down)),
            needs_down: AtomicBool::new(false),
            full_scheme: full_scheme(&policy, &topology.nodes)?,
            health: ctx.health.clone(),
            excluded: Arc::default(),
            refusing: Arc::default(),
            handicaps: Arc::default(),
            sizes: Arc::default(),
            topology,
            policy,
        };
        Ok(view.without_slow_nodes())
    }

    /// Passes over the nodes that the cluster has found slow, unless their whole region is.
    fn without_slow_nodes(self) -> Self {
        let (slow, fast): (Vec<_>, Vec<_>) =
            self.candidates.iter().partition(|node| self.topology.slow.contains(&node.id));
        for node in slow.iter().filter(|node| fast.iter().any(|other| other.region == node.region)) {
            self.pass_over(node.id);
        }
        self
    }

    /// The view that follows this one. A node that is down may recover long before the next, so it stays
    /// a candidate. Once the cluster knows of a failure, its record also tells when that is over.
    pub(crate) fn refreshed(&self, ctx: &Context, topology: Topology, policy: Policy) -> Result<Self> {
        let new = ClusterView::new(ctx, topology, policy)?;
        self.excluded()
            .retain(|id, at| at.elapsed() < EXCLUDED_FOR && new.candidates.iter().any(|up| up.id == *id));
        self.refusing().retain(|id| self.excluded().contains_key(id));
        let view = ClusterView {
            candidates: new.with_down.clone(),
            excluded: self.excluded.clone(),
            refusing: self.refusing.clone(),
            handicaps: self.handicaps.clone(),
            sizes: self.sizes.clone(),
            ..new
        };
        Ok(view.without_slow_nodes())
    }

    /// Leaves out nodes that refuse writes, unless the policy needs them. They may work again by now.
    pub(crate) fn avoid(&self, refusing: Vec<NodeId>) {
        if refusing.is_empty() {
            return;
        }
        let unusable = self.unusable(refusing.iter().copied());
        let scheme = scheme_without(&self.policy, &self.topology.nodes, &unusable, self.full_scheme);
        let others =
            Vec::from_iter(self.topology.nodes.iter().filter(|node| !unusable.contains(&node.id)).cloned());
        if can_place(scheme, &others) {
            self.excluded().extend(refusing.iter().map(|node| (*node, Instant::now())));
            self.refusing().extend(refusing);
        }
    }

    pub(crate) fn note_space(&self, spaces: &[NodeSpace]) {
        for NodeSpace { node, used, free, .. } in spaces {
            let size = used.saturating_add(*free);
            self.sizes.lock().expect("lock poisoned").insert(NodeId(*node), size.max(1));
            if *free < FULL_BELOW.0.min(size / FULL_BELOW.1) {
                self.handicaps().insert(NodeId(*node), (Handicap::Full, Instant::now()));
            }
        }
    }

    /// Leaves out nodes that the cluster has found down, as if they had failed this client.
    pub(crate) fn give_up(&self, down: &[NodeId]) {
        for node in down {
            self.health.record_failure(*node, &ShardError::Unreachable(*node, "it is down".into()));
            self.excluded().insert(*node, Instant::now());
        }
    }

    /// Leaves out a straggler if the pack stays fully redundant without it, and returns whether it does.
    pub(crate) fn pass_over(&self, node: NodeId) -> bool {
        let mut handicaps = self.handicap_kinds();
        // A full node stays full, which narrows the layout at no cost in space.
        let handicap = *handicaps.entry(node).or_insert(Handicap::Late);
        let is_dispensable = self.layout_with(&handicaps, 0).is_some();
        if is_dispensable && handicap == Handicap::Late {
            self.handicaps().insert(node, (handicap, Instant::now()));
        }
        is_dispensable
    }

    pub(crate) fn is_handicapped(&self, node: NodeId) -> bool {
        self.handicaps().contains_key(&node)
    }

    /// Notes which nodes could not take their share of a pack, and which could.
    pub(crate) fn note_result(&self, scattered: &Scattered) {
        let mut handicaps = self.handicaps();
        for holder in scattered.shards.iter().filter_map(|shard| shard.node) {
            handicaps.remove(&holder);
        }
        if scattered.level > Level::Full {
            for node in self.failed(scattered) {
                let handicap = if scattered.full.contains(&node) { Handicap::Full } else { Handicap::Late };
                handicaps.insert(node, (handicap, Instant::now()));
            }
        }
    }

    fn handicaps(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Handicap, Instant)>> {
        let mut handicaps = self.handicaps.lock().expect("lock poisoned");
        handicaps.retain(|_, (_, since)| since.elapsed() < HANDICAPPED_FOR);
        handicaps
    }

    fn handicap_kinds(&self) -> BTreeMap<NodeId, Handicap> {
        self.handicaps().iter().map(|(node, (handicap, _))| (*node, *handicap)).collect()
    }

    pub(crate) fn refusing(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.refusing.lock().expect("lock poisoned")
    }

    fn excluded(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        self.excluded.lock().expect("lock poisoned")
    }

    /// The nodes that take no shards, and those that have `failed`.
    fn unusable(&self, failed: impl IntoIterator<Item = NodeId>) -> BTreeSet<NodeId> {
        self.topology
            .nodes
            .iter()
            .filter(|node| !node.takes_shards())
            .map(|node| node.id)
            .chain(failed)
            .collect()
    }

    /// A layout in which the next pack is fully redundant, if there is one. See [`Layout::choose`].
    pub(crate) fn full_layout(&self, draw: u32) -> Option<Layout> {
        self.layout_with(&self.handicap_kinds(), draw)
    }

    fn layout_with(&self, handicaps: &BTreeMap<NodeId, Handicap>, draw: u32) -> Option<Layout> {
        let unusable = self.unusable(self.excluded().keys().copied());
        let sizes = self.sizes.lock().expect("lock poisoned");
        let sized = |node: &NodeRecord| NodeRecord {
            capacity: sizes.get(&node.id).copied().unwrap_or(node.capacity),
            ..node.clone()
        };
        let nodes =
            Vec::from_iter(self.topology.nodes.iter().filter(|node| !unusable.contains(&node.id)).map(sized));
        Layout::choose(&self.policy, self.scheme(), &nodes, handicaps, draw)
    }

    /// The scheme for all nodes that are present.
    pub(crate) fn scheme(&self) -> Scheme {
        let unusable = self.unusable(self.excluded().keys().copied());
        scheme_without(&self.policy, &self.topology.nodes, &unusable, self.full_scheme)
    }

    /// A scheme that keeps the policy, for a pack that does not.
    pub(crate) fn narrower(&self, scattered: &Scattered, tried: Scheme) -> Option<Scheme> {
        if scattered.level > Level::Shared {
            narrower_scheme(&self.policy, &self.topology.nodes, &self.unusable(self.failed(scattered)), tried)
        } else {
            None
        }
    }

    /// A scheme in which a pack fares better than it did. Later packs get it too.
    pub(crate) fn adapt(&self, scattered: &Scattered, tried: Scheme) -> Option<Scheme> {
        let better = if self.meets_floor(scattered, tried) || !scattered.full.is_empty() {
            self.narrower(scattered, tried)?
        } else {
            let unusable = self.unusable(self.failed(scattered));
            Some(scheme_without(&self.policy, &self.topology.nodes, &unusable, tried))
                .filter(|new| *new != tried)?
        };
        self.excluded().extend(self.failed(scattered).map(|node| (node, Instant::now())));
        let refused = scattered.failed.iter().filter(|(_, error)| matches!(error, ShardError::Refused(..)));
        self.avoid(refused.map(|(node, _)| *node).collect());
        Some(better)
    }

    /// The candidates that could not take their share of a badly placed pack.
    fn failed(&self, scattered: &Scattered) -> impl Iterator<Item = NodeId> {
        let holds = |id: &NodeId| scattered.shards.iter().any(|shard| shard.node == Some(*id));
        let has_failed = move |id: &NodeId| {
            scattered.full.contains(id)
                || (!holds(id)
                    && (!self.health.writable(*id) || scattered.failed.iter().any(|(node, _)| node == id)))
        };
        self.candidates.iter().map(|node| node.id).filter(has_failed)
    }

    pub(crate) fn meets_floor(&self, scattered: &Scattered, scheme: Scheme) -> bool {
        floor_holds(&scattered.shards, scheme, self.policy.floor_nodes)
    }

    /// How long to keep retrying unreachable nodes. A single node may be restarting, and if all are
    /// unreachable our own network is probably down: both cases get the full retry budget.
    /// Otherwise the backup waits no longer than it has run, because a young backup loses little by
    /// failing.
    pub(crate) fn retry_timeout(&self, scattered: &Scattered, began: Instant) -> Duration {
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

fn with_former_regions(nodes: &[NodeRecord]) -> Vec<NodeRecord> {
    let is_member = |node: &NodeRecord| node.state != NodeState::Retired;
    let is_replaced =
        |old: &NodeRecord| nodes.iter().any(|node| is_member(node) && node.region == old.region);
    let counted = Vec::from_iter(nodes.iter().filter(|node| is_member(node) || !is_replaced(node)).cloned());
    assume_up(&counted, NodeState::Retired)
}

fn assume_up(nodes: &[NodeRecord], state: NodeState) -> Vec<NodeRecord> {
    let mut nodes = nodes.to_vec();
    nodes.iter_mut().filter(|node| node.state == state).for_each(|node| node.state = NodeState::Up);
    nodes
}

#[tokio::test]
async fn a_full_node_that_is_also_slow_costs_no_space() {
    let node = |id: u64| NodeRecord {
        id: NodeId(id),
        name: "n".parse().unwrap(),
        region: format!("p{}/x", id / 3).parse().unwrap(),
        zone: None,
        addr: String::new(),
        capacity: 1 << 30,
        state: NodeState::Up,
    };
    let nodes = Vec::from_iter((0..9).map(node));
    let view = ClusterView {
        candidates: candidates(&nodes),
        with_down: Vec::new(),
        needs_down: AtomicBool::new(false),
        policy: Policy::ONE_PROVIDER,
        full_scheme: farshore_core::policy::compile(&Policy::ONE_PROVIDER, &nodes).unwrap(),
        health: Arc::new(NodeHealth::new()),
        excluded: Arc::default(),
        refusing: Arc::default(),
        handicaps: Arc::default(),
        sizes: Arc::default(),
        topology: Topology {
            cluster: farshore_core::id::ClusterId([0; 16]),
            nodes,
            leader: None,
            applied: 0,
            slow: Vec::new(),
        },
    };
    view.handicaps().insert(NodeId(0), (Handicap::Full, Instant::now()));
    assert!(view.pass_over(NodeId(0)));
    assert_eq!(view.full_layout(0).unwrap().scheme.to_string(), "4+2");
}
