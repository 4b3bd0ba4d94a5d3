//! Keeps a restore from replacing the settings with which this user's Farshore runs. An old copy of them would
//! undo a recovery.

use farshore_core::os;
use std::path::{Path, PathBuf};

/// The settings that exist below `target`, relative to it. `more` are those in unusual places. It blocks.
pub(super) fn below(target: &Path, more: Vec<PathBuf>) -> Vec<Vec<u8>> {
    let Ok(target) = os::resolve(target) else { return Vec::new() };
    let named = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|dir| dir.is_absolute());
    let config = named.or_else(|| Some(std::env::home_dir()?.join(os::CONFIG_HOME)));
    let usual = config
        .iter()
        .flat_map(|dir| ["defaults.toml", "agent.toml"].map(|name| dir.join("farshore").join(name)));
    let places = usual.chain(more).filter_map(|file| places_of(&file)).flatten();
    let mut found = Vec::from_iter(
        places.filter_map(|place| Some(os::stored_path(place.strip_prefix(&target).ok()?).into_owned())),
    );
    found.sort();
    found.dedup();
    found
}

/// A file may be a link into a collection of dotfiles.
fn places_of(file: &Path) -> Option<[PathBuf; 2]> {
    Some([os::resolve(file.parent()?).ok()?.join(file.file_name()?), os::resolve(file).ok()?])
}
