//! Finds what a restore must not replace if the system that runs it is to stay alive.

use crate::client::Repository;
use crate::error::Error;
use crate::files::mounts::MountTable;
use crate::files::real_source::list_names;
use crate::files::source::join;
use crate::files::{RelPath, as_path};
use crate::format::Node;
use crate::list::{ListedEntry, Snapshot};
use crate::restore::Select;
use farshore_core::host::waiting;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Whole directories are kept, because programs read every file in them.
const MACHINE_PATHS: [&str; 3] = [
    // Disks.
    "/etc/fstab /etc/crypttab /etc/cryptsetup-keys.d /etc/lvm /etc/mdadm /etc/mdadm.conf /etc/multipath \
     /etc/multipath.conf /etc/zfs/zpool.cache /etc/hostid /swapfile /swap.img",
    // Boot.
    "/boot /efi /vmlinuz /vmlinuz.old /initrd.img /initrd.img.old /etc/default/grub /etc/default/grub.d \
     /etc/kernel/cmdline /etc/initramfs-tools /etc/dracut.conf.d /etc/mkinitcpio.conf",
    // Network. DHCP leases depend on the machine id, and cloud-init writes the network's settings.
    "/etc/network /etc/netplan /etc/NetworkManager/system-connections /etc/systemd/network /etc/dhcpcd.conf \
     /etc/sysconfig/network /etc/sysconfig/network-scripts /etc/udev/rules.d/70-persistent-net.rules \
     /etc/resolv.conf /etc/hostname /etc/hosts /etc/machine-id /var/lib/dbus/machine-id /etc/cloud /var/lib/cloud",
];
/// Without a mount table, what is mounted on one of these is taken for a kernel file system.
const RUNTIME_DIRS: [&str; 4] = ["dev", "proc", "run", "sys"];
/// The modules of the installed kernels must stay those that were built with them.
const MODULE_DIRS: [&str; 2] = ["/lib/modules", "/usr/lib/modules"];
/// Owners that are set by name are right only with the accounts that gave the numbers.
const ACCOUNT_PATHS: &str = "/etc/passwd /etc/group /etc/shadow /etc/gshadow";

/// The selected paths of a snapshot that describe a machine, and are not the very files that this one has.
/// `root` is the directory that is restored in place, and the paths are relative to it.
pub(super) async fn machine_paths(
    repository: &Repository,
    snapshot: &Snapshot,
    root: &[u8],
    select: &Select,
    with_accounts: bool,
) -> Vec<RelPath> {
    let compute = &*repository.host().compute;
    let listed = MACHINE_PATHS.iter().chain(with_accounts.then_some(&ACCOUNT_PATHS));
    let mut paths: Vec<Vec<u8>> = listed.flat_map(|paths| paths.split(' ')).map(Vec::from).collect();
    for dir in MODULE_DIRS {
        let kernels = waiting(compute, move || list_names(dir.as_ref())).await.unwrap_or_default();
        paths.extend(kernels.iter().map(|version| join(dir.as_bytes(), version)));
    }
    let selector = select.compile();
    let mut found = Vec::new();
    for path in paths {
        let relative =
            as_path(&path).strip_prefix(as_path(root)).ok().filter(|rest| !rest.as_os_str().is_empty());
        let Some(relative) = relative.and_then(|rest| RelPath::from_path(rest.as_os_str().as_bytes()).ok())
        else {
            continue;
        };
        if !selector.may_contain(&relative) || select.include.iter().any(|asked| asked.mentions(&path)) {
            continue;
        }
        let mut saved = Vec::new();
        let outcome = repository.ls(snapshot, &path, true, &mut |entry| saved.push(entry)).await;
        saved.retain(|entry| {
            let rest = RelPath::from_path(entry.path.get(root.len()..).unwrap_or_default());
            !matches!(entry.node, Node::Dir { .. }) && rest.is_ok_and(|rest| selector.admits(&rest))
        });
        let is_unknown = outcome.is_err_and(|error| !matches!(error, Error::PathMissing { .. }));
        if is_unknown || waiting(compute, move || !saved.iter().all(is_unchanged)).await {
            found.push(relative);
        }
    }
    found
}

fn is_unchanged(ListedEntry { path, meta, .. }: &ListedEntry) -> bool {
    let saved = (meta.ino, meta.ctime.secs, meta.ctime.nanos.into());
    as_path(path).symlink_metadata().is_ok_and(|now| (now.ino(), now.ctime(), now.ctime_nsec()) == saved)
}

/// The kernel file systems below `target`, relative to it. Earlier releases have saved them. It blocks.
pub(super) fn runtime_mounts(target: &Path) -> Vec<Vec<u8>> {
    let Ok(target) = target.canonicalize() else { return Vec::new() };
    let Ok(table) = MountTable::read() else {
        let device = |name: &str| target.join(name).metadata().ok().map(|found| found.dev());
        let is_mounted = |name: &&str| device(name).is_some_and(|own| Some(own) != device("."));
        return RUNTIME_DIRS.into_iter().filter(is_mounted).map(Vec::from).collect();
    };
    let points = table.iter().filter(|mount| mount.is_runtime() && mount.point != target);
    let mut below = Vec::from_iter(points.filter_map(|mount| mount.point.strip_prefix(&target).ok()));
    below.dedup_by(|inner, outer| inner.starts_with(outer));
    below.iter().map(|rest| rest.as_os_str().as_bytes().into()).collect()
}
