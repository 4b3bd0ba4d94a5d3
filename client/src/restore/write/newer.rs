//! Keeps the files that a restore replaces although they are newer than their backup. They may be the only
//! copy of a day's work.

use super::Writer;
use crate::files::{ExistingEntry, FileTime, Meta, RelPath};
use crate::restore::plan::{After, Before};
use crate::restore::reuse::Overwrite;
use crate::wording::name_some;
use farshore_core::__private::os::{self, MetadataExt};
use farshore_core::host::{Compute, compute};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// A newer file goes into this directory beside it. Programs that read all files of a directory skip that.
pub(crate) const NEWER_DIR: &str = ".farshore-newer";
/// Names that are tried there, since earlier restores may have kept other versions.
const NAMES_MAX: u32 = 1_000;

/// Tells which files of a local directory are newer than a snapshot.
#[derive(Clone)]
pub(crate) struct Newer {
    pub dir: PathBuf,
    /// When the snapshot's backup began, by its machine's clock.
    pub since_ms: u64,
    pub compute: Arc<dyn Compute>,
}

impl Newer {
    /// A file that was moved or unpacked there has an old mtime, and only its ctime tells.
    async fn includes(&self, path: &RelPath, existing: &ExistingEntry, saved: &Meta) -> bool {
        if existing.mtime > saved.mtime {
            return true;
        }
        let path = self.dir.join(os::from_bytes(path.as_bytes()));
        let changed = move || {
            path.symlink_metadata().map(|now| FileTime { secs: now.ctime(), nanos: now.ctime_nsec() as u32 })
        };
        !compute(&*self.compute, changed).await.is_ok_and(|changed| changed.as_ms() < self.since_ms as i64)
    }
}

impl Writer<'_> {
    /// The target of an existing symbolic link.
    async fn link_at(&self, path: &RelPath) -> Option<Vec<u8>> {
        let newer = self.newer.as_ref()?;
        let path = newer.dir.join(os::from_bytes(path.as_bytes()));
        let target = compute(&*newer.compute, move || path.read_link()).await.ok()?;
        Some(target.into_os_string().into_encoded_bytes())
    }

    /// Whether an existing entry is a link or a file with data that may differ from its backup, and is newer.
    pub(super) async fn is_newer(
        &self,
        path: &RelPath,
        existing: &ExistingEntry,
        size: Option<u64>,
        saved: &Meta,
    ) -> bool {
        let Some(newer) = &self.newer else { return false };
        (existing.file, existing.mtime) != (size, saved.mtime)
            && (existing.file > Some(0) || self.link_at(path).await.is_some())
            && newer.includes(path, existing, saved).await
    }

    /// Keeps what a link or a special file would replace, if it is newer. Returns whether it may be replaced.
    pub(super) async fn make_way(
        &mut self,
        path: &RelPath,
        size: Option<u64>,
        link: Option<&[u8]>,
        saved: &Meta,
        dry_run: bool,
    ) -> bool {
        if self.newer.is_none() || link.is_some() && self.link_at(path).await.as_deref() == link {
            return true;
        }
        match self.look(path).await {
            Ok(Some(existing)) if self.is_newer(path, &existing, size, saved).await => {
                self.set_aside(path, &existing, saved, dry_run).await
            }
            _ => true,
        }
    }

    /// Notes what the links and special files of a dry run would set aside.
    pub async fn note_newer(&mut self, before: &[Before], after: &[After], overwrite: Overwrite) {
        let special = before.iter().filter_map(|step| match step {
            Before::Symlink(path, target, meta) => Some((path, None, Some(&target[..]), meta)),
            Before::Special(path, _, meta) => Some((path, None, None, meta)),
            Before::Dir(_) => None,
        });
        let links = after.iter().filter_map(|step| match step {
            After::Link(_, path, meta, size) => Some((path, *size, None, meta)),
            _ => None,
        });
        for (path, size, link, meta) in Vec::from_iter(special.chain(links)) {
            if !self.keeps(overwrite, path, meta.mtime).await {
                self.make_way(path, size, link, meta, true).await;
            }
        }
    }

    /// Gives a file a second name, or a copy, in [`NEWER_DIR`]. Returns whether it may be replaced.
    pub(super) async fn set_aside(
        &mut self,
        path: &RelPath,
        existing: &ExistingEntry,
        saved: &Meta,
        dry_run: bool,
    ) -> bool {
        let linked = if dry_run { Ok(()) } else { self.link_aside(path, existing, saved).await };
        match &linked {
            Ok(()) => self.kept_newer.push(path.clone()),
            Err(error) => self.problem(
                path,
                &format!("it is newer than its backup, and stays, because it cannot be kept in {NEWER_DIR}: {error}; --overwrite always replaces it"),
            ),
        }
        linked.is_ok()
    }

    async fn link_aside(&self, path: &RelPath, existing: &ExistingEntry, saved: &Meta) -> io::Result<()> {
        let (parent, name) = path.split().ok_or(io::ErrorKind::InvalidInput)?;
        let dir = parent.join(NEWER_DIR.as_bytes()).map_err(io::Error::other)?;
        let private = |mode| Meta { mode, mtime: existing.mtime, xattrs: Vec::new(), ..saved.clone() };
        let is_new = self.look(&dir).await?.is_none();
        self.target.make_dir(&dir).await?;
        for number in 1..NAMES_MAX {
            let prefix = if number == 1 { String::new() } else { format!("{number}-") };
            let aside = dir.join(&[prefix.as_bytes(), name].concat()).map_err(io::Error::other)?;
            if self.look(&aside).await?.is_none() {
                self.target.hard_link(path, &aside, &private(0o600)).await?;
                // Its owner must be able to reach it after root's restore.
                return if is_new {
                    self.target.set_dir_meta(&dir, &private(0o700)).await.map(drop)
                } else {
                    Ok(())
                };
            }
        }
        Err(io::ErrorKind::AlreadyExists.into())
    }

    async fn look(&self, path: &RelPath) -> io::Result<Option<ExistingEntry>> {
        self.target.look(std::slice::from_ref(path)).await.pop().unwrap_or(Ok(None))
    }

    /// Names the files that were kept.
    pub fn report_newer(&self, dry_run: bool) {
        let Some(newer) = &self.newer else { return };
        let paths = self.kept_newer.iter().map(|path| newer.dir.join(path.to_string()).display().to_string());
        if let Some(named) = name_some(paths) {
            let are = if dry_run { "would be" } else { "are" };
            self.notice(&format!(
                "files that are newer than their backup ({}) {are} replaced, and kept in {NEWER_DIR} beside them: {named}",
                self.kept_newer.len()
            ));
        }
    }
}
