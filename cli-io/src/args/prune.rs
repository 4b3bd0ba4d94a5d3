//! Flags of `farshore prune`.

use clap::Args;

#[derive(Args, Debug)]
pub struct PruneArgs {
    /// Report the garbage without deleting it
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Erase all that no snapshot contains from every store, or say what still holds it; this empties the trash
    #[arg(long)]
    pub erase: bool,
}
