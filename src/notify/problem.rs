//! The problems that notifications report.

use crate::exit;
use crate::health::checks::Finding;
use crate::health::codes::{Code, Severity};
use crate::output::text::span;
use farshore_core::id::SnapshotId;
use serde::{Deserialize, Serialize};

/// The codes that exist only in notifications. All others are health codes.
const DRILL_FAILED: &str = "DRILL_FAILED";
const SOURCE_ENCRYPTED: &str = "SOURCE_ENCRYPTED";
const CLUSTER_UNREACHABLE: &str = "CLUSTER_UNREACHABLE";

/// Something that is wrong. Its code and subject identify it; the message may change over time.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Problem {
    pub code: String,
    /// The job, store or node, or empty for the whole cluster.
    pub subject: String,
    pub severity: String,
    pub message: String,
}

/// The subject of a job's problems.
pub fn job_subject(job: &str, repo: &str) -> String {
    format!("job {job} of repository {repo}")
}

fn because(cause: Option<&str>) -> String {
    cause.map_or("; `farshore schedule history` on its machine has the cause".into(), |cause| {
        format!(": {cause}")
    })
}

impl Problem {
    fn new(code: &str, severity: Severity, subject: &str, message: String) -> Self {
        Problem { code: code.into(), subject: subject.into(), severity: severity.word().into(), message }
    }

    fn of_code(code: Code, subject: &str, message: String) -> Self {
        Problem::new(code.about().name, code.about().severity, subject, message)
    }

    pub(super) fn backup_failed(job: &str, code: u8, cause: Option<&str>) -> Self {
        let message = format!("{job} failed with exit code {code}{}", because(cause));
        Problem::of_code(Code::JobFailed, job, message)
    }

    pub(super) fn drill_failed(job: &str, code: u8, cause: Option<&str>) -> Self {
        let what = match code {
            exit::CHECK_FAILED => "failed".into(),
            code => format!("could not run (exit code {code})"),
        };
        let message = format!("the restore drill of {job} {what}{}", because(cause));
        Problem::new(DRILL_FAILED, Severity::Warn, job, message)
    }

    pub(super) fn source_encrypted(job: &str, snapshot: SnapshotId) -> Self {
        let message = format!(
            "much of the source of {job} looks encrypted since snapshot {}; check it for ransomware",
            snapshot.short()
        );
        Problem::new(SOURCE_ENCRYPTED, Severity::Error, job, message)
    }

    pub(super) fn late(job: &str, late_ms: u64) -> Self {
        Problem::of_code(Code::RpoMissed, job, format!("{job} is overdue by {}", span(late_ms)))
    }

    pub(super) fn unreachable(why: &str) -> Self {
        let message = format!("cannot get the cluster's status: {why}");
        Problem::new(CLUSTER_UNREACHABLE, Severity::Error, "", message)
    }

    pub(super) fn of_finding(finding: &Finding, subject: &str) -> Self {
        let next = finding.store.as_ref().map(|_| format!(" (next: {})", finding.next)).unwrap_or_default();
        Problem::of_code(finding.code, subject, format!("{}{next}", finding.text))
    }

    pub(super) fn key(&self) -> String {
        format!("{} {}", self.code, self.subject)
    }

    /// Whether a drill failed or could not run.
    pub fn is_drill(&self) -> bool {
        self.code == DRILL_FAILED
    }

    pub(super) fn is_encryption(&self) -> bool {
        self.code == SOURCE_ENCRYPTED
    }

    pub(super) fn is_late(&self) -> bool {
        self.code == Code::RpoMissed.about().name
    }

    pub(super) fn is_unreachable(&self) -> bool {
        self.code == CLUSTER_UNREACHABLE
    }

    /// Whether this is the result of a backup or drill, and not a condition that may pass by itself.
    pub(super) fn is_failed_run(&self) -> bool {
        self.is_drill() || self.is_encryption() || self.code == Code::JobFailed.about().name
    }

    pub(super) fn is_of_job(&self) -> bool {
        self.is_failed_run() || self.is_late()
    }
}
