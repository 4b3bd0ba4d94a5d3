//! Flags of `farshore demo`.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct DemoArgs {
    /// Directory to back up; by default one is generated
    pub path: Option<PathBuf>,
    /// Work in this directory and keep it; by default a temporary directory is used and removed
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}
