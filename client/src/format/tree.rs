//! Directories: entries sorted by name, stored as a chunked tree. Building and reading both stream,
//! and a lookup reads one node per level. Names are validated on read, so a stored tree cannot make
//! a restore escape its target.

use super::content::{Content, ContentChunk, have_same_chunks};
use super::nodes::{ChunkSource, Form, Link, NewChunk, NodeBuilder, Nodes, Root, decode, encode, next_node};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use crate::files::target::flaw;
use crate::files::{FileKind, Meta};
use farshore_core::id::ChunkId;
use farshore_core::limits::{CHUNK_BYTES_MAX, TREE_DEPTH_MAX};
use farshore_core::units;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use std::vec::IntoIter;

/// One name in a directory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    /// Its name: not empty, not `.` or `..`, without `/` and NUL.
    pub name: Vec<u8>,
    /// File type and contents.
    pub node: Node,
    /// Its attributes.
    pub meta: Meta,
    /// The file changed while it was read: its contents may mix old and new.
    pub inconsistent: bool,
}

/// The type and contents of an entry.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Node {
    /// A regular file.
    File {
        /// Length in bytes: the sum of its chunks.
        size: u64,
        /// Its chunks.
        content: Content,
    },
    /// A directory.
    Dir {
        /// Top node of its entries.
        root: ChunkId,
    },
    /// A symbolic link.
    Symlink {
        /// Where it points.
        target: Vec<u8>,
    },
    /// A named pipe.
    Fifo,
    /// A Unix socket.
    Socket,
    /// A character device.
    CharDev {
        /// Device number.
        rdev: u64,
    },
    /// A block device.
    BlockDev {
        /// Device number.
        rdev: u64,
    },
}

impl Node {
    /// The top node of its entries, if it is a directory.
    pub(crate) fn dir(&self) -> Option<ChunkId> {
        if let Node::Dir { root } = self { Some(*root) } else { None }
    }

    /// Returns the node as it would be without bundles, and as [`Content::unbundled`] without patches. Equal
    /// results mean equal files.
    pub(crate) fn unbundled(&self) -> Cow<'_, Node> {
        match self {
            Node::File { size, content } if let Cow::Owned(content) = content.unbundled() => {
                Cow::Owned(Node::File { size: *size, content })
            }
            other => Cow::Borrowed(other),
        }
    }
    /// Returns the corresponding file system type.
    pub fn kind(&self) -> FileKind {
        match self {
            Node::File { size, .. } => FileKind::File { size: *size },
            Node::Dir { .. } => FileKind::Dir,
            Node::Symlink { target } => FileKind::Symlink { target: target.clone() },
            Node::Fifo => FileKind::Fifo,
            Node::Socket => FileKind::Socket,
            Node::CharDev { rdev } => FileKind::CharDev { rdev: *rdev },
            Node::BlockDev { rdev } => FileKind::BlockDev { rdev: *rdev },
        }
    }
}

/// Returns whether a name is valid in a directory.
pub(crate) fn name_is_sound(name: &[u8]) -> bool {
    flaw(name).is_none()
}

/// Builds one directory from its entries in ascending order of names.
pub struct DirBuilder {
    nodes: NodeBuilder,
    last: Vec<u8>,
}

impl DirBuilder {
    /// Starts an empty directory.
    pub fn new(keys: RepoKeys) -> Self {
        DirBuilder { nodes: NodeBuilder::new(keys, Form::Dir), last: Vec::new() }
    }
    /// Adds the next entry and appends finished nodes to `out`. Fails if the name is invalid or out
    /// of order, or if the entry is too large.
    pub fn push(&mut self, entry: &Entry, out: &mut Vec<NewChunk>) -> Result<()> {
        if !name_is_sound(&entry.name) || entry.name <= self.last {
            let name = String::from_utf8_lossy(&entry.name);
            return Err(Error::Invalid(format!("directory entry {name:?} is invalid or out of order")));
        }
        let item = encode(entry);
        if item.len() > CHUNK_BYTES_MAX / 2 {
            let name = String::from_utf8_lossy(&entry.name);
            return Err(Error::Invalid(format!("directory entry {name:?} has too many attributes")));
        }
        self.last.clone_from(&entry.name);
        self.nodes.push(&item, &entry.name, &entry.name, 1, out);
        Ok(())
    }
    /// Finishes the directory and returns its root.
    pub fn finish(self, out: &mut Vec<NewChunk>) -> Root {
        self.nodes.finish(out)
    }
}

