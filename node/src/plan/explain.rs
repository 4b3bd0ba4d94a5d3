//! Explains a stripe (the state of each shard and the planned repairs) or a node (the data that
//! depends on it). Pure. It calls the repair planner, so the explanation matches what repair does.

use super::repair::per_node;
use super::what_if::Count;
use super::{PlanView, Priority, Rebuild, Task, plan_repair};
use farshore_core::catalogue::{PackRecord, ShardRecord};
use farshore_core::id::{NodeId, ShardId};
use farshore_core::limits::STRIPE_SHARDS_MAX;
use farshore_core::placement::{Choice, Level, level_of};
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeMap;

/// The state of one shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ShardState {
    /// On a reachable node.
    Good,
    /// On an unreachable node that is expected back.
    Silent,
    /// On a lost or retired node. It counts again if a lost node returns.
    Lost,
    /// No holder. A corrupt copy awaits deletion.
    Bad,
    /// No holder.
    Missing,
}

impl ShardState {
    /// Lower-case word used on the wire and in JSON.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            ShardState::Good => "good",
            ShardState::Silent => "silent",
            ShardState::Lost => "lost",
            ShardState::Bad => "bad",
            ShardState::Missing => "missing",
        }
    }
}

/// The explanation of one shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ShardExplanation {
    /// The shard's state.
    pub state: ShardState,
    /// The recorded holder. For a bad shard, the node with the corrupt copy.
    pub holder: Option<NodeId>,
    /// Where placement would put it now.
    pub choice: Choice,
}

/// The explanation of one stripe.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct StripeExplanation {
    /// Whether the stripe is fully redundant, counting shards on unreachable nodes.
    pub at_target: bool,
    /// Reachable shards beyond k, now and after the worst loss of one region.
    pub priority: Priority,
    /// The current placement level.
    pub level: Level,
    /// The best placement level that the current nodes allow.
    pub wanted: Level,
    /// The shards, by index.
    pub shards: Vec<ShardExplanation>,
    /// The planned repairs. Some may be alternatives to each other.
    pub tasks: Vec<Rebuild>,
}

/// Explains the first pack of a view.
pub(crate) fn explain_stripe(view: &PlanView) -> Option<StripeExplanation> {
    let pack = view.packs.first()?;
    let stripe = &pack.stripe;
    let region = |id: NodeId| view.nodes.get(&id).map(|node| &node.region);
    let counting = |id: NodeId| view.nodes.get(&id).filter(|node| node.state.counts()).map(|n| &n.region);
    let good = view.good_holders(pack);
    let (wanted, choices) = view.place(pack, &good);
    let shards =
        stripe.shards.iter().zip(choices).map(|(shard, choice)| explain_shard(view, pack, shard, choice));
    let plan = plan_repair(&PlanView { packs: vec![pack.clone()], ..view.clone() }, STRIPE_SHARDS_MAX);
    let level = match level_of(stripe.scheme, good.iter().map(|(_, node)| *node), region) {
        // A policy that names only nodes has no separate `Shared` level.
        Level::Shared if per_node(&view.policies, pack) == 1 => Level::Doubled,
        level => level,
    };
    Some(StripeExplanation {
        at_target: stripe.at_target(counting),
        priority: Priority::of(stripe.scheme.k(), answering(view, pack).filter_map(region)),
        level,
        wanted,
        shards: shards.collect(),
        tasks: plan.tasks.into_iter().map(|Task::Rebuild(task)| task).collect(),
    })
}

fn explain_shard(
    view: &PlanView,
    pack: &PackRecord,
    shard: &ShardRecord,
    choice: Choice,
) -> ShardExplanation {
    let id = ShardId { stripe: pack.stripe.id, index: choice.index };
    let node = shard.node.and_then(|node| view.nodes.get(&node));
    let state = match node.map(|node| node.state) {
        Some(NodeState::Up | NodeState::Suspect | NodeState::Draining) => ShardState::Good,
        Some(NodeState::Down) => ShardState::Silent,
        Some(NodeState::Lost | NodeState::Retired) => ShardState::Lost,
        None => match view.condemned.iter().find(|copy| copy.shard == id) {
            Some(copy) => {
                return ShardExplanation { state: ShardState::Bad, holder: Some(copy.node), choice };
            }
            None => ShardState::Missing,
        },
    };
    ShardExplanation { state, holder: shard.node, choice }
}

