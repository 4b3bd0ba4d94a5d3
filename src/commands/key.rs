//! `farshore key`: manages the keys of a repository. Subcommands, flags and JSON fields follow
//! restic.

use crate::args::{Global, KeyCommand, NewKeyArgs};
use crate::context::secret::{self, KEY_SAVED, SHOWN_ONCE};
use crate::context::{passphrase, profile};
use crate::exit::{self, Exit};
use crate::output::zone;
use farshore_client::Repository;
use farshore_client::client::{Key, NewKey};
use farshore_client::crypto::{KdfParams, Secret, SlotInfo};
use farshore_core::host::real::OsEntropy;
use serde_json::{Value, json};
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

/// Runs a `farshore key` subcommand.
pub async fn run(command: KeyCommand, global: &Global) -> Result<u8, Exit> {
    if matches!(&command, KeyCommand::Passwd(args) if args.recovery) {
        return Err(Exit::failure(
            "a recovery key takes no other key's place: if it were lost on its way to the screen, nothing might open the repository; run farshore key add --recovery, open the repository with that key, and then farshore key remove the old one",
        ));
    }
    let repository = profile::open(global).await?;
    match command {
        KeyCommand::List => list(&repository, global).await,
        KeyCommand::Add(args) if args.put_only => {
            write(&repository, args.new, Write::AddPutOnly, global).await
        }
        KeyCommand::Add(args) => write(&repository, args.new, Write::Add, global).await,
        KeyCommand::Passwd(args) => write(&repository, args, Write::Change, global).await,
        KeyCommand::Rotate => rotate(&repository, global).await,
        KeyCommand::Remove(args) => {
            let gone = repository.remove_key(&args.id).await?;
            if global.json {
                println!("{}", json!({"message_type": "key_removed", "id": gone.id.to_string()}));
            } else if !global.quiet {
                println!("removed key {}", gone.id);
            }
            Ok(exit::OK)
        }
    }
}

async fn list(repository: &Repository, global: &Global) -> Result<u8, Exit> {
    let keys = repository.keys().await?;
    if global.json {
        println!("{}", Value::from(keys.iter().map(key_json).collect::<Vec<_>>()));
        return Ok(exit::OK);
    }
    println!(" {:<9} {:<12} {:<9} {:<16} {:<16} Created", "ID", "Kind", "May", "User", "Host");
    for key in &keys {
        let mark = if key.current { '*' } else { ' ' };
        let note = key.slot.note.as_ref();
        println!(
            "{mark}{:<9} {:<12} {:<9} {:<16} {:<16} {}{}",
            key.slot.id.to_string(),
            kind(&key.slot),
            if key.slot.put_only { "only add" } else { "all" },
            note.map_or("", |note| &note.user),
            note.map_or("", |note| &note.host),
            note.map_or_else(String::new, |note| zone::time(note.created_ms)),
            if key.slot.vouched == Some(false) { "NOT MADE BY A HOLDER OF THE KEYS" } else { "" },
        );
    }
    Ok(exit::OK)
}

fn kind(slot: &SlotInfo) -> &'static str {
    slot.kind.map_or("unknown", |kind| kind.word())
}

fn key_json(key: &Key) -> Value {
    let note = key.slot.note.as_ref();
    json!({
        "current": key.current, "id": key.slot.id.to_string(),
        "userName": note.map_or("", |note| &note.user), "hostName": note.map_or("", |note| &note.host),
        "created": note.map_or_else(String::new, |note| zone::time(note.created_ms)),
        "kind": kind(&key.slot), "put_only": key.slot.put_only, "vouched": key.slot.vouched,
    })
}

async fn rotate(repository: &Repository, global: &Global) -> Result<u8, Exit> {
    let (epoch, keys) = repository.rotate_keys(&secret::note(None, None)).await?;
    let ids: Vec<String> = keys.iter().map(|slot| slot.id.to_string()).collect();
    if global.json {
        println!("{}", json!({"message_type": "keys_rotated", "epoch": epoch, "keys": ids}));
    } else if !global.quiet {
        println!(
            "epoch {epoch} has begun; what is stored from now on opens with {} keys: {}",
            ids.len(),
            ids.join(", ")
        );
        println!("What was stored before is as it was.");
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

async fn write(repository: &Repository, args: NewKeyArgs, how: Write, global: &Global) -> Result<u8, Exit> {
    let change = how == Write::Change;
    let (secret, groups) = new_secret(&args)?;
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
                "; {} was written: see with `farshore key list` whether it is a key, and remove the file if it is none",
                path.display()
            );
            return Err(exit);
        }
        (Err(error), None) => return Err(error.into()),
    };
    if global.json {
        let line = json!({
            "message_type": if change { "key_changed" } else { "key_added" }, "id": written.id.to_string(),
            "kind": kind(&written), "put_only": written.put_only,
            "recovery_key": groups.as_ref().map(|groups| groups.join("-")),
        });
        println!("{line}");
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
            println!(
                "{SHOWN_ONCE}: write it down and keep it where no fire reaches both it and this machine."
            );
        }
    }
    Ok(exit::OK)
}

/// Creates the new secret. For a recovery key, also returns its printable groups.
fn new_secret(args: &NewKeyArgs) -> Result<(Secret, Option<Vec<String>>), Exit> {
    if args.recovery {
        let (secret, groups) = Secret::new_recovery_key(&OsEntropy);
        return Ok((secret, Some(groups)));
    }
    if let Some(path) = &args.new_key_file {
        let (_, bytes) = Secret::new_key_file(&OsEntropy);
        write_key_file(path, &bytes)
            .map_err(|e| Exit::failure(format!("cannot write key file {}: {e}", path.display())))?;
        // Reads the file back, so that the key is what the file really contains.
        return Ok((secret::key_file(path)?, None));
    }
    let passphrase = passphrase::new(args.new_password_file.as_deref(), args.new_password_command.as_deref());
    Ok((Secret::passphrase(passphrase?), None))
}

/// Writes and syncs a key file. This precedes adding the key slot, so that a crash cannot leave a
/// slot without its file.
fn write_key_file(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut file = fs::File::options().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::Parser as _;

    /// If the old key were removed before the new one is shown, a closed terminal would lock the
    /// owner out.
    #[tokio::test]
    async fn a_recovery_key_takes_no_other_keys_place() {
        let cli = Cli::try_parse_from(["farshore", "key", "passwd", "--recovery"]).unwrap();
        let Command::Key(command) = cli.command else { panic!("another command") };
        let refused = run(command, &cli.global).await.unwrap_err();
        assert!(refused.message.contains("farshore key add --recovery"), "{}", refused.message);
    }
}
