//! Formats snapshots. JSON fields follow restic, with additions.

use crate::output::json::{Id, Time};
use crate::output::terminal::{display_path, display_paths};
use farshore_client::format::SnapshotStats;
use farshore_client::list::Snapshot;
use farshore_client::paths::overlap;
use farshore_core::catalogue::Lock;
use farshore_core::id::hex;
use farshore_core::retention::BackupResult;
use schemars::JsonSchema;
use serde::Serialize;

const UNCONFIRMED: &str = "unconfirmed";

/// A line for each gap of a snapshot at, above or below a path.
pub fn describe_gaps(info: &farshore_client::format::SnapshotInfo, path: &[u8]) -> Vec<String> {
    let listed = info.unreadable.iter().filter(|gap| overlap(&gap.path, path));
    let listed =
        listed.map(|gap| format!("{} could not be read: {}", String::from_utf8_lossy(&gap.path), gap.why));
    let unlisted =
        info.has_unlisted_gaps().then(|| "more paths could not be read than this snapshot lists".into());
    let failed = (info.result() == BackupResult::Failed && !info.is_unconfirmed())
        .then(|| "its run failed, so a source may be empty or incomplete".into());
    failed.into_iter().chain(unlisted).chain(listed).collect()
}

/// The results of a backup, for a schema.
pub fn results() -> Vec<&'static str> {
    BackupResult::ALL.map(BackupResult::as_str).into_iter().chain([UNCONFIRMED]).collect()
}

/// A snapshot's result in one word.
pub fn result_of(info: &farshore_client::format::SnapshotInfo) -> &'static str {
    if info.is_unconfirmed() { UNCONFIRMED } else { info.result().as_str() }
}

/// A snapshot. restic's uid, gid and excludes are not recorded.
#[derive(Serialize, JsonSchema)]
pub struct SnapshotJson {
    /// The snapshot's id.
    id: Id,
    /// The first eight digits of the id.
    short_id: String,
    /// When the backup started by the client's clock, or the value of --time.
    time: Time,
    /// The parent snapshot; null if there was none.
    parent: Option<Id>,
    /// The newest full snapshot among its ancestors; null for a full snapshot.
    base: Option<Id>,
    /// Id of the root directory.
    tree: Id,
    /// The absolute paths that were backed up.
    paths: Vec<String>,
    /// The host that was backed up.
    hostname: String,
    /// The user who ran the backup.
    username: String,
    /// The snapshot's tags.
    tags: Vec<String>,
    /// Stands for its host and paths.
    group: String,
    /// Whether its backup was good, met paths that were unreadable or changing, or belongs to a failed run.
    /// It is unconfirmed while its job runs.
    #[schemars(extend("enum" = results()))]
    result: &'static str,
    /// The program that made the snapshot.
    program_version: String,
    /// The kind of backup. A snapshot of any kind can be restored on its own.
    #[schemars(extend("enum" = ["full", "incremental", "differential"]))]
    kind: &'static str,
    /// When the cluster committed the snapshot, in catalogue time. Retention uses this time.
    committed: Time,
    /// When a restore of the snapshot was last verified; null if never.
    verified: Option<Time>,
    /// The snapshot's retention lock; null if there is none. `snapshots` also considers the
    /// repository's lock, and shows the stricter mode, then the later end.
    lock: Option<LockJson>,
    /// Statistics of the backup.
    summary: BackupRecord,
    /// The first of the paths that could not be read.
    unreadable: Vec<PathErrorJson>,
}

/// A retention lock.
#[derive(Serialize, JsonSchema)]
pub struct LockJson {
    /// The lock mode.
    #[schemars(extend("enum" = ["governance", "compliance"]))]
    mode: &'static str,
    /// When the lock ends, in catalogue time.
    until: Time,
}

/// The statistics and times of the backup that made a snapshot.
#[derive(Serialize, JsonSchema)]
struct BackupRecord {
    #[serde(flatten)]
    stats: BackupStatsJson,
    /// When the scan started.
    backup_start: Time,
    /// When the scan ended.
    backup_end: Time,
}

