//! A directory on Windows as a [`Target`]. Every path is verbatim, and is made of names that [`places`] has
//! checked. Blocking calls run on `Compute`.
#![expect(clippy::disallowed_methods, reason = "this module wraps the local file system")]

mod file;
mod names;
mod places;

pub use crate::files::target_options::{TargetOptions, WriteMode, XattrFilter};

use crate::files::syscalls::{DIR_MODE, KEPT, read_meta, to_basic_info};
use crate::files::{ExistingEntry, FileKind, Meta, MetaOutcome, ReadAt, RelPath, Target, TargetFile, own};
use async_trait::async_trait;
use farshore_core::host::{Compute, Host, compute};
use farshore_core::os::{self, win32};
use file::{ExistingFile, NewFile, publish, temp_path, unlink};
use places::Places;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::windows::fs::{MetadataExt, symlink_dir, symlink_file};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use windows_sys::Win32::Storage::FileSystem::FILE_WRITE_ATTRIBUTES;

/// A directory to restore into. Cheap to clone.
#[derive(Clone)]
pub struct RealTarget {
    places: Arc<Mutex<Places>>,
    compute: Arc<dyn Compute>,
    how: WriteMode,
    xattr_filter: Option<XattrFilter>,
}

impl RealTarget {
    /// Opens the directory, creating it and its parents if needed. With `/`, each entry goes to its own drive or
    /// share.
    pub async fn open(host: &Host, path: &Path, how: WriteMode) -> io::Result<Self> {
        Self::open_with(host, path, how, TargetOptions::default()).await
    }

    /// Like [`Self::open`], with further options.
    pub async fn open_with(
        host: &Host,
        path: &Path,
        how: WriteMode,
        options: TargetOptions,
    ) -> io::Result<Self> {
        if options.in_place || how.sparse || how.owners_by_name {
            return Err(io::Error::other(
                "--in-place, --sparse and --ownership-by-name are not available on Windows",
            ));
        }
        let path = path.to_owned();
        let create = |path: &Path| {
            fs::create_dir_all(path)?;
            // The drivers of some virtual disks cannot resolve a path.
            path.canonicalize().or_else(|_| win32::verbatim(&std::path::absolute(path)?))
        };
        let root =
            compute(&*host.compute, move || (!os::is_top(&path)).then(|| create(&path)).transpose()).await?;
        let places = Arc::new(Mutex::new(Places::below(root)));
        Ok(RealTarget { places, compute: host.compute.clone(), how, xattr_filter: options.xattr_filter })
    }

