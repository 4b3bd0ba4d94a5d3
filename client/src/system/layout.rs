//! Records the partitions, volumes and file systems of a machine, as the standard tools print them.

use super::program;
use crate::files::mounts::{MountTable, SNAPSHOT_PREFIX};
use crate::progress::{Event, Progress};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

/// A failing disk must not hold up the backup.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Space for the layout in a snapshot's description.
const LAYOUT_BYTES_MAX: usize = 64 << 10;

/// Without RAM disks. None of these columns makes it touch a mounted file system.
const DEVICES: &str = "lsblk --ascii --paths --bytes --exclude 1 --output NAME,TYPE,SIZE,FSTYPE,UUID,LABEL";
const TABLES: &str = "lsblk --raw --noheadings --nodeps --paths --exclude 1 --output NAME,PTTYPE";
const VOLUMES: &str = "lvm lvs --units b -o vg_name,lv_name,lv_size,segtype,pool_lv,devices";

/// The text of each section, by its name. That of a partition table is its device.
pub(super) async fn record(progress: &dyn Progress) -> BTreeMap<String, String> {
    let lacks = |what: &str, error: io::Error| {
        progress.event(Event::Notice { text: &format!("the recorded disk layout lacks {what}: {error}") });
        format!("not recorded: {error}\n")
    };
    let devices = output(DEVICES, None).await.unwrap_or_else(|error| lacks("the devices", error));
    let tables = output(TABLES, None).await.unwrap_or_else(|error| lacks("the partitions", error));
    let disks = tables
        .lines()
        .filter(|line| line.starts_with('/'))
        .filter_map(|line| line.trim_end().split_once(' '));
    let mut commands =
        Vec::from_iter(disks.map(|(disk, _)| (disk.to_owned(), "sfdisk --dump", Some(Path::new(disk)))));
    commands.extend(devices.contains("LVM2_member").then(|| ("lvm".into(), VOLUMES, None)));
    let (mounted, table) = match MountTable::read() {
        Ok(table) => (mounts(&table), table),
        Err(error) => (lacks("the mounts", error), MountTable::default()),
    };
    let btrfs = table.iter().filter(|mount| mount.fs_type == "btrfs" && mount.point.is_dir());
    for (device, point) in BTreeMap::from_iter(btrfs.map(|mount| (&mount.source, &*mount.point))) {
        commands.push((
            format!("subvolumes of {}", device.display()),
            "btrfs subvolume list -a",
            Some(point),
        ));
    }
    let firmware = if Path::new("/sys/firmware/efi").exists() { "UEFI\n" } else { "BIOS or other\n" };
    let mut sections = vec![("firmware", firmware.into()), ("devices", devices), ("mounts", mounted)];
    for (name, line, operand) in &commands {
        let text = output(line, *operand).await.unwrap_or_else(|error| lacks(name, error));
        // The generation of a subvolume changes with every write, so only its path is kept.
        let lines =
            text.split_inclusive('\n').filter(|line| !line.contains(SNAPSHOT_PREFIX.trim_start_matches('.')));
        sections.push((
            name,
            lines
                .map(|line| {
                    line.split_once(" path ")
                        .filter(|_| line.starts_with("ID "))
                        .map_or(line, |(_, path)| path)
                })
                .collect(),
        ));
    }
    let mut space = LAYOUT_BYTES_MAX;
    let fit = |(name, text): (&str, String)| {
        let text = if text.len() <= space { text } else { lacks(name, io::Error::other("it is too long")) };
        space = space.saturating_sub(text.len());
        (name.into(), text)
    };
    sections.into_iter().map(fit).collect()
}

fn mounts(table: &MountTable) -> String {
    let disks = table.iter().filter(|mount| mount.source.starts_with("/dev") && !mount.is_transient());
    let lines = disks.map(|mount| {
        let part =
            if mount.root == Path::new("/") { String::new() } else { format!("[{}]", mount.root.display()) };
        format!("{}{part} on {} type {}\n", mount.source.display(), mount.point.display(), mount.fs_type)
    });
    lines.collect()
}

async fn output(line: &str, operand: Option<&Path>) -> io::Result<String> {
    let mut words = line.split(' ');
    let mut command = tokio::process::Command::from(program::command(words.next().unwrap_or_default())?);
    let ran = tokio::time::timeout(
        TIMEOUT,
        command.args(words).args(operand).stdin(Stdio::null()).kill_on_drop(true).output(),
    )
    .await??;
    match ran.status.success() {
        true => Ok(String::from_utf8_lossy(&ran.stdout).into()),
        false => Err(io::Error::other(String::from_utf8_lossy(&ran.stderr).trim())),
    }
}
