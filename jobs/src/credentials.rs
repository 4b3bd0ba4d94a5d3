//! Gives the jobs a secret that opens their repositories, with nobody there to type it.

use crate::agent::config::{ConfigFile, Job};
use crate::agent::state::Request;
use crate::args::{Global, SECRET_FLAGS};
use crate::edit::set;
use crate::exit::{self, Exit};
use crate::file::{JobsFile, path_text};
use crate::input::{passphrase, profile, secret};
use crate::view::JobView;
use farshore_sdk::{files, home};
use std::collections::BTreeSet;
use toml_edit::DocumentMut;

/// Keeps the saved secret if it works and no flag names another. Otherwise saves the one that `typed` gives, or asks for it. Returns
/// what the user should know.
pub(crate) async fn ensure(
    document: &mut DocumentMut,
    config: &ConfigFile,
    job: &Job,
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
            let path = store_passphrase(config, &given).await?;
            let note = format!(
                "The passphrase is saved where only you can read it, and backups leave it out:\n  {path}"
            );
            ("password_file", path, Some(note))
        }
    };
    for name in ["password_file", "key_file", "password_command"] {
        set(document.as_table_mut(), name, (name == key).then(|| (&value).into()));
    }
    Ok(note)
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

/// Gives this machine's jobs the secret in `new`, if a change of keys has voided theirs. Returns whether it has.
pub async fn renew(new: &Global) -> Result<bool, Exit> {
    let mut file = JobsFile::read(None)?;
    let jobs = JobView::of_cluster(&file, new);
    let Some(view) = jobs.iter().find(|job| Some(&job.repository) == new.repo.as_ref()) else {
        return Ok(false);
    };
    let job = file.config.job(&view.name)?.clone();
    if !file.config.has_secret() || file.config.password_command.is_some() {
        return Err(Exit::failure("they get it from a command or a variable, so change it there"));
    } else if profile::open_any_key(&file.config.global(new, &job)).await.is_ok() {
        return Ok(false);
    }
    file.check_owner()?;
    let mut document = file.document()?;
    ensure(&mut document, &file.config, &job, new, false).await?;
    file.write(&document)?;
    Request::reload(&file.config.state).submit()?;
    profile::open_any_key(&file.config.global(new, &job)).await.map(|_| true)
}

/// Copies the passphrase, since the user's own file may be a temporary one. Returns the path of the copy.
async fn store_passphrase(config: &ConfigFile, given: &Global) -> Result<String, Exit> {
    // A wrong name must not prompt for a passphrase.
    let repo = profile::connect(given).await?.find_repository(profile::repo_name(given)?).await?.id();
    let (first, others) = passphrase::read(given, false)?.candidates()?;
    let mut refusal =
        Exit::failure("a passphrase of several lines cannot be saved; give the jobs a --key-file");
    for text in [vec![first], others].concat() {
        if text.trim_end().contains('\n') {
            continue;
        }
        let dir = home::secrets_dir()?;
        let trial = Global {
            password: Some(text.clone()),
            password_file: None,
            password_command: None,
            ..given.clone()
        };
        if let Err(exit) = open_all(config, &trial).await {
            refusal = exit;
            continue;
        }
        let path = dir.join(format!("{}.passphrase", repo.short()));
        files::make_dir(&dir).and_then(|()| files::write(&path, &format!("{text}\n"), true))?;
        if text.contains(['\n', '\r']) {
            open_all(config, &Global { password_file: Some(path.clone()), ..trial }).await?;
        }
        return path_text(&path);
    }
    Err(refusal)
}

/// The jobs of a file share one secret, so a new one must suit them all.
async fn open_all(config: &ConfigFile, given: &Global) -> Result<(), Exit> {
    let repos: BTreeSet<_> = config.jobs.iter().map(|job| config.global(given, job).repo).collect();
    let advice = if repos.len() > 1 {
        "; the jobs of a file share one passphrase, so give this one another --config"
    } else {
        ""
    };
    for repo in repos {
        let opened = profile::open_any_key(&Global { repo, ..given.clone() }).await;
        opened.map_err(|exit| Exit::code(exit.code, exit.message + advice))?;
    }
    Ok(())
}
