//! Flags of `farshore undelete`.

use clap::Args;

#[derive(Args, Debug)]
pub struct UndeleteArgs {
    /// Snapshots to recover from the trash
    pub snapshots: Vec<String>,
}
