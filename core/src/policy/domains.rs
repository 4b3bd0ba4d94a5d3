//! Counts of nodes, voters or shards per region and provider, and the worst loss among them.

use crate::erasure::Scheme;
use crate::topology::Region;
use std::collections::BTreeMap;

/// How far the shards of a stripe exceed the limits of its scheme, as sums of squares. Less is
/// better, and providers weigh more than regions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Excess {
    providers: usize,
    regions: usize,
}

impl Excess {
    /// For shards in these regions, each named once per shard.
    pub fn of<'a>(scheme: Scheme, regions: impl IntoIterator<Item = &'a Region>) -> Self {
        let domains = Domains::counting(regions);
        let above = |held: usize, limit: usize| held.saturating_sub(limit).pow(2);
        let by_provider = domains.providers.values().map(|sizes| sizes.iter().sum());
        Excess {
            providers: by_provider.map(|held| above(held, scheme.per_provider())).sum(),
            regions: domains.regions.values().map(|held| above(*held, scheme.spread().into())).sum(),
        }
    }

    /// Whether every limit is kept.
    pub fn is_none(self) -> bool {
        self == Excess::default()
    }
}

/// The number of items in each region.
pub(super) struct Domains<'a> {
    pub regions: BTreeMap<&'a Region, usize>,
    /// Sizes of the regions of each provider.
    pub providers: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> Domains<'a> {
    /// Counts one item per entry.
    pub(crate) fn counting(named: impl IntoIterator<Item = &'a Region>) -> Self {
        let mut domains = Domains { regions: BTreeMap::new(), providers: BTreeMap::new() };
        for region in named {
            *domains.regions.entry(region).or_default() += 1;
        }
        for (region, size) in &domains.regions {
            domains.providers.entry(region.provider()).or_default().push(*size);
        }
        domains
    }

    pub(crate) fn total(&self) -> usize {
        self.regions.values().sum()
    }

    /// Shards that fit on these nodes, one each, within the limits per provider and per region.
    pub(crate) fn slots(&self, per_provider: usize, per_region: usize) -> usize {
        let of_provider = |sizes: &Vec<usize>| sizes.iter().map(|size| per_region.min(*size)).sum();
        self.providers.values().map(|sizes| per_provider.min(of_provider(sizes))).sum()
    }

    /// Most shards of n that `providers` whole providers and `regions` further regions can hold, in
    /// the unluckiest placement that the spread limit allows.
    pub(crate) fn worst_loss(&self, providers: usize, regions: usize, n: usize, spread: usize) -> usize {
        // worst[p][f]: the most that p providers and f single regions of those seen so far can
        // hold. More than n of either is no worse than n, since each holds a shard.
        let p_max = providers.min(self.providers.len());
        let f_max = regions.min(self.regions.len());
        let mut worst = vec![vec![0usize; f_max + 1]; p_max + 1];
        for sizes in self.providers.values() {
            let mut held: Vec<usize> = sizes.iter().map(|size| (*size).min(spread)).collect();
            held.sort_unstable_by(|a, b| b.cmp(a));
            let whole: usize = held.iter().sum();
            for p in (0..=p_max).rev() {
                for f in (0..=f_max).rev() {
                    let mut most = worst[p][f];
                    let mut top = 0;
                    for (taken, shards) in held.iter().take(f).enumerate() {
                        top += shards;
                        most = most.max(worst[p][f - taken - 1] + top);
                    }
                    if p > 0 {
                        most = most.max(worst[p - 1][f] + whole);
                    }
                    worst[p][f] = most;
                }
            }
        }
        worst[p_max][f_max].min(n)
    }
}
