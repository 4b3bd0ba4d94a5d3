//! Reads and writes the file of jobs.

use crate::agent::config::{ConfigFile, HEADER, invalid};
use crate::agent::config_source::{keep_copy, known_paths};
use crate::agent::runner::JOBS_FILE_VARIABLE;
use crate::exit::Exit;
use farshore_core::id::{hash_parts, hex};
use farshore_core::os;
use farshore_sdk::{files, home};
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use toml_edit::DocumentMut;

pub struct JobsFile {
    pub path: PathBuf,
    pub config: ConfigFile,
    /// `None` if the file does not exist yet.
    text: Option<String>,
}

impl JobsFile {
    /// The file of the agent that has started this process, if one has and the file is valid.
    pub fn of_agent() -> Option<Self> {
        Self::read(Some(Path::new(&std::env::var_os(JOBS_FILE_VARIABLE)?))).ok()
    }

    /// Reads the given file, or the usual one. A missing file has no jobs.
    pub fn read(given: Option<&Path>) -> Result<Self, Exit> {
        let named =
            std::env::var_os("FARSHORE_AGENT_CONFIG").filter(|name| !name.is_empty()).map(PathBuf::from);
        let path = given.map(Path::to_owned).or(named).map_or_else(home::jobs_file, Ok)?;
        let path = std::path::absolute(path).map_err(Exit::failure)?;
        let text = read_if_present(&path)?;
        let config = ConfigFile::parse_any(&text.clone().map_or_else(|| template(&path), Ok)?);
        Ok(JobsFile { config: config.map_err(|why| invalid(&path, &why))?, path, text })
    }

    /// The usual file and this user's others, as far as they are valid.
    pub(crate) fn all() -> Vec<Self> {
        let usual = Self::read(None).ok();
        let mut others = known_paths();
        others.retain(|path| usual.as_ref().is_none_or(|usual| usual.path != *path));
        usual.into_iter().chain(others.iter().filter_map(|path| Self::read(Some(path)).ok())).collect()
    }

    pub fn is_usual(&self) -> bool {
        suffix(&self.path).is_empty()
    }

    /// Refuses root the jobs of another user, as under `sudo -E`. Its files in their state would stop them.
    pub fn check_owner(&self) -> Result<(), Exit> {
        let is_others = self.text.is_some()
            && self.is_usual()
            && home::is_borrowed(&self.path)
            && home::is_borrowed(&self.config.state);
        match is_others {
            true => Err(Exit::failure(format!(
                "{} belongs to another user; run this command as that user",
                self.path.display()
            ))),
            false => Ok(()),
        }
    }

    pub(crate) fn document(&self) -> Result<DocumentMut, Exit> {
        let text = self.text.clone().map_or_else(|| template(&self.path), Ok)?;
        text.parse().map_err(|why: toml_edit::TomlError| invalid(&self.path, why.message()))
    }

    /// Replaces the file, unless somebody else has changed it since it was read.
    pub(crate) fn write(&mut self, document: &DocumentMut) -> Result<(), Exit> {
        let text = document.to_string();
        let config = parse(document)?;
        // The file may be a link into a collection of dotfiles.
        let path = self.path.canonicalize().unwrap_or(self.path.clone());
        let dir = path.parent().unwrap_or(Path::new("/"));
        let failed = |why: io::Error| Exit::failure(format!("cannot write {}: {why}", path.display()));
        files::make_dir(dir)?;
        let lock = os::open_dir_lock(dir).map_err(failed)?;
        // A network file system may have no locks on directories.
        let _ = lock.lock();
        if read_if_present(&path)? != self.text {
            return Err(Exit::failure(format!("{} was changed meanwhile; try again", path.display())));
        }
        replace(&path, dir, &text).and_then(|()| os::sync_dir(dir)).map_err(failed)?;
        keep_copy(&self.path, &text, true);
        (self.text, self.config) = (Some(text), config);
        Ok(())
    }
}

pub(crate) fn parse(document: &DocumentMut) -> Result<ConfigFile, Exit> {
    ConfigFile::parse_any(&document.to_string()).map_err(Exit::failure)
}

/// Tells the units and the state of another file from those of the usual one.
pub(crate) fn suffix(path: &Path) -> String {
    let is_usual = home::jobs_file().is_ok_and(|usual| usual == path);
    if is_usual {
        String::new()
    } else {
        format!("-{}", hex(&hash_parts(&[path.as_os_str().as_encoded_bytes()])[..4]))
    }
}

/// A path for a TOML file.
pub(crate) fn path_text(path: &Path) -> Result<String, Exit> {
    let text = path
        .to_str()
        .ok_or_else(|| Exit::failure(format!("{} is not UTF-8, which a job needs", path.display())));
    text.map(String::from)
}

fn read_if_present(path: &Path) -> Result<Option<String>, Exit> {
    if matches!(path.try_exists(), Ok(false)) { Ok(None) } else { files::read(path).map(Some) }
}

fn template(path: &Path) -> Result<String, Exit> {
    let state = home::state_dir()?.join(format!("agent{}", suffix(path)));
    Ok(format!("{HEADER}state = {}\n", toml_edit::Value::from(path_text(&state)?)))
}

/// Keeps the owner and the mode. A new file is private, since its targets may hold passwords.
fn replace(path: &Path, dir: &Path, text: &str) -> io::Result<()> {
    let mut new = tempfile::Builder::new().make_in(dir, |new| os::create_private(new, true))?;
    if let Ok(old) = fs::metadata(path) {
        os::copy_access(&old, new.as_file())?;
    }
    new.write_all(text.as_bytes())?;
    new.as_file().sync_all()?;
    os::replace(&new.into_temp_path(), path)
}
