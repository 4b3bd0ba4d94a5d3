//! What the source and the target share: where a stored path is, and how attributes map to a [`Meta`].
#![expect(clippy::disallowed_methods, reason = "this module wraps the local file system")]

use crate::files::{FileTime, Meta};
use farshore_core::os;
use farshore_core::os::win32::{self, EPOCH_SECS, TICKS_PER_SECOND};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::windows::fs::MetadataExt;
use std::path::{Path, PathBuf};
use windows_sys::Win32::Storage::FileSystem::*;

/// The extended attribute with the [`KEPT`] bits, as four bytes in little-endian order.
const ATTRIBUTES: &[u8] = b"user.windows.attributes";
/// That with the time of creation, as a `FILETIME` of eight bytes.
const CREATED: &[u8] = b"user.windows.created";
/// The attributes that a program can set.
pub(crate) const KEPT: u32 = FILE_ATTRIBUTE_READONLY
    | FILE_ATTRIBUTE_HIDDEN
    | FILE_ATTRIBUTE_SYSTEM
    | FILE_ATTRIBUTE_ARCHIVE
    | FILE_ATTRIBUTE_NOT_CONTENT_INDEXED;
/// Access lists are not saved, so a restore on Linux opens nothing to other users. A link to a directory has this
/// mode too.
pub(crate) const DIR_MODE: u32 = 0o700;

/// Whether a stored path only leads to drives or shares.
pub(crate) fn is_above_volumes(path: &[u8]) -> bool {
    matches!(path, b"/" | b"/UNC") || path.strip_prefix(b"/UNC/").is_some_and(|rest| !rest.contains(&b'/'))
}

/// The verbatim form of a stored path.
pub(crate) fn locate(path: &[u8]) -> io::Result<PathBuf> {
    let local = Some(os::local_path(path)).filter(|local| local.is_absolute());
    win32::verbatim(&local.ok_or_else(|| io::Error::other("it is on no drive or share of Windows"))?)
}

/// Fails for a file whose data would first be downloaded.
pub(crate) fn refuse_placeholder(attributes: u32) -> io::Result<()> {
    match attributes
        & (FILE_ATTRIBUTE_OFFLINE | FILE_ATTRIBUTE_RECALL_ON_DATA_ACCESS | FILE_ATTRIBUTE_RECALL_ON_OPEN)
    {
        0 => Ok(()),
        _ => Err(io::Error::other("it is only in the cloud, and was not downloaded")),
    }
}

/// Opens a regular file. A deduplicated or compressed one is a reparse point too, which must be followed.
pub(crate) fn open_regular(path: &Path) -> io::Result<File> {
    let probe = win32::open_attributes(path, 0, false)?;
    let found = probe.metadata()?;
    if !found.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    // Outside a listing, that bit says that the file has extended attributes.
    refuse_placeholder(found.file_attributes() & !FILE_ATTRIBUTE_RECALL_ON_OPEN)?;
    let file = File::open(path)?;
    match win32::identity(&file)?[..2] == win32::identity(&probe)?[..2] {
        true => Ok(file),
        false => Err(io::Error::other("it was replaced while it was opened")),
    }
}

fn from_ticks(ticks: i64) -> FileTime {
    let nanos = ticks.rem_euclid(TICKS_PER_SECOND) as u32 * 100;
    FileTime { secs: ticks.div_euclid(TICKS_PER_SECOND) - EPOCH_SECS, nanos }
}

/// `None` outside the years that Windows has.
fn to_ticks(time: FileTime) -> Option<i64> {
    let whole = time.secs.checked_add(EPOCH_SECS)?.checked_mul(TICKS_PER_SECOND)?;
    whole.checked_add((time.nanos / 100).into()).filter(|ticks| *ticks > 0)
}

pub(crate) fn read_meta(file: &File) -> io::Result<Meta> {
    let info = win32::basic_info(file)?;
    let [dev, ino, nlink] = win32::identity(file)?;
    let has = |attribute: u32| info.FileAttributes & attribute != 0;
    let file_mode = if has(FILE_ATTRIBUTE_READONLY) { 0o400 } else { 0o600 };
    Ok(Meta {
        mode: if has(FILE_ATTRIBUTE_DIRECTORY) { DIR_MODE } else { file_mode },
        mtime: from_ticks(info.LastWriteTime),
        ctime: from_ticks(info.ChangeTime),
        atime: Some(from_ticks(info.LastAccessTime)),
        ino,
        dev,
        nlink,
        xattrs: vec![
            (ATTRIBUTES.into(), (info.FileAttributes & KEPT).to_le_bytes().into()),
            (CREATED.into(), info.CreationTime.to_le_bytes().into()),
        ],
        ..Meta::default()
    })
}

/// What to set on an entry that has the `present` attributes. A time that Windows cannot have is 0.
pub(crate) fn to_basic_info(meta: &Meta, present: u32) -> FILE_BASIC_INFO {
    let is_read_only = meta.mode & 0o222 == 0 && present & FILE_ATTRIBUTE_DIRECTORY == 0;
    let of_mode = present & !FILE_ATTRIBUTE_READONLY | if is_read_only { FILE_ATTRIBUTE_READONLY } else { 0 };
    let kept = value(meta, ATTRIBUTES).map_or(of_mode, u32::from_le_bytes) & KEPT;
    // These say whether a cloud's client keeps the data on this machine.
    let attributes =
        kept | present & (FILE_ATTRIBUTE_PINNED | FILE_ATTRIBUTE_UNPINNED | FILE_ATTRIBUTE_OFFLINE);
    FILE_BASIC_INFO {
        CreationTime: value(meta, CREATED).map_or(0, i64::from_le_bytes).max(0),
        LastAccessTime: meta.atime.and_then(to_ticks).unwrap_or(0),
        LastWriteTime: to_ticks(meta.mtime).unwrap_or(0),
        ChangeTime: 0,
        FileAttributes: if attributes == 0 { FILE_ATTRIBUTE_NORMAL } else { attributes },
    }
}

fn value<const N: usize>(meta: &Meta, name: &[u8]) -> Option<[u8; N]> {
    meta.xattrs.iter().find(|(own, _)| own == name)?.1[..].try_into().ok()
}

/// Lists a directory in sorted order, following links.
pub fn list_names(dir: &Path) -> io::Result<Vec<Vec<u8>>> {
    let names = dir.read_dir()?.map(|entry| Ok(entry?.file_name().into_encoded_bytes()));
    let mut names: Vec<_> = names.collect::<io::Result<_>>()?;
    names.sort_unstable();
    Ok(names)
}

/// Other paths lose the dots and spaces at the end of a name.
pub fn exact_dir(dir: std::path::PathBuf) -> std::path::PathBuf {
    win32::verbatim(&dir).unwrap_or(dir)
}

/// One that is a link, or only in the cloud, proves nothing.
pub(crate) fn open_marker(path: &Path) -> io::Result<File> {
    open_regular(path).map_err(|error| match error.raw_os_error() {
        None => ErrorKind::NotFound.into(),
        Some(_) => error,
    })
}

pub(crate) fn is_invisible(error: &io::Error) -> bool {
    use ErrorKind::{InvalidFilename, NotADirectory, NotFound, PermissionDenied};
    matches!(error.kind(), InvalidFilename | NotADirectory | NotFound | PermissionDenied)
}

pub(crate) fn mount_id(path: &Path) -> Option<u64> {
    Some(os::file_id(path).ok()?.0)
}
