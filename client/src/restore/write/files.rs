//! Writes the files of a window as their chunks arrive. Batches of small files and the pieces of
//! different large files are written in parallel, while further chunks are fetched.

use super::{Carried, Counted, UNKNOWN, Writer, why};
use crate::budget::Budget;
use crate::fetch::{Fetched, Reading};
use crate::files::target::{MetaOutcome, WholeFile};
use crate::files::{Target, TargetFile};
use crate::format::Placed;
use crate::progress::Event;
use crate::restore::plan::{FileEnd, PlannedFile};
use crate::restore::reuse::Prepared;
use bytes::Bytes;
use farshore_core::host::DiskFull;
use farshore_core::id::ChunkId;
use farshore_core::limits::SMALL_FILES_BATCH;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// A batch of small files ends at this size.
const BATCH_BYTES: u64 = 2 << 20;

type Pieces = Vec<(u64, Bytes)>;

/// A file of the current window and its write state.
struct Slot {
    file: PlannedFile,
    /// Its chunks that have not arrived.
    missing: usize,
    /// Those that have, and are not being written.
    pieces: Pieces,
    state: State,
}

enum State {
    /// Assembled in memory.
    Small,
    /// Written piece by piece. It is opened when the first piece arrives.
    Large(Option<Box<dyn TargetFile>>),
    /// A job has the large file.
    Busy,
    /// Finished, or failed and reported.
    Over,
}

/// The destination of one use of a chunk.
#[derive(Clone, Copy)]
struct Use {
    slot: usize,
    placed: Placed,
}

/// The result of a job.
enum Written {
    /// The slots of a batch, and a result for each.
    Small(Vec<usize>, Vec<io::Result<MetaOutcome>>),
    /// A slot, the bytes that were to be written, and what became of the file.
    Large(usize, u64, io::Result<Large>),
}

enum Large {
    Open(Box<dyn TargetFile>),
    Finished(io::Result<MetaOutcome>),
}

/// The files of a window, and the work that is due on them.
struct Files {
    slots: Vec<Slot>,
    uses: BTreeMap<ChunkId, Vec<Use>>,
    /// The small files that are complete. They are written in tree order, directory by directory.
    small: BTreeSet<usize>,
    /// The large files that have pieces to write, or can be finished.
    large: BTreeSet<usize>,
    /// The bytes of those small files, and of all pieces of large ones that are not written yet.
    small_bytes: u64,
    large_bytes: u64,
}

impl Files {
    fn new(files: Vec<Prepared>) -> Self {
        let mut slots = Vec::with_capacity(files.len());
        let mut uses = BTreeMap::<ChunkId, Vec<Use>>::new();
        for (slot, Prepared { file, pieces, open }) in files.into_iter().enumerate() {
            for placed in &file.uses {
                uses.entry(placed.stored().id).or_default().push(Use { slot, placed: *placed });
            }
            let state = if file.small { State::Small } else { State::Large(open) };
            slots.push(Slot { missing: file.uses.len(), file, pieces, state });
        }
        Files { slots, uses, small: BTreeSet::new(), large: BTreeSet::new(), small_bytes: 0, large_bytes: 0 }
    }

    fn has_batch(&self) -> bool {
        self.small.len() >= SMALL_FILES_BATCH || self.small_bytes >= BATCH_BYTES
    }

    /// A batch that is not full waits while more chunks `may_come`.
    fn next_job<'t>(&mut self, target: &'t dyn Target, may_come: bool) -> Option<BoxFuture<'t, Written>> {
        while let Some(at) = self.large.pop_first() {
            let slot = &mut self.slots[at];
            if let State::Large(open) = &mut slot.state {
                let open = open.take();
                let pieces = std::mem::take(&mut slot.pieces);
                let is_last = slot.missing == 0 && slot.file.end == FileEnd::Done;
                let bytes = len_of(&pieces);
                let file = whole_file(&slot.file, pieces);
                slot.state = State::Busy;
                return Some(Box::pin(async move {
                    Written::Large(at, bytes, write_large(target, open, file, is_last).await)
                }));
            }
        }
        (self.has_batch() || (!may_come && !self.small.is_empty())).then(|| self.write_small(target))
    }

    fn write_small<'t>(&mut self, target: &'t dyn Target) -> BoxFuture<'t, Written> {
        let mut slots = Vec::new();
        let mut batch = Vec::new();
        let before = self.small_bytes;
        while batch.len() < SMALL_FILES_BATCH
            && before - self.small_bytes < BATCH_BYTES
            && let Some(at) = self.small.pop_first()
        {
            let slot = &mut self.slots[at];
            self.small_bytes -= slot.file.size;
            batch.push(whole_file(&slot.file, std::mem::take(&mut slot.pieces)));
            slots.push(at);
        }
        Box::pin(async move { Written::Small(slots, target.write_files(batch).await) })
    }
}

fn whole_file(file: &PlannedFile, pieces: Pieces) -> WholeFile {
    WholeFile { path: file.path.clone(), size: file.size, pieces, meta: file.meta.clone() }
}

fn len_of(pieces: &Pieces) -> u64 {
    pieces.iter().map(|(_, bytes)| bytes.len() as u64).sum()
}

/// Writes some pieces of a large file, and finishes it after the last one.
async fn write_large(
    target: &dyn Target,
    open: Option<Box<dyn TargetFile>>,
    file: WholeFile,
    is_last: bool,
) -> io::Result<Large> {
    let mut open = match open {
        Some(open) => open,
        None if file.pieces.is_empty() => return Err(io::Error::other("it has no chunks")),
        None => target.begin_file(&file.path, file.size).await?,
    };
    if !file.pieces.is_empty() {
        open.write(file.pieces).await?;
    }
    Ok(if is_last { Large::Finished(open.finish(&file.meta).await) } else { Large::Open(open) })
}

