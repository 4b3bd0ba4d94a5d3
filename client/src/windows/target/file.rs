//! A file that is written under a temporary name, and renamed into place.

use super::RealTarget;
use crate::files::syscalls::{list_names, open_regular};
use crate::files::{Meta, MetaOutcome, ReadAt, RelPath, TargetFile};
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::real::read_at;
use farshore_core::id::{hash_parts, hex};
use farshore_core::os::{self, FileExt, win32};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::windows::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, RwLock};

/// It is opened for each read, because not every file system can replace a file that is open.
pub(super) struct ExistingFile {
    place: PathBuf,
    identity: [u64; 3],
}

impl ExistingFile {
    pub fn open(place: PathBuf) -> io::Result<Self> {
        Ok(ExistingFile { identity: win32::identity(&open_regular(&place)?)?, place })
    }
}

impl ReadAt for ExistingFile {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let file = File::open(&self.place)?;
        if win32::identity(&file)?[..2] != self.identity[..2] {
            return Err(io::Error::other("it was replaced while it was read"));
        }
        read_at(&file, offset, len).map(Vec::from)
    }
}

pub(super) struct NewFile {
    target: RealTarget,
    path: RelPath,
    temp: PathBuf,
    /// It is not shared, which keeps another restore away. `None` once it is complete.
    file: RwLock<Option<File>>,
    is_resumed: bool,
}

impl NewFile {
    /// Creates the file, or reopens that of an earlier restore.
    pub fn open(target: &RealTarget, path: &RelPath, size: u64, is_resumed: bool) -> io::Result<Self> {
        let temp = temp_path(target, path)?;
        if !is_resumed {
            let _ = unlink(&temp);
        }
        let file =
            os::unfollowed().read(true).write(true).create_new(!is_resumed).share_mode(0).open(&temp)?;
        if is_resumed && (!file.metadata()?.is_file() || win32::identity(&file)?[2] != 1) {
            return Err(ErrorKind::NotFound.into());
        }
        let new =
            NewFile { target: target.clone(), path: path.clone(), temp, file: Some(file).into(), is_resumed };
        new.with_file(|file| file.set_len(size))?;
        Ok(new)
    }

    fn with_file<T>(&self, call: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        call(self.file.read().expect("lock poisoned").as_ref().ok_or(ErrorKind::NotFound)?)
    }

    pub(crate) fn copy_from(&self, first: &Path) -> io::Result<()> {
        self.with_file(|mut file| io::copy(&mut open_regular(first)?, &mut file).map(drop))
    }

    /// The attributes come last, because a rename sets the archive bit and may change the time of creation.
    pub(crate) fn complete(&self, meta: &Meta) -> io::Result<MetaOutcome> {
        let place = self.target.places().entry(&self.path)?;
        // A power loss must leave the old contents or the new.
        if place.symlink_metadata().is_ok_and(|old| old.is_file()) {
            self.with_file(File::sync_all)?;
            // Not every file system has such lists.
            let _ = win32::copy_access_list(&place, &self.temp);
        }
        drop(self.file.write().expect("lock poisoned").take());
        Ok(self.target.set_meta(&publish(&self.target, &self.temp, &self.path)?, meta))
    }
}

pub(super) fn temp_path(target: &RealTarget, path: &RelPath) -> io::Result<PathBuf> {
    let (dir, name) = path.split().ok_or(ErrorKind::IsADirectory)?;
    if target.places().is_virtual(&dir) {
        return Err(io::Error::other("it is on no drive or share; restore it into a directory"));
    }
    Ok(target.places().dir(&dir)?.join(format!(".farshore-begun-{}.tmp", hex(&hash_parts(&[name])[..12]))))
}

/// Renames a temporary entry into place, or removes it. Its name is chosen under the same lock.
pub(super) fn publish(target: &RealTarget, temp: &Path, path: &RelPath) -> io::Result<PathBuf> {
    let published = target.places().write(path, |place| replace(temp, place));
    // One hard link that is renamed onto another of the same file may stay.
    let _ = unlink(temp);
    published
}

