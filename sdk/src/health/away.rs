//! Stores with the `away` option, whose absence raises no alarm until that time is over.

use super::codes::Code;
use super::finding::Finding;
use super::report::Report;
use super::stores::{OUTAGES, StoreStatus};

/// What the absence of a store does to the rest of the cluster.
const CONSEQUENCES: [Code; 7] = [
    Code::DataUnreadable,
    Code::NoSpare,
    Code::UnderTarget,
    Code::RegionFatal,
    Code::ExportWeak,
    Code::QuorumAtRisk,
    Code::LockTooFew,
];

impl Report {
    /// The addresses of the stores that are away within their time.
    pub(crate) fn find_expected_absences(&self) -> Vec<String> {
        let is_expected = |store: &StoreStatus| {
            store.outage().is_some_and(|code| code != Code::NodeLost) && store.info.may_be_away()
        };
        self.stores().into_iter().filter(is_expected).map(|store| store.info.address.clone()).collect()
    }

    /// Whether some stores are away as expected, and all others are sound.
    pub fn only_awaits_stores(&self) -> bool {
        !self.away.is_empty()
            && !self.status().stale
            && !self.has(Code::ShardsMissing)
            && self.stores().iter().all(|store| store.is_away() || !store.is_down())
    }

    pub(crate) fn is_expected(&self, finding: &Finding) -> bool {
        let is_away =
            |node| self.stores().iter().any(|store| store.is_away() && store.info.nodes.contains(node));
        match finding.node() {
            Some(node) => OUTAGES.contains(&finding.code) && is_away(node),
            None => CONSEQUENCES.contains(&finding.code) && self.only_awaits_stores(),
        }
    }

    /// The verdict, if nothing is wrong but that stores are away. They were not observed, so it never says "safe".
    pub(super) fn verdict_while_away(&self) -> Option<String> {
        if !self.only_awaits_stores() || self.status().packs == 0 || self.has(Code::HistoryForked) {
            return None;
        }
        let stores = self.stores().into_iter().filter(StoreStatus::is_away);
        let labels = Vec::from_iter(stores.map(|store| store.info.label.as_str()));
        let away = format!(
            "{} {} away as expected",
            labels.join(" and "),
            if labels.len() == 1 { "is" } else { "are" }
        );
        Some(match self.status().unreadable {
            0 => format!("Your data is readable, and {away}."),
            _ => format!("Some of your data cannot be read while {away}."),
        })
    }
}
