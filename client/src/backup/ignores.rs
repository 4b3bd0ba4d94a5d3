//! Which gitignore-style files apply in a directory.
//!
//! Those named `.gitignore` apply as in git: from the top of a work tree on, after its `info/exclude`, and
//! never to a tracked file, to a repository's own data, or within a nested work tree. Outside a work tree they
//! apply as if nothing were tracked. Git's configuration is not read.

use super::git_index::GitIndex;
use super::gitignore::{IgnoreList, fold};
use crate::error::{Error, Result};
use crate::files::source::join;
use crate::files::{FileKind, Source};
use crate::paths::{PathMap, ancestors};
use bytes::Bytes;
use farshore_core::id::hex;
use farshore_core::limits::GIT_INDEX_BYTES_MAX;
use farshore_core::{os, text};
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

const GITIGNORE: &[u8] = b".gitignore";
/// Maximum size of a gitignore-style file. A longer one is an error, because applying only some of
/// its rules would select the wrong files.
const IGNORE_FILE_BYTES_MAX: usize = 1 << 20;

/// The rules that a directory inherits and passes to its subdirectories.
#[derive(Clone, Default)]
pub struct Inherited {
    /// Outermost first.
    lists: Vec<IgnoreFile>,
    /// The work trees that contain the directory.
    work_trees: Vec<Arc<WorkTree>>,
    git: Git,
    /// The work tree that was read last. A list of paths may name many directories of one.
    recent: Arc<Mutex<Option<Arc<WorkTree>>>>,
}

#[derive(Clone)]
struct IgnoreFile {
    path: Arc<str>,
    list: Arc<IgnoreList>,
    is_git: bool,
}

/// What git makes of a directory.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Git {
    /// It is a requested path, and the directories above it have not been looked at.
    #[default]
    Unknown,
    Applies,
    /// It is ignored, and is entered only for its tracked files. No rule brings another file back.
    Ignores,
    /// Nothing in it is ignored.
    Spares,
}

struct WorkTree {
    top: Vec<u8>,
    exclude: Arc<IgnoreList>,
    tracked: PathMap,
}

impl Inherited {
    /// The rules for a requested path below this directory, which inherits none.
    pub(crate) fn restart(&self) -> Self {
        Inherited { recent: self.recent.clone(), ..Inherited::default() }
    }

    /// Ends git's rules here. Without a file that git reads, it is unknown what git keeps.
    pub(crate) fn stop_git(&mut self) {
        self.lists.retain(|file| !file.is_git);
        self.git = Git::Spares;
    }

    pub(super) fn ignores(&self, path: &[u8], is_dir: bool) -> bool {
        if self.git != Git::Ignores && !self.verdict(path, is_dir, true) {
            return false;
        }
        let folded = fold(path);
        let is_tracked =
            |tree: &Arc<WorkTree>| tree.tracked.0.contains_key(&*folded) || tree.tracked.has_below(&folded);
        let is_spared = path.ends_with(b"/.git") || self.work_trees.iter().any(is_tracked);
        !is_spared || self.verdict(path, is_dir, false)
    }

    /// The innermost file with a matching rule wins.
    fn verdict(&self, path: &[u8], is_dir: bool, with_git: bool) -> bool {
        let mut lists = self.lists.iter().rev().filter(|file| with_git || !file.is_git);
        lists.find_map(|file| file.list.verdict(path, is_dir)) == Some(true)
    }

    /// Names the file that ignores a path.
    pub(super) fn ignore_file(&self, path: &[u8], is_dir: bool) -> Arc<str> {
        let file = self.lists.iter().rfind(|file| file.list.verdict(path, is_dir) == Some(true));
        file.map_or_else(|| "an ignore file".into(), |file| file.path.clone())
    }

