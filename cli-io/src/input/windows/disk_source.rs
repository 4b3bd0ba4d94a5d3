//! Refuses the flags of `backup` that name a machine's disks or an NBD export.

use crate::args::{BackupArgs, Global};
use crate::exit::Exit;
use farshore_client::nbd::NbdUrl;
use farshore_client::vm::DiskSource;

pub fn parse(args: &BackupArgs) -> Result<Option<DiskSource>, Exit> {
    let has_url = !args.input.stdin_from_command && args.paths.iter().any(NbdUrl::is_url);
    match has_url || args.disks.qmp.is_some() || args.disks.bitmap.is_some() {
        true => Err(Exit::failure("backups of virtual machines are not available on Windows")),
        false => Ok(None),
    }
}

pub async fn clean_up(_: &DiskSource, _: &Global) {}
