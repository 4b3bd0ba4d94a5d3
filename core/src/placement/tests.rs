//! Placement against examples and against exhaustive search.

use super::*;
use proptest::prelude::*;

fn stripe(seed: u64) -> StripeId {
    let mut id = [0; 16];
    id[..8].copy_from_slice(&splitmix(seed, 7).to_le_bytes());
    id[8..].copy_from_slice(&splitmix(seed, 8).to_le_bytes());
    StripeId(id)
}
fn node(id: u64, region: usize, capacity: u64) -> Candidate {
    Candidate { id: NodeId(splitmix(id, 3)), region: format!("p/{region}").parse().unwrap(), capacity }
}
/// So many nodes in each region, all alike.
fn nodes(sizes: &[usize]) -> Vec<Candidate> {
    let places = sizes.iter().enumerate().flat_map(|(region, size)| std::iter::repeat_n(region, *size));
    places.enumerate().map(|(i, region)| node(i as u64, region, 1 << 30)).collect()
}
fn scheme(k: u8, m: u8, spread: u8) -> Scheme {
    Scheme::new(k, m, spread).unwrap()
}
fn free(_: NodeId, _: u8) -> bool {
    false
}
/// For a policy that names regions.
fn assign(
    stripe: StripeId,
    scheme: Scheme,
    candidates: &[Candidate],
    held: &[Option<NodeId>],
    barred: Barred,
) -> Assignment {
    super::assign(stripe, scheme, scheme.m(), candidates, held, barred)
}
fn region_of<'a>(candidates: &'a [Candidate]) -> impl Fn(NodeId) -> Option<&'a Region> {
    |id| candidates.iter().find(|c| c.id == id).map(|c| &c.region)
}
fn level_found(scheme: Scheme, candidates: &[Candidate], found: &Assignment) -> Level {
    level_of(scheme, found.nodes.iter().flatten().copied(), region_of(candidates))
}
fn moved(a: &[Option<NodeId>], b: &[Option<NodeId>]) -> usize {
    a.iter().zip(b).filter(|(a, b)| a != b).count()
}
fn loads(found: &Assignment) -> Vec<usize> {
    let mut loads = BTreeMap::<NodeId, usize>::new();
    found.nodes.iter().flatten().for_each(|node| *loads.entry(*node).or_default() += 1);
    let mut loads: Vec<usize> = loads.into_values().collect();
    loads.sort_unstable_by(|a, b| b.cmp(a));
    loads
}

#[test]
fn logarithms_are_right() {
    for hash in [1u64, 3, 1 << 32, 0x8000_0000_0000_0001, u64::MAX, 0x1234_5678_9abc_def1] {
        let expected = 64.0 - (hash as f64).log2();
        let got = minus_log2(hash) as f64 / (1u64 << 24) as f64;
        assert!((got - expected).abs() < 1e-6, "{hash:x}: {got} {expected}");
    }
}

#[test]
fn too_few_nodes_share_evenly() {
    let scheme = scheme(4, 2, 2);
    for seed in 0..50 {
        let four = assign(stripe(seed), scheme, &nodes(&[2, 2]), &[], &free);
        assert_eq!((loads(&four), four.level), (vec![2, 2, 1, 1], Level::Doubled));
        // The only node of the third region takes two, so that no region holds more than two.
        let five = assign(stripe(seed), scheme, &nodes(&[2, 2, 1]), &[], &free);
        let mut regions = BTreeMap::<String, usize>::new();
        let five_nodes = nodes(&[2, 2, 1]);
        for id in five.nodes.iter().flatten() {
            *regions.entry(region_of(&five_nodes)(*id).unwrap().to_string()).or_default() += 1;
        }
        assert_eq!(regions.into_values().collect::<Vec<_>>(), [2, 2, 2]);
        let crowded = assign(stripe(seed), scheme, &nodes(&[3, 3]), &[], &free);
        assert_eq!((loads(&crowded), crowded.level), (vec![1; 6], Level::Crowded));
        let one = assign(stripe(seed), scheme, &nodes(&[1]), &[], &free);
        assert_eq!(loads(&one), [6]);
    }
    let none = assign(stripe(0), scheme, &[], &[Some(NodeId(1)); 6], &free);
    assert_eq!(none.nodes, vec![None; 6]);
}

