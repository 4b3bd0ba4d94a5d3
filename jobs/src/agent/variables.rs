//! Reads the saved variables of a job, and tells its own from those that every job has.

use super::config::Job;
use crate::exit::Exit;
use farshore_bucket::environment::Environment;
use farshore_sdk::{files, spawn};
use std::path::PathBuf;

/// Every job gets these besides the proxies and certificates. A name that ends with `*` is a prefix.
pub(crate) const BASIC: [&str; 11] = [
    "HOME",
    "USER",
    "LOGNAME",
    "LANG",
    "LC_*",
    "TZ",
    "TMPDIR",
    "XDG_DATA_HOME",
    "XDG_STATE_HOME",
    "XDG_CACHE_HOME",
    "XDG_RUNTIME_DIR",
];

/// Reads a job's `environment_file`.
pub(crate) fn saved_environment(job: &Job) -> Result<Option<Environment>, Exit> {
    let read = |path: &PathBuf| {
        Environment::parse(&files::read(path)?)
            .map_err(|why| Exit::failure(format!("{}: {why}", path.display())))
    };
    job.environment_file.as_ref().map(read).transpose()
}

pub(crate) fn is_in(list: &[&str], name: &str) -> bool {
    list.iter().any(|entry| entry.strip_suffix('*').map_or(name == *entry, |prefix| name.starts_with(prefix)))
}

/// The names that not every job has.
pub(crate) fn own(variables: &Environment) -> impl Iterator<Item = String> {
    let inherited = spawn::inherited(variables);
    variables.0.keys().filter(move |name| !is_in(&BASIC, name) && !inherited.contains_key(*name)).cloned()
}
