//! The part of `farshore backup` that concerns a machine's disks or an NBD export.

use crate::args::{BackupArgs, Global};
use crate::exit::Exit;
use crate::input::signals::interruptible;
use crate::output::terminal::warn;
use farshore_client::BackupReport;
use farshore_client::vm::{DiskReport, DiskSource};
use farshore_sdk::home;
use schemars::JsonSchema;
use serde::Serialize;

/// The disks that the flags name, if any.
pub(super) fn source(args: &BackupArgs) -> Result<Option<DiskSource>, Exit> {
    let input = &args.input;
    let sources = args.paths.len()
        + input.files_from.len()
        + input.files_from_verbatim.len()
        + input.files_from_raw.len();
    match (args.disk_source()?, &args.disks.bitmap) {
        (Some(DiskSource::Export(_)), _) if !args.image || sources > 1 || args.recorded_as.is_some() => Err(
            Exit::failure("an NBD address needs --image, and cannot be combined with other paths or --as"),
        ),
        (Some(DiskSource::Export(export)), Some(name)) => {
            let export = export.with_bitmap(name.clone(), home::bitmaps_dir()?);
            Ok(Some(DiskSource::Export(export.trust_bitmap(args.disks.trust_bitmap))))
        }
        (None, Some(_)) => {
            Err(Exit::failure("--bitmap needs an NBD address, such as 'nbd+unix:///disk?socket=PATH'"))
        }
        (source, _) => Ok(source),
    }
}

/// Removes what an interrupted backup has left in QEMU.
pub(super) async fn clean_up(source: &DiskSource, global: &Global) {
    if let DiskSource::Machine(machine) = source
        && let Err(left) = interruptible(machine.clean_up()).await
    {
        warn(global, &format!("the next backup cleans up what is left in QEMU: {}", left.message));
    }
}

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