    fn places(&self) -> MutexGuard<'_, Places> {
        self.places.lock().expect("lock poisoned")
    }

    async fn run<T: Send + 'static>(
        &self,
        path: &RelPath,
        job: impl FnOnce(&Self, &RelPath) -> T + Send + 'static,
    ) -> T {
        let target = self.clone();
        let path = path.clone();
        compute(&*self.compute, move || job(&target, &path)).await
    }

    fn look_at(&self, path: &RelPath) -> io::Result<ExistingEntry> {
        let place = self.places().entry(path)?;
        let file = win32::open_attributes(&place, 0, false)?;
        let found = file.metadata()?;
        let meta = read_meta(&file)?;
        Ok(ExistingEntry {
            file: found.is_file().then_some(found.len()),
            is_dir: found.is_dir(),
            is_symlink: found.is_symlink(),
            mode: 0o777,
            inode: meta.ino,
            shared: found.is_file() && meta.nlink > 1,
            mtime: meta.mtime,
            // A resumed restore thus compares the contents.
            this_boot: false,
        })
    }

    fn set_meta(&self, place: &Path, meta: &Meta) -> MetaOutcome {
        let mut meta = meta.clone();
        meta.xattrs.retain(|(name, _)| self.xattr_filter.as_ref().is_none_or(|admits| admits(name)));
        let set = || {
            let found = place.symlink_metadata()?;
            let info = to_basic_info(&meta, found.file_attributes());
            let is_as_saved = found.is_dir() && (info.FileAttributes ^ found.file_attributes()) & KEPT == 0;
            match file::despite_read_only(place, || {
                win32::open_attributes(place, FILE_WRITE_ATTRIBUTES, false)
            }) {
                // Only the times of a directory such as `C:\Users` stay as they are.
                Err(error) if error.kind() == ErrorKind::PermissionDenied && is_as_saved => {}
                file => win32::set_basic_info(&file?, info)?,
            }
            if info.LastWriteTime == 0 { Err(io::Error::other("Windows has no such date")) } else { Ok(()) }
        };
        MetaOutcome {
            lost: Vec::from_iter(set().err().map(|error| format!("attributes and times: {error}"))),
        }
    }

    fn make_link(&self, path: &RelPath, to: &[u8], meta: &Meta) -> io::Result<MetaOutcome> {
        // A profile has junctions that its user could not create again.
        let place = self.places().entry(path)?;
        if place.read_link().is_ok_and(|old| os::stored_path(&old) == to) {
            return self.places().write(path, |_| Ok(())).map(|_| MetaOutcome::default());
        }
        self.check_other(Some(to))?;
        let local = os::local_path(to);
        let is_relative = !to.starts_with(b"/");
        let temp = temp_path(self, path)?;
        let _ = unlink(&temp);
        let is_dir = meta.mode == DIR_MODE || is_relative && temp.with_file_name(&*local).is_dir();
        let made = if is_dir { symlink_dir(&local, &temp) } else { symlink_file(&local, &temp) };
        // Every profile has junctions. Unlike symbolic links, they need no privilege.
        let made = made.or_else(|error| match is_dir && local.is_absolute() && !to.starts_with(b"/UNC/") {
            true => {
                junction::create(&local, &temp).inspect_err(|_| _ = fs::remove_dir(&temp)).map_err(|_| error)
            }
            false => Err(error),
        });
        made.and_then(|()| temp.symlink_metadata()).map_err(|error| {
            let needs = "needs NTFS, and an administrator or Developer Mode";
            io::Error::other(format!("skipped: the link to {} {needs}: {error}", local.display()))
        })?;
        Ok(self.set_meta(&publish(self, &temp, path)?, meta))
    }

    fn make_hard_link(&self, first: &RelPath, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        let first = self.places().entry(first)?;
        // `CreateHardLinkW` may follow it, out of the target.
        if first.is_symlink() {
            return self.make_link(path, &os::stored_path(&first.read_link()?), meta);
        }
        let temp = temp_path(self, path)?;
        let _ = unlink(&temp);
        let Err(why) = fs::hard_link(&first, &temp) else {
            return Ok(self.set_meta(&publish(self, &temp, path)?, meta));
        };
        let copy = NewFile::open(self, path, 0, false)?;
        copy.copy_from(&first)?;
        let mut outcome = copy.complete(meta)?;
        outcome.lost.push(format!("hard link, so it is a copy: {why}"));
        Ok(outcome)
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound) {
        Ok(None)
    } else {
        result.map(Some)
    }
}

#[async_trait]
impl Target for RealTarget {
    async fn make_dir(&self, path: &RelPath) -> io::Result<()> {
        let make = |target: &Self, path: &RelPath| {
            let mut places = target.places();
            if path.split().is_none() || places.is_virtual(path) {
                return Ok(());
            }
            places
                .write(path, |place| place.symlink_metadata().map(drop).or_else(|_| fs::create_dir(place)))?;
            places.dir(path).map(drop)
        };
        self.run(path, make).await
    }

    async fn begin_file(&self, path: &RelPath, size: u64) -> io::Result<Box<dyn TargetFile>> {
        Ok(Box::new(Arc::new(
            self.run(path, move |target, path| NewFile::open(target, path, size, false)).await?,
        )))
    }

    async fn begun_file(&self, path: &RelPath, size: u64) -> io::Result<Option<Box<dyn TargetFile>>> {
        let begun = self.run(path, move |target, path| NewFile::open(target, path, size, true)).await;
        Ok(if_found(begun)?.map(|file| Box::new(Arc::new(file)) as _))
    }

    async fn look(&self, paths: &[RelPath]) -> Vec<io::Result<Option<ExistingEntry>>> {
        let paths = paths.to_vec();
        let target = self.clone();
        compute(&*self.compute, move || paths.iter().map(|path| if_found(target.look_at(path))).collect())
            .await
    }

    async fn open_file(&self, path: &RelPath) -> io::Result<Arc<dyn ReadAt>> {
        let file = self.run(path, |target, path| ExistingFile::open(target.places().entry(path)?)).await?;
        Ok(Arc::new(file))
    }

