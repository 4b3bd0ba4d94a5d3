//! Writes the windows of a restore to the target. A file gets its final name only when it is
//! complete. A failed file is reported, and the restore continues with the others.

mod aside;
mod dirs;
mod files;
mod links;
mod modes;
mod preview;

pub(super) use aside::NEWER_DIR;

use super::history::History;
use super::plan::{Before, FileEnd, PlannedFile};
use super::reuse::{Overwrite, Prepared, Ready, Reuse};
use super::{Options, Summary};
use crate::files::target::MetaOutcome;
use crate::files::{ExistingEntry, FileTime, Meta, RelPath, Target, TargetFile};
use crate::pattern::Pattern;
use crate::progress::{Event, Progress};
use farshore_core::host::DiskFull;
use std::collections::BTreeSet;
use std::io;

/// The problem reported for a file with a missing chunk.
const UNKNOWN: &str = "a chunk is unknown to the catalogue";
/// The disk counts as full after this many out-of-space errors with no file written in between.
const FULL_ERRORS_MAX: u32 = 64;

/// Writes windows into a target, one after another.
pub(crate) struct Writer<'a> {
    target: &'a dyn Target,
    progress: &'a dyn Progress,
    /// The large file that the previous window left unfinished.
    carried: Carried,
    /// Hard-linked files that failed, or that were kept and differ from the snapshot. Their other
    /// links must not point to the wrong contents.
    failed: BTreeSet<RelPath>,
    /// The other names of those files, for the next pass.
    unlinked: Vec<Pattern>,
    link_passes: u32,
    /// The entries of the wrong type that `--delete` has removed, or would have.
    pub replaced: BTreeSet<RelPath>,
    /// The directories that could not be created.
    unmade: BTreeSet<RelPath>,
    /// Out-of-space errors since the last file was written.
    full_errors: u32,
    history: History<'a>,
    options: &'a Options,
    /// Whether the target had nothing in it, and so nothing to lose.
    was_empty: bool,
    /// The files that have their saved contents, and whose journals were not looked for yet.
    finished: Vec<RelPath>,
    /// The entries that have kept a mode which is stricter than the saved one.
    private: BTreeSet<String>,
    /// The totals so far.
    pub summary: Summary,
}

enum Carried {
    /// There is no such file, or none of its chunks fit into the previous window.
    Nothing,
    Open(Box<dyn TargetFile>),
    /// The file failed, and that was reported.
    Failed,
    /// The existing file is kept untouched.
    Kept,
    /// The existing file matches. Its attributes are set in its last window.
    Right,
}

impl<'a> Writer<'a> {
    /// Creates a writer with empty totals.
    pub(super) fn new(
        history: History<'a>,
        options: &'a Options,
        progress: &'a dyn Progress,
        was_empty: bool,
    ) -> Self {
        Writer {
            target: history.target,
            progress,
            carried: Carried::Nothing,
            failed: BTreeSet::new(),
            unlinked: Vec::new(),
            link_passes: 0,
            replaced: BTreeSet::new(),
            unmade: BTreeSet::new(),
            full_errors: 0,
            history,
            options,
            was_empty,
            finished: Vec::new(),
            private: BTreeSet::new(),
            summary: Summary::default(),
        }
    }

    /// Reports a path that could not be restored.
    pub(crate) fn problem(&mut self, path: &RelPath, why: &str) {
        self.summary.problems += 1;
        self.progress.event(Event::Problem { path: path.as_bytes(), why });
    }