/// Reads the entries of a directory in order of names, one leaf in memory at a time.
pub struct DirIter {
    source: Arc<dyn ChunkSource>,
    root: Option<ChunkId>,
    links: Vec<(u8, IntoIter<Link>)>,
    leaf: IntoIter<Entry>,
    last: Vec<u8>,
    visited: Vec<ChunkId>,
}

impl DirIter {
    /// Starts at the first entry.
    pub fn new(source: Arc<dyn ChunkSource>, root: ChunkId) -> Self {
        let leaf = Vec::new().into_iter();
        DirIter { source, root: Some(root), links: Vec::new(), leaf, last: Vec::new(), visited: Vec::new() }
    }
    /// The nodes that [`Self::next`] has read.
    pub(crate) fn into_visited(self) -> Vec<ChunkId> {
        self.visited
    }
    /// Starts after the first `skip` entries, reading one node per level. Also returns the number of
    /// entries in the directory.
    pub async fn at(source: Arc<dyn ChunkSource>, root: ChunkId, mut skip: u64) -> Result<(Self, u64)> {
        let mut iter = DirIter::new(source, root);
        let mut below = iter.root.take().map(|root| (root, None));
        let mut total = None;
        while let Some((id, level)) = below.take() {
            match read_node(&*iter.source, &id, level).await? {
                (_, Nodes::Leaf(mut entries)) => {
                    total.get_or_insert(entries.len() as u64);
                    entries.drain(..skip.min(entries.len() as u64) as usize);
                    iter.leaf = entries.into_iter();
                }
                (level, Nodes::Links(links)) => {
                    total.get_or_insert(units::total(links.iter().map(|link| link.weight)));
                    let mut links = links.into_iter();
                    for link in links.by_ref() {
                        if skip < link.weight {
                            below = Some((link.id, Some(level - 1)));
                            break;
                        }
                        skip -= link.weight;
                    }
                    iter.links.push((level, links));
                }
            }
        }
        Ok((iter, total.unwrap_or(0)))
    }
    /// The next entry, `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Entry>> {
        loop {
            if let Some(entry) = self.leaf.next() {
                if !name_is_sound(&entry.name) || entry.name <= self.last {
                    return Err(unsound());
                }
                self.last.clone_from(&entry.name);
                return Ok(Some(entry));
            }
            let link = self.links.iter().rev().find_map(|(_, links)| links.as_slice().first()).cloned();
            let Some((id, level)) = next_node(&mut self.root, &mut self.links) else { return Ok(None) };
            let (level, node) = read_node(&*self.source, &id, level).await?;
            // Lookups follow the names in links, so a wrong name would hide entries that this
            // iterator lists.
            if link.is_some_and(|link| Some(&link.first) != first_name(&node)) {
                return Err(Error::corrupt(
                    "directory",
                    "a node's first name differs from the name in its link",
                ));
            }
            self.visited.push(id);
            self.source.expect(children_of(&node));
            match node {
                Nodes::Leaf(entries) => self.leaf = entries.into_iter(),
                Nodes::Links(links) => self.links.push((level, links.into_iter())),
            }
        }
    }
}