    /// Adds the ignore file of this name in `dir`.
    pub(super) async fn enter(&mut self, source: &dyn Source, dir: &[u8], name: &[u8]) -> Result<()> {
        if name == GITIGNORE {
            return if self.git == Git::Unknown {
                self.start_git(source, dir).await
            } else {
                self.enter_git(source, dir).await
            };
        }
        let path = join(dir, name);
        let bytes = read_all(source, &path, IGNORE_FILE_BYTES_MAX).await?;
        let decoded = text::decode(&bytes).map_err(|why| unusable(&path, why))?;
        self.push(dir, name, &Vec::from_iter(text::lines(&decoded)).join(&b'\n'));
        Ok(())
    }

    fn push(&mut self, dir: &[u8], name: &[u8], text: &[u8]) {
        if !text.is_empty() {
            self.push_list(&join(dir, name), Arc::new(IgnoreList::parse(dir, text)), name == GITIGNORE);
        }
    }

    fn push_list(&mut self, path: &[u8], list: Arc<IgnoreList>, is_git: bool) {
        self.lists.push(IgnoreFile { path: String::from_utf8_lossy(path).into(), list, is_git });
    }

    /// Enters a requested directory from the top of its work tree. If git ignores it, only its own rules apply.
    async fn start_git(&mut self, source: &dyn Source, dir: &[u8]) -> Result<()> {
        self.git = Git::Applies;
        let above = Vec::from_iter(ancestors(dir));
        let mut top = 0;
        while top < above.len() && source.stat(&join(above[top], b".git")).await.is_err() {
            top += 1;
        }
        for outer in above.get(..=top).unwrap_or(&above[..1]).iter().rev() {
            self.enter_git(source, outer).await?;
        }
        if self.git == Git::Ignores {
            self.stop_git();
            self.git = Git::Applies;
            self.read_gitignore(source, dir).await?;
        }
        Ok(())
    }

    async fn enter_git(&mut self, source: &dyn Source, dir: &[u8]) -> Result<()> {
        if let Some(tree) = self.work_tree_at(source, dir).await? {
            self.stop_git();
            self.git = Git::Applies;
            self.push_list(&join(dir, b".git/info/exclude"), tree.exclude.clone(), true);
            self.work_trees.push(tree);
        } else if self.is_opaque(source, dir).await {
            self.stop_git();
        } else if self.git == Git::Applies && self.verdict(dir, true, true) {
            self.git = Git::Ignores;
        }
        if self.git == Git::Applies { self.read_gitignore(source, dir).await } else { Ok(()) }
    }

