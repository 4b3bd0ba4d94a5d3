//! The `farshore` command: parses the arguments, runs a command and returns its exit code.
//!
//! To add a command, declare its flags in `cli-io/src/args/`, add it to `args::Command` with an example,
//! and implement it in `commands/`. `FARSHORE_BLESS=1 cargo test --workspace --lib` then regenerates the
//! command reference and the JSON schemas.

#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "only modules for Linux use some shared items")
)]
#![expect(
    clippy::disallowed_methods,
    reason = "the command reads local files itself, and passes the real host to the libraries"
)]

#[macro_use]
extern crate farshore_cli;

// Top-down: a module uses only those below it.
pub mod commands;

mod garbage;
mod others;
mod rewriting;

use farshore_cli::{args, exit, input, output, trace, version};
#[cfg(unix)]
use farshore_console as console;
use farshore_install as install;
use farshore_jobs as jobs;
use farshore_monitor as monitor;
#[cfg(unix)]
use farshore_operator as operator;

use args::Command;
use clap::error::ErrorKind;
use exit::Exit;
use farshore_sdk::process::{self, Workload};
use input::signals;
use output::stderr::StderrLine;
use output::stdout;
use std::process::ExitCode;

/// How long the threads of the runtime get to end.
const SHUTDOWN_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
    version::set(env!("VERSION_WITH_COMMIT"));
    if is_cut_short() {
        let text = "this command has Windows line endings, which cut it short; write it on one line";
        return fail(&Exit::failure(text), false);
    }
    if let Some(exit) = commands::hosting::refusal() {
        return fail(&exit, std::env::args_os().any(|arg| arg == "--json"));
    }
    let cli = match args::parse() {
        Ok(cli) => cli,
        Err(help) if matches!(help.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion) => {
            stdout::record(help.print());
            return finish(Ok(exit::OK), false);
        }
        Err(error) => return fail(&Exit::failure(usage_error_line(&error)), false),
    };
    let json = cli.global.json;
    let is_service = matches!(
        cli.command,
        Command::Node(args::NodeCommand::Run(_) | args::NodeCommand::Recover(_))
            | Command::Agent(args::AgentCommand::Run(_))
    );
    let is_quiet_timer = cli.global.quiet
        && matches!(&cli.command, Command::Agent(args::AgentCommand::Run(args)) if args.once);
    let hosts_nodes = matches!(cli.command, Command::Up(_) | Command::Setup { .. });
    let trace_guard = match trace::start(cli.global.verbose, is_service && !is_quiet_timer, hosts_nodes) {
        Ok(trace_guard) => trace_guard,
        Err(exit) => return fail(&exit, json),
    };
    process::tune(match cli.command {
        Command::Node(_) => Workload::Node,
        Command::Up(_) => Workload::Cluster,
        Command::Backup(_) => Workload::Backup,
        _ => Workload::Restore,
    });
    let runtime = if hosts_nodes { process::cluster_runtime() } else { tokio::runtime::Runtime::new() };
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(signals::with_hangup(is_service, Box::pin(commands::run(cli))));
            // Threads that end are joined, because glibc can crash if one is detached while it exits. A blocked
            // file operation must not keep the process alive, so the wait is bounded.
            runtime.shutdown_timeout(SHUTDOWN_WAIT);
            result
        }
        Err(e) => Err(Exit::failure(format!("cannot start: {e}"))),
    };
    drop(trace_guard);
    finish(result, json)
}

/// Whether a command of the recovery sheet has lost its stores. In a sheet that was saved with CRLF, a backslash
/// escapes the CR, and the shell ends the command there.
fn is_cut_short() -> bool {
    let args = std::env::args_os;
    args().next_back().is_some_and(|arg| arg == "\r")
        && args().any(|arg| arg == "restore" || arg == "--recover")
}

/// Chooses the exit code. A command whose output was lost has failed, even if its work succeeded.
fn finish(result: Result<u8, Exit>, json: bool) -> ExitCode {
    match (result, stdout::failure()) {
        (Ok(code), None) => ExitCode::from(code),
        (Ok(code), Some(why)) => fail(&Exit::code(code.max(exit::FAILURE), why), json),
        (Err(exit), _) => fail(&exit, json),
    }
}

fn fail(exit: &Exit, json: bool) -> ExitCode {
    let message = exit.message.replace('\n', " ");
    if json {
        StderrLine::ExitError { code: exit.code, message: &message }.print();
    } else {
        eprintln!("farshore: {message}");
    }
    ExitCode::from(exit.code)
}

/// Condenses a usage error to one line that points to the help.
fn usage_error_line(error: &clap::Error) -> String {
    let text = error.render().to_string();
    if error.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand {
        return "a command is missing; see farshore --help".into();
    }
    let lines = text.lines().map(str::trim).take_while(|line| !line.starts_with("Usage:"));
    let message: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
    let message =
        message.join(" ").replace(" tip: ", "; ").replace(" For more information, try '--help'.", "");
    format!("{}; see farshore --help", message.trim_start_matches("error: ").trim_end_matches('.'))
}
