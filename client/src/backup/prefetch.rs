//! Prefetching: reads, cuts and hashes upcoming files in parallel. Small files are opened in batches,
//! because a thread handoff costs more than reading one. Of a large file only the start is read.

use super::blocks::Block;
use super::chunker::Chunker;
use super::cutter::{self, Cut, Cutter};
use super::scan::{Reread, Step};
use crate::budget::Budget;
use crate::crypto::RepoKeys;
use crate::files::{Opened, Source};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::host::{Compute, compute, task};
use farshore_core::id::ChunkId;
use std::collections::VecDeque;
use std::future::Future;
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::sync::oneshot;

/// Steps queued behind the current one, for each job that runs at once.
const STEPS_PER_JOB: usize = 128;
/// A file as long as this many of the longest chunks is not read whole. Its blocks keep the
/// processors busy.
const WHOLE_CHUNKS: u64 = 2;
/// Files shorter than this are opened in batches.
const SMALL_BYTES: usize = 64 << 10;
/// Files per batch: enough to amortize the thread handoff, few enough to keep all cores busy.
const BATCH_FILES: usize = 32;
/// Maximum bytes per batch.
const BATCH_BYTES: u64 = 512 << 10;
/// Up to this size, hashing inline is faster than a handoff to another thread.
const HASH_INLINE_BYTES: usize = 16 << 10;

/// An opened file with its first bytes, and its chunk id if the file is a single chunk.
pub struct FileHead {
    /// The open file and its first bytes.
    pub opened: Opened,
    /// The chunk id, if the whole file is one chunk.
    pub only: Option<ChunkId>,
}

/// A value that a background task is computing. The task is aborted when all its handles are
/// dropped.
pub struct Prefetch<T> {
    value: oneshot::Receiver<T>,
    _task: Arc<OnceLock<task::Owned>>,
}

impl<T: Send + 'static> Prefetch<T> {
    /// Spawns a task that computes one value.
    pub fn start(future: impl Future<Output = T> + Send + 'static) -> Self {
        let (send, value) = oneshot::channel();
        let task = task::Owned::spawn(async move {
            // The receiver is gone if the backup was cancelled.
            let _ = send.send(future.await);
        });
        Prefetch { value, _task: Arc::new(OnceLock::from(task)) }
    }
    /// Waits for the value.
    pub async fn value(self) -> io::Result<T> {
        self.value.await.map_err(|_| io::Error::other("the task reading it was stopped"))
    }
}

/// An entry of the prefetch queue, in tree order.
#[expect(clippy::large_enum_variant, reason = "the queue is bounded")]
pub(crate) enum Queued {
    /// A step that needs no reading.
    Step(Step),
    /// A file that is being opened.
    File(Vec<u8>, Box<Reread>, Prefetch<io::Result<FileHead>>),
    /// A hard link to a file that was queued earlier. It probably need not be opened.
    Twin(Vec<u8>, Box<Reread>),
}

/// Opens files, and hashes those that are a single chunk.
#[derive(Clone)]
pub(crate) struct Opener {
    /// The file tree being backed up.
    pub source: Arc<dyn Source>,
    /// Thread pool for hashing.
    pub compute: Arc<dyn Compute>,
    /// Keys that derive chunk ids.
    pub keys: RepoKeys,
    /// Minimum chunk size. A shorter file is a single chunk.
    pub min: usize,
}

impl Opener {
    /// Starts opening one file.
    pub fn start(&self, path: Vec<u8>) -> Prefetch<io::Result<FileHead>> {
        let opener = self.clone();
        Prefetch::start(async move {
            let opened = opener.source.open(&path, opener.min).await;
            opener.hash(vec![opened]).await.pop().expect("one file in, one file out")
        })
    }

    /// Starts reading a file of `size` bytes. Its chunks are sent before the result is, unless it has
    /// grown.
    fn start_whole(
        &self,
        path: Vec<u8>,
        size: u64,
        chunker: Chunker,
    ) -> (Prefetch<io::Result<FileHead>>, Cuts) {
        let opener = self.clone();
        let (send, cuts) = oneshot::channel();
        let first = Prefetch::start(async move {
            let opened = opener.source.open(&path, size as usize + 1).await?;
            if opened.rest.is_none() {
                let whole = Block::Data(opened.head.clone());
                let keys = opener.keys;
                let cut = move || cutter::hash(&keys, Cutter::new(chunker).cut(whole, None, true));
                // The receiver is gone if the backup was cancelled.
                let _ = send.send(compute(&*opener.compute, cut).await);
            }
            Ok(FileHead { opened, only: None })
        });
        (first, cuts)
    }

    /// Bytes to read from a batched file: one more than a small file can have, to detect its end.
    fn small_bytes(&self) -> usize {
        self.min.min(SMALL_BYTES)
    }

