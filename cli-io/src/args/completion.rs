//! Flags of `farshore completion`.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct CompletionArgs {
    /// Shell to generate completions for
    #[arg(value_enum, required_unless_present = "man")]
    pub shell: Option<clap_complete::Shell>,
    /// Write manual pages into this directory instead
    #[arg(long, value_name = "DIR")]
    pub man: Option<PathBuf>,
}
