//! Flags of `farshore agent`.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum AgentCommand {
    /// Run scheduled backups, backups on change and restore drills until stopped
    #[command(after_help = "Examples:\n  \
        farshore agent run --config agent.toml --check\n  \
        farshore agent run --config agent.toml")]
    Run(AgentRunArgs),
    /// List the jobs of all agents, with their last good backup and whether they are late
    ///
    /// `farshore status` lists them too, with all else that needs attention.
    #[command(after_help = "Examples:\n  farshore agent status")]
    Status,
    /// Stop monitoring a job that no agent runs any more
    #[command(after_help = "Examples:\n  farshore agent forget web17.home --repo main")]
    Forget {
        /// Name of the job, as `agent status` shows it; -r selects the repository
        job: String,
    },
}

#[derive(Args, Debug)]
pub struct AgentRunArgs {
    /// The agent's configuration; see docs/one-machine/jobs.md
    #[arg(long, env = "FARSHORE_AGENT_CONFIG", value_name = "FILE")]
    pub config: PathBuf,
    /// Validate the configuration, open each job's repository, and exit
    #[arg(long)]
    pub check: bool,
    /// Run what is due and exit, for a timer or cron. It does not watch for changes
    #[arg(long, conflicts_with = "check")]
    pub once: bool,
}
