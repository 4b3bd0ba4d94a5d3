//! Checks each rule for choosing voters, and compares the choice with an exhaustive search.

use super::*;
use NodeState::*;
use proptest::prelude::*;

fn node(id: u64, region: &str, state: NodeState) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        name: "n".parse().unwrap(),
        region: region.parse().unwrap(),
        zone: None,
        addr: format!("n{id}:1"),
        capacity: 1,
        state,
    }
}
fn ids(ids: &[u64]) -> BTreeSet<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}
/// The chosen voters when every replica is up to date.
fn chosen(nodes: &[NodeRecord], voters: &[u64]) -> Vec<u64> {
    let fresh = nodes.iter().map(|node| node.id).collect();
    choose_voters(nodes, &ids(voters), &fresh).into_iter().map(|id| id.0).collect()
}

#[test]
fn the_only_voter_keeps_leading_while_it_sends_the_catalogue_to_others() {
    let nodes = [node(1, "a/a", Up), node(2, "b/b", Up), NodeRecord { capacity: 0, ..node(3, "c/c", Up) }];
    assert_eq!(next_voters_for(&[], &nodes, &ids(&[1]), &ids(&[1, 3])), None);
    assert_eq!(next_voters_for(&[], &nodes, &ids(&[1]), &ids(&[1, 2, 3])), Some(ids(&[1, 2])));
}

#[test]
fn a_lost_voter_is_replaced_in_its_region_or_else_in_another() {
    let mut nodes = vec![node(1, "a/a", Up), node(2, "b/b", Lost), node(3, "c/c", Up), node(4, "b/b", Up)];
    nodes.push(node(5, "c/c", Up));
    assert_eq!(chosen(&nodes, &[1, 2, 3]), [1, 3, 4]);
    nodes.remove(3);
    assert_eq!(chosen(&nodes, &[1, 2, 3]), [1, 3, 5]);
    // The region comes back and gets its vote again.
    nodes.push(node(6, "b/b", Up));
    assert_eq!(chosen(&nodes, &[1, 3, 5]), [1, 3, 6]);
    let behind = choose_voters(&nodes, &ids(&[1, 3, 5]), &ids(&[1, 3, 5]));
    assert_eq!(behind, ids(&[1, 3, 5]), "a lagging learner gets no vote");
}

#[test]
fn a_lost_voter_without_a_replacement_keeps_its_vote_while_that_costs_nothing() {
    let three = [node(1, "a/a", Up), node(2, "b/b", Lost), node(3, "c/c", Up)];
    assert_eq!(chosen(&three, &[1, 2, 3]), [1, 2, 3]);
    let five: Vec<_> =
        (1..6).map(|id| node(id, &format!("p/{id}"), if id < 3 { Lost } else { Up })).collect();
    assert_eq!(
        chosen(&five, &[1, 2, 3, 4, 5]),
        [3, 4, 5],
        "three of three survive a loss, three of five do not"
    );
    let four: Vec<_> =
        (1..6).map(|id| node(id, &format!("p/{id}"), if id < 2 { Lost } else { Up })).collect();
    assert_eq!(chosen(&four, &[1, 2, 3, 4, 5]), [1, 2, 3, 4, 5]);
}

#[test]
fn the_number_follows_the_regions_and_is_odd() {
    let of = |regions: u64, each: u64| {
        let nodes: Vec<_> =
            (0..regions * each).map(|i| node(i + 1, &format!("p{}/r", i % regions), Up)).collect();
        chosen(&nodes, &[1]).len()
    };
    assert_eq!([of(1, 1), of(1, 2), of(1, 5), of(2, 1), of(2, 2), of(3, 1), of(4, 3)], [1, 1, 3, 1, 3, 3, 3]);
    assert_eq!([of(5, 1), of(6, 2), of(7, 1), of(9, 2)], [5, 5, 7, 7]);
}

#[test]
fn providers_are_spread_when_there_are_more_regions_than_votes() {
    let nodes = [node(1, "aws/a", Up), node(2, "aws/b", Up), node(3, "gcp/c", Up), node(4, "home/d", Up)];
    assert_eq!(chosen(&nodes, &[1, 2, 3]), [1, 3, 4]);
}

