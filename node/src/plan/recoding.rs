//! Estimates the traffic of re-encoding a pack, for the budgets and for predictions. Pure.

use farshore_core::catalogue::{PackRecord, Upkeep};
use farshore_core::erasure::Scheme;
use farshore_core::id::NodeId;
use farshore_core::placement::{assign, candidates};
use farshore_core::topology::{NodeRecord, Region};
use std::collections::BTreeMap;

/// The leader reads each pack, and writes the new shards.
pub(crate) struct Recoder<'a> {
    pub leader: &'a Region,
    pub nodes: &'a [NodeRecord],
    pub upkeep: &'a Upkeep,
}

impl Recoder<'_> {
    /// The bytes on each link between regions, if `len` bytes of a pack are written in this scheme.
    pub fn links(&self, pack: &PackRecord, len: u64, scheme: Scheme) -> BTreeMap<(Region, Region), u64> {
        let old = pack.stripe.scheme;
        let mut sources = Vec::from_iter(pack.stripe.shards.iter().filter_map(|shard| shard.node));
        sources.sort_by_key(|id| self.read_cost(*id));
        let targets = assign(pack.stripe.id, scheme, 1, &candidates(self.nodes), &[], &|_, _| false).nodes;
        let mut links = BTreeMap::<_, u64>::new();
        for from in sources.into_iter().take(old.k()).filter_map(|id| self.region(id)) {
            *links.entry((from.clone(), self.leader.clone())).or_default() += old.shard_len(len);
        }
        for to in targets.into_iter().flatten().filter_map(|id| self.region(id)) {
            *links.entry((self.leader.clone(), to.clone())).or_default() += scheme.shard_len(len);
        }
        links.retain(|(from, to), _| from != to);
        links
    }

    /// Ranks the sources by their price, and then by their distance.
    pub fn read_cost(&self, id: NodeId) -> u64 {
        let cost =
            |region| self.upkeep.read_price(region).saturating_mul(2) | u64::from(region != self.leader);
        self.region(id).map_or(u64::MAX, cost)
    }

    fn region(&self, id: NodeId) -> Option<&Region> {
        self.nodes.iter().find(|node| node.id == id).map(|node| &node.region)
    }
}
