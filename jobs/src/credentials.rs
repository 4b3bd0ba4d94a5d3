//! Gives the jobs a secret that opens their repositories, with nobody there to type it.
//!
//! That is a key file of their own, never the user's passphrase. Earlier releases saved the passphrase. Such a
//! file may be the user's only copy, so it stays in use until they give the passphrase again.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::config_source;
use crate::agent::state::Request;
use crate::args::{Global, SECRET_FLAGS};
use crate::edit::set;
use crate::exit::{self, Exit};
use crate::file::{JobsFile, path_text, suffix};
use crate::input::{passphrase, profile, secret};
use crate::install::identity::Identity;
use crate::output::terminal::warn;
use crate::view::JobView;
use farshore_client::Error;
use farshore_client::client::NewKey;
use farshore_client::crypto::{KdfParams, Secret, SlotNote};
use farshore_client::local::user_name;
use farshore_core::host::real::OsEntropy;
use farshore_sdk::{files, home};
use futures_util::future::LocalBoxFuture;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use toml_edit::DocumentMut;

/// Keeps the saved secret if it works and no flag names another. Otherwise names the key file or the command
/// that `typed` gives, or makes a key with the passphrase. `config` is `file` as the `document` changes it.
/// Returns what the user should know.
pub(crate) async fn ensure(
    document: &mut DocumentMut,
    file: &JobsFile,
    (config, job): (&ConfigFile, &Job),
    typed: &Global,
    may_prompt: bool,
) -> Result<Option<String>, Exit> {
    let saved = config.global(typed, job);
    if config.has_secret() && !(may_prompt && typed.typed(&SECRET_FLAGS).is_some()) {
        match profile::open_any_key(&saved).await {
            Err(exit) if exit.code == exit::WRONG_CREDENTIAL => {}
            Err(exit) if exit.code == exit::UNAVAILABLE => {
                return Ok(Some(format!("The job was not tested: {}", exit.message)));
            }
            opened => return opened.map(|_| None),
        }
    }
    if typed.recovery_key_file.is_some() || !may_prompt && !secret::is_given(typed) {
        return Err(Exit::code(exit::WRONG_CREDENTIAL, "the jobs need the repository's passphrase"));
    }
    let given = Global { profile: saved.profile, repo: saved.repo, ..typed.clone() };
    let given = with_own_key(config, &given).await.unwrap_or(given);
    let (key, value, note) = match (&given.key_file, &given.password_file, &given.password_command) {
        (Some(file), ..) => {
            open_all(config, &given).await?;
            let file = std::path::absolute(file).ok().filter(|file| file.is_file());
            (
                "key_file",
                path_text(&file.ok_or_else(|| Exit::failure("the key of a job must be in a regular file"))?)?,
                None,
            )
        }
        (None, None, Some(command)) => {
            open_all(config, &given).await?;
            (
                "password_command",
                command.clone(),
                Some("The jobs run your passphrase command, without a terminal.".into()),
            )
        }
        _ => {
            let path = path_text(&make_key(file, config, &given).await?)?;
            let note = format!(
                "The jobs have a key of their own. Only you can read it, and backups leave it out:\n  {path}"
            );
            ("key_file", path, Some(note))
        }
    };
    set_secret(document, key, Some(&value));
    Ok(note)
}

fn set_secret(document: &mut DocumentMut, key: &str, value: Option<&str>) {
    for name in ["password_file", "key_file", "password_command"] {
        set(document.as_table_mut(), name, if name == key { value.map(Into::into) } else { None });
    }
}

/// An invited machine prefers its key to a passphrase in the environment, which opens other repositories too.
async fn with_own_key(config: &ConfigFile, given: &Global) -> Option<Global> {
    let key_file = home::Defaults::load().ok()??.key_file?;
    let own = Global {
        key_file: Some(key_file),
        password: None,
        password_file: None,
        password_command: None,
        ..given.clone()
    };
    let is_chosen = given.key_file.is_some() || given.typed(&SECRET_FLAGS).is_some();
    (!is_chosen && open_all(config, &own).await.is_ok()).then_some(own)
}

