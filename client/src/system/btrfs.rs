//! Snapshots of Btrfs subvolumes. They are made through a mount of the file system's top, from which every
//! subvolume can be reached, however it is mounted.

use super::program::{Runner, exit_code};
use crate::files::as_path;
use crate::files::real_source::view::SUBVOLUME_INODE;
use rustix::mount::{MountFlags, mount};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The exit code of `blkid` if no device matches.
const NOT_FOUND: i32 = 2;

pub(super) fn uuid(runner: &Runner, device: &Path) -> io::Result<String> {
    runner.text("blkid -p -s UUID -o value", &[&device])
}

pub(super) fn mount_top(device: &Path, top: &Path) -> io::Result<()> {
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC | MountFlags::NOATIME;
    mount(device, top, "btrfs", flags, c"subvolid=5")
        .map_err(|error| io::Error::other(format!("cannot mount {}: {error}", device.display())))
}

/// The paths of the subvolumes, relative to the top.
pub(super) fn subvolumes(runner: &Runner, top: &Path, only_read_only: bool) -> io::Result<BTreeSet<PathBuf>> {
    let listed = runner
        .run(if only_read_only { "btrfs subvolume list -r" } else { "btrfs subvolume list" }, &[&top])?;
    // ID 256 gen 7 top level 5 path NAME
    let paths =
        listed.split(|byte| *byte == b'\n').filter_map(|line| line.splitn(9, |byte| *byte == b' ').nth(8));
    Ok(paths.map(|path| as_path(path).into()).collect())
}

/// The subvolume in which a path lies. Both are relative to the top.
pub(super) fn holder<'a>(top: &Path, path: &'a Path) -> &'a Path {
    let is_subvolume =
        |dir: &&Path| top.join(dir).symlink_metadata().is_ok_and(|dir| dir.ino() == SUBVOLUME_INODE);
    path.ancestors().find(is_subvolume).unwrap_or("".as_ref())
}

/// The active swap files, on any file system.
pub(super) fn swap_files() -> Vec<PathBuf> {
    let table = fs::read_to_string("/proc/swaps").unwrap_or_default();
    let rows = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    rows.filter(|row| row.get(1) == Some(&"file")).map(|row| row[0].replace(r"\040", " ").into()).collect()
}

pub(super) fn create(runner: &Runner, subvolume: &Path, snapshot: &Path) -> io::Result<()> {
    runner.run("btrfs subvolume snapshot -r", &[&subvolume, &snapshot]).map(drop)
}

/// Mounts the file system at `top`, and removes its directory `name` of snapshots. False if the disk is away.
pub(super) fn remove(
    runner: &Runner,
    wanted: &str,
    device: &Path,
    top: &Path,
    name: &str,
) -> io::Result<bool> {
    let device = match uuid(runner, device) {
        Ok(found) if found == wanted => Ok(device.into()),
        _ => runner.text("blkid -U", &[&wanted]).map(PathBuf::from),
    };
    if device.as_ref().is_err_and(|error| exit_code(error) == Some(NOT_FOUND)) {
        return Ok(false);
    }
    mount_top(&device?, top)?;
    let dir = top.join(name);
    // Others may be able to write to the top, and to put a link there.
    if dir.try_exists()? && !dir.is_symlink() && dir.metadata()?.uid() == 0 {
        for snapshot in fs::read_dir(&dir)? {
            runner.run("btrfs subvolume delete", &[&snapshot?.path()])?;
        }
        fs::remove_dir(dir)?;
        // The removal must be durable before its record goes.
        rustix::fs::syncfs(fs::File::open(top)?)?;
    }
    Ok(true)
}
