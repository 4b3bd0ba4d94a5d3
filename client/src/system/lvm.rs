//! Snapshots of logical volumes. LVM itself freezes the file system for the moment that it takes one.

use super::program::Runner;
use crate::files::mounts::MountEntry;
use rustix::mount::MountFlags;
use serde::Deserialize;
use serde_json::Value;
use std::io;
use std::path::Path;

const FS_TYPES: [&str; 4] = ["ext2", "ext3", "ext4", "xfs"];
const REPORT: &str = "lvm lvs --reportformat json --units b --nosuffix -o \
    vg_name,lv_name,lv_attr,lv_kernel_major,lv_kernel_minor,vg_free_count";

/// A row of `lvs`.
#[derive(Deserialize, Clone)]
pub(super) struct Volume {
    pub vg_name: String,
    lv_name: String,
    lv_attr: String,
    lv_kernel_major: String,
    lv_kernel_minor: String,
    vg_free_count: String,
}

impl Volume {
    pub(crate) fn holds(&self, mount: &MountEntry) -> bool {
        mount.device == format!("{}:{}", self.lv_kernel_major, self.lv_kernel_minor)
    }

    fn is_thin(&self) -> bool {
        self.lv_attr.starts_with('V')
    }
}

/// Whether a file system lies directly on a logical volume, and its snapshot can be mounted.
pub(super) fn supports(mount: &MountEntry) -> bool {
    let uuid = || std::fs::read(format!("/sys/dev/block/{}/dm/uuid", mount.device));
    FS_TYPES.contains(&&*mount.fs_type) && uuid().is_ok_and(|uuid| uuid.starts_with(b"LVM-"))
}

pub(super) fn volumes(runner: &Runner) -> io::Result<Vec<Volume>> {
    let report: Value = serde_json::from_slice(&runner.run(REPORT, &[])?)?;
    Ok(Vec::deserialize(&report["report"][0]["lv"])?)
}

/// The option that sizes a volume's snapshot. Half of the group's free space is divided among those of `all`
/// volumes, and the rest stays for other work. LVM reduces a size that is more than the volume can need.
pub(super) fn size_option(origin: &Volume, all: &[Volume]) -> io::Result<String> {
    let group = &origin.vg_name;
    let shares = all.iter().filter(|other| other.vg_name == *group && !other.is_thin()).count();
    match origin.vg_free_count.parse::<usize>().map_err(io::Error::other)? / 2 / shares.max(1) {
        // A boot must not activate a leftover, which has the UUID and the label of its origin.
        _ if origin.is_thin() => Ok("--ignoreactivationskip".into()),
        0 => Err(io::Error::other(format!(
            "the volume group {group} has no free space; add some with vgextend, or leave out --fs-snapshot"
        ))),
        extents => Ok(format!("--extents={extents}")),
    }
}

pub(super) fn create(runner: &Runner, origin: &Volume, name: &str, size: &str) -> io::Result<()> {
    let group = &origin.vg_name;
    // Two archives of the metadata for each backup would displace those of real changes.
    runner
        .run(
            "lvm lvcreate --yes --autobackup=n --snapshot --name",
            &[&name, &size, &format!("{group}/{}", origin.lv_name)],
        )
        .map(drop)
}

pub(super) fn mount(group: &str, name: &str, fs_type: &str, point: &Path) -> io::Result<()> {
    let device = format!("/dev/{group}/{name}");
    let flags = MountFlags::RDONLY | MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    rustix::mount::mount(&device, point, fs_type, flags, (fs_type == "xfs").then_some(c"nouuid"))
        .map_err(|error| io::Error::other(format!("cannot mount {device}: {error}")))
}

/// Whether a snapshot is active, and has not overflowed.
pub(super) fn is_valid(volumes: &[Volume], name: &str) -> bool {
    // The fifth attribute is the state.
    volumes.iter().any(|volume| volume.lv_name == name && matches!(volume.lv_attr.get(4..5), Some("a" | "s")))
}

/// False if the group is away.
pub(super) fn remove(runner: &Runner, group: &str, name: &str) -> io::Result<bool> {
    let all = volumes(runner)?;
    match all.iter().find(|volume| volume.lv_name == name) {
        Some(found) => runner
            .run("lvm lvremove --yes --force --autobackup=n", &[&format!("{}/{name}", found.vg_name)])
            .map(|_| true),
        None => Ok(all.iter().any(|volume| volume.vg_name == group)),
    }
}

#[test]
fn a_classic_snapshot_needs_free_extents() {
    let volume = |attributes: &str, free: &str| Volume {
        vg_name: "vg".into(),
        lv_name: String::new(),
        lv_attr: attributes.into(),
        lv_kernel_major: String::new(),
        lv_kernel_minor: String::new(),
        vg_free_count: free.into(),
    };
    let size = |one: Volume, count| size_option(&one, &vec![one.clone(); count]).ok();
    assert_eq!(size(volume("-wi", "40"), 2).as_deref(), Some("--extents=10"));
    assert_eq!([size(volume("-wi", "0"), 1), size(volume("-wi", "3"), 2)], [None, None]);
    assert!(size(volume("Vwi", "0"), 1).is_some());
}
