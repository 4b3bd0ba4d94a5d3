//! Flags of `farshore restore`.

use super::{Excludes, Filter};
use clap::{Args, ValueEnum};
use farshore_core::topology::Region;
use std::ffi::OsString;
use std::path::PathBuf;

/// What becomes of files that are in the target already.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replace {
    /// They become what the snapshot says; what is right in them is not fetched
    Always,
    /// The same, but files with the same length and modification time are taken for right
    IfChanged,
    /// Only those that were modified before the snapshot's
    IfNewer,
    /// They stay
    Never,
}

#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// `latest`, an id, the start of an id, or any of them with `:PATH`
    pub snapshot: String,
    /// Directory to restore into; each entry goes to its absolute path below it
    #[arg(short, long, value_name = "DIR")]
    pub target: PathBuf,
    /// What becomes of files that are in the target already [default: always; with --resume, if-changed]
    #[arg(long, value_enum, value_name = "WHEN")]
    pub overwrite: Option<Replace>,
    /// Remove what is in restored directories of the target and not in the snapshot
    #[arg(long)]
    pub delete: bool,
    /// Go on where an interrupted restore has stopped: take finished files for right by length and time, and keep unfinished ones
    /// if this one is interrupted too
    #[arg(long)]
    pub resume: bool,
    /// Read back all that was restored, and compare it with the snapshot
    #[arg(long)]
    pub verify: bool,
    /// Write only the differing blocks into existing files, for a disk without space for a second copy. An interrupted
    /// restore leaves such a file partly old
    #[arg(long)]
    pub in_place: bool,
    /// Leave runs of zeros as holes
    #[arg(long)]
    pub sparse: bool,
    /// Give files to the users and groups of the recorded names instead of the recorded numbers
    #[arg(long)]
    pub ownership_by_name: bool,
    /// Restore as if this region were gone: ask nothing of its nodes; may be repeated
    #[arg(long, value_name = "REGION")]
    pub avoid_region: Vec<Region>,
    /// Say what would be restored and what would be read from where, and restore nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub which: Which,
    #[command(flatten)]
    pub filter: Filter,
}

/// Which paths of a snapshot.
#[derive(Args, Debug)]
#[command(next_help_heading = "What to restore")]
pub struct Which {
    /// Restore only what matches (`*`, `?`, `[a-z]` and `**` work) and what is below it; may be repeated
    #[arg(short, long, value_name = "PATTERN")]
    pub include: Vec<OsString>,
    /// The same, upper and lower case being the same
    #[arg(long, value_name = "PATTERN")]
    pub iinclude: Vec<OsString>,
    /// File with one such pattern a line; may be repeated
    #[arg(long, value_name = "FILE")]
    pub include_file: Vec<PathBuf>,
    /// The same, upper and lower case being the same
    #[arg(long, value_name = "FILE")]
    pub iinclude_file: Vec<PathBuf>,
    #[command(flatten)]
    pub excludes: Excludes,
    /// Restore only the extended attributes whose names match; may be repeated
    #[arg(long, value_name = "PATTERN", conflicts_with = "exclude_xattr")]
    pub include_xattr: Vec<OsString>,
    /// Do not restore the extended attributes whose names match; may be repeated
    #[arg(long, value_name = "PATTERN")]
    pub exclude_xattr: Vec<OsString>,
}
