//! Normalizes path arguments, and reads files that list paths or patterns.

use crate::exit::Exit;
use farshore_client::bucket::ObjectUrl;
use farshore_client::files::real_source;
use farshore_client::local::read_bounded;
use farshore_core::limits::LIST_FILE_BYTES_MAX;
use farshore_core::{os, text};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// Makes a path absolute and resolves `.` and `..` lexically.
pub fn absolute(path: &OsStr) -> Result<Vec<u8>, Exit> {
    real_source::absolute(path).map_err(|e| Exit::failure(format!("{}: {e}", path.display())))
}

/// The path in a snapshot of a local path, or of a bucket's URL.
pub fn in_snapshot(path: &OsStr) -> Result<Vec<u8>, Exit> {
    // A name such as `a:b` may be that of a deleted file.
    let is_url =
        ObjectUrl::stored_path(path.as_encoded_bytes()).is_some() || path.to_string_lossy().contains("://");
    if is_url && ObjectUrl::is_url(path) { Ok(ObjectUrl::parse(path)?.path().into()) } else { absolute(path) }
}

/// Refuses an address where only a local path can go.
pub fn refuse_address(flag: &str, path: &Path) -> Result<(), Exit> {
    match ObjectUrl::is_url(path) {
        true => Err(Exit::failure(format!("{flag} takes a local path; start one that has a colon with ./"))),
        false => Ok(()),
    }
}

/// The cache directory: the given one, or the XDG default. `None` if the environment names none.
pub fn cache_dir(given: Option<&Path>) -> Result<Option<PathBuf>, Exit> {
    if let Some(dir) = given {
        return Ok(Some(os::local_path(&absolute(dir.as_os_str())?).into()));
    }
    Ok(farshore_sdk::home::cache_dir())
}

/// Reads a list from a file, or from standard input for `-`.
pub(crate) fn list_bytes(path: &Path) -> Result<Vec<u8>, Exit> {
    let read = match path.as_os_str().as_encoded_bytes() {
        b"-" => read_bounded(std::io::stdin(), LIST_FILE_BYTES_MAX),
        _ => std::fs::File::open(path).and_then(|file| read_bounded(file, LIST_FILE_BYTES_MAX)),
    };
    read.map_err(|e| Exit::failure(format!("cannot read {}: {e}", path.display())))
}

/// Like [`list_bytes`] for a text list. Decodes UTF-16 and strips a byte order mark.
pub(crate) fn list_text(path: &Path) -> Result<Vec<u8>, Exit> {
    let bytes = list_bytes(path)?;
    let decoded =
        text::decode(&bytes).map_err(|e| Exit::failure(format!("cannot read {}: {e}", path.display())))?;
    // Where names are Unicode, a line in a legacy code page would match nothing.
    if entries(&decoded).any(|line| os::from_bytes(line).as_os_str().as_encoded_bytes() != line) {
        return Err(Exit::failure(format!("{} is in a legacy encoding; save it as UTF-8", path.display())));
    }
    Ok(decoded.into_owned())
}

/// The trimmed lines of a list, without blank lines and comments.
pub(crate) fn entries(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    text::lines(list).map(text::trim).filter(|line| !line.is_empty() && !line.starts_with(b"#"))
}
