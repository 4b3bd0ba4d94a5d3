//! Estimates the traffic of copying chunks into a new pack, and finds the node for which it costs least. Pure.

use farshore_core::catalogue::{PackRecord, Upkeep};
use farshore_core::erasure::Scheme;
use farshore_core::id::NodeId;
use farshore_core::placement::{Candidate, assign};
use farshore_core::topology::{NodeRecord, Region};
use farshore_core::units::total;
use std::collections::BTreeMap;

/// Bytes on each link between regions.
pub(crate) type Links = BTreeMap<(Region, Region), u64>;

/// A node in the region `home` reads the chunks, and writes the new shards.
pub(crate) struct Recoder<'a> {
    pub home: &'a Region,
    pub nodes: &'a [NodeRecord],
    pub upkeep: &'a Upkeep,
}

impl Recoder<'_> {
    /// The traffic if so many bytes of each of these packs are written in this scheme.
    ///
    /// A whole pack is read from its k cheapest shards, and a part of one from its data shards.
    pub(crate) fn links(
        &self,
        packs: &[(&PackRecord, u64)],
        scheme: Scheme,
        candidates: &[Candidate],
    ) -> Links {
        let mut links = Links::new();
        for (pack, len) in packs {
            let old = pack.stripe.scheme;
            let mut sources = Vec::from_iter(pack.stripe.shards.iter().filter_map(|shard| shard.node));
            if *len > pack.len - pack.len / 10 {
                sources.sort_by_key(|id| self.read_cost(*id));
            }
            for from in sources.into_iter().take(old.k()).filter_map(|id| self.region(id)) {
                *links.entry((from.clone(), self.home.clone())).or_default() += old.shard_len(*len);
            }
        }
        let Some((first, _)) = packs.first() else { return links };
        let len = total(packs.iter().map(|(_, len)| *len));
        let targets = assign(first.stripe.id, scheme, 1, candidates, &[], &|_, _| false).nodes;
        for to in targets.into_iter().flatten().filter_map(|id| self.region(id)) {
            *links.entry((self.home.clone(), to.clone())).or_default() += scheme.shard_len(len);
        }
        links.retain(|(from, to), _| from != to);
        links
    }

    /// Ranks the sources by their price, and then by their distance.
    pub(crate) fn read_cost(&self, id: NodeId) -> u64 {
        let cost = |region| self.upkeep.read_price(region).saturating_mul(2) | u64::from(region != self.home);
        self.region(id).map_or(u64::MAX, cost)
    }

    fn region(&self, id: NodeId) -> Option<&Region> {
        self.nodes.iter().find(|node| node.id == id).map(|node| &node.region)
    }
}

/// What this traffic costs, in millionths of the currency unit.
pub(crate) fn price(upkeep: &Upkeep, links: &Links) -> u64 {
    total(links.iter().map(|((from, to), bytes)| upkeep.price_micros(from, to, *bytes)))
}

/// The worker whose traffic costs least, and that traffic. Of those that cost about the same, it is the one
/// with the lowest `load`, and then the one that sends the fewest bytes between regions.
pub(crate) fn cheapest<'a, L: Ord>(
    workers: &[&'a NodeRecord],
    upkeep: &Upkeep,
    links_from: impl Fn(&Region) -> Links,
    load: impl Fn(NodeId) -> L,
) -> Option<(&'a NodeRecord, Links)> {
    let mut links = BTreeMap::new();
    for node in workers {
        links.entry(&node.region).or_insert_with(|| links_from(&node.region));
    }
    let least = links.values().map(|links| price(upkeep, links)).min()?;
    links.retain(|_, links| price(upkeep, links) <= least.saturating_add(least / 10));
    let cheap = workers.iter().filter_map(|node| Some((*node, links.get(&node.region)?)));
    let (node, links) = cheap.min_by_key(|(node, links)| (load(node.id), total(links.values().copied())))?;
    Some((node, links.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::LinkBudget;
    use farshore_core::topology::NodeState;

    #[test]
    fn the_price_decides_before_the_load() {
        let regions = ["a/x", "b/x", "b/x"].map(|name| name.parse::<Region>().unwrap());
        let node = |id: u64| NodeRecord {
            id: NodeId(id),
            name: "n".parse().unwrap(),
            region: regions[id as usize].clone(),
            zone: None,
            addr: String::new(),
            capacity: 1,
            state: NodeState::Up,
        };
        let nodes = [0, 1, 2].map(node);
        let to: Region = "c/x".parse().unwrap();
        let choose = |micros_gib, loads: [u8; 3]| {
            let from = regions[0].clone();
            let link = LinkBudget { from, to: to.clone(), bytes_s: None, bytes_day: None, micros_gib };
            let upkeep = Upkeep { links: vec![link], ..Upkeep::default() };
            let links = |home: &Region| Links::from([((home.clone(), to.clone()), 1 << 30)]);
            cheapest(&nodes.each_ref(), &upkeep, links, |id| loads[id.0 as usize]).unwrap().0.id.0
        };
        assert_eq!([choose(0, [0, 1, 1]), choose(90_000, [0, 2, 1])], [0, 2]);
    }
}
