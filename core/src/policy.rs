//! What must be survived. `policy/compile.rs` turns such a goal into a scheme, and `placement.rs`
//! decides where single shards go.

mod compile;
mod domains;

pub use compile::{PolicyError, compile, compile_at, default_for, explain, has_room};
pub use domains::Excess;

use crate::erasure::Scheme;
use crate::limits::STRIPE_SHARDS_MAX;
use crate::topology::Region;
use domains::Domains;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// What an operator asks for. All three kinds of loss may happen together: `1 region + 1 node` is a region and one
/// node of another region.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Policy {
    /// Whole regions that may vanish at once.
    pub regions: u8,
    /// Further nodes that may vanish besides.
    pub nodes: u8,
    /// Whole providers that may vanish at once.
    pub providers: u8,
    /// Write floor: a degraded write is accepted only if this many further nodes can be lost and k shards remain.
    pub floor_nodes: u8,
}

/// Floor of a policy that does not name one.
const FLOOR_NODES_DEFAULT: u8 = 1;

impl Default for Policy {
    fn default() -> Self {
        Policy { regions: 1, nodes: 0, providers: 0, floor_nodes: FLOOR_NODES_DEFAULT }
    }
}

/// Text that is not a goal.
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
                "region" | "regions" => (0, &mut policy.regions),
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

    /// Whether a scheme can have been compiled from this policy on any nodes at all, by its numbers alone: nodes come
    /// and go between compiling and committing. The fullest region of a compiled scheme holds as many shards as the
    /// spread limit allows, and each further domain that is to be survived holds at least one.
    pub fn admits(&self, scheme: Scheme) -> bool {
        let domains = usize::from(self.regions) + usize::from(self.providers);
        let lost = match scheme.provider_spread() {
            Some(limit) => self.loss_at_limits(limit.into(), scheme.spread().into()),
            None if domains == 0 => 0,
            None => usize::from(scheme.spread()) + domains - 1,
        };
        scheme.m() >= (lost + usize::from(self.nodes)).max(self.floor_nodes.into())
    }

    /// Most shards of a stripe that a node takes before a region gets more than the spread limit. One if only nodes are named,
    /// because each takes along what it has; otherwise as many as the write floor lets go with a node.
    pub fn per_node(&self, scheme: Scheme) -> usize {
        match self.regions.max(self.providers) {
            0 => 1,
            _ => (scheme.m() / usize::from(self.floor_nodes.max(1))).max(1),
        }
    }

    /// Whether a stripe with good shards in these regions, each named once for each shard, can be read by k of them after any
    /// such loss.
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
