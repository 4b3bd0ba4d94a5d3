//! Plans the rebuild of a shard from per-region partial sums. This file does no I/O.
//!
//! Decoding is linear: a lost shard is a weighted sum of k others in GF(2^8). Each region can
//! therefore sum its own shards and send one shard-sized result. This is partial-parallel repair
//! (Mitra et al., "Partial-Parallel-Repair (PPR)", EuroSys 2016) with regions in place of racks.

use crate::catalogue::{PackRecord, StripeRecord};
use crate::erasure::Codec;
use crate::id::{NodeId, RepoId, ShardHash};
use crate::peer::Term;
use crate::topology::Region;
use std::collections::BTreeMap;

/// One region's contribution to a rebuilt shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegionSum {
    /// The region that holds the shards.
    pub region: Region,
    /// The shards and their coefficients. Never empty.
    pub terms: Vec<Term>,
    /// The node that computes and sends the sum, or `None` if the builder reads the shards itself.
    pub relay: Option<NodeId>,
}

/// A request to rebuild and store one shard.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BuildOrder {
    /// The pack it belongs to.
    pub pack: PackRecord,
    /// The shard's index.
    pub index: u8,
    /// The partial sums that add up to the shard. Empty if too few shards remain, in which case
    /// only an existing local copy can help.
    pub sums: Vec<RegionSum>,
}

/// The result of a rebuild.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Built {
    /// The hash of the stored shard.
    pub hash: ShardHash,
    /// Cross-region bytes received, by source region.
    pub crossed: BTreeMap<Region, u64>,
    /// Relays that sent a corrupt sum.
    pub liars: Vec<NodeId>,
    /// Whether the sums failed and the shards were read individually.
    pub singly: bool,
    /// Whether the builder already had the shard, so that nothing was transferred.
    pub kept: bool,
}

/// Plans the partial sums that add up to shard `want`, using the builder's region (`home`) and as
/// few others as possible. `holders` are the healthy shards; if `want` is among them, it is copied.
/// Returns `None` if they are too few or the record is inconsistent.
pub fn plan_sums(
    stripe: &StripeRecord,
    repo: RepoId,
    want: u8,
    holders: &[(u8, NodeId, Region)],
    home: &Region,
) -> Option<Vec<RegionSum>> {
    let chosen = match holders.iter().find(|(index, ..)| *index == want) {
        Some(copy) => vec![copy],
        None => nearest(holders, home, stripe.scheme.k())?,
    };
    let indexes: Vec<u8> = chosen.iter().map(|(index, ..)| *index).collect();
    let factors = if indexes[..] == [want] {
        vec![1]
    } else {
        Codec::new(stripe.scheme).coefficients(&indexes, want).ok()?
    };
    let mut sums = Vec::<RegionSum>::new();
    for ((index, node, region), factor) in chosen.into_iter().zip(factors) {
        let term = Term { node: *node, shard: stripe.shard(repo, *index)?, factor };
        match sums.last_mut().filter(|sum| sum.region == *region) {
            Some(sum) => sum.terms.push(term),
            None => sums.push(RegionSum { region: region.clone(), terms: vec![term], relay: None }),
        }
    }
    for sum in sums.iter_mut().filter(|sum| sum.region != *home) {
        // Vary the relay to spread the work.
        let turn = usize::from(stripe.id.0[0] ^ want);
        sum.relay = sum.terms.get(turn % sum.terms.len()).map(|term| term.node);
    }
    Some(sums)
}

