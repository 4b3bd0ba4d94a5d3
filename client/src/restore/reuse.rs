//! Reuses files that already exist in the target. The overwrite mode may keep a file as it is.
//! Otherwise it is compared chunk by chunk, and only the chunks that differ are fetched.

use super::Context;
use super::plan::{FileEnd, PlannedFile};
use crate::fetch::ChunkReader;
use crate::files::target::{ExistingEntry, ReadAt};
use crate::files::{Target, TargetFile};
use crate::format::content::{ContentIter, check_chunk_len};
use crate::format::{Content, Placed};
use bytes::Bytes;
use farshore_core::catalogue::PackKind;
use farshore_core::host::compute;
use futures_util::StreamExt as _;
use std::ops::Range;
use std::sync::Arc;

/// Bytes that one compute job reads and hashes.
const JOB_BYTES: u64 = 4 << 20;
/// Maximum concurrent jobs.
const JOBS: usize = 4;
/// Batch size for comparing the chunks of later windows.
const COMPARE_BATCH: usize = 64;

/// How to treat a file that already exists in the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Overwrite {
    /// Compare the contents and make the file match the snapshot.
    #[default]
    Always,
    /// Like `Always`, but trust the contents if size and mtime match.
    IfChanged,
    /// Like `IfChanged`, but only trust files written since the last boot. After a power loss, a
    /// file may have the right size and mtime without its contents.
    Resume,
    /// Like `Always`, but only if the snapshot's version has a later mtime.
    IfNewer,
    /// Never replace an existing entry.
    Never,
}

impl Overwrite {
    /// Whether an existing entry is kept regardless of its contents. `mtime` is the snapshot's.
    pub(crate) fn keeps(self, existing: &ExistingEntry, mtime: crate::files::FileTime) -> bool {
        match self {
            Overwrite::Always | Overwrite::IfChanged | Overwrite::Resume => false,
            Overwrite::IfNewer => existing.mtime >= mtime,
            Overwrite::Never => true,
        }
    }
}

/// A file to write, with the parts that were reused.
pub(crate) struct Prepared {
    /// The file. Its `uses` lists only the chunks still to fetch.
    pub file: PlannedFile,
    /// The reused pieces of a small file.
    pub pieces: Vec<(u64, Bytes)>,
    /// The open handle of a large file that is partly written.
    pub open: Option<Box<dyn TargetFile>>,
}

/// An open file, and [which of its chunks match](match_chunks).
type Matches = (Arc<dyn ReadAt>, Vec<Option<Bytes>>);

/// How the existing file compares with the one to write.
#[derive(Default)]
pub(crate) struct OldFile {
    matches: Option<Matches>,
    /// Whether it has the same contents, so that replacing it loses nothing.
    pub is_equal: bool,
}

/// What to do with a file.
pub(crate) enum Ready {
    /// Write it, with the help of [`Reuse::start`].
    Write(Prepared, OldFile),
    /// Its contents already match, so only set its attributes.
    Right(PlannedFile),
    /// Keep it untouched. The flag says whether its size and mtime match the snapshot.
    Stays(PlannedFile, bool),
}

/// Compares planned files with the existing ones.
pub(crate) struct Reuse<'a> {
    /// The tree being restored into.
    pub target: &'a dyn Target,
    /// Provides the keys, the thread pool for hashing and the tree chunks.
    pub context: &'a Context,
    /// The overwrite mode.
    pub overwrite: Overwrite,
    /// Compare without writing.
    pub dry_run: bool,
}