    /// Compares files with the target and returns those that still need writing.
    pub(crate) async fn prepare(&mut self, files: Vec<PlannedFile>, reuse: &Reuse<'_>) -> Vec<Prepared> {
        let mut prepared = Vec::with_capacity(files.len());
        let paths: Vec<RelPath> = files.iter().map(|file| file.path.clone()).collect();
        let existing = self.target.look(&paths).await;
        for (mut file, existing) in files.into_iter().zip(existing) {
            // If `stat` failed, try to write the file anyway. A real problem is reported then.
            let existing = existing.ok().flatten();
            self.keep_file_private(&mut file, existing);
            let mut open = None;
            if file.continues {
                match std::mem::replace(&mut self.carried, Carried::Nothing) {
                    Carried::Open(begun) => open = Some(begun),
                    Carried::Nothing => {}
                    over => {
                        match (&over, file.end) {
                            (_, FileEnd::GoesOn) => self.carried = over,
                            (Carried::Right, FileEnd::Done) if !reuse.dry_run => self.attributes(&file).await,
                            _ => {}
                        }
                        continue;
                    }
                }
            }
            match reuse.decide(file, existing, open).await {
                Ready::Write(mut ready, old) => {
                    let file = &ready.file;
                    if let Some(existing) = &existing
                        && !file.continues
                        && !old.is_equal
                        && !self.make_way(&file.path, existing).await
                    {
                        self.note_failed(&file.path, file.meta.nlink);
                        if file.end == FileEnd::GoesOn {
                            self.carried = Carried::Failed;
                        }
                        continue;
                    }
                    reuse.start(&mut ready, old).await;
                    prepared.push(ready);
                }
                Ready::Right(file) => self.keep_matching(file, reuse.dry_run).await,
                Ready::Stays(file, same) => {
                    if !same {
                        self.note_failed(&file.path, file.meta.nlink);
                    }
                    self.keep_file(&file, Carried::Kept);
                }
            }
        }
        prepared
    }

    async fn keep_matching(&mut self, file: PlannedFile, dry_run: bool) {
        self.keep_file(&file, Carried::Right);
        self.finished.push(file.path.clone());
        if !dry_run && file.end == FileEnd::Done {
            self.attributes(&file).await;
        }
    }

    async fn attributes(&mut self, file: &PlannedFile) {
        let set = self.target.set_file_meta(&file.path, &file.meta).await;
        self.record(&file.path, 0, Counted::Nothing, "set attributes", set);
    }

    fn keep_file(&mut self, file: &PlannedFile, carried: Carried) {
        match file.end {
            FileEnd::GoesOn => self.carried = carried,
            FileEnd::Done | FileEnd::Broken => {}
        }
        self.count_kept(&file.path, file.size);
    }

    /// Counts an existing entry that is not rewritten.
    fn count_kept(&mut self, path: &RelPath, bytes: u64) {
        self.summary.kept += 1;
        self.summary.bytes_kept += bytes;
        self.progress.event(Event::Kept { path: path.as_bytes(), bytes });
    }

    /// Whether the overwrite mode keeps the existing entry at the path of a link or special file.
    async fn keeps(&self, overwrite: Overwrite, path: &RelPath, mtime: FileTime) -> bool {
        if matches!(overwrite, Overwrite::Always | Overwrite::IfChanged | Overwrite::Resume) {
            return false;
        }
        self.look(path).await.ok().flatten().is_some_and(|existing| overwrite.keeps(&existing, mtime))
    }

    /// The entry that exists at a path.
    pub(crate) async fn look(&self, path: &RelPath) -> io::Result<Option<ExistingEntry>> {
        self.target.look(std::slice::from_ref(path)).await.pop().unwrap_or(Ok(None))
    }

    /// Reports a notice, which does not count as a problem.
    pub(crate) fn notice(&self, text: &str) {
        self.progress.event(Event::Notice { text });
    }

    /// Counts a deleted entry.
    pub(crate) fn removed(&mut self, path: &RelPath) {
        self.summary.removed += 1;
        self.progress.event(Event::Removed { path: path.as_bytes() });
    }

    /// Whether the target is out of space, so that further fetching is pointless.
    pub(crate) fn is_full(&self) -> bool {
        self.full_errors >= FULL_ERRORS_MAX
    }

