//! The part of `farshore backup` that concerns a machine's disks or an NBD export.

use crate::args::Global;
use crate::output::terminal::warn;
use farshore_client::builders::BackupReport;
use farshore_client::vm::DiskReport;
use schemars::JsonSchema;
use serde::Serialize;

/// Warns of a failed freeze, and of changes that a bitmap has missed.
pub(super) fn warn_of_findings(saved: &BackupReport, global: &Global) {
    saved.freeze_error.iter().for_each(|why| warn(global, why));
    for DiskReport { path, missed, .. } in saved.disks.iter().filter(|disk| !disk.missed.is_empty()) {
        for range in missed {
            warn(
                global,
                &format!(
                    "the bitmap of {path} missed a change in bytes {} to {}",
                    range.start,
                    range.end - 1
                ),
            );
        }
        warn(global, &format!("earlier snapshots of {path} since its last full read may lack these changes"));
    }
}

/// How a disk was read.
#[derive(Serialize, JsonSchema)]
pub(super) struct DiskJson {
    /// Its path in the snapshot.
    path: String,
    /// Its size in bytes.
    size: u64,
    /// Bytes of the chunks that were read.
    bytes_read: u64,
    /// Why all its data was read; null if the bitmap was used.
    full_read_reason: Option<String>,
    /// The chunks that had changed although the bitmap called them clean.
    missed: Vec<Extent>,
}

/// A range of a disk.
#[derive(Serialize, JsonSchema)]
struct Extent {
    /// Its first byte.
    offset: u64,
    /// Its length in bytes.
    length: u64,
}

impl From<&DiskReport> for DiskJson {
    fn from(disk: &DiskReport) -> Self {
        DiskJson {
            path: disk.path.clone(),
            size: disk.size,
            bytes_read: disk.bytes_read,
            full_read_reason: disk.full_read.map(|why| why.to_string()),
            missed: disk
                .missed
                .iter()
                .map(|range| Extent { offset: range.start, length: range.end - range.start })
                .collect(),
        }
    }
}