/// Picks k shards from the builder's region first, then from the regions with the most shards. This
/// touches the fewest regions.
fn nearest<'a>(
    holders: &'a [(u8, NodeId, Region)],
    home: &Region,
    k: usize,
) -> Option<Vec<&'a (u8, NodeId, Region)>> {
    let mut by_region = BTreeMap::<&Region, Vec<_>>::new();
    for holder in holders {
        by_region.entry(&holder.2).or_default().push(holder);
    }
    let mut regions: Vec<_> = by_region.into_iter().collect();
    regions.sort_by_key(|(region, held)| (*region != home, std::cmp::Reverse(held.len())));
    let chosen: Vec<_> = regions.into_iter().flat_map(|(_, held)| held).take(k).collect();
    (chosen.len() == k).then_some(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalogue::ShardRecord;
    use crate::erasure::{Scheme, mul_add};
    use crate::host::task::splitmix;
    use crate::id::StripeId;
    use crate::shard::hash_shard;
    use bytes::Bytes;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    const REPO: RepoId = RepoId([2; 16]);

    fn region(no: usize) -> Region {
        format!("p/{no}").parse().unwrap()
    }

    /// A coded stripe whose shard i lies on node i + 1.
    fn stripe(k: u8, m: u8, seed: u64) -> (StripeRecord, Vec<Bytes>) {
        let scheme = Scheme::new(k, m, 1).unwrap();
        let pack: Vec<u8> = (0..usize::from(k) * 100).map(|i| splitmix(seed, i as u64) as u8).collect();
        let payloads = Codec::new(scheme).encode_pack(pack.into());
        let id = StripeId([seed as u8; 16]);
        let shard = |(index, payload): (usize, &Bytes)| ShardRecord {
            node: Some(NodeId(index as u64 + 1)),
            hash: hash_shard(crate::id::ShardId { stripe: id, index: index as u8 }, payload).0,
        };
        let shards = payloads.iter().enumerate().map(shard).collect();
        let shard_len = payloads[0].len() as u64;
        (StripeRecord { id, scheme, shard_len, generation: 1, shards }, payloads)
    }

    fn added_up(sums: &[RegionSum], payloads: &[Bytes]) -> Vec<u8> {
        let mut total = vec![0; payloads[0].len()];
        for term in sums.iter().flat_map(|sum| &sum.terms) {
            mul_add(term.factor, &payloads[usize::from(term.shard.id.index)], &mut total).unwrap();
        }
        total
    }

    #[test]
    fn one_shard_instead_of_five_crosses_for_nine_plus_six_in_three_regions() {
        let (stripe, payloads) = stripe(9, 6, 1);
        let holders: Vec<_> =
            (1..15u8).map(|i| (i, NodeId(u64::from(i) + 1), region(usize::from(i) / 5))).collect();
        let sums = plan_sums(&stripe, REPO, 0, &holders, &region(0)).unwrap();
        assert_eq!(sums.iter().map(|sum| sum.terms.len()).collect::<Vec<_>>(), [4, 5]);
        assert_eq!((sums[0].relay, sums[1].relay.is_some()), (None, true));
        assert_eq!(added_up(&sums, &payloads), payloads[0]);
    }

    #[test]
    fn a_shard_that_is_there_is_copied() {
        let (stripe, _) = stripe(2, 1, 1);
        let holders = [(0, NodeId(1), region(1)), (2, NodeId(3), region(2))];
        let sums = plan_sums(&stripe, REPO, 2, &holders, &region(1)).unwrap();
        let term = Term { node: NodeId(3), shard: stripe.shard(REPO, 2).unwrap(), factor: 1 };
        assert_eq!(sums, [RegionSum { region: region(2), terms: vec![term], relay: Some(NodeId(3)) }]);
        assert_eq!(plan_sums(&stripe, REPO, 1, &holders[..1], &region(1)), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn the_sums_are_the_shard_and_touch_as_few_regions_as_any_choice(
            k in 1u8..8, m in 1u8..5, places in proptest::collection::vec(0usize..5, 12), gone: u16, home in 0usize..5,
            seed in 1u64..200,
        ) {
            let (stripe, payloads) = stripe(k, m, seed);
            let n = usize::from(k + m);
            let want = (seed % n as u64) as u8;
            let left = (0..n as u8).filter(|i| *i != want && gone >> i & 1 == 0);
            let holders: Vec<_> = left.map(|i| (i, NodeId(u64::from(i) + 1), region(places[usize::from(i)]))).collect();
            let sums = plan_sums(&stripe, REPO, want, &holders, &region(home));
            prop_assert_eq!(sums.is_some(), holders.len() >= usize::from(k));
            let Some(sums) = sums else { return Ok(()) };
            prop_assert_eq!(added_up(&sums, &payloads), &payloads[usize::from(want)][..]);
            prop_assert_eq!(sums.iter().map(|sum| sum.terms.len()).sum::<usize>(), usize::from(k));
            let regions: BTreeSet<_> = sums.iter().map(|sum| &sum.region).collect();
            prop_assert_eq!(regions.len(), sums.len(), "one sum a region");
            for sum in &sums {
                let far = sum.region != region(home);
                prop_assert_eq!(sum.relay.is_some(), far);
                prop_assert!(sum.relay.is_none_or(|relay| sum.terms.iter().any(|term| term.node == relay)));
            }
            // Of all sets of other regions that suffice with the home region, none is smaller.
            let count = |set: u8| holders.iter().filter(|(i, ..)| {
                let place = places[usize::from(*i)];
                place == home || set >> place & 1 == 1
            }).count();
            let fewest = (0u8..32).filter(|set| count(*set) >= usize::from(k)).map(u8::count_ones).min().unwrap();
            let far = sums.iter().filter(|sum| sum.region != region(home)).count();
            prop_assert_eq!(far as u32, fewest);
        }
    }
}
