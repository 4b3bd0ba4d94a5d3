//! A depth-first walk of a snapshot's tree in name order, holding one leaf per open directory. An
//! unreadable directory is reported, and the walk continues with its siblings.

use crate::error::{Error, Result};
use crate::files::{Meta, RelPath};
use crate::format::tree::lookup;
use crate::format::{ChunkSource, DirIter, Entry, Node};
use crate::pattern::names;
use farshore_core::id::ChunkId;
use farshore_core::limits::TREE_DEPTH_MAX;
use futures_util::stream::{self, BoxStream, StreamExt};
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

/// Looks up the entry at a path below a directory. The directory itself gets one without attributes.
pub(crate) async fn entry_at(trees: &dyn ChunkSource, root: ChunkId, path: &[u8]) -> Result<Option<Entry>> {
    let mut entry =
        Entry { name: Vec::new(), node: Node::Dir { root }, meta: Meta::default(), inconsistent: false };
    for name in Vec::from_iter(names(path)) {
        let Node::Dir { root } = entry.node else { return Ok(None) };
        let Some(inner) = lookup(trees, root, name).await? else { return Ok(None) };
        entry = inner;
    }
    Ok(Some(entry))
}

/// The entries of an old directory that a new one lacks, or has with other contents, each with its namesake. With
/// `with_equal`, those with equal contents too.
pub(crate) async fn differences(
    (old_trees, old): (&Arc<dyn ChunkSource>, ChunkId),
    (new_trees, new): (&Arc<dyn ChunkSource>, Option<ChunkId>),
    with_equal: bool,
) -> Result<Vec<(Entry, Option<Entry>)>> {
    let mut old = DirIter::new(old_trees.clone(), old);
    let mut new = new.map(|root| DirIter::new(new_trees.clone(), root));
    let mut ahead: Option<Entry> = None;
    let mut found = Vec::new();
    while let Some(was) = old.next().await? {
        while let Some(entries) = &mut new
            && ahead.as_ref().is_none_or(|now| now.name < was.name)
        {
            ahead = entries.next().await?;
            new.take_if(|_| ahead.is_none());
        }
        let now = ahead.take_if(|now| now.name == was.name);
        if with_equal || now.as_ref().is_none_or(|now| now.node != was.node) {
            found.push((was, now));
        }
    }
    Ok(found)
}

/// The files and symbolic links at or below a node.
#[derive(Clone, Copy, Default)]
pub(crate) struct Amount {
    pub files: u64,
    pub bytes: u64,
}

/// Counts what a node holds, until it has found `files_max` files.
pub(crate) async fn measure(trees: &Arc<dyn ChunkSource>, node: &Node, files_max: u64) -> Result<Amount> {
    let add = |Amount { files, bytes }, node: &Node| match node {
        Node::File { size, .. } => Amount { files: files + 1, bytes: bytes.saturating_add(*size) },
        Node::Symlink { .. } => Amount { files: files + 1, bytes },
        _ => Amount { files, bytes },
    };
    let mut amount = add(Amount::default(), node);
    let Node::Dir { root } = node else { return Ok(amount) };
    let mut walk = Walk::new(trees.clone(), *root);
    while amount.files < files_max {
        match walk.next().await {
            Some(Step::Entry(_, entry)) => amount = add(amount, &entry.node),
            Some(Step::Broken(_, error)) => return Err(error),
            Some(Step::Leave) => {}
            None => break,
        }
    }
    Ok(amount)
}

async fn next_entry(path: &RelPath, dir: &mut DirIter) -> Result<Option<(RelPath, Entry)>> {
    let Some(entry) = dir.next().await? else { return Ok(None) };
    let path = path.join(&entry.name).map_err(|e| Error::corrupt("directory", e))?;
    Ok(Some((path, entry)))
}
