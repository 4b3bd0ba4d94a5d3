//! Flags of what one does with a repository: back up, look, restore, check.

use clap::{Args, ValueEnum};
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct InitArgs {
    /// Failures to survive: "1 region", "1 region + 1 node", "2 regions", "1 provider" [default: "1
    /// provider" if the nodes allow it, else "1 region"]
    #[arg(long, env = "FARSHORE_SURVIVE", value_name = "GOAL")]
    pub survive: Option<String>,
}

#[derive(Args, Debug, Default)]
#[command(next_help_heading = "Which snapshots")]
pub struct Filter {
    /// Only snapshots of this host
    #[arg(short = 'H', long, value_name = "NAME")]
    pub host: Vec<String>,
    /// Only snapshots with this tag
    #[arg(long, value_name = "TAG")]
    pub tag: Vec<String>,
    /// Only snapshots of this path
    #[arg(long, value_name = "PATH")]
    pub path: Vec<PathBuf>,
}

#[derive(Args, Debug)]
pub struct SnapshotsArgs {
    /// Only these snapshots
    pub snapshots: Vec<String>,
    /// Only the newest N snapshots for each host and set of paths
    #[arg(long, value_name = "N")]
    pub latest: Option<usize>,
    /// Same as `--latest 1`
    #[arg(long, hide = true, conflicts_with = "latest")]
    pub last: bool,
    /// Omit the paths
    #[arg(short, long)]
    pub compact: bool,
    /// Group by host, paths and/or tags (comma-separated)
    #[arg(short, long, value_name = "GROUP", default_value = "", hide_default_value = true)]
    pub group_by: String,
    #[command(flatten)]
    pub filter: Filter,
}

#[derive(Args, Debug)]
pub struct LsArgs {
    /// Snapshot: `latest`, an id or an id prefix, optionally followed by `:PATH`
    pub snapshot: String,
    /// List only these paths; a directory is listed by its contents
    pub paths: Vec<PathBuf>,
    /// With paths: list subdirectories too
    #[arg(long)]
    pub recursive: bool,
    #[command(flatten)]
    pub format: EntryFormat,
    /// Sort the entries by this key
    #[arg(short, long, value_enum, default_value_t = SortBy::Name, value_name = "KEY")]
    pub sort: SortBy,
    /// Reverse the order
    #[arg(long)]
    pub reverse: bool,
    /// Write the export format of ncdu; view it with `ncdu -f -`
    #[arg(long, conflicts_with_all = ["sort", "reverse"])]
    pub ncdu: bool,
    #[command(flatten)]
    pub filter: Filter,
}

/// How `ls` and `find` print an entry.
#[derive(Args, Debug)]
pub struct EntryFormat {
    /// Long listing: mode, owner, size, time
    #[arg(short, long)]
    pub long: bool,
    /// With --long: sizes in KiB, MiB and so on
    #[arg(long)]
    pub human_readable: bool,
}

/// The sort key of `ls`.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum SortBy {
    Name,
    Size,
    #[value(alias = "time")]
    Mtime,
    Atime,
    Ctime,
    Extension,
}

#[derive(Args, Debug)]
pub struct FindArgs {
    /// Patterns to search for (`*`, `?`, `**`); everything below a match is listed too
    #[arg(required = true, value_name = "PATTERN")]
    pub patterns: Vec<String>,
    /// Match case-insensitively
    #[arg(short, long)]
    pub ignore_case: bool,
    #[command(flatten)]
    pub format: EntryFormat,
    /// Only entries modified at or after this local time, such as 2026-11-20 or "2026-11-20 15:59"
    #[arg(short = 'O', long, value_name = "TIME")]
    pub oldest: Option<String>,
    /// Only entries modified at or before this local time
    #[arg(short = 'N', long, value_name = "TIME")]
    pub newest: Option<String>,
    /// Search the oldest snapshot first
    #[arg(short = 'R', long)]
    pub reverse: bool,
    /// Search only this snapshot; may be repeated
    #[arg(short, long, value_name = "SNAPSHOT")]
    pub snapshot: Vec<String>,
    #[command(flatten)]
    pub filter: Filter,
}

#[derive(Args, Debug)]
pub struct DiffArgs {
    /// First snapshot: `latest`, an id or an id prefix, optionally followed by `:PATH`
    #[arg(value_name = "SNAPSHOT")]
    pub one: String,
    /// Second snapshot, in the same form
    #[arg(value_name = "SNAPSHOT")]
    pub other: String,
    /// Also show entries that differ only in their metadata
    #[arg(long)]
    pub metadata: bool,
}

#[derive(Args, Debug)]
pub struct CatArgs {
    /// Object to print
    #[arg(value_enum)]
    pub what: CatWhat,
    /// Snapshot: `latest`, an id or an id prefix; for `tree`, optionally followed by `:PATH`
    pub snapshot: Option<String>,
}

/// The objects that `cat` prints.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum CatWhat {
    /// The repository's settings and durability policy
    Config,
    /// A snapshot's metadata
    Snapshot,
    /// The entries of a directory in a snapshot
    Tree,
}

#[derive(Args, Debug)]
pub struct CheckArgs {
    /// Read every shard of every pack, then decode and decrypt every chunk
    #[arg(long, conflicts_with = "read_data_subset")]
    pub read_data: bool,
    /// Like --read-data for some packs: a numbered part (1/10), a random share (2.5%) or a size
    /// (50G)
    #[arg(long, value_name = "SUBSET")]
    pub read_data_subset: Option<String>,
    /// With a share or a size: continue from the position saved in this file, so that repeated runs
    /// cover every pack
    #[arg(long, value_name = "FILE", requires = "read_data_subset")]
    pub cursor: Option<PathBuf>,
    /// Compare this local path with the newest snapshot that contains it
    #[arg(long, value_name = "PATH")]
    pub against: Option<PathBuf>,
    /// With --against: use the snapshots of this host [default: this host]
    #[arg(short = 'H', long, env = "FARSHORE_HOST", value_name = "NAME")]
    pub host: Option<String>,
}
