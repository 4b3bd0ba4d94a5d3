//! The user's own directories, and the cluster and repository that commands use unless told otherwise.
#![expect(missing_docs, reason = "the names say it")]

use crate::error::Error;
use crate::files;
use farshore_client::files::own::{JOBS, SECRETS};
use farshore_core::os::{self, MetadataExt};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// An XDG base directory. Without `HOME`, as under `env -i`, the user database names the home.
fn base(variable: &str, in_home: &str) -> Result<PathBuf, Error> {
    let named = std::env::var_os(variable).map(PathBuf::from).filter(|dir| dir.is_absolute());
    let home = || Some(std::env::home_dir().filter(|home| home.is_absolute())?.join(in_home));
    named.or_else(home).ok_or_else(|| Error::failure("this user has no home directory; set HOME"))
}

/// Joins with this system's separator.
fn below(mut dir: PathBuf, names: &str) -> PathBuf {
    dir.extend(names.split('/'));
    dir
}

/// The configuration of all the user's programs.
pub fn config_base() -> Result<PathBuf, Error> {
    base("XDG_CONFIG_HOME", os::CONFIG_HOME)
}

/// The jobs of `farshore schedule`.
pub fn jobs_file() -> Result<PathBuf, Error> {
    Ok(below(config_base()?, "farshore/agent.toml"))
}

/// Where `farshore setup` creates its cluster.
pub(crate) fn cluster_dir() -> Result<PathBuf, Error> {
    Ok(below(base("XDG_DATA_HOME", os::DATA_HOME)?, "farshore/cluster"))
}

/// Passphrases of jobs, and the keys of a machine that has joined. Backups leave it out.
pub fn secrets_dir() -> Result<PathBuf, Error> {
    Ok(below(base(SECRETS.variable, SECRETS.in_home)?, SECRETS.name))
}

/// The records of backups with `--bitmap`.
pub fn bitmaps_dir() -> Result<PathBuf, Error> {
    Ok(below(base("XDG_STATE_HOME", os::STATE_HOME)?, "farshore/bitmaps"))
}

/// The addresses that this user has learnt from each cluster.
pub(crate) fn known_nodes_dir() -> Result<PathBuf, Error> {
    Ok(below(unshared_base("XDG_STATE_HOME", os::STATE_HOME)?, "farshore/nodes"))
}

/// The state and the history of jobs. Backups leave it out.
pub fn state_dir() -> Result<PathBuf, Error> {
    Ok(below(base(JOBS.variable, JOBS.in_home)?, JOBS.name))
}

/// The default directory of the local cache. `None` if this user has no home.
pub fn cache_dir() -> Option<PathBuf> {
    Some(below(unshared_base("XDG_CACHE_HOME", os::CACHE_HOME).ok()?, "farshore"))
}

/// Under `sudo -E`, root uses its own directory, since its files would lock the user out.
fn unshared_base(variable: &str, in_home: &str) -> Result<PathBuf, Error> {
    let dir = base(variable, in_home)?;
    Ok(if is_borrowed(&dir) { Path::new("/root").join(in_home) } else { dir })
}

/// Whether root runs this, and the path is another user's or would be created in another user's directory.
pub fn is_borrowed(path: &Path) -> bool {
    os::is_root()
        && path.ancestors().find_map(|path| path.metadata().ok()).is_some_and(|found| found.uid() != 0)
}

/// The contents of `defaults.toml`.
#[derive(Serialize, Deserialize, PartialEq)]
#[serde(deny_unknown_fields)]
pub struct Defaults {
    pub profile: PathBuf,
    pub repository: String,
    /// Opens that repository if no other secret is given.
    pub key_file: Option<PathBuf>,
}

impl Defaults {
    pub fn path() -> Result<PathBuf, Error> {
        Ok(below(config_base()?, "farshore/defaults.toml"))
    }

    pub fn load() -> Result<Option<Self>, Error> {
        let Some(path) = Self::path().ok().filter(|path| path.exists()) else { return Ok(None) };
        files::read_toml(&path).map(Some)
    }

    pub fn save(&self) -> Result<(), Error> {
        let path = Self::path()?;
        let text = toml::to_string(self).map_err(Error::failure)?;
        path.parent().map_or(Ok(()), files::make_dir)?;
        files::write(
            &path,
            &format!("# Used when neither --profile nor FARSHORE_PROFILE is given.\n{text}"),
            false,
        )
    }
}

/// The profile to connect with, which may be that of the [`Defaults`].
pub fn require_profile(profile: Option<&Path>, is_default: bool) -> Result<&Path, Error> {
    let Some(path) = profile else {
        return Err(Error::failure(
            "no cluster specified: run `farshore setup` or `farshore join`, or give --profile FILE or set FARSHORE_PROFILE; \
             without a cluster, --store reads the stores. A Linux machine that was invited with --sudo needs sudo",
        ));
    };
    if is_default && matches!(path.try_exists(), Ok(false)) {
        return Err(Error::failure(format!(
            "the default cluster is gone: {} does not exist. Continue from its stores with `farshore setup --recover STORE...`",
            path.display()
        )));
    }
    Ok(path)
}

/// The name of the repository, unless there is none.
pub fn require_repository(name: Option<&str>) -> Result<&str, Error> {
    let given = name.filter(|name| !name.is_empty());
    given.ok_or_else(|| Error::failure("no repository specified: give -r NAME or set FARSHORE_REPOSITORY; `farshore setup` or `farshore join` sets a default one"))
}
