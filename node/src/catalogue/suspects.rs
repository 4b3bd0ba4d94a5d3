//! Locates suspect copies. A shard that was reported bad has no holder, and its copy is condemned.
//! That copy stays until it has a verified replacement, and may be good in part or in full.

use super::error::CatalogueError;
use super::view::View;
use farshore_core::catalogue::PackRecord;
use farshore_core::id::NodeId;
use std::collections::BTreeSet;

impl View {
    /// The pack as a reader should see it: a shard without a holder names a node that has a
    /// condemned copy, if one answers. The result overstates the pack's redundancy.
    pub(crate) fn with_suspects(&self, pack: PackRecord) -> Result<PackRecord, CatalogueError> {
        self.with_copies_for(pack, |holder| holder.is_none())
    }

    /// Like [`View::with_suspects`]. If too few holders are `answering`, copies also stand in for the
    /// others: a store that was lost still has the shards that were rebuilt elsewhere.
    pub(crate) fn with_old_copies(
        &self,
        pack: PackRecord,
        answering: &BTreeSet<NodeId>,
    ) -> Result<PackRecord, CatalogueError> {
        let is_lost = pack.stripe.is_lost(|node| answering.contains(&node));
        self.with_copies_for(pack, |holder| holder.is_none_or(|node| is_lost && !answering.contains(&node)))
    }

    fn with_copies_for(
        &self,
        mut pack: PackRecord,
        is_missing: impl Fn(Option<NodeId>) -> bool,
    ) -> Result<PackRecord, CatalogueError> {
        if !pack.stripe.shards.iter().any(|shard| is_missing(shard.node)) {
            return Ok(pack);
        }
        for node in self.nodes()?.iter().filter(|node| node.state.answers()) {
            for copy in self.condemned_of_stripe(node.id, pack.stripe.id)? {
                let shard = pack.stripe.shards.get_mut(usize::from(copy.shard.index));
                if let Some(shard) = shard.filter(|shard| is_missing(shard.node)) {
                    shard.node = Some(node.id);
                }
            }
        }
        Ok(pack)
    }
}
