//! Lists every machine that backs up to the cluster, with its last good backup and the size of that.

mod filter;
mod settings;
mod totals;

pub use filter::Filter;
pub use settings::describe_setting;
pub use totals::Totals;

use crate::output::json::Time;
use crate::output::text::ago;
use crate::view::JobView;
use farshore_client::client::fleet::Fleet;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::units::Bytes;
use farshore_proto::wire::LastBackup;
use farshore_sdk::health::fleet::machine_subject;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::{Code, Finding, Subject, jobs};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// A job of a machine, or a repository without jobs.
#[derive(Clone, Serialize, JsonSchema)]
pub struct MachineBackup {
    /// The client and the host of the job, or else the name of its repository.
    pub machine: String,
    /// The job's name on its machine; null for a repository without jobs.
    pub job: Option<String>,
    /// Name of the repository.
    pub repository: String,
    /// The state of the job's runs. `problems` has what else is wrong.
    #[schemars(extend("enum" = ["ok", "running", "waiting", "incomplete", "failed", "late", "unscheduled"]))]
    pub state: String,
    /// When its last good backup was saved; null if there is none.
    last_good: Option<Time>,
    /// Bytes of the files in that backup; null if that is unknown.
    pub bytes: Option<u64>,
    /// Bytes that an invited machine's repository takes on all nodes, with parity; null if that is unknown.
    pub stored_bytes: Option<u64>,
    /// The health codes of its problems.
    problems: Vec<&'static str>,
    /// The settings in which an invited machine differs from the fleet.
    pub differs: Vec<&'static str>,
    #[serde(skip)]
    pub is_invited: bool,
    #[serde(skip)]
    pub findings: Vec<Finding>,
    #[serde(skip)]
    last_good_ms: Option<u64>,
    #[serde(skip)]
    pub known: Option<KnownJob>,
}

impl MachineBackup {
    /// Sorted by machine.
    pub(crate) fn list(known: &[KnownJob], backups: &[LastBackup], now_ms: u64) -> Vec<Self> {
        let sizes =
            BTreeMap::from_iter(backups.iter().map(|backup| ((&*backup.repo, &*backup.job), backup.bytes)));
        let of_job = |known: &KnownJob| {
            let name = known.job.name.as_str();
            let [_, _, state, ..] = jobs::row(known, now_ms);
            let (machine, job) = name.rsplit_once('.').unwrap_or((&known.repo_name, name));
            let bytes = sizes.get(&(&*known.repo_name, name)).copied().flatten();
            let last = (known.job.saved.map(|saved| saved.at_ms), bytes);
            let job = Some(job.into());
            let state = state.to_lowercase();
            MachineBackup {
                job,
                state,
                known: Some(known.clone()),
                ..Self::new(machine, &known.repo_name, last)
            }
        };
        let unscheduled = backups.iter().filter(|backup| backup.job.is_empty());
        let unscheduled =
            unscheduled.map(|backup| Self::new(&backup.repo, &backup.repo, (backup.at_ms, backup.bytes)));
        let mut all = Vec::from_iter(known.iter().map(of_job).chain(unscheduled));
        all.sort_by(|a, b| (&a.machine, &a.job).cmp(&(&b.machine, &b.job)));
        all
    }

    fn new(machine: &str, repository: &str, (last_good_ms, bytes): (Option<u64>, Option<u64>)) -> Self {
        MachineBackup {
            machine: machine.into(),
            job: None,
            repository: repository.into(),
            state: "unscheduled".into(),
            last_good: last_good_ms.map(Time::from_ms),
            bytes,
            stored_bytes: None,
            problems: Vec::new(),
            differs: Vec::new(),
            is_invited: false,
            findings: Vec::new(),
            last_good_ms,
            known: None,
        }
    }