/// Where the jobs of a file keep their key for the cluster of `global`.
fn key_path(file: &JobsFile, global: &Global) -> Result<PathBuf, Exit> {
    let cluster = profile::read_profile(global)?.cluster.short();
    Ok(home::secrets_dir()?.join(format!("jobs{}-{cluster}.key", suffix(&file.path))))
}

/// How `key list` shows the key of a file's jobs.
fn key_note(file: &JobsFile) -> SlotNote {
    let user = format!("jobs{} of {}", suffix(&file.path), user_name());
    secret::note(Some(user), Some(Identity::machine(&file.config.state)))
}

/// Adds the jobs' key to each repository of `config`, with the `given` passphrase. Returns the key's path.
async fn make_key(file: &JobsFile, config: &ConfigFile, given: &Global) -> Result<PathBuf, Exit> {
    let client = &profile::connect(given).await?;
    // A wrong name must not prompt for a passphrase.
    client.find_repository(profile::repo_name(given)?).await?;
    let passphrases = secret::candidates(given)?;
    let path = key_path(file, given)?;
    let own = Global { key_file: Some(path.clone()), ..given.clone() };
    // A key that a repository refuses may have been removed on purpose, so it is never added again.
    let is_kept = file.config.key_file == own.key_file
        && !file.config.jobs.is_empty()
        && open_all(&file.config, &own).await.is_ok();
    let (fresh, bytes) = Secret::new_key_file(&OsEntropy);
    let secret = if is_kept { secret::key_file(&path)? } else { fresh };
    let new = NewKey { secret, kdf: KdfParams::default(), note: key_note(file) };
    let all = per_repository(config, given);
    for saved in &all {
        let sealed = client.find_repository(profile::repo_name(saved)?).await?;
        let unlock = |secret| client.unlock_as_allowed(sealed.clone(), secret);
        let access = match profile::unlock_with(passphrases.clone(), unlock).await {
            // Another job's repository may have another passphrase.
            Err(_) if saved.repo != given.repo && config.has_secret() => profile::open_any_key(saved).await?,
            opened => opened?,
        };
        if is_kept && unlock(new.secret.clone()).await.is_ok() {
            continue;
        }
        match async { access.whole()?.add_key(&new).await }.await {
            Ok(_) => {}
            // Only an administrator with a full key can add one.
            Err(Error::Refused(_) | Error::PutOnly(_)) if all.len() == 1 => {
                return write_key(path.with_extension("derived.key"), &access.derived_key_file());
            }
            Err(error) => {
                let next = "give them a --key-file, or give each repository's jobs their own --config";
                return Err(Exit::code(
                    error.exit_code(),
                    format!("cannot add a key for the jobs: {error}; {next}"),
                ));
            }
        }
    }
    // The file comes last, so that a crash leaves the jobs their old key.
    if is_kept { Ok(path) } else { write_key(path, &bytes) }
}

fn write_key(path: PathBuf, bytes: &[u8]) -> Result<PathBuf, Exit> {
    files::make_dir(&home::secrets_dir()?)?;
    files::write_bytes(&path, bytes, true).map(|()| path)
}

/// Makes this machine's jobs work again with the secret in `new`, if a change of keys has voided theirs.
/// Returns what the user should know.
pub async fn renew(new: &Global) -> Result<Vec<String>, Exit> {
    let mut notes = Vec::new();
    let mut failure = None;
    for mut file in JobsFile::all() {
        match Box::pin(renew_file(&mut file, new)).await {
            Ok(note) => notes.extend(note),
            Err(exit) => failure = Some(exit),
        }
    }
    failure.map_or(Ok(notes), Err)
}

async fn renew_file(file: &mut JobsFile, new: &Global) -> Result<Option<String>, Exit> {
    let config = file.config.clone();
    let jobs = JobView::of_cluster(file, new);
    let is_outside = !config.has_secret() || config.password_command.is_some();
    if jobs.iter().all(|job| is_outside && Some(&job.repository) != new.repo.as_ref()) {
        return Ok(None);
    } else if is_outside {
        return Err(Exit::failure("they get it from a command or a variable, so change it there"));
    }
    for job in &config.jobs {
        if profile::open_any_key(&config.global(new, job)).await.is_err() {
            file.check_owner()?;
            let mut document = file.document()?;
            let note = ensure(&mut document, file, (&config, job), new, false).await?;
            write(file, &document)?;
            return Ok(note.or(Some("This machine's jobs use it from now on.".into())));
        }
    }
    Ok(None)
}

