//! Tells one file system from another by what survives a reboot. Device numbers do not.

use crate::files::mounts::{MountEntry, MountTable};
use farshore_core::id::sum_parts;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// These derive the id that `statvfs` reports from their UUID. XFS and FAT report their device number.
const TYPES_WITH_ID: [&str; 6] = ["ext2", "ext3", "ext4", "btrfs", "zfs", "tmpfs"];
/// A tmpfs in one of these is meant to start empty.
const VOLATILE_DIRS: [&str; 4] = ["/tmp", "/var/tmp", "/run", "/dev"];

/// The id of what is mounted at or above a path. A bind mount of another directory gets another one. It blocks.
pub(super) fn id(path: &Path) -> io::Result<u64> {
    let table = MountTable::read()?;
    // A mount point is not touched, because its server may hang.
    let resolved = || path.ancestors().find_map(|dir| dir.canonicalize().ok());
    let mount = table.at(path).or_else(|| table.holder(&resolved()?)).ok_or(io::ErrorKind::NotFound)?;
    let parts = [mount.fs_type.as_bytes(), &name(mount)?, mount.root.as_os_str().as_bytes()];
    Ok(u64::from_le_bytes(sum_parts(&parts)))
}

fn name(mount: &MountEntry) -> io::Result<Vec<u8>> {
    let is_volatile = mount.fs_type == "tmpfs" && VOLATILE_DIRS.map(Path::new).contains(&&*mount.point);
    if TYPES_WITH_ID.contains(&&*mount.fs_type) && !is_volatile {
        return Ok(rustix::fs::statvfs(&mount.point)?.f_fsid.to_le_bytes().into());
    }
    Ok(uuid(&mount.source).unwrap_or_else(|| mount.source.as_os_str().as_bytes().into()))
}

fn uuid(device: &Path) -> Option<Vec<u8>> {
    let device = device.starts_with("/dev").then(|| device.canonicalize().ok())??;
    let mut links = Path::new("/dev/disk/by-uuid").read_dir().ok()?.flatten();
    let link = links.find(|link| link.path().canonicalize().is_ok_and(|target| target == device))?;
    Some(link.file_name().as_bytes().into())
}