fn answering<'a>(view: &'a PlanView, pack: &'a PackRecord) -> impl Iterator<Item = NodeId> + 'a {
    let answers = |id: &NodeId| view.nodes.get(id).is_some_and(|node| node.state.answers());
    pack.stripe.shards.iter().filter_map(|shard| shard.node).filter(answers)
}

/// Shards and their bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Shards {
    /// Number of shards.
    pub count: u64,
    /// Their total size in bytes.
    pub bytes: u64,
}

impl Shards {
    fn add(&mut self, count: u64, bytes: u64) {
        self.count += count;
        self.bytes += count * bytes;
    }
}

/// The data that depends on one node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct NodeExplanation {
    /// Shards that the catalogue records there.
    pub held: Shards,
    /// Packs with a shard on the node, keyed by their reachable shards beyond k.
    pub spare: BTreeMap<i64, Count>,
    /// The node's shards that repair would rebuild elsewhere now.
    pub now: Shards,
    /// The node's shards that repair would rebuild if the node were lost.
    pub if_lost: Shards,
}

/// A scan of one node's packs in progress.
pub(crate) struct NodeScan {
    node: NodeId,
    explanation: NodeExplanation,
}

impl NodeScan {
    /// Starts a scan of `node`.
    pub(crate) fn begin(node: NodeId) -> Self {
        NodeScan { node, explanation: NodeExplanation::default() }
    }

    /// Adds a page of the node's packs.
    pub(crate) fn feed(&mut self, view: &PlanView) {
        for pack in &view.packs {
            let here = pack.stripe.shards.iter().filter(|shard| shard.node == Some(self.node)).count();
            self.explanation.held.add(here as u64, pack.stripe.shard_len);
            let spare = answering(view, pack).count() as i64 - pack.stripe.scheme.k() as i64;
            let count = self.explanation.spare.entry(spare).or_default();
            (count.packs, count.bytes) = (count.packs + 1, count.bytes + pack.len);
        }
        self.count_planned(view, |explanation| &mut explanation.now);
        let lost = |node: &NodeRecord| {
            if node.id == self.node && node.state != NodeState::Retired {
                NodeRecord { state: NodeState::Lost, ..node.clone() }
            } else {
                node.clone()
            }
        };
        let nodes = view.nodes.iter().map(|(id, node)| (*id, lost(node))).collect();
        self.count_planned(&PlanView { nodes, ..view.clone() }, |explanation| &mut explanation.if_lost);
    }

    /// Finishes the scan and returns the result.
    pub(crate) fn end(self) -> NodeExplanation {
        self.explanation
    }

