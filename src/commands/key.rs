//! `farshore key`: manages the keys of a repository. Subcommands, flags and JSON fields follow
//! restic.

use crate::args::{Global, KeyCommand, NewKeyArgs};
use crate::exit::{self, Exit};
use crate::input::secret::{self, KEY_SAVED, SHOWN_ONCE};
use crate::input::{passphrase, profile, prompt};
use crate::jobs::credentials;
use crate::others;
use crate::output::table::{Table, left};
use crate::output::terminal::{print_info, warn};
use crate::output::{json, zone};
use farshore_client::client::{Key, NewKey};
use farshore_client::crypto::{KdfParams, Secret, SlotInfo};
use farshore_client::{Client, Error, Repository};
use farshore_core::host::real::OsEntropy;
use farshore_core::os;
use farshore_sdk::health::groups::some_names;
use futures_util::{StreamExt, TryStreamExt, stream};
use schemars::JsonSchema;
use serde::Serialize;
use std::io::Write as _;
use std::path::Path;

/// Repositories that `passwd --all` changes at once. Each derivation of a key takes memory.
const AT_ONCE: usize = 4;

/// Runs a `farshore key` subcommand.
pub async fn run(command: KeyCommand, global: &Global) -> Result<u8, Exit> {
    if matches!(&command, KeyCommand::Passwd { new, .. } if new.recovery) {
        return Err(Exit::failure(
            "a recovery key cannot replace the key in use: if its output were lost, no key might be left; \
             run farshore key add --recovery, open the repository with the new key, and remove the old one",
        ));
    }
    // `invite` gives the operator's passphrase to each machine's repository.
    let is_named = global.given.iter().any(|given| matches!(&*given.long, "repo" | "repository-file"));
    let command = match command {
        KeyCommand::Passwd { all, new } if all || !is_named => {
            return Box::pin(change_all(new, all, global)).await;
        }
        command => command,
    };
    let repository = profile::open(global).await?;
    if matches!(&command, KeyCommand::Rotate | KeyCommand::Add(_) | KeyCommand::Remove(_)) {
        others::note_each(&repository, "changes", global).await;
    }
    match command {
        KeyCommand::List => list(&repository, global).await,
        KeyCommand::Add(args) => {
            let how = if args.put_only { Write::AddPutOnly } else { Write::Add };
            write(&repository, new_secret(&args.new).await?, args.new, how, global).await
        }
        KeyCommand::Passwd { new, .. } => {
            credentials::retire_passphrase(global).await;
            let code = Box::pin(change(&repository, new_secret(&new).await?, new, global)).await?;
            let advice = |other: &str| {
                format!(
                    "For those that keep the OLD passphrase, give that to: farshore -r {other} key passwd --all"
                )
            };
            let left_out =
                others::describe(repository.client(), repository.name().as_str(), "changes", advice).await;
            left_out.inspect(|text| warn(global, text));
            Ok(code)
        }
        KeyCommand::Rotate => rotate(&repository, global).await,
        KeyCommand::Remove(args) => {
            let removed = repository.remove_key(&args.id).await?;
            if global.json {
                json::print(&KeyChange::Removed { id: removed.id.to_string() });
            } else if !global.quiet {
                println!("removed key {}", removed.id);
            }
            Ok(exit::OK)
        }
    }
}

/// Replaces the key in use, also for this machine's jobs.
async fn change(
    repository: &Repository,
    secret: NewSecret,
    args: NewKeyArgs,
    global: &Global,
) -> Result<u8, Exit> {
    let new = Global {
        password: secret.passphrase.clone(),
        password_file: None,
        password_command: None,
        key_file: args.new_key_file.clone(),
        recovery_key_file: None,
        ..global.clone()
    };
    let code = write(repository, secret, args, Write::Change, global).await?;
    match credentials::renew(&new).await {
        Ok(notes) => notes.iter().for_each(|note| print_info(global, note)),
        Err(exit) => warn(
            global,
            &format!(
                "scheduled jobs need the new passphrase: {}. Then run `farshore schedule --name JOB`",
                exit.message
            ),
        ),
    }
    let not_revoked = |exit: Exit| {
        let next = "find it with `farshore key list`, and remove it";
        Exit::code(
            exit.code,
            format!("the key is changed, but a lost machine's jobs may still have one: {exit}; {next}"),
        )
    };
    let revoked = credentials::revoke_lost(&new).await.map_err(not_revoked)?;
    revoked.iter().for_each(|note| print_info(global, note));
    Ok(code)
}

