//! Flags of `farshore prune`.

use clap::Args;

#[derive(Args, Debug)]
pub struct PruneArgs {
    /// Report the garbage without deleting it
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Erase all that no snapshot contains from every store, or say what still holds it
    #[arg(long)]
    pub erase: bool,
    /// With --erase, purge the whole trash, and not only the snapshots that a rewrite has replaced
    #[arg(long, requires = "erase")]
    pub empty_trash: bool,
}