    /// Whether a directory is a repository's own data, or is tracked as a whole, as a submodule is.
    async fn is_opaque(&self, source: &dyn Source, dir: &[u8]) -> bool {
        if dir.ends_with(b"/.git")
            || self.work_trees.iter().any(|tree| tree.tracked.0.contains_key(&*fold(dir)))
        {
            return true;
        }
        for name in ["HEAD", "objects", "refs"] {
            if self.lists.is_empty() || source.stat(&join(dir, name.as_bytes())).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Like git, it follows no link.
    async fn read_gitignore(&mut self, source: &dyn Source, dir: &[u8]) -> Result<()> {
        let path = join(dir, GITIGNORE);
        if let Some(FileKind::File { .. }) = kind_of(source, &path).await? {
            self.push(dir, GITIGNORE, &read_all(source, &path, IGNORE_FILE_BYTES_MAX).await?);
        }
        Ok(())
    }

    async fn work_tree_at(&self, source: &dyn Source, dir: &[u8]) -> Result<Option<Arc<WorkTree>>> {
        let recent = self.recent.lock().expect("lock poisoned").clone();
        if recent.as_ref().is_some_and(|tree| tree.top == dir) {
            return Ok(recent);
        }
        let Some(git_dir) = find_git_dir(source, dir).await? else { return Ok(None) };
        let tree = Some(Arc::new(WorkTree::read(source, dir, &git_dir).await?));
        self.recent.lock().expect("lock poisoned").clone_from(&tree);
        Ok(tree)
    }
}

/// The repository of the work tree whose top is `dir`, if there is one.
async fn find_git_dir(source: &dyn Source, dir: &[u8]) -> Result<Option<Vec<u8>>> {
    let path = join(dir, b".git");
    let git_dir = match kind_of(source, &path).await? {
        Some(FileKind::Dir) => path.clone(),
        Some(FileKind::Symlink { target }) => resolve(dir, &target),
        Some(FileKind::File { .. }) => {
            let text = read_all(source, &path, IGNORE_FILE_BYTES_MAX).await?;
            let Some(target) = text.strip_prefix(b"gitdir: ") else { return Ok(None) };
            resolve(dir, target)
        }
        _ => return Ok(None),
    };
    match read_start(source, &join(&git_dir, b"HEAD"), 1).await?.is_empty() {
        false => Ok(Some(git_dir)),
        true if git_dir == path => Ok(None),
        true => Err(unusable(&path, "the repository that it names is missing")),
    }
}

impl WorkTree {
    async fn read(source: &dyn Source, top: &[u8], git_dir: &[u8]) -> Result<Self> {
        // A linked work tree has its own index, and shares the rest.
        let common = read_all(source, &join(git_dir, b"commondir"), IGNORE_FILE_BYTES_MAX).await?;
        let exclude = join(&resolve(git_dir, &common), b"info/exclude");
        let exclude = IgnoreList::parse(top, &read_all(source, &exclude, IGNORE_FILE_BYTES_MAX).await?);
        let mut index = read_index(source, &join(git_dir, b"index")).await?.unwrap_or_default();
        if let Some(hash) = &index.shared {
            let path = join(git_dir, format!("sharedindex.{}", hex(hash)).as_bytes());
            let shared = read_index(source, &path).await?.ok_or_else(|| unusable(&path, "it is missing"))?;
            index.paths.extend(shared.paths);
        }
        let paths = index.paths.into_iter().filter(|path| !path.is_empty());
        let tracked = PathMap(paths.map(|path| (fold(&join(top, &path)).into_owned(), ())).collect());
        Ok(WorkTree { top: top.into(), exclude: Arc::new(exclude), tracked })
    }
}

async fn read_index(source: &dyn Source, path: &[u8]) -> Result<Option<GitIndex>> {
    if kind_of(source, path).await?.is_none() {
        return Ok(None);
    }
    let index = GitIndex::parse(&read_all(source, path, GIT_INDEX_BYTES_MAX).await?);
    index.map(Some).ok_or_else(|| unusable(path, "it is damaged, or of an unknown version of git"))
}

/// Follows a path that a file in `dir` has, with or without the end of its line.
fn resolve(dir: &[u8], target: &[u8]) -> Vec<u8> {
    os::normalize(&os::stored_path(&os::local_path(dir).join(os::from_bytes(target.trim_ascii_end()))))
}

async fn kind_of(source: &dyn Source, path: &[u8]) -> Result<Option<FileKind>> {
    match source.stat(path).await {
        Ok(stat) => Ok(Some(stat.kind)),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) => Err(unreadable(path, error)),
    }
}

async fn read_all(source: &dyn Source, path: &[u8], bytes_max: usize) -> Result<Bytes> {
    let bytes = read_start(source, path, bytes_max + 1).await?;
    if bytes.len() > bytes_max { Err(unusable(path, "it is too long")) } else { Ok(bytes) }
}

/// The start of a marker or ignore file; empty if there is no such file.
pub(super) async fn read_start(source: &dyn Source, path: &[u8], len: usize) -> Result<Bytes> {
    match source.open_following(path, len).await {
        Ok(opened) => Ok(opened.head),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Bytes::new()),
        Err(_) if source.stat(path).await.is_ok_and(|stat| stat.kind == FileKind::Dir) => Ok(Bytes::new()),
        Err(error) => Err(unreadable(path, error)),
    }
}

fn unreadable(path: &[u8], error: io::Error) -> Error {
    Error::local(format!("read {}", String::from_utf8_lossy(path)), error)
}

fn unusable(path: &[u8], why: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("{}: {why}", String::from_utf8_lossy(path)))
}

#[cfg(all(test, unix))]
mod tests;
