//! Creates the directories of a window. One that fails is one problem, and nothing below it is fetched.

use super::{Counted, Writer, why};
use crate::files::RelPath;
use crate::restore::plan::{After, Before, Window};
use farshore_core::host::DiskFull;
use std::io;

impl Writer<'_> {
    /// Also removes from the window what has no directory to go to.
    pub(crate) async fn make_dirs(&mut self, window: &mut Window, dry_run: bool) {
        if dry_run && !self.is_first_pass() {
            return;
        }
        self.skip_unmade(window);
        let paths = Vec::from_iter(window.before.iter().filter_map(|step| match step {
            Before::Dir(path) => Some(path.clone()),
            Before::Symlink(..) | Before::Special(..) => None,
        }));
        let mut results = match dry_run {
            true => self.predict(&paths, true).await,
            false => self.target.make_dirs(paths.clone()).await,
        };
        results.resize_with(paths.len(), || Err(io::ErrorKind::Interrupted.into()));
        for (path, result) in paths.into_iter().zip(results) {
            match result {
                _ if self.is_unmade(&path) => {}
                Ok(()) if self.is_first_pass() => self.done(&path, 0, Counted::Dir),
                Ok(()) => {}
                Err(error) => self.fail_dir(path, &error).await,
            }
        }
        self.skip_unmade(window);
    }

    async fn fail_dir(&mut self, path: RelPath, error: &io::Error) {
        self.full_errors += u32::from(DiskFull::is(error));
        let existing = self.target.look(std::slice::from_ref(&path)).await;
        if matches!(existing[..], [Ok(Some(entry))] if entry.is_dir) {
            return self.problem(&path, &format!("make directory: {}", why(error)));
        }
        let next = match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
                "; choose a target that you can write to"
            }
            _ => "",
        };
        self.problem(&path, &format!("cannot make this directory, or anything in it: {}{next}", why(error)));
        self.unmade.insert(path);
    }

    /// Whether a path is a directory that has failed, or lies below one.
    fn is_unmade(&self, path: &RelPath) -> bool {
        !self.unmade.is_empty()
            && std::iter::successors(Some(path.clone()), |path| Some(path.split()?.0))
                .any(|dir| self.unmade.contains(&dir))
    }

    fn skip_unmade(&mut self, window: &mut Window) {
        let mut stays = |path: &RelPath, nlink: u64| {
            let is_unmade = self.is_unmade(path);
            if is_unmade {
                self.note_failed(path, nlink);
            }
            !is_unmade
        };
        window.before.retain(|step| match step {
            Before::Dir(path) => stays(path, 1),
            Before::Symlink(path, _, meta) | Before::Special(path, _, meta) => stays(path, meta.nlink),
        });
        window.files.retain(|file| stays(&file.path, file.meta.nlink));
        window.after.retain(
            |(After::Link(_, path, ..) | After::DirMeta(path, _) | After::Prune(path, _))| stays(path, 1),
        );
    }
}
