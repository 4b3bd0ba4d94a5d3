//! Loads the secret that opens a repository: a recovery key, a key file or a passphrase.

use crate::args::Global;
use crate::exit::{Exit, WRONG_CREDENTIAL};
use crate::input::passphrase;
use farshore_client::crypto::{Secret, SlotNote};
use farshore_client::local::{self, read_bounded};
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::text::decode_string;
use std::io::IsTerminal;
use std::path::Path;

/// Size limit of a key file or a recovery key file.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// Start of the line that `key add --recovery` prints above the key. Saved copies are parsed by it.
pub const KEY_SAVED: &str = "saved new key";

/// Start of the line below the key. Saved copies are parsed by it.
pub const SHOWN_ONCE: &str = "It is shown only now";

/// The secret for the first key of a new repository.
pub fn for_new_repository(global: &Global) -> Result<Secret, Exit> {
    match key(global)? {
        Some(key) => Ok(key),
        None => passphrase::read(global, true)?.for_new_key().map(Secret::passphrase),
    }
}

/// The secret that opens a repository, and other interpretations to try if it is rejected.
pub fn candidates(global: &Global) -> Result<(Secret, Vec<Secret>), Exit> {
    if let Some(key) = key(global)? {
        return Ok((key, Vec::new()));
    }
    let (first, others) = passphrase::read(global, false)?.candidates()?;
    Ok((Secret::passphrase(first), others.into_iter().map(Secret::passphrase).collect()))
}

/// Whether the flags or the environment name a secret, so that [`candidates`] does not prompt.
pub fn is_given(global: &Global) -> bool {
    let files = [&global.recovery_key_file, &global.key_file, &global.password_file];
    files.iter().any(|file| file.is_some()) || global.password_command.is_some() || global.password.is_some()
}

/// Loads the recovery key or key file that the flags name. A recovery key takes precedence, because
/// it is given only deliberately.
fn key(global: &Global) -> Result<Option<Secret>, Exit> {
    match &global.recovery_key_file {
        Some(path) => recovery_key(path).map(Some),
        None => global.key_file.as_deref().map(key_file).transpose(),
    }
}

fn recovery_key(path: &Path) -> Result<Secret, Exit> {
    let text = if path.as_os_str() != "-" {
        text(read_file(path), &path.display().to_string())?
    } else if std::io::stdin().is_terminal() {
        passphrase::ask("recovery key, 13 groups: ")?
    } else {
        text(read_bounded(std::io::stdin(), FILE_BYTES_MAX), "standard input")?
    };
    Secret::recovery_key(&groups_in(&text)).map_err(credential_error)
}

/// Extracts the key from the full output of `key add --recovery`, as text or as JSON.
fn groups_in(text: &str) -> String {
    let json: serde_json::Value = serde_json::from_str(text).unwrap_or_default();
    let is_prose =
        |line: &str| [KEY_SAVED, SHOWN_ONCE].iter().any(|start| line.trim_start().starts_with(start));
    let lines = json["recovery_key"].as_str().unwrap_or(text).lines();
    lines.filter(|line| !is_prose(line)).collect::<Vec<_>>().join("\n")
}

/// Reads a key file. A line ending that an editor or a secret store has added is ignored.
pub fn key_file(path: &Path) -> Result<Secret, Exit> {
    let bytes =
        read_file(path).map_err(|e| credential_error(format!("cannot read {}: {e}", path.display())))?;
    let key = ["", "\n", "\r\n"].iter().find_map(|end| Secret::key_file(bytes.strip_suffix(end.as_bytes())?));
    key.ok_or_else(|| {
        credential_error(format!(
            "{} is not a key file: it has {} bytes instead of 32",
            path.display(),
            bytes.len()
        ))
    })
}

/// The metadata of a new key. The user and host default to the current ones.
pub fn note(user: Option<String>, host: Option<String>) -> SlotNote {
    SlotNote {
        user: user.unwrap_or_else(local::user_name),
        host: host.unwrap_or_else(local::host_name),
        created_ms: SystemClock.now_ms(),
    }
}

fn read_file(path: &Path) -> std::io::Result<Vec<u8>> {
    read_bounded(std::fs::File::open(path)?, FILE_BYTES_MAX)
}

fn text(bytes: std::io::Result<Vec<u8>>, source: &str) -> Result<String, Exit> {
    let bytes = bytes.map_err(|e| credential_error(format!("cannot read {source}: {e}")))?;
    decode_string(&bytes)
        .map_err(|why| credential_error(format!("{source} does not contain a recovery key: {why}")))
}

fn credential_error(why: impl std::fmt::Display) -> Exit {
    Exit::code(WRONG_CREDENTIAL, why)
}
