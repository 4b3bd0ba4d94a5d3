//! Flags of `farshore key`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum KeyCommand {
    /// List the keys of the repository; the one in use is marked with `*`
    #[command(after_help = "Examples:
  farshore key list")]
    List,
    /// Add a passphrase, a key file or a printable recovery key
    #[command(after_help = "Examples:
  farshore key add --recovery
  farshore key add --put-only --new-key-file server.key")]
    Add(KeyAddArgs),
    /// Remove a key other than the one in use, and rotate the encryption keys
    #[command(after_help = "Examples:
  farshore key remove 9b3e71d0")]
    Remove(KeyRemoveArgs),
    /// Replace the key in use with a new one, and rotate the encryption keys
    ///
    /// Unless a repository is named, this changes every one that the present key opens.
    #[command(after_help = "Examples:
  farshore key passwd
  farshore key passwd --all --new-password-file new.txt")]
    Passwd {
        /// Change every repository, such as those of invited machines, and fail if one has another key
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        new: NewKeyArgs,
    },
    /// Encrypt new data with fresh encryption keys
    ///
    /// `key passwd` and `key remove` do this too. Existing data is not re-encrypted.
    #[command(after_help = "Examples:
  farshore key rotate")]
    Rotate,
}

#[derive(Args, Debug)]
pub struct KeyAddArgs {
    /// Create a put-only (append-only) key: it can add snapshots, but cannot read or change any,
    /// including its own
    #[arg(long, conflicts_with = "recovery")]
    pub put_only: bool,
    #[command(flatten)]
    pub new: NewKeyArgs,
}

#[derive(Args, Debug)]
pub struct NewKeyArgs {
    /// Read the new passphrase from the first line of this file; by default it is prompted for
    #[arg(long, value_name = "FILE", group = "new")]
    pub new_password_file: Option<PathBuf>,
    /// Shell command that prints the new passphrase
    #[arg(long, value_name = "COMMAND", group = "new")]
    pub new_password_command: Option<String>,
    /// Generate a key file at this path, which must not exist. Keep it private, and keep a copy
    #[arg(long, value_name = "FILE", group = "new")]
    pub new_key_file: Option<PathBuf>,
    /// Generate a recovery key and print it once (`key add` only)
    #[arg(long, group = "new")]
    pub recovery: bool,
    /// User name to record with the key
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Host name to record with the key
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
}

#[derive(Args, Debug)]
pub struct KeyRemoveArgs {
    /// Id or id prefix of the key
    #[arg(value_name = "ID")]
    pub id: String,
}
