//! `restore --delete`: removes entries of restored directories that the snapshot lacks, or has with
//! another type. What no earlier snapshot has is set aside.

use super::guard::Guard;
use super::plan::{After, Before, Window};
use super::write::{NEWER_DIR, Writer};
use crate::error::{Error, Result};
use crate::files::source::join;
use crate::files::{RelPath, Target};
use crate::format::{ChunkSource, DirIter};
use crate::list::Snapshot;
use crate::pattern::{Pattern, PatternList, names};
use crate::select::Selector;
use farshore_core::id::ChunkId;
use farshore_core::limits::{PAGE_ROWS_MAX, TREE_DEPTH_MAX};
use std::io;
use std::sync::Arc;

/// Finds and removes the extra entries of a target.
pub(crate) struct Deleter<'a> {
    /// The tree being restored into.
    pub target: &'a dyn Target,
    /// Knows the entries that belong to a store or a cluster.
    pub(super) guard: &'a Guard<'a>,
    /// Reads the snapshot's tree chunks.
    pub trees: &'a Arc<dyn ChunkSource>,
    /// The paths selected for the restore. Nothing else is deleted.
    pub select: &'a Selector,
    /// Matches the paths that were backed up whole; see [`saved_paths`].
    pub saved: PatternList,
    /// Whether the backup has left out an absolute path, or may have.
    pub is_unseen: &'a (dyn Fn(&[u8]) -> bool + Sync),
    /// The snapshot being restored.
    pub snapshot: &'a Snapshot,
    /// The restore root within the snapshot.
    pub root: &'a [u8],
    /// Count without deleting.
    pub dry_run: bool,
}

