//! Flags of `farshore dump`.

use super::Filter;
use clap::{Args, ValueEnum};
use std::ffi::OsString;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct DumpArgs {
    /// Snapshot: `latest`, an id or an id prefix; with `:DIR`, PATH is relative to that directory
    pub snapshot: OsString,
    /// File or directory to write; `/` for the whole snapshot
    #[arg(value_name = "PATH")]
    pub what: OsString,
    /// Archive format for a directory
    #[arg(short, long, value_enum, default_value_t = ArchiveKind::Tar, value_name = "FORMAT")]
    pub archive: ArchiveKind,
    /// Write to this file instead of standard output; it appears only when it is complete
    #[arg(short, long, value_name = "FILE")]
    pub target: Option<PathBuf>,
    #[command(flatten)]
    pub filter: Filter,
}

/// The archive format of a dumped directory.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchiveKind {
    /// Keeps owners, nanosecond times, hard links, devices and extended attributes; omits sockets
    Tar,
    /// Keeps files, directories and symbolic links, with their modes
    Zip,
}
