//! How much the cluster can store under its policies.
//!
//! Stripes narrow as disks fill, so the cluster holds about as much as the disks that are left after the
//! worst loss that a policy names.

use super::report::Report;
use farshore_client::api::NodeStatus;
use farshore_core::limits::DISK_RESERVE_BYTES;
use farshore_core::policy::Policy;
use farshore_core::topology::{NodeRecord, NodeState};
use farshore_core::units::{Bytes, total};
use std::collections::BTreeMap;

/// Failure domains whose sizes differ by less than one such part count as equal.
const EQUAL_PARTS: u64 = 10;
/// On one machine, this much space comes only from buckets that state no capacity.
const UNLIMITED_BYTES: u64 = 90 << 40;

/// The bytes of backups that fit, before erasure coding.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Capacity {
    /// On empty disks.
    pub usable: u64,
    /// Besides what is stored.
    pub free: u64,
    /// The providers, regions or nodes that fill first. Empty if all fill together.
    pub limited_by: Vec<String>,
    /// Where one more disk adds most. `None` if that is a new one of these domains.
    pub add_at: Option<String>,
    /// "provider", "region" or "node".
    pub domain: &'static str,
}

/// Bytes on each node.
type Disks<'a> = Vec<(&'a NodeRecord, u64)>;

impl Capacity {
    /// The least that any policy allows. `None` unless all storage nodes have reported their space.
    pub fn of(report: &Report) -> Option<Self> {
        let stores_shards = |known: &&NodeStatus| {
            !known.node.is_witness() && known.node.state.counts() && known.node.state != NodeState::Draining
        };
        let nodes = Vec::from_iter(report.members().filter(stores_shards));
        let is_known =
            |known: &&NodeStatus| known.heard && known.node.state == NodeState::Up && known.free > 0;
        if report.status().stale || !nodes.iter().all(is_known) {
            return None;
        }
        let is_local = !report.stores().is_empty();
        let free = |known: &NodeStatus| {
            // The nodes of a store share its disk.
            let sharing = nodes.iter().filter(|other| other.node.region == known.node.region).count() as u64;
            let on_disk = known.free.saturating_sub(DISK_RESERVE_BYTES) / if is_local { sharing } else { 1 };
            known.node.capacity.saturating_sub(known.used).min(on_disk)
        };
        let spaces = Disks::from_iter(nodes.iter().map(|known| (&known.node, free(known))));
        let sizes =
            Disks::from_iter(nodes.iter().map(|known| (&known.node, total([known.used, free(known)]))));
        let each =
            report.survival().details.policies.iter().map(|policy| Capacity::under(policy, &sizes, &spaces));
        let least = each.min_by_key(|capacity| capacity.free)?;
        (least.usable > 0 && !(is_local && least.usable > UNLIMITED_BYTES)).then_some(least)
    }

    fn under(policy: &Policy, sizes: &Disks<'_>, spaces: &Disks<'_>) -> Self {
        let (domain, lost, name) =
            losses(policy).into_iter().find(|(_, lost, _)| *lost > 0).unwrap_or(losses(policy)[2]);
        let domains = by_size(spaces, name);
        let (largest, left) = domains.split_at(usize::from(lost).min(domains.len()));
        let most = largest.last().map_or(0, |(_, bytes)| *bytes);
        let is_smaller = |(_, bytes): &&(String, u64)| *bytes < most - most / EQUAL_PARTS;
        let limited_by = Vec::from_iter(left.iter().rev().filter(is_smaller).map(|(name, _)| name.clone()));
        let add_at = if policy.names_domains() { limited_by.first().cloned() } else { None };
        Capacity {
            usable: after_losses(policy, sizes),
            free: after_losses(policy, spaces),
            limited_by,
            add_at,
            domain,
        }
    }

    /// How much fits.
    pub fn amount(&self) -> String {
        format!("about {} free of {} usable", Bytes(self.free), Bytes(self.usable))
    }

    /// What limits that, and what helps.
    pub fn limit(&self) -> String {
        let domain = self.domain;
        let limit = if self.limited_by.is_empty() {
            format!("all {domain}s alike")
        } else {
            self.limited_by.join(", ")
        };
        let place = self.add_at.clone().unwrap_or_else(|| format!("a new {domain}"));
        format!("limited by {limit}; one more disk helps most at {place}")
    }
}

/// Names the failure domain of a node.
type Domain = fn(&NodeRecord) -> String;

/// Each kind of failure domain, with how many of them the policy must survive.
fn losses(policy: &Policy) -> [(&'static str, u8, Domain); 3] {
    [
        ("provider", policy.providers, |node| node.region.provider().into()),
        ("region", policy.regions, |node| node.region.to_string()),
        ("node", policy.nodes, |node| node.name.to_string()),
    ]
}

/// The bytes in each domain, the largest first.
fn by_size(disks: &Disks<'_>, domain: Domain) -> Vec<(String, u64)> {
    let mut sums = BTreeMap::<String, u64>::new();
    for (node, bytes) in disks {
        let sum = sums.entry(domain(node)).or_default();
        *sum = sum.saturating_add(*bytes);
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    sums
}

fn after_losses(policy: &Policy, disks: &Disks<'_>) -> u64 {
    let mut left = disks.clone();
    for (_, lost, domain) in losses(policy) {
        for (name, _) in by_size(&left, domain).into_iter().take(lost.into()) {
            left.retain(|(node, _)| domain(node) != name);
        }
    }
    total(left.iter().map(|(_, bytes)| *bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::id::NodeId;

    #[test]
    fn the_largest_domain_does_not_count() {
        let node = |(region, id): (&str, u64)| NodeRecord {
            id: NodeId(id),
            name: format!("n{id}").parse().unwrap(),
            region: region.parse().unwrap(),
            zone: None,
            addr: String::new(),
            capacity: 1,
            state: NodeState::Up,
        };
        let nodes = Vec::from_iter(["a/x", "a/x", "b/x", "b/x", "c/x", "c/x"].into_iter().zip(0..).map(node));
        for (policy, sizes, usable, limit) in [
            (
                "1 provider",
                [10, 40, 10, 40, 10, 40],
                100,
                "all providers alike; one more disk helps most at a new provider",
            ),
            ("1 region", [10, 10, 5, 5, 40, 40], 30, "b/x, a/x; one more disk helps most at b/x"),
            ("1 region + 1 node", [10; 6], 30, "all regions alike; one more disk helps most at a new region"),
            ("1 node", [10, 10, 10, 10, 5, 10], 45, "n4; one more disk helps most at a new node"),
        ] {
            let disks = Disks::from_iter(nodes.iter().zip(sizes));
            let capacity = Capacity::under(&policy.parse().unwrap(), &disks, &disks);
            assert_eq!(
                (capacity.usable, capacity.limit()),
                (usable, format!("limited by {limit}")),
                "{policy}"
            );
        }
    }
}
