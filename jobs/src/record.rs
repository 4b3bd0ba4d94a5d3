//! The record of a machine's jobs, which each of their snapshots carries. It has no passphrase, no mail
//! password and no value of a variable.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::lease;
use crate::args::Global;
use crate::exit::Exit;
use crate::file::JobsFile;
use crate::input::profile;
use crate::install::identity::Identity;
use crate::monitor::notify::Target;
use crate::output::terminal::warn;
use crate::{edit, environment};
use farshore_client::Repository;
use farshore_client::attachment::Attachment;
use farshore_client::local::user_name;
use farshore_client::snapshot_index::HomeMove;
use farshore_sdk::up::state::State;
use farshore_sdk::{ErrorKind, files, local_cluster};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Longest list of patterns or paths that a record takes.
const LIST_BYTES_MAX: usize = 32 << 10;

/// It is stored as JSON. Later releases may add fields.
#[derive(Serialize, Deserialize, PartialEq)]
pub struct Record {
    /// The host of the jobs that name none.
    pub host: String,
    pub user: String,
    /// The path of the file of jobs, unless it is the usual one.
    pub file: Option<PathBuf>,
    /// The text of that file, without its secrets.
    pub jobs: String,
    /// The names of the variables that `schedule` has saved, by job.
    pub variables: BTreeMap<String, Vec<String>>,
    /// The exclude files and path lists that no job backs up, by their paths.
    pub lists: BTreeMap<String, String>,
    /// The targets of `setup --notify`.
    pub cluster_notify: Vec<String>,
    /// The user's home directory. Earlier releases did not record it.
    pub home: Option<String>,
    #[serde(default)]
    pub moves: Vec<HomeMove>,
}

impl Record {
    fn of(file: &JobsFile, global: &Global) -> Result<Self, Exit> {
        let config = &file.config;
        let mut document = file.document()?;
        for key in ["profile", "password_file", "password_command", "key_file"] {
            document.remove(key);
        }
        let stripped = |targets: &[Target]| Vec::from_iter(targets.iter().map(Target::without_password));
        edit::set_list(&mut document, "notify", &stripped(&config.notify));
        let is_saved = |job: &&Job| job.environment_file == environment::own_path(file, job).ok();
        let variables = config.jobs.iter().filter(is_saved);
        let state = local_cluster::up(global.profile()).and_then(|dir| State::load(&dir).ok()?);
        Ok(Record {
            host: lease::machine_name(config),
            user: user_name(),
            file: (!file.is_usual()).then(|| file.path.clone()),
            jobs: document.to_string(),
            variables: variables.map(|job| (job.name.to_string(), environment::own_names(job))).collect(),
            lists: lists(config),
            home: own_home(),
            moves: Identity::moves(&config.state),
            cluster_notify: stripped(&Target::from_saved(
                &state.map(|state| state.notify).unwrap_or_default(),
            )?),
        })
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    fn encode(&self) -> Result<Vec<u8>, Exit> {
        serde_json::to_vec(self).map_err(Exit::failure)
    }

    /// Whether both are of one file of jobs.
    pub(crate) fn is_of_same_file(&self, other: &Record) -> bool {
        (&self.user, &self.file) == (&other.user, &other.file)
    }
}

/// This user's home, as the paths of jobs have it.
pub(crate) fn own_home() -> Option<String> {
    PathBuf::from_iter(std::env::home_dir()?.components()).into_os_string().into_string().ok()
}

fn lists(config: &ConfigFile) -> BTreeMap<String, String> {
    let is_backed_up =
        |list: &PathBuf| config.jobs.iter().flat_map(|job| &job.paths).any(|path| list.starts_with(path));
    let all = config.jobs.iter().filter_map(Job::backup).flat_map(|backup| backup.input_files());
    let read = |list: PathBuf| Some((list.to_str()?.to_owned(), files::read(&list).ok()?));
    let others = all.filter(|list| list.is_file() && !is_backed_up(list));
    others.filter_map(read).filter(|(_, text)| text.len() <= LIST_BYTES_MAX).collect()
}

/// What a backup attaches to its snapshot, if a job has started it. A file with a mistake gives nothing, so
/// the last valid record stays the newest.
pub fn for_backup(global: &Global) -> Option<Vec<u8>> {
    let file = JobsFile::of_agent()?;
    Record::of(&file, global).and_then(|record| record.encode()).ok()
}

/// Whether a job has made a backup on this machine.
pub fn has_saved(config: &ConfigFile, job: &Job) -> bool {
    config.state_of(job).results().saved_ms.is_some()
}

/// The records in a repository, newest first.
pub(crate) async fn load(repository: &Repository) -> Result<Vec<(Record, Attachment)>, Exit> {
    let all = repository.attachments().await?.into_iter();
    Ok(all.filter_map(|attachment| Some((Record::decode(&attachment.bytes)?, attachment))).collect())
}

/// Puts a change of the jobs into this machine's newest record. That needs an administrator. For others, and
/// after a failure, the next backup carries the change.
pub(crate) async fn update(file: &JobsFile, global: &Global) {
    let updated = async {
        let new = Record::of(file, global)?;
        let access = profile::open_any_key(global).await?;
        let Ok(repository) = access.whole() else { return Ok(()) };
        let is_own = |(old, _): &(Record, _)| old.host == new.host && old.is_of_same_file(&new);
        if let Some((_, old)) =
            load(repository).await?.into_iter().find(is_own).filter(|(old, _)| *old != new)
        {
            repository.replace_attachment(&old, &new.encode()?).await?;
        }
        Ok::<_, Exit>(())
    };
    // Before the first backup here, the record is that of a lost machine with this name.
    let config = &file.config;
    let jobs = &file.config.jobs;
    if config.has_secret()
        && (jobs.is_empty() || jobs.iter().any(|job| has_saved(config, job)))
        && let Err(exit) = Box::pin(updated).await
        && exit.kind() != ErrorKind::Refused
    {
        warn(
            global,
            &format!("a recovery will not know of this change until the next backup: {}", exit.message),
        );
    }
}
