//! Flags that select snapshots, shared by most commands.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug, Clone, Default)]
#[command(next_help_heading = "Snapshot filter")]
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