    /// Counts the node's shards that the planner would rebuild elsewhere.
    fn count_planned(&mut self, view: &PlanView, into: impl Fn(&mut NodeExplanation) -> &mut Shards) {
        let packs: BTreeMap<_, _> = view.packs.iter().map(|pack| (pack.no, pack)).collect();
        for Task::Rebuild(task) in plan_repair(view, usize::MAX).tasks {
            let shard = packs.get(&task.pack).and_then(|p| p.stripe.shards.get(usize::from(task.index)));
            if shard.is_some_and(|shard| shard.node == Some(self.node)) {
                into(&mut self.explanation).add(1, task.bytes);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::{Condemned, PackKind, StripeRecord};
    use farshore_core::erasure::Scheme;
    use farshore_core::id::{Ordinal, PackId, PackNo, RepoId, ShardHash, StripeId};
    use farshore_core::placement::ChoiceReason;

    /// Two nodes in each of three regions, and a pack with a shard on each.
    fn view(states: [NodeState; 6], holders: [Option<u64>; 6]) -> PlanView {
        let node = |(id, state): (u64, NodeState)| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: format!("p/r{}", id % 3).parse().unwrap(),
            zone: None,
            addr: "h:1".into(),
            capacity: 1 << 40,
            state,
        };
        let shard = |id: Option<u64>| ShardRecord { node: id.map(NodeId), hash: ShardHash([1; 32]) };
        let stripe = StripeRecord {
            id: StripeId([9; 16]),
            scheme: Scheme::new(4, 2, 2).unwrap(),
            shard_len: 1_000,
            generation: 3,
            shards: holders.map(shard).to_vec(),
        };
        let pack = PackRecord {
            no: PackNo(1),
            id: PackId([1; 32]),
            repo: RepoId([1; 16]),
            kind: PackKind::Data,
            len: 4_000,
            chunks: 1,
            first_ordinal: Ordinal(0),
            stripe,
        };
        let nodes = (1..).zip(states).map(|n| (NodeId(n.0), node(n))).collect();
        PlanView { nodes, packs: vec![pack], ..PlanView::default() }
    }

    const UP: [NodeState; 6] = [NodeState::Up; 6];
    const ALL: [Option<u64>; 6] = [Some(1), Some(2), Some(3), Some(4), Some(5), Some(6)];

    fn states(explanation: &StripeExplanation) -> Vec<&'static str> {
        explanation.shards.iter().map(|shard| shard.state.as_str()).collect()
    }

    #[test]
    fn a_whole_stripe_needs_nothing() {
        let explanation = explain_stripe(&view(UP, ALL)).unwrap();
        assert_eq!(states(&explanation), ["good"; 6]);
        assert!(explanation.at_target && explanation.tasks.is_empty());
        assert_eq!((explanation.priority.spare, explanation.priority.spare_after_region), (2, 0));
        assert!(explanation.shards.iter().all(|shard| shard.choice.why == ChoiceReason::Held));
    }

    #[test]
    fn each_shard_reports_its_state() {
        let mut nodes = UP;
        (nodes[0], nodes[1]) = (NodeState::Down, NodeState::Lost);
        let mut seen = view(nodes, [Some(1), Some(2), None, None, Some(5), Some(6)]);
        let shard = ShardId { stripe: StripeId([9; 16]), index: 2 };
        seen.condemned.insert(Condemned { node: NodeId(3), shard });
        let explanation = explain_stripe(&seen).unwrap();
        assert_eq!(states(&explanation), ["silent", "lost", "bad", "missing", "good", "good"]);
        assert_eq!(explanation.shards[2].holder, Some(NodeId(3)), "whose copy is bad");
        assert_eq!(explanation.priority.spare, -2);
        assert!(!explanation.at_target);
        let [task] = &explanation.tasks[..] else { panic!("{:?}", explanation.tasks) };
        assert!(task.reclaims && task.to == NodeId(3), "only reclaiming a copy can help");
    }

    #[test]
    fn the_explanation_matches_the_planner() {
        let mut nodes = UP;
        nodes[1] = NodeState::Lost;
        let seen = view(nodes, ALL);
        let explanation = explain_stripe(&seen).unwrap();
        let plan = plan_repair(&seen, 10);
        assert!(!explanation.tasks.is_empty());
        assert_eq!(plan.tasks, explanation.tasks.into_iter().map(Task::Rebuild).collect::<Vec<_>>());
    }

    #[test]
    fn shards_are_rebuilt_only_once_their_node_is_lost() {
        let explanation = |state| {
            let mut nodes = UP;
            nodes[0] = state;
            let mut scan = NodeScan::begin(NodeId(1));
            scan.feed(&view(nodes, ALL));
            scan.end()
        };
        let one = Shards { count: 1, bytes: 1_000 };
        for (state, now, spare) in [(NodeState::Up, 0, 2), (NodeState::Down, 0, 1), (NodeState::Lost, 1, 1)] {
            let explanation = explanation(state);
            assert_eq!(
                (explanation.held, explanation.now.count, explanation.if_lost),
                (one, now, one),
                "{state:?}"
            );
            assert_eq!(explanation.spare.keys().copied().collect::<Vec<_>>(), [spare], "{state:?}");
        }
    }
}
