//! The compiler against examples and against exhaustive search.

use super::*;
use crate::id::{NodeId, StripeId};
use crate::limits::STRIPE_WIDTH_DEFAULT;
use crate::placement::{Level, assign, candidates};
use crate::topology::{NodeRecord, NodeState};
use proptest::prelude::*;

/// One region per entry, with so many nodes.
fn cluster(regions: &[(&str, usize)]) -> Vec<NodeRecord> {
    let places = regions.iter().flat_map(|(region, size)| std::iter::repeat_n(*region, *size));
    places
        .enumerate()
        .map(|(i, region)| NodeRecord {
            id: NodeId(i as u64 + 1),
            name: format!("n{i}").parse().unwrap(),
            region: region.parse().unwrap(),
            zone: None,
            addr: String::new(),
            capacity: 1 << 40,
            state: NodeState::Up,
        })
        .collect()
}
fn even(regions: usize, each: usize) -> Vec<NodeRecord> {
    let names = ["a/1", "b/1", "c/1", "d/1", "e/1"];
    cluster(&names[..regions].iter().map(|name| (*name, each)).collect::<Vec<_>>())
}
fn compiled(goal: &str, nodes: &[NodeRecord]) -> Result<(u8, u8, u8), PolicyError> {
    compile(&goal.parse().unwrap(), nodes).map(Into::into)
}

#[test]
fn goals_are_read_and_written() {
    for text in [
        "1 region + 1 node",
        "1 provider",
        "2 regions + 1 node",
        "1 node",
        "2 nodes",
        "1 provider + 1 region",
    ] {
        assert_eq!(text.parse::<Policy>().unwrap().to_string(), text);
    }
    for text in ["1 region", "one region", "ONE Region", "1\u{a0}region"] {
        assert_eq!(text.parse(), Ok(Policy::default()), "{text}");
    }
    for text in ["1 cloud", "One Cloud", "1 PROVIDER"] {
        assert_eq!(text.parse(), Ok(Policy::ONE_PROVIDER), "{text}");
    }
    assert_eq!(" 2 node +  1 regions ".parse::<Policy>().unwrap().to_string(), "1 region + 2 nodes");
    for text in
        ["", "region", "1", "0 regions", "1 zone", "-1 nodes", "1 node + 1 node", "1 region +", "99 nodes"]
    {
        assert!(text.parse::<Policy>().is_err(), "{text:?}");
    }
}

#[test]
fn the_examples_of_the_design() {
    assert_eq!(compiled("1 region", &even(3, 2)), Ok((4, 2, 2)));
    assert_eq!(compiled("1 region + 1 node", &even(3, 4)), Ok((7, 5, 4)));
    assert_eq!(compiled("1 region + 1 node", &even(4, 3)), Ok((8, 4, 3)));
    assert_eq!(compiled("1 region + 2 nodes", &even(5, 3)), Ok((10, 5, 3)));
    assert_eq!(compiled("1 region + 1 node", &even(3, 2)), Ok((3, 3, 2)));
    assert_eq!(compiled("2 regions + 1 node", &even(5, 4)), Ok((11, 9, 4)));
}

#[test]
fn uneven_regions_are_not_taken_for_even_ones() {
    // Five nodes in one region help little: it may not hold more than what the others can make up
    // for.
    assert_eq!(compiled("1 region", &cluster(&[("a/1", 5), ("b/1", 1), ("c/1", 1)])), Ok((2, 1, 1)));
    assert_eq!(compiled("1 region", &cluster(&[("a/1", 4), ("b/1", 2), ("c/1", 2)])), Ok((4, 2, 2)));
    assert_eq!(compiled("1 region", &cluster(&[("a/1", 3), ("b/1", 3)])), Ok((3, 3, 3)));
}

#[test]
fn a_provider_takes_all_its_regions_along() {
    let nodes = cluster(&[("a/1", 2), ("a/2", 2), ("b/1", 2), ("b/2", 2), ("c/1", 2), ("c/2", 2)]);
    assert_eq!(compiled("1 provider", &nodes), Ok((8, 4, 4)));
    assert_eq!(compiled("1 region", &nodes), Ok((10, 2, 2)));
    // A provider and, besides, a region of another one.
    assert_eq!(compiled("1 provider + 1 region", &nodes), Ok((6, 6, 2)));
    let lopsided = cluster(&[("a/1", 2), ("a/2", 2), ("a/3", 2), ("b/1", 2)]);
    assert_eq!(compiled("1 provider", &lopsided), Ok((2, 2, 2)));
}

#[test]
fn nodes_that_leave_do_not_count_and_silent_ones_do() {
    let mut nodes = even(3, 3);
    nodes[0].state = NodeState::Draining;
    nodes[3].state = NodeState::Lost;
    nodes[6].state = NodeState::Retired;
    nodes[7].state = NodeState::Down;
    assert_eq!(compiled("1 region", &nodes), Ok((4, 2, 2)));
}