impl Reuse<'_> {
    /// Decides what to do with a file, given the existing entry at its path. `open` is its handle
    /// if an earlier window started it. Nothing is written yet.
    pub(crate) async fn decide(
        &self,
        file: PlannedFile,
        existing: Option<ExistingEntry>,
        open: Option<Box<dyn TargetFile>>,
    ) -> Ready {
        let mut alone = true;
        let mut old = OldFile::default();
        if let (Some(existing), false) = (&existing, file.continues) {
            let same = existing.file == Some(file.size) && existing.mtime == file.meta.mtime;
            if self.overwrite.keeps(existing, file.meta.mtime) {
                return Ready::Stays(file, same);
            }
            // If new attributes would affect other hard links, write a new file from the matching
            // bytes.
            alone =
                !existing.shared || self.target.may_set_meta(&file.path, &file.meta).await.unwrap_or(false);
            let proven = match self.overwrite {
                Overwrite::IfChanged => same,
                Overwrite::Resume => same && existing.this_boot,
                _ => false,
            };
            if proven && alone {
                return Ready::Right(file);
            }
            // Of an unreadable file, nothing more is known.
            old.is_equal = same || (existing.file, file.size) == (Some(0), 0);
        }
        let old_size = existing.and_then(|existing| existing.file);
        if old_size > Some(0)
            && let Ok(opened) = self.target.open_file(&file.path).await
        {
            let right = self.match_chunks(&opened, &file.uses, file.small).await;
            old.is_equal = !file.continues
                && file.end != FileEnd::Broken
                && old_size == Some(file.size)
                && right.iter().all(Option::is_some)
                && self.rest_matches(&opened, &file).await;
            if old.is_equal && alone {
                return Ready::Right(file);
            }
            old.matches = Some((opened, right));
        }
        Ready::Write(Prepared { file, pieces: Vec::new(), open }, old)
    }

    /// Takes over what the existing file, or an interrupted restore, has of a file.
    pub(crate) async fn start(&self, ready: &mut Prepared, old: OldFile) {
        if let Some((opened, right)) = old.matches {
            self.reuse_chunks(ready, &opened, right).await;
        }
        if !ready.file.small && !self.dry_run {
            self.resume(ready).await;
        }
    }

    async fn reuse_chunks(&self, ready: &mut Prepared, old: &Arc<dyn ReadAt>, right: Vec<Option<Bytes>>) {
        if ready.file.small {
            let mut missing = Vec::new();
            for (used, bytes) in ready.file.uses.drain(..).zip(right) {
                match bytes {
                    Some(bytes) => ready.pieces.push((used.offset, bytes)),
                    None => missing.push(used),
                }
            }
            ready.file.uses = missing;
        } else if right.iter().any(Option::is_some) {
            self.copy(ready, old, &right).await;
        }
    }

    /// Whether the parts of a file in later windows match too. If not, a new file is written, which
    /// needs space for a second copy.
    async fn rest_matches(&self, old: &Arc<dyn ReadAt>, file: &PlannedFile) -> bool {
        if file.end == FileEnd::Done {
            return true;
        }
        let from = file.uses.last().map_or(0, |used| used.offset + u64::from(used.len));
        matches_from(self.context, old, &file.content, from..file.size).await
    }

    /// Copies the matching chunks into the new file, verifying each again as it is read.
    async fn copy(&self, ready: &mut Prepared, old: &Arc<dyn ReadAt>, right: &[Option<Bytes>]) {
        if !self.dry_run && ready.open.is_none() {
            let path = &ready.file.path;
            let size = ready.file.size;
            ready.open = match self.target.begun_file(path, size).await {
                Ok(Some(begun)) => Some(begun),
                _ => self.target.begin_file(path, size).await.ok(),
            };
        }
        let mut missing = Vec::new();
        for (used, right) in ready.file.uses.iter().zip(right) {
            let there = match (&mut ready.open, right) {
                (_, None) => false,
                (None, Some(_)) => self.dry_run,
                (Some(open), Some(_)) if open.is_in_place() => true,
                (Some(open), Some(_)) => {
                    let again = self.match_chunks(old, std::slice::from_ref(used), true).await;
                    match again.into_iter().flatten().next() {
                        Some(bytes) => open.write(vec![(used.offset, bytes)]).await.is_ok(),
                        None => false,
                    }
                }
            };
            if !there {
                missing.push(*used);
            }
        }
        ready.file.uses = missing;
    }

    /// Skips the chunks that an interrupted restore already wrote.
    async fn resume(&self, ready: &mut Prepared) {
        if ready.open.is_none() {
            ready.open = self.target.begun_file(&ready.file.path, ready.file.size).await.ok().flatten();
        }
        let Some(begun) = ready.open.as_ref().and_then(|open| open.read_back()) else { return };
        let right = self.match_chunks(&begun, &ready.file.uses, false).await;
        let mut right = right.iter();
        ready.file.uses.retain(|_| right.next().is_none_or(Option::is_none));
    }

    /// Compares a file with the expected chunks; see [`match_chunks`].
    async fn match_chunks(&self, old: &Arc<dyn ReadAt>, uses: &[Placed], kept: bool) -> Vec<Option<Bytes>> {
        match_chunks(&self.context.reader, old, uses, kept).await
    }
}