fn replace(temp: &Path, place: &Path) -> io::Result<()> {
    match place.symlink_metadata() {
        Ok(old) if old.is_dir() => Err(ErrorKind::IsADirectory.into()),
        // No rename replaces a link to a directory.
        Ok(old) if old.is_symlink() => unlink(place).and_then(|()| os::replace(temp, place)),
        Ok(old) if old.permissions().readonly() => as_writable(place, || os::replace(temp, place)),
        Ok(_) => os::replace(temp, place),
        // A new name need not wait for the disk.
        Err(_) => fs::rename(temp, place).or_else(|_| os::replace(temp, place)),
    }
}

/// If the entry is read-only and the call fails, it makes the entry writable and calls again.
pub(super) fn despite_read_only<T>(place: &Path, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    call().or_else(|error| {
        if place.symlink_metadata()?.permissions().readonly() { as_writable(place, call) } else { Err(error) }
    })
}

/// The entry stays as it was if the call fails.
#[expect(clippy::permissions_set_readonly_false, reason = "it only clears the attribute here")]
fn as_writable<T>(place: &Path, call: impl Fn() -> io::Result<T>) -> io::Result<T> {
    let old = place.symlink_metadata()?.permissions();
    let mut writable = old.clone();
    writable.set_readonly(false);
    fs::set_permissions(place, writable)?;
    call().inspect_err(|_| _ = fs::set_permissions(place, old))
}

/// Removes an entry with all below it, also what is read-only. It follows no link or junction.
pub(super) fn remove(place: &Path) -> io::Result<()> {
    if place.parent().is_none() {
        return Err(io::Error::other("it is a whole drive or share"));
    }
    if !place.symlink_metadata()?.is_dir() {
        return unlink(place);
    }
    list_names(place)?.iter().try_for_each(|name| remove(&child(place, name)))?;
    despite_read_only(place, || fs::remove_dir(place))
}

/// Unlike `join`, it takes no name for a drive. A disk that Linux has written may list any name.
fn child(dir: &Path, name: &[u8]) -> PathBuf {
    [dir.as_os_str(), os::from_bytes(name).as_os_str()].join(r"\".as_ref()).into()
}

/// Removes a file or a link of any kind.
pub(super) fn unlink(path: &Path) -> io::Result<()> {
    despite_read_only(path, || {
        fs::remove_file(path)
            .or_else(|error| if path.is_symlink() { fs::remove_dir(path) } else { Err(error) })
    })
}

impl Drop for NewFile {
    fn drop(&mut self) {
        let is_unfinished = self.file.get_mut().is_ok_and(|file| file.take().is_some());
        if is_unfinished && !self.target.how.keep_begun {
            let _ = fs::remove_file(&self.temp);
        }
    }
}

impl ReadAt for NewFile {
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.with_file(|file| read_at(file, offset, len).map(Vec::from))
    }
}

#[async_trait]
impl TargetFile for Arc<NewFile> {
    async fn write(&mut self, pieces: Vec<(u64, Bytes)>) -> io::Result<()> {
        let new = self.clone();
        let write = move |file: &File| {
            pieces.iter().try_for_each(|(offset, bytes)| file.write_all_at(bytes, *offset))
        };
        self.target.run(&self.path, move |_, _| new.with_file(write)).await
    }

    fn read_back(&self) -> Option<Arc<dyn ReadAt>> {
        if self.is_resumed { self.written() } else { None }
    }

    fn written(&self) -> Option<Arc<dyn ReadAt>> {
        Some(self.clone())
    }

    async fn finish(self: Box<Self>, meta: &Meta) -> io::Result<MetaOutcome> {
        let new = self.clone();
        let meta = meta.clone();
        self.target.run(&self.path, move |_, _| new.complete(&meta)).await
    }
}
