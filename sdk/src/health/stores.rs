//! Restates a report in terms of stores, for a cluster that is all on this machine. Its user named
//! stores and never saw a node.
#![expect(missing_docs, reason = "the names say it")]

use super::codes::Code;
use super::facts;
use super::finding::{Finding, Subject};
use super::machine::StoreInfo;
use super::protection::{date, describe_locks};
use super::refusals::{describe_old_versions, describe_refusal, only_seems_full};
use super::report::{AFTER_TAKEOVER, Report};
use super::status::{HEARTBEAT_OVERDUE_MS, is_full, is_full_with};
use crate::files::shell_word;
use crate::store::AWAY_OPTION;
use crate::text::{count, period, span};
use farshore_client::api::{NodeFacts, NodeStatus};
use farshore_core::policy::compile;
use farshore_core::topology::NodeState;
use farshore_core::units::{Bytes, total};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The codes of a node that does not work, the most telling first.
pub(crate) const OUTAGES: [Code; 3] = [Code::NodeLost, Code::StoreDown, Code::NodeDown];

/// Stands in advice for a store that the user chooses.
const NEW_STORE: &str = "PROVIDER/REGION=NEW-STORE";

/// A store with the status of its nodes.
pub struct StoreStatus<'a> {
    pub info: &'a StoreInfo,
    report: &'a Report,
    nodes: Vec<&'a NodeStatus>,
}

