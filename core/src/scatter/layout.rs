//! Chooses the nodes and the scheme of one pack. Pure.
//!
//! A node may sit out a pack, but a region never does, and the pack stays fully redundant.
//!
//! - A node that is slow or away costs the stripe a data shard. It keeps its parity, and so survives the
//!   same losses: 6+3 becomes 5+3.
//! - A small or full disk sits out where the others allow the same overhead: 6+3 becomes 4+2 or 2+1. The
//!   disks of a region then fill in proportion to their sizes.

use crate::erasure::Scheme;
use crate::id::NodeId;
use crate::placement::{Candidate, candidates};
use crate::policy::{Policy, can_place, compile};
use crate::topology::{NodeRecord, Region};
use std::collections::{BTreeMap, BTreeSet};

/// A disk counts as equal to a larger one down to this share of its size. A narrower stripe survives fewer
/// failures of single nodes, which a few percent of space are not worth.
const EQUAL_PERCENT: u128 = 80;

/// A scheme, and the nodes among which its shards are placed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Layout {
    /// The pack's scheme.
    pub scheme: Scheme,
    /// The nodes, with their weights.
    pub candidates: Vec<Candidate>,
}

/// Why a node that is up should get no shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Handicap {
    /// It lacks space.
    Full,
    /// It is slow, or has just failed.
    Late,
}

impl Layout {
    /// This scheme on any of these nodes.
    pub fn new(scheme: Scheme, candidates: Vec<Candidate>) -> Self {
        Layout { scheme, candidates }
    }

    /// A fully redundant layout that is at least as strong as the policy, in place of `wanted`. `None` if
    /// the `nodes` without a handicap allow none in all of their regions.
    ///
    /// `draw` must be uniform over the packs. 0 gives the widest layout.
    pub fn choose(
        policy: &Policy,
        wanted: Scheme,
        nodes: &[NodeRecord],
        handicaps: &BTreeMap<NodeId, Handicap>,
        draw: u32,
    ) -> Option<Self> {
        let present = matching(nodes, NodeRecord::takes_shards);
        let with_space = matching(&present, |node| handicaps.get(&node.id) != Some(&Handicap::Full));
        let usable = matching(&present, |node| !handicaps.contains_key(&node.id));
        if regions(&usable) != regions(&present) {
            return None;
        }
        let scheme =
            if with_space.len() < present.len() { fit(policy, wanted, &with_space)? } else { wanted };
        for least in 1..=usize::from(scheme.spread()) {
            let drawn = largest_disks(&usable, draw, least);
            if let Some(narrow) = fit(policy, scheme, &drawn)
                && drawn.len() < usable.len()
                && narrow.n() * scheme.k() <= scheme.n() * narrow.k()
            {
                return Some(Layout::new(narrow, candidates(&drawn)));
            }
        }
        let all = largest_disks(&usable, 0, usize::MAX);
        Some(Layout::new(with_same_parity(scheme, &usable)?, candidates(&all)))
    }
}

fn matching(nodes: &[NodeRecord], keep: impl Fn(&NodeRecord) -> bool) -> Vec<NodeRecord> {
    nodes.iter().filter(|node| keep(node)).cloned().collect()
}

fn regions(nodes: &[NodeRecord]) -> BTreeSet<&Region> {
    nodes.iter().map(|node| &node.region).collect()
}

/// `scheme` if these nodes can hold it, or else their own.
fn fit(policy: &Policy, scheme: Scheme, nodes: &[NodeRecord]) -> Option<Scheme> {
    if can_place(scheme, nodes) { Some(scheme) } else { compile(policy, nodes).ok() }
}

/// Gives up at most half of the data shards, so that the rest fit on these nodes.
fn with_same_parity(scheme: Scheme, nodes: &[NodeRecord]) -> Option<Scheme> {
    let with_data_shards = |k: usize| {
        let narrow = Scheme::new(k as u8, scheme.m() as u8, scheme.spread()).ok()?;
        scheme.provider_spread().map_or(Some(narrow), |limit| narrow.with_provider_spread(limit).ok())
    };
    (scheme.k().div_ceil(2)..=scheme.k())
        .rev()
        .filter_map(with_data_shards)
        .find(|narrow| can_place(*narrow, nodes))
}

/// The disks of each region that share the drawn pack equally, and at `least` so many.
///
/// Think of the disks as columns side by side, and of `draw` as a point in their area, from the bottom up.
/// The pack goes to the columns that reach that height.
fn largest_disks(nodes: &[NodeRecord], draw: u32, least: usize) -> Vec<NodeRecord> {
    let mut weights = BTreeMap::new();
    for region in regions(nodes) {
        let mut disks = matching(nodes, |node| node.region == *region);
        disks.sort_by_key(|node| std::cmp::Reverse(node.capacity));
        let sizes = rounded_sizes(&disks);
        let total: u128 = sizes.iter().sum();
        let area_below = |height: u128| sizes.iter().map(|size| height.min(*size)).sum::<u128>();
        let point = (total * u128::from(draw)) >> u32::BITS;
        let height = sizes.iter().rev().find(|size| area_below(**size) > point).unwrap_or(&sizes[0]);
        let height = height.min(&sizes[least.min(sizes.len()) - 1]);
        disks.truncate(sizes.iter().filter(|size| *size >= height).count());
        let share = u64::try_from(total / disks.len() as u128).unwrap_or(u64::MAX);
        let are_equal = sizes.first() == sizes.last();
        weights.extend(disks.iter().map(|node| (node.id, if are_equal { node.capacity } else { share })));
    }
    let weighted = |node: &NodeRecord| Some(NodeRecord { capacity: *weights.get(&node.id)?, ..node.clone() });
    nodes.iter().filter_map(weighted).collect()
}

/// The sizes of disks in descending order. One that is nearly as large as the last counts as equal to it.
fn rounded_sizes(disks: &[NodeRecord]) -> Vec<u128> {
    let mut last = u128::from(u64::MAX) * 2;
    let round = |node: &NodeRecord| {
        if u128::from(node.capacity) * 100 < last * EQUAL_PERCENT {
            last = node.capacity.into();
        }
        last
    };
    disks.iter().map(round).collect()
}

#[cfg(test)]
mod tests;