#[test]
fn no_provider_has_a_majority_however_many_regions_it_has() {
    let cluster = |regions: &[&str]| (1..).zip(regions).map(|(id, r)| node(id, r, Up)).collect::<Vec<_>>();
    let five = cluster(&["aws/eu", "aws/us", "aws/ap", "gcp/eu", "azure/eu"]);
    assert_eq!(chosen(&five, &[1, 2, 3, 4, 5]), [1, 4, 5]);
    let seven = cluster(&["aws/eu", "aws/us", "aws/ap", "gcp/eu", "gcp/eu", "azure/eu", "azure/eu"]);
    assert_eq!(chosen(&seven, &[1, 2, 3, 4, 6]), [1, 2, 4, 5, 6]);
    let all = ids(&[1, 2, 3, 4, 5]);
    let two_regions = choose_voters_for(&["2 regions".parse().unwrap()], &five, &ids(&[1]), &all);
    assert_eq!(two_regions, all, "what a policy names comes first");
}

/// With more voters than needed, a draining node would keep its vote and never retire.
#[test]
fn no_more_voters_are_added_than_a_policy_needs() {
    let state = |id| if id == 7 { Draining } else { Up };
    let nodes: Vec<_> = (1..=7).map(|id| node(id, &format!("p{}/r", id % 3), state(id))).collect();
    let all = ids(&[1, 2, 3, 4, 5, 6, 7]);
    let voters = choose_voters_for(&["2 nodes".parse().unwrap()], &nodes, &all, &all);
    assert_eq!(voters, ids(&[1, 2, 3, 4, 5]));
}

#[test]
fn two_regions_and_a_witness_have_one_vote_each() {
    let mut nodes: Vec<_> = (1..7).map(|id| node(id, &format!("p/{}", id % 2), Up)).collect();
    assert_eq!(chosen(&nodes, &[1, 2, 3]), [1, 2, 3], "two votes in one region");
    nodes.push(NodeRecord { capacity: 0, ..node(9, "w/w", Up) });
    assert_eq!(chosen(&nodes, &[1, 2, 3]), [1, 2, 9]);
    let mut same = vec![node(1, "a/a", Up), node(2, "b/b", Up), node(3, "c/c", Up)];
    same.push(NodeRecord { capacity: 0, ..node(4, "c/c", Up) });
    assert_eq!(chosen(&same, &[1, 2, 3]), [1, 2, 4], "a witness is preferred");
}

#[test]
fn a_draining_node_hands_over_its_vote_if_another_can_take_it() {
    let mut nodes = vec![node(1, "a/a", Draining), node(2, "b/b", Up), node(3, "c/c", Up)];
    assert_eq!(chosen(&nodes, &[1, 2, 3]), [1, 2, 3]);
    assert!(!can_spare(&nodes, &ids(&[1, 2, 3]), NodeId(1)));
    nodes.push(node(4, "c/c", Up));
    assert_eq!(chosen(&nodes, &[1, 2, 3]), [2, 3, 4]);
    assert!(can_spare(&nodes, &ids(&[1, 2, 3]), NodeId(1)));
    assert!(can_spare(&nodes, &ids(&[2, 3, 4]), NodeId(1)), "it has no vote");
}

#[test]
fn initial_voters_that_are_not_in_the_catalogue_yet_stay() {
    assert_eq!(chosen(&[node(1, "a/a", Up), node(9, "a/a", Up)], &[1, 2, 3]), [1, 2, 3]);
    assert_eq!(chosen(&[], &[1, 2, 3]), [1, 2, 3]);
}

/// The cost of a set, most important criterion first. Independent of the code under test.
fn cost(before: &BTreeSet<NodeId>, set: &[&NodeRecord]) -> Vec<usize> {
    let count = |of: &dyn Fn(&NodeRecord) -> bool| set.iter().filter(|n| of(n)).count();
    let squares = |domain: &dyn Fn(&NodeRecord) -> String| {
        let mut sizes = BTreeMap::<String, usize>::new();
        set.iter().for_each(|n| *sizes.entry(domain(n)).or_default() += 1);
        sizes.values().map(|size| size * size).sum::<usize>()
    };
    vec![
        count(&|n| n.state == Lost),
        count(&|n| n.state == Draining),
        squares(&|n| n.region.to_string()),
        squares(&|n| n.region.provider().to_string()),
        squares(&|n| format!("{} {:?}", n.region, n.zone)),
        count(&|n| n.capacity > 0),
        count(&|n| !before.contains(&n.id)),
    ]
}

