//! Says briefly why a pack cannot be read.

use farshore_core::gather::GatherError;
use farshore_core::peer::ShardError;
use farshore_core::topology::NodeRecord;
use std::collections::{BTreeMap, BTreeSet};

/// Names the regions at fault, which on one machine are the stores' labels. The log has each node's error.
pub(super) fn describe(error: &GatherError, nodes: &[NodeRecord]) -> String {
    tracing::debug!(%error, "a pack is unreadable");
    summarize(error, nodes).unwrap_or_else(|| error.to_string())
}

/// `None` if the details matter.
fn summarize(error: &GatherError, nodes: &[NodeRecord]) -> Option<String> {
    let GatherError::Unreadable { why, .. } = error else { return None };
    let mut regions = BTreeMap::<&str, BTreeSet<&str>>::new();
    for (_, id, error) in why {
        let fault = match error {
            ShardError::Unreachable(..) => "unreachable",
            ShardError::Missing(..) => "missing",
            ShardError::Corrupt(..) => "corrupt",
            ShardError::Refused(..) | ShardError::Full(..) => return None,
        };
        let node = nodes.iter().find(|node| node.id == *id);
        regions.entry(fault).or_default().extend(node.map(|node| node.region.as_str()));
    }
    let faults = regions.into_iter().map(|(fault, at)| match at.is_empty() {
        true => fault.into(),
        false => format!("{fault} in {}", Vec::from_iter(at).join(" and ")),
    });
    let faults = faults.reduce(|all, next| format!("{all}, {next}"))?;
    Some(format!("parts of it are {faults}"))
}