impl Report {
    /// Empty unless every node is on this machine.
    pub fn stores(&self) -> Vec<StoreStatus<'_>> {
        let machine = self.machine();
        let is_in =
            |names: &[String], node: &NodeStatus| names.iter().any(|name| name == node.node.name.as_str());
        let is_here = |node| {
            is_in(machine.witness.as_slice(), node)
                || machine.stores.iter().any(|store| is_in(&store.nodes, node))
        };
        if !self.members().all(is_here) {
            return Vec::new();
        }
        let nodes_of = |info: &StoreInfo| self.members().filter(|node| is_in(&info.nodes, node)).collect();
        machine.stores.iter().map(|info| StoreStatus { info, report: self, nodes: nodes_of(info) }).collect()
    }

    pub fn has_store_down(&self) -> bool {
        self.stores().iter().any(StoreStatus::is_down)
    }

    /// Each known cause of an outage, after the labels of the stores that have it.
    pub fn describe_causes(&self) -> Vec<String> {
        let stores = self.stores();
        let mut labels = BTreeMap::<&str, Vec<&str>>::new();
        for store in stores.iter().filter(|store| store.is_down()) {
            store.cause().inspect(|cause| labels.entry(cause).or_default().push(&store.info.label));
        }
        labels.iter().map(|(cause, labels)| format!("{}: {cause}", labels.join(", "))).collect()
    }

    /// Says so, with the next step, if the stores only seem full because this machine's own disk is.
    pub fn describe_full_home(&self) -> Option<(String, String)> {
        self.stores().iter().any(StoreStatus::is_blocked_by_home).then(|| {
            (
                format!("the disk of {} is nearly full, which stops backups", self.machine().dir),
                "free 1 GiB on that disk; forgetting snapshots does not help".into(),
            )
        })
    }

    /// Says so if one of several stores gets all new data.
    pub fn describe_only_copy(&self) -> Option<String> {
        let (down, working): (Vec<_>, Vec<_>) = self.stores().into_iter().partition(StoreStatus::is_down);
        let ([_, ..], [only]) = (&down[..], &working[..]) else { return None };
        Some(format!("new data has one whole copy, in {}, until another store is back", only.info.label))
    }

    /// The verdict on stores that are down, if the counts of packs do not show what that means.
    pub(crate) fn describe_outages(&self) -> String {
        match self.stores().iter().filter(|store| store.is_down()).count() {
            down @ 2.. => {
                format!("Your data may be at risk, or unreadable for now: {down} stores do not work.")
            }
            _ => "Your data may be at risk: a store does not work.".into(),
        }
    }

    /// Whether the counts of packs still include the shards of a store that is down.
    pub(crate) fn has_uncounted_outage(&self) -> bool {
        let is_counted = |node: &&NodeStatus| node.node.state.answers() && self.store_error(node).is_none();
        let is_scan_old = self.status().promised_fatal.is_none();
        self.stores()
            .iter()
            .any(|store| store.is_down() && (is_scan_old || store.nodes.iter().any(is_counted)))
    }

    /// `2 of 3 stores work`, if the report is about stores.
    pub fn stores_working(&self) -> Option<String> {
        let stores = Some(self.stores()).filter(|stores| !stores.is_empty())?;
        let working = stores.iter().filter(|store| !store.is_down()).count();
        Some(format!("{working} of {} working", count(stores.len() as u64, "store")))
    }

    /// The findings for a person. Stores come first, and what follows from their outage has no next step.
    pub fn problems(&self) -> Vec<Finding> {
        let stores = self.stores();
        if stores.is_empty() {
            return self.findings().to_vec();
        }
        let others = self
            .findings()
            .iter()
            .filter_map(|finding| self.restate(finding))
            .map(|finding| self.reword(finding));
        let mut problems: Vec<Finding> = stores
            .iter()
            .flat_map(StoreStatus::problems)
            .chain(others)
            .chain(self.machine().expiring_keys.clone())
            .collect();
        problems.dedup_by(|a, b| a.text == b.text);
        let mut advised = BTreeSet::new();
        for problem in &mut problems {
            let is_taken_over = self.machine().is_taken_over;
            if is_taken_over {
                problem.next = AFTER_TAKEOVER.into();
            }
            let is_said_once = is_taken_over || self.is_plain && problem.subject == Subject::Cluster;
            if is_said_once && !advised.insert(problem.next.clone()) {
                problem.next.clear();
            }
        }
        problems
    }

    /// Whether no repair can help before a store is added.
    pub(super) fn lacks_store(&self) -> bool {
        let nodes = Vec::from_iter(self.status().nodes.iter().map(|known| known.node.clone()));
        self.machine().lacks_store
            || self.survival().details.policies.iter().any(|policy| compile(policy, &nodes).is_err())
    }

    /// `None` if a store's own problems cover the finding.
    fn restate(&self, finding: &Finding) -> Option<Finding> {
        let text = finding.text.clone();
        let next = finding.next.clone();
        let machine = self.machine();
        let unless_down = |next: &str| {
            if self.has_store_down() || self.has(Code::StoreRefusing) { String::new() } else { next.into() }
        };
        let repair = &match (self.lacks_store(), machine.is_on_demand) {
            (true, _) => format!(
                "replace the lost store with one at another provider{}",
                machine.change_command(NEW_STORE)
            ),
            (_, true) => "repair it now: farshore maintain".into(),
            _ => "wait for repair".to_owned(),
        };
        let (text, next) = match finding.code {
            Code::ClockSkew => (
                "this machine's clock differs from the time of the last run".into(),
                "check the clock".into(),
            ),
            _ if finding.node().is_some() && finding.node() != machine.witness.as_ref() => return None,
            Code::NodeFull => self.describe_full_home()?,
            Code::QuorumAtRisk | Code::RegionFatal | Code::RepairFailing if self.has_store_down() => {
                return None;
            }
            // It leaves out the packs that wait for the store, so the two counts would disagree.
            Code::UnderTarget if self.has_store_down() && self.has(Code::NoSpare) => return None,
            Code::QuorumAtRisk | Code::ExportWeak if self.lacks_store() => (text, unless_down(repair)),
            Code::QuorumAtRisk => (
                "the loss of one store would stop backups, though not restores".into(),
                format!("if this lasts, add a store{}", machine.change_command(NEW_STORE)),
            ),
            Code::NoQuorum => (
                "too few stores work, so this status may be out of date".into(),
                unless_down("wait a minute"),
            ),
            Code::DataUnreadable | Code::ExportWeak | Code::LockTooFew => (text, unless_down(&next)),
            Code::NoSpare
            | Code::UnderTarget
            | Code::RegionFatal
            | Code::ExportLate
            | Code::RepairFailing => (text, unless_down(repair)),
            _ => return Some(finding.clone()),
        };
        Some(Finding::new(finding.code, text, next))
    }
}

