//! A depth-first walk of a snapshot's tree in name order, holding one leaf per open directory. An
//! unreadable directory is reported, and the walk continues with its siblings.

use crate::error::{Error, Result};
use crate::files::source::join;
use crate::files::{Meta, RelPath};
use crate::format::nodes::encode;
use crate::format::tree::lookup;
use crate::format::{ChunkSource, DirIter, Entry, Node};
use crate::pattern::names;
use farshore_core::id::{ChunkId, sum_parts};
use farshore_core::limits::TREE_DEPTH_MAX;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::collections::BTreeSet;
use std::sync::Arc;

/// One step of a walk.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most steps are entries")]
pub(crate) enum Step {
    /// An entry. If it is a directory its contents follow, then [`Step::Leave`], unless the walk is
    /// told to skip it.
    Entry(RelPath, Entry),
    /// The directory has no further entries.
    Leave,
    /// The rest of this directory cannot be read.
    Broken(RelPath, Error),
}

/// A walk below one directory.
pub(crate) struct Walk {
    source: Arc<dyn ChunkSource>,
    open: Vec<(RelPath, DirIter)>,
    /// The directory just returned, which the next step enters.
    entering: Option<(RelPath, ChunkId)>,
    /// The only entry of a walk that has no directory.
    single: Option<(RelPath, Entry)>,
}

impl Walk {
    /// Walks the entries of the directory `root`; their paths are relative to it. The root itself
    /// is not reported.
    pub(crate) fn new(source: Arc<dyn ChunkSource>, root: ChunkId) -> Self {
        Walk { source, open: Vec::new(), entering: Some((RelPath::root(), root)), single: None }
    }

    /// Creates a walk over a single non-directory entry.
    pub(crate) fn single(source: Arc<dyn ChunkSource>, entry: Entry) -> Result<Self> {
        let path = RelPath::root().join(&entry.name).map_err(|e| Error::corrupt("directory", e))?;
        Ok(Walk { source, open: Vec::new(), entering: None, single: Some((path, entry)) })
    }

    /// Skips the directory that the last step returned. No `Leave` follows for it.
    pub(crate) fn skip(&mut self) {
        self.entering = None;
    }

    /// The next step, `None` at the end. Not cancel-safe: a cancelled step may lose entries.
    pub(crate) async fn next(&mut self) -> Option<Step> {
        if let Some((path, entry)) = self.single.take() {
            return Some(Step::Entry(path, entry));
        }
        if let Some((path, root)) = self.entering.take() {
            if self.open.len() >= TREE_DEPTH_MAX {
                let why = Error::corrupt("directory", "it is nested too deeply");
                return Some(Step::Broken(path, why));
            }
            self.open.push((path, DirIter::new(self.source.clone(), root)));
        }
        let (path, dir) = self.open.last_mut()?;
        match next_entry(path, dir).await {
            Ok(Some((path, entry))) => {
                if let Node::Dir { root } = entry.node {
                    self.entering = Some((path.clone(), root));
                }
                Some(Step::Entry(path, entry))
            }
            Ok(None) => self.leave(),
            Err(error) => {
                let broken = Step::Broken(path.clone(), error);
                // No `Leave` follows, because the directory's listing is incomplete.
                self.open.pop();
                Some(broken)
            }
        }
    }

    /// The remaining steps.
    pub(crate) fn into_stream(self) -> BoxStream<'static, Step> {
        stream::unfold(self, |mut walk| async move { Some((walk.next().await?, walk)) }).boxed()
    }

    /// Leaves the innermost directory; the end of the root is the end of the walk.
    fn leave(&mut self) -> Option<Step> {
        self.open.pop()?;
        if self.open.is_empty() { None } else { Some(Step::Leave) }
    }
}

/// An entry without a name and attributes for the top of a tree.
pub(crate) fn top_entry(root: ChunkId) -> Entry {
    Entry { name: Vec::new(), node: Node::Dir { root }, meta: Meta::default(), inconsistent: false }
}

/// Looks up the entry at a path below a directory.
pub(crate) async fn entry_at(trees: &dyn ChunkSource, root: ChunkId, path: &[u8]) -> Result<Option<Entry>> {
    let mut entry = top_entry(root);
    for name in Vec::from_iter(names(path)) {
        let Node::Dir { root } = entry.node else { return Ok(None) };
        let Some(inner) = lookup(trees, root, name).await? else { return Ok(None) };
        entry = inner;
    }
    Ok(Some(entry))
}