    async fn hash(&self, opened: Vec<io::Result<Opened>>) -> Vec<io::Result<FileHead>> {
        let is_whole = |opened: &Opened| opened.rest.is_none() && !opened.head.is_empty();
        let whole = opened.iter().map(|o| o.as_ref().ok().filter(|o| is_whole(o)).map(|o| o.head.clone()));
        let whole: Vec<Option<Bytes>> = whole.collect();
        let bytes: usize = whole.iter().flatten().map(Bytes::len).sum();
        let keys = self.keys.clone();
        let name =
            move || whole.iter().map(|head| Some(keys.chunk_id(PackKind::Data, head.as_ref()?))).collect();
        let names: Vec<Option<ChunkId>> =
            if bytes <= HASH_INLINE_BYTES { name() } else { compute(&*self.compute, name).await };
        opened.into_iter().zip(names).map(|(opened, only)| Ok(FileHead { opened: opened?, only })).collect()
    }
}

/// The chunks of a file that is read whole.
pub(super) type Cuts = oneshot::Receiver<Vec<Cut>>;

/// Small files that will be opened together.
struct Batch {
    files: Vec<(Vec<u8>, oneshot::Sender<io::Result<FileHead>>)>,
    bytes: u64,
    task: Arc<OnceLock<task::Owned>>,
}

/// The prefetch queue. Its files are open or being opened, except those of an incomplete batch; see
/// [`Self::flush`].
pub(crate) struct PrefetchQueue {
    opener: Opener,
    chunker: Option<Chunker>,
    /// Each entry with the number of bytes it may hold.
    waiting: VecDeque<(u64, Queued, Option<Cuts>)>,
    steps_max: usize,
    bytes: u64,
    /// A file that has grown since the scan may add up to [`SMALL_BYTES`] beyond this.
    bytes_max: u64,
    batch: Option<Batch>,
}

impl PrefetchQueue {
    /// Creates an empty queue.
    pub(crate) fn new(opener: Opener) -> Self {
        let budget = Budget::of(&*opener.compute);
        let steps_max = budget.jobs() * STEPS_PER_JOB;
        let bytes_max = budget.plaintext_bytes() as u64;
        let waiting = VecDeque::with_capacity(steps_max);
        PrefetchQueue { opener, chunker: None, waiting, steps_max, bytes: 0, bytes_max, batch: None }
    }

    /// Also cuts the files of a few chunks. Take those with [`Self::pop_with_cuts`].
    pub(super) fn cutting_with(self, chunker: Chunker) -> Self {
        PrefetchQueue { chunker: Some(chunker), ..self }
    }

    /// Whether the queue is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Whether the queue is at most half full. Refilling only then lets batches fill up.
    pub(crate) fn is_low(&self) -> bool {
        self.waiting.len() <= self.steps_max / 2 && self.bytes <= self.bytes_max / 2
    }

    /// Whether the queue can take another step.
    pub(crate) fn has_capacity(&self) -> bool {
        self.waiting.len() < self.steps_max && self.bytes < self.bytes_max
    }

    /// Queues an entry that does not count against the byte limit.
    pub(crate) fn push(&mut self, waiting: Queued) {
        self.waiting.push_back((0, waiting, None));
    }

    /// Queues a file and starts opening it, alone or in a batch.
    pub(crate) fn push_file(&mut self, path: Vec<u8>, file: Box<Reread>) {
        let size = file.stat.fingerprint().map_or(0, |seen| seen.size);
        let whole = |chunker: &Chunker| {
            self.opener.min as u64..(WHOLE_CHUNKS * chunker.max_bytes()).min(self.bytes_max / 2)
        };
        let (weight, first, cuts) = match &self.chunker {
            _ if size < self.opener.small_bytes() as u64 => (size, self.join_batch(path.clone(), size), None),
            Some(chunker) if whole(chunker).contains(&size) => {
                let (first, cuts) = self.opener.start_whole(path.clone(), size, chunker.clone());
                (size, first, Some(cuts))
            }
            _ => (self.opener.min as u64, self.opener.start(path.clone()), None),
        };
        self.bytes += weight;
        self.waiting.push_back((weight, Queued::File(path, file, first), cuts));
    }

    pub(super) fn pop_with_cuts(&mut self) -> Option<(Queued, Option<Cuts>)> {
        let (weight, waiting, cuts) = self.waiting.pop_front()?;
        self.bytes -= weight;
        Some((waiting, cuts))
    }

    fn join_batch(&mut self, path: Vec<u8>, size: u64) -> Prefetch<io::Result<FileHead>> {
        let (send, value) = oneshot::channel();
        let batch =
            self.batch.get_or_insert_with(|| Batch { files: Vec::new(), bytes: 0, task: Arc::default() });
        batch.files.push((path, send));
        batch.bytes += size;
        let ahead = Prefetch { value, _task: batch.task.clone() };
        if batch.files.len() >= BATCH_FILES || batch.bytes >= BATCH_BYTES {
            self.flush();
        }
        ahead
    }

    /// Starts opening the current batch, even if it is incomplete.
    pub(crate) fn flush(&mut self) {
        let Some(Batch { files, task, .. }) = self.batch.take() else { return };
        let opener = self.opener.clone();
        let running = task::Owned::spawn(async move {
            let (paths, answers): (Vec<_>, Vec<_>) = files.into_iter().unzip();
            let opened = opener.source.open_all(&paths, opener.small_bytes()).await;
            for (answer, first) in answers.into_iter().zip(opener.hash(opened).await) {
                // The receiver is gone if the backup was cancelled.
                let _ = answer.send(first);
            }
        });
        task.set(running).expect("a batch is started once");
    }
}
