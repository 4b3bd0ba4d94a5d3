//! The user's own directories, and the cluster and repository that commands use unless told otherwise.

use super::{files, secret};
use crate::args::Global;
use crate::exit::Exit;
use farshore_client::files::own::{JOBS, SECRETS};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// An XDG base directory. Without `HOME`, as under `env -i`, the user database names the home.
fn base(variable: &str, in_home: &str) -> Result<PathBuf, Exit> {
    let named = std::env::var_os(variable).map(PathBuf::from).filter(|dir| dir.is_absolute());
    let home = || Some(std::env::home_dir().filter(|home| home.is_absolute())?.join(in_home));
    named.or_else(home).ok_or_else(|| Exit::failure("this user has no home directory; set HOME"))
}

/// The configuration of all the user's programs.
pub(crate) fn config_base() -> Result<PathBuf, Exit> {
    base("XDG_CONFIG_HOME", ".config")
}

/// The jobs of `farshore schedule`.
pub(crate) fn jobs_file() -> Result<PathBuf, Exit> {
    Ok(config_base()?.join("farshore/agent.toml"))
}

/// Where `farshore setup` creates its cluster.
pub(crate) fn cluster_dir() -> Result<PathBuf, Exit> {
    Ok(base("XDG_DATA_HOME", ".local/share")?.join("farshore/cluster"))
}

/// Passphrases of jobs, and the keys of a machine that has joined. Backups leave it out.
pub(crate) fn secrets_dir() -> Result<PathBuf, Exit> {
    Ok(base(SECRETS.variable, SECRETS.in_home)?.join(SECRETS.name))
}

/// The records of backups with `--bitmap`.
pub(crate) fn bitmaps_dir() -> Result<PathBuf, Exit> {
    Ok(base("XDG_STATE_HOME", ".local/state")?.join("farshore/bitmaps"))
}

/// The addresses that this user has learnt from each cluster.
pub(crate) fn known_nodes_dir() -> Result<PathBuf, Exit> {
    Ok(base("XDG_STATE_HOME", ".local/state")?.join("farshore/nodes"))
}

/// The state and the history of jobs. Backups leave it out.
pub(crate) fn state_dir() -> Result<PathBuf, Exit> {
    Ok(base(JOBS.variable, JOBS.in_home)?.join(JOBS.name))
}

/// The contents of `defaults.toml`.
#[derive(Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub(crate) struct Defaults {
    pub profile: PathBuf,
    pub repository: String,
    /// Opens that repository if no other secret is given.
    pub key_file: Option<PathBuf>,
}

impl Defaults {
    pub fn path() -> Result<PathBuf, Exit> {
        Ok(config_base()?.join("farshore/defaults.toml"))
    }

    pub fn load() -> Result<Option<Self>, Exit> {
        let Some(path) = Self::path().ok().filter(|path| path.exists()) else { return Ok(None) };
        files::read_toml(&path).map(Some)
    }

    pub fn save(&self) -> Result<(), Exit> {
        let (path, text) = (Self::path()?, toml::to_string(self).map_err(Exit::failure)?);
        path.parent().map_or(Ok(()), files::make_dir)?;
        files::write(
            &path,
            &format!("# Used when neither --profile nor FARSHORE_PROFILE is given.\n{text}"),
            false,
        )
    }

    /// Fills in what the flags and the environment leave open.
    pub fn apply(self, global: &mut Global) {
        (global.profile, global.is_default_profile) = (Some(self.profile), true);
        let is_default = *global.repo.get_or_insert_with(|| self.repository.clone()) == self.repository;
        if is_default && global.stores.is_empty() && !secret::is_given(global) {
            global.key_file = self.key_file;
        }
    }
}
