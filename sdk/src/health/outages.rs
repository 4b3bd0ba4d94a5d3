//! Names the cause of a node's silence, if another node knows it.

use super::finding::Finding;
use farshore_client::api::{NodeStatus, StatusDetails};
use farshore_proto::wire::Outage;

/// A report that is this much older than the last heartbeat was about an earlier outage.
const REPORT_LEAD_MS: u64 = 15_000;

/// The finding keeps its code, on which alerts depend.
pub(super) fn explain(found: Finding, details: &StatusDetails, node: &NodeStatus) -> Finding {
    let facts = || details.facts.values();
    let is_current = |outage: &&Outage| {
        outage.node == node.node.id.0 && outage.ago_ms <= node.silent_ms.saturating_add(REPORT_LEAD_MS)
    };
    let newest =
        facts().flat_map(|facts| &facts.outages).filter(is_current).min_by_key(|outage| outage.ago_ms);
    let (cause, next) = match newest {
        _ if facts().any(|facts| facts.uncallable.contains_key(node.node.name.as_str())) => (
            format!("it runs, but takes no connections at {}", node.node.addr),
            "open that port in its firewall, or give `farshore setup` its new address",
        ),
        Some(Outage { is_one_way: true, .. }) => (
            "it runs and answers, but its own connections do not reach the leader".into(),
            "allow its outgoing connections to the other nodes, and check its DNS",
        ),
        Some(Outage { is_unmounted: true, data_dir, .. }) => (
            format!("its data is not in {data_dir}, as when a disk is not mounted"),
            "mount that disk, and then have it started: farshore setup",
        ),
        Some(Outage { is_full: true, data_dir, .. }) => (
            format!("the disk of {data_dir} is full"),
            "delete other files on that disk, or enlarge it; systemd then restarts it",
        ),
        _ => return found,
    };
    Finding { text: format!("{}; {cause}", found.text), next: next.into(), ..found }
}
