//! Saves the directory and the variables that a job depends on, since a timer has neither.

use crate::agent::config::{ConfigFile, Hook, Job};
use crate::agent::shell;
use crate::agent::variables::{BASIC, is_in, own, saved_environment};
use crate::args::{Global, JobArgs};
use crate::edit;
use crate::edit::given_hooks;
use crate::exit::Exit;
use crate::file::{JobsFile, path_text, suffix};
use farshore_bucket::environment::Environment;
use farshore_client::bucket::ObjectUrl;
use farshore_client::nbd::NbdUrl;
use farshore_core::os;
use farshore_sdk::{files, home, local_cluster, spawn};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use toml_edit::DocumentMut;

/// What the usual dump commands, hooks and password managers read.
const OF_COMMANDS: [&str; 17] = [
    "PG*",
    "MYSQL_*",
    "MARIADB_*",
    "REDISCLI_*",
    "DOCKER_*",
    "CONTAINER_HOST",
    "KUBECONFIG",
    "LIBVIRT_*",
    "RCLONE_*",
    "GNUPGHOME",
    "PASSWORD_STORE_*",
    "DBUS_SESSION_BUS_ADDRESS",
    "LD_LIBRARY_PATH",
    "PYTHONPATH",
    "VIRTUAL_ENV",
    "JAVA_HOME",
    SSH_AGENT,
];
const OF_BUCKETS: [&str; 3] = ["AWS_*", "AZURE_*", "GOOGLE_*"];
const SSH_AGENT: &str = "SSH_AUTH_SOCK";
/// A login sets these, so nobody has to remember them.
const OF_LOGIN: [&str; 2] = [SSH_AGENT, "DBUS_SESSION_BUS_ADDRESS"];
/// The agent or the shell sets these for each run. A command that names one gets no old value.
const SET_BY_RUN: [&str; 5] = ["FARSHORE_*", "PWD", "OLDPWD", "SHLVL", "_"];

/// The variables of a job, not yet written.
pub(crate) struct Saved {
    path: PathBuf,
    variables: Environment,
}

/// The hooks and the dump command of a job.
fn commands(job: &Job) -> Vec<String> {
    let dump = Some(job.dump_command().join(" ")).filter(|dump| !dump.is_empty());
    Hook::ALL.into_iter().filter_map(|hook| job.hooks.get(hook)).map(String::from).chain(dump).collect()
}

/// Whether a job runs anything that may depend on its directory or its variables.
pub(crate) fn runs_commands(config: &ConfigFile, job: &Job) -> bool {
    !commands(job).is_empty() || config.password_command.is_some() || job.paths.iter().any(NbdUrl::is_url)
}

/// The names in `$NAME` and `${NAME}`, and on Windows in `%NAME%` and `%NAME(x86)%`.
fn named_variables(text: &str) -> impl Iterator<Item = &str> {
    let is_end = |c: char| !c.is_ascii_alphanumeric() && c != '_';
    let has_suffix = move |name: &&str| {
        let parts = name.strip_suffix(')').and_then(|name| name.split_once('('));
        parts.is_some_and(|(stem, suffix)| {
            !stem.is_empty() && !stem.contains(is_end) && !suffix.contains(is_end)
        })
    };
    let rests = text.split(['$', os::VARIABLE_SIGN]).skip(1);
    rests.filter_map(move |rest| {
        Some(rest).filter(has_suffix).or(rest.trim_start_matches('{').split(is_end).next())
    })
}

/// What a change does to a job's commands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// None is given.
    Keeps,
    /// A hook is given, and others stay.
    AddsHook,
    /// The first hook or the dump command is given, and others stay.
    AddsSource,
    /// The job is new, or none of its commands stays.
    Replaces,
}

impl Change {
    fn of(old: Option<&Job>, job: &Job, args: &JobArgs) -> Self {
        let Some(old) = old else { return Change::Replaces };
        let stays = |hook| old.hooks.get(hook).is_some() && given_hooks(args).all(|(given, _)| given != hook);
        let some_stay =
            Hook::ALL.into_iter().any(stays) || !old.dump_command().is_empty() && args.paths.is_empty();
        let given = || given_hooks(args).filter(|(_, text)| !text.is_empty()).map(|(hook, _)| hook);
        let has_dump = !args.paths.is_empty() && !job.dump_command().is_empty();
        match (has_dump || given().next().is_some(), some_stay) {
            (false, _) => Change::Keeps,
            (true, false) => Change::Replaces,
            _ if has_dump || given().any(|hook| hook == Hook::Before) => Change::AddsSource,
            _ => Change::AddsHook,
        }
    }
}

