//! Sets aside what a restore would destroy although it is newer than the snapshot, or in none. It may be the
//! only copy of a day's work.

use super::Writer;
use crate::files::{ExistingEntry, Meta, RelPath};
use crate::progress::Event;
use crate::restore::plan::{After, Before, Window};
use crate::restore::reuse::Overwrite;
use crate::wording::name_some;
use farshore_core::host::compute;
use std::io;

/// An entry goes into this directory beside it. Programs that read all files of a directory skip that.
pub(crate) const NEWER_DIR: &str = ".farshore-newer";
/// Names that are tried there, since earlier restores may have kept other versions.
const NAMES_MAX: u32 = 1_000;
/// SQLite applies the files with these suffixes to the database whose name they extend.
const JOURNALS: [&str; 3] = ["-wal", "-shm", ROLLBACK_JOURNAL];
const ROLLBACK_JOURNAL: &str = "-journal";
const DATABASE_MAGIC: &[u8] = b"SQLite format 3\0";
const ROLLBACK_MAGIC: &[u8] = b"\xd9\xd5\x05\xf9\x20\xa1\x63\xd7";

impl Writer<'_> {
    /// Whether a file or symbolic link that differs from the snapshot must not be destroyed.
    pub(crate) async fn must_keep(&self, path: &RelPath, existing: &ExistingEntry) -> bool {
        !self.options.discard_unsaved
            && (existing.file.is_some() || existing.is_symlink)
            && !self.history.is_earlier(path, existing).await
    }

    /// Prepares to overwrite an entry that differs from the snapshot. Returns whether it may be overwritten.
    pub(super) async fn make_way(&mut self, path: &RelPath, existing: &ExistingEntry) -> bool {
        if existing.is_dir {
            return true;
        }
        self.progress.event(Event::Replaced { path: path.as_bytes() });
        if existing.file == Some(0) || !self.must_keep(path, existing).await {
            return true;
        }
        let Err(error) = self.set_aside(path, existing, false).await else { return true };
        self.problem(path, &format!("it stays, because {error}; --overwrite always replaces it"));
        false
    }

    /// Like [`Self::make_way`], for a hard link of `size` bytes, a symbolic link `to` a path, or a special file.
    pub(super) async fn make_way_for_other(
        &mut self,
        path: &RelPath,
        size: Option<u64>,
        to: Option<&[u8]>,
        meta: &Meta,
    ) -> bool {
        if self.was_empty {
            return true;
        }
        let Ok(Some(existing)) = self.look(path).await else { return true };
        let is_unchanged = match to {
            Some(to) => self.target.read_link(path).await.is_ok_and(|now| now == to),
            None if existing.file.is_none() && !existing.is_symlink => size.is_none(),
            None if existing.shared && (existing.file, existing.mtime) == (size, meta.mtime) => true,
            None => self.history.is_current(path, &existing).await,
        };
        is_unchanged || self.make_way(path, &existing).await
    }

    /// Notes what the links and special files of a dry run would replace.
    pub(crate) async fn preview_others(&mut self, window: &Window) {
        let special = window.before.iter().filter_map(|step| match step {
            Before::Symlink(path, target, meta) => Some((path, None, Some(&target[..]), meta)),
            Before::Special(path, _, meta) => Some((path, None, None, meta)),
            Before::Dir(_) => None,
        });
        let links = window.after.iter().filter_map(|step| match step {
            After::Link(_, path, meta, size) => Some((path, *size, None, meta)),
            _ => None,
        });
        for (path, size, to, meta) in Vec::from_iter(special.chain(links)) {
            if !self.keeps(self.options.overwrite, path, meta.mtime).await {
                self.make_way_for_other(path, size, to, meta).await;
            }
        }
    }

    /// Sets aside the later journals of the files that have got their saved contents. Not before, because a
    /// database that fails to be restored needs its journal.
    pub(crate) async fn set_journals_aside(&mut self, is_selected: &(dyn Fn(&RelPath) -> bool + Sync)) {
        let files = std::mem::take(&mut self.finished);
        let keeps_blindly = matches!(self.options.overwrite, Overwrite::Never | Overwrite::IfNewer);
        for suffix in JOURNALS {
            let journals = Vec::from_iter(files.iter().map(|file| file.with_suffix(suffix)));
            let found = self.target.look(&journals).await;
            for (at, journal) in journals.iter().enumerate() {
                let Some(&Ok(Some(existing @ ExistingEntry { file: Some(_), .. }))) = found.get(at) else {
                    continue;
                };
                // People name their own files "travel-journal".
                let is_journal = suffix != ROLLBACK_JOURNAL
                    || self.starts_with(journal, ROLLBACK_MAGIC).await
                    || self.starts_with(&files[at], DATABASE_MAGIC).await;
                let is_restored =
                    !keeps_blindly && is_selected(journal) && self.history.has_path(journal).await;
                if is_journal
                    && !is_restored
                    && !self.history.is_current(journal, &existing).await
                    && let Err(error) = self.set_aside(journal, &existing, true).await
                {
                    let why = format!("move this journal away, or it damages the restored database: {error}");
                    self.problem(journal, &why);
                }
            }
        }
    }

    async fn starts_with(&self, path: &RelPath, magic: &'static [u8]) -> bool {
        let Ok(file) = self.target.open_file(path).await else { return false };
        let read = move || file.read_at(0, magic.len()).is_ok_and(|head| head == magic);
        compute(self.history.context.reader.processors(), read).await
    }

    /// Keeps an entry in [`NEWER_DIR`]. Unless it `leaves`, it also stays in its place until it is replaced.
    pub(crate) async fn set_aside(
        &mut self,
        path: &RelPath,
        existing: &ExistingEntry,
        leaves: bool,
    ) -> io::Result<()> {
        if self.summary.set_aside.contains_key(path) {
            return Ok(());
        }
        let failed = |error| io::Error::other(format!("it cannot be kept in {NEWER_DIR}: {error}"));
        let aside = self.place_aside(path, existing, leaves).await.map_err(failed)?;
        if !self.options.dry_run && self.look(&aside).await.map_err(failed)?.is_none() {
            self.target.set_aside(path, &aside, leaves).await.map_err(failed)?;
        }
        self.summary.set_aside.insert(path.clone(), aside);
        Ok(())
    }

    /// A database and its journals get the same number, and one that no other version of them has.
    async fn place_aside(
        &self,
        path: &RelPath,
        existing: &ExistingEntry,
        leaves: bool,
    ) -> io::Result<RelPath> {
        let (parent, name) = path.split().ok_or(io::ErrorKind::InvalidInput)?;
        let is_journal = |suffix: &&str| name.len() > suffix.len() && name.ends_with(suffix.as_bytes());
        let own_suffix = JOURNALS.into_iter().find(is_journal).unwrap_or_default();
        let stem = &name[..name.len() - own_suffix.len()];
        let dir = parent.join(NEWER_DIR.as_bytes()).map_err(io::Error::other)?;
        let database = parent.join(stem).unwrap_or_else(|_| path.clone());
        for number in 1..NAMES_MAX {
            let prefix = if number == 1 { String::new() } else { format!("{number}-") };
            let Ok(base) = dir.join(&[prefix.as_bytes(), stem].concat()) else { continue };
            let aside = base.with_suffix(own_suffix);
            // A restore that failed to replace the file has linked it already.
            let is_linked = |kept: ExistingEntry| existing.shared && kept.inode == existing.inode;
            if !leaves && self.look(&aside).await?.is_some_and(is_linked) {
                return Ok(aside);
            }
            if self.are_free(&database, &base).await {
                return Ok(aside);
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    /// Whether a file and its journals can go to `base`. The snapshot may have what an earlier restore put there.
    async fn are_free(&self, file: &RelPath, base: &RelPath) -> bool {
        for suffix in [""].into_iter().chain(JOURNALS) {
            let aside = base.with_suffix(suffix);
            let is_own = self.summary.set_aside.get(&file.with_suffix(suffix)) == Some(&aside);
            if !is_own
                && (matches!(self.look(&aside).await, Ok(Some(_))) || self.history.has_path(&aside).await)
            {
                return false;
            }
        }
        true
    }

    /// Says what was set aside, and what has kept its mode.
    pub(crate) fn report_kept(&self) {
        let are = if self.options.dry_run { "would be" } else { "are" };
        if let Some(named) = name_some(self.summary.set_aside.values()) {
            self.notice(&format!(
                "files that no snapshot has or that are newer than their backup ({}) {are} replaced or removed, and kept in the target as: {named}",
                self.summary.set_aside.len()
            ));
        }
        if let Some(named) = name_some(self.private.iter()) {
            self.notice(&format!(
                "entries that are more private than in the snapshot ({}) stay so, unless you give --overwrite always: {named}",
                self.private.len()
            ));
        }
    }
}
