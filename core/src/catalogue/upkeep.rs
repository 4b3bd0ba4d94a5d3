//! Maintenance settings and records: region migrations, traffic budgets, and the verification of
//! moved shards.

use crate::id::{NodeId, PackNo, RepoId, StripeId};
use crate::topology::Region;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A move of all shards from one region to another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Migration {
    /// The region being drained.
    pub from: Region,
    /// The destination region, used as far as policies allow.
    pub to: Region,
    /// Whether client writes are blocked until the migration ends.
    pub cold: bool,
    /// Catalogue time when it was asked for, Unix milliseconds.
    pub since_ms: u64,
    /// The nodes being drained.
    pub nodes: BTreeSet<NodeId>,
}

/// The operation whose moved shards are verified.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum Subject {
    /// The drain of this node.
    Node(NodeId),
    /// The re-encoding of this repository after a policy change.
    Repository(RepoId),
}

/// The result of re-reading all moved shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Verification {
    /// The verified operation.
    pub subject: Subject,
    /// Catalogue time of its first stripe, Unix milliseconds.
    pub begun_ms: u64,
    /// Catalogue time when the last stripe had been moved and read.
    pub ended_ms: Option<u64>,
    /// Stripes read.
    pub stripes: u64,
    /// Shards that were read in full and matched the catalogue.
    pub good: u64,
    /// Shards that were missing, corrupt or unreadable.
    pub short: u64,
    /// Good shards beyond k of the weakest stripe.
    pub weakest: Option<i16>,
}

/// One stripe of a verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VerifiedStripe {
    /// The stripe's id.
    pub stripe: StripeId,
    /// The verified generation. Its placement is fixed.
    pub generation: u64,
    /// A bit for each shard that was read and is good.
    pub good: u32,
    /// Catalogue time, Unix milliseconds.
    pub at_ms: u64,
}

/// The result of reading one pack's stripe.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StripeRead {
    /// The pack's number.
    pub pack: PackNo,
    /// Generation of its stripe that was read.
    pub generation: u64,
    /// A bit for each shard that is good.
    pub good: u32,
}

/// Limits on repair, scrubbing and other maintenance. `None` means unlimited.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Upkeep {
    /// Whether background scrubbing is paused on all nodes.
    pub scrub_paused: bool,
    /// The scrub interval in milliseconds. If unset, each node uses its configuration.
    pub scrub_every_ms: Option<u64>,
    /// Bytes per second that one node may be given by repair, drains and migrations.
    pub node_bytes_s: Option<u64>,
    /// Prices and limits of inter-region links. Unlisted links are free and unlimited.
    pub links: Vec<LinkBudget>,
    /// Millionths of the currency unit that moving shards may cost in a day.
    pub spend_micros_day: Option<u64>,
}

/// The price and limits of maintenance traffic from one region to another.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LinkBudget {
    /// The source region.
    pub from: Region,
    /// The destination region.
    pub to: Region,
    /// Bytes per second.
    pub bytes_s: Option<u64>,
    /// Bytes in a day.
    pub bytes_day: Option<u64>,
    /// Millionths of the currency unit for each GiB.
    pub micros_gib: u64,
}

impl Upkeep {
    /// The destination of a link that prices every read from its source, by any node or client. That is how
    /// a bucket bills a node outside its cloud.
    pub const ANY_READER: &str = "any/reader";

    /// What any read of a GiB from a region costs, in millionths of the currency unit.
    pub fn read_price(&self, from: &Region) -> u64 {
        let link = self.links.iter().find(|link| link.from == *from && link.to.as_str() == Self::ANY_READER);
        link.map_or(0, |link| link.micros_gib)
    }
    /// The budget of a link, if it has one.
    pub fn link(&self, from: &Region, to: &Region) -> Option<&LinkBudget> {
        self.links.iter().find(|link| link.from == *from && link.to == *to)
    }
    /// Price of moving bytes over a link, in millionths of the currency unit, rounded up.
    pub fn price_micros(&self, from: &Region, to: &Region, bytes: u64) -> u64 {
        let micros = self.link(from, to).map_or(0, |link| link.micros_gib);
        let price = (u128::from(bytes) * u128::from(micros)).div_ceil(1 << 30);
        u64::try_from(price).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_price_is_rounded_up_and_a_link_has_a_direction() {
        let a: Region = "x/a".parse().unwrap();
        let b: Region = "y/b".parse().unwrap();
        let link =
            LinkBudget { from: a.clone(), to: b.clone(), bytes_s: None, bytes_day: None, micros_gib: 20_000 };
        let upkeep = Upkeep { links: vec![link], ..Upkeep::default() };
        assert_eq!(upkeep.price_micros(&a, &b, 1 << 30), 20_000);
        assert_eq!(upkeep.price_micros(&a, &b, 1), 1);
        assert_eq!(upkeep.price_micros(&b, &a, 1 << 40), 0);
        assert!(upkeep.price_micros(&a, &b, u64::MAX) > 1 << 40);
    }
}
