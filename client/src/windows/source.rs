//! The drives and shares of Windows as a [`Source`]. Symbolic links and junctions are followed only in the
//! ancestors of requested paths. Every blocking call runs on `Compute`.

pub use crate::files::syscalls::list_names;

use crate::files::source::join;
use crate::files::syscalls::{is_above_volumes, locate, open_regular, read_meta, refuse_placeholder};
use crate::files::{FileKind, Fingerprint, Listed, Listing, Meta, Opened, Source, SourceFile, Stat, own};
use crate::paths::PathMap;
use async_trait::async_trait;
use bytes::Bytes;
use farshore_core::host::real::read_at;
use farshore_core::host::{Compute, compute};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::os::{self, win32};
use std::collections::{BTreeMap, btree_map};
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::windows::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use windows_sys::Win32::Foundation::{
    ERROR_BAD_NET_NAME, ERROR_BAD_NETPATH, ERROR_INVALID_DRIVE, ERROR_INVALID_NAME, ERROR_LOCK_VIOLATION,
    ERROR_SHARING_VIOLATION,
};
use windows_sys::Win32::Storage::FileSystem::FILE_ATTRIBUTE_RECALL_ON_OPEN;

/// The local file system.
#[derive(Clone)]
pub struct RealSource {
    compute: Arc<dyn Compute>,
    requested: Arc<PathMap>,
    saves_atime: bool,
}

impl RealSource {
    /// Creates the source.
    pub fn new(compute: Arc<dyn Compute>) -> Self {
        RealSource { compute, requested: Arc::new(PathMap::of([])), saves_atime: false }
    }

    /// Also records access times.
    #[must_use]
    pub fn with_atime(self) -> Self {
        RealSource { saves_atime: true, ..self }
    }

    /// Follows links in the ancestors of these paths, and nowhere else.
    #[must_use]
    pub fn leading_to(self, paths: &[Vec<u8>]) -> Self {
        RealSource { requested: Arc::new(PathMap::of(paths)), ..self }
    }

    /// The same, since an image is an ordinary file here.
    #[must_use]
    pub fn for_backup(self, paths: &[Vec<u8>], _are_images: bool) -> Self {
        self.leading_to(paths)
    }

    async fn at<T: Send + 'static>(
        &self,
        path: &[u8],
        call: impl FnOnce(&Self, &[u8]) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let source = self.clone();
        let path = path.to_vec();
        compute(&*self.compute, move || call(&source, &path).map_err(explain)).await
    }

    fn describe(&self, path: &[u8]) -> io::Result<Stat> {
        if is_above_volumes(path) {
            return Ok(Stat { kind: FileKind::Dir, meta: Meta::placeholder() });
        }
        let local = locate(path)?;
        let file = win32::open_attributes(&local, 0, self.requested.has_below(path))?;
        let found = file.metadata()?;
        let mut meta = read_meta(&file)?;
        if !self.saves_atime {
            meta.atime = None;
        }
        // Linux allows none on a link, and the root of a drive would be restored as a hidden folder.
        if found.is_symlink() || local.parent().is_none() {
            meta.xattrs.clear();
        }
        let kind = match found.is_dir() {
            _ if found.is_symlink() => {
                FileKind::Symlink { target: os::stored_path(&local.read_link()?).into() }
            }
            true => FileKind::Dir,
            false => FileKind::File { size: found.len() },
        };
        if matches!(&kind, FileKind::Symlink { target } if target.starts_with(b"/Volume{")) {
            return Err(io::Error::other(
                "another volume is mounted there; give it a drive letter, and back that up",
            ));
        }
        Ok(Stat { kind, meta })
    }

    fn read_head(&self, path: &Path, want: usize) -> io::Result<Opened> {
        let file = match open_regular(path) {
            Ok(file) => file,
            // Lock files and the aliases of apps cannot be opened, but have nothing to read.
            Err(error) if error.raw_os_error().is_some() => {
                let seen = fingerprint(&win32::open_attributes(path, 0, false)?)?;
                return (seen.size == 0)
                    .then(|| Opened { head: Bytes::new(), seen, rest: None })
                    .ok_or(error);
            }
            Err(error) => return Err(error),
        };
        // One byte more than the file has shows its end.
        let expected = want.min(file.metadata()?.len().saturating_add(1) as usize);
        let mut head = read_at(&file, 0, expected)?;
        if head.len() == expected && expected < want {
            head = read_at(&file, 0, want)?;
        }
        let seen = fingerprint(&file)?;
        let rest = OpenFile { file: file.into(), offset: head.len() as u64, compute: self.compute.clone() };
        Ok(Opened { rest: (head.len() == want).then(|| Box::new(rest) as _), head, seen })
    }
}

