//! Arguments of the subcommands that run plans.

use clap::Args;
use farshore_core::mutant::Mutant;
use farshore_sim::plan::Profile;
use std::path::PathBuf;

/// Arguments of `run`.
#[derive(Args, Debug)]
pub struct RunArgs {
    /// Run this one seed
    #[arg(long, conflicts_with_all = ["seeds", "start", "stop_after_failures", "stop_after"])]
    pub seed: Option<u64>,
    /// Run this many seeds
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seeds: u64,
    /// First seed of the batch
    #[arg(long, default_value_t = 1, value_name = "SEED")]
    pub start: u64,
    /// Mix of faults to inject
    #[arg(long, value_enum, default_value_t = Profile::Storm)]
    pub profile: Profile,
    /// Start no more runs after this many have failed
    #[arg(long, value_name = "N")]
    pub stop_after_failures: Option<u64>,
    /// Start no more runs after this many seconds of real time
    #[arg(long, value_name = "SECONDS")]
    pub stop_after: Option<u64>,
    /// Write the run's plan to this file, for `replay` (with --seed)
    #[arg(long, requires = "seed", value_name = "FILE")]
    pub plan_out: Option<PathBuf>,
    /// Run this plan (used for child processes)
    #[arg(long, hide = true, value_name = "FILE", conflicts_with_all = ["seed", "seeds", "start", "profile"])]
    pub plan: Option<PathBuf>,
    /// Run as a child process that exits with its parent
    #[arg(long, hide = true)]
    pub as_child: bool,
    /// Execution options
    #[command(flatten)]
    pub options: RunOptions,
    /// Output files of a single run
    #[command(flatten)]
    pub outputs: Outputs,
}

/// Arguments of `replay`.
#[derive(Args, Debug)]
pub struct ReplayArgs {
    /// The plan, as written by `run --plan-out` or `shrink`
    #[arg(value_name = "FILE")]
    pub plan: PathBuf,
    /// Execution options
    #[command(flatten)]
    pub options: RunOptions,
    /// Output files
    #[command(flatten)]
    pub outputs: Outputs,
}

/// Execution options shared by the subcommands.
#[derive(Args, Debug)]
pub struct RunOptions {
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Run each plan in two processes and check that all events match
    #[arg(long)]
    pub twice: bool,
    /// Processes to run in parallel [default: one per CPU]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// Timeout for each run of a batch, in seconds of real time
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    pub limit: u64,
    /// Make the N-th event differ between processes, to test --twice
    #[arg(long, hide = true, value_name = "N")]
    pub inject_nondeterminism: Option<u64>,
    /// Run with this deliberate defect
    #[arg(long, hide = true, value_name = "NAME")]
    pub mutant: Option<Mutant>,
}

/// Output files of a single run.
#[derive(Args, Debug)]
pub struct Outputs {
    /// Write every event to this file
    #[arg(long, value_name = "FILE")]
    pub trace: Option<PathBuf>,
    /// Write a timeline to this file, for https://ui.perfetto.dev or chrome://tracing
    #[arg(long, value_name = "FILE")]
    pub timeline: Option<PathBuf>,
}
