//! Flags of `farshore bench`.

use clap::Args;
use farshore_core::units::Bytes;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct BenchArgs {
    /// Directory to benchmark with; it is copied and never modified [default: generated data]
    pub path: Option<PathBuf>,
    /// Size of the generated data
    #[arg(long, default_value = "256M", value_name = "SIZE", conflicts_with = "path")]
    pub size: Bytes,
}
