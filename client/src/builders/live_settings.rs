//! Keeps a restore from replacing the settings with which this user's Farshore runs. An old copy of them would
//! undo a recovery.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The settings that exist below `target`, relative to it. `more` are those in unusual places. It blocks.
pub(super) fn below(target: &Path, more: Vec<PathBuf>) -> Vec<Vec<u8>> {
    let Ok(target) = target.canonicalize() else { return Vec::new() };
    let named = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let config = named.or_else(|| Some(std::env::home_dir()?.join(".config")));
    let usual = config
        .iter()
        .flat_map(|dir| ["defaults.toml", "agent.toml"].map(|name| dir.join("farshore").join(name)));
    let places = usual.chain(more).filter_map(|file| places_of(&file)).flatten();
    let mut found = Vec::from_iter(
        places.filter_map(|place| Some(place.strip_prefix(&target).ok()?.as_os_str().as_bytes().to_vec())),
    );
    found.sort();
    found.dedup();
    found
}

/// A file may be a link into a collection of dotfiles.
fn places_of(file: &Path) -> Option<[PathBuf; 2]> {
    Some([file.parent()?.canonicalize().ok()?.join(file.file_name()?), file.canonicalize().ok()?])
}
