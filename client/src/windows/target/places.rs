//! Finds the place of each entry below the target.
//!
//! An entry keeps its name if its directory lists exactly that name, or if the name is ordinary and leads to
//! nothing. Otherwise it gets a substitute. The file system thus decides which names are the same, by case or as
//! short names, and no entry replaces one that is spelled differently, even from an earlier restore.

use super::names::{is_ordinary, is_possible, may_be_substitute, substitute};
use crate::files::RelPath;
use crate::files::source::join;
use crate::files::syscalls::{is_above_volumes, list_names, locate};
use farshore_core::id::sum_parts;
use farshore_core::os::{self, win32};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The directories that are remembered, so that not every file walks down from the root.
const DIRS_KNOWN_MAX: usize = 1_024;

#[derive(Default)]
pub(super) struct Places {
    /// A verbatim path. Without one, each entry goes to its own drive or share.
    root: Option<PathBuf>,
    dirs: BTreeMap<RelPath, PathBuf>,
    /// The saved name of each place that is a substitute, or looks like one.
    owners: BTreeMap<PathBuf, Vec<u8>>,
    /// The entries that have kept or got a substitute.
    renamed: BTreeSet<RelPath>,
    /// The entries for whose sake another needs a substitute.
    namesakes: BTreeSet<PathBuf>,
    /// A hash of each entry that a dry run would have created, with its name in lower case.
    previewed: BTreeSet<[u8; 8]>,
    pub notices: Vec<String>,
}

impl Places {
    pub(crate) fn below(root: Option<PathBuf>) -> Self {
        Places { root, ..Places::default() }
    }

    /// Whether it is a directory that only leads to drives or shares.
    pub(crate) fn is_virtual(&self, path: &RelPath) -> bool {
        self.root.is_none() && is_above_volumes(&join(b"/", path.as_bytes()))
    }

    /// The place of an existing directory, to which no link or junction below the root leads.
    pub fn dir(&mut self, path: &RelPath) -> io::Result<PathBuf> {
        if let Some(known) = self.dirs.get(path).or(self.root.as_ref().filter(|_| path.split().is_none())) {
            return Ok(known.clone());
        }
        let place = self.entry(path)?;
        if !place.symlink_metadata()?.is_dir() {
            return Err(io::Error::new(
                ErrorKind::NotADirectory,
                "a file, link or junction is in the way of a directory",
            ));
        }
        if self.dirs.len() >= DIRS_KNOWN_MAX {
            self.forget_dirs();
        }
        self.dirs.insert(path.clone(), place.clone());
        Ok(place)
    }

    pub(crate) fn forget_dirs(&mut self) {
        self.dirs.clear();
    }

    /// Where an entry is, or would be created now.
    pub fn entry(&mut self, path: &RelPath) -> io::Result<PathBuf> {
        let (parent, name) = path.split().ok_or(ErrorKind::IsADirectory)?;
        if self.is_virtual(&parent) {
            let is_plain = path.parts().all(|name| is_possible(name) && is_ordinary(name));
            let volume = if is_plain { locate(&join(b"/", path.as_bytes())).ok() } else { None };
            return volume
                .ok_or_else(|| io::Error::other("it is on no drive or share; restore it into a directory"));
        }
        let dir = self.dir(&parent)?;
        let own = (is_possible(name) && !self.renamed.contains(path)).then(|| name.to_vec());
        for local in own.into_iter().chain((0..=u8::MAX).map(|attempt| substitute(name, attempt))) {
            let place = dir.join(os::from_bytes(&local));
            if is_usable(&place, &local)? && (!may_be_substitute(&local) || self.claim(&place, name)) {
                return Ok(place);
            } else if local == name
                && let Ok(Some(listed)) = win32::listed_name(&place)
            {
                self.namesakes.insert(dir.join(listed));
            }
        }
        Err(io::Error::other("every name for it is taken"))
    }

    pub(crate) fn check_extra(&mut self, path: &RelPath) -> io::Result<()> {
        let why = "it is kept, because the snapshot has its name in another case; rename or remove it, and restore again";
        let place = self.entry(path)?;
        if self.namesakes.contains(&place) { Err(io::Error::other(why)) } else { Ok(()) }
    }

    fn claim(&mut self, place: &Path, name: &[u8]) -> bool {
        self.owners.entry(place.into()).or_insert_with(|| name.into()) == name
    }

    /// Creates or changes an entry, and reports once if that has a substitute.
    pub fn write(
        &mut self,
        path: &RelPath,
        write: impl FnOnce(&Path) -> io::Result<()>,
    ) -> io::Result<PathBuf> {
        let place = self.entry(path)?;
        write(&place)?;
        if let &[letter] = path.as_bytes()
            && *os::stored_path(&place) == [b'/', letter, b'/', letter]
        {
            self.notices.push(format!(r"the files of drive {path} go to {path}:\{path}; with the target /, they return to their own places"));
        }
        self.note_rename(path, &place);
        Ok(place)
    }

    /// Like [`Self::write`], for a dry run. The file system cannot compare names that it has not got.
    pub(crate) fn preview(&mut self, path: &RelPath) -> io::Result<()> {
        if self.is_virtual(path) {
            return Ok(());
        }
        let Some((parent, name)) = path.split() else { return Ok(()) };
        match self.write(path, |_| Ok(())) {
            Ok(place) if place.symlink_metadata().is_ok() => return Ok(()),
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
                return Err(error);
            }
            _ => {}
        }
        let folded =
            sum_parts(&[&join(parent.as_bytes(), String::from_utf8_lossy(name).to_lowercase().as_bytes())]);
        if !(is_possible(name) && is_ordinary(name) && self.previewed.insert(folded)) {
            self.note_rename(path, &os::from_bytes(&substitute(name, 0)));
        }
        Ok(())
    }

    fn note_rename(&mut self, path: &RelPath, place: &Path) {
        if let Some((local, (_, name))) = place.file_name().zip(path.split())
            && local.as_encoded_bytes() != name
            && self.renamed.insert(path.clone())
        {
            let why = match is_possible(name) && is_ordinary(name) {
                true => "Windows takes its name for that of another entry",
                false => "Windows does not allow its name",
            };
            self.notices.push(format!("{path}: renamed to {}, because {why}", local.display()));
        }
    }

    /// Lists a directory, with the saved names in place of their substitutes.
    pub fn names(&mut self, dir: &RelPath) -> io::Result<Vec<Vec<u8>>> {
        let place = self.dir(dir)?;
        let saved =
            |name: Vec<u8>| self.owners.get(&place.join(os::from_bytes(&name))).cloned().unwrap_or(name);
        Ok(BTreeSet::from_iter(list_names(&place)?.into_iter().map(saved)).into_iter().collect())
    }
}

fn is_usable(place: &Path, name: &[u8]) -> io::Result<bool> {
    match win32::listed_name(place) {
        Ok(Some(listed)) => Ok(listed.as_encoded_bytes() == name),
        Ok(None) => Ok(is_ordinary(name)),
        Err(error) if error.kind() == ErrorKind::InvalidFilename => Ok(false),
        // A user may pass through a directory without the right to list it.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && place.is_dir() => Ok(true),
        Err(error) => Err(error),
    }
}
