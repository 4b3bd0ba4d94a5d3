//! Reads what the index needs from the record of jobs that the command attaches to a snapshot.

use super::Saved;
use crate::format::path_list::summary_root;
use crate::format::tree::name_is_sound;
use crate::paths::{PathMap, overlap};
use crate::pattern::{Case, Pattern};
use farshore_core::os;
use serde::{Deserialize, Serialize};

/// A recovery has given a machine's home directory another path.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct HomeMove {
    /// When, in Unix milliseconds.
    pub at_ms: u64,
    /// The machine's name.
    pub machine: String,
    /// The old path.
    pub from: String,
    /// The new path.
    pub to: String,
}

impl HomeMove {
    /// Whether both paths are absolute and plain, and neither lies within the other.
    pub fn is_valid(&self) -> bool {
        let is_plain = |path: &str| {
            path.strip_prefix('/')
                .is_some_and(|rest| rest.split('/').all(|name| name_is_sound(name.as_bytes())))
        };
        is_plain(&self.from) && is_plain(&self.to) && !overlap(self.from.as_bytes(), self.to.as_bytes())
    }
}

/// The jobs of one file.
#[derive(Deserialize)]
pub(super) struct JobsRecord {
    /// The host of the jobs that name none.
    pub host: String,
    pub user: String,
    pub file: Option<String>,
    #[serde(rename = "jobs")]
    text: String,
    #[serde(default)]
    pub moves: Vec<HomeMove>,
    #[serde(skip)]
    pub all: Vec<RecordedJob>,
}

#[derive(Deserialize)]
struct JobsFile {
    #[serde(default)]
    job: Vec<RecordedJob>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
pub(super) struct RecordedJob {
    pub name: String,
    id: Option<String>,
    pub repository: Option<String>,
    pub paths: Vec<String>,
    flags: Vec<String>,
    hooks: toml::Table,
}

impl JobsRecord {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let record: JobsRecord = serde_json::from_slice(bytes).ok()?;
        Some(JobsRecord { all: toml::from_str::<JobsFile>(&record.text).ok()?.job, ..record })
    }

    pub(crate) fn job(&self, id: &str) -> Option<&RecordedJob> {
        self.all.iter().find(|job| job.has_id(id))
    }
}

impl RecordedJob {
    /// A table that was copied with its `id` goes by its name.
    pub(crate) fn has_id(&self, id: &str) -> bool {
        self.name == id || self.id.as_deref() == Some(id)
    }

    fn values<'a>(&'a self, long: &'a str, short: &'a str) -> impl Iterator<Item = &'a str> {
        let flags = self.flags.iter().take_while(|flag| *flag != "--").enumerate();
        flags.filter_map(move |(at, flag)| match flag == long || flag == short {
            true => self.flags.get(at + 1).map(String::as_str),
            false => flag.strip_prefix(long)?.strip_prefix('='),
        })
    }

    pub fn host(&self) -> Option<&str> {
        self.values("--host", "-H").last()
    }

    /// Whether a hook may create or mount its paths, so that they exist only while it runs.
    pub(crate) fn prepares_paths(&self) -> bool {
        self.hooks.contains_key("before")
    }

    pub(crate) fn is_dump(&self) -> bool {
        self.flags.iter().any(|flag| flag == "--stdin-from-command")
    }

    /// Its local paths that its `last` snapshot does not have. A move of the home changes only those of the snapshot.
    pub(crate) fn paths_outside(&self, last: &Saved) -> Vec<Vec<u8>> {
        let info = last.info();
        let is_new = |path: &String| last.recorded_job().is_none_or(|then| !then.paths.contains(path));
        let saved =
            PathMap(info.paths.iter().map(|path| (summary_root(path).unwrap_or(path).into(), ())).collect());
        let is_renamed = self.is_dump() || self.values("--as", "--as").next().is_some();
        let local = self.paths.iter().filter(|path| !is_renamed && path.starts_with('/') && is_new(path));
        local.map(|path| os::normalize(path.as_bytes())).filter(|path| saved.holder(path).is_none()).collect()
    }

    pub(crate) fn excludes(&self) -> Vec<Pattern> {
        let parse = |text: &str| Pattern::parse_negatable(text.as_bytes(), Case::Kept).ok();
        self.values("--exclude", "-e").filter_map(parse).collect()
    }
}