/// A path and the error that it caused.
#[derive(Serialize, JsonSchema)]
pub struct PathErrorJson {
    /// Absolute path.
    path: String,
    /// The cause.
    error: String,
}

/// Statistics of a backup.
#[derive(Serialize, JsonSchema)]
pub struct BackupStatsJson {
    /// Number of files that are not in the parent.
    files_new: u64,
    /// Number of files that differ from the parent's.
    files_changed: u64,
    /// Number of files that are the same as in the parent.
    files_unmodified: u64,
    /// Number of directories that are not in the parent.
    dirs_new: u64,
    /// Number of directories that differ from the parent's.
    dirs_changed: u64,
    /// Number of directories that are the same as in the parent.
    dirs_unmodified: u64,
    /// Number of file chunks that were new to the repository.
    data_blobs: u64,
    /// Number of directory chunks that were new to the repository.
    tree_blobs: u64,
    /// Bytes of new chunks, before compression.
    data_added: u64,
    /// Bytes of new packs: compressed and encrypted, before erasure coding.
    data_added_packed: u64,
    /// Number of files.
    total_files_processed: u64,
    /// Total size of the files in bytes.
    total_bytes_processed: u64,
    /// Bytes read from the source.
    bytes_read: u64,
    /// Bytes sent to nodes, including parity.
    bytes_sent: u64,
    /// Number of paths that could not be read.
    files_unreadable: u64,
    /// Number of files that changed while they were read.
    files_inconsistent: u64,
}

impl From<&Snapshot> for SnapshotJson {
    fn from(snapshot: &Snapshot) -> Self {
        let info = &snapshot.info;
        SnapshotJson {
            id: Id::new(snapshot.id),
            short_id: snapshot.id.short(),
            time: Time::from_ms(info.time_ms),
            parent: info.parent.map(Id::new),
            base: info.base.map(Id::new),
            tree: Id::new(info.root),
            paths: display_paths(&info.paths),
            hostname: info.host.clone(),
            username: info.user.clone(),
            tags: info.tags.clone(),
            group: hex(&snapshot.group),
            result: result_of(info),
            program_version: info.program.clone(),
            kind: info.kind.as_str(),
            committed: Time::from_ms(snapshot.committed_ms),
            verified: snapshot.marks.verified_ms.map(Time::from_ms),
            lock: snapshot.marks.lock.map(LockJson::from),
            summary: BackupRecord {
                stats: (&info.stats).into(),
                backup_start: Time::from_ms(info.scan_start_ms),
                backup_end: Time::from_ms(info.scan_end_ms),
            },
            unreadable: info
                .unreadable
                .iter()
                .map(|entry| PathErrorJson::new(&entry.path, &entry.why))
                .collect(),
        }
    }
}

impl From<Lock> for LockJson {
    fn from(lock: Lock) -> Self {
        LockJson { mode: lock.mode.as_str(), until: Time::from_ms(lock.until_ms) }
    }
}

impl PathErrorJson {
    /// Pairs a path with its error.
    pub fn new(path: &[u8], error: &str) -> Self {
        PathErrorJson { path: display_path(path), error: error.into() }
    }
}

impl From<&SnapshotStats> for BackupStatsJson {
    fn from(stats: &SnapshotStats) -> Self {
        BackupStatsJson {
            files_new: stats.files_new,
            files_changed: stats.files_changed,
            files_unmodified: stats.files_unmodified,
            dirs_new: stats.dirs_new,
            dirs_changed: stats.dirs_changed,
            dirs_unmodified: stats.dirs_unmodified,
            data_blobs: stats.data_blobs,
            tree_blobs: stats.tree_blobs,
            data_added: stats.data_added + stats.tree_added,
            data_added_packed: stats.bytes_packed,
            total_files_processed: stats.total_files,
            total_bytes_processed: stats.total_bytes,
            bytes_read: stats.bytes_read,
            bytes_sent: stats.bytes_sent,
            files_unreadable: stats.unreadable,
            files_inconsistent: stats.inconsistent,
        }
    }
}
