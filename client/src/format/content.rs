//! A file's content: its chunks in order, with plaintext lengths, so that offsets are known without
//! opening a chunk. Short lists are stored inline in the entry and long ones as chunked trees. A
//! small file may be a slice of a bundle: a data chunk that holds several files. A list also has the sources
//! of each patched chunk, right before it; see `patch`.

use super::nodes::{ChunkSource, Form, Link, NewChunk, NodeBuilder, Nodes, decode, encode, next_node};
use crate::crypto::RepoKeys;
use crate::error::{Error, Result};
use bytes::Bytes;
use farshore_core::id::ChunkId;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::sync::Arc;
use std::vec::IntoIter;

/// Longest list kept in the entry itself: 64 MiB of file at the mean chunk size.
pub(crate) const CONTENT_INLINE_MAX: usize = 64;

/// A piece of a file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ContentChunk {
    /// Chunk id.
    pub id: ChunkId,
    /// Its plaintext length in bytes.
    pub len: u32,
}

/// The chunks of a file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Content {
    /// A short list, stored in the entry.
    Inline(Vec<ContentChunk>),
    /// A long list, stored as a chunked tree.
    List {
        /// Top node of the tree.
        root: ChunkId,
    },
    /// One chunk, stored inside a bundle.
    Slice(Slice),
}

impl Content {
    /// Returns the content as it would be without bundles and patches. Equal files have equal results, except
    /// that two long lists may differ in their patches alone.
    pub(crate) fn unbundled(&self) -> Cow<'_, Content> {
        match self {
            Content::Slice(slice) => Cow::Owned(Content::Inline(vec![slice.chunk])),
            Content::Inline(items) if items.iter().any(is_source) => {
                Cow::Owned(Content::Inline(items.iter().copied().filter(|item| !is_source(item)).collect()))
            }
            other => Cow::Borrowed(other),
        }
    }
}

/// A small file inside a bundle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Slice {
    /// The id and length that the file would have as a chunk of its own.
    pub chunk: ContentChunk,
    /// Where its bytes are.
    pub bundle: InBundle,
}

/// A position in a bundle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InBundle {
    /// The bundle's chunk id.
    pub id: ChunkId,
    /// The bundle's plaintext length in bytes.
    pub len: u32,
    /// The file's first byte in the bundle.
    pub offset: u32,
}

impl Slice {
    /// Returns the slice of a file of one chunk. A chunk of its own counts as a bundle of one file.
    pub(crate) fn of(content: &Content) -> Option<Slice> {
        match content {
            Content::Slice(slice) => Some(*slice),
            Content::Inline(chunks) => match chunks[..] {
                [chunk] => {
                    Some(Slice { chunk, bundle: InBundle { id: chunk.id, len: chunk.len, offset: 0 } })
                }
                _ => None,
            },
            Content::List { .. } => None,
        }
    }
    /// The inverse of [`Self::of`].
    pub(crate) fn into_content(self) -> Content {
        if self.bundle.id == self.chunk.id { Content::Inline(vec![self.chunk]) } else { Content::Slice(self) }
    }
    /// Whether the slice lies within its bundle.
    pub(crate) fn is_sound(&self) -> bool {
        self.bundle.offset.checked_add(self.chunk.len).is_some_and(|end| end <= self.bundle.len)
    }
}

/// Most sources of one chunk, with its patch.
pub(crate) const SOURCES_MAX: usize = 16;
/// Added to the length of a list's item that is a source.
const IS_SOURCE: u32 = 1 << 31;
/// Added too if that source is a patch, of this chunk or of an earlier one.
const IS_PATCH: u32 = 1 << 30;

/// A stored chunk that a patched one has bytes of.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct SourceChunk {
    pub id: ChunkId,
    pub len: u32,
    pub is_patch: bool,
}

impl SourceChunk {
    /// `None` if this item of a list is a chunk of the file.
    pub fn of(item: &ContentChunk) -> Option<Self> {
        let len = item.len & !(IS_SOURCE | IS_PATCH);
        (item.len & IS_SOURCE != 0).then_some(SourceChunk {
            id: item.id,
            len,
            is_patch: item.len & IS_PATCH != 0,
        })
    }

    fn item(&self) -> ContentChunk {
        ContentChunk { id: self.id, len: self.len | IS_SOURCE | if self.is_patch { IS_PATCH } else { 0 } }
    }
}

