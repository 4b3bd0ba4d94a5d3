//! Flags of `farshore ls`.

use super::EntryFormat;
use super::Filter;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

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
