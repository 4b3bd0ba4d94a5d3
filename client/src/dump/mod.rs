//! Dump: resolve → plan → fetch → write, in tree order. A file is written as its bytes, a directory
//! as an archive.
//!
//! Only one window of the tree is in memory, and every chunk is verified against its id before it
//! is written. Output cannot be taken back, so the first error ends the dump. The caller must tell
//! the consumer that the output is incomplete.

mod as_tar;
mod as_zip;
pub(crate) mod plan;

#[cfg(test)]
mod tests;

pub use plan::WindowLimits;

use crate::error::{Error, Result};
use crate::fetch::{ChunkReader, Reading, unknown};
use crate::files::RelPath;
use crate::format::{ChunkSource, Entry, Node, Placed};
use crate::list::{Snapshot, Spot, absolute, find};
use crate::progress::{Event, Progress};
use crate::snapshot_index::Gaps;
use crate::walk::Walk;
use bytes::Bytes;
use farshore_core::host::{Compute, compute};
use farshore_core::id::ChunkId;
use plan::{Head, Piece, Planner, Window};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};

/// The archive format for a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Archive {
    /// Tar: everything except sockets, with owners, nanosecond timestamps, hard links and extended
    /// attributes.
    #[default]
    Tar,
    /// Zip: files, directories and symbolic links, with modes and timestamps in whole seconds. The
    /// central directory comes last, so memory use grows with the number of entries.
    Zip,
}

/// The result of a dump.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Summary {
    /// Files, including hard links.
    pub files: u64,
    /// Directories.
    pub dirs: u64,
    /// Symbolic links, devices and pipes.
    pub others: u64,
    /// Total size of the files in bytes.
    pub bytes: u64,
    /// Entries that the archive format cannot represent. Each was reported as a notice.
    pub skipped: u64,
    /// Parts that are missing or torn in the snapshot, apart from accepted ones. Each was reported as a notice.
    pub gaps: u64,
}

/// The dependencies of a dump.
#[derive(Clone)]
pub struct Context {
    /// Reads file contents.
    pub reader: Arc<ChunkReader>,
    /// Reads tree chunks.
    pub trees: Arc<dyn ChunkSource>,
    /// Thread pool for compression.
    pub compute: Arc<dyn Compute>,
}

/// A file or directory of a snapshot, resolved and ready to be dumped.
pub struct Dump {
    context: Context,
    walk: Walk,
    /// Prefix of the names in the archive, as in restic: the path below `/`, or below the root of
    /// `SNAP:PATH`.
    base: RelPath,
    archive: bool,
    limits: WindowLimits,
    gaps: Gaps,
}

impl Dump {
    /// Resolves `path` below `root`. Fails unless it is a file or a directory.
    pub async fn open(
        context: Context,
        snapshot: &Snapshot,
        root: Option<&[u8]>,
        path: &[u8],
    ) -> Result<Dump> {
        let invalid = |e: crate::files::target::BadEntryName| Error::Invalid(e.to_string());
        let below = RelPath::from_path(path).map_err(invalid)?;
        let root = RelPath::from_path(root.unwrap_or_default()).map_err(invalid)?;
        let whole = absolute(&root, &below);
        let trees = context.trees.clone();
        let (walk, base, archive) = match find(trees.as_ref(), snapshot, &whole).await? {
            Spot::Dir(top) => (Walk::new(trees, top), below, true),
            Spot::Entry(entry) if matches!(entry.node, Node::File { .. }) => {
                let parent = below.split().map_or(RelPath::root(), |(parent, _)| parent);
                (Walk::single(trees, *entry)?, parent, false)
            }
            Spot::Entry(_) => {
                let path = String::from_utf8_lossy(&whole).into_owned();
                return Err(Error::Invalid(format!("{path} is neither a file nor a directory")));
            }
        };
        Ok(Dump { context, walk, base, archive, limits: WindowLimits::default(), gaps: Gaps::default() })
    }

