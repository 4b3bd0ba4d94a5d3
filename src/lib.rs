//! The `farshore` command: parses the arguments, runs a command and returns its exit code.
//!
//! To add a command, declare its flags in `args/`, add it to `args::Command` with an example, and
//! implement it in `commands/`. `FARSHORE_BLESS=1 cargo test --lib` then regenerates the command
//! reference and the JSON schemas.

#![expect(
    clippy::disallowed_methods,
    reason = "the command reads local files itself, and passes the real host to the libraries"
)]

/// Shadows the standard macro, which panics on a write error. A full log disk must not end a
/// backup.
macro_rules! eprintln {
    () => { eprintln!("") };
    ($($arg:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stderr(), "{}", $crate::output::terminal::sanitize_for_stderr(format_args!($($arg)*)));
    }};
}

/// Shadows the standard macro, which panics on a full disk and passes control characters to a
/// terminal.
macro_rules! println {
    () => { println!("") };
    ($($arg:tt)*) => { $crate::output::stdout::write_or_exit(format_args!("{}\n", format_args!($($arg)*))) };
}

/// Like `println!`, without the newline.
macro_rules! print {
    ($($arg:tt)*) => { $crate::output::stdout::write_or_exit(format_args!($($arg)*)) };
}

// Top-down: a module uses only those below it.
#[doc(hidden)]
pub mod readers;

mod commands;

mod ui;

mod jobs;
mod machines;

mod admin;
mod agent;
mod sandbox;
mod up;

mod identity;

mod provision;

mod notify;

mod http;

mod context;

#[doc(hidden)]
pub mod cost;

mod health;

mod output;

mod args;
mod trace;

mod exit;

/// For tests that choose ports beside `farshore dev`.
#[doc(hidden)]
pub fn free_port() -> Result<std::net::TcpListener, Exit> {
    directory::free_port()
}

/// For tests that choose ports beside `farshore dev`.
#[doc(hidden)]
pub fn reserve_port(port: u16) -> bool {
    directory::reserve_port(port)
}

use args::Command;
use clap::error::ErrorKind;
use context::signals;
use exit::Exit;
use farshore_sdk::process::{self, Workload};
use farshore_sdk::provision::directory;
use output::stderr::StderrLine;
use output::stdout;
use std::process::ExitCode;

/// How long the threads of the runtime get to end.
const SHUTDOWN_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Runs the command that the arguments of this process name.
pub fn main() -> ExitCode {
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
