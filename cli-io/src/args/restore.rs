//! Flags of `farshore restore`.

use super::{Excludes, Filter};
use clap::{Args, ValueEnum};
use farshore_core::topology::Region;
use std::ffi::OsString;
use std::path::PathBuf;

/// What a restore does with files that exist in the target.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum OverwriteMode {
    /// Make every file match the snapshot; data that already matches is not fetched
    Always,
    /// Like always, but skip files with the same size and modification time
    IfChanged,
    /// Replace only files that are older than those in the snapshot
    IfNewer,
    /// Keep existing files
    Never,
}

#[derive(Args, Debug)]
pub struct RestoreArgs {
    /// Snapshot: `latest`, an id or an id prefix, optionally followed by `:PATH`
    #[arg(required_unless_present = "all")]
    pub snapshot: Option<String>,
    /// Restore the last state of one machine, from all its jobs and manual backups
    ///
    /// Each path comes from the newest readable snapshot that looked at it. What is older, torn, missing or
    /// suspect is listed, and gives exit code 3. With `--target /`, it keeps this machine's own settings for disks,
    /// boot and network, and resumes the jobs that `setup --recover` has paused.
    #[arg(long, conflicts_with_all = ["snapshot", "delete", "ignore_format"])]
    pub all: bool,
    /// Also restore the files that have left the job and are still kept. One that would replace or harm
    /// another file goes into .farshore-deleted beside it
    #[arg(long)]
    pub with_deleted: bool,
    /// With --all, the state before this time or this snapshot
    #[arg(long, value_name = "TIME|ID", conflicts_with = "snapshot")]
    pub before: Option<String>,
    /// Directory, or bucket such as s3://bucket/prefix, to restore into; each entry is placed at its absolute path below it.
    /// A block device or an NBD address takes the image SNAPSHOT:PATH
    #[arg(short, long, value_name = "DIR")]
    pub target: PathBuf,
    /// When to overwrite existing files [default: always; with --resume, if-changed]. Unless `always` is given,
    /// what is newer than the snapshot or in none is kept in .farshore-newer, and nothing becomes less private
    #[arg(long, value_enum, value_name = "WHEN")]
    pub overwrite: Option<OverwriteMode>,
    /// Delete entries in restored directories that are not in the snapshot, except what its backup left out
    #[arg(long)]
    pub delete: bool,
    /// Continue an interrupted restore: skip files whose size and time match, and keep partial
    /// files if interrupted again
    #[arg(long)]
    pub resume: bool,
    /// Read the restored files back and compare them with the snapshot
    #[arg(long)]
    pub verify: bool,
    /// Write only the differing blocks into existing files, for a disk without space for a second
    /// copy. An interrupted restore leaves such a file partly old
    #[arg(long)]
    pub in_place: bool,
    /// Write an image to a disk although only one of them is in a format such as qcow2
    #[arg(long)]
    pub ignore_format: bool,
    /// Restore runs of zeros as holes, even if there is space for them
    #[arg(long)]
    pub sparse: bool,
    /// Set owners and ACL entries by this machine's names, even if the target has or gets its own accounts
    #[arg(long)]
    pub ownership_by_name: bool,
    /// Set owners and ACL entries by their saved numbers, even if other accounts have those now
    #[arg(long, conflicts_with = "ownership_by_name")]
    pub ownership_by_number: bool,
    /// Do not read from the nodes of this region; may be repeated
    #[arg(long, value_name = "REGION")]
    pub avoid_region: Vec<Region>,
    /// Show what would be restored and which regions would be read, without restoring
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub selection: PathSelection,
    #[command(flatten)]
    pub filter: Filter,
}

/// Flags that select the paths and extended attributes to restore.
#[derive(Args, Debug)]
#[command(next_help_heading = "Path selection")]
pub struct PathSelection {
    /// Restore only matching paths and everything below them (`*`, `?`, `[a-z]`, `**`); may be
    /// repeated
    #[arg(short, long, value_name = "PATTERN")]
    pub include: Vec<OsString>,
    /// Like --include, but case-insensitive
    #[arg(long, value_name = "PATTERN")]
    pub iinclude: Vec<OsString>,
    /// A file of patterns for --include, one a line; may be repeated
    #[arg(long, value_name = "FILE")]
    pub include_file: Vec<PathBuf>,
    /// Like --include-file, but case-insensitive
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