    /// Creates symbolic links and special files.
    pub(crate) async fn before(&mut self, steps: Vec<Before>, overwrite: Overwrite) {
        let mut links = Vec::new();
        for step in steps {
            let link = if let Before::Symlink(_, target, _) = &step { Some(&target[..]) } else { None };
            if let Before::Symlink(path, _, meta) | Before::Special(path, _, meta) = &step
                && !self.keeps(overwrite, path, meta.mtime).await
                && !self.make_way_for_other(path, None, link, meta).await
            {
                continue;
            }
            match step {
                Before::Symlink(path, _, meta) | Before::Special(path, _, meta)
                    if self.keeps(overwrite, &path, meta.mtime).await =>
                {
                    self.count_kept(&path, 0);
                }
                Before::Dir(_) => {}
                Before::Symlink(path, to, meta) => links.push((path, (to, meta))),
                Before::Special(path, kind, meta) => {
                    let made = self.target.special(&path, &kind, &meta).await;
                    self.other(&path, meta.nlink, "make special file", made);
                }
            }
        }
        let names = Vec::from_iter(links.iter().map(|(path, (_, meta))| (path.clone(), meta.nlink)));
        for ((path, nlink), made) in names.iter().zip(self.target.symlinks(links).await) {
            self.other(path, *nlink, "make link", made);
        }
    }

    fn other(&mut self, path: &RelPath, nlink: u64, verb: &str, made: io::Result<MetaOutcome>) {
        if made.is_err() {
            self.note_failed(path, nlink);
        }
        self.record(path, 0, Counted::Other, verb, made);
    }

    /// Sets the attributes of finished directories, of which each follows those below it.
    pub(crate) async fn finish_dirs(&mut self, mut dirs: Vec<(RelPath, Meta)>) {
        let paths = Vec::from_iter(dirs.iter().map(|(path, _)| path.clone()));
        self.keep_dirs_private(&paths, &mut dirs).await;
        if self.options.dry_run {
            return;
        }
        for (path, set) in paths.iter().zip(self.target.set_dirs_meta(dirs).await) {
            self.record(path, 0, Counted::Nothing, "set attributes", set);
        }
    }

    fn note_failed(&mut self, path: &RelPath, nlink: u64) {
        if nlink > 1 {
            self.failed.insert(path.clone());
        }
    }

    fn record(
        &mut self,
        path: &RelPath,
        bytes: u64,
        what: Counted,
        verb: &str,
        result: io::Result<MetaOutcome>,
    ) {
        match result {
            Ok(outcome) => {
                if matches!(what, Counted::File) && bytes > 0 {
                    self.full_errors = 0;
                }
                for lost in outcome.lost {
                    let name =
                        if *path == RelPath::root() { "the target itself".into() } else { path.to_string() };
                    self.summary.attributes_lost += 1;
                    self.progress.event(Event::Notice { text: &format!("{name}: {lost}") });
                }
                self.done(path, bytes, what);
            }
            Err(error) => {
                self.full_errors += u32::from(DiskFull::is(&error));
                self.problem(path, &format!("{verb}: {}", why(&error)));
            }
        }
    }

    fn done(&mut self, path: &RelPath, bytes: u64, what: Counted) {
        match what {
            Counted::File | Counted::Link => {
                self.summary.files += 1;
                self.summary.bytes += bytes;
                if !self.was_empty {
                    self.finished.push(path.clone());
                }
            }
            Counted::Dir => self.summary.dirs += 1,
            Counted::Other => self.summary.others += 1,
            Counted::Nothing => return,
        }
        self.progress.event(Event::Restored { path: path.as_bytes(), bytes });
    }
}

/// The error's text, with advice if an entry of another type is in the way or the disk is full.
fn why(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::IsADirectory => {
            "a directory is in the way: move it elsewhere. --delete with one snapshot removes it, and all else that the snapshot lacks".into()
        }
        io::ErrorKind::NotADirectory if error.get_ref().is_none() => {
            "a file or link is in the way of a directory: move it elsewhere. Within the saved paths, --delete with one snapshot removes it, and all else that the snapshot lacks"
                .into()
        }
        _ if DiskFull::is(error) => format!("{error}; --in-place needs no space for a second copy of a file, and --sparse none for its zeros"),
        _ => error.to_string(),
    }
}

/// The counter that a finished step adds to.
#[derive(Clone, Copy)]
enum Counted {
    File,
    Link,
    Dir,
    Other,
    Nothing,
}

impl Counted {
    /// The counter for a hard link. `size` is set if it links to a regular file.
    fn name(size: Option<u64>) -> Self {
        if size.is_some() { Counted::Link } else { Counted::Other }
    }
}
