//! Flags of `farshore import`.

use clap::{Args, Subcommand};
use farshore_core::units::Bytes;
use std::ffi::OsString;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum ImportCommand {
    /// Import the snapshots of a restic repository, oldest first
    ///
    /// Runs the installed `restic`, which reads its usual variables, such as RESTIC_PASSWORD. The
    /// restic repository is only read. Snapshots that were imported before are skipped. Damaged
    /// snapshots and unsupported entries are reported and left out, with exit code 3.
    #[command(after_help = "Examples:
  farshore import restic --from-repo /srv/restic --from-password-file restic.txt
  farshore import restic 4f1c9a2e -- --insecure-no-password")]
    Restic(ImportResticArgs),
}

#[derive(Args, Debug)]
pub struct ImportResticArgs {
    /// Import only the restic snapshots with these ids
    pub snapshots: Vec<String>,
    /// restic repository to import from [default: $RESTIC_REPOSITORY]
    #[arg(long, value_name = "REPOSITORY")]
    pub from_repo: Option<OsString>,
    /// File with the restic repository's password [default: $RESTIC_PASSWORD_FILE]
    #[arg(long, value_name = "FILE")]
    pub from_password_file: Option<PathBuf>,
    /// Space in $TMPDIR for data that is needed later. With too little, packs are downloaded again
    #[arg(long, value_name = "SIZE", default_value = "4G")]
    pub spool_size: Bytes,
    /// Show what would be imported, without storing anything
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Global flags to pass to restic
    #[arg(last = true, value_name = "RESTIC_FLAGS")]
    pub restic_flags: Vec<OsString>,
}
