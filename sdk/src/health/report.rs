//! A cluster's status together with the findings of the health checks.
#![expect(missing_docs, reason = "the names say it")]

use super::codes::{Code, Severity};
use super::finding::Finding;
use super::machine::Machine;
use super::protection::Protection;
use super::status::is_away;
use super::survival::Survival;
use super::{checks, facts, fleet, jobs};
use crate::error::Error;
use farshore_client::Client;
use farshore_client::api::{ClusterStatus, LateJob, NodeFacts, NodeStatus, StatusDetails};
use farshore_client::client::fleet::Fleet;
use farshore_core::topology::NodeState;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

#[cfg(any(test, feature = "testing"))]
pub use super::testing::sample;

pub(super) const AFTER_TAKEOVER: &str = "do not replace the stores; go on with the machine that has recovered \
     them, or put swapped disks back";

/// An evaluated cluster status.
pub struct Report {
    status: ClusterStatus,
    details: StatusDetails,
    machine: Machine,
    findings: Vec<Finding>,
    /// The addresses of the stores that are away as expected. What follows from that is no finding.
    pub away: Vec<String>,
    /// Whether its texts avoid the internal terms.
    pub(crate) is_plain: bool,
}

/// Fetches the cluster's status and evaluates it.
pub async fn load_report(client: &Client) -> Result<Report, Error> {
    Ok(detailed_report(client.detailed_status().await?))
}

/// Evaluates a status that comes without details.
pub fn report(status: ClusterStatus) -> Report {
    detailed_report((status, StatusDetails::default()))
}

/// Evaluates a status and its details.
pub fn detailed_report((mut status, details): (ClusterStatus, StatusDetails)) -> Report {
    // A heartbeat may predate the backup that has just ended.
    for node in status.nodes.iter_mut().filter(|node| node.heard) {
        node.used = details.facts.get(&node.node.id).and_then(|facts| facts.used).unwrap_or(node.used);
    }
    Report {
        status,
        details,
        machine: Machine::default(),
        findings: Vec::new(),
        away: Vec::new(),
        is_plain: false,
    }
    .on_machine(Machine::default())
}

/// Completes a report with every job of the fleet, of which a status lists only some.
fn with_fleet(mut report: Report, fleet: &Fleet) -> Report {
    let repos = BTreeSet::from_iter(fleet.jobs.iter().map(|known| known.repo_name.as_str()));
    let listed = || fleet.jobs.iter().map(jobs::summarize);
    let late = &mut report.status.late_jobs;
    late.retain(|job| !repos.contains(&*job.repo));
    late.extend(listed().filter(|job| job.late_ms > 0));
    late.sort_by_key(|job| Reverse(job.late_ms));
    report.details.failed_jobs.retain(|job| !repos.contains(&*job.repo));
    report.details.failed_jobs.extend(listed().filter(|job| job.failed.is_some()));
    report.findings.retain(|found| fleet::repo_of(found).is_none_or(|repo| !repos.contains(repo)));
    let found = fleet::findings(fleet, &report.machine);
    report.and(found)
}

/// The same for a fleet that may not have been listed.
pub fn with_listing(report: Report, fleet: Result<&Fleet, &Error>) -> Report {
    match fleet {
        Ok(fleet) => with_fleet(report, fleet),
        Err(error) if report.status.stale || error.kind() == crate::ErrorKind::Refused => report,
        Err(error) => {
            let text = format!(
                "the machines cannot be listed, so some of their problems may be missing here: {error}"
            );
            report.and([Finding::new(Code::ClusterUnreachable, text, "try again, or run: farshore doctor")])
        }
    }
}

/// Lists the fleet to complete a report, unless there is no quorum.
pub async fn complete(report: Report, client: &Client) -> Report {
    if report.status.stale {
        return report;
    }
    with_listing(report, Fleet::load(client).await.map_err(Error::from).as_ref())
}

impl Report {
    fn and(mut self, findings: impl IntoIterator<Item = Finding>) -> Self {
        self.findings.extend(findings);
        self.findings.sort_by_key(|finding| Reverse(finding.severity()));
        self
    }

    /// Evaluates the status with what this machine knows.
    pub(crate) fn on_machine(self, machine: Machine) -> Self {
        let findings = checks::run(&self.status, &self.details, &machine);
        let report = Report { findings, machine, away: Vec::new(), ..self };
        let report = Report { away: report.find_expected_absences(), ..report };
        let findings =
            report.findings.iter().filter(|finding| !report.is_expected(finding)).cloned().collect();
        Report { findings, ..report }
    }

    /// The report of a cluster whose stores another machine has recovered. Any other advice would do harm.
    pub(crate) fn after_takeover(mut self) -> Self {
        self.machine.is_taken_over = true;
        self.findings.iter_mut().for_each(|finding| finding.next = AFTER_TAKEOVER.into());
        self
    }