/// A 3, 2, 1 placement would lose the stripe with one region.
#[test]
fn a_region_gets_no_more_than_its_share_while_nodes_elsewhere_can_take_two() {
    let scheme = scheme(4, 2, 2);
    let all = nodes(&[3, 2, 1]);
    for seed in 0..50 {
        let found = assign(stripe(seed), scheme, &all, &[], &free);
        assert_eq!((loads(&found), found.level), (vec![2, 1, 1, 1, 1], Level::Shared));
        assert_eq!(level_found(scheme, &all, &found), Level::Shared);
        let nodes_alone = super::assign(stripe(seed), scheme, 1, &all, &found.nodes, &free);
        assert_eq!((loads(&nodes_alone), nodes_alone.level), (vec![1; 6], Level::Crowded));
    }
}

#[test]
fn a_provider_gets_no_more_than_its_limit_however_many_regions_it_has() {
    let scheme = scheme(4, 2, 2).with_provider_spread(2).unwrap();
    let place = |(id, region): (u64, &str)| Candidate { region: region.parse().unwrap(), ..node(id, 0, 1) };
    let all: Vec<_> =
        (0..).zip(["a/1", "a/2", "a/3", "a/4", "b/1", "b/1", "c/1", "c/1"]).map(place).collect();
    let with_a = |found: &Assignment| all[..4].iter().filter(|c| found.nodes.contains(&Some(c.id))).count();
    for seed in 0..50 {
        let found = assign(stripe(seed), scheme, &all, &[], &free);
        assert_eq!((with_a(&found), found.level), (2, Level::Full));
        let one_lost = assign(stripe(seed), scheme, &all[..7], &found.nodes, &free);
        assert_eq!((with_a(&one_lost), one_lost.level), (2, Level::Shared), "its neighbour takes two");
    }
}

#[test]
fn a_shard_comes_home_from_a_doubled_place_as_soon_as_it_can() {
    let scheme = scheme(4, 2, 2);
    let all = nodes(&[2, 2, 2]);
    for seed in 0..50 {
        let before = assign(stripe(seed), scheme, &all[..4], &[], &free);
        let after = assign(stripe(seed), scheme, &all, &before.nodes, &free);
        assert_eq!(after.level, Level::Full);
        assert_eq!(moved(&before.nodes, &after.nodes), 2);
    }
}

#[test]
fn barred_places_are_worked_around_by_moving_others() {
    let scheme = scheme(4, 2, 2);
    let all = nodes(&[2, 2, 2]);
    for seed in 0..50 {
        let before = assign(stripe(seed), scheme, &all, &[], &free);
        // Shard 0 has lost its place and may only go where shard 3 is.
        let old = before.nodes[0];
        let goal = before.nodes[3].unwrap();
        let barred = |node: NodeId, index: u8| {
            (index == 0 && node != goal) || (index == 3 && Some(node) == old && seed % 2 == 0)
        };
        let mut held = before.nodes.clone();
        held[0] = None;
        let (level, choices) = explain(stripe(seed), scheme, 1, &all, &held, &barred);
        let after: Vec<_> = choices.iter().map(|c| c.node).collect();
        assert_eq!((level, after[0]), (Level::Full, Some(goal)));
        // Odd seeds: 3 takes 0's old place. Even ones: a third shard must help.
        assert_eq!(moved(&held, &after), if seed % 2 == 0 { 3 } else { 2 }, "{choices:?}");
        assert!(choices.iter().any(|c| c.why == ChoiceReason::MadeRoom));
    }
    let nowhere = assign(stripe(1), scheme, &all, &[], &|_, index| index == 2);
    assert_eq!(nowhere.nodes[2], None);
    assert_eq!(nowhere.nodes.iter().flatten().count(), 5);
}

#[test]
fn load_follows_capacity() {
    let scheme = scheme(4, 2, 2);
    let mut all = nodes(&[6, 6, 6]);
    all.iter_mut().step_by(6).for_each(|node| node.capacity *= 2);
    let mut load = BTreeMap::<NodeId, f64>::new();
    for seed in 0..6_000 {
        for id in assign(stripe(seed), scheme, &all, &[], &free).nodes.into_iter().flatten() {
            *load.entry(id).or_default() += 1.0;
        }
    }
    // Each region gets 2 of 6 shards: 12,000, in 7 parts.
    for node in &all {
        let part = load[&node.id] / (12_000.0 / 7.0) / (node.capacity >> 30) as f64;
        assert!((0.7..1.35).contains(&part), "{:?} has {part:.2} of its share", node.id);
    }
}