/// Sets the job's directory and environment in the document. Commands that stay keep theirs, also if those are
/// the timer's. Returns the variables, if they are to be written.
pub(crate) fn pin(
    document: &mut DocumentMut,
    file: &JobsFile,
    (config, job): (&ConfigFile, &Job),
    args: &JobArgs,
    global: &Global,
    warnings: &mut Vec<String>,
) -> Result<Option<Saved>, Exit> {
    let mut change = Change::of(file.config.job(job.name.as_str()).ok(), job, args);
    if job.environment_file.is_none() && change < Change::Replaces {
        if args.directory.is_none() && !args.env.is_empty() && runs_commands(config, job) {
            return Err(Exit::failure(
                "this job has no saved directory yet; give --directory together with --env",
            ));
        } else if args.directory.is_none() && args.env.is_empty() {
            warnings.extend(unpinned(config, job));
            return Ok(None);
        }
        change = Change::Replaces;
    }
    let table = edit::job(document, job.name.as_str())?;
    let is_here = runs_commands(config, job) && (change == Change::Replaces || job.directory.is_none());
    if let Some(dir) = args.directory.as_deref().or(is_here.then_some(Path::new("."))) {
        let found = dir.canonicalize().ok().filter(|dir| dir.is_dir());
        let found = found.map(|dir| os::local_path(&os::stored_path(&dir)).into_owned());
        let missing =
            || Exit::failure(format!("{} is not a directory; give another --directory", dir.display()));
        let found = found.ok_or_else(missing)?;
        shell::check_directory(&found)?;
        edit::set(table, "directory", Some(path_text(&found)?.into()));
    }
    let path = own_path(file, job)?;
    match job.environment_file.as_ref().filter(|users| **users != path) {
        Some(_) if args.env.is_empty() => return Ok(None),
        Some(users) => return Err(Exit::failure(format!("add variables to your own {}", users.display()))),
        None => edit::set(table, "environment_file", Some(path_text(&path)?.into())),
    }
    let mut variables = if path.exists() { saved_environment(job)? } else { None }.unwrap_or_default();
    let takes_all = change >= Change::AddsSource
        || variables.0.is_empty()
        || config.password_command != file.config.password_command;
    let named = named_by(config, job);
    for (name, value) in wanted(config, job, &named, global) {
        // The variables of another shell must not redirect the commands that stay.
        match variables.0.get(&name) {
            Some(old) if name == "PATH" && change < Change::Replaces => {
                let more = value.split(os::PATH_SEPARATOR).filter(|dir| {
                    change > Change::Keeps && !old.split(os::PATH_SEPARATOR).any(|old| old == *dir)
                });
                variables.0.insert(
                    name,
                    Vec::from_iter(old.split(os::PATH_SEPARATOR).chain(more)).join(os::PATH_SEPARATOR),
                );
            }
            old if takes_all
                || old.is_none() && named.contains(&name)
                || !args.paths.is_empty() && is_in(&OF_BUCKETS, &name) =>
            {
                variables.0.insert(name, value);
            }
            _ => {}
        }
    }
    for given in &args.env {
        variables.0.extend([parse_variable(given)?]);
    }
    warnings.extend(drop_unsavable(&mut variables));
    warnings.extend(expiring(&variables).filter(|_| takes_all));
    Ok(Some(Saved { path, variables }))
}

/// The names of the saved variables that a new machine will not have by itself.
pub(crate) fn own_names(job: &Job) -> Vec<String> {
    let variables = saved_environment(job).ok().flatten().unwrap_or_default();
    Vec::from_iter(own(&variables).filter(|name| !OF_LOGIN.contains(&name.as_str())))
}

/// Saves the variables of a recovered job from this process. Returns those of `names` that it lacks.
pub(crate) fn save_again(
    file: &JobsFile,
    (config, job): (&ConfigFile, &Job),
    names: &[String],
    global: &Global,
) -> Result<Vec<String>, Exit> {
    let named = named_by(config, job).into_iter().chain(names.iter().cloned());
    let mut variables =
        Environment(wanted(config, job, &named.filter(|name| !is_in(&SET_BY_RUN, name)).collect(), global));
    drop_unsavable(&mut variables);
    let missing = Vec::from_iter(names.iter().filter(|name| variables.get(name).is_none()).cloned());
    Saved { path: own_path(file, job)?, variables }.write().map(|()| missing)
}

/// Parses the value of `--env`.
fn parse_variable(given: &str) -> Result<(String, String), Exit> {
    let (name, value) =
        given.split_once('=').map_or((given, None), |(name, value)| (name, Some(value.into())));
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let value = is_name.then(|| value.or_else(|| std::env::var(name).ok())).flatten();
    let missing = || Exit::failure(format!("--env {name}: this shell exports no such variable"));
    Ok((name.into(), value.ok_or_else(missing)?))
}

