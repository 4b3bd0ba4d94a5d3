//! Works out which mounts a backup will read, without touching any that may hang.

use crate::files::mounts::{MountEntry, MountTable};
use crate::files::{RealSource, as_path};
use crate::pattern::names;
use crate::snapshot_index::excludes_below;
use crate::sources::Sources;
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Saved,
    Excluded,
    Kernel,
    BelowKernel,
    /// The backup stays on one file system.
    Beyond,
}

/// The mounts at and below the sources, by resolved path, and what the backup does with each.
pub(super) struct MountPlan {
    /// Empty if it cannot be read, as in a chroot without `/proc`.
    pub table: MountTable,
    pub table_error: Option<String>,
    pub sources: Sources,
    /// Each source, and its path in the backup.
    pub roots: BTreeMap<PathBuf, Vec<u8>>,
    /// The mount points at and below the sources.
    pub fates: BTreeMap<PathBuf, Fate>,
}

impl MountPlan {
    pub fn read(source: &RealSource, mut sources: Sources) -> Self {
        let paths = std::mem::take(&mut sources.paths).into_iter();
        let roots = BTreeMap::from_iter(paths.filter_map(|path| {
            Some((source.resolve(&path).ok()?, sources.recorded_as.clone().unwrap_or(path)))
        }));
        // An automounted source enters the table only once it is used.
        for root in roots.keys().filter(|root| sources.uses_snapshots && !root.is_symlink()) {
            drop(root.join(".").metadata());
        }
        let table = MountTable::read();
        let table_error =
            table.as_ref().err().map(|why| format!("cannot read the mount table in /proc: {why}"));
        MountPlan { table_error, ..Self::new(table.unwrap_or_default(), roots, sources) }
    }

    fn new(table: MountTable, roots: BTreeMap<PathBuf, Vec<u8>>, sources: Sources) -> Self {
        let mut plan = MountPlan { table, table_error: None, sources, roots, fates: BTreeMap::new() };
        for mount in plan.table.iter() {
            let fate = plan.fate(&mount.point, plan.table.is_boundary(mount));
            plan.fates.extend(fate.map(|fate| (mount.point.clone(), fate)));
        }
        plan
    }

    /// The innermost source that holds a path, and the path as the backup records it.
    fn locate<'a>(&self, path: &'a Path) -> Option<(&'a Path, Vec<u8>)> {
        let root = path.ancestors().find(|root| self.roots.contains_key(*root))?;
        let recorded =
            PathBuf::from_iter(as_path(&self.roots[root]).iter().chain(path.strip_prefix(root).ok()?));
        Some((root, recorded.into_os_string().into_vec()))
    }

    /// The fate of a mount point or a subvolume; `None` outside the sources.
    pub(crate) fn fate(&self, path: &Path, is_boundary: bool) -> Option<Fate> {
        let (root, recorded) = self.locate(path)?;
        let outer =
            path.ancestors().take_while(|dir| *dir != root).skip(1).find_map(|dir| self.fates.get(dir));
        Some(match outer {
            _ if path == root => Fate::Saved,
            _ if excludes_below(&self.sources.excludes, &self.roots[root], &recorded) => Fate::Excluded,
            Some(Fate::Kernel | Fate::BelowKernel) => Fate::BelowKernel,
            _ if self.table.at(path).is_some_and(|mount| self.table.is_kernel(mount)) => Fate::Kernel,
            Some(Fate::Beyond) => Fate::Beyond,
            _ if self.sources.one_file_system
                && self.crosses_subvolume(root, path).unwrap_or(is_boundary) =>
            {
                Fate::Beyond
            }
            _ => Fate::Saved,
        })
    }

    /// The table lacks the subvolumes on the way to a mount of Btrfs. `None` for other paths.
    fn crosses_subvolume(&self, root: &Path, point: &Path) -> Option<bool> {
        self.table.at(point).filter(|mount| mount.fs_type == "btrfs")?;
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let own = device(point)?;
        Some(point.ancestors().take_while(|dir| dir.starts_with(root)).any(|dir| device(dir) != Some(own)))
    }

    pub(crate) fn recorded(&self, path: &Path) -> Option<Vec<u8>> {
        Some(self.locate(path)?.1)
    }

    pub(crate) fn is_accepted(&self, path: &Path) -> bool {
        self.locate(path)
            .is_some_and(|(_, path)| self.sources.accepted.matches(&Vec::from_iter(names(&path))))
    }

    /// The paths at which the backup enters a mount.
    pub(crate) fn regions(&self) -> impl Iterator<Item = &Path> {
        let inner = self
            .fates
            .iter()
            .filter(|(point, fate)| **fate == Fate::Saved && !self.roots.contains_key(*point));
        self.roots.keys().chain(inner.map(|(point, _)| point)).map(PathBuf::as_path)
    }

    /// The mounts that a user would know of.
    pub(crate) fn notable(&self) -> impl Iterator<Item = (&MountEntry, Fate)> {
        let all = self.fates.iter().filter_map(|(point, fate)| Some((self.table.at(point)?, *fate)));
        all.filter(|(mount, fate)| match fate {
            Fate::Kernel => true,
            Fate::BelowKernel if mount.fs_type == "tmpfs" => false,
            _ => !mount.is_transient(),
        })
    }

    /// Their paths are the recorded ones.
    pub(crate) fn skipped_disks(&self) -> Vec<Vec<u8>> {
        let skipped = self
            .notable()
            .filter(|(mount, fate)| matches!(fate, Fate::Beyond | Fate::BelowKernel) && mount.is_local());
        skipped.filter_map(|(mount, _)| self.recorded(&mount.point)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::Pattern;
    use crate::pattern::PatternList;

    #[test]
    fn one_file_system_skips_other_subvolumes_and_all_below_them() {
        let table = MountTable::parse(
            b"2 1 0:9 /@ / rw - btrfs /dev/a subvolid=256\n3 2 0:9 /@users /users rw - btrfs /dev/a subvolid=257\n\
              4 2 0:9 /@/srv /bound rw - btrfs /dev/a subvolid=256\n5 2 0:5 / /dev rw - devtmpfs udev rw\n\
              6 5 0:6 / /dev/shm rw - tmpfs shm rw\n7 3 8:1 / /users/usb rw - vfat /dev/b rw\n\
              8 2 0:8 / /nas rw - nfs4 nas:/ rw\n9 2 8:2 / /old rw - xfs /dev/c rw\n10 2 8:3 / /var rw - xfs /dev/d rw",
        );
        let roots = BTreeMap::from(["/", "/var"].map(|path| (path.into(), path.into())));
        let excludes = PatternList::new([&Pattern::exactly(b"/old")]);
        let plan =
            MountPlan::new(table, roots, Sources { excludes, one_file_system: true, ..Sources::default() });
        assert_eq!(plan.skipped_disks(), [&b"/users"[..], b"/users/usb"]);
        assert_eq!(Vec::from_iter(plan.regions()), ["/", "/var", "/bound"].map(Path::new));
    }
}
