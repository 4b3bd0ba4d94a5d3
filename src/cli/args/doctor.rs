//! Flags of `farshore doctor`.

use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct DoctorArgs {
    /// Also check the node with this configuration file
    #[arg(long, env = "FARSHORE_NODE_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Write a support bundle to this file as JSON, without keys, passphrases or file names
    #[arg(long, value_name = "FILE")]
    pub bundle: Option<PathBuf>,
}