    pub(crate) fn with_gaps(self, gaps: Gaps) -> Self {
        Dump { gaps, ..self }
    }

    /// Whether the output will lack something, or have it torn, without the user's acceptance.
    pub fn has_gaps(&self) -> bool {
        self.gaps.faults().next().is_some()
    }

    /// Whether the output is an archive, rather than the bytes of one file.
    pub fn is_archive(&self) -> bool {
        self.archive
    }

    /// Sets the window limits.
    #[must_use]
    #[cfg(test)]
    fn with_limits(self, limits: WindowLimits) -> Self {
        Dump { limits, ..self }
    }

    /// Writes the dump, stopping at the first error.
    pub async fn run(
        self,
        archive: Archive,
        out: &mut (dyn AsyncWrite + Send + Unpin),
        progress: &dyn Progress,
    ) -> Result<Summary> {
        let Dump { context, walk, base, archive: is_archive, limits, gaps } = self;
        let format: Box<dyn Format> = match (is_archive, archive) {
            (false, _) => Box::new(Raw),
            (true, Archive::Tar) => Box::new(as_tar::Tar::new()),
            (true, Archive::Zip) => Box::new(as_zip::Zip::new()),
        };
        let mut planner =
            Planner::new(context.trees.clone(), walk.into_stream(), base, format.capabilities(), limits);
        let mut writer = Writer { format: Some(format), compute: context.compute.clone(), out, progress };
        let mut summary = Summary { gaps: gaps.report(progress), ..Summary::default() };
        let mut next = planner.next().await?;
        while let Some(window) = next {
            let chunks = window.chunks();
            let fetch = context.reader.plan_data(&chunks, &window.patches).await?;
            let mut ordered = ReorderBuffer::new(&chunks, context.reader.start_data(fetch, None));
            // Plan the next window while this one is written.
            let (written, planned) =
                tokio::join!(writer.window(window, &mut ordered, &mut summary), planner.next());
            written?;
            next = planned?;
        }
        writer.step(|format, output| format.finish(output)).await?;
        writer.out.flush().await.map_err(|e| Error::local("write", e))?;
        Ok(summary)
    }
}

/// An output format. Each method appends its encoded bytes to `output`.
trait Format: Send {
    /// The kinds of entries that the format supports.
    fn capabilities(&self) -> Capabilities;
    /// Starts an entry.
    fn begin(&mut self, head: &Head, output: &mut Vec<Bytes>) -> io::Result<()>;
    /// Adds the next bytes of the entry's contents.
    fn data(&mut self, bytes: Bytes, output: &mut Vec<Bytes>) -> io::Result<()>;
    /// Ends the entry.
    fn end(&mut self, output: &mut Vec<Bytes>) -> io::Result<()>;
    /// Ends the output.
    fn finish(&mut self, output: &mut Vec<Bytes>) -> io::Result<()>;
    /// Whether encoding is CPU-heavy enough to run on the thread pool.
    fn is_cpu_heavy(&self) -> bool {
        false
    }
}

/// The optional kinds of entries that a format supports.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Capabilities {
    /// Hard links. Without them, the contents are written again for each link.
    pub links: bool,
    /// Pipes and devices.
    pub specials: bool,
}

/// The format for a single file: its bytes only.
struct Raw;

impl Format for Raw {
    fn capabilities(&self) -> Capabilities {
        Capabilities { links: false, specials: false }
    }
    fn begin(&mut self, _: &Head, _: &mut Vec<Bytes>) -> io::Result<()> {
        Ok(())
    }
    fn data(&mut self, bytes: Bytes, output: &mut Vec<Bytes>) -> io::Result<()> {
        output.push(bytes);
        Ok(())
    }
    fn end(&mut self, _: &mut Vec<Bytes>) -> io::Result<()> {
        Ok(())
    }
    fn finish(&mut self, _: &mut Vec<Bytes>) -> io::Result<()> {
        Ok(())
    }
}

