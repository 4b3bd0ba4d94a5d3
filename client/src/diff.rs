//! Compares two snapshots, or two directories in them. Both trees are walked together in name
//! order, and identical subdirectories are skipped.

use crate::error::{Error, Result};
use crate::files::RelPath;
use crate::format::tree::is_same_node;
use crate::format::{ChunkSource, DirIter, Entry, Node};
use crate::list::{Snapshot, Spot, absolute, find};
use farshore_core::id::ChunkId;
use farshore_core::limits::TREE_DEPTH_MAX;
use std::cmp::Ordering;
use std::sync::Arc;

/// How an entry differs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// Only in the second snapshot.
    Added,
    /// Only in the first snapshot.
    Removed,
    /// The contents differ.
    Modified,
    /// The contents differ although size, times and inode match, which suggests bit rot.
    Rotten,
    /// Only the attributes differ.
    Attributes,
    /// The file type differs.
    Type,
}

impl Change {
    /// Returns the letter that restic prints for this change.
    pub fn letter(self) -> &'static str {
        match self {
            Change::Added => "+",
            Change::Removed => "-",
            Change::Modified => "M",
            Change::Rotten => "?",
            Change::Attributes => "U",
            Change::Type => "T",
        }
    }
}

/// One difference.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Difference {
    /// Absolute path in the snapshot. Directories end with a slash.
    pub path: Vec<u8>,
    /// The kind of change.
    pub change: Change,
}

/// Counts of added or removed entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tally {
    /// Regular files.
    pub files: u64,
    /// Directories.
    pub dirs: u64,
    /// Links, devices, pipes, sockets.
    pub others: u64,
    /// Bytes of the files.
    pub bytes: u64,
}

impl Tally {
    fn add(&mut self, node: &Node) {
        match node {
            Node::File { size, .. } => {
                self.files += 1;
                self.bytes = self.bytes.saturating_add(*size);
            }
            Node::Dir { .. } => self.dirs += 1,
            _ => self.others += 1,
        }
    }
}

/// Totals of a comparison.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Files whose contents differ.
    pub changed_files: u64,
    /// Entries only in the second snapshot.
    pub added: Tally,
    /// Entries only in the first snapshot.
    pub removed: Tally,
}

/// One side of a comparison.
#[derive(Clone, Copy)]
pub struct Side<'a> {
    /// The snapshot to compare.
    pub snapshot: &'a Snapshot,
    /// A directory in it; `None` for the root.
    pub path: Option<&'a [u8]>,
}

/// Compares two directories, calling `each` for every difference in path order. Attribute-only
/// changes are reported if `attributes` is set. An unreadable directory does not stop the walk; its
/// error is returned at the end.
pub(crate) async fn diff(
    source: Arc<dyn ChunkSource>,
    (one, other): (Side<'_>, Side<'_>),
    attributes: bool,
    each: &mut (dyn FnMut(Difference) + Send),
) -> Result<Totals> {
    let old = root_of(source.as_ref(), one).await?;
    let new = root_of(source.as_ref(), other).await?;
    compare_trees(source, (old, new), attributes, &mut |difference, _| each(difference)).await
}

/// Receives a difference, and the first side's entry.
type Each<'a> = &'a mut (dyn FnMut(Difference, Option<&Entry>) + Send);

/// Like [`diff`], for the top nodes of two directories.
pub(crate) async fn compare_trees(
    source: Arc<dyn ChunkSource>,
    (old, new): (ChunkId, ChunkId),
    attributes: bool,
    each: Each<'_>,
) -> Result<Totals> {
    let mut walk =
        Comparison { source, attributes, each, totals: Totals::default(), open: Vec::new(), broken: None };
    if old != new {
        walk.enter(RelPath::root(), Some(old), Some(new));
    }
    while walk.step().await {}
    walk.broken.map_or(Ok(walk.totals), Err)
}

async fn root_of(source: &dyn ChunkSource, side: Side<'_>) -> Result<ChunkId> {
    let path = side.path.unwrap_or_default();
    match find(source, side.snapshot, path).await? {
        Spot::Dir(root) => Ok(root),
        Spot::Entry(_) => {
            Err(Error::Invalid(format!("{} is not a directory", String::from_utf8_lossy(path))))
        }
    }
}

/// One side's directory iterator, with one entry of lookahead.
struct Half {
    entries: DirIter,
    next: Option<Entry>,
}

impl Half {
    async fn fill(&mut self) -> Result<()> {
        if self.next.is_none() {
            self.next = self.entries.next().await?;
        }
        Ok(())
    }
}

/// A directory being compared. It may exist on one side only.
struct Level {
    path: RelPath,
    old: Option<Half>,
    new: Option<Half>,
}

