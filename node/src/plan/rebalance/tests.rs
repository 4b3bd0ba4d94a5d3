//! Tests that rebalancing terminates, never increases an imbalance, and never reduces redundancy.

use super::*;
use farshore_core::catalogue::{PackKind, ShardRecord, StripeRecord};
use farshore_core::erasure::Scheme;
use farshore_core::id::{Ordinal, PackId, PackNo, RepoId, ShardHash, StripeId};
use farshore_core::topology::NodeState;
use proptest::prelude::*;

const SHARD: u64 = 1_000;

fn node(id: u64, region: u64, capacity: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        name: format!("n{id}").parse().unwrap(),
        region: format!("p/r{region}").parse().unwrap(),
        zone: None,
        addr: "h:1".into(),
        capacity,
        state: NodeState::Up,
    }
}

fn pack(no: u64, holders: [u64; 3]) -> PackRecord {
    let shards = holders.map(|id| ShardRecord { node: Some(NodeId(id)), hash: ShardHash([1; 32]) });
    let stripe = StripeRecord {
        id: StripeId([no as u8; 16]),
        scheme: Scheme::new(2, 1, 1).unwrap(),
        shard_len: SHARD,
        generation: 4,
        shards: shards.to_vec(),
    };
    PackRecord {
        no: PackNo(no),
        id: PackId([no as u8; 32]),
        repo: RepoId([1; 16]),
        kind: PackKind::Data,
        len: 2_000,
        chunks: 1,
        first_ordinal: Ordinal(no),
        stripe,
    }
}

/// Three regions of nodes. Shards are on the first node of each region, or as `spread` says.
fn view(each: u64, packs: u64, spread: &[u8]) -> (PlanView, Fills) {
    let nodes = (0..3 * each).map(|i| node(i + 1, i % 3, 100 * SHARD));
    let nodes: BTreeMap<_, _> = nodes.map(|node| (node.id, node)).collect();
    let at = |no: u64, region: u64| {
        let row = spread.get(no as usize % spread.len().max(1)).copied().unwrap_or(0);
        3 * (u64::from(row) % each) + region + 1
    };
    let packs: Vec<_> = (0..packs).map(|no| pack(no, [0, 1, 2].map(|region| at(no, region)))).collect();
    let view = PlanView { nodes, packs, ..PlanView::default() };
    let fills = fills(&view);
    (view, fills)
}

fn fills(view: &PlanView) -> Fills {
    let mut fills: BTreeMap<_, _> =
        view.nodes.keys().map(|id| (*id, Fill { used: 0, most: u64::MAX })).collect();
    for shard in view.packs.iter().flat_map(|pack| &pack.stripe.shards) {
        fills.get_mut(&shard.node.unwrap()).unwrap().used += SHARD;
    }
    Fills(fills)
}

#[test]
fn a_new_node_takes_its_share_of_its_region() {
    let (mut view, mut fills) = view(2, 60, &[]);
    let imbalance = fills.imbalances(view.nodes.values()).remove(0);
    assert_eq!(
        (imbalance.from.0 % 3, imbalance.from.0 <= 3, imbalance.to.0 > 3),
        (imbalance.to.0 % 3, true, true)
    );
    let tasks = plan_rebalance(&view, &imbalance, &mut fills, 999);
    assert_eq!(tasks.len(), 29, "59 of 100 against 1 down to 31 against 29");
    assert!(tasks.iter().all(|task| task.from_holders.len() == 3 && task.to == imbalance.to));
    // Skip a degraded pack, and a pack of which the target has a condemned copy.
    view.listed.insert(PackNo(0));
    let shard = ShardId { stripe: StripeId([1; 16]), index: tasks[1].index };
    view.condemned.insert(Condemned { node: imbalance.to, shard });
    let tasks = plan_rebalance(&view, &imbalance, &mut super::tests::fills(&view), 5);
    assert_eq!(tasks.iter().map(|task| task.pack.0).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
}

#[test]
fn small_differences_and_unknown_usage_cause_no_moves() {
    let (view, mut fills) = view(2, 10, &[]);
    assert_eq!(fills.imbalances(view.nodes.values()), [], "10 of 100 is below the threshold");
    fills.0.clear();
    assert_eq!(fills.imbalances(view.nodes.values()), []);
}

/// A node that is emptiest by configured capacity must not be sent shards that its disk cannot
/// hold.
#[test]
fn a_disk_that_is_full_of_other_things_takes_no_more_than_it_can() {
    let (view, mut fills) = view(2, 60, &[]);
    let mut leave_room = |most| {
        fills.0.values_mut().filter(|fill| fill.used == 0).for_each(|fill| fill.most = most);
        fills.clone()
    };
    assert_eq!(leave_room(0).imbalances(view.nodes.values()), []);
    let mut fills = leave_room(10 * SHARD);
    let imbalance = fills.imbalances(view.nodes.values()).remove(0);
    assert_eq!(plan_rebalance(&view, &imbalance, &mut fills, 999).len(), 5, "55 of 100 against 5 of 10");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn moving_ends_and_no_stripe_is_weaker(each in 1u64..4, packs in 0u64..90, spread in prop::collection::vec(0u8..4, 0..6)) {
        let (mut view, mut known) = view(each, packs, &spread);
        let mut moves = 0;
        while let Some(imbalance) = known.imbalances(view.nodes.values()).first().cloned() {
            let tasks = plan_rebalance(&view, &imbalance, &mut known, 7);
            if tasks.is_empty() {
                break;
            }
            for task in tasks {
                let from = &view.nodes[&imbalance.from].region;
                let to = &view.nodes[&imbalance.to].region;
                prop_assert_eq!(from, to);
                let pack = view.packs.iter_mut().find(|pack| pack.no == task.pack).unwrap();
                pack.stripe.shards[usize::from(task.index)].node = Some(task.to);
                pack.stripe.generation += 1;
                moves += 1;
            }
            prop_assert_eq!(&known, &fills(&view), "the plan predicts the usage of each node");
            prop_assert!(moves <= 3 * packs, "a shard moves more than once");
        }
        for pack in &view.packs {
            let nodes = &view.nodes;
            prop_assert!(pack.stripe.at_target(|id| nodes.get(&id).map(|node| &node.region)));
        }
    }
}

#[test]
fn no_move_gives_a_machine_more_shards_than_a_stripe_can_lose() {
    // One region. Node 4 is a second disk in the machine of node 1.
    let nodes = [(1, "a"), (2, "b"), (3, "c"), (4, "a")]
        .map(|(id, zone)| NodeRecord { zone: zone.parse().ok(), ..node(id, 0, 100 * SHARD) });
    let mut pack = pack(0, [1, 2, 3]);
    pack.stripe.scheme = Scheme::new(2, 1, 3).unwrap();
    let view =
        PlanView { nodes: nodes.iter().map(|node| (node.id, node.clone())).collect(), ..PlanView::default() };
    let may_move = [0, 1, 2].map(|from| plan_move(&view, &pack, &nodes[from], &nodes[3]).is_some());
    assert_eq!(may_move, [true, false, false]);
}
