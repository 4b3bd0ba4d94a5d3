//! The JSON lines that report progress. Fields follow restic, with additions.

use schemars::JsonSchema;
use serde::Serialize;

/// Progress of a backup or a copy, at most once a second by default.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "status")]
pub struct BackupStatus {
    /// Seconds since the start.
    pub seconds_elapsed: u64,
    /// Estimated seconds until the upload ends; 0 while unknown.
    pub seconds_remaining: u64,
    /// bytes_done as a share of total_bytes, from 0 to 1.
    pub percent_done: f64,
    /// Estimated share of total_bytes that is durable in the cluster, from 0 to 1.
    pub percent_stored: f64,
    /// Number of files found so far.
    pub total_files: u64,
    /// Number of files processed.
    pub files_done: u64,
    /// Bytes in the files found so far.
    pub total_bytes: u64,
    /// Bytes read, or reused from the parent, so far.
    pub bytes_done: u64,
    /// Bytes sent to nodes for the packs stored so far, including parity.
    pub bytes_sent: u64,
    /// Number of errors so far.
    pub error_count: u64,
    /// The files being read.
    pub current_files: Vec<String>,
}

/// A file of a backup, or the end of its scan, with -vv.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "verbose_status")]
pub struct BackupItem<'a> {
    /// How the file compares with the parent's, or that the scan has ended.
    #[schemars(extend("enum" = ["new", "modified", "unchanged", "scan_finished"]))]
    action: &'a str,
    /// Absolute path; empty for the scan.
    item: String,
    /// Seconds that it took.
    duration: f64,
    /// Size of the file in bytes; for the scan, of all files.
    data_size: u64,
    /// Always null, because a pack holds chunks of many files.
    data_size_in_repo: (),
    /// Always null.
    metadata_size: (),
    /// Always null.
    metadata_size_in_repo: (),
    /// Number of files that the scan found; 0 for a file.
    total_files: u64,
}

impl<'a> BackupItem<'a> {
    /// Builds a line. `files` is 0 except for the scan.
    pub fn new(action: &'a str, item: String, duration: f64, files: u64, bytes: u64) -> Self {
        BackupItem {
            action,
            item,
            duration,
            data_size: bytes,
            data_size_in_repo: (),
            metadata_size: (),
            metadata_size_in_repo: (),
            total_files: files,
        }
    }
}

/// Progress of a restore, at most once a second by default.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "status")]
pub struct RestoreStatus {
    /// Seconds since the start.
    pub seconds_elapsed: u64,
    /// bytes_restored as a share of total_bytes, from 0 to 1.
    pub percent_done: f64,
    /// Number of entries to restore. It is 0 until those of SNAPSHOT:PATH are counted, and with
    /// --include or --exclude.
    pub total_files: u64,
    /// Number of entries restored.
    pub files_restored: u64,
    /// Number of entries left as they are.
    pub files_skipped: u64,
    /// Number of entries removed by --delete.
    pub files_deleted: u64,
    /// Bytes in the files to restore; 0 whenever total_files is.
    pub total_bytes: u64,
    /// Bytes written, or found to match, so far.
    pub bytes_restored: u64,
    /// Bytes in the files left as they are.
    pub bytes_skipped: u64,
}

/// An entry of a restore, with -vv.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "verbose_status")]
pub struct RestoreItem<'a> {
    /// What was done with the entry.
    #[schemars(extend("enum" = ["restored", "unchanged", "deleted"]))]
    pub action: &'a str,
    /// Path below the target.
    pub item: String,
    /// Size of a file in bytes; 0 for other entries.
    pub size: u64,
}