/// Changes each repository that the old secret opens. With `needs_all`, any other is an error. The own
/// repository comes last, so that the same command goes on after an interruption.
async fn change_all(args: NewKeyArgs, needs_all: bool, global: &Global) -> Result<u8, Exit> {
    let client = &profile::connect(global).await?;
    let mut names = match others::repositories(client).await {
        Err(exit) if exit.code == exit::REFUSED && !needs_all => Vec::new(),
        names => names?,
    };
    let sealed = client.find_repository(profile::repo_name(global)?).await?;
    let old = &secret::candidates(global)?;
    let own = profile::unlock_with(old.clone(), |secret| client.unlock_with(sealed.clone(), secret)).await;
    let own = own.map_err(|exit| match exit.code {
        exit::WRONG_CREDENTIAL if needs_all => {
            Exit::code(exit.code, format!("{exit}; if an earlier run has changed this one, it has finished"))
        }
        _ => exit,
    })?;
    names.retain(|name| name != own.name().as_str());
    credentials::retire_passphrase(global).await;
    let secret = match args.new_key_file.as_deref().filter(|path| needs_all && path.exists()) {
        Some(path) => NewSecret { secret: secret::key_file(path)?, groups: None, passphrase: None },
        None => new_secret(&args).await?,
    };
    let note = secret::note(args.user.clone(), args.host.clone());
    let new = &NewKey { secret: secret.secret.clone(), kdf: KdfParams::default(), note };
    let changes =
        stream::iter(&names).map(|name| change_other(client, name, old, new, global)).buffered(AT_ONCE);
    let repeat = |exit: Exit| {
        Exit::code(exit.code, format!("{exit}; repeat this command with --all and the same two passphrases"))
    };
    let has_new: Vec<bool> = changes.try_collect().await.map_err(repeat)?;
    change(&own, secret, args, global).await?;
    match Vec::from_iter(names.iter().zip(has_new).filter(|(_, has_new)| !has_new).map(|(name, _)| name)) {
        left if left.is_empty() || !needs_all => Ok(exit::OK),
        left => Err(Exit::code(
            exit::WRONG_CREDENTIAL,
            format!(
                "all others are changed, but neither passphrase opens {}; with an earlier one, run: farshore -r {} key passwd --all",
                some_names(&left, AT_ONCE),
                left[0]
            ),
        )),
    }
}

/// Returns whether the repository has the new key now.
async fn change_other(
    client: &Client,
    name: &str,
    old: &(Secret, Vec<Secret>),
    new: &NewKey,
    global: &Global,
) -> Result<bool, Exit> {
    let sealed = client.find_repository(name).await?;
    let unlock = |secret| client.unlock_with(sealed.clone(), secret);
    let is_wrong = |exit: &Exit| {
        matches!(profile::client_error(exit), Some(Error::WrongPassword(_) | Error::PutOnly(_)))
    };
    let text = match profile::unlock_with(old.clone(), unlock).await {
        Ok(repository) => {
            let named = |error: Error| Exit::code(error.exit_code(), format!("repository {name}: {error}"));
            repository.change_key(new).await.map(|_| "changed").map_err(named)?
        }
        Err(exit) if !is_wrong(&exit) => return Err(exit),
        Err(_) => match unlock(new.secret.clone()).await.map_err(Exit::from) {
            Err(exit) if is_wrong(&exit) => return Ok(false),
            opened => opened.map(|_| "has the new key already")?,
        },
    };
    print_info(global, &format!("repository {name}: {text}"));
    Ok(true)
}

