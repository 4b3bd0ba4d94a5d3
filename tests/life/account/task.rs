//! A job or a manual backup, and which of its rules keep a file out.

use super::files::{Disks, SIZE_LIMIT};
use crate::world::is_in;
use std::collections::BTreeSet;

pub const IGNORE_FILE: &str = ".gitignore";
pub const MARKER: &str = "NOBACKUP";

/// What the user can change in a job.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Setting {
    Paths,
    Exclude,
    ExcludeFile,
    Ignore,
    Marker,
    Size,
    OneFileSystem,
}

#[derive(Clone, Debug, Default)]
pub struct Task {
    pub job: Option<String>,
    pub paths: Vec<&'static str>,
    /// A name that is excluded at any depth.
    pub exclude: Option<&'static str>,
    pub switches: BTreeSet<Setting>,
    /// Whether its paths come from a list, which loses and regains its last line.
    pub is_listed: bool,
    pub is_put_only: bool,
    pub keep: &'static str,
}

/// What changes a job's selection without being part of the job.
#[derive(Clone, Default)]
pub struct Lists {
    /// The one line of the exclude file.
    pub excluded: Option<&'static str>,
    pub is_short: bool,
}

impl Task {
    pub fn has(&self, setting: Setting) -> bool {
        self.switches.contains(&setting)
    }

    pub fn sources(&self, lists: &Lists) -> &[&'static str] {
        let is_short = self.is_listed && lists.is_short && self.paths.len() > 1;
        &self.paths[..self.paths.len() - usize::from(is_short)]
    }

    /// The settings that keep a path out now.
    pub fn obstacles(&self, path: &str, disks: &Disks, lists: &Lists) -> BTreeSet<Setting> {
        let Some(source) = self.paths.iter().filter(|source| is_in(path, source)).max() else {
            return [Setting::Paths].into();
        };
        let has_name = |below: &str, name: &str| below.split('/').any(|own| own == name);
        let is_named = |name: Option<&str>| name.is_some_and(|name| has_name(&path[source.len()..], name));
        let dirs =
            || (source.len()..path.len()).filter(|end| path.as_bytes()[*end] == b'/').map(|end| &path[..end]);
        let ignores = |dir: &str| {
            let file = disks.get(&format!("{dir}/{IGNORE_FILE}"));
            let pattern = file.and_then(|file| file.text.lines().next());
            pattern.is_some_and(|pattern| pattern == "*" || has_name(&path[dir.len()..], pattern))
        };
        let all = [
            (Setting::ExcludeFile, is_named(lists.excluded)),
            (Setting::Ignore, dirs().any(ignores)),
            (Setting::Marker, dirs().any(|dir| disks.get(&format!("{dir}/{MARKER}")).is_some())),
            (Setting::Size, disks.get(path).is_some_and(|file| file.text.len() as u64 > SIZE_LIMIT)),
            (Setting::OneFileSystem, disks.crosses(source, path)),
        ];
        let switched = all.into_iter().filter(|(setting, applies)| *applies && self.has(*setting));
        switched
            .map(|(setting, _)| setting)
            .chain(is_named(self.exclude).then_some(Setting::Exclude))
            .collect()
    }
}