impl Deleter<'_> {
    /// Deletes the entries of `dir` that the snapshot lacks. Skips a directory that is only an
    /// ancestor of backed-up paths, because the snapshot does not record its other entries.
    pub(crate) async fn dir(&self, dir: &RelPath, node: ChunkId, writer: &mut Writer<'_>) {
        if !self.is_known(dir) || self.snapshot.info.has_unlisted_gaps() {
            return;
        }
        match self.is_elsewhere(dir).await {
            Ok(None) => {}
            Ok(Some(outermost)) => {
                if outermost {
                    writer.notice(&format!(
                        "{dir}: nothing was removed there, since it is another file system"
                    ));
                }
                return;
            }
            // A real restore would have created the directory.
            Err(error) if self.dry_run && is_no_dir(&error) => return,
            Err(error) => return writer.problem(dir, &format!("nothing was removed from it: {error}")),
        }
        let mut extra = match self.extra(dir, node).await {
            Ok(extra) => extra,
            Err(error) => return writer.problem(dir, &format!("nothing was removed from it: {error}")),
        };
        while let Some(path) = extra.pop() {
            match self.remove_or_list(&path, writer).await {
                Ok(inside) => extra.extend(inside),
                Err(error) => writer.problem(&path, &format!("remove: {error}")),
            }
        }
    }

    /// Deletes an extra entry. If something below it must stay, returns its entries instead.
    async fn remove_or_list(&self, path: &RelPath, writer: &mut Writer<'_>) -> io::Result<Vec<RelPath>> {
        if self.must_stay(path).await? {
            return Ok(Vec::new());
        }
        self.target.check_extra(path).await?;
        if self.holds_staying(path).await? {
            return self.inside(path).await;
        }
        self.remove(path, writer).await.map(|()| Vec::new())
    }

    /// Deletes directories where the window has a non-directory, and vice versa. An entry that must
    /// stay is reported later, when the restore fails to replace it.
    pub(crate) async fn remove_conflicts(&self, window: &Window, writer: &mut Writer<'_>) {
        let others = window.before.iter().map(|step| match step {
            Before::Dir(path) => (path.clone(), true),
            Before::Symlink(path, ..) | Before::Special(path, ..) => (path.clone(), false),
        });
        let files = window.files.iter().map(|file| (file.path.clone(), false));
        let links = window.after.iter().filter_map(|step| match step {
            After::Link(_, path, ..) => Some((path.clone(), false)),
            After::DirMeta(..) | After::Prune(..) => None,
        });
        let (paths, dirs): (Vec<RelPath>, Vec<bool>) = others.chain(files).chain(links).unzip();
        let existing = self.target.look(&paths).await;
        for ((path, is_dir), existing) in paths.iter().zip(dirs).zip(existing) {
            let differs = existing.ok().flatten().is_some_and(|existing| existing.is_dir != is_dir);
            if differs && self.may_replace(path).await {
                match self.remove(path, writer).await {
                    Ok(()) => _ = writer.replaced.insert(path.clone()),
                    Err(error) => writer.notice(&format!("{path}: not removed, or only partly: {error}")),
                }
            }
        }
    }

    /// Whether an entry of the wrong type may be deleted with all its contents. The same rules
    /// apply as for an extra entry.
    async fn may_replace(&self, path: &RelPath) -> bool {
        let Some((dir, _)) = path.split() else { return false };
        self.is_known(&dir)
            && !self.snapshot.info.has_unlisted_gaps()
            && self.may_delete(path)
            && matches!(self.target.is_elsewhere(&dir).await, Ok(false))
            && matches!(self.holds_staying(path).await, Ok(false))
    }

    async fn remove(&self, path: &RelPath, writer: &mut Writer<'_>) -> io::Result<()> {
        // A dry run still finds what it has set aside.
        if writer.summary.set_aside.contains_key(path) {
            return Ok(());
        }
        let Some(existing) = writer.look(path).await? else { return Ok(()) };
        if self.holds_unsaved(path, writer).await? {
            writer.set_aside(path, &existing, true).await?;
        } else if !self.dry_run {
            self.target.remove(path).await?;
        }
        writer.removed(path);
        Ok(())
    }

    /// Whether an entry, or any below it, must not be destroyed.
    async fn holds_unsaved(&self, path: &RelPath, writer: &Writer<'_>) -> io::Result<bool> {
        let mut open = vec![path.clone()];
        while let Some(path) = open.pop() {
            let Some(existing) = writer.look(&path).await? else { continue };
            if existing.is_dir {
                open.extend(self.inside(&path).await?);
            } else if !is_temporary(&path) && writer.must_keep(&path, &existing).await {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn must_stay(&self, path: &RelPath) -> io::Result<bool> {
        Ok(!self.is_selected(path)
            || self.guard.spares(path).await?
            || matches!(self.target.is_elsewhere(path).await, Ok(true)))
    }

    /// Whether any existing entry below a path must stay.
    async fn holds_staying(&self, path: &RelPath) -> io::Result<bool> {
        let mut open = vec![path.clone()];
        while let Some(path) = open.pop() {
            let inside = self.inside(&path).await?;
            for (existing, inner) in self.target.look(&inside).await.into_iter().zip(inside) {
                if self.must_stay(&inner).await? {
                    return Ok(true);
                }
                open.extend(existing?.is_some_and(|existing| existing.is_dir).then_some(inner));
            }
        }
        Ok(false)
    }

    /// Lists a directory that is to be deleted, even if it is closed to its owner.
    async fn names(&self, dir: &RelPath) -> io::Result<Vec<Vec<u8>>> {
        match self.target.names(dir).await {
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => Err(error),
            Err(_) if self.dry_run => Ok(Vec::new()),
            Err(_) => {
                self.target.make_dir(dir).await?;
                self.target.names(dir).await
            }
            names => names,
        }
    }

    /// Lists a directory of the target. Returns nothing for a non-directory, or for a mount point,
    /// which is never deleted.
    async fn inside(&self, dir: &RelPath) -> io::Result<Vec<RelPath>> {
        if dir.parts().count() >= TREE_DEPTH_MAX {
            return Err(io::Error::other("directories are nested too deeply"));
        }
        match self.target.is_elsewhere(dir).await {
            Ok(false) => {
                let names = self.names(dir).await?;
                Ok(names.iter().filter_map(|name| dir.join(name).ok()).collect())
            }
            Err(error) if !is_no_dir(&error) => Err(error),
            Ok(true) | Err(_) => Ok(Vec::new()),
        }
    }

    /// The entries of `dir` that the snapshot lacks and that are not Farshore's own, if it was backed up whole.
    pub(crate) async fn foreign(&self, dir: &RelPath, node: ChunkId) -> Vec<RelPath> {
        let mut foreign = Vec::new();
        if self.is_known(dir) {
            // A missing directory has no extra entries.
            for path in self.extra(dir, node).await.unwrap_or_default() {
                if !self.target.is_protected(&path).await.unwrap_or(false) {
                    foreign.push(path);
                }
            }
        }
        foreign
    }

    /// Returns `Some` if a directory is on another file system, with `true` if it is the mount
    /// point. The backup may have run without that mount, in which case the snapshot shows the
    /// directory as empty.
    async fn is_elsewhere(&self, dir: &RelPath) -> io::Result<Option<bool>> {
        if !self.target.is_elsewhere(dir).await? {
            return Ok(None);
        }
        match dir.split() {
            Some((above, _)) => Ok(Some(!self.target.is_elsewhere(&above).await?)),
            None => Ok(Some(true)),
        }
    }

    /// Maps a path in the target to its path in the snapshot.
    fn saved_at(&self, path: &RelPath) -> Option<RelPath> {
        RelPath::from_path(&[self.root, b"/", path.as_bytes()].concat()).ok()
    }

    /// Whether a directory was backed up whole.
    fn is_known(&self, dir: &RelPath) -> bool {
        self.saved_at(dir).is_some_and(|path| self.saved.matches(&path.parts().collect::<Vec<_>>()))
    }

    async fn extra(&self, dir: &RelPath, node: ChunkId) -> Result<Vec<RelPath>> {
        let existing = self.target.names(dir).await;
        let existing = existing.map_err(|e| Error::local(format!("list {dir} in the target"), e))?;
        let mut entries = DirIter::new(self.trees.clone(), node);
        let mut saved = entries.next().await?;
        let mut extra = Vec::new();
        let mut unknown = 0;
        // Both lists are sorted by name.
        for name in &existing {
            while saved.as_ref().is_some_and(|entry| entry.name < *name) {
                saved = entries.next().await?;
            }
            if saved.as_ref().is_some_and(|entry| entry.name == *name) {
                continue;
            }
            unknown += 1;
            if let Ok(path) = dir.join(name)
                && self.may_delete(&path)
            {
                extra.push(path);
            }
        }
        let renamed = if extra.is_empty() { 0 } else { self.renamed(dir, node, &existing).await? };
        match renamed {
            0 => Ok(extra),
            _ if renamed >= unknown => Ok(Vec::new()),
            _ => Err(Error::Invalid(
                "this file system altered some restored names, so extra entries cannot be identified".into(),
            )),
        }
    }

    /// Counts the snapshot's entries that exist in a directory but are listed under another name.
    /// exFAT turns "R.E.M." into "R.E.M", and a case-insensitive file system may list "Photos" as
    /// "photos".
    async fn renamed(&self, dir: &RelPath, node: ChunkId, existing: &[Vec<u8>]) -> Result<usize> {
        let mut entries = DirIter::new(self.trees.clone(), node);
        let mut unlisted = Vec::new();
        let mut renamed = 0;
        while let Some(entry) = entries.next().await? {
            if existing.binary_search(&entry.name).is_err() {
                unlisted.extend(dir.join(&entry.name));
            }
            // Check in pages, because a large directory might not fit in memory.
            if unlisted.len() >= PAGE_ROWS_MAX {
                renamed += self.count(&unlisted).await;
                unlisted.clear();
            }
        }
        Ok(renamed + self.count(&unlisted).await)
    }

    /// Counts the paths that exist in the target.
    async fn count(&self, paths: &[RelPath]) -> usize {
        self.target.look(paths).await.into_iter().flatten().flatten().count()
    }

    /// Patterns start at the restore root, but the backup's own exclude patterns start at `/`. Either spares a path.
    /// So does having been left out by the backup, or set aside by a restore.
    fn is_selected(&self, path: &RelPath) -> bool {
        let depth = names(self.root).count();
        self.select.admits(path)
            && path.parts().all(|name| name != NEWER_DIR.as_bytes())
            && self.saved_at(path).is_some_and(|saved| {
                !self.select.excludes_below(&saved, depth) && !(self.is_unseen)(&join(b"/", saved.as_bytes()))
            })
    }

    /// Whether a path may be deleted: it is selected, and the backup did not fail to read it.
    fn may_delete(&self, path: &RelPath) -> bool {
        self.is_selected(path)
            // The target may hold the only copy of a path that was unreadable.
            && self.saved_at(path).is_some_and(|path| !self.snapshot.info.lacks(&path))
    }
}

/// Patterns for the paths that were backed up. The summary of an overlong list matches nothing.
pub(crate) fn saved_paths(snapshot: &Snapshot) -> PatternList {
    PatternList::new(&snapshot.info.paths.iter().map(|path| Pattern::exactly(path)).collect::<Vec<_>>())
}

/// Whether an interrupted restore has left this file.
fn is_temporary(path: &RelPath) -> bool {
    path.split().is_some_and(|(_, name)| name.starts_with(b".farshore-") && name.ends_with(b".tmp"))
}

/// Whether the error means that the path is missing or is not a directory.
fn is_no_dir(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
