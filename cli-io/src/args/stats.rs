//! Flags of `farshore stats`.

use super::Filter;
use clap::{Args, ValueEnum};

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
