//! The progress of a region migration, as text and JSON.

use crate::output::text;
use farshore_client::api::{ClusterStatus, NodeStatus};
use farshore_core::catalogue::Migration;
use farshore_core::topology::NodeState;
use farshore_core::units::clock;
use serde_json::{Value, json};

/// One migration, as JSON forms give it.
pub fn as_json(migration: &Migration, status: &ClusterStatus) -> Value {
    let left: Vec<&str> = left(migration, status).map(|n| n.node.name.as_str()).collect();
    json!({
        "from": migration.from.as_str(), "to": migration.to.as_str(), "cold": migration.cold,
        "since_ms": migration.since_ms, "nodes": migration.nodes.len(), "nodes_left": left,
        "shards_left": shards_left(migration, status),
    })
}

/// One migration, for people.
pub fn line(migration: &Migration, status: &ClusterStatus) -> String {
    let since = clock(status.catalogue_ms.saturating_sub(migration.since_ms) / 1_000);
    let (nodes, shards) = (left(migration, status).count() as u64, shards_left(migration, status));
    let cold = if migration.cold { ", and nothing is written meanwhile" } else { "" };
    format!(
        "{} -> {} for {since}: {} left on {}{cold}",
        migration.from,
        migration.to,
        text::count(shards, "shard"),
        text::count(nodes, "node"),
    )
}

fn left<'a>(migration: &'a Migration, status: &'a ClusterStatus) -> impl Iterator<Item = &'a NodeStatus> {
    let nodes = status.nodes.iter().filter(|n| migration.nodes.contains(&n.node.id));
    nodes.filter(|n| n.node.state != NodeState::Retired)
}

/// Shards that its nodes still hold.
pub fn shards_left(migration: &Migration, status: &ClusterStatus) -> u64 {
    left(migration, status).map(|n| n.shards).sum()
}
