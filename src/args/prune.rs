//! Flags of `farshore prune`.

use clap::Args;

#[derive(Args, Debug)]
pub struct PruneArgs {
    /// Report the garbage without deleting it
    #[arg(short = 'n', long)]
    pub dry_run: bool,
}