struct Writer<'a> {
    /// `None` while a step runs.
    format: Option<Box<dyn Format>>,
    compute: Arc<dyn Compute>,
    out: &'a mut (dyn AsyncWrite + Send + Unpin),
    progress: &'a dyn Progress,
}

impl Writer<'_> {
    async fn window(
        &mut self,
        window: Window,
        chunks: &mut ReorderBuffer,
        summary: &mut Summary,
    ) -> Result<()> {
        let mut path = window.continues;
        for piece in window.pieces {
            match piece {
                Piece::Begin(head) => {
                    count(&head.entry, summary);
                    path = head.path.clone();
                    self.step(move |format, output| format.begin(&head, output)).await?;
                }
                Piece::Chunk(placed) => {
                    let bytes = chunks.take(&placed).await.map_err(|e| Error::at(&path, e))?;
                    self.progress.event(Event::Bytes { bytes: placed.len.into() });
                    self.step(move |format, output| format.data(bytes, output)).await?;
                }
                Piece::End => self.step(|format, output| format.end(output)).await?,
                Piece::Skipped { path, what } => {
                    summary.skipped += 1;
                    let text = format!("{path}: skipped, the archive format does not support {what}");
                    self.progress.event(Event::Notice { text: &text });
                }
            }
        }
        Ok(())
    }

    /// Runs one step of the encoder and writes its output.
    async fn step(
        &mut self,
        step: impl FnOnce(&mut dyn Format, &mut Vec<Bytes>) -> io::Result<()> + Send + 'static,
    ) -> Result<()> {
        let mut format = self.format.take().expect("it is put back below");
        let offload = format.is_cpu_heavy();
        let job = move || {
            let mut output = Vec::new();
            let done = step(format.as_mut(), &mut output);
            (format, done.map(|()| output))
        };
        let (format, output) = if offload { compute(self.compute.as_ref(), job).await } else { job() };
        self.format = Some(format);
        for bytes in output.map_err(|e| Error::local("make archive", e))? {
            self.out.write_all(&bytes).await.map_err(|e| Error::local("write", e))?;
        }
        Ok(())
    }
}

fn count(entry: &Entry, summary: &mut Summary) {
    match entry.node {
        Node::File { size, .. } => {
            summary.files += 1;
            summary.bytes = summary.bytes.saturating_add(size);
        }
        Node::Dir { .. } => summary.dirs += 1,
        _ => summary.others += 1,
    }
}

/// A reorder buffer for the chunks of one window, which arrive in any order. The window's size
/// bounds it.
pub(crate) struct ReorderBuffer {
    reading: Reading,
    early: BTreeMap<ChunkId, std::result::Result<Bytes, Arc<Error>>>,
    /// Remaining uses of each chunk.
    uses: BTreeMap<ChunkId, usize>,
}

impl ReorderBuffer {
    pub fn new(chunks: &[ChunkId], reading: Reading) -> Self {
        let mut uses = BTreeMap::new();
        chunks.iter().for_each(|id| *uses.entry(*id).or_default() += 1);
        ReorderBuffer { reading, early: BTreeMap::new(), uses }
    }

    /// Waits for the bytes of the next use.
    pub async fn take(&mut self, placed: &Placed) -> std::result::Result<Bytes, Arc<Error>> {
        Ok(placed.extract(&self.take_stored(&placed.stored().id).await?)?)
    }

    async fn take_stored(&mut self, id: &ChunkId) -> std::result::Result<Bytes, Arc<Error>> {
        while !self.early.contains_key(id) {
            match self.reading.next().await {
                Some(fetched) => self.early.extend(fetched),
                // The catalogue does not know the chunk, so the fetch plan omitted it.
                None => return Err(Arc::new(unknown(id))),
            }
        }
        let left = self.uses.get_mut(id).map_or(0, |uses| {
            *uses = uses.saturating_sub(1);
            *uses
        });
        let found = if left == 0 { self.early.remove(id) } else { self.early.get(id).cloned() };
        found.unwrap_or_else(|| Err(Arc::new(unknown(id))))
    }
}