pub(crate) fn is_source(item: &ContentChunk) -> bool {
    item.len & IS_SOURCE != 0
}

/// The ids of the stored chunks that these items of a list need.
pub(crate) fn stored_ids(items: &[ContentChunk]) -> impl Iterator<Item = ChunkId> {
    let is_patched = |at: usize| at > 0 && is_source(&items[at - 1]) && !is_source(&items[at]);
    (0..items.len()).filter(move |at| !is_patched(*at)).map(|at| items[at].id)
}

/// A patched chunk, as its file lists it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Patched {
    pub id: ChunkId,
    pub len: u32,
    /// Not empty. The first is the patch.
    pub sources: Vec<SourceChunk>,
}

impl Patched {
    /// The bytes of its patches, which a reader holds until the larger sources arrive.
    pub(crate) fn patch_bytes(&self) -> u64 {
        self.sources.iter().filter(|source| source.is_patch).map(|source| u64::from(source.len)).sum()
    }

    /// Its items in a list.
    pub fn items(&self) -> Vec<ContentChunk> {
        self.sources
            .iter()
            .map(SourceChunk::item)
            .chain([ContentChunk { id: self.id, len: self.len }])
            .collect()
    }
}

/// Collects the chunks of one file.
pub(crate) struct ContentBuilder {
    keys: RepoKeys,
    /// The items of each chunk.
    inline: Vec<Vec<ContentChunk>>,
    /// Those of the next chunk.
    sources: Vec<ContentChunk>,
    list: Option<NodeBuilder>,
    size: u64,
}

impl ContentBuilder {
    /// Starts an empty file.
    pub(crate) fn new(keys: RepoKeys) -> Self {
        ContentBuilder { keys, inline: Vec::new(), sources: Vec::new(), list: None, size: 0 }
    }
    /// Returns the number of bytes added so far.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }
    /// Adds the next chunk, or a source of it. Finished list nodes are appended to `out`.
    pub(crate) fn push(&mut self, chunk: ContentChunk, out: &mut Vec<NewChunk>) {
        self.sources.push(chunk);
        if is_source(&chunk) {
            return;
        }
        let items = std::mem::take(&mut self.sources);
        self.size += u64::from(chunk.len);
        if let Some(list) = &mut self.list {
            return push_list(list, &items, out);
        }
        self.inline.push(items);
        if self.inline.len() > CONTENT_INLINE_MAX {
            let mut list = NodeBuilder::new(self.keys.clone(), Form::Content);
            self.inline.drain(..).for_each(|items| push_list(&mut list, &items, out));
            self.list = Some(list);
        }
    }
    /// Finishes the list and appends its remaining nodes to `out`.
    pub(crate) fn finish(self, out: &mut Vec<NewChunk>) -> Content {
        match self.list {
            Some(list) => Content::List { root: list.finish(out).id },
            None => Content::Inline(self.inline.concat()),
        }
    }
}

/// A chunk and its sources stay in one node.
fn push_list(list: &mut NodeBuilder, items: &[ContentChunk], out: &mut Vec<NewChunk>) {
    let chunk = items.last().expect("a chunk follows its sources");
    let bytes = Vec::from_iter(items.iter().flat_map(encode));
    list.push(&bytes, &[], chunk.id.as_bytes(), u64::from(chunk.len), out);
}

/// Whether two long lists have the same chunks, however those are stored. It reads up to the first difference.
pub(super) async fn have_same_chunks(lists: [(&dyn ChunkSource, ChunkId); 2], size: u64) -> Result<bool> {
    let mut walks = lists.map(|(source, root)| (source, Some(root), Vec::new(), Vec::new().into_iter()));
    let mut offset = 0u64;
    while offset < size {
        let mut pair = Vec::new();
        for (source, root, links, leaf) in &mut walks {
            let chunk = loop {
                if let Some(chunk) = leaf.find(|item| !is_source(item)) {
                    break chunk;
                }
                let Some((id, level)) = next_node(root, links) else { return Ok(false) };
                match decode(&source.chunk(&id).await?, Form::Content, level)? {
                    (_, Nodes::Leaf(items)) if items.last().is_none_or(is_source) => {
                        return Err(without_chunk());
                    }
                    (_, Nodes::Leaf(items)) => *leaf = items.into_iter(),
                    (level, Nodes::Links(below)) => links.push((level, below.into_iter())),
                }
            };
            pair.push(chunk);
        }
        if pair[0] != pair[1] || pair[0].len == 0 {
            return Ok(false);
        }
        offset = offset.saturating_add(pair[0].len.into());
    }
    Ok(true)
}