#[test]
fn the_nodes_of_a_zone_fail_together() {
    let zoned = |mut nodes: Vec<NodeRecord>, zones: usize| {
        for (at, node) in nodes.iter_mut().enumerate() {
            node.zone = format!("machine{}", at % zones).parse().ok();
        }
        nodes
    };
    assert_eq!(compiled("1 node", &zoned(even(1, 6), 3)), Ok((4, 2, 6)));
    assert_eq!(compiled("2 nodes", &zoned(even(1, 6), 3)), Ok((2, 4, 6)));
    assert_eq!(compiled("1 node", &zoned(even(1, 6), 1)), Ok((5, 1, 6)), "no code survives the only zone");
    assert_eq!(compiled("1 region", &zoned(even(3, 2), 1)), Ok((4, 2, 2)));
}

#[test]
fn refusals_name_reason_and_nearest_goal() {
    let nearest = |goal: &str, nodes: &[NodeRecord]| match compiled(goal, nodes) {
        Err(PolicyError::Impossible { nearest, reason, .. }) => (nearest.map(|p| p.to_string()), reason),
        other => panic!("{other:?}"),
    };
    let (goal, reason) = nearest("1 region", &even(1, 6));
    assert_eq!(goal.as_deref(), Some("1 node"));
    assert!(reason.contains("at least 2 regions") && reason.contains("is 1 region"), "{reason}");
    assert_eq!(nearest("1 region + 9 nodes", &even(3, 2)).0.as_deref(), Some("1 region + 3 nodes"));
    assert_eq!(nearest("3 regions + 1 node", &even(3, 2)).0.as_deref(), Some("2 regions + 1 node"));
    let one_provider = cluster(&[("a/1", 2), ("a/2", 2), ("a/3", 2)]);
    assert_eq!(nearest("1 provider", &one_provider).0.as_deref(), Some("1 region"));
    assert_eq!(nearest("1 node", &even(1, 1)).0, None);
    assert_eq!(nearest("1 node", &[]).0, None);
    let nothing = Policy { regions: 0, ..Policy::default() };
    assert_eq!(compile(&nothing, &even(3, 2)), Err(PolicyError::Nothing));
    let huge = Policy { regions: 255, nodes: 255, providers: 255, floor_nodes: 255 };
    assert!(compile(&huge, &even(5, 20)).is_err());
}

#[test]
fn the_floor_raises_parity() {
    let policy = Policy { floor_nodes: 3, ..Policy::default() };
    assert_eq!(compile(&policy, &even(3, 2)).map(Into::into), Ok((3u8, 3u8, 2u8)));
}

#[test]
fn explanations_state_the_redundancy_margin() {
    let says = |goal: &str, nodes: &[NodeRecord]| {
        let policy = goal.parse().unwrap();
        explain(compile(&policy, nodes).unwrap(), &policy, nodes)
    };
    let text = says("1 region", &even(3, 2));
    assert!(text.contains("1.50×") && text.contains("after that no redundancy is left"), "{text}");
    assert!(says("1 region + 1 node", &even(3, 4)).ends_with("any 1 region and of 1 node more"));
    assert!(says("2 nodes", &even(1, 6)).ends_with("any 2 nodes"));
    let scheme = Scheme::new(4, 2, 2).unwrap();
    assert!(explain(scheme, &Policy::default(), &even(2, 3)).contains("can place only 4 of the 6"));
    assert!(explain(scheme, &"2 regions".parse().unwrap(), &even(3, 2)).contains("does not survive"));
}

/// Most shards that f regions can hold, by trying every set of regions.
fn worst_by_trial(sizes: &[usize], f: usize, n: usize, spread: usize) -> usize {
    let sets = (0u32..1 << sizes.len()).filter(|set| set.count_ones() as usize == f.min(sizes.len()));
    let held = |set: u32| (0..sizes.len()).filter(|r| set >> r & 1 == 1).map(|r| sizes[r].min(spread)).sum();
    sets.map(held).max().unwrap_or(0usize).min(n)
}

#[test]
fn a_scheme_that_cannot_survive_what_the_policy_names_is_not_admitted() {
    let policy = |goal: &str| goal.parse::<Policy>().unwrap();
    let scheme = |k, m, spread| Scheme::new(k, m, spread).unwrap();
    assert!(policy("1 region").admits(scheme(4, 2, 2)) && !policy("1 region").admits(scheme(4, 1, 2)));
    assert!(policy("1 region").admits(scheme(1, 1, 1)), "two copies in two regions survive one region");
    assert!(!policy("1 region + 1 node").admits(scheme(1, 1, 1)));
    assert!(!policy("2 nodes").admits(scheme(4, 1, 1)) && !policy("1 provider").admits(scheme(9, 2, 3)));
    assert!(!Policy { floor_nodes: 3, ..policy("1 region") }.admits(scheme(4, 2, 2)));
}

