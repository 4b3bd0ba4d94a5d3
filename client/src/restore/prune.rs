//! Taking away what stands in a restored directory and is not in the snapshot, or is of another kind there.

use super::plan::{After, Before, Window};
use super::write::Writer;
use crate::error::{Error, Result};
use crate::files::{RelPath, Target};
use crate::format::{ChunkSource, DirIter};
use crate::list::Snapshot;
use crate::pattern::{Pattern, PatternList};
use crate::select::Selector;
use farshore_core::id::ChunkId;
use farshore_core::limits::{PAGE_ROWS_MAX, TREE_DEPTH_MAX};
use std::io;
use std::sync::Arc;

/// Takes away.
pub struct Prune<'a> {
    /// Where things stand.
    pub target: &'a dyn Target,
    /// The tree.
    pub trees: &'a Arc<dyn ChunkSource>,
    /// What the restore is about; nothing else is taken away.
    pub select: &'a Selector,
    /// Matches what the snapshot has whole; see [`saved_paths`].
    pub saved: PatternList,
    /// Whose tree it is.
    pub snapshot: &'a Snapshot,
    /// Where the restored tree begins in it.
    pub root: &'a [u8],
    /// Count only.
    pub dry_run: bool,
}

impl Prune<'_> {
    /// Takes away what is not in the directory `dir` of the snapshot. A directory that was only on the way to what was backed
    /// up is left alone: the snapshot does not know what else is in it.
    pub async fn dir(&self, dir: &RelPath, node: ChunkId, writer: &mut Writer<'_>) {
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
            // It is still to be made.
            Err(error) if self.dry_run && is_no_dir(&error) => return,
            Err(error) => return writer.problem(dir, &format!("nothing was removed from it: {error}")),
        }
        let mut extra = match self.extra(dir, node).await {
            Ok(extra) => extra,
            Err(error) => return writer.problem(dir, &format!("nothing was removed from it: {error}")),
        };
        while let Some(path) = extra.pop() {
            let removed = match self.holds_excluded(&path).await {
                Ok(false) => self.remove(&path, writer).await,
                // The rest of it goes.
                Ok(true) => self.inside(&path).await.map(|inside| {
                    extra.extend(inside.into_iter().filter(|path| self.select.admits(path)));
                }),
                Err(error) => Err(error),
            };
            if let Err(error) = removed {
                writer.problem(&path, &format!("remove: {error}"));
            }
        }
    }

    /// Takes away what stands where a window has something of another kind: a directory in the place of anything else, or the
    /// other way round. What has to stay is reported when its place is needed.
    pub async fn make_way(&self, window: &Window, writer: &mut Writer<'_>) {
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
        let standing = self.target.look(&paths).await;
        for ((path, is_dir), standing) in paths.iter().zip(dirs).zip(standing) {
            let differs = standing.ok().flatten().is_some_and(|standing| standing.is_dir != is_dir);
            if differs
                && self.may_replace(path).await
                && let Err(error) = self.remove(path, writer).await
            {
                writer.notice(&format!("{path}: not removed, or not all of it: {error}"));
            }
        }
    }

    /// Whether what stands at a path that the snapshot has may go: by the same rules as if it had none, and with all that is in it.
    async fn may_replace(&self, path: &RelPath) -> bool {
        let Some((dir, _)) = path.split() else { return false };
        self.is_known(&dir)
            && !self.snapshot.info.has_unlisted_gaps()
            && self.may_go(path)
            && matches!(self.target.is_elsewhere(&dir).await, Ok(false))
            && matches!(self.holds_excluded(path).await, Ok(false))
    }

    async fn remove(&self, path: &RelPath, writer: &mut Writer<'_>) -> io::Result<()> {
        if !self.dry_run {
            self.target.remove(path).await?;
        }
        writer.removed(path);
        Ok(())
    }

    /// Whether anything that stands below a path is excluded.
    async fn holds_excluded(&self, path: &RelPath) -> io::Result<bool> {
        let mut open = vec![path.clone()];
        while let Some(path) = open.pop() {
            if !self.select.may_exclude_below(&path) {
                continue;
            }
            for inner in self.inside(&path).await? {
                if !self.select.admits(&inner) {
                    return Ok(true);
                }
                open.push(inner);
            }
        }
        Ok(false)
    }

    /// What stands in a directory. Nothing if it is none, or if another file system is mounted there, which stays anyway.
    async fn inside(&self, dir: &RelPath) -> io::Result<Vec<RelPath>> {
        if dir.parts().count() >= TREE_DEPTH_MAX {
            return Err(io::Error::other("directories are nested too deeply"));
        }
        match self.target.is_elsewhere(dir).await {
            Ok(false) => {
                let names = self.target.names(dir).await?;
                Ok(names.iter().filter_map(|name| dir.join(name).ok()).collect())
            }
            Err(error) if !is_no_dir(&error) => Err(error),
            Ok(true) | Err(_) => Ok(Vec::new()),
        }
    }

    /// How much stands in a directory that the snapshot knows whole and that is not in it.
    pub async fn more_than(&self, dir: &RelPath, node: ChunkId) -> u64 {
        match self.is_known(dir) {
            // A directory that is gone has nothing more.
            true => self.extra(dir, node).await.map_or(0, |extra| extra.len() as u64),
            false => 0,
        }
    }

    /// Whether another file system is mounted over a directory, and if so, whether at this very place. The backup may have been made
    /// without it: then the snapshot says that nothing is there.
    async fn is_elsewhere(&self, dir: &RelPath) -> io::Result<Option<bool>> {
        if !self.target.is_elsewhere(dir).await? {
            return Ok(None);
        }
        match dir.split() {
            Some((above, _)) => Ok(Some(!self.target.is_elsewhere(&above).await?)),
            None => Ok(Some(true)),
        }
    }

    /// Where the snapshot has a path of the target.
    fn saved_at(&self, path: &RelPath) -> Option<RelPath> {
        RelPath::from_path(&[self.root, b"/", path.as_bytes()].concat()).ok()
    }

    /// Whether the snapshot knows all that was in a directory.
    fn is_known(&self, dir: &RelPath) -> bool {
        self.saved_at(dir).is_some_and(|path| self.saved.matches(&path.parts().collect::<Vec<_>>()))
    }

    async fn extra(&self, dir: &RelPath, node: ChunkId) -> Result<Vec<RelPath>> {
        let standing = self.target.names(dir).await;
        let standing = standing.map_err(|e| Error::local(format!("list {dir} in the target"), e))?;
        let mut entries = DirIter::new(self.trees.clone(), node);
        let mut saved = entries.next().await?;
        let (mut extra, mut unknown) = (Vec::new(), 0);
        // Both are in the order of their names.
        for name in &standing {
            while saved.as_ref().is_some_and(|entry| entry.name < *name) {
                saved = entries.next().await?;
            }
            if saved.as_ref().is_some_and(|entry| entry.name == *name) {
                continue;
            }
            unknown += 1;
            if let Ok(path) = dir.join(name)
                && self.may_go(&path)
            {
                extra.push(path);
            }
        }
        let renamed = if extra.is_empty() { 0 } else { self.renamed(dir, node, &standing).await? };
        match renamed {
            0 => Ok(extra),
            _ if renamed >= unknown => Ok(Vec::new()),
            _ => Err(Error::Invalid(
                "this file system has changed names of the snapshot, and does not tell which".into(),
            )),
        }
    }

    /// How many entries of the snapshot stand in a directory under names that it does not list: exFAT makes "R.E.M" of "R.E.M.",
    /// and where upper and lower case are the same "Photos" may be called "photos".
    async fn renamed(&self, dir: &RelPath, node: ChunkId, standing: &[Vec<u8>]) -> Result<usize> {
        let mut entries = DirIter::new(self.trees.clone(), node);
        let (mut unlisted, mut renamed) = (Vec::new(), 0);
        while let Some(entry) = entries.next().await? {
            if standing.binary_search(&entry.name).is_err() {
                unlisted.extend(dir.join(&entry.name));
            }
            // Of a large directory, all of them might not fit into memory.
            if unlisted.len() >= PAGE_ROWS_MAX {
                renamed += self.count(&unlisted).await;
                unlisted.clear();
            }
        }
        Ok(renamed + self.count(&unlisted).await)
    }

    /// How many of these paths lead to something.
    async fn count(&self, paths: &[RelPath]) -> usize {
        self.target.look(paths).await.into_iter().flatten().flatten().count()
    }

    /// Whether the restore is about a path, and the snapshot has all that was there.
    fn may_go(&self, path: &RelPath) -> bool {
        self.select.admits(path)
            // What could not be read may be here only.
            && self.saved_at(path).is_some_and(|path| !self.snapshot.info.lacks(&path))
    }
}

/// The paths that were backed up. The summary of a long list matches nothing.
pub fn saved_paths(snapshot: &Snapshot) -> PatternList {
    PatternList::new(&snapshot.info.paths.iter().map(|path| Pattern::exactly(path)).collect::<Vec<_>>())
}

/// Whether nothing stands there, or something else than a directory.
fn is_no_dir(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}
