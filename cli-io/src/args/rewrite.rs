//! Flags of `farshore rewrite` and `farshore repair`.

use super::{Excludes, Filter};
use clap::{Args, Subcommand};

#[derive(Args, Debug)]
pub struct RewriteArgs {
    #[command(flatten)]
    pub excludes: Excludes,
    /// Exclude files larger than this, such as 512M
    #[arg(long, value_name = "SIZE")]
    pub exclude_larger_than: Option<String>,
    /// Give the snapshots this host name
    #[arg(long, value_name = "NAME")]
    pub new_host: Option<String>,
    /// Give the snapshot this time, such as '2026-01-31 22:00'; retention then counts by it
    #[arg(long, value_name = "TIME")]
    pub new_time: Option<String>,
    #[command(flatten)]
    pub originals: Originals,
}

#[derive(Subcommand, Debug)]
pub enum RepairCommand {
    /// Save what can still be read of damaged snapshots, and list what is lost
    ///
    /// Back up first: files that the source still has heal the older snapshots too. Nothing is changed
    /// while a store that may have the data does not answer. It needs an administrator.
    #[command(after_help = "Examples:
  farshore repair snapshots --dry-run
  farshore repair snapshots --forget")]
    Snapshots {
        /// Read all data first, to find corrupt shards that no check or scrub has found yet
        #[arg(long)]
        read_data: bool,
        #[command(flatten)]
        originals: Originals,
    },
}

/// The snapshots to work on, and what becomes of them.
#[derive(Args, Debug)]
pub struct Originals {
    /// Only these snapshots; by default all that match the filter
    pub snapshots: Vec<String>,
    /// Move each original to the trash; otherwise it stays, and the new snapshot gets a tag
    #[arg(long)]
    pub forget: bool,
    /// Show what would change without changing it
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    #[command(flatten)]
    pub filter: Filter,
}