/// Whether the set keeps a majority of working voters, by trying every loss that the policy names.
fn survives(policy: &Policy, set: &[&NodeRecord]) -> bool {
    fn least(policy: Policy, left: Vec<&NodeRecord>) -> usize {
        let without = |policy: Policy, domain: fn(&Region) -> &str| {
            let lose = |lost: &&NodeRecord| {
                least(
                    policy,
                    left.iter().copied().filter(|n| domain(&n.region) != domain(&lost.region)).collect(),
                )
            };
            left.iter().map(lose).min().unwrap_or(0)
        };
        match policy {
            Policy { providers: p @ 1.., .. } => {
                without(Policy { providers: p - 1, ..policy }, Region::provider)
            }
            Policy { regions: r @ 1.., .. } => without(Policy { regions: r - 1, ..policy }, Region::as_str),
            _ => left.len().saturating_sub(policy.nodes.into()),
        }
    }
    least(*policy, set.iter().copied().filter(|n| matches!(n.state, Up | Suspect | Down)).collect()) * 2
        > set.len()
}

/// Every odd set of at most seven.
fn odd_sets<'a>(able: &[&'a NodeRecord]) -> Vec<Vec<&'a NodeRecord>> {
    let odd = (1u32..1 << able.len()).filter(|bits| bits.count_ones() % 2 == 1 && bits.count_ones() <= 7);
    odd.map(|bits| (0..able.len()).filter(|i| bits >> i & 1 == 1).map(|i| able[i]).collect()).collect()
}

fn any_node(id: u64) -> impl Strategy<Value = NodeRecord> {
    let state = prop_oneof![5 => Just(Up), 1 => Just(Suspect), 1 => Just(Down), 2 => Just(Lost), 1 => Just(Draining), 1 => Just(Retired)];
    (0..5usize, state, prop::option::of(0..2u8), prop::bool::weighted(0.15)).prop_map(
        move |(region, state, zone, witness)| NodeRecord {
            zone: zone.map(|zone| format!("z{zone}").parse().unwrap()),
            capacity: u64::from(!witness),
            ..node(id, ["a/1", "a/2", "b/1", "b/2", "c/1"][region], state)
        },
    )
}

/// Generates the nodes, the voters, and the up-to-date replicas.
fn world() -> impl Strategy<Value = (Vec<NodeRecord>, BTreeSet<NodeId>, BTreeSet<NodeId>)> {
    (1..9u64).prop_flat_map(|count| {
        let nodes = (1..=count).map(any_node).collect::<Vec<_>>();
        let some = |weight| prop::collection::vec(prop::bool::weighted(weight), count as usize);
        (nodes, some(0.5), some(0.7)).prop_map(|(nodes, votes, fresh)| {
            let of = |flags: Vec<bool>| -> BTreeSet<NodeId> {
                nodes.iter().zip(flags).filter(|(_, flag)| *flag).map(|(n, _)| n.id).collect()
            };
            let mut voters = of(votes);
            voters.insert(nodes[0].id);
            let fresh = of(fresh);
            (nodes.clone(), voters, fresh)
        })
    })
}

