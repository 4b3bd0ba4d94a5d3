//! Whether the data is safe: the answer of [`Connector::health`](crate::Connector::health).

// `checks` produce findings under the `codes`, and a `report` of them has a `verdict`.

mod verdict;

pub mod checks;
pub mod codes;
pub mod facts;
mod finding;
pub mod jobs;
pub mod machine;
pub mod protection;
pub mod questions;
pub mod repair;
pub mod report;
pub mod status;
pub mod stores;
pub mod survival;

mod away;
pub mod capacity;
pub mod cause;
mod certificates;
pub mod fleet;
pub mod groups;
mod outages;
pub mod plain;
pub mod refusals;
#[cfg(any(test, feature = "testing"))]
mod testing;

pub use codes::{Code, Severity};
pub use finding::{Finding, Subject};
pub use verdict::Verdict;

/// What `farshore status` says.
///
/// It has all that the cluster knows, including late and failed jobs. The command adds what only this
/// user's own jobs show: a paused job, a silent timer or an undelivered notification.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Health {
    /// The state of the data. The worst fact decides.
    pub verdict: Verdict,
    /// The severity of the verdict or of the worst finding.
    pub severity: Severity,
    /// The verdict in one sentence.
    pub summary: String,
    /// What needs attention.
    pub findings: Vec<Finding>,
    /// When the repository's newest snapshot was saved, in Unix milliseconds. `None` if there is none, or
    /// that is unknown.
    pub last_backup_ms: Option<u64>,
}