/// A chunk with its offset in the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Placed {
    /// First byte in the file.
    pub offset: u64,
    /// The keyed hash of its bytes. To fetch them, use [`Self::stored`].
    pub id: ChunkId,
    /// Its plaintext length in bytes.
    pub len: u32,
    /// The bundle that holds it, if any.
    pub bundle: Option<InBundle>,
}

impl Placed {
    /// Returns the chunk that a read of data must ask for. A patched one is not in the catalogue.
    pub fn stored(&self) -> ContentChunk {
        let (id, len) = self.bundle.map_or((self.id, self.len), |bundle| (bundle.id, bundle.len));
        ContentChunk { id, len }
    }
    /// Takes the bytes out of the plaintext of [`Self::stored`]. A slice is copied, so that it does
    /// not keep its whole bundle in memory.
    pub(crate) fn extract(&self, stored: &Bytes) -> Result<Bytes> {
        check_chunk_len(self.stored().len, stored.len())?;
        let Some(bundle) = self.bundle else { return Ok(stored.clone()) };
        let slice = stored.get(bundle.offset as usize..).and_then(|rest| rest.get(..self.len as usize));
        slice.map(Bytes::copy_from_slice).ok_or_else(outside_bundle)
    }
}

/// Checks a chunk's plaintext length against what its file's entry records. Everything that reads
/// or checks files uses this, so `check` fails exactly where a restore would.
pub(crate) fn check_chunk_len(recorded: u32, found: usize) -> Result<()> {
    if recorded as usize == found {
        Ok(())
    } else {
        Err(Error::corrupt("file", "a chunk's length differs from the length in its entry"))
    }
}

/// Reads the chunks of a file in order, one list node in memory at a time.
pub struct ContentIter {
    source: Arc<dyn ChunkSource>,
    root: Option<ChunkId>,
    links: Vec<(u8, IntoIter<Link>)>,
    leaf: IntoIter<ContentChunk>,
    /// The bundle of the only chunk.
    bundle: Option<InBundle>,
    offset: u64,
    visited: Vec<ChunkId>,
    /// The last chunk, if it is patched.
    patched: Option<Patched>,
    last: Option<Placed>,
}

impl ContentIter {
    /// Starts at the first chunk.
    pub fn new(source: Arc<dyn ChunkSource>, content: &Content) -> Self {
        let (root, leaf, bundle) = match content {
            Content::Inline(chunks) => (None, chunks.clone(), None),
            Content::List { root } => (Some(*root), Vec::new(), None),
            Content::Slice(slice) => (None, vec![slice.chunk], Some(slice.bundle)),
        };
        let leaf = leaf.into_iter();
        let visited = Vec::new();
        ContentIter {
            source,
            root,
            links: Vec::new(),
            leaf,
            bundle,
            offset: 0,
            visited,
            patched: None,
            last: None,
        }
    }
    /// Starts at the chunk that contains `offset`, reading one list node per level. At the end of
    /// the file the iterator is empty.
    pub async fn at(source: Arc<dyn ChunkSource>, content: &Content, offset: u64) -> Result<Self> {
        let mut iter = ContentIter::new(source, content);
        let mut below = iter.root.take().map(|root| (root, None, None));
        while let Some((id, level, weight)) = below.take() {
            iter.open(id, level).await?;
            let Some((level, links)) = iter.links.last_mut().filter(|_| iter.leaf.len() == 0) else {
                iter.check_weight(weight)?;
                break;
            };
            for link in links.by_ref() {
                let end = iter.offset.checked_add(link.weight).ok_or_else(too_long)?;
                if end > offset {
                    below = Some((link.id, Some(*level - 1), Some(link.weight)));
                    break;
                }
                iter.offset = end;
            }
        }
        iter.skip_to(offset)?;
        Ok(iter)
    }