impl Level {
    /// Returns each side's entry for the next name.
    async fn pair(&mut self) -> Result<(Option<Entry>, Option<Entry>)> {
        for half in [&mut self.old, &mut self.new].into_iter().flatten() {
            half.fill().await?;
        }
        let [old, new] = [&mut self.old, &mut self.new].map(|half| half.as_mut().map(|half| &mut half.next));
        let order = match (old.as_ref().and_then(|e| e.as_ref()), new.as_ref().and_then(|e| e.as_ref())) {
            (Some(a), Some(b)) => a.name.cmp(&b.name),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        let old = old.filter(|_| order.is_le()).and_then(Option::take);
        let new = new.filter(|_| order.is_ge()).and_then(Option::take);
        Ok((old, new))
    }
}

struct Comparison<'a> {
    source: Arc<dyn ChunkSource>,
    attributes: bool,
    each: Each<'a>,
    totals: Totals,
    open: Vec<Level>,
    broken: Option<Error>,
}

impl Comparison<'_> {
    fn enter(&mut self, path: RelPath, old: Option<ChunkId>, new: Option<ChunkId>) {
        if self.open.len() >= TREE_DEPTH_MAX {
            self.note(Error::corrupt("directory", "it is nested too deeply"));
            return;
        }
        let half = |root| Half { entries: DirIter::new(self.source.clone(), root), next: None };
        let old = old.map(half);
        let new = new.map(half);
        self.open.push(Level { path, old, new });
    }

    fn note(&mut self, error: Error) {
        self.broken.get_or_insert(error);
    }

    /// Compares the next name. Returns false at the end.
    async fn step(&mut self) -> bool {
        let Some(level) = self.open.last_mut() else { return false };
        let pair = level.pair().await;
        let dir = level.path.clone();
        let (old, new) = match pair {
            Ok((None, None)) => {
                self.open.pop();
                return true;
            }
            Ok(pair) => pair,
            Err(error) => {
                self.open.pop();
                self.note(error);
                return true;
            }
        };
        let Some(name) = old.as_ref().or(new.as_ref()).map(|entry| &entry.name) else { return true };
        match dir.join(name) {
            Ok(path) => self.compare(path, old, new).await,
            Err(error) => self.note(Error::corrupt("directory", error)),
        }
        true
    }

    async fn compare(&mut self, path: RelPath, old: Option<Entry>, new: Option<Entry>) {
        let mut is_same = false;
        if let Some((old, new)) = old.as_ref().zip(new.as_ref()) {
            let compared = is_same_node((&*self.source, &old.node), (&*self.source, &new.node)).await;
            match compared {
                Ok(verdict) => is_same = verdict,
                Err(error) => return self.note(error),
            }
        }
        let root = |entry: &Option<Entry>| match entry.as_ref().map(|entry| &entry.node) {
            Some(Node::Dir { root }) => Some(*root),
            _ => None,
        };
        let old_root = root(&old);
        let new_root = root(&new);
        if let Some(change) = self.change(&old, &new, is_same) {
            let mut shown = absolute(&RelPath::root(), &path);
            if old_root.or(new_root).is_some() {
                shown.push(b'/');
            }
            (self.each)(Difference { path: shown, change }, old.as_ref());
        }
        if old_root != new_root {
            self.enter(path, old_root, new_root);
        }
    }

    /// Classifies the difference between two entries and updates the totals.
    fn change(&mut self, old: &Option<Entry>, new: &Option<Entry>, is_same: bool) -> Option<Change> {
        let (old, new) = match (old, new) {
            (Some(old), Some(new)) => (old, new),
            (Some(old), None) => {
                self.totals.removed.add(&old.node);
                return Some(Change::Removed);
            }
            (None, Some(new)) => {
                self.totals.added.add(&new.node);
                return Some(Change::Added);
            }
            (None, None) => return None,
        };
        if std::mem::discriminant(&old.node) != std::mem::discriminant(&new.node) {
            self.totals.removed.add(&old.node);
            self.totals.added.add(&new.node);
            return Some(Change::Type);
        }
        let same_meta = old.meta == new.meta;
        match (&old.node, &new.node) {
            // The children are compared separately.
            (Node::Dir { .. }, Node::Dir { .. }) => {}
            (Node::File { size: before, .. }, Node::File { size: after, .. }) if !is_same => {
                self.totals.changed_files += 1;
                let rotten = same_meta && before == after;
                return Some(if rotten { Change::Rotten } else { Change::Modified });
            }
            _ if !is_same => return Some(Change::Modified),
            _ => {}
        }
        (self.attributes && !same_meta).then_some(Change::Attributes)
    }
}

#[cfg(test)]
mod tests;