fn living(nodes: &[NodeRecord], voters: &BTreeSet<NodeId>) -> usize {
    nodes.iter().filter(|n| voters.contains(&n.id) && !matches!(n.state, Lost | Retired)).count()
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(22),
        ..ProptestConfig::with_cases(512)
    })]

    #[test]
    fn nothing_better_can_be_chosen((nodes, voters, fresh) in world()) {
        let may = |n: &&NodeRecord| {
            n.state != Retired && (voters.contains(&n.id) || (n.state == Up && fresh.contains(&n.id)))
        };
        let able: Vec<&NodeRecord> = nodes.iter().filter(may).collect();
        let chosen = choose_voters(&nodes, &voters, &fresh);
        if able.is_empty() {
            prop_assert_eq!(chosen, voters);
            return Ok(());
        }
        let regions: BTreeSet<_> =
            nodes.iter().filter(|n| !matches!(n.state, Draining | Retired)).map(|n| &n.region).collect();
        let most = match regions.len() { 0..=4 => 3, 5 | 6 => 5, _ => 7 };
        // Rank by goals survived, then by spare voters, then by size, then by cost.
        let badness = |set: &Vec<&NodeRecord>| {
            let fails = [Policy::ONE_PROVIDER, Policy::default()].map(|goal| !survives(&goal, set));
            let spare = set.iter().filter(|n| n.state != Lost).count() as i32 - (set.len() as i32 / 2 + 1);
            (fails, set.len().max(most), -spare, -(set.len() as i32), cost(&voters, set))
        };
        let set: Vec<&NodeRecord> = nodes.iter().filter(|n| chosen.contains(&n.id)).collect();
        prop_assert_eq!(set.len(), chosen.len());
        prop_assert_eq!(badness(&set), odd_sets(&able).iter().map(badness).min().unwrap());
    }

    #[test]
    fn the_quorum_survives_a_policy_whenever_some_voters_do(
        places in prop::collection::vec((0..5u8, 0..3u8), 2..10),
        (providers, regions, further) in (0..3u8, 0..3u8, 0..2u8),
    ) {
        let nodes: Vec<_> = (1..).zip(places).map(|(id, (p, r))| node(id, &format!("p{p}/r{r}"), Up)).collect();
        let policy = Policy { providers, regions, nodes: further, floor_nodes: 1 };
        let fresh = nodes.iter().map(|node| node.id).collect();
        let mut voters = ids(&[1]);
        for step in 0.. {
            let Some(next) = next_voters_for(&[policy], &nodes, &voters, &fresh) else { break };
            voters = next;
            prop_assert!(step < 12, "no end");
        }
        let set: Vec<&NodeRecord> = nodes.iter().filter(|n| voters.contains(&n.id)).collect();
        let all = odd_sets(&nodes.iter().collect::<Vec<_>>());
        let domains = policy.whole_domains();
        prop_assert_eq!(survives(&domains, &set), all.iter().any(|set| survives(&domains, set)));
        // The cluster status uses this function.
        prop_assert_eq!(quorum_survives(&policy, set.len(), set.iter().map(|n| &n.region)), survives(&policy, &set));
    }

    #[test]
    fn steps_come_to_an_end_and_keep_the_living_in_the_majority((nodes, voters, fresh) in world()) {
        let wanted = choose_voters(&nodes, &voters, &fresh);
        let mut now = voters.clone();
        let mut steps = 0;
        while let Some(next) = next_voters_for(&[], &nodes, &now, &fresh) {
            let came: Vec<_> = next.difference(&now).copied().collect();
            let went: Vec<_> = now.difference(&next).copied().collect();
            prop_assert!(came.len() <= 1 && went.len() <= 1);
            for id in &came {
                let node = nodes.iter().find(|n| n.id == *id).unwrap();
                prop_assert!(node.state == Up && fresh.contains(id), "{node:?} is no voter");
            }
            if living(&nodes, &now) * 2 > now.len() {
                prop_assert!(living(&nodes, &next) * 2 > next.len(), "{now:?} to {next:?}");
            }
            prop_assert!(went.is_empty() || came.is_empty() || living(&nodes, &next) >= living(&nodes, &now));
            now = next;
            steps += 1;
            prop_assert!(steps < 12, "no end: {voters:?} to {wanted:?}, now {now:?}");
        }
        // Two healthy voters wait for a third.
        let fit: Vec<_> = nodes.iter().filter(|n| matches!(n.state, Up | Suspect | Down)).map(|n| n.id).collect();
        let waits = now.len() == 2 && fit.len() > 2 && now.iter().all(|id| fit.contains(id));
        prop_assert!(now.len() == wanted.len() || (waits && wanted.len() == 1), "{now:?}, not {wanted:?}");
    }
}
