//! The progress of a region migration.

use crate::output::text::{count, period};
use farshore_client::api::{ClusterStatus, NodeStatus};
use farshore_core::catalogue::Migration;
use farshore_core::topology::NodeState;
use farshore_core::units::total;

/// Describes a migration and its progress in one line.
pub fn describe(migration: &Migration, status: &ClusterStatus) -> String {
    format!("{} -> {}: {}", migration.from, migration.to, progress(migration, status))
}

/// Describes how far a migration is.
pub(crate) fn progress(migration: &Migration, status: &ClusterStatus) -> String {
    let elapsed = period(status.catalogue_ms.saturating_sub(migration.since_ms));
    let shards = count(shards_left(migration, status), "shard");
    let nodes = count(nodes_left(migration, status).count() as u64, "node");
    let cold = if migration.cold { "; writes are frozen" } else { "" };
    format!("{shards} left on {nodes} after {elapsed}{cold}")
}

/// The migration's nodes that are not retired yet.
pub(crate) fn nodes_left<'a>(
    migration: &'a Migration,
    status: &'a ClusterStatus,
) -> impl Iterator<Item = &'a NodeStatus> {
    let nodes = status.nodes.iter().filter(|n| migration.nodes.contains(&n.node.id));
    nodes.filter(|n| n.node.state != NodeState::Retired)
}

/// The shards that those nodes still store.
pub(crate) fn shards_left(migration: &Migration, status: &ClusterStatus) -> u64 {
    total(nodes_left(migration, status).map(|n| n.shards))
}
