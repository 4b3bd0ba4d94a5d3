//! The password of the console's service. It is random, so a fast hash protects it and guessing needs no limit.

use crate::exit::Exit;
use base64::prelude::{BASE64_STANDARD, Engine};
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use farshore_core::id::hex;
use farshore_sdk::{files, home};
use std::io::ErrorKind;
use std::path::PathBuf;

fn path() -> Result<PathBuf, Exit> {
    Ok(home::secrets_dir()?.join("console.login"))
}

/// Returns a new password, and saves only its hash.
pub fn renew() -> Result<String, Exit> {
    let password = hex(&random::<16>(&OsEntropy));
    files::make_dir(&home::secrets_dir()?)?;
    files::write(&path()?, &blake3::hash(password.as_bytes()).to_hex(), true)?;
    Ok(password)
}

pub fn remove() -> Result<(), Exit> {
    let path = path()?;
    match std::fs::remove_file(&path) {
        Err(why) if why.kind() != ErrorKind::NotFound => {
            Err(Exit::failure(format!("cannot remove {}: {why}", path.display())))
        }
        _ => Ok(()),
    }
}

/// Whether an `Authorization` header has the present password, with any user name.
pub fn is_valid(header: &[u8]) -> bool {
    let saved = || blake3::Hash::from_hex(files::read(&path().ok()?).ok()?.trim()).ok();
    let given = || {
        let pair = BASE64_STANDARD.decode(header.strip_prefix(b"Basic ")?).ok()?;
        Some(blake3::hash(pair.splitn(2, |byte| *byte == b':').nth(1)?.trim_ascii()))
    };
    // These hashes compare in constant time.
    given().is_some_and(|given| saved() == Some(given))
}