    async fn set_file_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        if !self.may_set_meta(path, meta).await? {
            return Err(io::Error::other("it has other hard links, whose attributes would change too"));
        }
        let meta = meta.clone();
        self.run(path, move |target, path| {
            Ok(target.set_meta(&target.places().write(path, |_| Ok(()))?, &meta))
        })
        .await
    }

    async fn may_set_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<bool> {
        Ok(meta.nlink > 1 || !self.run(path, Self::look_at).await?.shared)
    }

    async fn names(&self, dir: &RelPath) -> io::Result<Vec<Vec<u8>>> {
        self.run(dir, |target, dir| target.places().names(dir)).await
    }

    /// Another volume lies behind a junction, which is no directory.
    async fn is_elsewhere(&self, dir: &RelPath) -> io::Result<bool> {
        self.run(dir, |target, dir| target.places().dir(dir).map(|_| false)).await
    }

    async fn is_protected(&self, path: &RelPath) -> io::Result<bool> {
        let ask = |target: &Self, path: &RelPath| {
            let mut places = target.places();
            match path.split() {
                _ if places.is_virtual(path) => Ok(false),
                None => own::is_within_own(&places.dir(path)?),
                Some(_) => match places.entry(path) {
                    Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                        Ok(false)
                    }
                    place => own::is_protected(&place?),
                },
            }
        };
        Ok((path.split().is_none() || own::is_candidate(path.as_bytes())) && self.run(path, ask).await?)
    }

    async fn remove(&self, path: &RelPath) -> io::Result<()> {
        let remove = |target: &Self, path: &RelPath| {
            let mut places = target.places();
            let place = places.entry(path)?;
            places.forget_dirs();
            file::remove(&place)
        };
        self.run(path, remove).await
    }

    async fn set_aside(&self, path: &RelPath, to: &RelPath, leaves: bool) -> io::Result<()> {
        self.make_dir(&to.split().ok_or(ErrorKind::InvalidInput)?.0).await?;
        let to = to.clone();
        let keep = move |target: &Self, path: &RelPath| {
            let mut places = target.places();
            let from = places.entry(path)?;
            let to = places.entry(&to)?;
            places.forget_dirs();
            let is_linked = !leaves && !from.is_symlink() && fs::hard_link(&from, &to).is_ok();
            if is_linked { Ok(()) } else { fs::rename(&from, &to) }
        };
        self.run(path, keep).await
    }

    async fn read_link(&self, path: &RelPath) -> io::Result<Vec<u8>> {
        let place = self.run(path, |target, path| target.places().entry(path)?.read_link()).await?;
        Ok(os::stored_path(&place).into())
    }

    async fn symlink(&self, path: &RelPath, to: &[u8], meta: &Meta) -> io::Result<MetaOutcome> {
        let to = to.to_vec();
        let meta = meta.clone();
        self.run(path, move |target, path| target.make_link(path, &to, &meta)).await
    }

    async fn hard_link(&self, first: &RelPath, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        let first = first.clone();
        let meta = meta.clone();
        self.run(path, move |target, path| target.make_hard_link(&first, path, &meta)).await
    }

    async fn special(&self, _: &RelPath, _: &FileKind, _: &Meta) -> io::Result<MetaOutcome> {
        self.check_other(None).map(|()| MetaOutcome::default())
    }

    async fn set_dir_meta(&self, path: &RelPath, meta: &Meta) -> io::Result<MetaOutcome> {
        let meta = meta.clone();
        let set = move |target: &Self, path: &RelPath| {
            let mut places = target.places();
            let place = (!places.is_virtual(path)).then(|| places.dir(path)).transpose()?;
            let below_volume = place.filter(|place| place.parent().is_some());
            Ok(below_volume.map(|place| target.set_meta(&place, &meta)).unwrap_or_default())
        };
        self.run(path, set).await
    }

    async fn check_writes(&self, paths: Vec<RelPath>) -> Vec<io::Result<()>> {
        let target = self.clone();
        compute(&*self.compute, move || paths.iter().map(|path| target.places().preview(path)).collect())
            .await
    }

    fn check_other(&self, link_to: Option<&[u8]>) -> io::Result<()> {
        let to = link_to.ok_or_else(|| {
            io::Error::other("skipped: Windows has no pipes, sockets or devices among its files")
        })?;
        let has_root = !to.starts_with(b"/") || os::local_path(to).is_absolute();
        if has_root && to.split(|byte| *byte == b'/').all(names::is_possible) {
            return Ok(());
        }
        Err(io::Error::other(format!("skipped: Windows has no path {}", String::from_utf8_lossy(to))))
    }

    async fn check_extra(&self, path: &RelPath) -> io::Result<()> {
        self.run(path, |target, path| target.places().check_extra(path)).await
    }

    fn take_notices(&self) -> Vec<String> {
        std::mem::take(&mut self.places().notices)
    }
}
