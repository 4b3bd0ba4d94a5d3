//! The `farshore-sim` command. It is a separate binary because it replaces libc's entropy and clock
//! (`shim.rs`), which the product must never do. Each seed of a batch runs in its own process, so
//! library state cannot leak between runs and a crash affects only one run.

mod args;

mod fleet;

mod mutants;

mod enumerate;

mod shrink;

mod batch;

mod twice;

mod child;

mod one;

mod summary;

mod report;

mod timeline;

mod shim;

#[cfg(test)]
mod released_test;

use args::{ReplayArgs, RunArgs};
use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Runs real nodes and clients on virtual time, in one thread, under injected faults.
#[derive(Parser, Debug)]
#[command(name = "farshore-sim", version)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Run one seed or a batch of seeds
    ///
    /// Each seed generates a cluster, a workload and faults. The invariants are checked throughout,
    /// and the cluster must heal once the faults stop. A failed run prints the commands to replay
    /// and shrink it.
    Run(RunArgs),
    /// Run a plan from a file
    ///
    /// Plans come from `run --plan-out`, from `shrink` or from sim/scenarios. The same plan gives
    /// the same events in the same build.
    Replay(ReplayArgs),
    /// Minimise a failing plan
    ///
    /// Removes steps, clients, repositories and machines for as long as the same invariant is
    /// violated, then writes the smallest plan for `replay`.
    Shrink(shrink::ShrinkArgs),
    /// Check that deliberate defects are caught (in a build without --release)
    ///
    /// Enables each defect in turn and runs seeds until an invariant is violated. Fails if a defect
    /// escapes, or if the unmodified product fails on the same seeds.
    Mutants(mutants::MutantsArgs),
    /// Inject a crash at every call of a flow, in a small cluster
    ///
    /// Runs a flow once to list its host calls, then once for each crash point. The flow must
    /// complete after the crash, and all acknowledged data must restore.
    Enumerate(enumerate::EnumerateArgs),
    /// Simulate thousands of nodes over years, statistically
    ///
    /// Estimates the probability of data loss, the repair traffic and the cost. It runs a
    /// statistical model, not real nodes. The default failure rates and prices are assumptions.
    Fleet(Box<fleet::FleetArgs>),
}

/// Exits with 0 on success, 1 if a check failed, and 2 if the command could not run.
fn main() -> ExitCode {
    shim::end_with_reader();
    let ended = match Cli::parse().verb {
        Verb::Run(args) => batch::run(&args),
        Verb::Replay(args) => batch::replay(&args),
        Verb::Shrink(args) => shrink::run(&args),
        Verb::Mutants(args) => mutants::hunt(&args),
        Verb::Enumerate(args) => enumerate::run(&args),
        Verb::Fleet(args) => Ok(fleet::fleet(&args)),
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