    /// Whether the node is slow by its latency, or by its uploads.
    pub fn is_slow(&self, node: &NodeStatus) -> bool {
        self.found(Code::NodeSlow)
            .any(|found| found.node().is_some_and(|name| name == node.node.name.as_str()))
    }

    pub fn machine(&self) -> &Machine {
        &self.machine
    }

    /// The packs that no finding is about, and the condition under which they are fully redundant.
    /// Shards on a node that is down count until the node is lost.
    pub fn whole_packs(&self) -> (u64, &'static str) {
        let ClusterStatus { packs, under_target, endangered, unreadable, .. } = self.status;
        let whole = packs.saturating_sub(under_target.max(endangered.saturating_add(unreadable)));
        let is_waiting = self.has(Code::NodeDown)
            || self.members().any(|n| self.store_error(n).is_some() && n.node.state.counts());
        let lacks_store =
            self.machine.stores.iter().any(|store| store.absence.is_some()) && !self.has(Code::NodeLost);
        let condition = match (whole > 0 && (is_waiting || lacks_store), self.machine.stores.is_empty()) {
            (false, _) => "",
            (true, true) => " once all nodes are back",
            (true, false) => " once all stores are back",
        };
        (whole, condition)
    }

    /// The status that was evaluated.
    pub fn status(&self) -> &ClusterStatus {
        &self.status
    }

    /// The findings under one code.
    pub fn found(&self, code: Code) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(move |finding| finding.code == code)
    }

    /// Jobs whose last run failed or was incomplete.
    pub fn failed_jobs(&self) -> &[LateJob] {
        &self.details.failed_jobs
    }

    /// Why a running node cannot use its bucket or shard disk, if it cannot.
    pub fn store_error(&self, node: &NodeStatus) -> Option<&String> {
        self.details.store_errors.get(&node.node.id)
    }

    /// What a node has observed, if it answered.
    pub fn facts(&self, node: &NodeStatus) -> Option<&NodeFacts> {
        self.details.facts.get(&node.node.id)
    }

    pub fn cluster_facts(&self) -> Option<&NodeFacts> {
        facts::of_cluster(&self.status, &self.details)
    }

    pub fn has(&self, code: Code) -> bool {
        self.found(code).next().is_some()
    }

    /// Whether a leader confirmed that no pack is degraded, repair is idle and no unreachable node
    /// is expected back. A lost node is not expected back.
    pub fn settled(&self) -> bool {
        let status = &self.status;
        let is_awaited = |n: &NodeStatus| match n.node.state {
            NodeState::Suspect => true,
            NodeState::Lost => false,
            state => is_away(state, n.silent_ms),
        };
        !status.stale
            && !status.nodes.is_empty()
            && status.under_target == 0
            && status.unreadable == 0
            && !self.has(Code::ShardsMissing)
            && !self.has(Code::ExportWeak)
            && status.repair.pending() == 0
            && !status.nodes.iter().any(is_awaited)
    }

    pub fn protection(&self) -> Protection {
        Protection::of(&self.details)
    }

    pub fn survival(&self) -> Survival<'_> {
        Survival { status: &self.status, details: &self.details }
    }

    /// All findings, the most severe first.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    pub fn severity(&self) -> Severity {
        self.findings.first().map_or(Severity::Ok, |finding| finding.code.about().severity)
    }

    /// The nodes that are not retired.
    pub fn members(&self) -> impl Iterator<Item = &NodeStatus> {
        self.status.nodes.iter().filter(|n| n.node.state != NodeState::Retired)
    }

    /// The members of each region.
    pub fn regions(&self) -> BTreeMap<&str, Vec<&NodeStatus>> {
        let mut regions = BTreeMap::<&str, Vec<&NodeStatus>>::new();
        for node in self.members() {
            regions.entry(node.node.region.as_str()).or_default().push(node);
        }
        regions
    }
}

#[test]
fn a_small_node_is_full_only_when_little_of_it_is_left() {
    let mut node = sample().nodes.remove(0);
    node.heard = true;
    node.node.state = NodeState::Up;
    node.node.capacity = 40 << 20;
    node.free = 1 << 40;
    assert_eq!(
        [0, 38 << 20].map(|used| super::status::is_full(&NodeStatus { used, ..node.clone() })),
        [false, true]
    );
}

#[test]
fn a_node_knows_its_size_better_than_the_leader() {
    let mut status = sample();
    status.nodes[0].heard = true;
    let mut details = StatusDetails::default();
    details.facts.entry(status.nodes[0].node.id).or_default().used = Some(12_345);
    assert_eq!(detailed_report((status, details)).status().nodes[0].used, 12_345);
}