#[test]
fn stripes_draw_from_a_bounded_number_of_node_sets() {
    let scheme = scheme(2, 1, 1);
    let all = nodes(&[4, 4, 4]);
    let set = |seed| {
        assign(stripe(seed), scheme, &all, &[], &free).nodes.into_iter().flatten().collect::<BTreeSet<_>>()
    };
    let sets: BTreeSet<_> = (0..3_000).map(set).collect();
    // Twelve nodes hold four stripes of three, so there are 4 × 64 orders; of the 64 possible sets
    // nearly all occur.
    assert!(sets.len() <= 64);
    let wide = nodes(&[20, 20, 20]);
    let set = |seed| {
        assign(stripe(seed), scheme, &wide, &[], &free).nodes.into_iter().flatten().collect::<BTreeSet<_>>()
    };
    let sets: BTreeSet<_> = (0..6_000).map(set).collect();
    assert!(sets.len() as u64 <= COPYSETS * 32, "{}", sets.len());
}

#[test]
fn every_node_gets_data_and_parity() {
    let scheme = scheme(4, 2, 2);
    let all = nodes(&[2, 2, 2]);
    let mut parity = BTreeMap::<NodeId, usize>::new();
    for seed in 0..600 {
        for id in &assign(stripe(seed), scheme, &all, &[], &free).nodes[4..] {
            *parity.entry(id.unwrap()).or_default() += 1;
        }
    }
    assert!(parity.len() == 6 && parity.values().all(|count| (100..300).contains(count)), "{parity:?}");
}

