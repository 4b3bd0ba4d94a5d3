//! Exclude flags, shared by `backup`, `restore` and `rewrite`.

use clap::Args;
use std::ffi::OsString;
use std::path::PathBuf;

/// Patterns of paths to exclude.
#[derive(Args, Debug)]
pub struct Excludes {
    /// Exclude matching paths and everything below them (`*`, `?`, `[a-z]`, `**`); may be repeated
    #[arg(short, long, value_name = "PATTERN")]
    pub exclude: Vec<OsString>,
    /// Like --exclude, but case-insensitive
    #[arg(long, value_name = "PATTERN")]
    pub iexclude: Vec<OsString>,
    /// A file of patterns for --exclude, one a line; may be repeated
    #[arg(long, value_name = "FILE")]
    pub exclude_file: Vec<PathBuf>,
    /// Like --exclude-file, but case-insensitive
    #[arg(long, value_name = "FILE")]
    pub iexclude_file: Vec<PathBuf>,
}
