//! Plans moves from fuller to emptier nodes of a region, so that a new node takes its share of the
//! existing data. Pure.
//!
//! Moves stay within a region. Cross-region traffic costs money, and new packs use the free space
//! of other regions anyway. No move leaves the source emptier than the target, so the sum of
//! squared utilisations falls and rebalancing terminates.

use super::{PlanView, Priority, Rebuild};
use farshore_core::catalogue::{Condemned, PackRecord};
use farshore_core::id::{NodeId, ShardId};
use farshore_core::mutant::{Mutant, mutant};
use farshore_core::topology::{NodeRecord, Region};
use std::collections::BTreeMap;

/// Rebalancing starts when utilisation within a region differs by more than this.
const START_PERMILLE: u64 = 100;
/// Rebalancing stops before the difference falls below this.
const STOP_PERMILLE: u64 = 20;

/// Two nodes of a region whose utilisation differs enough to rebalance.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Imbalance {
    /// The fullest node.
    pub from: NodeId,
    /// The emptiest node.
    pub to: NodeId,
    region: Region,
}

/// A node's disk usage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Fill {
    /// Bytes used.
    pub used: u64,
    /// Bytes that its disk allows it to use. This may be less than its configured capacity.
    pub most: u64,
}

/// Disk usage of the nodes that report it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Fills(pub BTreeMap<NodeId, Fill>);

impl Fills {
    /// The node's utilisation. `None` if it is unknown or the node has no capacity; such a node is
    /// not rebalanced.
    fn permille(&self, node: &NodeRecord) -> Option<u64> {
        let Fill { used, most } = *self.0.get(&node.id)?;
        let permille = (u128::from(used) * 1_000).checked_div(node.capacity.min(most).into())?;
        Some(permille as u64)
    }

    /// The imbalances large enough to rebalance, at most one per region, largest first.
    pub(crate) fn imbalances<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeRecord>) -> Vec<Imbalance> {
        let mut regions = BTreeMap::<&Region, Vec<(u64, NodeId)>>::new();
        for node in nodes.into_iter().filter(|node| node.takes_shards()) {
            if let Some(permille) = self.permille(node) {
                regions.entry(&node.region).or_default().push((permille, node.id));
            }
        }
        let imbalances = regions.into_iter().filter_map(|(region, fills)| {
            let (high, from) = *fills.iter().max()?;
            let (low, to) = *fills.iter().min()?;
            Some((high - low, Imbalance { from, to, region: region.clone() }))
        });
        let mut imbalances: Vec<_> = imbalances.filter(|(by, _)| *by > START_PERMILLE).collect();
        imbalances.sort_by_key(|(by, imbalance)| std::cmp::Reverse((*by, imbalance.from)));
        imbalances.into_iter().map(|(_, imbalance)| imbalance).collect()
    }
}

/// Plans up to `limit` moves that reduce an imbalance, and applies their effect to `fills`.
/// Degraded stripes are left to repair.
pub(crate) fn plan_rebalance(
    view: &PlanView,
    imbalance: &Imbalance,
    fills: &mut Fills,
    limit: usize,
) -> Vec<Rebuild> {
    let (Some(from), Some(to)) = (view.nodes.get(&imbalance.from), view.nodes.get(&imbalance.to)) else {
        return Vec::new();
    };
    let mut tasks = Vec::new();
    for pack in &view.packs {
        if tasks.len() >= limit {
            break;
        }
        let Some(task) = plan_move(view, pack, from, to) else { continue };
        let mut after = fills.clone();
        after.0.entry(from.id).and_modify(|fill| fill.used = fill.used.saturating_sub(task.bytes));
        after.0.entry(to.id).and_modify(|fill| fill.used += task.bytes);
        let (Some(high), Some(low)) = (after.permille(from), after.permille(to)) else { break };
        if high < low + STOP_PERMILLE {
            break;
        }
        *fills = after;
        tasks.push(task);
    }
    tasks
}

fn plan_move(view: &PlanView, pack: &PackRecord, from: &NodeRecord, to: &NodeRecord) -> Option<Rebuild> {
    let stripe = &pack.stripe;
    let region = |id: NodeId| view.nodes.get(&id).filter(|node| node.state.counts()).map(|node| &node.region);
    if view.listed.contains(&pack.no) || !stripe.at_target(region) {
        return None;
    }
    if stripe.shards.iter().any(|shard| shard.node == Some(to.id)) && !mutant(Mutant::LevelTwice) {
        return None;
    }
    let index = (0u8..).zip(&stripe.shards).find(|(_, shard)| shard.node == Some(from.id))?.0;
    let shard = ShardId { stripe: stripe.id, index };
    let held = Vec::from_iter(stripe.shards.iter().map(|shard| shard.node));
    if view.condemned.contains(&Condemned { node: to.id, shard })
        || view.overfills_zone(pack, &held, to.id, index)
    {
        return None;
    }
    Some(Rebuild {
        pack: pack.no,
        repo: pack.repo,
        generation: stripe.generation,
        index,
        from_holders: view.good_holders(pack),
        to: to.id,
        stripe: stripe.id,
        bytes: stripe.shard_len,
        reclaims: false,
        // Lowest priority: every repair comes first.
        priority: Priority { spare_after_region: i16::MAX, spare: i16::MAX },
    })
}

#[cfg(test)]
mod tests;
