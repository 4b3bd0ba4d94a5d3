//! Records each file system snapshot before it exists, and removes what the records name.
//!
//! A backup holds the lock of its journal. An unlocked journal was left by a kill or a power cut, and the next
//! backup removes its snapshots in the same way as it removes its own.

use super::program::{Runner, contents};
use super::{btrfs, lvm};
use crate::files::mounts::{SNAPSHOT_PREFIX, is_snapshot_name};
use crate::progress::{Event, Progress};
use rustix::mount::{UnmountFlags, unmount};
use serde::{Deserialize, Serialize};
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

const JOURNALS: &str = "/var/lib/farshore-snapshots";
const MOUNTS: &str = "/run";

/// One line of JSON.
#[derive(Serialize, Deserialize)]
pub(super) enum Record {
    /// The snapshots are in a directory with the journal's name, at the top of this file system.
    Btrfs {
        uuid: String,
        device: PathBuf,
    },
    Lvm {
        group: String,
        name: String,
    },
}

pub(super) struct Journal {
    runner: Runner,
    pub name: String,
}

impl Journal {
    pub fn create(id: &str) -> io::Result<Self> {
        let name = format!("{SNAPSHOT_PREFIX}{id}");
        create_private(JOURNALS.as_ref())?;
        let dir = lock_journals()?;
        let file =
            File::options().read(true).append(true).create_new(true).open(Path::new(JOURNALS).join(&name))?;
        file.lock()?;
        dir.sync_all()?;
        Ok(Journal { runner: Runner::new(file), name })
    }

    pub(crate) fn runner(&self) -> &Runner {
        &self.runner
    }

    pub(crate) fn append(&self, record: &Record) -> io::Result<()> {
        (&self.runner.journal).write_all((serde_json::to_string(record)? + "\n").as_bytes())?;
        self.runner.journal.sync_all()
    }

    /// Creates a mount point that only root can reach.
    pub(crate) fn mount_point(&self, name: &str) -> io::Result<PathBuf> {
        let point = Path::new(MOUNTS).join(&self.name).join(name);
        create_private(&point).map(|()| point)
    }

    /// Removes the mounts, the snapshots, and last the journal.
    pub(crate) fn undo(&self, progress: &dyn Progress) {
        if let Err(error) = self.try_undo() {
            let text =
                &format!("a file system snapshot is left, which the next backup will try to remove: {error}");
            progress.event(Event::Notice { text });
        }
    }

    fn try_undo(&self) -> io::Result<()> {
        self.unmount_all()?;
        let lines = contents(&self.runner.journal)?;
        // Nothing was done for a torn line.
        let records = lines.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
        let outcomes = Vec::from_iter(records.map(|record| match record {
            Record::Btrfs { uuid, device } => {
                btrfs::remove(self.runner(), &uuid, &device, &self.mount_point(&uuid)?, &self.name)
            }
            Record::Lvm { group, name } => lvm::remove(self.runner(), &group, &name),
        }));
        self.unmount_all()?;
        // The journal waits for a disk that is away.
        match outcomes.into_iter().collect::<io::Result<Vec<bool>>>()?.contains(&false) {
            true => Ok(()),
            false => fs::remove_file(Path::new(JOURNALS).join(&self.name)),
        }
    }

    fn unmount_all(&self) -> io::Result<()> {
        let dir = Path::new(MOUNTS).join(&self.name);
        if !dir.try_exists()? {
            return Ok(());
        }
        for point in fs::read_dir(&dir)? {
            let point = point?.path();
            // Removing the directory fails if this has, and also ends the mount in other namespaces.
            let _ = unmount(&point, UnmountFlags::DETACH);
            fs::remove_dir(point)?;
        }
        fs::remove_dir(dir)
    }
}

/// Undoes the journals of backups that have died. Only root can see any.
pub(super) fn sweep(progress: &dyn Progress) {
    let Ok(lock) = lock_journals() else { return };
    let abandoned = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok().filter(|name| is_snapshot_name(name.as_bytes()))?;
        let file = File::open(entry.path()).ok()?;
        (file.try_lock().is_ok() && entry.path().exists())
            .then_some(Journal { runner: Runner::new(file), name })
    };
    let journals =
        Vec::from_iter(fs::read_dir(JOURNALS).into_iter().flatten().flatten().filter_map(abandoned));
    drop(lock);
    journals.iter().for_each(|journal| journal.undo(progress));
}

/// Keeps a sweep from taking a journal that is created and not yet locked.
fn lock_journals() -> io::Result<File> {
    let dir = File::open(JOURNALS)?;
    dir.lock().map(|()| dir)
}

pub(super) fn create_private(dir: &Path) -> io::Result<()> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.map_err(|error| io::Error::other(format!("cannot create {}: {error}", dir.display())))
}