fn write(file: &mut JobsFile, document: &DocumentMut) -> Result<(), Exit> {
    file.write(document)?;
    Request::reload(&file.config.state).submit()
}

/// Removes the keys that these jobs had before a recovery, since a thief may have the lost machine. Returns what
/// the user should know.
pub async fn revoke_lost(global: &Global) -> Result<Vec<String>, Exit> {
    let mut notes = Vec::new();
    for file in JobsFile::all() {
        let recovered_ms = Identity::read(&file.config.state).map_or(0, |own| own.recovered_ms);
        if recovered_ms == 0 || file.config.key_file != Some(key_path(&file, global)?) {
            continue;
        }
        let own = key_note(&file);
        let is_lost = |note: &SlotNote| {
            (&note.user, &note.host) == (&own.user, &own.host) && note.created_ms < recovered_ms
        };
        for saved in per_repository(&file.config, global) {
            let repository = profile::open(&saved).await?;
            for key in repository.keys().await? {
                if !key.current && key.slot.note.as_ref().is_some_and(is_lost) {
                    repository.remove_key(&key.slot.id.to_string()).await?;
                    notes.push(format!(
                        "Removed key {}, which the jobs of the lost machine had.",
                        key.slot.id
                    ));
                }
            }
        }
    }
    Ok(notes)
}

/// Replaces each saved passphrase that the user has just given again by a key of the jobs' own.
pub fn retire_passphrase(global: &Global) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        let entries = home::secrets_dir().ok().and_then(|dir| dir.read_dir().ok());
        for copy in entries.into_iter().flatten().flatten().map(|entry| entry.path()) {
            if copy.extension().is_some_and(|end| end == "passphrase")
                && passphrase::is_known_to_user(&copy, global)
                && let Err(exit) = retire(&copy, global).await
            {
                warn(global, &format!("your passphrase is still saved in {}: {exit}", copy.display()));
            }
        }
    })
}

async fn retire(copy: &Path, global: &Global) -> Result<(), Exit> {
    let uses_copy = |config: &ConfigFile| config.password_file.as_deref() == Some(copy);
    let mut is_running = false;
    for mut file in JobsFile::all() {
        if uses_copy(&file.config) {
            file.check_owner()?;
            let key = match per_repository(&file.config, global).first() {
                Some(saved) => Some(path_text(&make_key(&file, &file.config, saved).await?)?),
                None => None,
            };
            let mut document = file.document()?;
            set_secret(&mut document, "key_file", key.as_deref());
            write(&mut file, &document)?;
        }
        // A run keeps the secret that it began with.
        is_running |= file.config.jobs.iter().any(|job| file.config.state_of(job).record().memory.running);
    }
    if is_running || config_source::copies().iter().any(|config| uses_copy(config) && !config.jobs.is_empty())
    {
        return Ok(());
    }
    std::fs::remove_file(copy).map_err(Exit::failure)?;
    if !global.json && !global.quiet {
        eprintln!("The jobs have a key of their own now, and the saved copy of your passphrase is removed.");
    }
    Ok(())
}

/// The flags of the jobs, once for each of their repositories.
fn per_repository(config: &ConfigFile, typed: &Global) -> Vec<Global> {
    let mut seen = BTreeSet::new();
    let all = config.jobs.iter().map(|job| config.global(typed, job));
    all.filter(|global| seen.insert(global.repo.clone())).collect()
}

/// The jobs of a file share one secret, so a new one must suit them all.
async fn open_all(config: &ConfigFile, given: &Global) -> Result<(), Exit> {
    let all = per_repository(config, given);
    let advice = if all.len() > 1 {
        "; the jobs of a file share one secret, so give this one another --config"
    } else {
        ""
    };
    for saved in all {
        let opened = profile::open_any_key(&Global { repo: saved.repo, ..given.clone() }).await;
        opened.map_err(|exit| Exit::code(exit.code, exit.message + advice))?;
    }
    Ok(())
}
