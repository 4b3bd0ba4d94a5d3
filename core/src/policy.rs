//! Durability policies: the failures that data must survive. `policy/compile.rs` turns a policy
//! into a scheme, and `placement.rs` assigns shards to nodes.

pub mod compile;
mod defaults;
mod domains;

pub use compile::{PolicyError, can_place, compile, explain};
pub use defaults::{DEFAULTS, adapted_default, member_regions, widest_default};
pub use domains::Excess;

use crate::erasure::Scheme;
use crate::limits::STRIPE_SHARDS_MAX;
use crate::topology::Region;
use domains::Domains;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The failures to survive simultaneously. `1 region + 1 node` means one region and one node in
/// another region.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Policy {
    /// Whole regions that may be lost.
    pub regions: u8,
    /// Additional nodes that may be lost.
    pub nodes: u8,
    /// Whole providers that may be lost.
    pub providers: u8,
    /// Write floor: a degraded write is accepted only if this many further nodes can be lost and k
    /// shards remain.
    pub floor_nodes: u8,
}

/// Floor of a policy that does not name one.
const FLOOR_NODES_DEFAULT: u8 = 1;

impl Default for Policy {
    fn default() -> Self {
        Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: FLOOR_NODES_DEFAULT }
    }
}

/// Text that is not a valid policy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a goal: write for example \"1 region + 1 node\", \"1 provider\" or \"2 nodes\", at least 1 in all"
)]
pub struct BadPolicy(String);

impl fmt::Display for Policy {
    /// The losses only; the floor is a setting of its own.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |count: u8, word| match count {
            0 => None,
            1 => Some(format!("1 {word}")),
            _ => Some(format!("{count} {word}s")),
        };
        let parts =
            [part(self.providers, "provider"), part(self.regions, "region"), part(self.nodes, "node")];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        f.write_str(if parts.is_empty() { "nothing".into() } else { parts.join(" + ") }.as_str())
    }
}

impl FromStr for Policy {
    type Err = BadPolicy;
    fn from_str(text: &str) -> Result<Self, BadPolicy> {
        let bad = || BadPolicy(text.into());
        let mut policy = Policy { regions: 0, nodes: 0, providers: 0, floor_nodes: FLOOR_NODES_DEFAULT };
        let mut seen = [false; 3];
        for part in text.to_lowercase().split('+') {
            let (count, word) = part.trim().split_once(char::is_whitespace).ok_or_else(bad)?;
            let count = parse_count(count).ok_or_else(bad)?;
            let (kind, slot) = match word.trim() {
                "region" | "regions" | "store" | "stores" => (0, &mut policy.regions),
                "node" | "nodes" => (1, &mut policy.nodes),
                "provider" | "providers" | "cloud" | "clouds" => (2, &mut policy.providers),
                _ => return Err(bad()),
            };
            if usize::from(count) >= STRIPE_SHARDS_MAX || std::mem::replace(&mut seen[kind], true) {
                return Err(bad());
            }
            *slot = count;
        }
        if policy.survives_nothing() { Err(bad()) } else { Ok(policy) }
    }
}

/// A number in digits, or as an English word up to nine.
fn parse_count(text: &str) -> Option<u8> {
    let words = ["one", "two", "three", "four", "five", "six", "seven", "eight", "nine"];
    (1..).zip(words).find(|(_, word)| *word == text).map(|(count, _)| count).or_else(|| text.parse().ok())
}

impl Policy {
    /// The loss of any one provider.
    pub const ONE_PROVIDER: Policy =
        Policy { regions: 0, nodes: 0, providers: 1, floor_nodes: FLOOR_NODES_DEFAULT };

    /// Whether the scheme could have been compiled from this policy on some topology. The nodes are
    /// ignored because they can change between compilation and commit. A compiled scheme fills its
    /// largest region to the spread limit, and each further domain to survive holds at least one
    /// shard.
    pub fn admits(&self, scheme: Scheme) -> bool {
        let domains = usize::from(self.regions) + usize::from(self.providers);
        let lost = match scheme.provider_spread() {
            Some(limit) => self.loss_at_limits(limit.into(), scheme.spread().into()),
            None if domains == 0 => 0,
            None => usize::from(scheme.spread()) + domains - 1,
        };
        scheme.m() >= (lost + usize::from(self.nodes)).max(self.floor_nodes.into())
    }

    /// Most shards of a stripe that one node may hold before a region exceeds the spread limit.
    /// This is one for a node-only policy, and otherwise as many as the write floor allows.
    pub fn per_node(&self, scheme: Scheme) -> usize {
        match self.regions.max(self.providers) {
            0 => 1,
            _ => (scheme.m() / usize::from(self.floor_nodes.max(1))).max(1),
        }
    }

    /// Whether k shards remain after any loss that the policy names. `regions` has one entry per
    /// healthy shard.
    pub fn is_kept<'a>(&self, regions: impl IntoIterator<Item = &'a Region>, k: usize) -> bool {
        let domains = Domains::counting(regions);
        let held = domains.total();
        let lost = domains.worst_loss(self.providers.into(), self.regions.into(), held, held);
        held >= lost + usize::from(self.nodes) + k
    }

    /// Whether the policy names a provider or a region, and not only nodes.
    pub fn names_domains(&self) -> bool {
        self.providers > 0 || self.regions > 0
    }

    /// The whole providers and regions that the policy names, without the further nodes.
    #[must_use]
    pub fn whole_domains(&self) -> Policy {
        Policy { nodes: 0, ..*self }
    }

    /// Shards that the named providers and regions hold if each is at its limit. It does not depend
    /// on the topology, so it stays true when regions are added later.
    fn loss_at_limits(&self, per_provider: usize, per_region: usize) -> usize {
        usize::from(self.providers) * per_provider + usize::from(self.regions) * per_region
    }

    fn survives_nothing(&self) -> bool {
        self.providers == 0 && self.regions == 0 && self.nodes == 0
    }
}

#[cfg(test)]
mod tests;
