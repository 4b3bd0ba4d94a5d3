//! Paths are bytes here, so stored and local paths are the same.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// Whether users expect names to match in any case.
pub const IGNORES_CASE: bool = false;
/// Whether users take `$NAME` in a list for a variable, and not for a name such as `$RECYCLE.BIN`.
pub const HAS_DOLLAR_VARIABLES: bool = true;
/// Whether a name may have a double quote. If not, one in a pattern is a mistake in quoting.
pub const ALLOWS_QUOTES: bool = true;
/// How a pattern names the characters that are special in it.
pub const ESCAPE_ADVICE: &str = r"write \[ for a bracket and \\ for a backslash";

/// Resolves what only this system's users write in a list of paths or patterns.
pub fn expand_line(line: &[u8]) -> Cow<'_, [u8]> {
    line.into()
}

/// The same text, with nothing translated. It undoes `OsStr::as_encoded_bytes`.
#[inline]
pub fn from_bytes(bytes: &[u8]) -> Cow<'_, Path> {
    Path::new(OsStr::from_bytes(bytes)).into()
}

/// The stored form of a local path, which may be relative.
#[inline]
pub fn stored_path(path: &Path) -> Cow<'_, [u8]> {
    path.as_os_str().as_bytes().into()
}

/// The local form of a stored path.
pub fn local_path(stored: &[u8]) -> Cow<'_, Path> {
    from_bytes(stored)
}

pub(crate) fn in_current_dir(path: &Path) -> io::Result<PathBuf> {
    Ok(std::env::current_dir()?.join(path))
}
