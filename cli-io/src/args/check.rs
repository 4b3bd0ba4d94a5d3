//! Flags of `farshore check`.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct CheckArgs {
    /// Check every repository of the cluster, such as those of all invited machines
    #[arg(long, conflicts_with_all = ["against", "cursor"])]
    pub all: bool,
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
