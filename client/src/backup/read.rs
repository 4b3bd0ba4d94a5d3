//! Reads files in tree order, splits them into chunks and hashes those. Upcoming files are cut in
//! parallel, and so are the blocks of a large one. Detects files that change while they are read.

use super::announcer::Announcer;
use super::blocks::Blocks;
use super::chunker::Chunker;
use super::cutter::Cut;
use super::growth::Growth;
use super::hardlinks::{CHUNKS_MAX, HardLinks};
use super::large_file;
use super::prefetch::{FileHead, Opener, PrefetchQueue, Queued};
use super::report::Report;
use super::scan::{Reread, Step};
use crate::error::{Error, Result};
use crate::files::meta::CAPABILITY;
use crate::files::{Fingerprint, Meta, Opened, SourceFile, empty_stream};
use crate::format::{ContentChunk, Entry, NewChunk};
use crate::progress::{Change, Event};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::id::ChunkId;
use futures_util::TryStreamExt;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Maximum repeated chunks of a hole per [`Piece`].
const REPEATS_AT_ONCE: u64 = 256;
/// Attempts at reading a file that changes meanwhile.
const ATTEMPTS: usize = 2;
/// A file that takes longer than this to read is not read again. It would probably change again.
const RETRY_WITHIN: Duration = Duration::from_secs(3_600);

/// A chunk with its share of the memory budget.
pub struct BudgetedChunk {
    /// The plaintext chunk.
    pub chunk: NewChunk,
    /// Released when the plaintext is no longer needed.
    pub room: OwnedSemaphorePermit,
}

impl BudgetedChunk {
    /// Waits for memory for the chunk. This cannot deadlock: later stages hold all the permits, and
    /// they release them without waiting for more chunks.
    pub async fn new(chunk: NewChunk, room: &Arc<Semaphore>) -> Self {
        let len = chunk.plain.len() as u32;
        let room = room.clone().acquire_many_owned(len).await.expect("this semaphore is never closed");
        BudgetedChunk { chunk, room }
    }
}

/// The output of the read stage, in tree order.
pub enum Piece {
    /// A directory begins; see [`Step::Enter`].
    Enter {
        /// The directory's name.
        name: Vec<u8>,
        /// The directory's attributes.
        meta: Meta,
        /// Its attributes and top tree node in the parent snapshot.
        was: Option<Box<(Meta, ChunkId)>>,
    },
    /// The current directory ends.
    Leave,
    /// A finished entry that needed no reading, with its path if it is a file.
    Done(Option<Vec<u8>>, Entry),
    /// A file begins or restarts. Chunks sent for it so far are discarded.
    Begin,
    /// The next chunk of the file.
    Chunk(BudgetedChunk),
    /// Chunks that were already sent: those of another hard link, the repeated zeros of a hole, or a patched
    /// chunk after its sources.
    Known(Vec<ContentChunk>),
    /// The file is complete.
    End {
        /// Absolute path.
        path: Vec<u8>,
        /// Name, attributes and the parent's entry.
        file: Box<Reread>,
        /// The file changed during every attempt to read it.
        inconsistent: bool,
    },
    /// The file cannot be read and is omitted from the tree.
    Gone,
}

/// The read stage.
pub(crate) struct Read<'a> {
    /// Opens and hashes files.
    pub opener: Opener,
    /// A chunker in its initial state, cloned for each large file.
    pub chunker: Chunker,
    /// The memory budget for chunks in flight, one permit per byte.
    pub room: Arc<Semaphore>,
    /// The backup's statistics and problems.
    pub report: &'a Report,
    /// Receives the pieces.
    pub out: Sender<Piece>,
    /// Chunk lists of files with several hard links.
    pub twins: HardLinks,
    /// The current file's chunks so far, if it has several hard links and the list is short enough
    /// to cache.
    pub chunks: Option<Vec<ContentChunk>>,
}