/// Also drops the empty ones. Returns a warning for each other.
fn drop_unsavable(variables: &mut Environment) -> Vec<String> {
    variables.0.retain(|_, value| !value.is_empty());
    let is_savable = |name: &str, value: &str| {
        Environment::parse(&line(name, value)).is_ok_and(|read| read.get(name) == Some(value))
    };
    let dropped = variables.0.extract_if(.., |name, value| !is_savable(name, value));
    dropped
        .map(|(name, _)| format!("{name} cannot be saved, since it has a line break or ends with a space"))
        .collect()
}

/// A warning for each variable that will stop working.
fn expiring(variables: &Environment) -> impl Iterator<Item = String> {
    let all = [
        (SSH_AGENT, "the SSH agent ends with your login; if the job or a store uses SSH, give it a key file"),
        ("AWS_SESSION_TOKEN", "it will expire; give the job a permanent key"),
    ];
    all.into_iter()
        .filter(|(name, _)| variables.get(name).is_some())
        .map(|(name, why)| format!("{name} is saved, but {why}"))
}

/// The warning for a job whose commands depend on who starts it.
pub fn unpinned(config: &ConfigFile, job: &Job) -> Option<String> {
    (job.environment_file.is_none() && runs_commands(config, job)).then(|| {
        format!(
            "job {0} has no saved working directory or variables, so the timer runs it with others than this shell's; \
             to save these: farshore schedule --name {0} --directory .",
            job.name
        )
    })
}

/// The variables that a job's commands and exclude files name.
fn named_by(config: &ConfigFile, job: &Job) -> BTreeSet<String> {
    let lists = job.backup().map(|backup| backup.input_files()).unwrap_or_default();
    let lists = lists.into_iter().filter(|list| list.is_file()).filter_map(|list| files::read(&list).ok());
    let texts: Vec<String> =
        commands(job).into_iter().chain(config.password_command.clone()).chain(lists).collect();
    texts
        .iter()
        .flat_map(|text| named_variables(text))
        .filter(|name| !is_in(&SET_BY_RUN, name))
        .map(String::from)
        .collect()
}

/// The variables of this process that the job may depend on.
fn wanted(
    config: &ConfigFile,
    job: &Job,
    named: &BTreeSet<String>,
    global: &Global,
) -> BTreeMap<String, String> {
    let has_commands = runs_commands(config, job);
    let has_buckets = job.paths.iter().any(ObjectUrl::is_url);
    let has_rclone = local_cluster::has_rclone_store(config.global(global, job).profile());
    let mut all = Environment::of_process();
    let inherited = spawn::inherited(&all);
    all.0.retain(|name, _| {
        is_in(&BASIC, name)
            || has_commands && is_in(&OF_COMMANDS, name)
            || has_buckets && is_in(&OF_BUCKETS, name)
            || has_rclone && name == SSH_AGENT
            || named.iter().any(|named| named == name || os::IGNORES_CASE && named.eq_ignore_ascii_case(name))
    });
    all.0.into_iter().chain(inherited).collect()
}

pub(crate) fn own_path(file: &JobsFile, job: &Job) -> Result<PathBuf, Exit> {
    Ok(home::secrets_dir()?.join(format!("job{}.{}.env", suffix(&file.path), job.id())))
}

fn line(name: &str, value: &str) -> String {
    format!("{name}='{value}'\n")
}

impl Saved {
    /// Writes them where only this user can read them, and backups leave them out.
    pub(crate) fn write(&self) -> Result<(), Exit> {
        let text: String = self.variables.0.iter().map(|(name, value)| line(name, value)).collect();
        self.path.parent().map_or(Ok(()), files::make_dir)?;
        files::update(&self.path, &text, true)
    }

    /// Names those that not every job has.
    pub(crate) fn describe(&self, has_commands: bool) -> Option<String> {
        let own: String = own(&self.variables).map(|name| format!(", {name}")).collect();
        (has_commands || !own.is_empty())
            .then(|| format!("The job gets PATH, HOME, the locale{own}; --env NAME saves another variable."))
    }
}

/// Deletes the variables of a removed job.
pub(crate) fn remove(file: &JobsFile, job: &Job) -> Result<(), Exit> {
    let path = own_path(file, job)?;
    match std::fs::remove_file(&path) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
            Err(Exit::failure(format!("cannot delete {}, which may hold keys: {e}", path.display())))
        }
        _ => Ok(()),
    }
}
