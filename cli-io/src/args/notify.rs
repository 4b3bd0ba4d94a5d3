//! Flags of `farshore notify`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum NotifyCommand {
    /// Send a test message to each target
    ///
    /// Tries each target once, and exits with 1 if any fails. A healthchecks target gets a success
    /// ping. Without arguments, it tests the targets of your jobs.
    #[command(after_help = "Examples:
  farshore notify test ntfy=https://ntfy.example.org/backups
  farshore notify test --config /etc/farshore-agent/agent.toml")]
    Test(NotifyTestArgs),
}

#[derive(Args, Debug)]
pub struct NotifyTestArgs {
    /// mailto:ADDRESS, or a webhook as FORMAT=URL, where FORMAT is json, slack, ntfy or healthchecks; a bare URL
    /// means json
    #[arg(value_name = "TARGET")]
    pub targets: Vec<String>,
    /// Test the targets in this agent configuration
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Test the targets of the cluster of `setup` or `up` in this directory
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
}
