//! Tells a dry run which entries this user could not write.

use super::Root;
use crate::files::RelPath;
use rustix::fs::{self, Access, AtFlags, FileType, Stat};
use rustix::io::Errno;
use std::io;
use std::sync::atomic::Ordering;

impl Root {
    pub(super) fn check_write(&self, path: &RelPath) -> io::Result<()> {
        self.would_set_mode.fetch_or(path.as_bytes().is_empty(), Ordering::Relaxed);
        // A real restore would have made its directory.
        let Ok((dir, name)) = self.place(path) else { return Ok(()) };
        let Err(refusal @ (Errno::ACCESS | Errno::PERM | Errno::ROFS)) =
            fs::accessat(&*dir, ".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty())
        else {
            return Ok(());
        };
        // A restore grants itself access to the user's own entries that it restores.
        let may_grant =
            |stat: Stat| refusal == Errno::ACCESS && stat.st_uid == rustix::process::geteuid().as_raw();
        let is_usable = |existing: Stat| match FileType::from_raw_mode(existing.st_mode) {
            FileType::Directory => true,
            FileType::RegularFile => {
                may_grant(existing)
                    || fs::accessat(&*dir, &name[..], Access::WRITE_OK, AtFlags::empty()).is_ok()
            }
            _ => false,
        };
        let is_dir_restored = path.parts().count() > 1 || self.would_set_mode.load(Ordering::Relaxed);
        let is_possible = is_dir_restored && may_grant(fs::fstat(&*dir)?)
            || fs::statat(&*dir, &name[..], AtFlags::SYMLINK_NOFOLLOW).is_ok_and(is_usable);
        if is_possible { Ok(()) } else { Err(refusal.into()) }
    }
}
