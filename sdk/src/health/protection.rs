//! How long Object Lock protects the backups, by what the nodes have seen in their buckets.
#![expect(missing_docs, reason = "the names say it")]

use crate::text::span;
use farshore_client::api::{NodeFacts, StatusDetails};
use farshore_core::units::date_time;

/// The protection by S3 Object Lock. Only nodes that answered count.
pub struct Protection {
    /// Number of nodes that lock their shards.
    pub locking_nodes: usize,
    /// Those of them whose locks are not extended in time.
    pub expiring_nodes: usize,
    /// Packs and export parts that these nodes alone cannot restore; `None` without locks, or if they are not
    /// counted yet.
    pub unprotected: Option<u64>,
    /// Until when nobody can destroy the current backups; `None` unless that was observed for all of them.
    pub until_ms: Option<u64>,
}

impl Protection {
    pub fn of(details: &StatusDetails) -> Self {
        let locking = || details.facts.values().filter(|facts| facts.lock_period_ms > 0);
        let unprotected = details.facts.values().find_map(|facts| facts.unprotected_stripes);
        let is_complete = unprotected == Some(0) && locking().all(|facts| facts.missing_shards == 0);
        let until_ms = if is_complete { earliest_end(locking()) } else { None };
        Protection {
            locking_nodes: locking().count(),
            expiring_nodes: locking().filter(|facts| facts.lock_problem.is_some()).count(),
            unprotected,
            until_ms,
        }
    }

    /// The verdict, and whether the locked stores suffice. `None` if no store is locked.
    pub fn describe(&self) -> Option<[String; 2]> {
        let enough = match self.unprotected {
            Some(0) => "yes",
            Some(_) => "NO",
            None => "not counted yet",
        };
        let verdict = match (self.until_ms, self.unprotected) {
            (Some(until_ms), _) => format!("protected until {}", date(until_ms)),
            (None, Some(1..)) => "NOT protected".into(),
            (None, _) if self.expiring_nodes > 0 => {
                "NOT protected: some locks have ended, or cannot be read".into()
            }
            (None, _) => "protection is not confirmed yet".into(),
        };
        (self.locking_nodes > 0)
            .then(|| [verdict, format!("locked stores alone can restore everything: {enough}")])
    }
}

/// `None` if a node has not confirmed its locks.
fn earliest_end<'a>(nodes: impl Iterator<Item = &'a NodeFacts>) -> Option<u64> {
    nodes.map(|facts| facts.locked_until_ms).min().flatten()
}

/// The locks of these stores, if they have any.
pub fn describe_locks(stores: &[Option<&NodeFacts>]) -> Option<String> {
    let locking = || stores.iter().flatten().copied().filter(|facts| facts.lock_period_ms > 0);
    let period = span(locking().map(|facts| facts.lock_period_ms).min()?);
    let end = earliest_end(locking()).map_or("not confirmed".into(), |ms| format!("until {}", date(ms)));
    Some(format!("locked for {period}, {end}"))
}

pub(crate) fn date(ms: u64) -> String {
    format!("{} UTC", date_time((ms / 1_000) as i64, ' '))
}