/// By region: its provider and its number of nodes.
type Shape = Vec<(u8, usize)>;

fn cluster_of(shape: &Shape) -> Vec<NodeRecord> {
    let names: Vec<String> = shape.iter().enumerate().map(|(i, (p, _))| format!("p{p}/r{i}")).collect();
    cluster(&names.iter().zip(shape).map(|(name, (_, size))| (name.as_str(), *size)).collect::<Vec<_>>())
}

/// Shards left after the worst loss that the policy names, by trying every set of providers.
fn left_by_trial(shape: &Shape, shards: &[usize], policy: &Policy) -> usize {
    let left = |lost: u32| {
        let stays = shape.iter().zip(shards).filter(|((provider, _), _)| lost >> provider & 1 == 0);
        let mut regions: Vec<usize> = stays.map(|(_, held)| *held).collect();
        regions.sort_unstable();
        regions.iter().rev().skip(policy.regions.into()).sum::<usize>().saturating_sub(policy.nodes.into())
    };
    (0..16u32).filter(|lost| lost.count_ones() <= policy.providers.into()).map(left).min().unwrap()
}

/// Every way to put at most one shard on each node, as shards by region.
fn all_placements(shape: &Shape) -> Vec<Vec<usize>> {
    shape.iter().fold(vec![vec![]], |found, (_, size)| {
        found.iter().flat_map(|start| (0..=*size).map(move |held| [start, &[held][..]].concat())).collect()
    })
}

/// The most shards that one provider and that one region holds.
fn fullest(shape: &Shape, shards: &[usize]) -> (usize, usize) {
    let of = |p| shape.iter().zip(shards).filter(|((provider, _), _)| *provider == p).map(|(_, n)| n).sum();
    ((0..4).map(of).max().unwrap(), *shards.iter().max().unwrap())
}

/// The least overhead as (n, k), by exhaustive search. If a policy names providers and regions, each counts
/// as being as full as the fullest. A scheme records only those limits, and repair onto new nodes may reach them.
fn cheapest_by_trial(shape: &Shape, policy: &Policy) -> Option<(usize, usize)> {
    let describe = |shards: &Vec<usize>| {
        (shards.iter().sum::<usize>(), left_by_trial(shape, shards, policy), fullest(shape, shards))
    };
    let all: Vec<_> = all_placements(shape).iter().map(describe).collect();
    let guaranteed = |&(n, k, (provider, region)): &(usize, usize, (usize, usize))| {
        let lost =
            provider * policy.providers as usize + region * policy.regions as usize + policy.nodes as usize;
        let is_mixed = policy.providers > 0 && policy.regions > 0;
        (n, if is_mixed { n.saturating_sub(lost) } else { k })
    };
    all.iter().map(guaranteed).filter(|(_, k)| *k > 0).min_by(|a, b| (a.0 * b.1).cmp(&(b.0 * a.1)))
}

