//! Finds the nodes whose recorded shards are not all in the given stores.
//!
//! A label does not prove that a store was given. An old copy has the same label, and a replaced disk may.
//! Either lacks what was written to the real store later, and that store may hold newer backups.

use crate::catalogue::{CatalogueError, View, placed_shards};
use crate::plan::export::newest_chain;
use farshore_core::catalogue::ExportRecord;
use farshore_core::id::{NodeId, PackNo, ShardId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::topology::{NodeRecord, NodeState};
use std::collections::BTreeSet;

/// The nodes on which the catalogue records a shard that was not found. Garbage and the older chain of
/// exports do not count, because they may have been deleted since.
pub fn nodes_with_missing_shards(
    view: &View,
    is_found: &dyn Fn(ShardId) -> bool,
) -> Result<BTreeSet<NodeId>, CatalogueError> {
    let missing = |(node, shard): (NodeId, ShardId)| if is_found(shard) { None } else { Some(node) };
    let mut nodes = BTreeSet::from_iter(shards_of_newest_chain(&view.exports()?).filter_map(missing));
    let mut from = Some(PackNo(0));
    while let Some(next) = from {
        let page = view.all_packs(next, PAGE_ROWS_MAX)?;
        for pack in &page.rows {
            if !view.is_condemned_pack(pack.repo, pack.no)? {
                nodes.extend(placed_shards(pack.stripe.id, &pack.stripe.shards).filter_map(missing));
            }
        }
        from = page.next;
    }
    Ok(nodes)
}

/// The nodes that have replaced another in their region, and have no recent export. Their shards may then
/// all be rebuilt ones, which the predecessor has too.
pub fn ambiguous_successors(nodes: &[NodeRecord], exports: &[ExportRecord]) -> BTreeSet<NodeId> {
    let exported = BTreeSet::from_iter(shards_of_newest_chain(exports).map(|(node, _)| node));
    let (retired, members): (Vec<_>, Vec<_>) =
        nodes.iter().partition(|node| node.state == NodeState::Retired);
    let unseen = members.iter().filter(|node| !node.is_witness() && !exported.contains(&node.id));
    unseen.filter(|node| retired.iter().any(|old| old.region == node.region)).map(|node| node.id).collect()
}

fn shards_of_newest_chain(exports: &[ExportRecord]) -> impl Iterator<Item = (NodeId, ShardId)> {
    let parts = newest_chain(exports).iter().flat_map(|export| &export.parts);
    parts.flat_map(|part| placed_shards(part.stripe(), &part.shards))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::catalogue::{ExportPart, ShardRecord};
    use farshore_core::erasure::Scheme;
    use farshore_core::id::{ExportId, PackId, ShardHash};

    fn node(id: u64, region: &str, state: NodeState) -> NodeRecord {
        let name = "n".parse().unwrap();
        let region = region.parse().unwrap();
        NodeRecord { id: NodeId(id), name, region, zone: None, addr: String::new(), capacity: 1, state }
    }

    fn base(holders: [u64; 2]) -> ExportRecord {
        let shards =
            holders.map(|id| ShardRecord { node: Some(NodeId(id)), hash: ShardHash([0; 32]) }).into();
        let scheme = Scheme::new(1, 1, 1).unwrap();
        let parts = vec![ExportPart { pack: PackId([0; 32]), len: 1, scheme, shards }];
        ExportRecord {
            id: ExportId([0; 16]),
            base: true,
            from: 0,
            to: 1,
            time_ms: 0,
            made_ms: 0,
            bytes: 1,
            parts,
        }
    }

    #[test]
    fn a_successor_that_has_been_away_cannot_be_told_from_its_predecessor() {
        let nodes = [
            node(1, "a/x", NodeState::Up),
            node(2, "b/x", NodeState::Up),
            node(3, "c/x", NodeState::Retired),
            node(4, "c/x", NodeState::Down),
        ];
        assert_eq!(ambiguous_successors(&nodes, &[base([1, 4]), base([1, 2])]), [NodeId(4)].into());
        assert!(
            ambiguous_successors(&nodes, &[base([1, 2]), base([1, 4])]).is_empty(),
            "node 2 has replaced none"
        );
    }
}
