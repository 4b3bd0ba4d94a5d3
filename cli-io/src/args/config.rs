//! Flags of `farshore config`.

use clap::Args;

#[derive(Args, Debug)]
pub struct ConfigArgs {
    /// Store small files in bundles from now on. This cannot be undone
    #[arg(long)]
    pub enable_bundles: bool,
}