    /// The next chunk, `None` at the end of the file.
    pub async fn next(&mut self) -> Result<Option<Placed>> {
        (self.patched, self.last) = (None, None);
        loop {
            let sources = Vec::from_iter(self.leaf.as_slice().iter().map_while(SourceChunk::of));
            if let Some(first) = sources.first() {
                let chunk = self.leaf.as_slice().get(sources.len()).copied();
                let is_sound = first.is_patch && sources.len() <= SOURCES_MAX && self.bundle.is_none();
                self.leaf.nth(sources.len() - 1);
                let (Some(ContentChunk { id, len }), true) = (chunk, is_sound) else {
                    return Err(without_chunk());
                };
                self.patched = Some(Patched { id, len, sources });
            }
            if let Some(chunk @ ContentChunk { id, len }) = self.leaf.next() {
                if self.bundle.is_some_and(|bundle| !Slice { chunk, bundle }.is_sound()) {
                    return Err(outside_bundle());
                }
                let placed = Placed { offset: self.offset, id, len, bundle: self.bundle };
                self.offset = self.offset.checked_add(u64::from(len)).ok_or_else(too_long)?;
                self.last = Some(placed);
                return Ok(self.last);
            }
            let Some((id, level)) = next_node(&mut self.root, &mut self.links) else { return Ok(None) };
            let depth = self.links.len();
            self.open(id, level).await?;
            if let Some((_, links)) = self.links.get(depth) {
                self.source.expect(links.as_slice().iter().map(|link| link.id).collect());
            }
        }
    }
    /// Like [`Self::next`], but fails if the chunks do not add up to `size`.
    pub(crate) async fn next_within(&mut self, size: u64) -> Result<Option<Placed>> {
        let next = self.next().await?;
        let sound = match next {
            Some(placed) => placed.len > 0 && placed.offset + u64::from(placed.len) <= size,
            None => self.offset == size,
        };
        if sound { Ok(next) } else { Err(Error::corrupt("file", "its chunks do not add up to its length")) }
    }
    /// The chunk that was returned last, if it is patched.
    pub(crate) fn patched(&self) -> Option<&Patched> {
        self.patched.as_ref()
    }
    /// The stored chunks that the last chunk needs.
    pub(crate) fn stored(&self) -> Vec<ContentChunk> {
        match &self.patched {
            Some(patched) => {
                patched.sources.iter().map(|source| ContentChunk { id: source.id, len: source.len }).collect()
            }
            None => self.last.iter().map(Placed::stored).collect(),
        }
    }
    /// The items that the last chunk has in a list.
    pub(crate) fn items(&self) -> Vec<ContentChunk> {
        let whole = || self.last.iter().map(|last| ContentChunk { id: last.id, len: last.len }).collect();
        self.patched.as_ref().map_or_else(whole, Patched::items)
    }
    /// Returns the file offset of the next chunk.
    pub fn offset(&self) -> u64 {
        self.offset
    }
    /// Returns the list nodes read since the last call. The file needs these tree chunks in
    /// addition to its data.
    pub(crate) fn take_visited(&mut self) -> Vec<ChunkId> {
        std::mem::take(&mut self.visited)
    }

    /// Checks that the leaf's length matches the weight in its link, which seeking relies on.
    fn check_weight(&self, weight: Option<u64>) -> Result<()> {
        let chunks = self.leaf.as_slice().iter().filter(|item| !is_source(item));
        let found: u64 = chunks.map(|chunk| u64::from(chunk.len)).sum();
        if weight.is_none_or(|weight| weight == found) {
            Ok(())
        } else {
            Err(Error::corrupt("content of a file", "a node's length differs from the length in its link"))
        }
    }

    fn skip_to(&mut self, offset: u64) -> Result<()> {
        while let Some((at, chunk)) =
            self.leaf.as_slice().iter().enumerate().find(|(_, item)| !is_source(item))
        {
            let end = self.offset.checked_add(u64::from(chunk.len)).ok_or_else(too_long)?;
            if end > offset {
                break;
            }
            (self.offset, _) = (end, self.leaf.nth(at));
        }
        Ok(())
    }

    async fn open(&mut self, id: ChunkId, level: Option<u8>) -> Result<()> {
        let bytes = self.source.chunk(&id).await?;
        self.visited.push(id);
        match decode(&bytes, Form::Content, level)? {
            (_, Nodes::Leaf(chunks)) => self.leaf = chunks.into_iter(),
            (level, Nodes::Links(links)) => self.links.push((level, links.into_iter())),
        }
        Ok(())
    }
}

fn without_chunk() -> Error {
    Error::corrupt("file", "its list has sources that belong to no chunk")
}

fn outside_bundle() -> Error {
    Error::corrupt("file", "it reaches beyond the end of its bundle")
}

fn too_long() -> Error {
    Error::corrupt("content of a file", "its length does not fit 64 bits")
}
