//! Describes what stores refuse although they answer.

use farshore_client::api::NodeFacts;
use farshore_core::units::{Bytes, total};

/// What the store of these nodes refuses, with its message. Lack of space has a finding of its own.
pub fn describe_refusal(nodes: &[&NodeFacts]) -> Option<String> {
    let first = |of: fn(&NodeFacts) -> Option<&String>| nodes.iter().find_map(|facts| of(facts));
    let all = [
        ("writes", first(|facts| facts.refused_writes.as_ref().filter(|_| !facts.is_over_quota))),
        ("reads", first(|facts| facts.refused_reads.as_ref())),
        ("deletions", first(|facts| facts.refused_deletes.as_ref())),
    ];
    let refused =
        Vec::from_iter(all.into_iter().filter_map(|(what, why)| Some(format!("refuses {what}: {}", why?))));
    (!refused.is_empty()).then(|| refused.join("; and "))
}

/// The deleted data that the buckets of these nodes still keep, if any.
pub fn describe_old_versions<'a>(nodes: impl IntoIterator<Item = &'a NodeFacts>) -> Option<String> {
    let bytes = total(nodes.into_iter().map(|facts| facts.old_version_bytes));
    (bytes > 0)
        .then(|| format!("{} of old versions are billed until the bucket lets them be deleted", Bytes(bytes)))
}

/// Whether a node reports no free space only because its store refuses writes for another or an unknown cause,
/// or did until just now.
pub(super) fn only_seems_full(facts: &NodeFacts) -> bool {
    (facts.refused_writes.is_some() || facts.has_resumed_writes) && !facts.is_over_quota
}