    /// Gives each row its findings and its machine's settings, and those of this user's jobs their names.
    pub(crate) fn add_fleet(rows: &mut [Self], fleet: &Fleet, findings: &[Finding], own: &[JobView]) {
        let mut by_subject = BTreeMap::<String, Vec<Finding>>::new();
        for finding in findings {
            let is_about = |job: &&JobView| {
                job.is_subject_of(finding) || finding.subject == Subject::job(&job.name, &job.repository)
            };
            let subject = match own.iter().find(is_about) {
                Some(job) => Subject::job(&job.cluster_name, &job.repository),
                None if finding.code == Code::BackupForgotten => machine_subject(&finding.instance),
                None => finding.subject.clone(),
            };
            by_subject.entry(subject.into()).or_default().push(finding.clone());
        }
        for row in rows {
            let mut name = row.known.as_ref().map(|known| known.job.name.as_str());
            if let Some(job) =
                name.and_then(|name| own.iter().find(|job| job.is_known_as(name, &row.repository)))
            {
                row.job = job.full_name.rsplit('.').next().map(String::from);
                name = Some(job.cluster_name.as_str());
            }
            let job = name.map(|name| Subject::job(name, &row.repository));
            let subjects = job.into_iter().chain([machine_subject(&row.repository)]);
            row.findings = subjects
                .filter_map(|subject| by_subject.get(&subject.to_string()))
                .flatten()
                .cloned()
                .collect();
            row.findings.sort_by_key(|found| (std::cmp::Reverse(found.severity()), found.code));
            row.problems = row.findings.iter().map(|found| found.code.name()).collect();
            row.problems.dedup();
            if let Some(machine) = fleet.machines.get(&row.repository) {
                row.is_invited = true;
                row.stored_bytes = machine.stored_bytes;
                row.differs = fleet.differences(machine).map(|setting| setting.key()).collect();
            }
        }
    }

    /// Whether it has neither a job nor a backup.
    pub(crate) fn is_empty(&self) -> bool {
        self.job.is_none() && self.last_good_ms.is_none()
    }

    /// Its state in a word, which is never `ok` while something is wrong.
    pub fn label(&self) -> &str {
        let has_bad_run = matches!(&*self.state, "failed" | "late");
        match self
            .findings
            .iter()
            .map(|found| found.code)
            .find(|code| !matches!(code, Code::JobNew | Code::JobIncomplete))
        {
            Some(Code::SourceEncrypted) => "encrypted",
            _ if has_bad_run => &self.state,
            None => &self.state,
            Some(Code::JobFailed) => "failed",
            Some(Code::RpoMissed) => "late",
            Some(Code::SourceCollapsed) => "collapsed",
            Some(Code::JobStalled) => "stalled",
            Some(Code::JobPaused) => "paused",
            Some(Code::BackupForgotten) => "forgotten",
            Some(_) => "warning",
        }
    }

    /// `None` for a job whose name does not tell its machine.
    pub fn named_machine(&self) -> Option<&str> {
        self.known.as_ref().is_none_or(|known| known.job.name.as_str().contains('.')).then_some(&self.machine)
    }

    pub fn last_good(&self, now_ms: u64) -> String {
        self.last_good_ms.map_or("never".into(), |at| ago(now_ms.saturating_sub(at)))
    }

    pub fn size(&self) -> String {
        self.bytes.map_or("-".into(), |bytes| Bytes(bytes).to_string())
    }
}

/// The program on a node or a client.
#[derive(Serialize, JsonSchema)]
pub struct MachineVersion {
    /// Name of the node or the client.
    pub name: String,
    /// False for a client.
    pub is_node: bool,
    /// Null for an earlier release, a node that is down, or a client that has not called since the nodes started.
    pub version: Option<String>,
}

impl MachineVersion {
    pub(crate) fn list(report: &Report, clients: impl Iterator<Item = String>) -> Vec<Self> {
        let nodes = report.members().map(|known| MachineVersion {
            name: known.node.name.to_string(),
            is_node: true,
            version: report.facts(known).and_then(|facts| facts.version.clone()),
        });
        let facts = report.members().filter_map(|node| report.facts(node));
        let mut seen = Vec::from_iter(facts.flat_map(|facts| &facts.client_versions));
        seen.sort_by_key(|seen| std::cmp::Reverse(seen.ago_ms));
        let last = BTreeMap::from_iter(seen.into_iter().map(|seen| (&seen.name, &seen.version)));
        let clients = clients.map(|name| MachineVersion {
            version: last.get(&name).copied().cloned(),
            name,
            is_node: false,
        });
        nodes.filter(|_| report.stores().is_empty()).chain(clients).collect()
    }
}
