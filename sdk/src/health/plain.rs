//! The findings in the words of a user who has named stores, and has never seen a pack or a shard.
//! JSON and the `cluster` commands keep the technical wording.

use super::codes::Code;
use super::finding::Finding;
use super::report::Report;
use super::stores::OUTAGES;
use crate::text::period;

/// Makes the verdict, the problems and the stores' details plain, if the whole cluster is on this machine.
pub fn in_plain_words(mut report: Report) -> Report {
    report.is_plain = !report.stores().is_empty();
    report
}

impl Report {
    /// Chooses between two wordings of one fact.
    pub(super) fn wording<T>(&self, plain: T, technical: T) -> T {
        if self.is_plain { plain } else { technical }
    }

    /// Rewords a finding that is not about one store.
    pub(super) fn reword(&self, mut finding: Finding) -> Finding {
        if !self.is_plain {
            return finding;
        }
        // Of the findings about a node, only those about the witness are not a store's.
        if OUTAGES.contains(&finding.code) {
            return self.reword_witness_outage(finding);
        }
        finding.text = match finding.code {
            Code::DataUnreadable => "the stores that work hold too little to restore some files".into(),
            Code::NoSpare => "no redundancy is left for some data".into(),
            Code::UnderTarget if self.lacks_store() => {
                "some data has less redundancy until a store is added".into()
            }
            Code::UnderTarget => "some data awaits repair".into(),
            Code::RegionFatal => match self.status().promised_fatal.as_deref() {
                Some(fatal @ [_, ..]) => {
                    let names = Vec::from_iter(fatal.iter().map(|domain| self.stores_of(domain)));
                    format!("some data would not survive the loss of {}", names.join(", or of "))
                }
                _ => return finding,
            },
            Code::LockTooFew => "the locked stores that answer could not restore everything".into(),
            Code::ExportWeak => "the newest list of your backups is in too few stores".into(),
            Code::ExportLate => format!(
                "the stores' list of your backups is {} behind, so a recovery would miss the latest changes \
                 (`farshore status -v` has details)",
                period(self.status().unexported_ms)
            ),
            Code::QuorumAtRisk => "the loss of one store would stop backups".into(),
            Code::RepairFailing => "repair keeps failing (`farshore status -v` has the error)".into(),
            Code::ScrubPaused => {
                "the background scrub is paused, so damage is found only when data is read".into()
            }
            _ => return finding,
        };
        if finding.code == Code::DataUnreadable && (!finding.next.is_empty() || self.has_store_down()) {
            finding.next = self.advice_for_unreadable().into();
        }
        finding
    }

    /// Names a provider by the labels of its stores, and any other failure domain as it is.
    fn stores_of(&self, domain: &str) -> String {
        let is_in = |label: &&str| label.split_once('/').is_some_and(|(provider, _)| provider == domain);
        let labels = Vec::from_iter(self.regions().into_keys().filter(is_in));
        if labels.is_empty() { domain.into() } else { labels.join(" and ") }
    }

    fn reword_witness_outage(&self, mut finding: Finding) -> Finding {
        finding.text = "the helper that lets backups go on without one of the stores does not run".into();
        finding.next = "`farshore status -v` has details".into();
        if let Some(port) = self.machine().witness_busy_port {
            finding.text += &format!(", because another program has port {port}");
            finding.next = self.machine().advice_for_busy_port();
        }
        finding
    }

    fn advice_for_unreadable(&self) -> &'static str {
        if self.status().stale || self.has_store_down() {
            "bring the missing stores back"
        } else if self.machine().lacks_store {
            "if the store that the recovery went without still exists, recover again with it; otherwise \
             see docs/one-machine/trouble.md#snapshots-are-damaged"
        } else if self.protection().locking_nodes > 0 {
            "no store is missing, but the locked buckets may have older versions: see docs/one-machine/ransomware.md"
        } else {
            "no store is missing: run a new backup, which uploads what the sources still have; farshore \
             check lists the affected files, and farshore repair snapshots --forget saves the others; the \
             damaged data goes with the trash, or at once with farshore prune --erase"
        }
    }
}