async fn list(repository: &Repository, global: &Global) -> Result<u8, Exit> {
    let keys: Vec<ListedKey> = repository.keys().await?.iter().map(ListedKey::from).collect();
    if global.json {
        json::print(&keys);
        return Ok(exit::OK);
    }
    let mut table = Table::new([" ID", "Kind", "Access", "User", "Host", "Created", ""].map(left));
    for key in &keys {
        let id = format!("{}{}", if key.current { '*' } else { ' ' }, key.id);
        let access = if key.put_only { "put-only" } else { "full" };
        let warning = if key.vouched == Some(false) { "NOT ADDED BY A KEY HOLDER" } else { "" };
        table.row([id.as_str(), key.kind, access, &key.user, &key.host, &key.created, warning]);
    }
    println!("{table}");
    Ok(exit::OK)
}

fn kind(slot: &SlotInfo) -> &'static str {
    slot.kind.map_or("unknown", |kind| kind.as_str())
}

async fn rotate(repository: &Repository, global: &Global) -> Result<u8, Exit> {
    let (epoch, keys) = repository.rotate_keys(&secret::note(None, None)).await?;
    let ids: Vec<String> = keys.iter().map(|slot| slot.id.to_string()).collect();
    if global.json {
        json::print(&KeyChange::Rotated { epoch: epoch.into(), keys: ids });
    } else if !global.quiet {
        println!(
            "started key epoch {epoch}; new data can be opened with {} keys: {}",
            ids.len(),
            ids.join(", ")
        );
        println!("Existing data was not re-encrypted.");
    }
    Ok(exit::OK)
}

/// What to do with a new key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Write {
    Add,
    AddPutOnly,
    /// Replace the key in use.
    Change,
}

async fn write(
    repository: &Repository,
    NewSecret { secret, groups, .. }: NewSecret,
    args: NewKeyArgs,
    how: Write,
    global: &Global,
) -> Result<u8, Exit> {
    let change = how == Write::Change;
    let note = secret::note(args.user, args.host);
    let new = NewKey { secret, kdf: KdfParams::default(), note };
    let written = match how {
        Write::Add => repository.add_key(&new).await,
        Write::AddPutOnly => repository.add_put_only_key(&new).await,
        Write::Change => repository.change_key(&new).await,
    };
    let written = match (written, &args.new_key_file) {
        (Ok(written), _) => written,
        // The cluster may have stored the key although the response was lost, so the file is kept.
        (Err(error), Some(path)) => {
            let mut exit = Exit::from(error);
            exit.message += &format!(
                "; {} was written: check with `farshore key list` whether the key was added, and remove the file if not",
                path.display()
            );
            return Err(exit);
        }
        (Err(error), None) => return Err(error.into()),
    };
    if global.json {
        let key = SavedKey {
            id: written.id.to_string(),
            kind: kind(&written),
            put_only: written.put_only,
            recovery_key: groups.as_ref().map(|groups| groups.join("-")),
        };
        json::print(&if change { KeyChange::Changed(key) } else { KeyChange::Added(key) });
        return Ok(exit::OK);
    }
    if !global.quiet {
        println!("{KEY_SAVED} {} {}", if change { "as" } else { "with ID" }, written.id);
    }
    if let Some(groups) = groups {
        // The key is shown only once, so `--quiet` does not suppress it.
        println!("# Recovery key {} of repository {}", written.id, repository.name());
        groups.chunks(5).for_each(|line| println!("{}", line.join("-")));
        if !global.quiet {
            println!("{SHOWN_ONCE}: write it down and store it away from this machine.");
        }
    }
    Ok(exit::OK)
}

struct NewSecret {
    secret: Secret,
    /// The printable groups of a recovery key.
    groups: Option<Vec<String>>,
    passphrase: Option<String>,
}

