//! Flags of `farshore dev`.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct DevArgs {
    /// Directory of the cluster; an existing cluster in it is restarted
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Number of regions, each a failure domain
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub regions: u8,
    /// Number of nodes in each region
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes_per_region: u8,
    /// How long a node may be unreachable before its shards are rebuilt elsewhere
    #[arg(long, default_value = "30s", value_name = "DURATION")]
    pub grace: String,
}