/// A share that has gone must not pass for a deleted file.
fn explain(error: io::Error) -> io::Error {
    match error.raw_os_error().map(i32::cast_unsigned) {
        Some(ERROR_INVALID_NAME) => io::Error::new(
            error.kind(),
            "Windows has no such name; put wildcards into --files-from, and no backslash before a closing quote",
        ),
        Some(ERROR_SHARING_VIOLATION | ERROR_LOCK_VIOLATION) => {
            io::Error::other("another program has locked it")
        }
        Some(ERROR_BAD_NETPATH | ERROR_BAD_NET_NAME | ERROR_INVALID_DRIVE) => io::Error::other(error),
        _ => error,
    }
}

fn fingerprint(file: &File) -> io::Result<Fingerprint> {
    Ok(Fingerprint::of(file.metadata()?.len(), &read_meta(file)?))
}

#[async_trait]
impl Source for RealSource {
    /// The indexes of ReFS have 128 bits, and a file server may make them up.
    async fn has_unique_inodes(&self, path: &[u8]) -> bool {
        let is_local_ntfs = |_: &Self, path: &[u8]| {
            let path = locate(path)?;
            let kind = win32::file_system(&win32::open_attributes(&path, 0, false)?)?;
            Ok(kind == "NTFS" && !os::resolve(&path)?.starts_with("/UNC"))
        };
        self.at(path, is_local_ntfs).await.unwrap_or(false)
    }

    async fn is_own(&self, path: &[u8], depth: usize) -> bool {
        let is_left_out = move |_: &Self, path: &[u8]| {
            let path = locate(path)?;
            Ok(path.ancestors().nth(depth).is_some_and(|source| own::is_left_out(&path, source)))
        };
        own::is_candidate(path) && self.at(path, is_left_out).await.unwrap_or(false)
    }

    async fn stat(&self, path: &[u8]) -> io::Result<Stat> {
        self.at(path, Self::describe).await
    }

    async fn list(&self, path: &[u8]) -> io::Result<Box<dyn Listing>> {
        let list = |source: &Self, path: &[u8]| {
            if source.describe(path)?.kind != FileKind::Dir {
                return Err(io::ErrorKind::NotADirectory.into());
            }
            let mut entries = BTreeMap::new();
            for entry in locate(path)?.read_dir()? {
                let entry = entry?;
                entries.insert(entry.file_name().into_encoded_bytes(), entry.metadata()?.file_attributes());
            }
            Ok(Entries { source: source.clone(), dir: path.into(), left: entries.into_iter() })
        };
        Ok(Box::new(self.at(path, list).await?))
    }

    async fn open(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        self.at(path, move |source, path| source.read_head(&locate(path)?, want)).await
    }

    async fn open_following(&self, path: &[u8], want: usize) -> io::Result<Opened> {
        let open = move |source: &Self, path: &[u8]| {
            let path = locate(path)?;
            source.read_head(&if path.is_symlink() { path.canonicalize()? } else { path }, want)
        };
        self.at(path, open).await
    }
}

/// The sizes and times of a listing may be out of date, so each entry is opened.
struct Entries {
    source: RealSource,
    dir: Vec<u8>,
    /// The names, with their attributes.
    left: btree_map::IntoIter<Vec<u8>, u32>,
}

#[async_trait]
impl Listing for Entries {
    async fn next(&mut self) -> io::Result<Vec<Listed>> {
        let page = Vec::from_iter(self.left.by_ref().take(PAGE_ROWS_MAX));
        let describe = |source: &RealSource, dir: &[u8]| {
            let listed = page.into_iter().map(|(name, attributes)| {
                let may_open = match name.iter().any(|byte| br"\:".contains(byte)) {
                    // Linux has written it. Its path would lead to another entry, or seem deleted.
                    true => Err(io::Error::other("Windows cannot open an entry of this name")),
                    false => refuse_placeholder(attributes & FILE_ATTRIBUTE_RECALL_ON_OPEN),
                };
                Listed {
                    stat: may_open.and_then(|()| source.describe(&join(dir, &name))).map_err(explain),
                    name,
                }
            });
            Ok(listed.collect())
        };
        self.source.at(&self.dir, describe).await
    }
}

struct OpenFile {
    file: Arc<File>,
    offset: u64,
    compute: Arc<dyn Compute>,
}

#[async_trait]
impl SourceFile for OpenFile {
    async fn read(&mut self, want: usize) -> io::Result<Bytes> {
        let file = self.file.clone();
        let offset = self.offset;
        let bytes = compute(&*self.compute, move || read_at(&file, offset, want)).await.map_err(explain)?;
        self.offset += bytes.len() as u64;
        Ok(bytes)
    }

    async fn fingerprint(&mut self) -> io::Result<Fingerprint> {
        let file = self.file.clone();
        compute(&*self.compute, move || fingerprint(&file)).await.map_err(explain)
    }
}

/// The absolute path in a snapshot of a local path, such as `/C/Users` for `C:\Users`.
pub fn absolute(path: &OsStr) -> io::Result<Vec<u8>> {
    os::absolute(path.as_ref())
}
