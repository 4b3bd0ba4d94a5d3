//! Reading and writing the operator's files, with errors that name the path.

use crate::error::Error;
use farshore_client::files::trusted_dir;
use farshore_client::local::read_text;
use farshore_core::os::{self, MetadataExt, OpenOptionsExt};
use std::fs;
use std::io::Write as _;
use std::path::Path;

/// Creates a directory, and any missing parents, for this user alone.
pub fn make_dir(dir: &Path) -> Result<(), Error> {
    os::create_private_dir(dir).map_err(|e| Error::failure(format!("cannot create {}: {e}", dir.display())))
}

/// Creates a directory if needed, and checks that no other user controls it.
pub fn own_dir(dir: &Path) -> Result<(), Error> {
    Ok(trusted_dir::create(dir, None)?)
}

/// Reads a text file.
pub fn read(path: &Path) -> Result<String, Error> {
    read_text(path).map_err(|e| Error::failure(format!("cannot read {}: {e}", path.display())))
}

/// Reads a TOML file. An error does not quote it.
pub(crate) fn read_toml<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, Error> {
    toml::from_str(&read(path)?)
        .map_err(|why| Error::failure(format!("{}: {}", path.display(), why.message())))
}

/// Parses a TOML file that may hold targets of notifications. The parser's own errors would quote their URLs.
pub fn parse_toml<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        if !text.contains("notify") && !text.contains("://") {
            return error.to_string();
        }
        let before = text.bytes().take(error.span().map_or(0, |span| span.start));
        let line = 1 + before.filter(|byte| *byte == b'\n').count();
        let parts = error.message().split('"').enumerate();
        let parts = parts.map(|(at, part)| if at % 2 == 1 && part.contains('/') { "..." } else { part });
        format!("line {line}: {}", parts.collect::<Vec<_>>().join("\""))
    })
}

/// Reads a certificate or key, without the indentation that pasting adds.
pub fn read_pem(path: &Path) -> Result<String, Error> {
    Ok(read(path)?.lines().map(|line| format!("{}\n", line.trim())).collect())
}

/// Writes a file atomically. A secret file is for this user alone.
pub fn write(path: &Path, text: &str, secret: bool) -> Result<(), Error> {
    write_bytes(path, text.as_bytes(), secret)
}

/// Like [`write`], but saves the sync if the file has this text already.
pub fn update(path: &Path, text: &str, secret: bool) -> Result<(), Error> {
    let is_exposed = secret && path.metadata().is_ok_and(|file| file.mode() & 0o077 != 0);
    let is_current = !is_exposed && fs::read(path).is_ok_and(|old| old == text.as_bytes());
    if is_current { Ok(()) } else { write(path, text, secret) }
}

/// Whether a process holds an exclusive lock on a file.
pub fn is_locked(path: &Path) -> bool {
    fs::File::open(path).is_ok_and(|file| matches!(file.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
}

/// Quotes a word for a shell, if it needs that.
pub fn shell_word(word: impl AsRef<Path>) -> String {
    let word = word.as_ref().to_string_lossy();
    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:=@".contains(c));
    if is_plain { word.into() } else { os::quote(&word) }
}

/// Like [`write`], for any bytes.
pub fn write_bytes(path: &Path, bytes: &[u8], secret: bool) -> Result<(), Error> {
    let temp = path.with_extension("new");
    let failed = |e: std::io::Error| Error::failure(format!("cannot write {}: {e}", path.display()));
    let created = match secret {
        true => os::create_private(&temp, false),
        false => fs::File::options().write(true).create(true).truncate(true).mode(0o644).open(&temp),
    };
    created.and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all())).map_err(failed)?;
    os::replace(&temp, path).map_err(failed)
}
