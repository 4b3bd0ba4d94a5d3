//! Describes what the nodes have observed themselves.

use crate::text::{count, span};
use farshore_client::api::{ClusterStatus, NodeFacts, StatusDetails};
use farshore_core::units::Bytes;

/// The facts about the whole cluster. Every replica reports them, and the leader's are the newest.
pub(crate) fn of_cluster<'a>(status: &ClusterStatus, details: &'a StatusDetails) -> Option<&'a NodeFacts> {
    details.facts.get(&status.answering)
}

/// The age of the oldest listing and of the oldest full read among these stores.
pub fn describe_ages(stores: &[Option<&NodeFacts>]) -> String {
    let oldest = |age: fn(&NodeFacts) -> Option<u64>| {
        stores.iter().try_fold(0, |oldest: u64, facts| Some(oldest.max(age((*facts)?)?))).map(span)
    };
    match (oldest(|facts| facts.listed_ago_ms), oldest(|facts| facts.read_ago_ms)) {
        (Some(listed), Some(read)) => format!("listed {listed} ago, all verified in the last {read}"),
        (Some(listed), None) => format!("listed {listed} ago, not yet read in full"),
        (None, _) => "not reported".into(),
    }
}

/// The shards in these stores that the catalogue cannot explain, if there are any.
pub fn describe_unexplained(stores: &[Option<&NodeFacts>]) -> Option<String> {
    let sum = |of: fn(&NodeFacts) -> u64| {
        stores.iter().flatten().map(|facts| of(facts)).fold(0, u64::saturating_add)
    };
    let shards = sum(|facts| facts.unexplained_shards);
    let bytes = Bytes(sum(|facts| facts.unexplained_bytes));
    (shards > 0).then(|| format!("{} ({bytes}), kept for 30 days", count(shards, "unexplained shard")))
}