/// Whether n shards fit under the caps with nothing barred.
fn fits(sizes: &[usize], n: usize, per_node: usize, per_region: usize) -> bool {
    sizes.iter().map(|size| (size * per_node).min(per_region)).sum::<usize>() >= n
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn hard_constraints_hold_and_the_level_is_the_strictest_possible(
        sizes in proptest::collection::vec(1usize..5, 1..5), k in 1u8..8, m in 1u8..5, spread in 1u8..5, seed: u64
    ) {
        let scheme = scheme(k, m, spread);
        let all = nodes(&sizes);
        let found = assign(stripe(seed), scheme, &all, &[], &free);
        prop_assert_eq!(&found, &assign(stripe(seed), scheme, &all, &[], &free));
        prop_assert!(found.nodes.iter().all(Option::is_some));
        prop_assert_eq!(found.level, level_found(scheme, &all, &found));
        let within = (1..=scheme.m()).find(|most| fits(&sizes, scheme.n(), *most, spread.into()));
        let (level, most) = match within {
            Some(1) => (Level::Full, 1),
            Some(most) => (Level::Shared, most),
            None if all.len() >= scheme.n() => (Level::Crowded, 1),
            None => (Level::Doubled, scheme.n().div_ceil(all.len())),
        };
        prop_assert_eq!(found.level, level);
        prop_assert!(loads(&found)[0] <= most);
    }

    #[test]
    fn a_lost_node_moves_its_own_shards_only_and_a_new_one_none(
        sizes in proptest::collection::vec(2usize..5, 3..5), seed: u64, gone: prop::sample::Index
    ) {
        let scheme = scheme(4, 2, 2);
        let all = nodes(&sizes);
        let before = assign(stripe(seed), scheme, &all, &[], &free);
        prop_assert_eq!(before.level, Level::Full);
        let mut more = all.clone();
        more.push(node(99, 0, 1 << 35));
        prop_assert_eq!(&assign(stripe(seed), scheme, &more, &before.nodes, &free).nodes, &before.nodes);
        let lost = more.remove(gone.index(all.len())).id;
        let after = assign(stripe(seed), scheme, &more, &before.nodes, &free);
        for (was, is) in before.nodes.iter().zip(&after.nodes) {
            prop_assert_eq!(*was == Some(lost), is != was);
        }
    }

    #[test]
    fn the_heads_of_the_regions_decide_alone(
        sizes in proptest::collection::vec(1usize..30, 1..5), k in 1u8..5, spread in 1u8..4, seed: u64,
        gone in proptest::collection::btree_set(0usize..60, 0..20), far: bool,
    ) {
        let scheme = scheme(k, 2, spread);
        let mut all = nodes(&sizes);
        let stripe = stripe(seed);
        let before = assign(stripe, scheme, &all, &[], &free);
        let copyset = copyset_of(stripe, scheme.n(), all.len());
        let places = all.clone();
        let barred = |id: NodeId, index: u8| {
            before.nodes[usize::from(index)] != Some(id)
                && places.iter().position(|c| c.id == id).is_some_and(|at| gone.contains(&at))
        };
        let all_of = assign(stripe, scheme, &all, &before.nodes, &barred);
        let drawn = |c: &Candidate| Draw::of(copyset, c.id, c.capacity);
        let mut heads = all.clone();
        heads.sort_by_key(drawn);
        let mut taken = BTreeMap::<Region, usize>::new();
        let any = |c: &Candidate| (0..scheme.n() as u8).all(|index| !barred(c.id, index));
        heads.retain(|c| {
            let count = taken.entry(c.region.clone()).or_default();
            *count += usize::from(any(c));
            before.nodes.contains(&Some(c.id)) || (any(c) && *count <= scheme.n())
        });
        if far {
            heads.reverse();
        }
        let among = assign_among(copyset, stripe, scheme, scheme.m(), &heads, &before.nodes, &barred);
        prop_assert_eq!(&among, &all_of);
        all.reverse();
        prop_assert_eq!(&assign(stripe, scheme, &all, &before.nodes, &barred), &all_of);
    }

    #[test]
    fn the_fast_rejection_of_a_draw_is_exact(
        copyset: u64, a: u64, b: u64, cap_a in 0u64..4, cap_b in 0u64..4, near in 0u64..5
    ) {
        let bound = Draw::of(copyset, NodeId(a), cap_a);
        let draw = Draw::of(copyset, NodeId(b), cap_b);
        prop_assert_eq!(Draw::before(&bound, copyset, NodeId(b), cap_b), Some(draw).filter(|draw| *draw < bound));
        // Hashes near 2^64, where the bound is tight.
        let hash = u64::MAX - (b >> (12 * near));
        prop_assert!(minus_log2(hash | 1) >= (!(hash | 1)) >> (64 - PLACES));
    }

    /// Against exhaustive search on small boards, for policies of regions and of nodes: same level,
    /// and never more moves than the best.
    #[test]
    fn nothing_better_exists(
        sizes in proptest::collection::vec(1usize..3, 1..5),
        spread in 1u8..4,
        provider_spread in proptest::option::of(2u8..4),
        per_node in 1usize..3,
        seed: u64,
        held in proptest::collection::vec(proptest::option::of(0usize..6), 4),
        bars in proptest::collection::btree_set((0usize..6, 0u8..4), 0..10),
    ) {
        let plain = scheme(2, 2, spread);
        let mut all = nodes(&sizes);
        let scheme = provider_spread.and_then(|limit| plain.with_provider_spread(limit).ok()).unwrap_or(plain);
        for node in all.iter_mut().filter(|node| node.region.as_str() >= "p/2") {
            node.region = node.region.as_str().replace('p', "q").parse().unwrap();
        }
        let held: Vec<_> = held.iter().map(|h| h.and_then(|h| all.get(h)).map(|c| c.id)).collect();
        let barred = |id: NodeId, index: u8| {
            all.iter().position(|c| c.id == id).is_some_and(|at| bars.contains(&(at, index)))
        };
        let found = super::assign(stripe(seed), scheme, per_node, &all, &held, &barred);
        let level_found = |found: &Assignment| match level_found(scheme, &all, found) {
            Level::Shared if per_node == 1 => Level::Doubled,
            level => level,
        };
        let mut best: Option<(Level, usize)> = None;
        for code in 0..all.len().pow(4) {
            let nodes: Vec<_> = (0..4).map(|i| Some(all[code / all.len().pow(i) % all.len()].id)).collect();
            if (0..4).any(|i| barred(nodes[i].unwrap(), i as u8)) {
                continue;
            }
            let this = Assignment { nodes, level: Level::Full };
            let level = level_found(&this);
            let score = (level, moved(&held, &this.nodes));
            best = Some(best.map_or(score, |b| b.min(score)));
        }
        match best {
            None => prop_assert!(found.nodes.iter().any(Option::is_none)),
            Some((level, moves)) => {
                prop_assert!(found.nodes.iter().all(Option::is_some));
                prop_assert!((0..4).all(|i| !barred(found.nodes[i].unwrap(), i as u8)));
                prop_assert_eq!(level_found(&found), level);
                // A crowded stripe still moves shards to keep the limit per provider.
                if level < Level::Crowded || (level == Level::Crowded && scheme == plain) {
                    prop_assert_eq!(moved(&held, &found.nodes), moves);
                }
            }
        }
    }
}
