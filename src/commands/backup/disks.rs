//! The part of `farshore backup` that concerns a machine's disks or an NBD export.

use crate::args::{BackupArgs, Global};
use crate::context::home;
use crate::context::signals::{interruptible, run_with_progress};
use crate::exit::{self, Exit};
use crate::output::progress::Meter;
use crate::output::terminal::warn;
use farshore_client::backup::Options;
use farshore_client::client::Access;
use farshore_client::vm::{DiskBackup, DiskReport, DiskSource};
use schemars::JsonSchema;
use serde::Serialize;
use std::path::Path;
use std::sync::Arc;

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
            Ok(Some(DiskSource::Export(export.with_bitmap(name.clone(), home::bitmaps_dir()?))))
        }
        (None, Some(_)) => {
            Err(Exit::failure("--bitmap needs an NBD address, such as 'nbd+unix:///disk?socket=PATH'"))
        }
        (source, _) => Ok(source),
    }
}

/// Runs the backup, and warns of what it has found.
pub(super) async fn back_up(
    source: &DiskSource,
    to: &Access,
    options: &Options,
    cache: Option<&Path>,
    meter: &Arc<Meter>,
    global: &Global,
) -> Result<DiskBackup, Exit> {
    let saved = run_with_progress(meter, source.back_up(to, options, cache, meter.clone())).await;
    if let (Err(Exit { code: exit::INTERRUPTED, .. }), DiskSource::Machine(machine)) = (&saved, source)
        && let Err(left) = interruptible(machine.clean_up()).await
    {
        warn(global, &format!("the next backup cleans up what is left in QEMU: {}", left.message));
    }
    let saved = saved?;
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
    Ok(saved)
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