impl Writer<'_> {
    /// Writes files as their chunks arrive.
    pub(crate) async fn files(&mut self, files: Vec<Prepared>, reading: &mut Reading, budget: Budget) {
        let mut files = Files::new(files);
        (0..files.slots.len()).for_each(|at| self.advance(&mut files, at));
        let mut jobs = FuturesUnordered::new();
        let mut is_reading = true;
        loop {
            while jobs.len() <= budget.jobs()
                && let Some(job) = files.next_job(self.target, is_reading)
            {
                jobs.push(job);
            }
            let has_room = !files.has_batch() && files.large_bytes < budget.plaintext_bytes() as u64;
            tokio::select! {
                biased;
                Some(written) = jobs.next() => self.written(&mut files, written),
                fetched = reading.next(), if is_reading && has_room => match fetched {
                    Some(fetched) => fetched.into_iter().for_each(|chunk| self.take(&mut files, chunk)),
                    None => is_reading = false,
                },
                else => break,
            }
        }
        for place in std::mem::take(&mut files.uses).into_values().flatten() {
            self.lose(&mut files, place.slot, UNKNOWN);
        }
        self.carry(files.slots);
    }

    /// Hands a chunk to the files that use it.
    fn take(&mut self, files: &mut Files, (id, chunk): Fetched) {
        for Use { slot: at, placed } in files.uses.remove(&id).unwrap_or_default() {
            let bytes = chunk.as_ref().map_err(ToString::to_string);
            let slot = &mut files.slots[at];
            match bytes.and_then(|bytes| placed.extract(bytes).map_err(|error| error.to_string())) {
                _ if matches!(slot.state, State::Over) => {}
                Ok(bytes) => {
                    files.large_bytes += if slot.file.small { 0 } else { bytes.len() as u64 };
                    slot.pieces.push((placed.offset, bytes));
                    slot.missing -= 1;
                    self.advance(files, at);
                }
                Err(why) => self.lose(files, at, &why),
            }
        }
    }

    /// Queues the work that is due on a file.
    fn advance(&mut self, files: &mut Files, at: usize) {
        let slot = &mut files.slots[at];
        match (&slot.state, slot.missing, slot.file.end) {
            (State::Busy | State::Over, ..) => {}
            (State::Large(_), ..) if !slot.pieces.is_empty() => _ = files.large.insert(at),
            (_, 1.., _) | (_, _, FileEnd::GoesOn) => {}
            // The planner has already reported it.
            (_, _, FileEnd::Broken) => {
                self.note_failed(&slot.file.path, slot.file.meta.nlink);
                (slot.state, slot.pieces) = (State::Over, Vec::new());
            }
            (State::Large(_), _, FileEnd::Done) => _ = files.large.insert(at),
            (State::Small, _, FileEnd::Done) => {
                files.small.insert(at);
                files.small_bytes += slot.file.size;
                slot.state = State::Over;
            }
        }
    }

    fn written(&mut self, files: &mut Files, written: Written) {
        let (at, bytes, outcome) = match written {
            Written::Large(at, bytes, outcome) => (at, bytes, outcome),
            Written::Small(slots, results) => {
                for (at, result) in slots.into_iter().zip(results) {
                    let file = &files.slots[at].file;
                    result.iter().for_each(|_| self.progress.event(Event::Bytes { bytes: file.size }));
                    self.finished(file, "write", result);
                }
                return;
            }
        };
        files.large_bytes -= bytes;
        outcome.iter().for_each(|_| self.progress.event(Event::Bytes { bytes }));
        let slot = &mut files.slots[at];
        match outcome {
            // One of its chunks has failed meanwhile.
            _ if matches!(slot.state, State::Over) => {}
            Ok(Large::Open(open)) => {
                slot.state = State::Large(Some(open));
                self.advance(files, at);
            }
            Ok(Large::Finished(result)) => {
                slot.state = State::Over;
                self.finished(&slot.file, "finish", result);
            }
            Err(error) => {
                self.full_errors += u32::from(DiskFull::is(&error));
                self.fail(files, at, &format!("write: {}", why(&error)));
            }
        }
    }

    fn finished(&mut self, file: &PlannedFile, verb: &str, result: io::Result<MetaOutcome>) {
        if result.is_err() {
            self.note_failed(&file.path, file.meta.nlink);
        }
        self.record(&file.path, file.size, Counted::File, verb, result);
    }

    /// Fails a file for which the stores lack a chunk.
    fn lose(&mut self, files: &mut Files, at: usize, why: &str) {
        self.progress.event(Event::Unavailable { path: files.slots[at].file.path.as_bytes() });
        self.fail(files, at, why);
    }

    fn fail(&mut self, files: &mut Files, at: usize, why: &str) {
        let slot = &mut files.slots[at];
        if !matches!(std::mem::replace(&mut slot.state, State::Over), State::Over) {
            let pieces = std::mem::take(&mut slot.pieces);
            files.large_bytes -= if slot.file.small { 0 } else { len_of(&pieces) };
            self.note_failed(&slot.file.path, slot.file.meta.nlink);
            self.problem(&slot.file.path, why);
        }
    }

    /// Carries an unfinished file over to the next window. Only the last file can be unfinished.
    fn carry(&mut self, mut slots: Vec<Slot>) {
        let Some(last) = slots.pop().filter(|last| last.file.end == FileEnd::GoesOn) else { return };
        self.carried = match last.state {
            State::Large(Some(open)) => Carried::Open(open),
            State::Large(None) => Carried::Nothing,
            State::Small | State::Busy | State::Over => Carried::Failed,
        };
    }
}
