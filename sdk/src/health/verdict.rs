//! Answers in one sentence whether the data is safe.

use super::checks::names;
use super::codes::{Code, Severity};
use super::finding::Finding;
use super::report::Report;
use super::status::HEARTBEAT_OVERDUE_MS;
use crate::text::count;
use farshore_core::topology::NodeState;

const BEHIND: &str = "a job has no good, recent backup";
/// The codes that the verdict names, the worse first.
const DAMAGE: [Code; 2] = [Code::SourceEncrypted, Code::SourceCollapsed];

/// The state of the data. Only [`Verdict::Safe`] needs no second look.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Verdict {
    /// It survives the loss of any one provider or region, and no job is behind.
    Safe,
    /// Nothing is wrong, but that stores are away as their `away` option allows.
    StoresAway,
    /// Nothing is backed up yet.
    Empty,
    /// What is stored is sound, but a job has no good, recent backup.
    JobBehind,
    /// It is readable, but has less redundancy than it should, or that cannot be confirmed.
    AtRisk,
    /// Some of it cannot be read.
    Unreadable,
    /// The cluster has no quorum, or a certificate has expired.
    Unavailable,
    /// The stores hold snapshots or other changes that the cluster does not know.
    Forked,
}

impl Report {
    /// The sentence and its severity. The worst fact decides.
    pub fn verdict(&self) -> (Severity, String) {
        let (_, severity, sentence) = self.verdict_with(&[]);
        (severity, sentence)
    }

    /// Like [`Report::verdict`], with findings that the cluster does not have. It says "safe" only if the
    /// stores are sound and every job has a good, recent backup.
    pub(crate) fn verdict_with(&self, more: &[Finding]) -> (Verdict, Severity, String) {
        let status = self.status();
        let all = || self.findings().iter().chain(more).filter(|finding| !finding.is_recent);
        let is_behind = all().any(|finding| {
            finding.is_of_job() || matches!(finding.code, Code::ConfigInvalid | Code::BackupForgotten)
        });
        let overdue = names(status, |n| match n.node.state {
            NodeState::Up => n.silent_ms > HEARTBEAT_OVERDUE_MS,
            state => matches!(state, NodeState::Suspect | NodeState::Down),
        });
        let (verdict, sentence) = if let Some(sentence) = self.verdict_while_away() {
            if is_behind {
                (Verdict::JobBehind, format!("{sentence} But {BEHIND}."))
            } else {
                (Verdict::StoresAway, sentence)
            }
        } else if status.unreadable > 0 {
            let packs = count(status.packs, "pack");
            let extent = self.wording(String::new(), format!(": {} of {packs}", status.unreadable));
            (Verdict::Unreadable, format!("Some of your data cannot be read{extent}."))
        } else if status.stale {
            (
                Verdict::Unavailable,
                self.wording(
                    "Too few stores work to confirm the state of your data.",
                    "The cluster has no quorum, so it cannot confirm the state of your data.",
                )
                .into(),
            )
        } else if self.has(Code::HistoryForked) {
            (Verdict::Forked, "The stores hold another history, with changes that this cluster lacks.".into())
        } else if self.has(Code::CertificateExpired) {
            (Verdict::Unavailable, "A certificate has expired, so backups and restores may fail.".into())
        } else if self.has(Code::ShardsMissing) {
            let what = self.wording("files", "shards");
            (Verdict::AtRisk, format!("Your data may be at risk: {what} are missing from a store."))
        } else if status.packs == 0 {
            (Verdict::Empty, "Nothing is backed up yet.".into())
        } else if self.has_uncounted_outage() {
            (Verdict::AtRisk, self.describe_outages())
        } else if status.endangered > 0 {
            (
                Verdict::AtRisk,
                "Your data is readable but at risk: one more failure could lose some of it.".into(),
            )
        } else if status.under_target > 0 || self.has(Code::ExportWeak) {
            (Verdict::AtRisk, "Your data is readable, but has less redundancy than it should.".into())
        } else if self.has_store_down() {
            (Verdict::AtRisk, self.describe_outages())
        } else if self
            .members()
            .any(|node| self.facts(node).is_some_and(|facts| facts.refused_reads.is_some()))
        {
            (Verdict::AtRisk, "Your data may be at risk: a store refuses to be read.".into())
        } else if let Some(names) = overdue {
            let technical = format!("Your data may be at risk: there is no heartbeat from {names}.");
            // A silent store is down, so this is the witness.
            let plain = "Your stores work, but backups would stop if one of them failed.".into();
            (Verdict::AtRisk, self.wording(plain, technical))
        } else if self.has(Code::ListingLate) {
            (Verdict::AtRisk, "Your data may be at risk: a store has not been checked for days.".into())
        } else if let Some(fatal) = status.promised_fatal.as_ref().filter(|fatal| !fatal.is_empty()) {
            let fatal = fatal.join(" or ");
            (Verdict::AtRisk, format!("Your data is readable, but would not survive the loss of {fatal}."))
        } else if let Some(code) = DAMAGE.into_iter().find(|code| all().any(|finding| finding.code == *code))
        {
            (Verdict::JobBehind, format!("Your stored data is sound, but {}.", code.headline()))
        } else if is_behind {
            (Verdict::JobBehind, format!("Your stored data is sound, but {BEHIND}."))
        } else if all().any(|finding| finding.code == Code::StoresShared) {
            (
                Verdict::AtRisk,
                "Your data survives the loss of any one store, but some stores can fail together.".into(),
            )
        } else if self.survival().data() == Some(true) {
            (Verdict::Safe, "Your data is safe: it survives the loss of any one provider.".into())
        } else if status.survives_region {
            let what = self.wording("store", "region");
            (Verdict::Safe, format!("Your data is safe: it survives the loss of any one {what}."))
        } else {
            let fatal = status.fatal_regions.join(" or ");
            (Verdict::AtRisk, format!("Your data is readable, but would not survive the loss of {fatal}."))
        };
        let severity = match verdict {
            Verdict::Safe | Verdict::StoresAway => Severity::Ok,
            Verdict::Empty | Verdict::JobBehind | Verdict::AtRisk => Severity::Warn,
            Verdict::Unreadable | Verdict::Unavailable | Verdict::Forked => Severity::Error,
        };
        (verdict, all().map(Finding::severity).fold(severity, Severity::max), sentence)
    }
}

