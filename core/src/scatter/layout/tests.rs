//! The layouts of packs beside slow, full and small nodes.

use super::*;
use crate::id::StripeId;
use crate::placement::{Level, assign};
use crate::policy::compile;
use crate::topology::NodeState;
use proptest::prelude::*;

/// Each region has its own provider. Nodes are numbered from 0, region by region.
fn nodes(regions: &[&[u64]]) -> Vec<NodeRecord> {
    let disks = regions.iter().enumerate().flat_map(|(at, sizes)| sizes.iter().map(move |size| (at, *size)));
    let node = |((region, size), id): ((usize, u64), u64)| NodeRecord {
        id: NodeId(id),
        name: "n".parse().unwrap(),
        region: format!("p{region}/x").parse().unwrap(),
        zone: None,
        addr: String::new(),
        capacity: size << 30,
        state: NodeState::Up,
    };
    disks.zip(0..).map(node).collect()
}

fn choose(policy: &str, nodes: &[NodeRecord], handicaps: &[(u64, Handicap)], draw: u32) -> Option<Layout> {
    let policy = policy.parse().unwrap();
    let handicaps = handicaps.iter().map(|(id, handicap)| (NodeId(*id), *handicap)).collect();
    Layout::choose(&policy, compile(&policy, nodes).unwrap(), nodes, &handicaps, draw)
}

#[test]
fn a_late_node_costs_a_data_shard_and_a_full_one_costs_no_space() {
    use Handicap::{Full, Late};
    for (policy, each, handicaps, expected) in [
        ("1 provider", 3, &[][..], Some("6+3")),
        ("1 provider", 3, &[(0, Late)], Some("5+3")),
        ("1 provider", 3, &[(0, Late), (1, Late)], Some("4+3")),
        ("1 provider", 3, &[(0, Full)], Some("4+2")),
        ("1 provider", 3, &[(0, Full), (1, Late)], Some("3+2")),
        ("1 region", 2, &[(0, Late)], Some("3+2")),
        ("1 region + 1 node", 3, &[(0, Late)], Some("4+4")),
        ("2 nodes", 3, &[(0, Late)], Some("6+2")),
        ("1 region", 9, &[(0, Late)], Some("12+6")),
        // Two regions would keep the policy, but not protect as three do.
        ("1 region", 2, &[(0, Late), (1, Late)], None),
        ("1 region", 1, &[(0, Late)], None),
    ] {
        let equal = &vec![1; each][..];
        let found = choose(policy, &nodes(&[equal; 3]), handicaps, u32::MAX);
        let scheme = found.map(|layout| layout.scheme.to_string());
        assert_eq!(scheme.as_deref(), expected, "{policy}, 3 x {each}, {handicaps:?}");
    }
}

/// The bytes on each node after many packs, in percent of its share by size.
fn fill(policy: &str, nodes: &[NodeRecord]) -> Vec<u64> {
    let mut used = vec![0; nodes.len()];
    for pack in 0..2_000u32 {
        let Layout { scheme, candidates } =
            choose(policy, nodes, &[], pack.wrapping_mul(0x9e37_79b9)).unwrap();
        let stripe = StripeId((u128::from(pack) * (1 << 64 | 1)).to_le_bytes());
        for node in assign(stripe, scheme, 1, &candidates, &[], &|_, _| false).nodes {
            used[node.unwrap().0 as usize] += scheme.shard_len(1 << 20);
        }
    }
    let size = |node: &NodeRecord| node.capacity >> 30;
    let per_unit = used.iter().sum::<u64>() / nodes.iter().map(size).sum::<u64>();
    used.iter().zip(nodes).map(|(used, node)| used * 100 / (per_unit * size(node))).collect()
}

#[test]
fn unequal_disks_fill_in_proportion() {
    let cases: [[&[u64]; 3]; 3] = [[&[1, 2, 4]; 3], [&[1, 3]; 3], [&[7], &[1, 2, 4], &[1, 6]]];
    for regions in cases {
        let fill = fill("1 provider", &nodes(&regions));
        assert!(fill.iter().all(|percent| (80..=120).contains(percent)), "{regions:?}: {fill:?}");
    }
}

#[test]
fn proportion_costs_no_space_and_ignores_small_differences() {
    for (policy, sizes, expected) in
        [("1 region + 1 node", [1, 2, 4], "5+4"), ("1 region", [9, 10, 11], "6+3")]
    {
        let layout = choose(policy, &nodes(&[&sizes[..]; 3]), &[], u32::MAX).unwrap();
        assert_eq!(layout.scheme.to_string(), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn every_layout_keeps_the_policy_without_the_handicapped(
        regions in prop::collection::vec(prop::collection::vec(1u64..9, 1..5), 2..6),
        policy in prop::sample::select(vec!["1 provider", "1 region", "2 regions", "1 region + 1 node", "2 nodes"]),
        handicaps in prop::collection::vec((0u64..12, prop::sample::select(vec![Handicap::Full, Handicap::Late])), 0..4),
        draw: u32,
    ) {
        let nodes = nodes(&Vec::from_iter(regions.iter().map(Vec::as_slice)));
        let goal: Policy = policy.parse().unwrap();
        if compile(&goal, &nodes).is_ok()
            && let Some(Layout { scheme, candidates }) = choose(policy, &nodes, &handicaps, draw)
        {
            let placed = assign(StripeId([1; 16]), scheme, 1, &candidates, &[], &|_, _| false);
            let holders = || placed.nodes.iter().map(|id| &nodes[id.unwrap().0 as usize]);
            prop_assert!(placed.level == Level::Full && goal.admits(scheme));
            prop_assert!(goal.is_kept(holders().map(|node| &node.region), scheme.k()));
            prop_assert!(holders().all(|node| handicaps.iter().all(|(id, _)| node.id.0 != *id)));
        }
    }
}
