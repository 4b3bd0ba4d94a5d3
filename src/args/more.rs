//! Flags of `farshore stats`, `farshore copy` and `farshore tag`.

use super::Filter;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

/// What `stats` counts.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatsMode {
    /// The size of restoring each snapshot
    RestoreSize,
    /// The size of files, counting identical contents once
    FilesByContents,
    /// The chunks of each distinct file
    BlobsPerFile,
    /// The stored size of the repository, or of the chunks that the selected snapshots need
    RawData,
}

#[derive(Args, Debug)]
pub struct StatsArgs {
    /// Only these snapshots
    pub snapshots: Vec<String>,
    /// Counting mode
    #[arg(long, value_enum, default_value_t = StatsMode::RestoreSize)]
    pub mode: StatsMode,
    #[command(flatten)]
    pub filter: Filter,
}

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

#[derive(Args, Debug)]
#[group(id = "change", required = true, multiple = true, args = ["set", "add", "remove"])]
pub struct TagArgs {
    /// Change only these snapshots; by default all that match the filter
    pub snapshots: Vec<String>,
    /// Replace all tags with these; '' removes all; may be repeated or a comma-separated list
    #[arg(long, value_name = "TAGS", value_delimiter = ',', conflicts_with_all = ["add", "remove"])]
    pub set: Vec<String>,
    /// Tags to add
    #[arg(long, value_name = "TAGS", value_delimiter = ',')]
    pub add: Vec<String>,
    /// Tags to remove
    #[arg(long, value_name = "TAGS", value_delimiter = ',')]
    pub remove: Vec<String>,
    #[command(flatten)]
    pub filter: Filter,
}