/// Whether a file has the saved contents in a range that ends with them.
pub(super) async fn matches_from(
    context: &Context,
    old: &Arc<dyn ReadAt>,
    content: &Content,
    range: Range<u64>,
) -> bool {
    let Ok(mut chunks) = ContentIter::at(context.trees.clone(), content, range.start).await else {
        return false;
    };
    loop {
        let mut some = Vec::new();
        while some.len() < COMPARE_BATCH {
            match chunks.next().await {
                Ok(Some(placed)) => some.push(placed),
                Ok(None) => break,
                Err(_) => return false,
            }
        }
        if some.is_empty() {
            return chunks.offset() == range.end;
        }
        if match_chunks(&context.reader, old, &some, false).await.iter().any(Option::is_none) {
            return false;
        }
    }
}

/// Compares a file with the expected chunks. Returns `Some` for each chunk that matches, with its
/// bytes if `kept` is set and empty otherwise.
pub(crate) async fn match_chunks(
    reader: &Arc<ChunkReader>,
    old: &Arc<dyn ReadAt>,
    uses: &[Placed],
    kept: bool,
) -> Vec<Option<Bytes>> {
    let file = old.clone();
    let uses = uses.to_vec();
    let runs = if uses.windows(2).any(|pair| pair[0].id == pair[1].id) {
        compute(reader.processors(), move || runs(&*file, &uses)).await
    } else {
        runs(&*file, &uses)
    };
    let mut jobs: Vec<Vec<Run>> = Vec::new();
    let mut bytes = JOB_BYTES;
    for run in runs {
        if bytes >= JOB_BYTES {
            jobs.push(Vec::new());
            bytes = 0;
        }
        bytes += u64::from(run.first.len);
        if let Some(job) = jobs.last_mut() {
            job.push(run);
        }
    }
    let compare = |job: Vec<Run>| {
        let keys = reader.keys().clone();
        let old = old.clone();
        let compare = move |used: &Placed| {
            let bytes = old.read_at(used.offset, used.len as usize).ok()?;
            let right = check_chunk_len(used.len, bytes.len()).is_ok()
                && keys.chunk_id(PackKind::Data, &bytes) == used.id;
            right.then(|| if kept { Bytes::from(bytes) } else { Bytes::new() })
        };
        let job = move || job.into_iter().map(|run| (compare(&run.first), run.count)).collect::<Vec<_>>();
        compute(reader.processors(), job)
    };
    let compared: Vec<Vec<_>> = futures_util::stream::iter(jobs).map(compare).buffered(JOBS).collect().await;
    compared.into_iter().flatten().flat_map(|(bytes, count)| std::iter::repeat_n(bytes, count)).collect()
}

/// Either one use of a chunk, or consecutive uses of the same chunk that all lie in holes. Checking
/// the first suffices.
struct Run {
    first: Placed,
    count: usize,
}

/// Groups uses into runs. It queries the file only where a chunk repeats.
fn runs(file: &dyn ReadAt, uses: &[Placed]) -> Vec<Run> {
    let is_hole = |used: &Placed| file.is_hole(used.offset, used.len as usize);
    let alike = |a: &Placed, b: &Placed| (a.id, a.len) == (b.id, b.len) && is_hole(a) && is_hole(b);
    uses.chunk_by(alike).map(|run| Run { first: run[0], count: run.len() }).collect()
}
