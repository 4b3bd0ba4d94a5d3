//! Keeps an entry in a private directory beside it, with its own owner and mode.

use super::file::OpenFile;
use super::{Root, grant_owner_access, is_link_impossible};
use crate::files::{FileTime, Meta, RelPath};
use rustix::fs::{self, AtFlags, Gid, Mode, Uid};
use rustix::io::Errno;
use std::io;
use std::sync::Arc;

impl Root {
    pub(super) fn set_aside(self: &Arc<Self>, path: &RelPath, to: &RelPath, leaves: bool) -> io::Result<()> {
        self.make_private_dir(&to.split().ok_or(io::ErrorKind::InvalidInput)?.0)?;
        let (from, name) = self.place(path)?;
        let (dir, new_name) = self.place(to)?;
        if leaves {
            // Only a writable directory can move.
            if let Ok(moved) = self.dir(path) {
                grant_owner_access(&moved)?;
                self.dirs.lock().expect("lock poisoned").clear();
            }
            return Ok(fs::renameat(&*from, &name[..], &*dir, &new_name[..])?);
        }
        // A file with a second name is never written in place.
        if self.options.in_place && self.open_file(path).is_ok() {
            return self.copy_aside(path, to);
        }
        match fs::linkat(&*from, &name[..], &*dir, &new_name[..], AtFlags::empty()).map_err(io::Error::from) {
            Err(error) if is_link_impossible(&error) => self.copy_aside(path, to),
            linked => linked,
        }
    }

    /// Root gives it to the owner of its parent, who could remove the entries before too.
    fn make_private_dir(&self, path: &RelPath) -> io::Result<()> {
        let (parent, name) = self.place(path)?;
        let above = fs::fstat(&*parent)?;
        match fs::mkdirat(&*parent, &name[..], Mode::RWXU) {
            Err(Errno::EXIST) => {
                let owner = fs::fstat(&*self.dir(path)?)?.st_uid;
                let is_foreign = ![above.st_uid, rustix::process::geteuid().as_raw()].contains(&owner);
                if is_foreign && Mode::from_raw_mode(above.st_mode).contains(Mode::SVTX) {
                    return Err(io::Error::other("that belongs to another user"));
                }
            }
            Ok(()) if self.privileged => {
                // Some file systems have no owners.
                let _ = fs::fchown(
                    &*self.dir(path)?,
                    Some(Uid::from_raw(above.st_uid)),
                    Some(Gid::from_raw(above.st_gid)),
                );
            }
            made => made?,
        }
        Ok(())
    }

    /// Only its owner can use the copy, which lacks the ACL.
    fn copy_aside(self: &Arc<Self>, path: &RelPath, to: &RelPath) -> io::Result<()> {
        let from = self.open_file(path)?;
        let stat = fs::fstat(&from)?;
        let copy = OpenFile::begin(self.clone(), to, stat.st_size as u64)?;
        copy.copy_from(&from, stat.st_size as u64)?;
        let mtime = FileTime { secs: stat.st_mtime, nanos: stat.st_mtime_nsec as u32 };
        let meta =
            Meta { mode: stat.st_mode & 0o700, uid: stat.st_uid, gid: stat.st_gid, mtime, ..Meta::default() };
        copy.finish(&meta).map(drop)
    }
}
