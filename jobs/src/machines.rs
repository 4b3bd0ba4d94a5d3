//! Lists every machine that backs up to the cluster, with its last good backup and the size of that.

use crate::output::json::Time;
use crate::output::text::ago;
use farshore_client::transport::jobs::KnownJob;
use farshore_core::units::Bytes;
use farshore_proto::wire::LastBackup;
use farshore_sdk::health::report::Report;
use farshore_sdk::health::{Code, Finding, Subject, jobs};
use schemars::JsonSchema;
use serde::Serialize;

/// A job of a machine, or a repository without jobs.
#[derive(Serialize, JsonSchema)]
pub struct MachineBackup {
    /// The client and the host of the job, or else the name of its repository.
    pub machine: String,
    /// The job's name on its machine; null for a repository without jobs.
    pub job: Option<String>,
    /// Name of the repository.
    pub repository: String,
    /// The state of the job.
    #[schemars(extend("enum" = ["ok", "running", "waiting", "incomplete", "failed", "late", "unscheduled"]))]
    pub state: String,
    /// When its last good backup was saved; null if there is none.
    last_good: Option<Time>,
    /// Bytes of the files in that backup; null if that is unknown.
    pub bytes: Option<u64>,
    #[serde(skip)]
    last_good_ms: Option<u64>,
    #[serde(skip)]
    pub known: Option<KnownJob>,
}

impl MachineBackup {
    /// Sorted by machine. `backups` is empty if the cluster is of an earlier release.
    pub fn list(known: &[KnownJob], backups: &[LastBackup], now_ms: u64) -> Vec<Self> {
        let of_job = |known: &KnownJob| {
            let name = known.job.name.as_str();
            let [_, _, state, ..] = jobs::row(known, now_ms);
            let (machine, job) = name.rsplit_once('.').unwrap_or((&known.repo_name, name));
            let backup = backups.iter().find(|backup| backup.repo == known.repo_name && backup.job == name);
            let last = (known.job.saved.map(|saved| saved.at_ms), backup.and_then(|backup| backup.bytes));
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
        let machine = machine.into();
        let repository = repository.into();
        let state = "unscheduled".into();
        let last_good = last_good_ms.map(Time::from_ms);
        MachineBackup { machine, job: None, repository, state, last_good, bytes, last_good_ms, known: None }
    }

    /// The finding of a machine that was invited, and has neither a job nor a backup.
    pub fn never_begun(&self) -> Option<Finding> {
        let text = format!("machine {} has no backup and no job", self.machine);
        let finding = Finding::new(
            Code::JobNew,
            text,
            "on that machine, with sudo if it was invited so: farshore schedule PATH",
        );
        (self.job.is_none() && self.last_good_ms.is_none())
            .then(|| finding.about(Subject::job("-", &self.repository)))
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
#[non_exhaustive]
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
        let clients = clients.map(|name| {
            let seen = report
                .members()
                .filter_map(|node| report.facts(node))
                .flat_map(|facts| &facts.client_versions);
            let last = seen.filter(|seen| seen.name == name).min_by_key(|seen| seen.ago_ms);
            MachineVersion { version: last.map(|seen| seen.version.clone()), name, is_node: false }
        });
        nodes.filter(|_| report.stores().is_empty()).chain(clients).collect()
    }
}
