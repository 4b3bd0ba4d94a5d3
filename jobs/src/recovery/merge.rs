//! Adds the jobs and the notification targets of a record to this machine's file of jobs.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::lease;
use crate::args::{BackupFlags, Global, JobArgs};
use crate::exit::Exit;
use crate::file::{self, JobsFile, path_text};
use crate::input::disk_source;
use crate::install::identity::Identity;
use crate::monitor::notify::Target;
use crate::record::Record;
use crate::{edit, environment};
use farshore_client::local::host_name;
use farshore_core::id::{hash_parts, hex};
use farshore_core::topology::Name;
use farshore_sdk::up::state::State;
use farshore_sdk::{files, local_cluster};
use std::path::Path;
use toml_edit::{DocumentMut, Item, Table};

/// A record that has passed the checks of a file of jobs.
pub(super) struct Recorded<'a> {
    record: &'a Record,
    config: ConfigFile,
    document: DocumentMut,
}

impl<'a> Recorded<'a> {
    pub(crate) fn parse(record: &'a Record) -> Result<Self, Exit> {
        let unreadable = |why: &str| {
            Exit::failure(format!(
                "the jobs of {} cannot be read, and may need a later release: {why}",
                record.host
            ))
        };
        let document = record.jobs.parse().map_err(|why: toml_edit::TomlError| unreadable(why.message()))?;
        let config = file::parse(&document).map_err(|exit| unreadable(&exit.message))?;
        Ok(Recorded { record, config, document })
    }

    /// Adds the jobs that `file` lacks to its document, and returns their names.
    pub(crate) fn add_jobs(&self, document: &mut DocumentMut, file: &JobsFile) -> Result<Vec<Name>, Exit> {
        // Jobs may be written as an array of inline tables.
        let tables = self.document.get("job").cloned().and_then(|jobs| jobs.into_array_of_tables().ok());
        let mut added = Vec::new();
        let default = document.get("repository").and_then(Item::as_str).map(String::from);
        for (job, table) in self.config.jobs.iter().zip(tables.unwrap_or_default()) {
            if file.config.jobs.iter().any(|own| own.name == job.name || own.id() == job.id()) {
                continue;
            }
            let mut table = unplaced(table);
            let repository = job.repository.clone().or(self.config.repository.clone());
            edit::set(
                &mut table,
                "repository",
                repository.filter(|name| Some(name) != default.as_ref()).map(Into::into),
            );
            if self.record.variables.contains_key(job.name.as_str()) {
                edit::set(
                    &mut table,
                    "environment_file",
                    Some(path_text(&environment::own_path(file, job)?)?.into()),
                );
            }
            self.replace_lists(&mut table, file)?;
            edit::jobs(document)?.push(table);
            added.push(job.name.clone());
        }
        Ok(added)
    }

    /// On a machine that has snapshots of its own, a recovered job goes on under its old host name.
    pub(crate) fn keep_host(&self, document: &mut DocumentMut, job: &Job) -> Result<(), Exit> {
        let own = Identity::machine(&job.state);
        if lease::host(job) == own && self.record.host != own {
            let disks = job.backup().and_then(|args| disk_source::parse(&args).ok()?);
            let host = disks.map_or_else(host_name, |disks| disks.host_name());
            let backup = BackupFlags::only("host", vec![host.replacen(&host_name(), &self.record.host, 1)]);
            edit::apply(document, job.name.as_str(), &JobArgs { backup, ..JobArgs::default() })?;
        }
        Ok(())
    }

    /// A record must not choose where a file is written, so a lost list gets a place beside the jobs.
    fn replace_lists(&self, job: &mut Table, file: &JobsFile) -> Result<(), Exit> {
        let flags =
            job.get_mut("flags").and_then(Item::as_array_mut).into_iter().flat_map(|flags| flags.iter_mut());
        for flag in flags {
            let word = flag.as_str().unwrap_or_default();
            let path = word.split_once('=').filter(|_| word.starts_with("--")).map_or(word, |(_, path)| path);
            if Path::new(path).exists() {
                continue;
            }
            let Some(text) = self.record.lists.get(path) else {
                continue;
            };
            let copy =
                file.path.with_file_name(format!("list-{}.txt", hex(&hash_parts(&[path.as_bytes()])[..4])));
            copy.parent().map_or(Ok(()), files::make_dir).and_then(|()| files::write(&copy, text, true))?;
            *flag = word.replace(path, &path_text(&copy)?).into();
        }
        Ok(())
    }

    /// Adds the settings for all jobs that the document lacks. Returns the secrets that must be given again.
    pub(crate) fn add_settings(&self, document: &mut DocumentMut, file: &JobsFile) -> Vec<String> {
        for key in ["at_once", "notify_after", "summary"] {
            let value = if document.contains_key(key) {
                None
            } else {
                self.document.get(key).and_then(Item::as_value)
            };
            value.into_iter().for_each(|value| edit::set(document.as_table_mut(), key, Some(value.clone())));
        }
        if !file.config.notify.is_empty() || self.config.notify.is_empty() {
            return Vec::new();
        }
        let (targets, missing) = with_passwords(&self.config.notify, "schedule");
        edit::set_list(document, "notify", &targets);
        missing
    }

    /// Gives a cluster on this machine its targets, unless it has some. Returns the same as `add_settings`.
    pub(crate) fn add_cluster_targets(&self, global: &Global) -> Result<Vec<String>, Exit> {
        let (targets, mut missing) =
            with_passwords(&Target::from_saved(&self.record.cluster_notify)?, "setup");
        if targets.is_empty() {
            return Ok(Vec::new());
        }
        let Some(dir) = local_cluster::up(global.profile()) else {
            return Ok(Vec::new());
        };
        State::change(
            &dir,
            |state| if state.notify.is_empty() { state.notify = targets } else { missing.clear() },
        )?;
        Ok(missing)
    }
}

/// A table remembers its place in its document, which would put it among the tables of another job.
fn unplaced(table: Table) -> Table {
    let mut copy = Table::new();
    *copy.decor_mut() = table.decor().clone();
    for (key, item) in table {
        copy.insert(&key, if let Item::Table(inner) = item { unplaced(inner).into() } else { item });
    }
    copy
}

/// A record must not name a file whose text goes to a mail server, so its targets are stripped again.
fn with_passwords(targets: &[Target], command: &str) -> (Vec<String>, Vec<String>) {
    let mut all = Vec::new();
    let mut missing = Vec::new();
    for target in targets.iter().filter_map(|target| target.without_password().parse::<Target>().ok()) {
        let whole = target.with_password();
        missing.extend(whole.is_none().then(|| {
            format!("the password for {target}:\n    FARSHORE_SMTP=smtps://USER:PASSWORD@HOST farshore {command} --notify mailto:ADDRESS")
        }));
        all.push(whole.unwrap_or(target).secret_text().to_owned());
    }
    (all, missing)
}
