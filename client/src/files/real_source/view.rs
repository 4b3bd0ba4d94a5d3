//! What a backup knows of its source's mounts, and which paths it reads from file system snapshots.

use crate::files::mounts::{MountTable, Unexamined};
use crate::files::{FileKind, Meta, Stat, as_path};
use rustix::fd::OwnedFd;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The inode number of a Btrfs subvolume.
pub(crate) const SUBVOLUME_INODE: u64 = 256;
/// That of the empty directory which stands for a nested subvolume in a snapshot.
const STUB_INODE: u64 = 2;

/// Where a path and all below it are read.
#[derive(Clone, Debug)]
pub(crate) enum Place {
    Live,
    Snapshot(PathBuf),
    /// The backup was not expected to read it, and no snapshot has it.
    Skipped,
}

/// Leads from live paths, without links, into snapshots.
#[derive(Default)]
pub(crate) struct Redirects {
    pub places: BTreeMap<PathBuf, Place>,
    /// The live device of each snapshot's. A new number would change every directory of the backup.
    pub devices: BTreeMap<u64, u64>,
}

#[derive(Default)]
pub(super) struct View {
    table: MountTable,
    redirects: Redirects,
    /// The directories in which a mount or a place begins.
    parents: BTreeSet<PathBuf>,
}

impl View {
    pub fn new(table: MountTable, redirects: Redirects) -> Self {
        let starts = table.iter().map(|mount| &mount.point).chain(redirects.places.keys());
        let parents = starts.filter_map(|path| Some(path.parent()?.into())).collect();
        View { table, redirects, parents }
    }

    fn place<'a>(&self, live: &'a [u8]) -> Option<(&Place, &'a Path)> {
        let places = &self.redirects.places;
        let mut above = as_path(live).ancestors().take_while(|_| !places.is_empty());
        above.find_map(|start| places.get(start).zip(as_path(live).strip_prefix(start).ok()))
    }

    /// The path that has an entry's attributes.
    pub(crate) fn to_stat(&self, live: Vec<u8>) -> Vec<u8> {
        match self.place(&live) {
            Some((Place::Snapshot(dir), rest)) => {
                PathBuf::from_iter(dir.iter().chain(rest)).into_os_string().into_vec()
            }
            _ => live,
        }
    }

    /// The path that has an entry's contents.
    pub(crate) fn to_read(&self, live: Vec<u8>) -> io::Result<Vec<u8>> {
        match self.place(&live) {
            Some((Place::Skipped, _)) => Err(uncovered()),
            _ => Ok(self.to_stat(live)),
        }
    }

    pub(crate) fn has_starts_in(&self, live_dir: &[u8]) -> bool {
        self.parents.contains(as_path(live_dir))
    }

    pub(crate) fn is_redirected(&self, live: &[u8]) -> bool {
        self.redirects.places.contains_key(as_path(live))
    }

    /// `None` unless this entry of `dir` is a mount point that must not be touched yet.
    pub(crate) fn unexamined(&self, live: &[u8], dir: &OwnedFd) -> Option<Unexamined> {
        let mount = self.table.at(as_path(live))?;
        let is_kernel = self.table.is_kernel(mount);
        if !is_kernel && !mount.may_hang() {
            return None;
        }
        let name = mount.point.file_name()?;
        let is_file = crate::files::syscalls::is_listed_as_file(dir, name.as_bytes());
        let placeholder = Stat {
            kind: if is_file { FileKind::File { size: 0 } } else { FileKind::Dir },
            meta: Meta::placeholder(),
        };
        Some(Unexamined { is_kernel, is_boundary: self.table.is_boundary(mount), placeholder })
    }

    /// Gives an entry of a snapshot its live device. Fails for a subvolume that the snapshot shows empty.
    pub(crate) fn as_live(&self, mut stat: Stat, live: impl FnOnce() -> Vec<u8>) -> io::Result<Stat> {
        let devices = &self.redirects.devices;
        stat.meta.dev = devices.get(&stat.meta.dev).copied().unwrap_or(stat.meta.dev);
        let is_stub = !devices.is_empty()
            && stat.meta.ino == STUB_INODE
            && as_path(&live()).symlink_metadata().is_ok_and(|now| now.ino() == SUBVOLUME_INODE);
        if is_stub { Err(uncovered()) } else { Ok(stat) }
    }
}

fn uncovered() -> io::Error {
    io::Error::other("no file system snapshot has it; name it as a path of the backup")
}
