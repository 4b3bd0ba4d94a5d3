//! The paths that make a job's backups incomplete. They are grouped so that each group is one problem, of
//! which the user is told when it begins and when it ends, and not every night.

use crate::output::text::count;
use farshore_core::os;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Further groups are merged.
const GROUPS_MAX: usize = 20;
/// The paths that a description names.
pub(super) const NAMED_MAX: usize = 3;
/// Hidden directories that many programs share, each with the depth of a program's own directory below it.
const SHARED_DIRS: [(&str, usize); 4] = [(".cache", 1), (".config", 1), (".local", 2), (".var", 2)];

/// A path as the summary of a backup lists it.
#[derive(Deserialize, Clone)]
pub(crate) struct Gap {
    pub path: String,
    /// `None` if it changed while it was read.
    pub error: Option<String>,
    /// Whether a question names it.
    #[serde(default)]
    pub left_out: bool,
}

#[derive(Serialize, Deserialize, Clone, Default, PartialEq, Eq)]
#[serde(default)]
pub(crate) struct Gaps {
    /// The unreadable paths with their errors, by the time at which they were first found.
    unreadable: BTreeMap<u64, BTreeMap<String, String>>,
    /// The files that changed, by their area.
    changed: BTreeMap<String, BTreeSet<String>>,
    /// What else is wrong, by a name for it.
    other: BTreeMap<String, String>,
}

/// One problem.
pub(crate) struct Group {
    pub name: String,
    pub text: String,
    pub is_intermittent: bool,
}

impl Gaps {
    /// The gaps after a backup of these `sources`.
    pub(crate) fn after(&self, found: &[Gap], sources: &[PathBuf], now_ms: u64) -> Gaps {
        let mut gaps = Gaps::default();
        let found = || found.iter().filter(|gap| !gap.left_out);
        let since = |path: &String| {
            self.unreadable.iter().find(|(_, paths)| paths.contains_key(path)).map(|(since, _)| *since)
        };
        let is_full = self.unreadable.len() >= GROUPS_MAX
            && found().any(|gap| gap.error.is_some() && since(&gap.path).is_none());
        for Gap { path, error, .. } in found().cloned() {
            let Some(error) = error else {
                let area = Some(area(Path::new(&path), sources))
                    .filter(|area| gaps.changed.len() < GROUPS_MAX || gaps.changed.contains_key(area));
                gaps.changed.entry(area.unwrap_or_default()).or_default().insert(path);
                continue;
            };
            // Once there are too many groups, the newest one joins the new paths.
            let known =
                since(&path).filter(|since| !is_full || Some(since) != self.unreadable.keys().next_back());
            gaps.unreadable.entry(known.unwrap_or(now_ms)).or_default().insert(path, error);
        }
        gaps
    }

    pub(crate) fn add(&mut self, name: &str, text: String) {
        self.other.insert(name.into(), text);
    }

    /// The paths and areas that the user would have to accept.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &String> {
        let unreadable = self.unreadable.values().flat_map(BTreeMap::keys);
        unreadable.chain(self.changed.keys().filter(|area| !area.is_empty()))
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = Group> {
        let group = |name: &dyn ToString, text, is_intermittent| Group {
            name: name.to_string(),
            text,
            is_intermittent,
        };
        let unreadable = self.unreadable.iter().filter_map(move |(since, paths)| {
            let text = format!("{} could not be read ({})", named(paths.keys()), paths.values().next()?);
            Some(group(since, text, false))
        });
        let changed = self.changed.iter().map(move |(area, paths)| {
            group(area, format!("{} changed during the backup", named(paths.iter())), true)
        });
        unreadable
            .chain(changed)
            .chain(self.other.iter().map(move |(name, text)| group(name, text.clone(), false)))
    }
}

fn named<'a>(paths: impl ExactSizeIterator<Item = &'a String>) -> String {
    let more = paths.len().saturating_sub(NAMED_MAX) as u64;
    let named = Vec::from_iter(paths.take(NAMED_MAX).map(String::as_str)).join(", ");
    if more == 0 { named } else { format!("{named} and {}", count(more, "other path")) }
}

/// Where the program that changes a file changes others too, on other nights: its hidden directory, or else
/// the file's directory. A file at the top of a source stands alone.
fn area(file: &Path, sources: &[PathBuf]) -> String {
    let file = &*os::local_path(file.as_os_str().as_encoded_bytes());
    let dir = file.parent().unwrap_or(file);
    let top = sources
        .iter()
        .filter(|source| file.starts_with(source))
        .max()
        .map_or(0, |source| source.iter().count());
    let hidden = dir
        .iter()
        .enumerate()
        .skip(top.saturating_sub(1))
        .find(|(_, name)| name.as_encoded_bytes().starts_with(b"."));
    let area: PathBuf = match hidden {
        Some((at, name)) => {
            let depth = SHARED_DIRS.iter().find(|(shared, _)| name == *shared).map_or(0, |(_, depth)| *depth);
            file.iter().take(at + 1 + depth).collect()
        }
        None if dir.iter().count() <= top => file.into(),
        None => dir.into(),
    };
    String::from_utf8_lossy(&os::stored_path(&area)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_of_one_program_are_one_area() {
        for (file, expected) in [
            (".mozilla/firefox/x.default/storage/a.sqlite", ".mozilla"),
            (".config/chromium/Default/Cookies", ".config/chromium"),
            (".local/share/mail/db/1", ".local/share/mail"),
            (".config/app.ini", ".config/app.ini"),
            ("vm/disks/a.qcow2", "vm/disks"),
            (".bash_history", ".bash_history"),
            ("shop.db", "shop.db"),
        ] {
            let home = Path::new("/home/me");
            assert_eq!(Path::new(&area(&home.join(file), &[home.into()])), home.join(expected));
        }
    }

    #[test]
    fn a_new_path_is_a_new_problem_however_many_there_are() {
        let mut gaps = Gaps::default();
        let mut found = Vec::new();
        let mut seen = BTreeSet::new();
        for night in 0..100 {
            found.push(Gap { path: format!("/{night}"), error: Some("denied".into()), left_out: false });
            gaps = gaps.after(&found, &[], 2 * night);
            assert_eq!(gaps.groups().filter(|group| seen.insert(group.name.clone())).count(), 1);
            assert!(gaps.after(&found, &[], 2 * night + 1) == gaps && gaps.groups().count() <= GROUPS_MAX);
        }
    }
}