impl StoreStatus<'_> {
    pub fn is_down(&self) -> bool {
        self.outage().is_some()
    }

    /// Whether it is down, as its `away` option allows.
    pub fn is_away(&self) -> bool {
        self.report.away.contains(&self.info.address)
    }

    /// When a store that is down last worked.
    pub fn last_seen(&self) -> Option<String> {
        if !self.is_down() {
            return None;
        }
        let unseen = self.info.unseen?;
        Some(format!("last seen {} ago; it has no later backups", span(unseen.as_millis() as u64)))
    }

    /// One word for its state.
    pub fn state(&self) -> &'static str {
        match self.outage() {
            Some(Code::NodeLost) => "lost",
            Some(_) => "down",
            None if self.report.status().stale => "unknown",
            None if self.has(Code::ShardsMissing) => "damaged",
            None if self.nodes.iter().any(|node| node.node.state == NodeState::Draining) => "leaving",
            None if self.has(Code::StoreRefusing) => "refusing",
            None if self.is_full() => "full",
            None if self.has(Code::NodeSlow) => "slow",
            None => "ok",
        }
    }

    /// The bytes of its shards, if it has reported them.
    pub fn used(&self) -> Option<u64> {
        (!self.is_down() && self.nodes.iter().all(|node| node.heard))
            .then(|| total(self.nodes.iter().map(|node| node.used)))
    }

    /// The deleted data that it still keeps.
    pub fn old_versions(&self) -> Option<String> {
        describe_old_versions(self.facts())
    }

    /// The size of that data.
    pub fn old_version_bytes(&self) -> u64 {
        total(self.facts().map(|facts| facts.old_version_bytes))
    }

    /// When it was listed and read, its locks, and shards that nothing explains.
    pub fn details(&self) -> Vec<String> {
        let facts: Vec<_> = self.nodes.iter().map(|node| self.report.facts(node)).collect();
        let bytes = Bytes(total(self.facts().map(|facts| facts.unexplained_bytes)));
        let unexplained = facts::describe_unexplained(&facts).map(|technical| {
            self.report.wording(format!("{bytes} of no known backup, kept for 30 days"), technical)
        });
        let lines = [Some(facts::describe_ages(&facts)), describe_locks(&facts), unexplained];
        lines.into_iter().flatten().filter(|_| !self.is_down()).collect()
    }

    fn has(&self, code: Code) -> bool {
        self.report
            .found(code)
            .any(|finding| finding.node().is_some_and(|name| self.info.nodes.contains(name)))
    }

    fn is_full(&self) -> bool {
        self.facts().any(|facts| facts.is_over_quota)
            || self.nodes_without_space().any(|node| is_full_with(node, self.info.free.unwrap_or(u64::MAX)))
    }

    /// A node reports the space of its own directory if that is short, because it then takes no shards.
    fn is_blocked_by_home(&self) -> bool {
        !self.is_full() && self.nodes_without_space().next().is_some()
    }

    fn nodes_without_space(&self) -> impl Iterator<Item = &&NodeStatus> {
        self.nodes
            .iter()
            .filter(|node| is_full(node) && !self.report.facts(node).is_some_and(only_seems_full))
    }

    fn facts(&self) -> impl Iterator<Item = &NodeFacts> {
        self.nodes.iter().filter_map(|node| self.report.facts(node))
    }

    pub(crate) fn outage(&self) -> Option<Code> {
        let is_silent =
            |node: &&NodeStatus| !self.report.status().stale && node.silent_ms > HEARTBEAT_OVERDUE_MS;
        let never_started = self.nodes.is_empty() && self.info.error.is_some();
        let is_unnoticed = self.is_away()
            || self.info.absence.is_some()
            || never_started
            || self.nodes.iter().any(is_silent);
        OUTAGES.into_iter().find(|code| self.has(*code)).or(is_unnoticed.then_some(Code::StoreDown))
    }

    fn problem(&self, code: Code, what: &str, next: &str) -> Finding {
        let StoreInfo { label, address, .. } = self.info;
        let text = format!("store {label} at {address} {what}");
        Finding::new(code, text, next).about(Subject::Store(label.clone()))
    }

    fn problems(&self) -> Vec<Finding> {
        if let Some(code) = self.outage() {
            return Vec::from_iter((!self.is_away()).then(|| self.describe_outage(code)));
        }
        let missing = count(
            total(self.facts().map(|facts| facts.missing_shards)),
            self.report.wording("file", "shard"),
        );
        let lock_problem = self.facts().find_map(|facts| facts.lock_problem.as_deref()).unwrap_or_default();
        let end = self
            .facts()
            .filter_map(|facts| facts.locked_until_ms)
            .min()
            .map(|ms| format!(", which end {}", date(ms)));
        let refusal = describe_refusal(&Vec::from_iter(self.facts())).unwrap_or_default();
        let cause =
            self.facts().find_map(|facts| facts.refused_writes.as_ref()).map(|why| format!(": {why}"));
        let pause = match self.facts().any(|facts| facts.is_recently_recovered) {
            true => " (for a day after a recovery, forgetting snapshots frees no space)",
            false => "",
        };
        let all = [
            (
                Code::ShardsMissing,
                &*format!("has {missing} missing or corrupt"),
                "check that nothing else changes its files, and repair it: farshore maintain",
            ),
            (Code::StoreRefusing, &refusal, &self.advice_for_refusal(pause)),
            (Code::ListingLate, "has not been listed for days", "farshore check"),
            (
                Code::LockExpiring,
                &format!("cannot extend its locks{}: {lock_problem}", end.unwrap_or_default()),
                "check that its keys may list versions and set retention",
            ),
            (
                Code::NodeFull,
                &format!("is full{}", cause.unwrap_or_default()),
                &*format!(
                    "free space there or raise its capacity=, or forget old snapshots with --purge{pause}; {}",
                    self.replacement()
                ),
            ),
            (Code::NodeSlow, "is slow", "check its disk and its connection"),
            (Code::NodeFlapping, "keeps failing and returning", "check its disk and its connection"),
        ];
        let found =
            all.into_iter().filter(|(code, ..)| self.has(*code) || *code == Code::NodeFull && self.is_full());
        found.map(|(code, what, next)| self.problem(code, what, next)).collect()
    }

    fn advice_for_refusal(&self, pause: &str) -> String {
        match &self.info.new_keys {
            Some(keys) => format!(
                "check its quota{pause}, its bill and the rights of its key, \
                 and then run `farshore maintain`; or {keys}"
            ),
            None => format!(
                "check its quota{pause} and its permissions, and then have it tested: farshore maintain"
            ),
        }
    }

    fn replacement(&self) -> String {
        format!(
            "or replace it{}",
            self.report.machine().change_command(&format!("--remove {} {NEW_STORE}", self.info.label))
        )
    }

    /// Why it does not work, if that is known.
    fn cause(&self) -> Option<&str> {
        let error =
            self.nodes.iter().find_map(|node| self.report.store_error(node)).or(self.info.error.as_ref());
        self.info.absence.or(error.map(String::as_str))
    }

    fn offer_away(&self) -> String {
        let StoreInfo { label, address, away, .. } = self.info;
        let argument = shell_word(Path::new(&format!("{label}={address}?{AWAY_OPTION}")));
        let command = self.report.machine().change_command(&argument);
        if away.is_some() { String::new() } else { format!("; if you unplug it at times, say so{command}") }
    }

    fn describe_outage(&self, code: Code) -> Finding {
        if let Some(port) = self.info.busy_port {
            return self.problem(
                code,
                &format!("cannot be used while another program has port {port}"),
                &self.report.machine().advice_for_busy_port(),
            );
        }
        let why = self.cause().unwrap_or("it does not answer");
        if let Some(dir) = &self.info.unreadable_dir {
            let command = self.report.machine().change_command("--recover");
            return self.problem(
                code,
                &format!("cannot be used, because this machine's own files in {dir} are damaged: {why}"),
                &format!("check this machine's disk, move that directory away, and rebuild it from the stores{command}"),
            );
        }
        let deadline = match self.nodes.iter().map(|node| node.grace_left_ms).max() {
            Some(ms @ 1..) if self.report.status().unreadable == 0 => {
                let what = self.report.wording("data is", "shards are");
                format!(" within {}, after which its {what} rebuilt in the others", period(ms))
            }
            _ => String::new(),
        };
        let change = self.info.new_keys.as_ref().map(|keys| format!("; if its key has changed, {keys}"));
        let change = change.or(self.info.absence.map(|_| {
            let command = self.report.machine().change_command(&format!("{}=NEW-PATH", self.info.label));
            format!("; if it has moved, give its new place{command}{}", self.offer_away())
        }));
        let what = if code == Code::NodeLost { "is lost" } else { "does not work" };
        self.problem(
            code,
            &format!("{what}: {why}"),
            &format!("bring it back{deadline}{}; {}", change.unwrap_or_default(), self.replacement()),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::machine::Machine;
    use crate::health::report::{report, sample};

    #[test]
    fn a_full_home_disk_is_not_blamed_on_the_store() {
        for (free, blamed) in
            [(Some(1 << 20), "store a/x"), (Some(1 << 40), "the disk of /home"), (None, "the disk of /home")]
        {
            let mut status = sample();
            status.nodes.truncate(1);
            status
                .nodes
                .iter_mut()
                .for_each(|known| (known.free, known.node.capacity) = (200 << 20, 1 << 50));
            let nodes = status.nodes.iter().map(|known| known.node.name.to_string()).collect();
            let store = StoreInfo {
                label: "a/x".into(),
                address: "/a".into(),
                nodes,
                absence: None,
                away: None,
                unseen: None,
                free,
                error: None,
                busy_port: None,
                unreadable_dir: None,
                new_keys: None,
            };
            let machine = Machine { stores: vec![store], dir: "/home".into(), ..Machine::default() };
            let mut problems = report(status).on_machine(machine).problems();
            problems.retain(|problem| problem.code == Code::NodeFull);
            assert!(matches!(&problems[..], [only] if only.text.starts_with(blamed)), "{problems:?}");
        }
    }
}
