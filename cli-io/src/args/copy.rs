//! Flags of `farshore copy`.

use super::Filter;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct CopyArgs {
    /// Copy only these snapshots
    pub snapshots: Vec<String>,
    /// Repository to copy from
    #[arg(
        long,
        env = "FARSHORE_FROM_REPOSITORY",
        value_name = "NAME",
        required_unless_present = "from_repository_file"
    )]
    pub from_repo: Option<String>,
    /// File that contains the name of the source repository
    #[arg(long, value_name = "FILE")]
    pub from_repository_file: Option<PathBuf>,
    /// Profile of the source cluster [default: the destination's]
    #[arg(long, env = "FARSHORE_FROM_PROFILE", value_name = "FILE")]
    pub from_profile: Option<PathBuf>,
    /// Read the source from this store, as with --store; repeatable
    #[arg(long = "from-store", value_name = "URL-OR-DIR")]
    pub from_stores: Vec<String>,
    /// File with the source repository's passphrase [default: the destination's]
    #[arg(long, env = "FARSHORE_FROM_PASSWORD_FILE", value_name = "FILE")]
    pub from_password_file: Option<PathBuf>,
    /// Shell command that prints the source repository's passphrase
    #[arg(long, env = "FARSHORE_FROM_PASSWORD_COMMAND", value_name = "COMMAND")]
    pub from_password_command: Option<String>,
    /// Key file of the source repository
    #[arg(long, env = "FARSHORE_FROM_KEY_FILE", value_name = "FILE")]
    pub from_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub filter: Filter,
}
