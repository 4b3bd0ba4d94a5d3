//! Reads the configuration for an agent that nobody watches. A mistake in the file must not stop the jobs,
//! so a copy of its last valid text stands in for it.

use super::config::{ConfigFile, invalid};
use crate::exit::Exit;
use farshore_core::id::{hash_parts, hex};
use farshore_sdk::{files, home};
use std::path::{Path, PathBuf};

pub struct Loaded {
    pub config: ConfigFile,
    pub(super) text: String,
    /// Why the file itself cannot be used.
    pub error: Option<Exit>,
}

impl Loaded {
    /// A file that is gone was removed on purpose, so its copy is not used.
    pub fn read(path: &Path) -> Result<Self, Exit> {
        Self::parse(path).or_else(|error| match Self::parse(&copy_path(path)?) {
            Ok(copy) if !matches!(path.try_exists(), Ok(false)) => Ok(Loaded { error: Some(error), ..copy }),
            _ => Err(error),
        })
    }

    pub(super) fn parse(path: &Path) -> Result<Self, Exit> {
        let text = files::read(path)?;
        Ok(Loaded {
            config: ConfigFile::parse_any(&text).map_err(|why| invalid(path, &why))?,
            text,
            error: None,
        })
    }
}

fn copy_path(path: &Path) -> Result<PathBuf, Exit> {
    let path = std::path::absolute(path).map_err(Exit::failure)?;
    let hash = hash_parts(&[path.as_os_str().as_encoded_bytes()]);
    Ok(home::state_dir()?.join(format!("valid-{}.toml", hex(&hash[..4]))))
}

/// The texts of the copies, or of the notes of their paths.
fn kept(extension: &str) -> Vec<String> {
    let entries = home::state_dir().ok().and_then(|dir| dir.read_dir().ok());
    let paths = entries.into_iter().flatten().flatten().map(|entry| entry.path());
    let paths = paths.filter(|path| path.extension().is_some_and(|end| end == extension));
    paths.filter_map(|path| files::read(&path).ok()).collect()
}

/// Each file that this user's timers have run or `schedule` has written, as it was last valid.
pub(crate) fn copies() -> Vec<ConfigFile> {
    kept("toml").iter().filter_map(|text| ConfigFile::parse_any(text).ok()).collect()
}

/// The paths of those files. Earlier releases did not note them.
pub(crate) fn known_paths() -> Vec<PathBuf> {
    kept("path").into_iter().map(PathBuf::from).collect()
}

/// Updates the copy of a valid file. A service that has none needs no home directory, and gets none.
pub(crate) fn keep_copy(path: &Path, text: &str, may_create: bool) {
    let kept = copy_path(path).and_then(|copy| match copy.parent() {
        Some(dir) if may_create || copy.exists() => {
            files::make_dir(dir)?;
            files::update(&copy, text, true)?;
            let path = std::path::absolute(path).map_err(Exit::failure)?;
            files::update(&copy.with_extension("path"), &path.to_string_lossy(), true)
        }
        _ => Ok(()),
    });
    if let Err(exit) = kept {
        tracing::debug!(error = %exit.message, "cannot keep a copy of the configuration");
    }
}
