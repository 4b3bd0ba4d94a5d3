//! Works out which further stores are needed to read every pack.

use super::Offline;
use crate::catalogue::CatalogueError;
use farshore_core::catalogue::ShardRecord;
use farshore_core::id::{NodeId, PackNo, RepoId, ShardId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::{BTreeMap, BTreeSet};

/// The packs that have too few shards in the stores, and where the others are.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Shortfall {
    /// Number of packs.
    pub packs: u64,
    /// How many of them have too few shards.
    pub unreadable: u64,
    /// The stores that hold absent shards of those packs.
    pub candidates: BTreeSet<String>,
    /// How many of the candidates are needed, if the most useful are taken first.
    pub needed: usize,
}

/// The number of shards that a pack lacks, and the store of each absent shard.
type Gap = (usize, Vec<String>);

impl Offline {
    /// The storage nodes of the catalogue whose store was not given. A node counts as given if a
    /// shard that it holds of the exports was found, or else one of its first packs.
    pub fn absent_nodes(&self) -> Result<Vec<NodeRecord>, CatalogueError> {
        let mut nodes = self.view.nodes()?;
        nodes.retain(|node| node.state != NodeState::Retired && !node.is_witness());
        // The directory in which each shard was found, and the node that should hold it.
        let held = |stripe, shards: &[ShardRecord]| -> Vec<(usize, NodeId)> {
            let found = shards.iter().zip(0..).filter_map(|(shard, index)| {
                Some((self.shards.source_of(ShardId { stripe, index })?, shard.node?))
            });
            found.filter(|(_, id)| nodes.iter().any(|node| node.id == *id)).collect()
        };
        let exports = self.view.exports()?;
        let parts = exports.iter().flat_map(|export| &export.parts);
        let (known_dirs, mut given): (BTreeSet<usize>, BTreeSet<NodeId>) =
            parts.flat_map(|part| held(part.stripe(), &part.shards)).unzip();
        let packs = self.view.all_packs(PackNo(0), PAGE_ROWS_MAX)?.rows;
        let of_packs = packs.iter().flat_map(|pack| held(pack.stripe.id, &pack.stripe.shards));
        // A directory may still have copies of shards that have moved to another node.
        given.extend(of_packs.filter(|(dir, _)| !known_dirs.contains(dir)).map(|(_, id)| id));
        nodes.retain(|node| !given.contains(&node.id));
        Ok(nodes)
    }

    /// The shortfall of one repository, or of all. `store_of` names the store of a node.
    pub fn shortfall(
        &self,
        repo: Option<RepoId>,
        store_of: impl Fn(&NodeRecord) -> String,
    ) -> Result<Shortfall, CatalogueError> {
        let stores: BTreeMap<_, _> =
            self.view.nodes()?.iter().map(|node| (node.id, store_of(node))).collect();
        let mut found = Shortfall::default();
        let mut gaps = BTreeSet::new();
        let mut from = Some(PackNo(0));
        while let Some(next) = from {
            let page = self.view.all_packs(next, PAGE_ROWS_MAX)?;
            from = page.next;
            for pack in page.rows.iter().filter(|pack| repo.is_none_or(|repo| repo == pack.repo)) {
                // Garbage is deleted after the export that records it as such.
                if self.view.is_condemned_pack(pack.repo, pack.no)? {
                    continue;
                }
                let is_absent = |index| !self.shards.has(ShardId { stripe: pack.stripe.id, index });
                let absent = pack.stripe.shards.iter().zip(0..).filter(|(_, index)| is_absent(*index));
                let absent: Vec<_> = absent.map(|(shard, _)| shard.node).collect();
                let lacking = absent.len().saturating_sub(pack.stripe.scheme.m());
                found.packs += 1;
                if lacking > 0 {
                    found.unreadable += 1;
                    let holders = absent.iter().filter_map(|node| stores.get(node.as_ref()?).cloned());
                    let mut holders: Vec<String> = holders.collect();
                    holders.sort();
                    gaps.insert((lacking, holders));
                }
            }
        }
        found.candidates = gaps.iter().flat_map(|(_, holders)| holders.clone()).collect();
        found.needed = stores_needed(gaps.into_iter().collect(), &found.candidates);
        Ok(found)
    }
}

/// Adds the store that supplies the most lacking shards, until no store supplies any.
fn stores_needed(mut gaps: Vec<Gap>, candidates: &BTreeSet<String>) -> usize {
    let supply = |(lacking, holders): &Gap, store: &String| {
        holders.iter().filter(|holder| *holder == store).count().min(*lacking)
    };
    let mut needed = 0;
    loop {
        let supplies =
            candidates.iter().map(|store| (gaps.iter().map(|gap| supply(gap, store)).sum(), store));
        let Some((1usize.., best)) = supplies.max() else { return needed };
        needed += 1;
        for gap in &mut gaps {
            gap.0 -= supply(gap, best);
            gap.1.retain(|holder| holder != best);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(gaps: &[(usize, &str)]) -> usize {
        let gaps: Vec<Gap> = gaps
            .iter()
            .map(|(lacking, holders)| (*lacking, holders.chars().map(String::from).collect()))
            .collect();
        let candidates = gaps.iter().flat_map(|(_, holders)| holders.clone()).collect();
        stores_needed(gaps, &candidates)
    }

    #[test]
    fn the_count_of_needed_stores_prefers_those_with_most_missing_shards() {
        assert_eq!(needed(&[(2, "aabb")]), 1);
        assert_eq!(needed(&[(3, "abcde")]), 3);
        assert_eq!(needed(&[(1, "ab"), (1, "bc"), (1, "bd")]), 1);
        assert_eq!(needed(&[(2, "aabb"), (1, "c")]), 2);
        assert_eq!(needed(&[(2, "")]), 0, "no known store has these shards");
    }
}
