//! Flags of `farshore plan`.

use super::init::LayoutArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct SitePlanArgs {
    /// TOML file with the data size, prices, failure rates and regions [default: the profile's
    /// cluster]
    #[arg(long, value_name = "FILE")]
    pub site: Option<PathBuf>,
    /// Print a site file with every setting and its default
    #[arg(long)]
    pub example: bool,
    /// Loss to survive: "1 region", "1 region + 1 node", "2 regions", "1 provider"
    #[arg(long, default_value = "1 region", env = "FARSHORE_SURVIVE", value_name = "GOAL")]
    pub survive: String,
    /// Size of the files in one full backup
    #[arg(long, value_name = "SIZE")]
    pub size: Option<String>,
    #[command(flatten)]
    pub layout: LayoutArgs,
}
