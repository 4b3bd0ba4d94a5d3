//! Flags of `farshore diff`.

use clap::Args;

#[derive(Args, Debug)]
pub struct DiffArgs {
    /// First snapshot: `latest`, an id or an id prefix, optionally followed by `:PATH`
    #[arg(value_name = "SNAPSHOT")]
    pub one: String,
    /// Second snapshot, in the same form
    #[arg(value_name = "SNAPSHOT")]
    pub other: String,
    /// Also show entries that differ only in their metadata
    #[arg(long)]
    pub metadata: bool,
}
