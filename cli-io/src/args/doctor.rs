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
    /// Only try every operation on these stores, by label or address [default: those of this machine].
    /// Writes, reads and deletes 40 MiB in each
    #[arg(long, value_name = "STORE", num_args = 0.., conflicts_with = "bundle")]
    pub probe: Option<Vec<String>>,
}