/// Finds one entry of a directory by name, reading one node a level.
pub(crate) async fn lookup(source: &dyn ChunkSource, root: ChunkId, name: &[u8]) -> Result<Option<Entry>> {
    let mut id = root;
    let mut expected = None;
    loop {
        match read_node(source, &id, expected).await? {
            (_, Nodes::Leaf(mut entries)) => {
                let found = entries.iter().position(|entry| entry.name == name);
                let found = found.map(|at| entries.swap_remove(at));
                return if name_is_sound(name) { Ok(found) } else { Ok(None) };
            }
            (level, Nodes::Links(links)) => {
                let Some(link) = links.iter().rev().find(|link| link.first.as_slice() <= name) else {
                    return Ok(None);
                };
                (id, expected) = (link.id, Some(level - 1));
            }
        }
    }
}

/// Whether two nodes are equal, however a file's bytes are stored. Each comes with the source of its tree.
pub(crate) async fn is_same_node(
    one: (&dyn ChunkSource, &Node),
    other: (&dyn ChunkSource, &Node),
) -> Result<bool> {
    match (one.1, other.1) {
        (a, b) if a.unbundled() == b.unbundled() => Ok(true),
        (
            Node::File { size, content: Content::List { root } },
            Node::File { size: other_size, content: Content::List { root: other_root } },
        ) if size == other_size => have_same_chunks([(one.0, *root), (other.0, *other_root)], *size).await,
        _ => Ok(false),
    }
}

/// Whether two entries and everything below them are equal, however their files are stored.
/// Each comes with the source of its tree. Subdirectories with equal ids are not read.
pub(crate) async fn are_equal(
    (one_source, one): (&Arc<dyn ChunkSource>, Entry),
    (other_source, other): (&Arc<dyn ChunkSource>, Entry),
) -> Result<bool> {
    let mut pair = (Some(one), Some(other));
    let mut open = Vec::new();
    loop {
        match pair {
            (None, None) => drop(open.pop()),
            (Some(a), Some(b))
                if (&a.name, &a.meta, a.inconsistent) == (&b.name, &b.meta, b.inconsistent) =>
            {
                match (&a.node, &b.node) {
                    (a, b) if is_same_node((&**one_source, a), (&**other_source, b)).await? => {}
                    (Node::Dir { root: a }, Node::Dir { root: b }) if open.len() < TREE_DEPTH_MAX => {
                        open.push((
                            DirIter::new(one_source.clone(), *a),
                            DirIter::new(other_source.clone(), *b),
                        ));
                    }
                    _ => return Ok(false),
                }
            }
            _ => return Ok(false),
        }
        let Some((a, b)) = open.last_mut() else { return Ok(true) };
        pair = (a.next().await?, b.next().await?);
    }
}

async fn read_node(source: &dyn ChunkSource, id: &ChunkId, level: Option<u8>) -> Result<(u8, Nodes<Entry>)> {
    let bytes = source.chunk(id).await?;
    decode(&bytes, Form::Dir, level)
}

/// The tree chunks that a tree chunk refers to, in walk order. Empty if it does not decode.
pub(crate) fn children(chunk: &[u8]) -> Vec<ChunkId> {
    if let Ok((_, node)) = decode(chunk, Form::Dir, None) {
        return children_of(&node);
    }
    match decode::<ContentChunk>(chunk, Form::Content, None) {
        Ok((_, Nodes::Links(links))) => links.iter().map(|link| link.id).collect(),
        _ => Vec::new(),
    }
}

fn children_of(node: &Nodes<Entry>) -> Vec<ChunkId> {
    let below = |entry: &Entry| match entry.node {
        Node::Dir { root } | Node::File { content: Content::List { root }, .. } => Some(root),
        _ => None,
    };
    match node {
        Nodes::Leaf(entries) => entries.iter().filter_map(below).collect(),
        Nodes::Links(links) => links.iter().map(|link| link.id).collect(),
    }
}

fn first_name(node: &Nodes<Entry>) -> Option<&Vec<u8>> {
    match node {
        Nodes::Leaf(entries) => entries.first().map(|entry| &entry.name),
        Nodes::Links(links) => links.first().map(|link| &link.first),
    }
}

fn unsound() -> Error {
    Error::corrupt("directory", "an entry's name is invalid or out of order")
}

#[cfg(test)]
mod tests;
