//! Tests the repair planner on a model. Tasks run in any order, with node failures in between,
//! until none is left. A model stripe obeys the catalogue's rules, including those for condemned
//! copies.

use super::PlanView;
use crate::plan::{Rebuild, Task, plan_repair, take_turns};
use farshore_core::catalogue::{Condemned, PackKind, PackRecord, ShardRecord, StripeRecord};
use farshore_core::erasure::Scheme;
use farshore_core::id::{NodeId, Ordinal, PackId, PackNo, RepoId, ShardHash, ShardId, StripeId};
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState};
use proptest::prelude::*;
use std::collections::VecDeque;

fn node(id: u64, regions: u64, state: NodeState) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        name: format!("n{id}").parse().unwrap(),
        region: format!("p{}/r{}", id % regions % 3, id % regions).parse().unwrap(),
        zone: None,
        addr: "host:1".into(),
        capacity: 1 << (30 + id % 3),
        state,
    }
}

fn pack(no: u64, scheme: Scheme, holders: &[Option<u64>]) -> PackRecord {
    let shard = |node: &Option<u64>| ShardRecord { node: node.map(NodeId), hash: ShardHash([1; 32]) };
    let mut id = [7; 16];
    id[..8].copy_from_slice(&no.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    PackRecord {
        no: PackNo(no),
        id: PackId([no as u8; 32]),
        repo: RepoId([0; 16]),
        kind: PackKind::Data,
        len: 1000,
        chunks: 1,
        first_ordinal: Ordinal(no),
        stripe: StripeRecord {
            id: StripeId(id),
            scheme,
            shard_len: scheme.shard_len(1000),
            generation: 0,
            shards: (0..scheme.n()).map(|i| shard(holders.get(i).unwrap_or(&None))).collect(),
        },
    }
}

fn view(regions: u64, states: &[NodeState], packs: Vec<PackRecord>) -> PlanView {
    let nodes = (0u64..).zip(states).map(|(id, state)| (NodeId(id), node(id, regions, *state)));
    PlanView {
        nodes: nodes.collect(),
        listed: packs.iter().map(|p| p.no).collect(),
        packs,
        ..PlanView::default()
    }
}

fn good(view: &PlanView, pack: &PackRecord) -> usize {
    let counts = |shard: &&ShardRecord| {
        shard.node.is_some_and(|id| view.nodes.get(&id).is_some_and(|node| node.state.counts()))
    };
    pack.stripe.shards.iter().filter(counts).count()
}

/// Simulates `PlaceShard`. Returns false if it would be refused.
fn carry_out(view: &mut PlanView, task: &Rebuild) -> bool {
    let pack = view.packs.iter_mut().find(|pack| pack.no == task.pack).unwrap();
    if pack.stripe.generation != task.generation {
        return false;
    }
    let shard = ShardId { stripe: pack.stripe.id, index: task.index };
    let copy = Condemned { node: task.to, shard };
    // A reclaimed copy may have been swept meanwhile.
    assert!(!view.condemned.remove(&copy) || task.reclaims, "planned onto a condemned copy");
    let to = view.nodes[&task.to].state;
    assert!(to.takes_shards() || (task.reclaims && to == NodeState::Draining));
    if let Some(old) = pack.stripe.shards[usize::from(task.index)].node.replace(task.to) {
        view.condemned.insert(Condemned { node: old, shard });
    }
    pack.stripe.generation += 1;
    true
}

fn rebuilds(view: &PlanView) -> Vec<Rebuild> {
    plan_repair(view, 1_000).tasks.into_iter().map(|Task::Rebuild(task)| task).collect()
}

/// Executes plans until none is left. `order` picks the next task and when copies are swept.
fn converge(view: &mut PlanView, order: &[prop::sample::Index]) -> Result<(), TestCaseError> {
    let mut order = order.iter().cycle();
    for _ in 0..200 {
        let mut tasks = rebuilds(view);
        if tasks.is_empty() && view.condemned.is_empty() {
            return Ok(());
        }
        let (Some(which), Some(sweep)) = (order.next(), order.next()) else { break };
        if tasks.is_empty() || sweep.index(3) == 0 {
            let swept = sweep.index(view.condemned.len().max(1));
            view.condemned = view.condemned.iter().copied().skip(swept + 1).collect();
        }
        while !tasks.is_empty() {
            let task = tasks.remove(which.index(tasks.len()));
            let at = view.packs.iter().position(|pack| pack.no == task.pack).unwrap();
            let before = good(view, &view.packs[at]);
            carry_out(view, &task);
            prop_assert!(good(view, &view.packs[at]) >= before, "{task:?}");
        }
    }
    prop_assert!(false, "still planning: {:?}", rebuilds(view));
    Ok(())
}

fn state() -> impl Strategy<Value = NodeState> {
    prop_oneof![6 => Just(NodeState::Up), 4 => (0..6usize).prop_map(|i| NodeState::ALL[i])]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn plans_converge_and_never_lower_what_is_good(
        regions in 1..7u64,
        states in prop::collection::vec(state(), 3..14),
        holders in prop::collection::vec(prop::collection::vec(prop::option::weighted(0.8, 0..14u64), 6), 1..4),
        condemned in prop::collection::vec((0..14u64, 0..3usize, 0..6u8), 0..8),
        order in prop::collection::vec(any::<prop::sample::Index>(), 8),
        nodes_alone: bool,
        provider_spread in prop::option::of(2..4u8),
    ) {
        let plain = Scheme::new(4, 2, 2).unwrap();
        let scheme = provider_spread.map_or(plain, |limit| plain.with_provider_spread(limit).unwrap());
        let count = states.len() as u64;
        let known = |holders: &Vec<Option<u64>>| holders.iter().map(|h| h.map(|id| id % count)).collect::<Vec<_>>();
        let packs = (0u64..).zip(&holders).map(|(no, held)| pack(no, scheme, &known(held))).collect();
        let mut view = view(regions, &states, packs);
        view.policies.extend(nodes_alone.then(two_nodes));
        for (node, which, index) in condemned {
            let Some(pack) = view.packs.get(which) else { continue };
            let copy = Condemned { node: NodeId(node % count), shard: ShardId { stripe: pack.stripe.id, index } };
            if pack.stripe.shards[usize::from(index)].node != Some(copy.node) {
                view.condemned.insert(copy);
            }
        }
        let unreadable = view.packs.iter().filter(|pack| good(&view, pack) < 4).map(|pack| pack.no);
        let unreadable = unreadable.collect::<Vec<_>>();
        prop_assert_eq!(&plan_repair(&view, 9).unreadable, &unreadable);
        converge(&mut view, &order)?;
        let up = view.nodes.values().filter(|node| node.state == NodeState::Up).collect::<Vec<_>>();
        let in_region = |r| up.iter().filter(|node| node.id.0 % regions == r).count().min(2);
        let room = (0..3).map(|p| (p..regions).step_by(3).map(in_region).sum::<usize>().min(scheme.per_provider()));
        let full_possible = room.sum::<usize>() >= 6;
        for pack in view.packs.iter().filter(|pack| !unreadable.contains(&pack.no)) {
            let all = good(&view, pack) == 6;
            prop_assert!(all || up.is_empty(), "a shard has no holder although a node is up");
            if full_possible {
                prop_assert!(pack.stripe.at_target(|id| view.nodes.get(&id).map(|node| &node.region)), "{:?}", pack);
                let left = pack.stripe.shards.iter().filter_map(|shard| shard.node).map(|id| view.nodes[&id].state);
                prop_assert!(left.into_iter().all(|state| state != NodeState::Draining));
            }
        }
    }
}

/// A policy for the test repository that survives two nodes but no region.
fn two_nodes() -> (RepoId, Policy) {
    (RepoId([0; 16]), "2 nodes".parse().unwrap())
}

const UP: [NodeState; 6] = [NodeState::Up; 6];

fn placed(holders: [u64; 6]) -> PackRecord {
    pack(1, Scheme::new(4, 2, 2).unwrap(), &holders.map(Some))
}

#[test]
fn a_whole_stripe_gives_no_task_and_is_taken_off_the_list() {
    let view = view(3, &UP, vec![placed([0, 1, 2, 3, 4, 5])]);
    let plan = plan_repair(&view, 9);
    assert!(plan.tasks.is_empty() && plan.unreadable.is_empty());
    assert_eq!(plan.recheck, [PackNo(1)]);
}

#[test]
fn an_unreachable_node_needs_no_repair_and_a_lost_one_does() {
    for (state, tasks) in [(NodeState::Suspect, 0), (NodeState::Down, 0), (NodeState::Lost, 1)] {
        let mut states = [NodeState::Up; 9];
        states[5] = state;
        let mut view = view(3, &states, vec![placed([0, 1, 2, 3, 4, 5])]);
        view.listed.clear();
        let plan = plan_repair(&view, 9);
        assert_eq!(plan.tasks.len(), tasks, "{state:?}");
        assert_eq!(plan.recheck.len(), tasks);
        if let Some(Task::Rebuild(task)) = plan.tasks.first() {
            assert_eq!((task.index, task.to), (5, NodeId(8)), "the only region with a free node");
            assert_eq!(task.from_holders.len(), 5);
        }
    }
}

/// Placement by configured capacity must not keep choosing a full node while its neighbour is
/// empty.
#[test]
fn a_full_node_is_sent_nothing() {
    let mut states = [NodeState::Up; 12];
    states[5] = NodeState::Lost;
    let mut view = view(3, &states, vec![placed([0, 1, 2, 3, 4, 5])]);
    let first = rebuilds(&view).remove(0).to;
    view.room.insert(first, 10);
    let second = rebuilds(&view).remove(0).to;
    assert!(first != second && first.0 % 3 == second.0 % 3, "{first} {second}");
}

#[test]
fn nothing_is_planned_that_helps_nothing() {
    let mut states = UP;
    (states[4], states[5]) = (NodeState::Lost, NodeState::Lost);
    // Four nodes are left, in regions of 2, 1 and 1.
    let view = view(3, &states, vec![placed([0, 1, 2, 3, 2, 1])]);
    assert!(rebuilds(&view).is_empty());
}

/// Packs written during a region outage spread back as soon as one of its nodes returns.
#[test]
fn a_region_that_comes_back_with_one_node_takes_its_share() {
    let mut states = UP;
    states[5] = NodeState::Lost;
    let mut view = view(3, &states, vec![placed([0, 1, 3, 4, 0, 1])]);
    while let Some(task) = rebuilds(&view).first() {
        assert!(carry_out(&mut view, task));
    }
    let mut holders: Vec<_> = view.packs[0].stripe.shards.iter().map(|s| s.node.unwrap().0).collect();
    holders.sort_unstable();
    assert_eq!(holders, [0, 1, 2, 2, 3, 4]);
}

/// A node added to the largest region must not take a shard that is co-located in another region.
#[test]
fn a_region_gets_more_than_its_share_only_if_nodes_alone_are_to_be_survived() {
    let mut states = [NodeState::Up; 7];
    states[5] = NodeState::Lost;
    let plan = |holders, policy: Option<(RepoId, Policy)>| {
        let mut view = view(3, &states, vec![placed(holders)]);
        view.policies.extend(policy);
        rebuilds(&view).iter().map(|task| task.to.0).collect::<Vec<_>>()
    };
    let crowded = [0, 3, 6, 1, 4, 2];
    let doubled = [0, 3, 2, 1, 4, 2];
    assert_eq!((plan(crowded, None), plan(doubled, None)), (vec![2], vec![]));
    assert_eq!((plan(crowded, Some(two_nodes())), plan(doubled, Some(two_nodes()))), (vec![], vec![6]));
}

#[test]
fn doubled_shards_move_when_nodes_come_back() {
    let view = view(3, &UP, vec![placed([0, 1, 2, 3, 0, 1])]);
    let tasks = rebuilds(&view);
    assert_eq!(tasks.len(), 2);
    assert!(tasks.iter().all(|task| [NodeId(4), NodeId(5)].contains(&task.to)));
    assert!(tasks.iter().all(|task| task.from_holders.len() == 6));
}

/// A lost node that returns must not delete its shards only to receive the same ones again.
#[test]
fn what_a_returned_node_still_has_is_reclaimed() {
    let mut view = view(3, &UP, vec![placed([0, 1, 2, 3, 4, 2])]);
    let shard = |index| ShardId { stripe: view.packs[0].stripe.id, index };
    let copies = [shard(5), shard(4)].map(|shard| Condemned { node: NodeId(5), shard });
    view.condemned.extend(copies);
    let tasks = rebuilds(&view);
    // It reclaims its copy of the co-located shard, but not that of a well-placed shard.
    assert_eq!((tasks[0].index, tasks[0].to, tasks[0].reclaims), (5, NodeId(5), true), "{tasks:?}");
    assert!(tasks[1..].iter().all(|task| !task.reclaims));
    assert!(carry_out(&mut view, &tasks[0]) && rebuilds(&view).is_empty());
    // Its neighbour is lost, along with the replacement copy.
    let mut lost = view.clone();
    lost.packs = vec![placed([0, 1, 2, 3, 4, 6])];
    lost.condemned = [copies[0]].into();
    lost.nodes.insert(NodeId(6), node(6, 3, NodeState::Lost));
    let tasks = rebuilds(&lost);
    assert_eq!((tasks[0].index, tasks[0].to, tasks[0].reclaims), (5, NodeId(5), true), "{tasks:?}");
    // A suspect copy is tried before any other node.
    let mut missing = placed([0, 1, 2, 3, 4, 5]);
    missing.stripe.shards[5].node = None;
    (view.packs, view.condemned) = (vec![missing], [copies[0]].into());
    let tasks = rebuilds(&view);
    assert_eq!((tasks[0].index, tasks[0].to, tasks[0].reclaims), (5, NodeId(5), true), "{tasks:?}");
}

#[test]
fn nodes_are_drained_by_moves_that_keep_the_spread() {
    // Each region has one free node, and the assignment may want the two shards to change regions.
    let mut states = [NodeState::Up; 9];
    (states[2], states[4]) = (NodeState::Draining, NodeState::Draining);
    for no in 0..50 {
        let mut full = placed([0, 1, 2, 3, 4, 5]);
        full.stripe.id.0[..8].copy_from_slice(&(no * 0x0123_4567_89ab_cdef_u64).to_le_bytes());
        let mut view = view(3, &states, vec![full]);
        for _ in 0..2 {
            let task = rebuilds(&view).remove(0);
            assert!(carry_out(&mut view, &task));
            assert!(view.packs[0].stripe.at_target(|id| view.nodes.get(&id).map(|node| &node.region)));
        }
        assert!(rebuilds(&view).is_empty());
    }
}

#[test]
fn the_most_endangered_stripe_comes_first() {
    let scheme = Scheme::new(4, 2, 2).unwrap();
    let one = pack(1, scheme, &[Some(0), Some(1), Some(2), Some(3), Some(4), None]);
    let two = pack(2, scheme, &[Some(0), Some(1), Some(2), Some(3), None, None]);
    let doubled = pack(3, scheme, &[Some(0), Some(1), Some(2), Some(3), Some(4), Some(1)]);
    let view = view(3, &UP, vec![doubled, one, two]);
    let packs = rebuilds(&view).iter().map(|task| task.pack.0).collect::<Vec<_>>();
    assert_eq!(packs, [2, 2, 1, 3]);
    assert_eq!(plan_repair(&view, 1).tasks.len(), 1);
}

/// A tenant that adds degraded packs faster than they are repaired must not starve the others.
#[test]
fn no_repository_has_every_place_in_the_queue_of_repair() {
    let weak = pack(1, Scheme::new(4, 2, 2).unwrap(), &[Some(0), Some(1), Some(2), Some(3), Some(4), None]);
    let task = rebuilds(&view(3, &UP, vec![weak])).remove(0);
    let of = |(no, repo)| Rebuild { pack: PackNo(no), repo: RepoId([repo; 16]), ..task.clone() };
    let mut queue: VecDeque<Rebuild> = (0..9).map(|no| (no, 1)).chain([(9, 2), (10, 3)]).map(of).collect();
    take_turns(&mut queue);
    let order: Vec<u64> = queue.iter().map(|task| task.pack.0).collect();
    assert_eq!(order, [0, 1, 9, 2, 10, 3, 4, 5, 6, 7, 8]);
}

#[test]
fn an_unreadable_stripe_is_reported_and_left_alone() {
    let mut states = UP;
    (states[0], states[1], states[2]) = (NodeState::Lost, NodeState::Lost, NodeState::Lost);
    let plan = plan_repair(&view(3, &states, vec![placed([0, 1, 2, 3, 4, 5])]), 9);
    assert!(plan.tasks.is_empty());
    assert_eq!(plan.unreadable, [PackNo(1)]);
}

/// Otherwise the copy that would make the stripe readable is swept.
#[test]
fn any_copy_that_is_left_is_tried_for_an_unreadable_stripe() {
    let mut states = UP;
    (states[0], states[1], states[5]) = (NodeState::Lost, NodeState::Lost, NodeState::Draining);
    let mut corrupt = placed([0, 1, 2, 3, 4, 4]);
    corrupt.stripe.shards[5].node = None;
    for (index, node) in [(0, 3), (5, 4), (1, 5)] {
        let mut view = view(3, &states, vec![corrupt.clone()]);
        let shard = ShardId { stripe: corrupt.stripe.id, index };
        view.condemned.insert(Condemned { node: NodeId(node), shard });
        let plan = plan_repair(&view, 9);
        assert_eq!(plan.unreadable, [PackNo(1)]);
        let [Task::Rebuild(task)] = &plan.tasks[..] else { panic!("{plan:?}") };
        assert_eq!((task.index, task.to, task.reclaims), (index, NodeId(node), true));
    }
}
