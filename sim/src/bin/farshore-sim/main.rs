//! The `farshore-sim` command. It is a separate binary because it replaces libc's entropy and clock
//! (`shim.rs`), which the product must never do. Each seed of a batch runs in its own process, so
//! library state cannot leak between runs and a crash affects only one run.

mod args;

mod fleet;

mod mutants;

mod enumerate;

mod shrink;

mod batch;

mod determinism;

mod child;

mod single;

mod summary;

mod report;

mod timeline;

mod shim;

mod random;

#[cfg(test)]
mod released_test;

#[cfg(test)]
mod compaction_test;

use args::{ReplayArgs, RunArgs};
use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Runs real nodes and clients on virtual time, in one thread, under injected faults.
#[derive(Parser, Debug)]
#[command(name = "farshore-sim", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Run one seed or a batch of seeds
    ///
    /// Each seed generates a cluster, a workload and faults. The invariants are checked throughout,
    /// and the cluster must heal once the faults stop. A failed run prints the commands to replay
    /// and shrink it.
    #[command(
        after_help = "Examples:\n  farshore-sim run --seed 7 --timeline timeline.json\n  farshore-sim run --profile swarm --seeds 100"
    )]
    Run(RunArgs),
    /// Run a plan from a file
    ///
    /// Plans come from `run --plan-out`, from `shrink` or from sim/scenarios. The same plan gives
    /// the same events in the same build.
    #[command(after_help = "Example:\n  farshore-sim replay sim/scenarios/lead-on.json")]
    Replay(ReplayArgs),
    /// Minimise a failing plan
    ///
    /// Removes steps, clients, repositories and machines for as long as the same invariant is
    /// violated, then writes the smallest plan for `replay`.
    #[command(after_help = "Example:\n  farshore-sim shrink --profile storm --seed 7 --out shrunk.json")]
    Shrink(shrink::ShrinkArgs),
    /// Check that deliberate defects are caught (in a build without --release)
    ///
    /// Enables each defect in turn and runs seeds until an invariant is violated. Fails if a defect
    /// escapes, or if the unmodified product fails on the same seeds.
    #[command(after_help = "Example:\n  farshore-sim mutants --only stale-read")]
    Mutants(mutants::MutantsArgs),
    /// Inject a crash at every call of a flow, in a small cluster
    ///
    /// Runs a flow once to list its host calls, then once for each crash point. The flow must
    /// complete after the crash, and all acknowledged data must restore.
    #[command(after_help = "Example:\n  farshore-sim enumerate --flow repair --every 10")]
    Enumerate(enumerate::EnumerateArgs),
    /// Simulate thousands of nodes over years, statistically
    ///
    /// Estimates the probability of data loss, the repair traffic and the cost. It runs a
    /// statistical model, not real nodes. The default failure rates and prices are assumptions.
    #[command(after_help = "Example:\n  farshore-sim fleet --nodes 300 --regions 3 --years 10")]
    Fleet(Box<fleet::FleetArgs>),
}

/// Exits with 0 on success, 1 if a check failed, and 2 if the command could not run.
fn main() -> ExitCode {
    shim::exit_on_broken_pipe();
    let ended = match Cli::parse().command {
        Command::Run(args) => batch::run(&args),
        Command::Replay(args) => batch::replay(&args),
        Command::Shrink(args) => shrink::run(&args),
        Command::Mutants(args) => mutants::run(&args),
        Command::Enumerate(args) => enumerate::run(&args),
        Command::Fleet(args) => Ok(fleet::fleet(&args)),
    };
    match ended {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(e) => {
            eprintln!("farshore-sim: {e:#}");
            ExitCode::from(2)
        }
    }
}
