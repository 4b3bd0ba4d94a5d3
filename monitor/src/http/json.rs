//! The response bodies of the HTTP interface that no command prints.

use farshore_core::catalogue::{RepoLock, Role};
use farshore_core::id::hex;
use farshore_core::units::rfc3339;
use farshore_proto::wire;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of every error response.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// The cause, and what to do about it.
    pub error: String,
}

/// The liveness of the process.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Alive {
    /// Always true.
    #[schemars(extend("const" = true))]
    pub alive: bool,
}

/// The readiness of the node. A node that is not ready answers with an error instead.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Ready {
    /// Always true.
    #[schemars(extend("const" = true))]
    pub ready: bool,
    /// Always empty.
    pub reasons: Vec<String>,
}

/// An operation that continues in the background.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Accepted {
    /// Always true.
    #[schemars(extend("const" = true))]
    pub begun: bool,
}

/// The state of the background scrub.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Scrub {
    /// Whether the background scrub is paused.
    pub paused: bool,
}

/// A finished catalogue export.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Export {
    /// Export id, in hexadecimal.
    pub id: String,
    /// Size in bytes.
    pub bytes: u64,
    /// Catalogue time of the last change in the export, RFC 3339 in UTC.
    pub time: String,
}

#[derive(Serialize, JsonSchema)]
pub struct Repository {
    /// Repository id, in hexadecimal.
    id: String,
    /// The repository's name.
    name: String,
    /// The simultaneous losses that the repository's policy must survive.
    survives: Losses,
}

#[derive(Serialize, JsonSchema)]
struct Losses {
    /// Number of regions.
    regions: u32,
    /// Number of additional nodes.
    nodes: u32,
    /// Number of providers.
    providers: u32,
}

impl Repository {
    pub(crate) fn new(repo: &wire::Repository) -> Self {
        let wire::Policy { regions, nodes, providers, .. } = repo.policy.unwrap_or_default();
        Repository {
            id: hex(&repo.id),
            name: repo.name.clone(),
            survives: Losses { regions, nodes, providers },
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct Snapshot {
    /// Snapshot id, in hexadecimal.
    id: String,
    /// How the snapshot was made.
    #[schemars(extend("enum" = ["full", "incremental", "differential"]))]
    kind: String,
    /// Catalogue time of the commit, RFC 3339 in UTC.
    time: String,
    /// Id of the parent snapshot; null if there is none.
    parent: Option<String>,
    /// Total size of the files, in bytes.
    bytes: u64,
    /// End of the snapshot's or the repository's lock, whichever is later; null if it is not
    /// locked.
    locked_until: Option<String>,
    /// When a drill last restored the whole snapshot; null if none has.
    verified: Option<String>,
}

impl Snapshot {
    pub(crate) fn new(snapshot: &wire::Snapshot, settings: &wire::RepositorySettings) -> Self {
        let marks = snapshot.marks.unwrap_or_default();
        let repository_lock =
            settings.lock.map(|lock| RepoLock::from(lock).of(snapshot.committed_ms).until_ms);
        let locked_ms = marks.lock.map(|lock| lock.until_ms).max(repository_lock);
        Snapshot {
            id: hex(&snapshot.id),
            kind: snapshot.kind.clone(),
            time: rfc3339(snapshot.committed_ms),
            parent: (!snapshot.parent.is_empty()).then(|| hex(&snapshot.parent)),
            bytes: snapshot.label.as_ref().map_or(0, |label| label.bytes),
            locked_until: locked_ms.filter(|until_ms| *until_ms > settings.catalogue_ms).map(rfc3339),
            verified: marks.verified_ms.map(rfc3339),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Job {
    /// Name of the repository.
    repo: String,
    /// Name of the job.
    job: String,
    /// Promised longest time between good backups, in seconds; null if there is no promise.
    promised_seconds: Option<u64>,
    /// Seconds by which the promised backup is overdue; 0 if it is not.
    late_seconds: u64,
    /// Time of the last good backup, RFC 3339 in UTC; null if there was none.
    saved: Option<String>,
    /// Exit code of the last run; null if it did not fail.
    exit_code: Option<u32>,
    /// The last restore drill; null if there was none.
    drill: Option<Drill>,
}

impl Job {
    pub(crate) fn new(known: wire::KnownJob) -> Self {
        let job = known.job.unwrap_or_default();
        Job {
            repo: known.repo_name,
            job: job.name,
            promised_seconds: job.promised_ms.map(|ms| ms / 1_000),
            late_seconds: known.late_ms / 1_000,
            saved: (job.saved_ms > 0).then(|| rfc3339(job.saved_ms)),
            exit_code: Some(job.failed_code).filter(|code| farshore_sdk::health::jobs::is_failure(*code)),
            drill: job.drill.map(|drill| Drill::new(drill.at_ms, drill.passed, drill.took_ms)),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct Drill {
    /// When the drill was reported, RFC 3339 in UTC.
    time: String,
    /// Whether everything was restored correctly.
    passed: bool,
    /// Duration of the restore, in seconds.
    seconds: f64,
}

impl Drill {
    pub fn new(at_ms: u64, passed: bool, took_ms: u64) -> Self {
        Drill { time: rfc3339(at_ms), passed, seconds: took_ms as f64 / 1e3 }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct Grant {
    /// The name in the client's certificate.
    pub client: String,
    /// The granted role.
    #[schemars(extend("enum" = Role::ALL.map(Role::as_str)))]
    pub role: String,
    /// Name of the repository; null for the whole cluster.
    pub repo: Option<String>,
}
