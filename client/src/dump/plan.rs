//! Splits a dump into windows: bounded lists of entries and their chunks, in output order. Planning
//! reads only tree chunks.

use super::Capabilities;
use crate::error::{Error, Result};
use crate::fetch::Patches;
use crate::files::RelPath;
use crate::format::content::ContentIter;
use crate::format::{ChunkSource, Entry, Node, Placed};
use crate::hardlinks::HardLinks;
use crate::walk::Step;
use farshore_core::id::ChunkId;
use farshore_core::limits::{DUMP_WINDOW_BYTES, WINDOW_USES_MAX};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Size limits of a window. Tests use tiny ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WindowLimits {
    /// Maximum entries plus chunk references.
    pub pieces: usize,
    /// Maximum bytes of file contents. All of them may have to be buffered until the first chunk
    /// arrives.
    pub bytes: u64,
}

impl Default for WindowLimits {
    fn default() -> Self {
        WindowLimits { pieces: WINDOW_USES_MAX, bytes: DUMP_WINDOW_BYTES }
    }
}

/// The header data of an archive entry.
#[derive(Debug)]
pub struct Head {
    /// The entry's path in the archive.
    pub path: RelPath,
    /// The snapshot entry.
    pub entry: Entry,
    /// If set, the entry is a hard link to this path and has no contents.
    pub link: Option<RelPath>,
}

/// One step of writing a dump.
#[derive(Debug)]
pub enum Piece {
    /// An entry begins.
    Begin(Box<Head>),
    /// The next chunk of the current file.
    Chunk(Placed),
    /// The entry is complete.
    End,
    /// An entry that the archive format cannot represent.
    Skipped {
        /// The entry's path.
        path: RelPath,
        /// The kind of entry in the plural, for the notice.
        what: &'static str,
    },
}

/// A bounded part of a dump.
#[derive(Debug, Default)]
pub struct Window {
    /// The file that the previous window left unfinished.
    pub continues: RelPath,
    /// The steps, in output order.
    pub pieces: Vec<Piece>,
    /// The patched ones among its chunks.
    pub(crate) patches: Patches,
    bytes: u64,
    bundles: BTreeSet<ChunkId>,
}

impl Window {
    /// Adds a chunk. A bundle is buffered whole, so it counts once with its full length.
    fn add(&mut self, placed: Placed) {
        let stored = placed.stored();
        if placed.bundle.is_none() || self.bundles.insert(stored.id) {
            self.bytes += u64::from(stored.len);
        }
        self.pieces.push(Piece::Chunk(placed));
    }

    /// The chunks that the window needs, in order of use and with repetitions.
    pub fn chunks(&self) -> Vec<ChunkId> {
        let chunk =
            |piece: &Piece| if let Piece::Chunk(placed) = piece { Some(placed.stored().id) } else { None };
        self.pieces.iter().filter_map(chunk).collect()
    }
}

/// Turns a walk into windows.
pub(crate) struct Planner<'a> {
    source: Arc<dyn ChunkSource>,
    walk: BoxStream<'a, Step>,
    base: RelPath,
    capabilities: Capabilities,
    limits: WindowLimits,
    links: HardLinks,
    /// The file that the previous window left unfinished.
    unfinished: Option<Unfinished>,
}

struct Unfinished {
    path: RelPath,
    size: u64,
    chunks: ContentIter,
}

impl<'a> Planner<'a> {
    /// Creates a planner for a whole walk. Archive paths start with `base`.
    pub(crate) fn new(
        source: Arc<dyn ChunkSource>,
        walk: BoxStream<'a, Step>,
        base: RelPath,
        capabilities: Capabilities,
        limits: WindowLimits,
    ) -> Self {
        let links = HardLinks::default();
        Planner { source, walk: walk.fuse().boxed(), base, capabilities, limits, links, unfinished: None }
    }

    /// Plans the next window. Returns `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Window>> {
        let mut window = Window::default();
        if let Some(file) = self.unfinished.take() {
            window.continues = file.path.clone();
            self.fill(file, &mut window).await?;
        }
        while self.unfinished.is_none() && self.has_capacity(&window) {
            match self.walk.next().await {
                Some(Step::Entry(path, entry)) => self.entry(path, entry, &mut window).await?,
                Some(Step::Leave) => {}
                Some(Step::Broken(path, error)) => return Err(Error::at(&self.named(&path)?, error.into())),
                None if window.pieces.is_empty() => return Ok(None),
                None => break,
            }
        }
        Ok(Some(window))
    }

    fn has_capacity(&self, window: &Window) -> bool {
        window.pieces.len() < self.limits.pieces && window.bytes < self.limits.bytes
    }

    fn named(&self, path: &RelPath) -> Result<RelPath> {
        let joined = path.parts().try_fold(self.base.clone(), |dir, part| dir.join(part));
        joined.map_err(|e| Error::corrupt("directory", e))
    }

    async fn entry(&mut self, path: RelPath, entry: Entry, window: &mut Window) -> Result<()> {
        let path = self.named(&path)?;
        if let Some(what) = self.unsupported(&entry.node) {
            window.pieces.push(Piece::Skipped { path, what });
            return Ok(());
        }
        let link = if self.capabilities.links {
            self.links.first_name(&path, &entry.meta, &entry.node)
        } else {
            None
        };
        let file = match (&link, &entry.node) {
            (None, Node::File { size, content }) => {
                let chunks = ContentIter::new(self.source.clone(), content);
                Some(Unfinished { path: path.clone(), size: *size, chunks })
            }
            _ => None,
        };
        window.pieces.push(Piece::Begin(Box::new(Head { path, entry, link })));
        match file {
            Some(file) => self.fill(file, window).await,
            None => {
                window.pieces.push(Piece::End);
                Ok(())
            }
        }
    }

    fn unsupported(&self, node: &Node) -> Option<&'static str> {
        match node {
            Node::Socket => Some("sockets"),
            Node::Fifo if !self.capabilities.specials => Some("pipes"),
            Node::CharDev { .. } | Node::BlockDev { .. } if !self.capabilities.specials => Some("devices"),
            _ => None,
        }
    }

    /// Adds a file's chunks until it is done or the window is full.
    async fn fill(&mut self, mut file: Unfinished, window: &mut Window) -> Result<()> {
        loop {
            if !self.has_capacity(window) {
                self.unfinished = Some(file);
                return Ok(());
            }
            match file.chunks.next_within(file.size).await.map_err(|e| Error::at(&file.path, e.into()))? {
                Some(placed) => {
                    window.patches.note(&file.chunks);
                    window.add(placed);
                }
                None => {
                    window.pieces.push(Piece::End);
                    return Ok(());
                }
            }
        }
    }
}
