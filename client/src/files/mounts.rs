//! The mount table. Reading it touches no mounted file system, so a hung one cannot block.

use super::meta::Stat;
use farshore_core::os;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// With 16 hexadecimal digits, the name of whatever belongs to the file system snapshots of one backup.
pub(crate) const SNAPSHOT_PREFIX: &str = ".farshore-snapshot-";

/// The kernel makes up their contents.
const KERNEL_TYPES: &str = "binfmt_misc bpf cgroup cgroup2 configfs cpuset debugfs devpts devtmpfs efivarfs \
    fuse.lxcfs fusectl hugetlbfs mqueue nfsd nsfs proc pstore rpc_pipefs securityfs selinuxfs sysfs tracefs";
/// These come and go with containers and packages, and hold no data of their own.
const TRANSIENT_TYPES: [&str; 4] = ["overlay", "fuse.fuse-overlayfs", "squashfs", "fuse.portal"];
/// So does whatever is mounted in these directories.
const TRANSIENT_DIRS: [&str; 6] =
    ["/proc", "/sys", "/run/user", "/run/credentials", "/var/lib/kubelet/pods", "/var/lib/docker/containers"];

pub(crate) fn is_snapshot_name(name: &[u8]) -> bool {
    let id = name.strip_prefix(SNAPSHOT_PREFIX.as_bytes());
    id.is_some_and(|id| id.len() == 16 && id.iter().all(u8::is_ascii_hexdigit))
}

#[derive(Clone, Debug)]
pub(crate) struct MountEntry {
    pub point: PathBuf,
    /// The directory of the file system that is shown there.
    pub root: PathBuf,
    /// `MAJOR:MINOR`. All subvolumes of a Btrfs have the same.
    pub device: String,
    pub fs_type: String,
    pub source: PathBuf,
    /// Those of the mount, and then those of the file system.
    pub options: String,
    /// Whether no mount of the file system can write to it.
    pub is_read_only: bool,
}

impl MountEntry {
    /// Whether its contents belong to the running system, and end with it.
    pub(crate) fn is_runtime(&self) -> bool {
        KERNEL_TYPES.split(' ').any(|known| known == self.fs_type)
            || self.fs_type == "tmpfs" && ["/run", "/dev"].map(Path::new).contains(&&*self.point)
    }

    pub(crate) fn is_transient(&self) -> bool {
        self.is_runtime()
            || TRANSIENT_TYPES.contains(&&*self.fs_type)
            || TRANSIENT_DIRS.iter().any(|dir| self.point.starts_with(dir))
    }

    pub(crate) fn is_local(&self) -> bool {
        self.source.starts_with("/dev") && self.source != Path::new("/dev/fuse")
            || ["tmpfs", "ramfs", "overlay", "zfs", "ecryptfs"].contains(&&*self.fs_type)
    }

    /// Whether a server or a process answers for it.
    pub(crate) fn may_hang(&self) -> bool {
        !self.is_local() || self.fs_type.starts_with("fuse")
    }

    /// The path within the file system of one that lies on this mount.
    pub(crate) fn inner_path(&self, path: &Path) -> PathBuf {
        self.root.iter().skip(1).chain(path.iter().skip(self.point.iter().count())).collect()
    }

    fn volume(&self) -> (&str, Option<&str>) {
        (&self.device, self.options.split(',').find(|option| option.starts_with("subvolid=")))
    }
}

/// Takes the place of a mount point's [`Stat`] in a listing, so that the rules apply before it is touched.
#[derive(Debug, Clone, thiserror::Error)]
#[error("it is a mount point, and was not examined")]
pub(crate) struct Unexamined {
    pub is_kernel: bool,
    pub is_boundary: bool,
    pub placeholder: Stat,
}

impl Unexamined {
    pub fn of(stat: &io::Result<Stat>) -> Option<Self> {
        stat.as_ref().err()?.get_ref()?.downcast_ref().cloned()
    }
}

/// The mounts that no other hides.
#[derive(Clone, Default, Debug)]
pub struct MountTable(BTreeMap<PathBuf, MountEntry>);

impl MountTable {
    /// Reads the table of this process.
    pub fn read() -> io::Result<Self> {
        Ok(Self::parse(&os::mount_table()?))
    }