#[test]
fn a_code_that_is_enough_only_until_a_region_grows_is_not_chosen() {
    let shape = vec![(2, 2), (2, 2), (0, 1), (0, 1), (0, 1), (1, 2)];
    let policy = Policy { providers: 1, regions: 2, nodes: 0, floor_nodes: 1 };
    // 2+7 fits these nodes. One shard that moves within its limits would break the promise.
    assert_eq!(left_by_trial(&shape, &[2, 2, 1, 1, 1, 2], &policy), 2);
    assert_eq!(left_by_trial(&shape, &[2, 2, 2, 1, 0, 2], &policy), 1);
    assert_eq!(compile(&policy, &cluster_of(&shape)).unwrap().to_string(), "1+4");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn on_any_topology_data_survives_what_is_named_at_the_least_overhead(
        shape in proptest::collection::vec((0u8..4, 1usize..4), 2..7),
        (providers, regions) in prop::sample::select(&[(1, 0), (1, 0), (2, 0), (1, 1), (0, 1), (0, 2), (1, 2)][..]),
        nodes in 0u8..2,
        stripe: [u8; 16],
    ) {
        let policy = Policy { providers, regions, nodes, floor_nodes: 1 };
        let cluster = cluster_of(&shape);
        let cheapest = cheapest_by_trial(&shape, &policy);
        let Ok(scheme) = compile(&policy, &cluster) else {
            prop_assert_eq!(cheapest, None);
            return Ok(());
        };
        let (n, k) = cheapest.unwrap();
        prop_assert_eq!(scheme.n() * k, n * scheme.k(), "{} against {} of {}", scheme, k, n);
        let placed = assign(StripeId(stripe), scheme, 1, &candidates(&cluster), &[], &|_, _| false);
        prop_assert_eq!(placed.level, Level::Full);
        let mut shards = vec![0; shape.len()];
        for id in placed.nodes.iter().flatten() {
            let (_, region) = cluster[id.0 as usize - 1].region.as_str().split_once("/r").unwrap();
            shards[region.parse::<usize>().unwrap()] += 1;
        }
        prop_assert!(left_by_trial(&shape, &shards, &policy) >= scheme.k(), "{scheme}: {shards:?}");
    }

    #[test]
    fn three_providers_of_two_nodes_or_more_cost_one_and_a_half(
        regions in proptest::array::uniform3(proptest::collection::vec(0usize..5, 2..12)),
    ) {
        let named = regions.iter().enumerate().flat_map(|(p, of)| of.iter().map(move |r| format!("p{p}/r{r}")));
        let named: Vec<String> = named.collect();
        let nodes = cluster(&named.iter().map(|name| (name.as_str(), 1)).collect::<Vec<_>>());
        let scheme = compile(&Policy::ONE_PROVIDER, &nodes).unwrap();
        prop_assert_eq!(scheme.n() * 2, scheme.k() * 3);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn every_compiled_scheme_is_admitted(
        sizes in proptest::collection::vec((0u8..3, 1usize..6), 1..7), regions in 0u8..3, nodes in 0u8..3,
        providers in 0u8..3, floor_nodes in 0u8..4,
    ) {
        let named: Vec<(String, usize)> =
            sizes.iter().enumerate().map(|(i, (p, size))| (format!("p{p}/r{i}"), *size)).collect();
        let named: Vec<(&str, usize)> = named.iter().map(|(name, size)| (name.as_str(), *size)).collect();
        let policy = Policy { regions, nodes, providers, floor_nodes };
        if let Ok(scheme) = compile(&policy, &cluster(&named)) {
            prop_assert!(policy.admits(scheme), "{policy} {scheme} spread {}", scheme.spread());
        }
    }

    /// The worst loss is not always the largest provider plus the largest remaining region.
    #[test]
    fn a_stripe_is_kept_if_no_choice_of_what_is_named_takes_too_much(
        shards in proptest::collection::vec((0u8..3, 0u8..3), 4..14), regions in 0u8..3, nodes in 0u8..3,
        providers in 1u8..3,
    ) {
        let held: Vec<Region> = shards.iter().map(|(p, r)| format!("p{p}/r{r}").parse().unwrap()).collect();
        let policy = Policy { regions, nodes, providers, floor_nodes: 1 };
        // Three bits say which providers are lost, and nine which regions.
        let left = |choice: u32| {
            let whole = choice & 7;
            let single = choice >> 3;
            let is_named = whole.count_ones() <= u32::from(providers) && single.count_ones() <= u32::from(regions);
            let stays = |&&(p, r): &&(u8, u8)| whole >> p & 1 == 0 && single >> (3 * p + r) & 1 == 0;
            is_named.then(|| shards.iter().filter(stays).count())
        };
        let least = (0..1 << 12).filter_map(left).min().unwrap();
        for k in 1..14 {
            prop_assert_eq!(policy.is_kept(&held, k), least >= k + usize::from(nodes), "{} {}", policy, k);
        }
    }

    #[test]
    fn a_compiled_scheme_can_be_placed_and_survives_and_none_is_cheaper(
        sizes in proptest::collection::vec(1usize..6, 1..6), f in 0u8..3, g in 0u8..3
    ) {
        let names = ["a/1", "b/1", "c/1", "d/1", "e/1"];
        let nodes = cluster(&names.into_iter().zip(sizes.iter().copied()).collect::<Vec<_>>());
        let policy = Policy { regions: f, nodes: g, providers: 0, floor_nodes: 1 };
        prop_assume!(f + g > 0);
        let slots = |spread: usize| sizes.iter().map(|s| (*s).min(spread)).sum::<usize>();
        let works = |k: usize, m: usize, spread: usize| {
            slots(spread) >= k + m && worst_by_trial(&sizes, f.into(), k + m, spread) + usize::from(g) <= m
        };
        let best = compile(&policy, &nodes);
        if let Ok(scheme) = best {
            prop_assert!(works(scheme.k(), scheme.m(), scheme.spread().into()));
        }
        let (n0, k0) = best.map_or((usize::MAX >> 8, 1), |s| (s.n(), s.k()));
        for n in 2..=nodes.len().min(STRIPE_WIDTH_DEFAULT) {
            for m in 1..n {
                for spread in 1..=n {
                    let k = n - m;
                    prop_assert!(!works(k, m, spread) || n * k0 >= n0 * k, "{k}+{m} spread {spread} is cheaper");
                }
            }
        }
    }
}
