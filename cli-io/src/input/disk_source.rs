//! The flags of `backup` that name a machine's disks or an NBD export.

use super::signals::interruptible;
use crate::args::{BackupArgs, DiskArgs, Global};
use crate::exit::Exit;
use crate::output::terminal::warn;
use farshore_client::nbd::NbdUrl;
use farshore_client::vm::{DiskSource, ExportSource, Machine};
use farshore_sdk::home;

/// The disks that the flags name, if any.
pub fn parse(args: &BackupArgs) -> Result<Option<DiskSource>, Exit> {
    let input = &args.input;
    let sources = args.paths.len()
        + input.files_from.len()
        + input.files_from_verbatim.len()
        + input.files_from_raw.len();
    match (named(args)?, &args.disks.bitmap) {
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
pub async fn clean_up(source: &DiskSource, global: &Global) {
    if let DiskSource::Machine(machine) = source
        && let Err(left) = interruptible(machine.clean_up()).await
    {
        warn(global, &format!("the next backup cleans up what is left in QEMU: {}", left.message));
    }
}

/// The machine or export that the flags name, without its bitmap.
fn named(args: &BackupArgs) -> Result<Option<DiskSource>, farshore_client::Error> {
    let DiskArgs { qmp, disk, guest_agent, scratch_dir, nbd_socket, .. } = &args.disks;
    if let Some(mut machine) = qmp.as_ref().map(Machine::new) {
        (machine.disks, machine.guest_agent, machine.nbd_socket) =
            (disk.clone(), guest_agent.clone(), nbd_socket.clone());
        machine.scratch_dir = scratch_dir.clone().unwrap_or(machine.scratch_dir);
        return Ok(Some(DiskSource::Machine(machine)));
    }
    let url = args.paths.iter().find(|path| !args.input.stdin_from_command && NbdUrl::is_url(path));
    url.map(|url| Ok(DiskSource::Export(ExportSource::new(url.to_string_lossy().parse()?)))).transpose()
}