/// The entries in which two directories differ, as the old and the new one has them.
pub(crate) async fn differences(
    (old_trees, old): (&Arc<dyn ChunkSource>, ChunkId),
    (new_trees, new): (&Arc<dyn ChunkSource>, ChunkId),
) -> Result<Vec<(Option<Entry>, Option<Entry>)>> {
    let mut old = DirIter::new(old_trees.clone(), old);
    let mut new = DirIter::new(new_trees.clone(), new);
    let mut ahead = new.next().await?;
    let mut found = Vec::new();
    while let Some(was) = old.next().await? {
        let mut namesake = None;
        while let Some(now) = ahead.take_if(|now| now.name <= was.name) {
            ahead = new.next().await?;
            if now.name == was.name { namesake = Some(now) } else { found.push((None, Some(now))) }
        }
        if namesake.as_ref().is_none_or(|now| now.node != was.node) {
            found.push((Some(was), namesake));
        }
    }
    while let Some(now) = ahead {
        found.push((None, Some(now)));
        ahead = new.next().await?;
    }
    Ok(found)
}

/// Yields an entry and all below it, with their absolute paths. It fails at what cannot be read.
pub(crate) struct Subtree {
    path: Vec<u8>,
    top: Option<Entry>,
    below: Option<Walk>,
}

impl Subtree {
    pub fn new(trees: &Arc<dyn ChunkSource>, path: &[u8], top: Entry) -> Self {
        let below = top.node.dir().map(|root| Walk::new(trees.clone(), root));
        Subtree { path: path.into(), top: Some(top), below }
    }

    pub async fn next(&mut self) -> Result<Option<(Vec<u8>, Entry)>> {
        if let Some(top) = self.top.take() {
            return Ok(Some((self.path.clone(), top)));
        }
        while let Some(walk) = &mut self.below {
            match walk.next().await {
                Some(Step::Entry(path, entry)) => {
                    return Ok(Some((join(&self.path, path.as_bytes()), entry)));
                }
                Some(Step::Broken(_, error)) => return Err(error),
                Some(Step::Leave) => {}
                None => break,
            }
        }
        Ok(None)
    }
}

/// A number of files and symbolic links, with their size.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Amount {
    /// Their number.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
}

impl Amount {
    /// What a node counts as, without its entries.
    pub(crate) fn of(node: &Node) -> Self {
        match node {
            Node::File { size, .. } => Amount { files: 1, bytes: *size },
            Node::Symlink { .. } => Amount { files: 1, bytes: 0 },
            _ => Amount::default(),
        }
    }
}

impl std::ops::AddAssign for Amount {
    fn add_assign(&mut self, more: Amount) {
        self.files = self.files.saturating_add(more.files);
        self.bytes = self.bytes.saturating_add(more.bytes);
    }
}

/// Counts what an entry holds, until it has found `files_max` files.
pub(crate) async fn measure(trees: &Arc<dyn ChunkSource>, top: Entry, files_max: u64) -> Result<Amount> {
    let mut entries = Subtree::new(trees, b"/", top);
    let mut amount = Amount::default();
    while amount.files < files_max
        && let Some((_, entry)) = entries.next().await?
    {
        amount += Amount::of(&entry.node);
    }
    Ok(amount)
}

/// The contents and the inodes of files, by which a renamed file is known.
#[derive(Default)]
pub(crate) struct Contents(BTreeSet<([u8; 16], u64)>);

impl Contents {
    /// Those of a tree, as far as it can be read.
    pub async fn of_readable(trees: &Arc<dyn ChunkSource>, root: ChunkId) -> Result<Self> {
        let mut contents = Contents::default();
        match contents.add(trees, top_entry(root)).await {
            Err(error) if !error.is_of_data() => Err(error),
            _ => Ok(contents),
        }
    }

    /// Adds an entry and all below it.
    pub async fn add(&mut self, trees: &Arc<dyn ChunkSource>, top: Entry) -> Result<()> {
        let mut entries = Subtree::new(trees, b"/", top);
        while let Some((_, entry)) = entries.next().await? {
            self.0.extend(entry.node.dir().is_none().then(|| Self::key(&entry.node, &entry.meta)));
        }
        Ok(())
    }

    /// Whether it has this very file, under whatever name.
    pub fn has_file(&self, entry: &Entry) -> bool {
        self.0.contains(&Self::key(&entry.node, &entry.meta))
    }

    /// Whether it has this file or a copy. What has no bytes is no copy of anything.
    pub fn has_copy(&self, node: &Node, meta: &Meta) -> bool {
        let key @ (sum, _) = Self::key(node, meta);
        let range = if Amount::of(node).bytes > 0 { (sum, 0)..=(sum, u64::MAX) } else { key..=key };
        self.0.range(range).next().is_some()
    }

    fn key(node: &Node, meta: &Meta) -> ([u8; 16], u64) {
        (sum_parts(&[&encode(&*node.unbundled())]), meta.ino)
    }
}

async fn next_entry(path: &RelPath, dir: &mut DirIter) -> Result<Option<(RelPath, Entry)>> {
    let Some(entry) = dir.next().await? else { return Ok(None) };
    let path = path.join(&entry.name).map_err(|e| Error::corrupt("directory", e))?;
    Ok(Some((path, entry)))
}
