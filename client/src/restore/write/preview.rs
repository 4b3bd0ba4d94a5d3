//! Counts what a window would restore, and what would fail, for a dry run.

use super::{Carried, Counted, UNKNOWN, Writer};
use crate::files::{MetaOutcome, RelPath};
use crate::restore::plan::{After, Before, FileEnd, Window};
use crate::restore::reuse::{Overwrite, Prepared};
use farshore_core::id::ChunkId;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};

/// An entry that would be written.
struct Write<'a> {
    path: &'a RelPath,
    nlink: u64,
    /// Set for a regular file.
    size: Option<u64>,
}

impl Writer<'_> {
    /// `missing` lists the chunks that the catalogue does not know.
    pub(crate) async fn count_dry_run(
        &mut self,
        window: &Window,
        files: &[Prepared],
        missing: &[ChunkId],
        overwrite: Overwrite,
    ) {
        let mut writes = Vec::new();
        for step in &window.before {
            let (path, meta, link_to) = match step {
                Before::Symlink(path, to, meta) => (path, meta, Some(&to[..])),
                Before::Special(path, _, meta) => (path, meta, None),
                Before::Dir(_) => continue,
            };
            if self.keeps(overwrite, path, meta.mtime).await {
                self.count_kept(path, 0);
            } else if let Err(error) = self.target.check_other(link_to) {
                self.other(path, meta.nlink, "write", Err(error));
            } else {
                writes.push(Write { path, nlink: meta.nlink, size: None });
            }
        }
        writes.extend(self.complete_files(files, &missing.iter().collect()));
        self.count_writes(std::mem::take(&mut writes)).await;
        for step in &window.after {
            if let After::Link(first, path, meta, size) = step
                && self.needs_link(first, path, meta, overwrite).await
            {
                writes.push(Write { path, nlink: meta.nlink, size: *size });
            }
        }
        self.count_writes(writes).await;
    }

    fn complete_files<'f>(&mut self, files: &'f [Prepared], missing: &BTreeSet<&ChunkId>) -> Vec<Write<'f>> {
        let mut writes = Vec::new();
        for Prepared { file, .. } in files {
            let lacks = file.uses.iter().any(|used| missing.contains(&used.stored().id));
            if lacks {
                self.problem(&file.path, UNKNOWN);
            }
            match file.end {
                FileEnd::Done if !lacks => {
                    writes.push(Write { path: &file.path, nlink: file.meta.nlink, size: Some(file.size) })
                }
                FileEnd::GoesOn if !lacks => {}
                end => {
                    self.note_failed(&file.path, file.meta.nlink);
                    if end == FileEnd::GoesOn {
                        self.carried = Carried::Failed;
                    }
                }
            }
        }
        writes
    }

    async fn count_writes(&mut self, writes: Vec<Write<'_>>) {
        let paths = Vec::from_iter(writes.iter().map(|write| write.path.clone()));
        for (Write { path, nlink, size }, result) in writes.into_iter().zip(self.predict(&paths, false).await)
        {
            let result =
                result.inspect_err(|_| self.note_failed(path, nlink)).map(|()| MetaOutcome::default());
            self.record(path, size.unwrap_or(0), Counted::name(size), "write", result);
        }
    }

    /// The result of writing each path.
    pub(super) async fn predict(&mut self, paths: &[RelPath], are_dirs: bool) -> Vec<io::Result<()>> {
        let conflict = if are_dirs { ErrorKind::NotADirectory } else { ErrorKind::IsADirectory };
        let mut results = self.target.check_writes(paths.to_vec()).await;
        for ((path, existing), result) in paths.iter().zip(self.target.look(paths).await).zip(&mut results) {
            if matches!(existing, Ok(Some(entry)) if entry.is_dir != are_dirs)
                && !self.replaced.contains(path)
            {
                *result = Err(conflict.into());
            }
        }
        results
    }
}