#[cfg(test)]
mod tests {
    use crate::health::codes::Code;
    use crate::health::finding::Subject;
    use crate::health::report::{report, sample};
    use farshore_client::api::ClusterStatus;
    use farshore_core::topology::NodeState;

    #[test]
    fn the_data_is_called_safe_only_if_nothing_speaks_against_it() {
        let mut good = ClusterStatus { packs: 9, survives_region: true, stale: false, ..sample() };
        (good.unreadable, good.endangered, good.under_target) = (0, 0, 0);
        good.nodes.iter_mut().for_each(|node| (node.silent_ms, node.node.state) = (0, NodeState::Up));
        good.late_jobs.clear();
        good.promised_fatal = None;
        let says = |change: fn(&mut ClusterStatus)| {
            let mut status = good.clone();
            change(&mut status);
            report(status).verdict().1
        };
        assert!(says(|_| {}).starts_with("Your data is safe"));
        assert!(says(|s| s.unreadable = 1).contains("cannot be read"));
        assert!(says(|s| s.stale = true).contains("no quorum"));
        assert!(says(|s| s.packs = 0).starts_with("Nothing"));
        assert!(says(|s| s.endangered = 1).contains("at risk"));
        assert!(says(|s| s.under_target = 1).contains("less redundancy"));
        assert!(says(|s| s.nodes[0].silent_ms = 9_000).contains("no heartbeat"));
        assert!(says(|s| s.nodes[0].node.state = NodeState::Suspect).contains("no heartbeat"));
        assert!(says(|s| s.promised_fatal = Some(vec!["aws".into()])).contains("the loss of aws"));
        assert!(says(|s| s.survives_region = false).contains("would not survive"));
        // Another warning must not hide a job.
        good.nodes[0].slow = true;
        let paused = Subject::job("a", "main").finding(Code::JobPaused, "is paused", "");
        assert!(report(good).verdict_with(&[paused]).0 == super::Verdict::JobBehind);
    }
}