    /// Parses the format of `proc_pid_mountinfo(5)`.
    pub fn parse(text: &[u8]) -> Self {
        let lines = Vec::from_iter(text.split(|byte| *byte == b'\n').filter_map(parse_line));
        let ids = BTreeSet::from_iter(lines.iter().map(|(id, ..)| *id));
        let mut children = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (id, parent, mount) in &lines {
            let parent = Some(*parent).filter(|parent| parent != id && ids.contains(parent));
            children.entry(parent).or_default().insert(&*mount.point, (*id, mount));
        }
        let mut visible = BTreeMap::new();
        let mut parents = vec![None];
        while let Some(parent) = parents.pop() {
            let siblings = children.remove(&parent).unwrap_or_default();
            for (point, (id, mount)) in &siblings {
                let is_hidden = point.ancestors().skip(1).any(|above| siblings.contains_key(above));
                if !is_hidden && !point.iter().any(|name| is_snapshot_name(name.as_encoded_bytes())) {
                    visible.insert(mount.point.clone(), (*mount).clone());
                    parents.push(Some(*id));
                }
            }
        }
        MountTable(visible)
    }

    /// Whether looking at a path may wait for a server or a process.
    pub fn may_hang(&self, path: &Path) -> bool {
        self.holder(path).is_some_and(MountEntry::may_hang)
    }

    /// Whether something is mounted exactly there.
    pub fn is_mount_point(&self, path: &Path) -> bool {
        self.0.contains_key(path)
    }

    pub(crate) fn at(&self, point: &Path) -> Option<&MountEntry> {
        self.0.get(point)
    }

    /// The mount on which a path without links lies.
    pub(crate) fn holder(&self, path: &Path) -> Option<&MountEntry> {
        path.ancestors().find_map(|point| self.at(point))
    }

    /// Each mount comes before those below it.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &MountEntry> {
        self.0.values()
    }

    /// Whether backups leave it out. `/run` is saved while a desktop has mounted disks in it.
    pub(crate) fn is_kernel(&self, mount: &MountEntry) -> bool {
        let has_disks = || self.iter().any(|other| other.point.starts_with("/run/media"));
        mount.is_runtime() && !(mount.point == Path::new("/run") && has_disks())
    }

    /// Whether another file system or subvolume begins there. A bind mount may stay on the same.
    pub(crate) fn is_boundary(&self, mount: &MountEntry) -> bool {
        let outer = mount.point.parent().and_then(|dir| self.holder(dir));
        outer.is_none_or(|outer| outer.volume() != mount.volume())
    }
}

/// Returns the ids of a mount and of its parent too.
fn parse_line(line: &[u8]) -> Option<(&[u8], &[u8], MountEntry)> {
    let fields = Vec::from_iter(line.split(|byte| *byte == b' '));
    let [id, parent, device, root, point, own, ref rest @ ..] = fields[..] else { return None };
    let [fs_type, source, shared, ..] = rest[rest.iter().position(|field| *field == b"-")? + 1..] else {
        return None;
    };
    let text = |field: &[u8]| String::from_utf8_lossy(field).into_owned();
    let mount = MountEntry {
        point: unescape(point),
        root: unescape(root),
        device: text(device),
        fs_type: text(fs_type),
        source: unescape(source),
        is_read_only: shared.starts_with(b"ro"),
        options: text(&[own, shared].join(&b',')),
    };
    Some((id, parent, mount))
}

/// The kernel writes white space and the backslash as a backslash and three octal digits.
fn unescape(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.push(digits.iter().fold(0, |byte, digit| byte << 3 | digit & 7));
        path.extend(rest);
    }
    os::from_bytes(&path).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unescaped_and_hidden_mounts_are_dropped() {
        let table = MountTable::parse(
            b"2 1 8:1 / / rw shared:1 - ext4 /dev/a rw\n3 2 8:2 / /srv/old rw - xfs /dev/b rw\n\
              4 2 0:4 / /srv rw - autofs systemd-1 rw\n5 4 0:5 /@srv /srv rw - btrfs /dev/c rw\n\
              6 5 8:6 / /srv/My\\040Disk\\134 rw - vfat /dev/d rw\n",
        );
        let seen = table.iter().map(|mount| format!("{} {}", mount.point.display(), mount.fs_type));
        assert_eq!(Vec::from_iter(seen), ["/ ext4", "/srv btrfs", "/srv/My Disk\\ vfat"]);
        let path = Path::new("/srv/old");
        assert_eq!(table.holder(path).unwrap().inner_path(path), Path::new("@srv/old"));
    }
}
