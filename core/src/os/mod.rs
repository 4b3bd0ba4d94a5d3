//! The seam to the operating system. Each system has a folder with the same items. Those for Linux carry the
//! documentation, and the others say only what differs.
//!
//! A *stored path* is a path as snapshots have it on every system: bytes, with slashes between the names.
#![expect(clippy::disallowed_methods, reason = "this module wraps the operating system")]

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub use linux::{files::*, hosting::*, machine::*, paths::*, process::*};
#[cfg(windows)]
pub use windows::{files::*, hosting::*, machine::*, paths::*, private::*, process::*, win32};

use std::io;
use std::path::{Path, PathBuf};

/// The size of a file system, in bytes.
pub struct DiskSpace {
    /// 0 if the file system does not say.
    pub total: u64,
    /// What this user may still write.
    pub free: u64,
}

/// What a signal asks of the process.
#[derive(Clone, Copy)]
pub enum SignalKind {
    /// SIGINT, or Ctrl-C.
    Interrupt,
    /// SIGTERM, or Ctrl-Break.
    Terminate,
    /// SIGHUP, or the closing of the console.
    Hangup,
    /// SIGUSR1.
    Status,
}

/// The absolute stored path of a local one. It removes `.`, `..` and doubled slashes lexically, as restic does.
pub fn absolute(path: &Path) -> io::Result<Vec<u8>> {
    let whole = match path.as_os_str().as_encoded_bytes().starts_with(b"/") {
        true => stored_path(path).into_owned(),
        false => stored_path(&in_current_dir(path)?).into_owned(),
    };
    // A file of paths may contain a NUL, which would fail every later call.
    if whole.contains(&0) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    Ok(normalize(&whole))
}

/// Resolves `.` and `..` in a stored path, which starts at the root.
pub fn normalize(path: &[u8]) -> Vec<u8> {
    let mut parts: Vec<&[u8]> = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    [b"/".as_slice(), &parts.join(&b'/')].concat()
}

/// The stored path without symbolic links, as a value that can be compared by its components.
pub fn resolve(path: &Path) -> io::Result<PathBuf> {
    if path.as_os_str() == "/" {
        return Ok(path.into());
    }
    Ok(from_bytes(&stored_path(&path.canonicalize()?)).into())
}

/// Whether a restore into this directory puts each file where it was.
pub fn is_top(dir: &Path) -> bool {
    resolve(dir).is_ok_and(|dir| dir == Path::new("/"))
}
