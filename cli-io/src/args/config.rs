//! Flags of `farshore config`.

use clap::Args;

#[derive(Args, Debug)]
pub struct ConfigArgs {
    /// Store small files in bundles from now on. This cannot be undone, and older programs can no
    /// longer open the repository
    #[arg(long)]
    pub enable_bundles: bool,
    /// Store only the changed blocks of large files from now on. This cannot be undone, and older
    /// programs can no longer open the repository
    #[arg(long)]
    pub enable_patches: bool,
}