async fn new_secret(args: &NewKeyArgs) -> Result<NewSecret, Exit> {
    if args.recovery {
        let (secret, groups) = Secret::new_recovery_key(&OsEntropy);
        return Ok(NewSecret { secret, groups: Some(groups), passphrase: None });
    }
    if let Some(path) = &args.new_key_file {
        let (_, bytes) = Secret::new_key_file(&OsEntropy);
        write_key_file(path, &bytes)
            .map_err(|e| Exit::failure(format!("cannot write key file {}: {e}", path.display())))?;
        // Reads the file back, so that the key is what the file really contains.
        return Ok(NewSecret { secret: secret::key_file(path)?, groups: None, passphrase: None });
    }
    let passphrase =
        passphrase::read_new(args.new_password_file.as_deref(), args.new_password_command.as_deref())?;
    if args.new_password_file.is_none()
        && args.new_password_command.is_none()
        && !prompt::accepts(&passphrase).await?
    {
        return Err(Exit::failure("nothing was changed"));
    }
    Ok(NewSecret {
        secret: Secret::passphrase(passphrase.clone()),
        groups: None,
        passphrase: Some(passphrase),
    })
}

/// Writes and syncs a key file. This precedes adding the key slot, so that a crash cannot leave a
/// slot without its file.
fn write_key_file(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut file = os::create_private(path, true)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    os::sync_dir(dir)
}

/// A key of the repository.
#[derive(Serialize, JsonSchema)]
struct ListedKey {
    /// Whether this command opened the repository with the key.
    current: bool,
    /// The key's id.
    id: String,
    /// The user who added the key.
    #[serde(rename = "userName")]
    user: String,
    /// The host on which the key was added.
    #[serde(rename = "hostName")]
    host: String,
    /// When the key was added, in local time as in restic; empty if unknown.
    created: String,
    /// The kind of secret.
    #[schemars(extend("enum" = ["passphrase", "key-file", "recovery", "unknown"]))]
    kind: &'static str,
    /// Whether the key can only add snapshots.
    put_only: bool,
    /// Whether a holder of the repository's keys added it; null if that cannot be determined.
    vouched: Option<bool>,
}

impl From<&Key> for ListedKey {
    fn from(key: &Key) -> Self {
        let note = key.slot.note.as_ref();
        ListedKey {
            current: key.current,
            id: key.slot.id.to_string(),
            user: note.map_or_else(String::new, |note| note.user.clone()),
            host: note.map_or_else(String::new, |note| note.host.clone()),
            created: note.map_or_else(String::new, |note| zone::time(note.created_ms)),
            kind: kind(&key.slot),
            put_only: key.slot.put_only,
            vouched: key.slot.vouched,
        }
    }
}

#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type")]
enum KeyChange {
    /// The result of `key add`.
    #[serde(rename = "key_added")]
    Added(SavedKey),
    /// The result of `key passwd`.
    #[serde(rename = "key_changed")]
    Changed(SavedKey),
    /// The result of `key remove`.
    #[serde(rename = "key_removed")]
    Removed {
        /// The removed key's id.
        id: String,
    },
    /// The result of `key rotate`.
    #[serde(rename = "keys_rotated")]
    Rotated {
        /// The number of the new key epoch.
        epoch: u64,
        /// The ids of the keys that open the new epoch.
        keys: Vec<String>,
    },
}

/// A new key.
#[derive(Serialize, JsonSchema)]
struct SavedKey {
    /// The key's id.
    id: String,
    /// The kind of secret.
    #[schemars(extend("enum" = ["passphrase", "key-file", "recovery", "unknown"]))]
    kind: &'static str,
    /// Whether the key can only add snapshots.
    put_only: bool,
    /// The recovery key, which is shown only once; null for other kinds.
    recovery_key: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use crate::output::json::testing::{assert_lines, untagged};
    use clap::Parser as _;

    /// If the old key were removed before the new one is shown, a closed terminal would lock the
    /// owner out.
    #[tokio::test]
    async fn a_recovery_key_cannot_replace_the_key_in_use() {
        let cli = Cli::try_parse_from(["farshore", "key", "passwd", "--recovery"]).unwrap();
        let Command::Key(command) = cli.command else { panic!("another command") };
        let refused = run(command, &cli.global).await.unwrap_err();
        assert!(refused.message.contains("farshore key add --recovery"), "{}", refused.message);
    }

    #[test]
    fn schema_is_current() {
        assert_lines("key", "One line that describes the change.", &[untagged::<KeyChange>()]);
        assert_lines("key-list", "One array of the repository's keys.", &[untagged::<Vec<ListedKey>>()]);
    }
}