impl Read<'_> {
    /// Like [`Self::run`], before a patch stage.
    pub(super) async fn run_announcing(
        mut self,
        mut steps: Receiver<Step>,
        to: Option<Announcer>,
    ) -> Result<()> {
        let to = to.as_ref();
        let mut queue = PrefetchQueue::new(self.opener.clone()).cutting_with(self.chunker.clone());
        loop {
            if queue.is_low() {
                self.refill(&mut queue, &mut steps).await;
            }
            match queue.pop_with_cuts() {
                Some((Queued::Step(step), _)) => self.pass(step).await,
                Some((Queued::File(path, file, first), cuts)) => {
                    let first = first.value().await.and_then(|first| first);
                    let cuts = cuts.and_then(|mut cuts| cuts.try_recv().ok());
                    self.file(path, file, first, cuts, to).await?;
                }
                Some((Queued::Twin(path, file), _)) => self.hard_link(path, file, to).await?,
                None => return Ok(()),
            }
        }
    }

    /// Moves the available steps into the prefetch queue. Blocks only if the queue is empty.
    async fn refill(&mut self, queue: &mut PrefetchQueue, steps: &mut Receiver<Step>) {
        while queue.has_capacity() {
            let step = if queue.is_empty() { steps.recv().await } else { steps.try_recv().ok() };
            match step {
                Some(Step::Read { path, reread }) => {
                    let source = &*self.opener.source;
                    let meta = &reread.stat.meta;
                    if !self.twins.is_bundled(&reread.stat)
                        && self.twins.is_hard_link(source, &path, meta).await
                        && self.twins.expect(meta)
                    {
                        queue.push(Queued::Twin(path, reread))
                    } else {
                        queue.push_file(path, reread)
                    }
                }
                Some(step) => queue.push(Queued::Step(step)),
                None => break,
            }
        }
        queue.flush();
    }

    async fn send(&self, piece: Piece) {
        // A closed channel means that a later stage failed. Its error ends this stage too.
        let _ = self.out.send(piece).await;
    }

    async fn begin(&self, path: &[u8], file: &Reread, to: Option<&Announcer>) {
        to.inspect(|announcer| announcer.file(path, file));
        self.send(Piece::Begin).await;
    }

    async fn pass(&self, step: Step) {
        let piece = match step {
            Step::Enter { name, meta, was } => Piece::Enter { name, meta, was },
            Step::Leave => Piece::Leave,
            Step::Other(entry) => Piece::Done(None, entry),
            Step::Kept { path, entry } | Step::Same { path, entry, .. } => Piece::Done(Some(path), entry),
            Step::Read { .. } => unreachable!("files to read wait in the window as files"),
        };
        self.send(piece).await;
    }

    /// Handles a hard link to an earlier file. Reuses that file's chunks if its metadata is
    /// unchanged.
    async fn hard_link(&mut self, path: Vec<u8>, file: Box<Reread>, to: Option<&Announcer>) -> Result<()> {
        let Some(chunks) = self.twins.chunks_of(&file.stat) else {
            let first = self.opener.start(path.clone()).value().await.and_then(|first| first);
            return self.file(path, file, first, None, to).await;
        };
        self.report.event(Event::Reading { path: &path });
        self.report.event(Event::Bytes { bytes: chunks.iter().map(|chunk| u64::from(chunk.len)).sum() });
        self.begin(&path, &file, to).await;
        self.send(Piece::Known(chunks)).await;
        self.send(Piece::End { path, file, inconsistent: false }).await;
        Ok(())
    }

    /// Reads one file. If its metadata changes meanwhile, reads it once more, unless the first
    /// attempt took too long. `cuts` are the chunks of `first`, if that is a whole file of several.
    async fn file(
        &mut self,
        path: Vec<u8>,
        mut file: Box<Reread>,
        first: io::Result<FileHead>,
        mut cuts: Option<Vec<Cut>>,
        to: Option<&Announcer>,
    ) -> Result<()> {
        self.report.event(Event::Reading { path: &path });
        let mut first = Some(first);
        let is_stream = self.opener.source.is_stream();
        let is_object = self.opener.source.holds_objects();
        if let Some(Ok(FileHead { opened: Opened { rest: Some(rest), .. }, .. })) = &mut first
            && !is_stream
            && !is_object
        {
            // The file may have been queued for hours behind a larger one. If it has changed since,
            // reopen it instead of wasting a full read.
            let now = rest.fingerprint().await;
            if now.ok() != file.stat.fingerprint() {
                first = None;
            }
        }
        let began = Instant::now();
        let mut growth = Growth::default();
        for attempt in 1..=ATTEMPTS {
            let first = match first.take() {
                Some(first) => first,
                None => self.reopen(&path, &mut file).await,
            };
            let before = file.stat.fingerprint();
            self.opener.source.complete_stat(&path, &mut file.stat);
            self.chunks = (file.stat.meta.nlink > 1).then(Vec::new);
            let mut is_empty_stream = false;
            let after = match first {
                Ok(first) => {
                    is_empty_stream = is_stream
                        && first.opened.rest.is_none()
                        && empty_stream::is_empty(&first.opened.head);
                    self.report.encryption.file_opened(&path, &first.opened.head);
                    self.begin(&path, &file, to).await;
                    self.contents(first, cuts.take(), &mut growth).await
                }
                Err(error) => Err(error),
            };
            let inconsistent = match after {
                Ok(after) if is_stream || is_object || Some(after) == before => {
                    let read = self.chunks.take().map(|chunks| (after, chunks));
                    self.twins.note(&file.stat.meta, read);
                    if is_empty_stream {
                        self.report
                            .unreadable(&path, &io::Error::other("no data was read: the input is empty"));
                    }
                    self.opener.source.is_inconsistent(&path)
                }
                Err(error) if is_stream => {
                    return Err(Error::local(format!("read {}", String::from_utf8_lossy(&path)), error));
                }
                Ok(_) if attempt < ATTEMPTS && began.elapsed() < RETRY_WITHIN => {
                    growth.begin_second_read();
                    continue;
                }
                Ok(after)
                    if growth.has_same_start()
                        && before
                            .is_some_and(|before| before.ino == after.ino && before.size < after.size) =>
                {
                    self.twins.note(&file.stat.meta, None);
                    false
                }
                Ok(after) => {
                    self.twins.note(&file.stat.meta, None);
                    if after.ino != file.stat.meta.ino {
                        // The metadata belongs to another inode. Do not grant its privileges to
                        // contents that any user may have written.
                        file.stat.meta.mode &= !0o6000;
                        file.stat.meta.xattrs.retain(|(name, _)| name != CAPABILITY);
                    }
                    let why = "it changed while it was read; its contents may mix old and new";
                    self.report.event(Event::Problem { path: &path, why });
                    true
                }
                Err(mut error) => {
                    // A bucket's listing still has an object that was deleted since.
                    if error.kind() == io::ErrorKind::NotFound
                        && !is_object
                        && self.opener.source.stat(&path).await.is_ok()
                    {
                        // It was replaced, not removed.
                        if attempt < ATTEMPTS {
                            continue;
                        }
                        error = io::Error::other(format!("it exists but cannot be opened: {error}"));
                    }
                    self.twins.note(&file.stat.meta, None);
                    self.report.unreadable(&path, &error);
                    self.send(Piece::Gone).await;
                    return Ok(());
                }
            };
            self.send(Piece::End { path, file, inconsistent }).await;
            return Ok(());
        }
        Ok(())
    }

    /// Stats and opens a file again. It may have changed only once, between the scan and the first
    /// read.
    async fn reopen(&self, path: &[u8], file: &mut Reread) -> io::Result<FileHead> {
        let stat = self.opener.source.stat(path).await?;
        if stat.fingerprint().is_none() {
            return Err(io::Error::other("it is no longer a regular file"));
        }
        file.stat = stat;
        self.opener.start(path.to_vec()).value().await?
    }

    /// Sends the chunks of an opened file. Returns its fingerprint after the last byte was read.
    async fn contents(
        &mut self,
        first: FileHead,
        cuts: Option<Vec<Cut>>,
        growth: &mut Growth,
    ) -> io::Result<Fingerprint> {
        let Opened { head, seen, rest } = first.opened;
        if let Some(rest) = rest {
            return self.stream(head, rest, seen.size, growth).await;
        }
        match first.only {
            Some(id) => _ = self.chunk(id, head, growth).await,
            None => {
                assert!(cuts.is_some() || head.is_empty(), "a whole file is hashed when it is opened");
                self.send_cuts(cuts.unwrap_or_default(), &mut None, growth).await;
            }
        }
        Ok(seen)
    }

    /// Reads a file to its end, which may lie beyond the length that `stat` gives. One that grows
    /// is read only up to that length, because it may grow faster than it is sent.
    async fn stream(
        &mut self,
        head: Bytes,
        rest: Box<dyn SourceFile>,
        len: u64,
        growth: &mut Growth,
    ) -> io::Result<Fingerprint> {
        let stated = (len > 0 && !self.opener.source.is_stream()).then_some(len);
        let reader = Blocks::new(rest, head.len() as u64, stated)?;
        let opener = self.opener.clone();
        let chunker = self.chunker.clone();
        let mut zeros = None;
        let mut chunks = large_file::chunks(&opener, &chunker, head, reader);
        while let Some((cuts, end)) = chunks.try_next().await? {
            self.send_cuts(cuts, &mut zeros, growth).await;
            if let Some(fingerprint) = end {
                return Ok(fingerprint);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    /// `zeros` is the file's [`Cut::Zeros`], once it has one.
    async fn send_cuts(&mut self, cuts: Vec<Cut>, zeros: &mut Option<ContentChunk>, growth: &mut Growth) {
        for cut in cuts {
            match cut {
                Cut::Chunk((id, plain)) => _ = self.chunk(id, plain, growth).await,
                Cut::Zeros((id, plain)) => *zeros = Some(self.chunk(id, plain, growth).await),
                Cut::Repeat(count) => {
                    growth.give_up();
                    self.repeat(zeros.expect("a chunk comes before its repetitions"), count).await
                }
            }
        }
    }

    /// Sends repetitions of a chunk that was sent earlier in this file.
    async fn repeat(&mut self, chunk: ContentChunk, mut count: u64) {
        self.chunks = None;
        while count > 0 {
            let batch = count.min(REPEATS_AT_ONCE);
            count -= batch;
            let bytes = batch * u64::from(chunk.len);
            self.report.count(|stats| stats.bytes_read += bytes);
            self.report.event(Event::Bytes { bytes });
            self.send(Piece::Known(vec![chunk; batch as usize])).await;
        }
    }

    async fn chunk(&mut self, id: ChunkId, plain: Bytes, growth: &mut Growth) -> ContentChunk {
        growth.chunk(&self.opener.keys, id, &plain);
        let chunk = ContentChunk { id, len: plain.len() as u32 };
        let bytes = plain.len() as u64;
        self.chunks = self.chunks.take().filter(|chunks| chunks.len() < CHUNKS_MAX);
        self.chunks.iter_mut().for_each(|chunks| chunks.push(chunk));
        self.report.count(|stats| stats.bytes_read += bytes);
        self.report.event(Event::Bytes { bytes });
        let held = BudgetedChunk::new(NewChunk { id, kind: PackKind::Data, plain }, &self.room).await;
        self.send(Piece::Chunk(held)).await;
        chunk
    }
}

/// Classifies a finished file against the parent snapshot's entry of the same name.
pub(crate) fn change(was: Option<&Entry>, now: &Entry) -> Change {
    match was {
        None => Change::New,
        Some(was) if was.node.unbundled() == now.node.unbundled() => Change::Unmodified,
        Some(_) => Change::Changed,
    }
}
