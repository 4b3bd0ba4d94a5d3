//! No file of a snapshot describes a Windows machine's disks, boot or network, and no kernel file system is mounted.

use crate::client::Repository;
use crate::files::RelPath;
use crate::list::Snapshot;
use crate::restore::Select;
use std::path::Path;

pub(super) async fn machine_paths(
    _: &Repository,
    _: &Snapshot,
    _: &[u8],
    _: &Select,
    _: bool,
) -> Vec<RelPath> {
    Vec::new()
}

pub(super) fn runtime_mounts(_: &Path) -> Vec<Vec<u8>> {
    Vec::new()
}
