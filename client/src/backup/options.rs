//! What a backup is asked to do, and what it has done.

use super::departures::Departed;
use super::parent::Trust;
use super::report::Gaps;
use super::rules::{Exclude, Rules};
use crate::format::{Compression, SnapshotInfo};
use crate::retention::GroupBy;
use farshore_core::catalogue::SnapshotKind;
use farshore_core::erasure::Scheme;
use farshore_core::id::SnapshotId;

/// What to back up, how, and with which snapshot metadata.
#[derive(Clone, Debug)]
pub struct Options {
    /// Absolute paths without `.`, `..` or doubled slashes; see `files::real_source::absolute`.
    pub paths: Vec<Vec<u8>>,
    /// The kind of backup. Without a parent snapshot it is always full.
    pub kind: SnapshotKind,
    /// The host name to record.
    pub host_name: String,
    /// The user name to record.
    pub user: String,
    /// The snapshot's tags.
    pub tags: Vec<String>,
    /// Offset of local time from UTC in minutes, if known.
    pub utc_offset_min: Option<i16>,
    /// Overrides the repository's compression setting.
    pub compression: Option<Compression>,
    /// Longest interval between checkpoints. The default is
    /// [`farshore_core::limits::CHECKPOINT_MS`].
    pub checkpoint_ms: Option<u64>,
    /// Exclusion rules for the contents of `paths`.
    pub rules: Rules,
    /// How to choose the parent snapshot.
    pub parent: Parent,
    /// Which metadata must match for a file to count as unchanged.
    pub trust: Trust,
    /// The snapshot's time in Unix milliseconds, as a label only. The default is the start of the
    /// scan.
    pub time_ms: Option<u64>,
    /// Overrides the start and end of the scan, in Unix milliseconds. A copy passes those of the
    /// original snapshot, so that the next copy treats the same timestamps as racy as the next
    /// backup did.
    pub scanned_ms: Option<(u64, u64)>,
    /// Paths known to be missing from the source. A copy passes those of the original snapshot.
    pub gaps: Gaps,
    /// Save no snapshot if every path is unchanged since the parent. Ignored with a put-only key.
    pub skip_if_unchanged: bool,
    /// The paths are disks or disk images. They get fixed-size chunks and are read regardless of
    /// their timestamps.
    pub image: bool,
    /// How long the files that have left since the last backup stay, in milliseconds. The default is that of the
    /// repository's retention policy, or else [`farshore_core::limits::KEEP_DELETED_MS`].
    pub keep_deleted_ms: Option<u64>,
    /// Read, chunk and count, but store nothing.
    pub dry_run: bool,
}

impl Default for Options {
    /// An incremental backup with no paths.
    fn default() -> Self {
        Options {
            paths: Vec::new(),
            kind: SnapshotKind::Incremental,
            host_name: String::new(),
            user: String::new(),
            tags: Vec::new(),
            utc_offset_min: None,
            compression: None,
            checkpoint_ms: None,
            rules: Rules::default(),
            parent: Parent::Newest(GroupBy::default()),
            trust: Trust::default(),
            time_ms: None,
            scanned_ms: None,
            gaps: Gaps::default(),
            skip_if_unchanged: false,
            image: false,
            keep_deleted_ms: None,
            dry_run: false,
        }
    }
}

/// What a job's agent tells its backup, apart from the origin.
#[derive(Clone, Debug, Default)]
pub struct JobRun {
    /// Whether the agent will report the result of the run, so that the snapshot is unconfirmed until then.
    pub will_report: bool,
    /// The patterns that the job itself has, if others come from exclude files. A change in such a file is no
    /// change of the job.
    pub own_excludes: Option<Vec<Exclude>>,
    /// Where a put-only key keeps its record of the job's last snapshot. A cache could be deleted.
    pub state_dir: Option<std::path::PathBuf>,
    /// The own time of the job's last snapshot, which shows whether that record is lost or outdated.
    pub last_snapshot_ms: Option<u64>,
}

/// How a backup that is not full chooses its parent snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Parent {
    /// The newest snapshot that matches the backup in these fields. A differential backup takes the
    /// newest full one.
    Newest(GroupBy),
    /// A specific snapshot.
    Snapshot(SnapshotId),
}

/// The result of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    /// The new snapshot. `None` after a dry run, or if it was skipped as unchanged.
    pub snapshot: Option<SnapshotId>,
    /// The snapshot's description, including statistics and unreadable paths.
    pub info: SnapshotInfo,
    /// Catalogue time of the commit, Unix milliseconds; 0 without a snapshot.
    pub committed_ms: u64,
    /// The erasure scheme of the new packs. If unusable nodes or a policy change altered it, the last
    /// one.
    pub scheme: Scheme,
    /// New packs that are degraded and await repair.
    pub degraded_packs: u64,
    /// All degraded packs that the snapshot needs, including reused ones. If the snapshot was
    /// skipped as unchanged, those of its parent.
    pub under_target: u32,
    /// What has left since the last backup of its job, or of its paths.
    pub departed: Departed,
}
